//! Reads the files of format 1: a snapshot in pages, each with its own version vector, and then the deltas that the
//! replica sent or received.
//!
//! Such a file lacks what its replica learned by catching up. So a delta may follow a hole in its writer's sequence, or
//! replace values that the file does not have. Its writes are still loaded, as [`orphans`](crate::crdt::orphans), and
//! the version vector stops at the hole.
//!
//! A record has its kind (1 byte), the time of writing in milliseconds since 1970 (8 bytes), a length (2 bytes) and
//! that many bytes, and then the message as replicas send it. Those bytes are the last key of the previous page, or the
//! name of the delta's writer.

use crate::crdt::messages::{Delta, Message, Page, Stored};
use crate::crdt::replica::{Outcome, Replica, sibling};
use crate::crdt::tenure::Tenure;
use crate::replication::version_vector::{Dot, VersionVector, Writer};
use bruit_base::blob::Blob;
use bruit_base::id::NodeName;
use bruit_base::sorted::SortedMap;
use bruit_base::time::{Duration, Now};

const PAGE: u8 = 2;
const DELTA: u8 = 3;

/// Pages whose vectors have become equal are merged after this many deltas. Not derived.
const SETTLE_EVERY: u64 = 64;

#[derive(Debug, Default)]
pub(super) struct Format1 {
    /// The last key and the vector of the previous page.
    upto: Option<Blob>,
    known: VersionVector,
    deltas: u64,
    /// Deltas that are applied but not covered by the vector yet: the dot of the first write, and the number of the
    /// last.
    uncovered: SortedMap<Dot, u64>,
}

/// A record's kind, time, key or name, and message.
fn split(record: &[u8]) -> Option<(u8, u64, &[u8], &[u8])> {
    let (&kind, rest) = record.split_first()?;
    let (wall, rest) = rest.split_first_chunk()?;
    let (len, rest) = rest.split_first_chunk()?;
    let (about, message) = rest.split_at_checked(u16::from_le_bytes(*len).into())?;
    Some((kind, u64::from_le_bytes(*wall), about, message))
}

impl Format1 {
    pub fn recognizes(record: &[u8]) -> bool {
        let Some((kind, .., message)) = split(record) else { return false };
        matches!(
            (kind, Message::read(message)),
            (PAGE, Ok(Some(Message::Page(_)))) | (DELTA, Ok(Some(Message::Delta(_))))
        )
    }

    pub fn read(&mut self, replica: &mut Replica, now: Now, record: &[u8]) {
        let Some((kind, wall, about, message)) = split(record) else { return };
        let age = Duration::from_millis(now.wall.0.saturating_sub(wall));
        let grow_older = |stored: &mut Stored<'_>| stored.left = stored.left.map(|left| left.saturating_sub(age));
        match (kind, Message::read(message)) {
            (PAGE, Ok(Some(Message::Page(mut page)))) => {
                page.values.iter_mut().for_each(|(.., stored)| grow_older(stored));
                // The format does not distinguish the first page from one that follows the empty key.
                let is_first = about.is_empty() && self.upto.as_deref() != Some(about);
                self.read_page(replica, now, (!is_first).then_some(about), &page);
            }
            (DELTA, Ok(Some(Message::Delta(mut delta)))) => {
                delta.writes.iter_mut().filter_map(|write| write.stored.as_mut()).for_each(grow_older);
                let from = core::str::from_utf8(about).ok().and_then(|name| NodeName::new(name).ok());
                from.into_iter().for_each(|from| self.read_delta(replica, now, &from, &delta));
            }
            _ => {}
        }
    }

    pub fn finish(mut self, replica: &mut Replica) {
        replica.known.settle();
        while let Some((first, last)) = self.uncovered.pop_first() {
            if first.seq <= replica.known.get(first.writer) + 1 {
                replica.learn(Dot { seq: last, ..first });
            }
        }
        replica.known.settle();
        replica.known.limit_parts();
    }

    fn read_page(&mut self, replica: &mut Replica, now: Now, after: Option<&[u8]>, page: &Page<'_>) {
        let is_next = page.upto.is_none_or(|upto| after.is_none_or(|after| upto > after));
        if !is_next || !page.values.iter().all(|(.., stored)| replica.settings.kind.takes(stored)) {
            return;
        }
        // A page lists only the differences from the previous page's vector. If that page is lost, this one covers
        // nothing.
        let known = page.known.restore(&self.known).unwrap_or_default();
        page.known.dots.iter().for_each(|&dot| self.known.set(dot));
        replica.learn_names(&page.names);
        replica.take_range(now, (after, page.upto), (&page.values, &[]), &known, &mut Outcome::default());
        replica.known.learn(after, page.upto, &known);
        self.upto = page.upto.map(Blob::new);
    }

    fn read_delta(&mut self, replica: &mut Replica, now: Now, from: &NodeName, delta: &Delta<'_>) {
        if self.deltas.is_multiple_of(SETTLE_EVERY) {
            replica.known.settle();
        }
        self.deltas += 1;
        let (writer, mut out) = (delta.writer, Outcome::default());
        if replica.apply(now, from, delta, &mut out).is_some() {
            replica.orphans.expect();
            replica.names.learn(Tenure::of(Dot { writer, seq: delta.last }), from);
            for write in &delta.writes {
                let dot = Dot { writer, seq: write.seq };
                if !replica.known.of(write.key).covers(dot) {
                    let new = write.stored.map(|stored| sibling(dot, &stored, replica.settings.window, now.mono));
                    replica.merge_among_orphans(now, write.key, &write.replaced, new, &mut out);
                }
            }
            let last = self.uncovered.entry(Dot { writer, seq: delta.first }).or_default();
            *last = delta.last.max(*last);
        }
        self.cover(replica, writer);
    }

    /// Raises the vector over the deltas that follow it without a hole.
    fn cover(&mut self, replica: &mut Replica, writer: Writer) {
        loop {
            let reachable = Dot { writer, seq: 0 }..=Dot { writer, seq: replica.known.get(writer) + 1 };
            let Some((&first, &last)) = self.uncovered.range(reachable).next() else { return };
            self.uncovered.remove(&first);
            replica.learn(Dot { writer, seq: last });
        }
    }
}
