//! The callers that wait for a join, a leave or the initial view.

use super::Wake;
use crate::delivery::oneshot;
use bruit_proto::engine::Engine;
use bruit_proto::error::Result;
use bruit_proto::sorted::SortedMap;

#[derive(Default)]
pub(crate) struct Membership {
    joins: SortedMap<u64, oneshot::Sender<JoinResult>>,
    leavers: Vec<oneshot::Sender<bool>>,
    settlers: SortedMap<u64, oneshot::Sender<Result<()>>>,
}

#[derive(Default)]
pub(crate) struct JoinResult {
    /// The number of contacts that responded.
    pub count: usize,
    pub refused: Option<String>,
}

impl Membership {
    pub fn add_join(&mut self, id: u64, waiter: oneshot::Sender<JoinResult>) {
        self.joins.insert(id, waiter);
    }

    pub fn remove_join(&mut self, id: u64) {
        self.joins.remove(&id);
    }

    pub fn on_joined(&mut self, id: u64, result: JoinResult, wakes: &mut Vec<Wake>) {
        wakes.extend(self.joins.remove(&id).map(|waiter| Wake::Joined(waiter, result)));
    }

    /// `waiter` learns whether enough peers acknowledged the leave.
    pub fn add_leaver(&mut self, waiter: oneshot::Sender<bool>) {
        self.leavers.push(waiter);
    }

    pub fn on_left(&mut self, is_acknowledged: bool, wakes: &mut Vec<Wake>) {
        wakes.extend(self.leavers.drain(..).map(|waiter| Wake::Left(waiter, is_acknowledged)));
    }

    /// Returns an ID for [`Membership::remove_settler`].
    pub fn add_settler(&mut self, waiter: oneshot::Sender<Result<()>>) -> u64 {
        let id = self.settlers.last_key_value().map_or(0, |(last, _)| last + 1);
        self.settlers.insert(id, waiter);
        id
    }

    pub fn remove_settler(&mut self, id: u64) {
        self.settlers.remove(&id);
    }

    /// Completes the waits for the initial view once the engine has it. Runs in each turn.
    #[inline]
    pub fn check_settled(&mut self, engine: &Engine, wakes: &mut Vec<Wake>) {
        if self.settlers.is_empty() {
            return;
        }
        if let Some(result) = engine.settled() {
            let waiters = std::mem::take(&mut self.settlers).into_values();
            wakes.extend(waiters.map(|waiter| Wake::Settled(waiter, result.clone())));
        }
    }

    #[cfg(test)]
    pub fn count(&self) -> usize {
        self.joins.len() + self.leavers.len() + self.settlers.len()
    }
}
