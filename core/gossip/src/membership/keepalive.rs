//! Keepalive: pings a neighbour that has been silent for a `probe_interval`.
//!
//! This covers linked members that this node monitors directly. A neighbour's ping proves liveness as well as its ACK
//! does, so one ping and one ACK per interval serve both ends. An open connection proves nothing.

use alloc::vec::Vec;

use bruit_base::id::RunId;
use bruit_base::time::{Duration, Instant};

#[derive(Debug, Default)]
pub struct Keepalive {
    /// The watched neighbours, and when to ping each.
    watched: Vec<(RunId, Instant)>,
}

impl Keepalive {
    pub fn watch(&mut self, now: Instant, run: RunId, interval: Duration) {
        if !self.watched.iter().any(|&(watched, _)| watched == run) {
            self.watched.push((run, now + interval));
        }
    }

    pub fn forget(&mut self, run: RunId) {
        self.watched.retain(|&(watched, _)| watched != run);
    }

    /// Records a ping or an ACK from the neighbour.
    pub fn on_sign(&mut self, now: Instant, run: RunId, interval: Duration) {
        if let Some((_, due)) = self.watched.iter_mut().find(|(watched, _)| *watched == run) {
            *due = now + interval;
        }
    }

    #[inline]
    pub fn deadline(&self) -> Option<Instant> {
        self.watched.iter().map(|&(_, due)| due).min()
    }

    /// Returns a neighbour that is due for a ping. Call it until it returns `None`.
    pub fn on_deadline(&mut self, now: Instant, interval: Duration) -> Option<RunId> {
        let (run, due) = self.watched.iter_mut().find(|(_, due)| *due <= now)?;
        *due = now + interval;
        Some(*run)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_silent_neighbour_is_pinged_once_an_interval() {
        let (mut keepalive, second) = (Keepalive::default(), Duration::from_secs(1));
        let (run, at) = (|id| RunId::new(id).unwrap(), |s: u64| Instant::ZERO + second * s as u32);
        keepalive.watch(at(0), run(1), second);
        keepalive.watch(at(0), run(2), second);
        keepalive.on_sign(at(1), run(1), second);
        keepalive.on_sign(at(1), run(3), second);
        assert_eq!(keepalive.deadline(), Some(at(1)));
        assert_eq!(keepalive.on_deadline(at(1), second), Some(run(2)));
        assert_eq!(keepalive.on_deadline(at(1), second), None);
        assert_eq!(keepalive.deadline(), Some(at(2)));
        keepalive.forget(run(1));
        assert_eq!(keepalive.on_deadline(at(2), second), Some(run(2)));
        assert_eq!(keepalive.on_deadline(at(2), second), None);
    }
}
