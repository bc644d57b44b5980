//! Rebuilds a voter from the records of its store.
//!
//! Each batch is synced before the next is written, so a crash can tear only the last record, which was never
//! acknowledged. A gap in the numbers, or fewer records than the header promises, is damage. The records before it are
//! still a valid, older state.
//!
//! The header is rewritten in place, so a failed write can tear it too. It holds no state, and its loss alone is not
//! damage.
//!
//! After a crash, the loss of a busy voter's last few group commits can look like a torn write. It then counts as a
//! rollback, which only a witness can detect.

use alloc::boxed::Box;

use super::super::machine::snapshot::Decoder;
use super::super::machine::{Effects, Machine};
use super::super::raft::log::Log;
use super::super::raft::{KEPT_MIN, Saved};
use super::record::{Batch, FORMAT, Header, Record};
use super::witness::Witness;
use bruit_base::id::NodeName;
use bruit_base::storage::StoreError;
use bruit_base::wire::agreement::Command;
use bruit_base::wire::quorum::{Index, Payload};

/// The result of reading a voter's store.
#[derive(Debug, Default)]
pub struct Recovery {
    pub state: Option<Box<Recovered>>,
    pub fault: Option<Fault>,
}

#[derive(Debug)]
pub struct Recovered {
    pub saved: Saved,
    pub writes: u64,
    pub witness: Witness,
    pub option: u64,
    pub log: Log,
    pub applied: Index,
    pub machine: Machine,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    Damaged,
    /// An I/O error from the device or the mount. The file may be intact.
    Unreadable(StoreError),
    /// The file was written by the member with this name. Its keys are valid, but its vote is not.
    Foreign(NodeName),
}

#[derive(Default)]
pub(super) struct Replay {
    pub header: Option<Header>,
    /// The number of the last record.
    pub records: u64,
    pub is_damaged: bool,
    seat: Option<NodeName>,
    decoder: Decoder,
    machine: Option<Machine>,
    log: Log,
    applied: Index,
    /// The last batch, without its entries.
    last: Option<Batch>,
}

impl Replay {
    pub fn on_record(&mut self, bytes: &[u8]) {
        self.is_damaged = self.is_damaged || self.replay(bytes).is_none();
    }

    fn replay(&mut self, bytes: &[u8]) -> Option<()> {
        self.header = self.header.or_else(|| Header::infer(bytes));
        let Some(header) = self.header else {
            self.header = Header::read(bytes);
            return self.header.filter(|header| header.format == FORMAT).map(drop);
        };
        let Some((number, record)) = Record::read(bytes, header.salt) else { return Some(()) };
        self.records += 1;
        match record.ok().filter(|_| number == self.records)? {
            Record::Base { seat, last, configuration } => {
                (self.seat, self.log, self.applied) = (Some(seat), Log::new(last, configuration), last.index);
            }
            Record::Part(part) => self.decoder.push(part).ok()?,
            Record::SnapshotEnd => self.machine = Some(core::mem::take(&mut self.decoder).finish().ok()?),
            Record::Batch(batch) => self.append(batch.into_owned())?,
        }
        self.apply()
    }

    fn append(&mut self, mut batch: Batch) -> Option<()> {
        if batch.after > self.log.last().index {
            return None;
        }
        // A snapshot can be ahead of the batches.
        let covered = usize::try_from(self.applied.0.saturating_sub(batch.after.0)).unwrap_or(usize::MAX);
        self.log.truncate(batch.after.max(self.applied));
        batch.entries.drain(..).skip(covered).for_each(|entry| _ = self.log.push(entry));
        self.last = Some(batch);
        Some(())
    }

    fn apply(&mut self) -> Option<()> {
        let (Some(machine), Some(last)) = (&mut self.machine, &self.last) else { return Some(()) };
        while self.applied < last.saved.commit {
            if let Payload::Command(bytes) = &self.log.get(Index(self.applied.0 + 1))?.payload {
                machine.apply(&Command::read(bytes).ok()?, &mut Effects::default());
            }
            self.applied.0 += 1;
        }
        self.log.compact(self.applied, KEPT_MIN);
        Some(())
    }

    pub fn finish(self, me: &NodeName) -> Recovery {
        let Replay { log, applied, .. } = self;
        let is_readable = log
            .after(applied)
            .all(|entry| !matches!(&entry.payload, Payload::Command(bytes) if Command::read(bytes).is_err()));
        let mut state = self.machine.zip(self.last).filter(|_| is_readable).map(
            |(machine, Batch { saved, writes, witness, option, .. })| {
                Box::new(Recovered { saved, writes, witness, option, log, applied, machine })
            },
        );
        let is_damaged =
            self.is_damaged || state.is_none() || self.header.is_none_or(|header| self.records < header.synced);
        if let Some(seat) = self.seat.filter(|seat| seat != me && !is_damaged) {
            let is_sole = |log: &Log| {
                let (_, configuration) = log.configuration();
                configuration.voters.iter().chain(&configuration.old).all(|voter| voter.seat == seat)
            };
            state.iter_mut().filter(|state| is_sole(&state.log)).for_each(|state| super::backup::adopt(state));
            return Recovery { state, fault: Some(Fault::Foreign(seat)) };
        }
        Recovery { state, fault: is_damaged.then_some(Fault::Damaged) }
    }
}
