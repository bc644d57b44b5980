//! Callers who wait for the result of an exchange with another member.

use std::collections::BTreeMap;

use crossbeam_channel::{RecvTimeoutError, bounded};

use super::HandleId;
use crate::node::receive;
use crate::types::Wait;
use bruit_proto::crdt::exchange::{Ended, Exchange};
use bruit_proto::error::{Code, Error, Result};

/// Called with the result. It must not wait, and is called under no lock. If the node or the collection is closed first, it is dropped.
pub(in crate::node) type ExchangedFn = Box<dyn FnOnce(Result<Exchange>) + Send>;

#[derive(Default)]
pub(in crate::node) struct Exchanging(BTreeMap<u64, (HandleId, ExchangedFn)>);

impl Exchanging {
    pub fn add(&mut self, id: u64, through: HandleId, f: ExchangedFn) {
        self.0.insert(id, (through, f));
    }

    pub fn remove(&mut self, id: u64) -> Option<ExchangedFn> {
        self.0.remove(&id).map(|(_, f)| f)
    }

    /// The numbers of the exchanges that began through a handle.
    pub fn through(&self, handle: HandleId) -> Vec<u64> {
        self.0.iter().filter(|(_, (through, _))| *through == handle).map(|(&id, _)| id).collect()
    }

    /// The callers of these exchanges, each with its result.
    pub fn over(&mut self, ended: &[Ended]) -> Vec<(ExchangedFn, Result<Exchange>)> {
        let over = ended.iter().filter_map(|ended| Some((self.remove(ended.id?)?, ended.clone().result())));
        over.collect()
    }
}

/// Begins an exchange, and waits for its result.
pub(in crate::node) fn await_exchange(
    wait: Wait,
    begin: impl FnOnce(ExchangedFn) -> Result<u64>,
    stop: impl FnOnce(u64),
    interrupted: impl FnOnce() -> Error,
) -> Result<Exchange> {
    let deadline = wait.deadline();
    let (tell, told) = bounded(1);
    let id = begin(Box::new(move |result| _ = tell.try_send(result)))?;
    match receive(&told, deadline) {
        Ok(result) => result,
        Err(RecvTimeoutError::Disconnected) => Err(interrupted()),
        Err(RecvTimeoutError::Timeout) => {
            stop(id);
            // The result may have arrived just now.
            told.try_recv().unwrap_or_else(|_| {
                Err(Error::new(Code::Timeout, "the exchange has begun, and what is missing comes in the background"))
            })
        }
    }
}

/// The error of a call that finds too many exchanges under way.
pub(in crate::node) fn too_many() -> Error {
    let text =
        format!("{} exchanges are under way: try again when one is over", bruit_proto::crdt::exchange::EXCHANGES_MAX);
    Error::new(Code::Busy, text)
}
