//! Snapshots of the state machine, for the disk and for voters that are new or too far behind.
//!
//! A snapshot is a byte stream: the format, then [`Record`]s in postcard. It is encoded from a copy-on-write clone and
//! decoded as it arrives, so it is never in memory as a whole. Voters of protocol 2 use [format 1](super::snapshot_v1).

use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::cmp::Reverse;

use serde::{Deserialize, Serialize};

use super::history::{Extent, JUMPS_MAX};
use super::keyspace::{Claim, Item};
use super::lifetimes::{End, Subject};
use super::{Client, Machine, SESSIONS_MAX, WIDE_UNSETTLED_MAX, snapshot_v1};
use bruit_base::blob::Blob;
use bruit_base::id::{COUNTER_MAX, NodeName, RunId};
use bruit_base::sorted::CowMap;
use bruit_base::time::Duration;
use bruit_base::wire::agreement::{Answer, Bytes, Commit, KEY_MAX, Settings, WRITE_MAX};
use bruit_base::wire::cursor::{Malformed, Read, Writer};
use bruit_base::wire::quorum::PART_MAX;
use bruit_base::wire::whole;

const FORMAT: u8 = 2;

/// The maximum record size, reached by a key for which all claims wait. It also exceeds any snapshot in format 1.
const RECORD_MAX: usize = 16 << 20;

/// This is a stored format: only append variants.
#[derive(Serialize, Deserialize)]
enum Record<'a> {
    Begin {
        last: u64,
        lease_ms: u32,
        is_resting: bool,
        ended: u64,
        horizon: u64,
        settings: Option<Settings>,
        clock: u64,
        history: Extent,
    },
    Session {
        run: RunId,
        ticket: u64,
        name: NodeName,
        lease_ms: u32,
        settled: u64,
        answers: Vec<(u64, Answer)>,
    },
    Key {
        #[serde(serialize_with = "whole::serialize")]
        key: &'a [u8],
        version: u64,
        #[serde(borrow, serialize_with = "whole::written::serialize")]
        value: Option<(NodeName, &'a [u8])>,
        is_old: bool,
        permits: u32,
        holders: Vec<(Claim, u64)>,
        /// With each claim's priority and arrival number.
        queue: Vec<(Claim, u32, u64)>,
    },
    End,
    Lifetime(Subject, End),
    LockDelay {
        claim: Claim,
        ms: u64,
    },
    Commit(Commit),
}

/// Yields a snapshot in parts of at most [`PART_MAX`] bytes. Equal states yield equal parts.
pub struct Encoder {
    /// The state and its next record, or `None` once everything is encoded.
    rest: Option<(Machine, Next)>,
    buf: Vec<u8>,
}

enum Next {
    Key(Blob),
    Lifetime(Subject),
    /// Lock delays and the history, which are drained from the clone.
    Rest,
}

/// Builds a state machine from the parts of a snapshot in any format.
#[derive(Debug, Default)]
pub struct Decoder {
    format: Option<u8>,
    buf: Vec<u8>,
    machine: Option<Machine>,
    writers: CowMap<NodeName, Arc<NodeName>>,
    has_ended: bool,
}

impl Encoder {
    pub fn new(machine: Machine) -> Encoder {
        let mut buf = vec![FORMAT];
        let (w, ms) = (&mut Writer(&mut buf), |lease: Duration| lease.as_millis() as u32);
        let Machine { last, is_resting, ended, settings, .. } = machine;
        w.value(&Record::Begin {
            last,
            lease_ms: ms(machine.lease),
            is_resting,
            ended,
            horizon: machine.keys.horizon,
            settings,
            clock: machine.clock(),
            history: machine.history.extent.clone(),
        });
        for (&run, client) in &machine.clients {
            let answers = client.answers.iter().map(|(&number, &answer)| (number, answer)).collect();
            let Client { ticket, settled, lease, .. } = *client;
            w.value(&Record::Session {
                run,
                ticket,
                name: NodeName::clone(&client.name),
                lease_ms: ms(lease),
                settled,
                answers,
            });
        }
        Encoder { rest: Some((machine, Next::Key(Blob::default()))), buf }
    }

    /// A snapshot for a voter of protocol 2, or `None` if the machine has outgrown that.
    pub fn for_protocol_2(machine: &Machine) -> Option<Encoder> {
        machine.settings.is_none().then(|| Encoder { rest: None, buf: snapshot_v1::write(machine) })
    }

    fn fill(&mut self) {
        while let Some((machine, next)) = self.rest.as_mut().filter(|_| self.buf.len() < PART_MAX) {
            match next {
                Next::Key(first) => *next = write_keys(&mut self.buf, machine, first),
                Next::Lifetime(first) => *next = write_lifetimes(&mut self.buf, machine, first),
                Next::Rest => {
                    let delay = machine.lifetimes.delays.pop_first().map(|(claim, ms)| Record::LockDelay { claim, ms });
                    let record = delay.or_else(|| machine.history.pop().map(Record::Commit));
                    self.rest.take_if(|_| record.is_none());
                    Writer(&mut self.buf).value(&record.unwrap_or(Record::End));
                }
            }
        }
    }
}

fn write_keys(buf: &mut Vec<u8>, machine: &Machine, first: &[u8]) -> Next {
    for (key, item) in machine.keys.iter_from(first) {
        if buf.len() >= PART_MAX {
            return Next::Key(key.clone());
        }
        Writer(buf).value(&Record::Key {
            key,
            version: item.version,
            value: item.value.as_ref().map(|(name, value)| (NodeName::clone(name), &**value)),
            is_old: item.is_old,
            permits: item.permits,
            holders: item.holders().collect(),
            queue: item.queue().map(|((Reverse(priority), since), claim)| (claim, priority, since)).collect(),
        });
    }
    Next::Lifetime(Subject::Value(Bytes::default()))
}

fn write_lifetimes(buf: &mut Vec<u8>, machine: &Machine, first: &Subject) -> Next {
    for (subject, end) in machine.lifetimes.iter_from(first) {
        if buf.len() >= PART_MAX {
            return Next::Lifetime(subject.clone());
        }
        Writer(buf).value(&Record::Lifetime(subject.clone(), *end));
    }
    Next::Rest
}

impl Iterator for Encoder {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        self.fill();
        let rest = self.buf.split_off(self.buf.len().min(PART_MAX));
        Some(core::mem::replace(&mut self.buf, rest)).filter(|part| !part.is_empty())
    }
}

impl Decoder {
    /// Decodes the next part. After an error, drop the decoder.
    pub fn push(&mut self, mut part: &[u8]) -> Read<()> {
        if self.format.is_none() {
            self.format = part.split_off_first().copied();
        }
        let mut buf = core::mem::take(&mut self.buf);
        buf.extend_from_slice(part);
        let mut rest = &buf[..];
        while self.format == Some(FORMAT) {
            match postcard::take_from_bytes(rest) {
                Ok((record, after)) => {
                    self.on_record(record)?;
                    rest = after;
                }
                Err(postcard::DeserializerError::Decode(postcard::DecodeError::Pop(_))) => break,
                Err(_) => return Err(Malformed),
            }
        }
        let decoded = buf.len() - rest.len();
        buf.drain(..decoded);
        self.buf = buf;
        if self.buf.len() <= RECORD_MAX { Ok(()) } else { Err(Malformed) }
    }

    /// Fails unless the snapshot is complete, because a voter with partial state is worse than none.
    pub fn finish(self) -> Read<Machine> {
        match self.format {
            Some(snapshot_v1::FORMAT) => snapshot_v1::read(&self.buf),
            _ => self.machine.filter(|_| self.has_ended && self.buf.is_empty()).ok_or(Malformed),
        }
    }

    fn on_record(&mut self, record: Record<'_>) -> Read<()> {
        let duration = |ms: u32| Duration::from_millis(ms.into());
        match (record, &mut self.machine) {
            _ if self.has_ended => return Err(Malformed),
            (Record::Begin { last, lease_ms, is_resting, ended, horizon, settings, clock, history }, None)
                if last <= COUNTER_MAX && history.jumps.len() <= JUMPS_MAX =>
            {
                let machine =
                    Machine { last, lease: duration(lease_ms), is_resting, ended, settings, ..Machine::default() };
                let machine = self.machine.insert(machine);
                (machine.keys.horizon, machine.lifetimes.clock, machine.history.extent) = (horizon, clock, history);
            }
            (Record::Session { run, ticket, name, lease_ms, settled, answers }, Some(machine)) => {
                let (answers, lease) = (answers.into_iter().collect(), duration(lease_ms));
                machine.load_session(
                    run,
                    Client { ticket, name: name.into(), lease, settled, answers, claims: CowMap::default() },
                )?;
            }
            (Record::Key { key, version, value, is_old, permits, holders, queue }, Some(machine)) => {
                let mut intern =
                    |name: NodeName| self.writers.get_or_insert_with(&name, || Arc::new(name.clone())).1.clone();
                let value = value.map(|(name, value)| (intern(name), value.into()));
                let mut item = Item { version, value, is_old, permits, claims: None };
                holders.into_iter().for_each(|(claim, fence)| _ = item.claims_mut().holders.insert(claim, fence));
                for (claim, priority, since) in queue {
                    item.claims_mut().queue.insert((Reverse(priority), since), claim);
                }
                machine.load_key(key, item)?;
            }
            (Record::Lifetime(subject, end), Some(machine)) if subject.key().len() <= KEY_MAX => {
                machine.lifetimes.set(subject, Some(end))
            }
            (Record::LockDelay { claim, ms }, Some(machine)) if machine.key_of(claim).is_some() => {
                _ = machine.lifetimes.delays.insert(claim, ms)
            }
            (Record::Commit(commit), Some(machine)) if commit.weight() <= 2 * WRITE_MAX => machine.history.push(commit),
            (Record::End, Some(_)) => self.has_ended = true,
            _ => return Err(Malformed),
        }
        Ok(())
    }
}

impl Machine {
    pub(super) fn load_session(&mut self, run: RunId, client: Client) -> Read<()> {
        let is_sound =
            client.ticket.max(client.settled) <= COUNTER_MAX && client.answers.len() as u64 <= WIDE_UNSETTLED_MAX;
        let is_new = self.clients.len() < SESSIONS_MAX && self.clients.insert(run, client).is_none();
        if is_sound && is_new { Ok(()) } else { Err(Malformed) }
    }

    pub(super) fn load_key(&mut self, key: &[u8], item: Item) -> Read<()> {
        let is_sound = key.len() <= KEY_MAX
            && item.usage(key).bytes <= WRITE_MAX
            && (1..=self.last).contains(&item.version)
            && item.holders().all(|(_, fence)| fence <= self.last);
        if !is_sound || self.keys.has_version(item.version) || self.keys.get(key).is_some() {
            return Err(Malformed);
        }
        for (run, number) in item.holders().map(|(claim, _)| claim).chain(item.queue().map(|(_, claim)| claim)) {
            if self.clients.get_mut(&run).ok_or(Malformed)?.claims.insert(number, key.into()).is_some() {
                return Err(Malformed);
            }
        }
        self.keys.update(key, |new| *new = item);
        Ok(())
    }
}
