//! The claims and agreed keys of a simulated node. Keys include the prefix of their name.

use std::sync::Arc;

use bruit_core::consensus::calls::candidacy::{Candidacy, Step};
use bruit_core::consensus::calls::claims::{ClaimState, Claims, OnExpiry, WITHDRAWN};
use bruit_core::consensus::calls::errors::{operation_timed_out, outcome_unknown, read_timed_out, refused};
use bruit_core::consensus::calls::prefix;
use bruit_core::engine::Claim;
use bruit_core::error::{Code, Error, Result};
use bruit_core::outbox::Agreed;
use bruit_core::time::Instant;
use bruit_core::wire::agreement::{Answer, Bytes, Entry, Found, Lookup, Refusal};
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;

use super::process::Process;
use crate::agreed::RawEntry;
use crate::errors::{OrRaise, exception};
use crate::transaction::Transaction;

#[pyclass(module = "bruit._native")]
pub struct SimAgreed {
    pub process: Process,
}

/// A candidate in an election. `bruit.sim` calls `review` whenever the node has news.
#[pyclass(module = "bruit._native")]
pub struct SimCandidacy {
    process: Process,
    key: Bytes,
    how: Claim,
    delay_ms: u64,
    state: Candidacy<Arc<ClaimState>>,
}

#[pymethods]
impl SimAgreed {
    #[staticmethod]
    fn prefix(name: &str) -> PyResult<Vec<u8>> {
        Ok(prefix(name).or_raise()?.to_vec())
    }

    /// (the voters, whether this node is a ready one)
    fn voters(&self) -> PyResult<(Vec<String>, bool)> {
        self.process.read(|world, i| {
            let engine = world.engine(i);
            Ok((engine.roster().seats.iter().map(ToString::to_string).collect(), engine.is_ready_voter()))
        })
    }

    fn claim(&self, key: &[u8], permits: u32, priority: u32, waits: bool, delay_ms: u64) -> PyResult<u64> {
        let how = Claim { permits, priority, waits };
        self.process.act(|world, i| Ok(world.claim(i, key.into(), how, delay_ms)?.id))
    }

    fn stand(&self, key: &[u8], priority: u32, delay_ms: u64) -> PyResult<SimCandidacy> {
        let (key, how) = (Bytes::from(key), Claim { priority, ..Claim::default() });
        let claim = self.process.act(|world, i| world.claim(i, key.clone(), how, delay_ms))?;
        Ok(SimCandidacy { process: self.process.clone(), key, how, delay_ms, state: Candidacy::new(Some(claim)) })
    }

    fn check(&self, claim: u64) -> PyResult<u64> {
        check(&self.process, claim).or_raise()
    }

    /// Returns the fencing token, or None while the claim is pending.
    fn poll(&self, claim: u64) -> PyResult<Option<u64>> {
        with_claims(&self.process, |claims, now| claims.get(claim)?.outcome(now).transpose()).or_raise()
    }

    fn is_premature(&self, claim: u64) -> bool {
        with_claims(&self.process, |claims, _| Ok(claims.get(claim)?.is_premature())).unwrap_or(false)
    }

    /// Returns the exception for a `claim`, an `act` or a `read` that has timed out.
    fn timed_out(&self, py: Python<'_>, kind: &str, number: u64) -> PyResult<Py<PyAny>> {
        let error = self.process.read(|world, i| {
            let has_quorum = world.engine(i).reaches_quorum(world.now_at(i).mono);
            match kind {
                "claim" => world.claims(i).and_then(|claims| Ok(claims.timed_out(claims.get(number)?, has_quorum))),
                "act" => Ok(operation_timed_out(has_quorum)),
                _ => Ok(read_timed_out(has_quorum)),
            }
        })?;
        exception(&error).into_py_any(py)
    }

    fn hand_over(&self, claim: u64, to: &str) -> PyResult<u64> {
        self.process.act(|world, i| {
            let state = world.claims(i)?.get(claim)?.clone();
            world.call(i, |engine, now, out| engine.hand_over(now, claim, to, out).inspect(|_| state.on_hand_over()))
        })
    }

    fn release(&self, claim: u64) -> PyResult<()> {
        self.process.act(|world, i| world.release(i, claim))
    }

    fn transact(&self, py: Python<'_>, prefix: &[u8], transaction: &Transaction) -> PyResult<u64> {
        let (conditions, writes) = transaction.for_engine(py, prefix)?;
        self.process.call(|engine, now, out| engine.transact(now, conditions, writes, out))
    }

    /// Starts a linearizable read of a key, or of the revision.
    fn look_up(&self, key: Option<&[u8]>) -> PyResult<u64> {
        let lookup = key.map_or(Lookup::Revision, |key| Lookup::Key(key.into()));
        self.process.call(|engine, now, out| engine.look_up(now, lookup, out))
    }

    /// Stops tracking an `act` or a `read`.
    fn forget(&self, kind: &str, number: u64) -> PyResult<()> {
        self.process.call(|engine, _, _| {
            if kind == "act" {
                engine.forget_act(number)
            } else {
                engine.forget_lookup(number)
            }
            Ok(())
        })
    }

    fn replicate(&self, prefix: &[u8]) -> PyResult<()> {
        self.process.call(|engine, now, out| engine.watch_agreed(now, &prefix.into(), out))
    }

    /// Returns the time that a `current` item must reach.
    fn refresh(&self) -> PyResult<u64> {
        self.process.call(|engine, now, out| {
            engine.refresh_agreed(now, out);
            Ok(now.mono.as_nanos())
        })
    }

    /// The local entries whose keys start with `first`.
    fn entries(&self, prefix: &[u8], first: &[u8], limit: usize) -> PyResult<Vec<RawEntry>> {
        let prefix = prefix.into();
        self.process.read(|world, i| {
            let entries = world.engine(i).agreed_from(&prefix, first).take_while(|entry| entry.key.starts_with(first));
            Ok(entries.take(limit).map(raw).collect())
        })
    }
}

#[pymethods]
impl SimCandidacy {
    /// The number of the latest claim.
    #[getter]
    fn claim(&self) -> PyResult<u64> {
        self.state.claim().map(|claim| claim.id).or_raise()
    }

    fn check(&self) -> PyResult<u64> {
        self.state.check(|claim| check(&self.process, claim.id)).or_raise()
    }

    /// Replaces the claim if it has ended. Returns the seconds until the next attempt, if one is needed.
    fn review(&mut self) -> PyResult<Option<f64>> {
        self.process.act(|world, i| {
            let now = world.now_at(i).mono;
            let mut step = self.state.poll(now);
            if step == Step::Claim {
                let old = self.state.claim()?.id;
                let claim = world.claim(i, self.key.clone(), self.how, self.delay_ms);
                // A node that is leaving cannot stand again.
                if claim.as_ref().is_err_and(|error| error.code == Code::State) {
                    return Ok(None);
                }
                step = self.state.on_claim(now, claim.and_then(|claim| world.release(i, old).and(Ok(claim))));
            }
            Ok(if let Step::Sleep(time) = step { Some(time.as_secs_f64()) } else { None })
        })
    }
}

/// Returns the item for `SimNode.take`, if there is one.
pub fn on_agreed(py: Python<'_>, report: Agreed) -> Option<PyResult<Py<PyAny>>> {
    let (key, value) = match report {
        Agreed::Done { number, answer } => (("act", number), outcome(py, answer)),
        Agreed::Found { number, found: Some(Found::Key(entry)) } => {
            (("read", number), entry.as_ref().map(raw).into_py_any(py))
        }
        Agreed::Found { number, found: Some(Found::Revision(revision)) } => {
            (("read", number), revision.into_py_any(py))
        }
        Agreed::Found { number, .. } => (("read", number), outcome(py, Some(Answer::Refused(Refusal::Unsupported)))),
        Agreed::Changed(entry) => return Some(("changed", "agreed", &*entry.key).into_py_any(py)),
        Agreed::Current { prefix, since } => return Some(("current", &*prefix, since.as_nanos()).into_py_any(py)),
        _ => return None,
    };
    Some(value.and_then(|value| ("result", key, value).into_py_any(py)))
}

fn check(process: &Process, claim: u64) -> Result<u64> {
    with_claims(process, |claims, now| claims.check(now, claim, OnExpiry::Remember))
}

/// Returns `E_LOST` if the process has ended.
fn with_claims<T>(process: &Process, read: impl FnOnce(&Claims, Instant) -> Result<T>) -> Result<T> {
    let result = process.read(|world, i| Ok(world.claims(i).and_then(|claims| read(claims, world.now_at(i).mono))));
    result.unwrap_or_else(|_| Err(Error::new(Code::Lost, WITHDRAWN)))
}

fn outcome(py: Python<'_>, answer: Option<Answer>) -> PyResult<Py<PyAny>> {
    match answer {
        Some(Answer::Written(version)) => version.into_py_any(py),
        Some(Answer::Ended) => Ok(py.None()),
        Some(answer) => exception(&refused(answer)).into_py_any(py),
        None => exception(&outcome_unknown()).into_py_any(py),
    }
}

/// Strips the prefix, which begins with the length of the name.
fn raw(entry: &Entry) -> RawEntry {
    let key = entry.key[1 + usize::from(entry.key[0])..].to_vec();
    let (writer, value) = entry.value.as_ref().map(|(writer, value)| (writer.to_string(), value.to_vec())).unzip();
    let holders = entry.holders.iter().map(|(member, fence)| (member.to_string(), *fence)).collect();
    (key, value, entry.version, writer, holders, entry.is_old)
}
