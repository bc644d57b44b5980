//! Commits edits of the catalog by a compare-and-set on one agreed key.
//!
//! The key does not hold the catalog, only the latest batches of edits, back to one that a majority of the stores has
//! applied. So its size does not grow with the catalog, and a proposer completes the work of one that has crashed.

use alloc::string::String;
use alloc::vec::Vec;

use crate::engine::Engine;
use bruit_base::outbox::{Agreed, Outbox};
use bruit_base::time::{Instant, Now};
use bruit_base::wire::agreement::{Answer, Found, Lookup, Write};
use bruit_data::replication::ack_messages;
use bruit_data::replication::catalog::{Catalog, Edit, Seat, is_majority};

const KEY: &[u8] = b"\x0cbruit/storesedits";

/// The batches of edits by their versions, oldest first.
type History = Vec<(u64, Vec<Edit>)>;

#[derive(Debug, Default)]
pub(super) struct Proposal {
    stage: Stage,
    /// The answers since the last step. A sole voter answers before the request has a number here.
    answers: Vec<Agreed>,
    retry_at: Instant,
}

#[derive(Debug, Default)]
enum Stage {
    #[default]
    Idle,
    Reading(u64),
    Writing(u64, Catalog),
}

impl Proposal {
    /// Returns whether any event may be for this proposal.
    pub fn observe(&mut self, events: &[Agreed]) -> bool {
        let is_answer = |event: &&Agreed| match (event, &self.stage) {
            (Agreed::Found { number, .. }, Stage::Reading(own))
            | (Agreed::Done { number, .. }, Stage::Writing(own, _)) => *own == *number || *own == u64::MAX,
            _ => false,
        };
        let answers = Vec::from_iter(events.iter().filter(is_answer).cloned());
        self.answers.extend(answers);
        !self.answers.is_empty()
    }
}

impl Engine {
    /// Advances the proposal. Returns whether any edit is still due.
    pub(super) fn propose(&mut self, now: Now, out: &mut Outbox) -> bool {
        loop {
            let (edits, proposal) = (self.due_edits(), &mut self.stores.proposal);
            let answers = core::mem::take(&mut proposal.answers);
            let answer = answers.into_iter().find(|event| match (event, &proposal.stage) {
                (Agreed::Found { number, .. }, Stage::Reading(own)) => number == own,
                (Agreed::Done { number, .. }, Stage::Writing(own, _)) => number == own,
                _ => false,
            });
            let result = match (core::mem::take(&mut proposal.stage), answer) {
                (Stage::Idle, _) if edits.is_empty() => return false,
                (Stage::Idle, _) if now.mono < self.stores.proposal.retry_at || !self.may_propose(&edits) => {
                    return true;
                }
                (Stage::Idle, _) => self.read_history(now, out),
                (Stage::Reading(number), None) if edits.is_empty() => {
                    self.forget_lookup(number);
                    return false;
                }
                (Stage::Reading(_), Some(Agreed::Found { found: Some(Found::Key(entry)), .. })) => {
                    let (version, value) = entry.map_or((0, None), |entry| (entry.version, entry.value));
                    let history = value.and_then(|(_, value)| ack_messages::read(&value).ok().flatten());
                    self.write_history(now, (version, history.unwrap_or_default()), edits, out)
                }
                (Stage::Writing(_, next), Some(Agreed::Done { answer: Some(Answer::Written(_)), .. })) => {
                    self.on_committed(now, next, out);
                    Ok(())
                }
                // Another proposer was faster.
                (Stage::Writing(..), Some(Agreed::Done { answer: Some(Answer::Changed { .. }), .. })) => Ok(()),
                (stage, None) => {
                    self.stores.proposal.stage = stage;
                    return true;
                }
                _ => Err("the voters have refused the edit, or have lost their leader".into()),
            };
            if let Err(cause) = result {
                (self.stores.refusal, self.stores.proposal.stage) = (Some(cause), Stage::Idle);
                self.stores.proposal.retry_at = now.mono + self.config.gossip_interval * (super::RETRY - 1);
            }
        }
    }

    /// Whatever a majority of the stores has applied must be known here, in case the voters have lost it.
    fn may_propose(&self, edits: &[Edit]) -> bool {
        let stores = &self.stores;
        let is_up = |seat: &Seat| self.seat_of(&seat.name).as_ref() == Some(seat);
        let has_majority = stores.declared().is_none_or(|catalog| {
            let joins_again = catalog.is_joint() && edits.iter().any(|edit| matches!(edit, Edit::Join(_)));
            if joins_again { is_majority(&catalog.stores, is_up) } else { catalog.has_majority(is_up) }
        });
        let is_current = stores.next.is_none() && stores.markers.iter().all(|peer| peer.marker.rank <= stores.rank);
        is_current && (has_majority || is_forced(edits)) && self.has_first_view()
    }

    fn read_history(&mut self, now: Now, out: &mut Outbox) -> Result<(), String> {
        self.stores.proposal.stage = Stage::Reading(u64::MAX);
        let number = self.look_up(now, Lookup::Key(KEY.into()), out).map_err(|error| error.text)?;
        self.stores.proposal.stage = Stage::Reading(number);
        Ok(())
    }

    fn write_history(
        &mut self,
        now: Now,
        (revision, mut history): (u64, History),
        edits: Vec<Edit>,
        out: &mut Outbox,
    ) -> Result<(), String> {
        let mut next = self.stores.latest().map(|catalog| Catalog::clone(catalog)).unwrap_or_default();
        for (version, edits) in &history {
            if *version == next.version + 1 {
                next.apply(*version, edits);
            }
        }
        if next.version > self.stores.rank.0 {
            self.on_committed(now, next, out);
            return Ok(());
        }
        let last = history.last().map_or(0, |&(version, _)| version);
        if last > next.version && !is_forced(&edits) {
            let remedy = "start one of the earlier stores, or run `bruit stores reset` if their data is lost for good";
            return Err(alloc::format!("the voters know of a later catalog than any live store: {remedy}"));
        }
        let applied = |version| {
            next.has_majority(|seat| self.marker_of(&seat.name).is_some_and(|marker| marker.rank.0 >= version))
        };
        history.retain(|&(version, _)| last == next.version && !applied(version));
        let version = last.max(next.version) + 1;
        next.apply(version, &edits);
        history.push((version, edits));
        let value = Some(ack_messages::append(Vec::new(), &history).into());
        let write = Write { key: KEY.into(), expected: Some(revision), value, expiry: None };
        self.stores.proposal.stage = Stage::Writing(u64::MAX, next);
        let written = self.write_agreed(now, [write].into(), out).map_err(|error| error.text)?;
        if let Stage::Writing(number, _) = &mut self.stores.proposal.stage {
            *number = written;
        }
        Ok(())
    }

    fn on_committed(&mut self, now: Now, catalog: Catalog, out: &mut Outbox) {
        let stores = Vec::from_iter(catalog.names().filter_map(|name| self.live_run(name)));
        self.stores.refusal = None;
        self.stores.offer(catalog);
        for run in bruit_base::sorted::SortedSet::from_iter(stores) {
            if run != self.run() {
                self.send_catalog(now, run, out);
            }
        }
    }
}

fn is_forced(edits: &[Edit]) -> bool {
    edits.iter().any(|edit| matches!(edit, Edit::Reset(_)))
}
