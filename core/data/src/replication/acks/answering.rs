//! Answers acknowledgement requests: immediately, or once the write has arrived or is fsynced.

use alloc::vec::Vec;

use super::super::ack_messages::{self, Answer, Question};
use super::super::enrollment::Mutant;
use super::super::messages;
use super::super::peers::Outgoing;
use super::super::version_vector::{Dot, VersionVector, Writer};
use super::Acks;
use bruit_base::id::RunId;
use bruit_base::time::{Instant, Now};

/// The maximum number of questions that wait for their writes. Beyond it all are dropped, and live writers retry.
const ASKED_MAX: usize = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Asker {
    run: RunId,
    /// The digest of the asker's replica set. `None` for an earlier release.
    digest: Option<u64>,
    is_durable: bool,
    /// When it first asked.
    since: Instant,
}

/// What a collection's journal has made durable.
#[derive(Debug, Default)]
pub(super) struct Disk {
    pub synced: VersionVector,
    /// A durable wait needs a flush.
    pub is_wanted: bool,
    /// A durable wait has occurred since the opening.
    pub is_watched: bool,
}

impl Disk {
    pub fn request_sync(&mut self) {
        (self.is_wanted, self.is_watched) = (true, true);
    }
}

impl Acks {
    /// Declares that the replica has a journal, whose flushes the driver reports.
    pub fn expect_syncs(&mut self) {
        self.disk = Some(Disk::default());
    }

    pub fn has_journal(&self) -> bool {
        self.disk.is_some()
    }

    /// Whether these writes are fsynced here. If not, it requests a flush.
    pub fn secure(&mut self, writes: &VersionVector) -> bool {
        let lagging = self.disk.as_mut().filter(|disk| !disk.is_watched || !disk.synced.covers_all(writes));
        lagging.map(Disk::request_sync).is_none()
    }

    /// Whether the driver must call [`Acks::on_synced`].
    pub fn awaits_sync(&self) -> bool {
        self.disk.as_ref().is_some_and(|disk| disk.is_watched)
    }

    /// Whether the journal must be flushed now, once per request.
    pub fn take_sync_request(&mut self) -> bool {
        self.disk.as_mut().is_some_and(|disk| core::mem::take(&mut disk.is_wanted))
    }

    /// Records the writes that are fsynced. Returns the completed waits.
    pub fn on_synced(
        &mut self,
        synced: VersionVector,
        known: &VersionVector,
        outgoing: &mut Vec<Outgoing>,
    ) -> Vec<u64> {
        if let Some(disk) = &mut self.disk {
            disk.synced = synced;
        }
        self.answer_all(|writer| known.get(writer), outgoing);
        self.over()
    }

    /// Returns whether to fetch from the asker.
    pub(super) fn on_ask(
        &mut self,
        now: Now,
        run: RunId,
        dot: Dot,
        question: Option<Question>,
        known: &VersionVector,
        outgoing: &mut Vec<Outgoing>,
    ) -> bool {
        let digest = question.as_ref().map(|question| question.digest);
        let Question { set, vector, is_urgent, is_durable, .. } = question.unwrap_or_default();
        let asker = Asker { run, digest, is_durable: is_durable && self.disk.is_some(), since: now.mono };
        set.into_iter().for_each(|set| self.replicas.merge(now.mono, set));
        self.disk.iter_mut().filter(|_| is_durable).for_each(Disk::request_sync);
        let held = self.synced_for(asker).unwrap_or(known);
        let has = Dot { seq: held.get(dot.writer), ..dot };
        // A replica that crashed now would not remember the asker, and could restart as a majority by itself.
        let may_confirm = self.replicas.may_confirm_to(run);
        let confirmed = if may_confirm { has } else { Dot { seq: 0, ..has } };
        if let Some(vector) = vector {
            let has_all = has.seq >= dot.seq && vector.is_covered_by(held);
            let answer = self.have(asker, confirmed, (has_all && may_confirm).then(|| vector.digest()));
            // The question has been repeated, so datagrams may not reach the asker.
            outgoing.extend(
                answer.map(|answer| Outgoing { may_be_lost: answer.may_be_lost && !(is_urgent && has_all), ..answer }),
            );
            if has_all {
                self.copied = Some(run);
            } else {
                self.unmet = vector;
            }
            return is_urgent && !has_all && !self.is_leaving();
        }
        if confirmed.seq >= dot.seq {
            outgoing.extend(self.have(asker, confirmed, None));
            return false;
        }
        if self.asked_len == ASKED_MAX {
            (self.asked, self.asked_len) = Default::default();
        }
        let asked = self.asked.entry(dot.writer).or_default();
        match asked
            .iter_mut()
            .find(|(seq, other)| (*seq, other.run, other.is_durable) == (dot.seq, run, asker.is_durable))
        {
            Some((_, other)) => {
                *other = Asker { since: other.since, ..asker };
                // A busy writer's retry timer also repeats questions about writes that are still on their way.
                let is_overdue = now.mono >= other.since + self.patience / 2;
                // No other store may have that write, and a client's copy does not last.
                return is_overdue && self.replicas.stores().is_some() && !known.covers(dot) && !self.is_leaving();
            }
            None => {
                asked.push((dot.seq, asker));
                self.asked_len += 1;
            }
        }
        false
    }

    /// Answers the pending questions about one writer. `known` is the last of its writes that this replica has.
    pub fn answer(&mut self, known: Dot, outgoing: &mut Vec<Outgoing>) {
        let Some(mut asked) = self.asked.remove(&known.writer) else { return };
        let held = |by| Dot { seq: self.synced_for(by).map_or(known.seq, |synced| synced.get(known.writer)), ..known };
        let needs_sync = asked.iter().any(|&(seq, by)| held(by).seq < seq && seq <= known.seq);
        let is_due = |&mut (seq, by): &mut (u64, Asker)| seq <= held(by).seq && self.replicas.may_confirm_to(by.run);
        let mut askers: Vec<Asker> = asked.extract_if(.., is_due).map(|(_, by)| by).collect();
        let answered = askers.len();
        askers.dedup();
        outgoing.extend(askers.into_iter().filter_map(|asker| self.have(asker, held(asker), None)));
        self.asked_len -= answered;
        self.disk.iter_mut().filter(|_| needs_sync).for_each(Disk::request_sync);
        if !asked.is_empty() {
            self.asked.insert(known.writer, asked);
        }
    }

    /// Answers the pending questions about all writers.
    pub fn answer_all(&mut self, known: impl Fn(Writer) -> u64, outgoing: &mut Vec<Outgoing>) {
        let writers: Vec<Writer> = self.asked.keys().copied().collect();
        writers.into_iter().for_each(|writer| self.answer(Dot { writer, seq: known(writer) }, outgoing));
    }

    /// The fsynced writes if the asker needs durability, or `None` if an in-memory copy suffices.
    fn synced_for(&self, asker: Asker) -> Option<&VersionVector> {
        let disk = self.disk.as_ref().filter(|_| asker.is_durable && !self.replicas.rules.lack(Mutant::AcksUnsynced));
        disk.map(|disk| &disk.synced)
    }

    fn have(
        &self,
        Asker { run: to, digest: theirs, is_durable, .. }: Asker,
        known: Dot,
        covers: Option<u64>,
    ) -> Option<Outgoing> {
        let (bytes, is_leaving) = (messages::have(self.id, known), self.is_leaving());
        let Some(theirs) = theirs else {
            // An earlier release would count any answer as a copy.
            return (!is_leaving).then_some(Outgoing { to, bytes, may_be_lost: true });
        };
        // With declared stores there is no set that a newcomer could learn.
        let (digest, has_set) = (self.replicas.digest(), self.replicas.stores().is_none());
        let is_settled = has_set && self.replicas.others().is_some();
        let sends_set = has_set && (digest != theirs || self.replicas.has_notes());
        let set = sends_set.then(|| self.replicas.records()).filter(|set| !set.is_empty());
        let may_be_lost = set.is_none();
        let (writer, is_resumed) = (self.writer.get(), self.replicas.is_resumed());
        let answer = Answer { writer, digest, set, is_settled, is_leaving, covers, is_resumed, is_durable };
        let missing = self.holes.of(known.writer).filter(|_| !self.replicas.rules.lack(Mutant::AcksGaps));
        let mut bytes = missing.iter().fold(ack_messages::append(bytes, &answer), ack_messages::append);
        bytes.extend(self.replicas.is_unanchored().then_some(ack_messages::UNANCHORED));
        Some(Outgoing { to, bytes, may_be_lost })
    }
}
