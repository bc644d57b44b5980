//! A collection or a log of a simulated node.

use std::time::Duration;

use bruit_core::Config;
use bruit_core::crdt::messages::CollectionId;
use bruit_core::error::{Code, Error};
use bruit_core::executor::opening::check_name;
use bruit_core::log::reader::Reader;
use bruit_core::replication::peers::Demand;
use bruit_core::replication::version_vector::{Dot, Writer};
use bruit_core::runtime::{
    Blob, Change, CollectionKind, ConsumerId, ConsumerOptions, JobId, JobVerdict, LogAccess, LogNews, Operation,
    Selection, Write,
};
use pyo3::prelude::*;

use super::process::Process;
use crate::bytes::text_payload;
use crate::collection::copies;
use crate::errors::{OrRaise, error};
use crate::log_event::{RawEvent, raw_event};
use crate::subscription::{Next, converted};
use crate::wait::seconds;
use crate::watch::{RawEntry, raw_entry};

type RawSelection = (String, u64, Option<u64>, Option<String>, u64, u64, Option<u64>);
type RawOptions = (String, Option<f64>, u32, String, u32, u32, bool);
/// (consumer, event ID, attempt)
type RawJob = (u64, (u64, u64), u32);

#[pyclass(frozen, module = "bruit._native")]
pub struct SimReplica {
    process: Process,
    id: CollectionId,
}

#[pyclass(module = "bruit._native")]
pub struct SimReader(Reader);

impl SimReplica {
    pub fn collection(process: &Process, kind: u32, name: &str) -> PyResult<SimReplica> {
        let kind = match kind {
            1 => CollectionKind::Map,
            2 => CollectionKind::Set,
            3 => CollectionKind::Counter,
            _ => return Err(error(Code::Invalid, "kind: expected 1, 2 or 3")),
        };
        Ok(SimReplica { id: process.act(|world, i| world.host_collection(i, kind, name))?, process: process.clone() })
    }

    pub fn log(
        process: &Process,
        name: &str,
        options: &[(String, String)],
        rules: &[(String, String, String)],
    ) -> PyResult<SimReplica> {
        let (mut config, mut access) = (Config::new(), LogAccess::default());
        options.iter().try_for_each(|(key, value)| config.set(key, value)).or_raise()?;
        rules.iter().try_for_each(|(topic, readers, writers)| access.limit(topic, readers, writers)).or_raise()?;
        let id = process.act(|world, i| world.host_log(i, name, (!options.is_empty()).then_some(&config), access))?;
        Ok(SimReplica { id, process: process.clone() })
    }
}

#[pymethods]
impl SimReplica {
    #[getter]
    fn id(&self) -> u64 {
        self.id.0
    }

    fn count(&self) -> PyResult<u64> {
        self.process.read(|world, i| match world.replica(i, self.id) {
            Some(replica) => Ok(replica.visible_len(|| world.now_at(i).mono) as u64),
            None => Ok(world.log_session(i, self.id)?.log().events()),
        })
    }

    fn is_complete(&self) -> PyResult<bool> {
        self.process.read(|world, i| match world.replica(i, self.id) {
            Some(replica) => Ok(replica.is_complete()),
            None => Ok(world.log_session(i, self.id)?.log().is_complete()),
        })
    }

    fn begin_wait(&self, write: u64, others: i64, is_durable: bool) -> PyResult<Option<u64>> {
        self.process.act(|world, i| world.begin_wait(i, self.id, write, Demand { copies: copies(others), is_durable }))
    }

    /// The error for a wait that has timed out.
    fn time_out(&self, write: u64, others: i64, is_durable: bool) -> PyResult<()> {
        let demand = Demand { copies: copies(others), is_durable };
        self.process.read(|world, i| Err(world.session(i, self.id).ok_or_else(closed)?.unconfirmed(write, demand)))
    }

    fn stop_waiting(&self, wait: u64) -> PyResult<()> {
        self.process.act(|world, i| {
            world.stop_waiting(i, self.id, wait);
            Ok(())
        })
    }

    fn close(&self) -> PyResult<()> {
        self.process.act(|world, i| world.close(i, self.id))
    }

    // --- collections ---

    /// The entries from `first` up to `end` whose keys start with `prefix`.
    fn entries<'py>(
        &self,
        py: Python<'py>,
        prefix: &[u8],
        first: &[u8],
        end: Option<&[u8]>,
        limit: usize,
    ) -> PyResult<Vec<RawEntry<'py>>> {
        let is_within = |key: &[u8]| key.starts_with(prefix) && end.is_none_or(|end| key < end);
        let (kind, entries) = self.process.read(|world, i| {
            let kind = world.replica(i, self.id).ok_or_else(closed)?.settings().kind;
            Ok((kind, world.entries(i, self.id, first.max(prefix), is_within, limit)?))
        })?;
        entries.into_iter().filter_map(|entry| raw_entry(py, kind, 0, Change::Put(entry)).transpose()).collect()
    }

    fn siblings(&self, key: &[u8]) -> PyResult<Vec<Vec<u8>>> {
        self.process.read(|world, i| {
            let replica = world.replica(i, self.id).ok_or_else(closed)?;
            let items = replica.siblings(world.now_at(i).mono, key).into_iter();
            Ok(items.filter_map(|item| Some(replica.data_entry(item).value?.to_vec())).collect())
        })
    }

    fn ttl(&self, key: &[u8]) -> PyResult<Option<f64>> {
        let left = self
            .process
            .read(|world, i| world.replica(i, self.id).ok_or_else(closed)?.ttl(world.now_at(i).mono, key))?;
        Ok(left.map(|left| left.as_secs_f64()))
    }

    /// Without a value, inserts into a set.
    fn put(
        &self,
        key: &[u8],
        value: Option<&[u8]>,
        ttl: Option<f64>,
        if_version: Option<u64>,
        is_ephemeral: bool,
    ) -> PyResult<u64> {
        let mut write = Write::new(key, value.map_or(Operation::Insert, Operation::Put));
        (write.life, write.if_version, write.is_ephemeral) = (seconds(ttl)?, if_version, is_ephemeral);
        self.process.act(|world, i| world.write(i, self.id, &[write]))
    }

    fn add(&self, key: &[u8], number: i64) -> PyResult<u64> {
        self.process.act(|world, i| world.write(i, self.id, &[Write::new(key, Operation::Add(number))]))
    }

    /// Clears one key, or all.
    fn clear(&self, key: Option<&[u8]>) -> PyResult<u64> {
        let write = key.map_or(Write::new(b"", Operation::DeleteAll), |key| Write::new(key, Operation::Clear));
        self.process.act(|world, i| world.write(i, self.id, &[write]))
    }

    fn delete(&self, key: &[u8]) -> PyResult<Option<u64>> {
        self.process.act(|world, i| {
            world.change(i, self.id, |replica, now, keys| {
                replica.delete(now, key).inspect(|_| keys.push(Blob::new(key)))
            })
        })
    }

    fn touch(&self, key: &[u8], ttl: Option<f64>) -> PyResult<u64> {
        let ttl = seconds(ttl)?;
        self.process.act(|world, i| {
            world.change(i, self.id, |replica, now, keys| {
                replica.touch(now, key, ttl).inspect(|_| keys.push(Blob::new(key)))
            })
        })
    }

    // --- logs ---

    fn is_ordered(&self) -> PyResult<bool> {
        self.process.read(|world, i| Ok(world.log_session(i, self.id)?.is_ordered()))
    }

    fn is_current(&self) -> PyResult<bool> {
        self.process.read(|world, i| Ok(world.log_session(i, self.id)?.log().is_current()))
    }

    fn append(&self, events: Vec<(String, Bound<'_, PyAny>)>, key: Option<&[u8]>) -> PyResult<(u64, bool)> {
        let data = events.iter().map(|(_, data)| text_payload(data)).collect::<PyResult<Vec<_>>>()?;
        let events: Vec<_> = events.iter().zip(&data).map(|((topic, _), data)| (&**topic, data.as_bytes())).collect();
        self.process.act(|world, i| world.append_once(i, self.id, &events, key))
    }

    fn purge(&self) -> PyResult<()> {
        self.process.act(|world, i| world.purge(i, self.id))
    }

    fn select(&self, raw: RawSelection, position: Option<u64>) -> PyResult<SimReader> {
        let mut selection = Selection::default();
        selection.writer = Writer::new(raw.4);
        (selection.topic, selection.since, selection.until, selection.member, _, selection.after, selection.last) = raw;
        self.process.read(|world, i| world.select(i, self.id, selection, position)).map(SimReader)
    }

    /// Returns an event, the size of a gap (-1 if unknown), "ready" or None.
    fn read<'py>(&self, py: Python<'py>, reader: &mut SimReader) -> Next<'py> {
        match self.process.act(|world, i| world.read(i, self.id, &mut reader.0))? {
            Some(LogNews::Event(event)) => converted(py, Some(raw_event(py, &event, 0, reader.0.place()))),
            Some(LogNews::Gap(count)) => converted(py, Some(count.and_then(|n| i64::try_from(n).ok()).unwrap_or(-1))),
            other => converted(py, other.map(|_| "ready")),
        }
    }

    fn place(&self, reader: &str) -> PyResult<Option<u64>> {
        self.process.act(|world, i| check_name("reader", reader).and_then(|()| world.place(i, self.id, reader)))
    }

    fn done(&self, reader: &str, position: u64) -> PyResult<()> {
        self.process.act(|world, i| world.commit_place(i, self.id, reader, position))
    }

    // --- consumer groups ---

    fn consume(&self, group: &str, raw: RawOptions) -> PyResult<u64> {
        let mut all = ConsumerOptions::default();
        all.ack_timeout = seconds(raw.1)?.unwrap_or(Duration::MAX);
        (all.topic, _, all.max_attempts, all.dead_letter, all.max_unacked, all.concurrency, all.ordered) = raw;
        let joined = self.process.act(|world, i| {
            world.use_log(i, self.id, |log, now| log.consume(now.mono, group, all)).ok_or_else(closed)?
        });
        Ok(joined?.0)
    }

    fn take_job<'py>(&self, py: Python<'py>, consumer: u64) -> PyResult<Option<(RawEvent<'py>, RawJob)>> {
        let job = self.process.act(|world, i| {
            Ok(world.use_log(i, self.id, |log, now| log.groups.take(now.mono, ConsumerId(consumer)).0).flatten())
        })?;
        Ok(job.map(|job| {
            let handle = (consumer, (job.event.dot.writer.get(), job.event.dot.seq), job.attempt);
            (raw_event(py, &job.event, job.missing.try_into().unwrap_or(i64::MAX), 0), handle)
        }))
    }

    fn settle(&self, job: RawJob, verdict: &str, time: Option<f64>) -> PyResult<()> {
        let ((consumer, (writer, seq), attempt), time) = (job, seconds(time)?.unwrap_or(Duration::MAX));
        let verdict = match verdict {
            "ack" => JobVerdict::Ack,
            "retry" => JobVerdict::Retry(time),
            "extend" => JobVerdict::Extend(time),
            _ => JobVerdict::Reject,
        };
        let writer = Writer::new(writer).ok_or_else(|| error(Code::Invalid, "writer = 0: expected a writer ID"))?;
        let job = JobId { dot: Dot { writer, seq }, attempt };
        self.process.act(|world, i| {
            let settled =
                world.use_log(i, self.id, |log, now| log.groups.settle(now, ConsumerId(consumer), job, verdict));
            settled.ok_or_else(closed)?.map(drop)
        })
    }

    fn has_coordinator(&self, consumer: u64) -> PyResult<bool> {
        self.process
            .read(|world, i| Ok(world.log_session(i, self.id)?.log().groups.has_coordinator(ConsumerId(consumer))))
    }

    fn close_consumer(&self, consumer: u64) -> PyResult<()> {
        self.process.act(|world, i| {
            world.use_log(i, self.id, |log, _| log.groups.close(ConsumerId(consumer))).ok_or_else(closed)
        })
    }
}

#[pymethods]
impl SimReader {
    #[getter]
    fn place(&self) -> u64 {
        self.0.place()
    }

    #[getter]
    fn is_stalled(&self) -> bool {
        self.0.is_stalled()
    }

    #[getter]
    fn has_lost(&self) -> bool {
        self.0.has_lost()
    }
}

fn closed() -> Error {
    Error::new(Code::State, "the collection or log is closed; nothing changed")
}
