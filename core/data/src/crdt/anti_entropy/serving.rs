//! Answers a PULL with one or more pages.

use alloc::vec::Vec;

use super::{Fragment, PAGES_MAX};
use crate::crdt::entries::Sibling;
use crate::crdt::messages::{self, Message, Outline, PageWriter, Pull, Sequel, tombstones};
use crate::crdt::replica::{Outcome, Outgoing, Replica, stored};
use bruit_base::blob::Blob;
use bruit_base::id::RunId;
use bruit_base::sorted::sort_by_key;
use bruit_base::time::Now;

/// How many requests may wait for local writes to be sent. Further ones are dropped, and retried. Not derived.
const DEFERRED_MAX: usize = 64;

/// How long a buffered page waits for the next fragment request, in units of `patience`.
const FRAGMENT_WAIT: u32 = 32;

/// The maximum number of keys in a TOMBSTONES message. They take at most 512 KiB.
const TOMBSTONES_MAX: usize = 128;

/// What is left of a PULL for its next page.
struct Part<'a> {
    number: u64,
    after: Option<&'a [u8]>,
    ranges: &'a [(Option<&'a [u8]>, u64)],
    may_go_on: bool,
}

impl Replica {
    pub(in crate::crdt) fn on_pull(&mut self, now: Now, from: RunId, bytes: &[u8], pull: &Pull<'_>, out: &mut Outcome) {
        self.pulls.deferred.retain(|(run, _)| *run != from);
        if pull.is_awaited {
            self.choose_id();
        }
        if !self.has_unsent() {
            self.serve(now, from, pull, true, out);
        } else if self.pulls.deferred.len() < DEFERRED_MAX {
            // A page would expose values that may be replaced before their delta is sent.
            self.pulls.deferred.push((from, bytes.to_vec()));
        }
    }

    /// Requires that all local writes have been sent, or are held back and have replaced nothing.
    pub(in crate::crdt) fn serve_deferred_pulls(&mut self, now: Now, out: &mut Outcome) {
        for (from, bytes) in core::mem::take(&mut self.pulls.deferred) {
            if let Ok(Some(Message::Pull(pull))) = Message::read(&bytes) {
                self.serve(now, from, &pull, false, out);
            }
        }
    }

    pub(super) fn serve_fragment(&mut self, now: Now, to: RunId, request: Fragment, out: &mut Outcome) {
        out.outgoing.extend(self.pulls.outbound.answer(to, request, now.mono + self.settings.patience * FRAGMENT_WAIT));
    }

    /// Sets how many bytes of pages the link to the next requester has room for. One page is always sent.
    pub fn set_room(&mut self, bytes: usize) {
        self.pulls.room = bytes;
    }

    /// Returns a PULL for the pages of the last request that did not fit the room. Its requester expects them.
    pub fn take_unserved(&mut self) -> Option<Vec<u8>> {
        self.pulls.unserved.take()
    }

    /// `may_continue`: [`Replica::take_unserved`] follows.
    fn serve(&mut self, now: Now, from: RunId, pull: &Pull<'_>, may_continue: bool, out: &mut Outcome) {
        let (mut after, mut room) = (None::<Blob>, self.pulls.room);
        // Many collections can share a link. Once it is full, each gets one page per request.
        let pages = if room < 2 * self.settings.page { 1 } else { pull.pages.clamp(1, PAGES_MAX) };
        for served in 0..pages {
            let after_key = after.as_deref().or(pull.after);
            let done = pull.ranges.partition_point(|&(upto, _)| upto.is_some_and(|upto| Some(upto) <= after_key));
            let (number, ranges) = (pull.number.wrapping_add(served), &pull.ranges[done..]);
            if may_continue && served > 0 && room < self.settings.page {
                let rest =
                    Pull { number, after: after_key, ranges: ranges.to_vec(), pages: pages - served, ..pull.clone() };
                self.pulls.unserved = Some(messages::pull(self.settings.id, &rest));
                return;
            }
            let may_go_on = served + 1 < pages && (may_continue || room >= 2 * self.settings.page);
            let part = Part { number, after: after_key, ranges, may_go_on };
            let Some((end, bytes)) = self.serve_page(now, from, pull, part, out) else { return };
            (after, room) = (Some(end), room.saturating_sub(bytes));
        }
    }

    /// Returns the page's last key and its size, if another page must follow.
    fn serve_page(
        &mut self,
        now: Now,
        from: RunId,
        pull: &Pull<'_>,
        part: Part<'_>,
        out: &mut Outcome,
    ) -> Option<(Blob, usize)> {
        let is_public = |value: &&Sibling| !self.is_holding() || !self.tenure.has(value.dot);
        // One version vector applies to all keys of a page.
        let (known, bound) = self.known.after(part.after);
        let all = [(None, 0)];
        let ranges = if part.ranges.is_empty() { &all[..] } else { part.ranges };
        let (mut page, mut after, mut end) = (PageWriter::default(), part.after, bound.map(|bound| &**bound));
        let (mut count, theirs) = (0, self.peers.exchanges.known_by(from));
        page.sequel = (pull.pages > 0).then(|| Sequel { after: part.after, ..Sequel::default() });
        let size = self.settings.page * usize::from(if pull.pages > 0 { 1 } else { 1 + pull.extra_pages });
        'ranges: for (number, &(upto, fingerprint)) in ranges.iter().enumerate() {
            let is_whole = bound.is_none_or(|bound| upto.is_some_and(|upto| *upto <= **bound));
            // A newcomer's last range is empty and open-ended. Fingerprinting it for every page would be quadratic.
            if is_whole && fingerprint != 0 && self.entries.fingerprint_of(after, upto) == fingerprint {
                page.same.push(number as u64);
            } else {
                let is_in = |key: &[u8]| upto.is_none_or(|upto| *key <= *upto) && bound.is_none_or(|b| *key <= **b);
                for entry in self.entries.after(after).take_while(|entry| is_in(&entry.key)) {
                    let mut siblings: Vec<&Sibling> = entry.siblings().filter(is_public).collect();
                    sort_by_key(&mut siblings, |sibling| sibling.dot);
                    let is_new = |sibling: &&&Sibling| !theirs.unwrap_or(&pull.known).covers(sibling.dot);
                    count += siblings.iter().filter(is_new).count() as u64;
                    for sibling in siblings {
                        if let Some(sequel) = page.sequel.as_mut().filter(|_| pull.known.covers(sibling.dot)) {
                            sequel.kept.push(sibling.dot);
                            continue;
                        }
                        self.entries.proofs.get(sibling.dot).into_iter().for_each(|proof| page.proofs.push(proof));
                        page.write(&entry.key, sibling.dot, &stored(sibling, now.mono));
                    }
                    // The page with the last entry must be marked as last, or a whole copy could look partial.
                    if page.bytes() >= size && self.entries.after(Some(&entry.key)).next().is_some() {
                        end = Some(&entry.key);
                        break 'ranges;
                    }
                }
            }
            if !is_whole {
                end = bound.map(|bound| &**bound);
                break;
            }
            (after, end) = (upto, upto);
        }
        let is_common = known == self.known.common();
        let known = match pull.wants_whole || !is_common {
            true => Outline::whole(known),
            false => self.repair.outline(known),
        };
        let name = |tenure| self.names.get(tenure).map_or("", |name| &**name);
        page.is_of_newcomer = !self.is_complete();
        if part.after.is_none() || end.is_none() {
            page.backlog = self.peers.backlog(self.known.common());
        }
        let has_ranges_left = ranges.last().is_some_and(|&(upto, _)| upto.is_none_or(|upto| Some(upto) > end));
        let goes_on = part.may_go_on && end.is_some() && has_ranges_left;
        page.sequel.iter_mut().for_each(|sequel| sequel.goes_on = goes_on);
        let bytes = page.finish((self.settings.id, part.number), end, &known, name);
        for keys in self.orphans.between(part.after, end).chunks(TOMBSTONES_MAX) {
            out.outgoing.push(Outgoing { to: from, bytes: tombstones(self.settings.id, keys), may_be_lost: false });
        }
        let is_last = end.is_none();
        // The requester fetches a fragmented page by itself.
        let next = end.filter(|_| goes_on && self.pulls.outbound.fits(&bytes)).map(|end| (Blob::new(end), bytes.len()));
        out.outgoing.extend(match pull.takes_fragments {
            true => {
                self.pulls.outbound.send(from, part.number, bytes, now.mono + self.settings.patience * FRAGMENT_WAIT)
            }
            false => Some(Outgoing { to: from, bytes, may_be_lost: false }),
        });
        self.peers.has_served(now, from, count, is_last, &mut out.exchanged);
        next
    }
}
