//! Answers a PULL with a page.

use alloc::vec::Vec;

use super::Fragment;
use crate::crdt::entries::Sibling;
use crate::crdt::messages::{Message, Outline, PageWriter, Pull, tombstones};
use crate::crdt::replica::{Outcome, Outgoing, Replica, stored};
use bruit_base::id::RunId;
use bruit_base::sorted::sort_by_key;
use bruit_base::time::Now;

/// How many requests may wait for local writes to be sent. Further ones are dropped, and retried. Not derived.
const DEFERRED_MAX: usize = 64;

/// How long a buffered page waits for the next fragment request, in units of `patience`.
const FRAGMENT_WAIT: u32 = 32;

/// The maximum number of keys in a TOMBSTONES message. They take at most 512 KiB.
const TOMBSTONES_MAX: usize = 128;

impl Replica {
    pub(in crate::crdt) fn on_pull(&mut self, now: Now, from: RunId, bytes: &[u8], pull: &Pull<'_>, out: &mut Outcome) {
        self.pulls.deferred.retain(|(run, _)| *run != from);
        if pull.is_awaited {
            self.choose_id();
        }
        if !self.has_unsent() {
            self.serve(now, from, pull, out);
        } else if self.pulls.deferred.len() < DEFERRED_MAX {
            // A page would expose values that may be replaced before their delta is sent.
            self.pulls.deferred.push((from, bytes.to_vec()));
        }
    }

    /// Requires that all local writes have been sent, or are held back and have replaced nothing.
    pub(in crate::crdt) fn serve_deferred_pulls(&mut self, now: Now, out: &mut Outcome) {
        for (from, bytes) in core::mem::take(&mut self.pulls.deferred) {
            if let Ok(Some(Message::Pull(pull))) = Message::read(&bytes) {
                self.serve(now, from, &pull, out);
            }
        }
    }

    pub(super) fn serve_fragment(&mut self, now: Now, to: RunId, request: Fragment, out: &mut Outcome) {
        out.outgoing.extend(self.pulls.outbound.answer(to, request, now.mono + self.settings.patience * FRAGMENT_WAIT));
    }

    fn serve(&mut self, now: Now, from: RunId, pull: &Pull<'_>, out: &mut Outcome) {
        let is_public = |value: &&Sibling| !self.is_holding() || !self.tenure.has(value.dot);
        // One version vector applies to all keys of a page.
        let (known, bound) = self.known.after(pull.after);
        let all = [(None, 0)];
        let ranges = if pull.ranges.is_empty() { &all[..] } else { &pull.ranges[..] };
        let (mut page, mut after, mut end) = (PageWriter::default(), pull.after, bound.map(|bound| &**bound));
        let (mut count, theirs) = (0, self.peers.exchanges.known_by(from));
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
                    let is_new = |sibling: &&&Sibling| theirs.is_none_or(|theirs| !theirs.covers(sibling.dot));
                    count += siblings.iter().filter(is_new).count() as u64;
                    for sibling in siblings {
                        self.entries.proofs.get(sibling.dot).into_iter().for_each(|proof| page.proofs.push(proof));
                        page.write(&entry.key, sibling.dot, &stored(sibling, now.mono));
                    }
                    // The page with the last entry must be marked as last, or a whole copy could look partial.
                    if page.bytes() >= self.settings.page * usize::from(1 + pull.extra_pages)
                        && self.entries.after(Some(&entry.key)).next().is_some()
                    {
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
        if pull.after.is_none() || end.is_none() {
            page.backlog = self.peers.backlog(self.known.common());
        }
        let bytes = page.finish((self.settings.id, pull.number), end, &known, name);
        for keys in self.orphans.between(pull.after, end).chunks(TOMBSTONES_MAX) {
            out.outgoing.push(Outgoing { to: from, bytes: tombstones(self.settings.id, keys), may_be_lost: false });
        }
        let is_last = end.is_none();
        out.outgoing.extend(match pull.takes_fragments {
            true => {
                self.pulls.outbound.send(from, pull.number, bytes, now.mono + self.settings.patience * FRAGMENT_WAIT)
            }
            false => Some(Outgoing { to: from, bytes, may_be_lost: false }),
        });
        self.peers.has_served(now, from, count, is_last, &mut out.exchanged);
    }
}
