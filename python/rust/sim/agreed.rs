//! The claims and agreed keys of a simulated node. Keys include the prefix of their name.

use bruit_core::application::claims::{self, Claims, refused};
use bruit_core::engine::Claim;
use bruit_core::error::Code;
use bruit_core::outbox::Agreed;
use bruit_core::wire::agreement::{Answer, Entry, Found, Lookup, Refusal};
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;

use super::process::Process;
use crate::agreed::RawEntry;
use crate::errors::{OrRaise, error, exception};
use crate::transaction::Transaction;

#[pyclass(module = "bruit._native")]
pub struct SimAgreed {
    process: Process,
    claims: Claims,
}

impl SimAgreed {
    pub fn new(process: Process) -> SimAgreed {
        SimAgreed { process, claims: Claims::default() }
    }

    /// Returns the item for `SimNode.take`, if there is one.
    pub fn on_agreed(&mut self, py: Python<'_>, report: Agreed) -> Option<PyResult<Py<PyAny>>> {
        self.claims.on_agreed(&report);
        let (key, value) = match report {
            Agreed::Done { number, answer } => (("act", number), outcome(py, answer)),
            Agreed::Found { number, found: Some(Found::Key(entry)) } => {
                (("read", number), entry.as_ref().map(raw).into_py_any(py))
            }
            Agreed::Found { number, found: Some(Found::Revision(revision)) } => {
                (("read", number), revision.into_py_any(py))
            }
            Agreed::Found { number, .. } => {
                (("read", number), outcome(py, Some(Answer::Refused(Refusal::Unsupported))))
            }
            Agreed::Changed(entry) => return Some(("changed", "agreed", &*entry.key).into_py_any(py)),
            Agreed::Current { prefix, since } => return Some(("current", &*prefix, since.as_nanos()).into_py_any(py)),
            _ => return None,
        };
        Some(value.and_then(|value| ("result", key, value).into_py_any(py)))
    }
}

#[pymethods]
impl SimAgreed {
    #[staticmethod]
    fn prefix(name: &str) -> PyResult<Vec<u8>> {
        Ok(claims::prefix(name).or_raise()?.to_vec())
    }

    /// (the voters, whether this node is a ready one, whether it reaches a quorum)
    fn voters(&self) -> PyResult<(Vec<String>, bool, bool)> {
        self.process.read(|world, i| {
            let engine = world.engine(i);
            let names = engine.roster().seats.iter().map(ToString::to_string).collect();
            Ok((names, engine.is_ready_voter(), engine.reaches_quorum(world.now_at(i).mono)))
        })
    }

    fn claim(&mut self, key: &[u8], permits: u32, priority: u32, waits: bool, delay_ms: u64) -> PyResult<u64> {
        let how = Claim { permits, priority, waits };
        let claim = self.process.call(|engine, now, out| engine.claim_with_delay(now, &key.into(), how, delay_ms, out));
        claim.inspect(|&claim| self.claims.add(claim))
    }

    fn check(&self, claim: u64) -> PyResult<u64> {
        self.process.read(|world, i| self.claims.check(world.engine(i), world.now_at(i), claim))
    }

    fn is_undecided(&self, claim: u64) -> bool {
        self.claims.is_undecided(claim)
    }

    fn is_premature(&self, claim: u64) -> bool {
        self.claims.is_premature(claim)
    }

    fn holder(&self, claim: u64) -> Option<String> {
        self.claims.holder(claim)
    }

    fn hand_over(&mut self, claim: u64, to: &str) -> PyResult<u64> {
        let number = self.process.call(|engine, now, out| engine.hand_over(now, claim, to, out));
        number.inspect(|_| self.claims.on_hand_over(claim))
    }

    fn release(&mut self, claim: u64) -> PyResult<()> {
        self.process.call(|engine, now, out| self.claims.remove(claim).map(|()| _ = engine.release(now, claim, out)))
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

fn outcome(py: Python<'_>, answer: Option<Answer>) -> PyResult<Py<PyAny>> {
    let unknown = "this node was cut off from the voters during the call; the outcome is unknown";
    match answer {
        Some(Answer::Written(version)) => version.into_py_any(py),
        Some(Answer::Ended) => Ok(py.None()),
        Some(answer) => exception(&refused(answer)).into_py_any(py),
        None => error(Code::Timeout, unknown).into_py_any(py),
    }
}

/// Strips the prefix, which begins with the length of the name.
fn raw(entry: &Entry) -> RawEntry {
    let key = entry.key[1 + usize::from(entry.key[0])..].to_vec();
    let (writer, value) = entry.value.as_ref().map(|(writer, value)| (writer.to_string(), value.to_vec())).unzip();
    let holders = entry.holders.iter().map(|(member, fence)| (member.to_string(), *fence)).collect();
    (key, value, entry.version, writer, holders, entry.is_old)
}
