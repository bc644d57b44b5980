//! Moves one partition to its owner and its backup. The partition is not served meanwhile.
//!
//! The owner asks all members how many entries they hold, fetches from those with more, fills the backup, and tells the
//! other holders to discard theirs. A copy may be incomplete, but it either receives every later write or is discarded
//! first. Any copy is therefore a safe source, and a transfer can be abandoned at any step.
//!
//! After a [merge](super::merge), the counts do not show which copy has which keys, so the owner fetches all copies.

use alloc::vec::Vec;

use super::link::Links;
use super::mutants::{Mutant, Rules};
use super::ring::Partition;
use super::store::{Entry, Store};
use bruit_base::blob::Blob;
use bruit_base::id::RunId;
use bruit_base::time::Instant;
use bruit_base::wire::cache::Message;

pub struct Transfer {
    partition: Partition,
    pub backup: Option<RunId>,
    is_divided: bool,
    round: u64,
    step: Step,
    /// The members whose HOLDING is outstanding. Each step ends with a survey, whose reply proves that the step was
    /// applied.
    awaited: Vec<RunId>,
    /// The members that hold entries, with their counts, and those of them not yet fetched from.
    holders: Vec<(u64, RunId)>,
    sources: Vec<(u64, RunId)>,
}

#[derive(PartialEq, Eq)]
enum Step {
    Survey,
    Fetch,
    Backup,
    Discard,
}

impl Transfer {
    pub fn begin(
        partition: Partition,
        backup: Option<RunId>,
        is_divided: bool,
        round: u64,
        links: &mut Links,
    ) -> Transfer {
        let (awaited, holders, sources) = Default::default();
        let mut transfer =
            Transfer { partition, backup, is_divided, round, step: Step::Survey, awaited, holders, sources };
        Vec::from_iter(links.keys().copied()).into_iter().for_each(|run| transfer.send(run, None, false, links));
        transfer
    }

    pub fn on_holding(&mut self, from: RunId, count: u64) {
        let Some(at) = self.awaited.iter().position(|&run| run == from) else { return };
        self.awaited.swap_remove(at);
        if self.step == Step::Survey && count > 0 {
            self.holders.insert(self.holders.partition_point(|&(other, _)| other < count), (count, from));
        }
    }

    /// Returns whether the partition can be served.
    pub fn advance(&mut self, era: u64, store: &Store, links: &mut Links, rules: Rules) -> bool {
        let (partition, own) = (self.partition, store.count(self.partition));
        let is_divided = self.is_divided;
        while self.awaited.is_empty() {
            match self.step {
                Step::Survey => (self.step, self.sources) = (Step::Fetch, self.holders.clone()),
                Step::Fetch => {
                    match self
                        .sources
                        .pop()
                        .filter(|&(count, _)| (count > own || is_divided) && !rules.lack(Mutant::SkipsFetch))
                    {
                        Some((_, source)) => self.send(source, None, true, links),
                        None => {
                            self.step = Step::Backup;
                            if let Some(backup) = self
                                .backup
                                .filter(|&run| own > 0 && (is_divided || !self.holders.contains(&(own, run))))
                            {
                                self.send(
                                    backup,
                                    store.entries(partition).map(|(key, entry)| copy(era, None, key, entry)),
                                    false,
                                    links,
                                );
                            }
                        }
                    }
                }
                Step::Backup => {
                    self.step = Step::Discard;
                    for (_, run) in core::mem::take(&mut self.holders) {
                        if Some(run) != self.backup && !rules.lack(Mutant::KeepsStrays) {
                            self.send(run, [Message::Discard { partition: partition.number() }], false, links);
                        }
                    }
                }
                Step::Discard => return true,
            }
        }
        false
    }

    fn send(&mut self, to: RunId, messages: impl IntoIterator<Item = Message>, fetch: bool, links: &mut Links) {
        let link = links.get_mut(&to).expect("the end of a link ends all transfers");
        let survey = Message::Survey { round: self.round, partition: self.partition.number(), fetch };
        messages.into_iter().chain([survey]).for_each(|message| _ = link.sender.push(message));
        self.awaited.push(to);
    }
}

pub fn copy(era: u64, round: Option<u64>, key: &Blob, entry: &Entry) -> Message {
    let Entry { value, version, expires } = entry.clone();
    Message::Copy { era, round, key: key.clone(), version, expires: expires.map(Instant::as_nanos), value }
}
