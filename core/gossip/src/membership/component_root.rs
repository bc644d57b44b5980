//! Partition detection for partial views. A node that knows only its neighbours cannot count missing members, but the
//! nodes of a connected component can agree on its smallest run id.
//!
//! Each node tells its neighbours the smallest run id that it knows, the *root*, and that root's latest heartbeat
//! (`beat`). Only the root advances its beat, so the beat of a dead or partitioned root stalls, and the other nodes
//! eventually drop that root. Connected nodes converge on one root. Two nodes that disagree for longer than the
//! propagation time are in different components. IEEE 802.1D elects and ages out its root bridge the same way, but
//! there are no ports to choose here.

use alloc::collections::VecDeque;

use bruit_base::id::RunId;
use bruit_base::time::{Duration, Instant};

/// A root is dropped after this many intervals without a new beat. Beats arrive one interval apart at any distance, so
/// the timeout must be a multiple of the interval. The factor is not derived.
const PATIENCE: u32 = 20;

/// The number of dropped roots to remember. One could be re-adopted only if more roots than this died within the
/// propagation time.
const DROPPED_MAX: usize = 16;

#[derive(Debug)]
pub struct ComponentRoot {
    me: RunId,
    root: RunId,
    beat: u64,
    last_beat: Instant,
    /// Dropped roots and their final beats, oldest first. Other nodes may keep reporting them for a while, one after
    /// another if several roots died.
    dropped: VecDeque<(RunId, u64)>,
}

impl ComponentRoot {
    pub fn new(now: Instant, me: RunId) -> ComponentRoot {
        ComponentRoot { me, root: me, beat: 0, last_beat: now, dropped: VecDeque::new() }
    }

    pub fn root(&self) -> RunId {
        self.root
    }

    /// The root and beat to send to neighbours.
    pub fn root_and_beat(&mut self, now: Instant, interval: Duration) -> (RunId, u64) {
        if self.root != self.me && now.since(self.last_beat) > interval * PATIENCE {
            self.dropped.retain(|&(dropped, _)| dropped != self.root);
            self.dropped.push_back((self.root, self.beat));
            if self.dropped.len() > DROPPED_MAX {
                self.dropped.pop_front();
            }
            (self.root, self.beat) = (self.me, 0);
        }
        if self.root == self.me {
            // Any monotonic number will do.
            self.beat = self.beat.max(now.as_nanos() / 1_000_000);
        }
        (self.root, self.beat)
    }

    /// Merges a neighbour's root and beat.
    pub fn on_root(&mut self, now: Instant, root: RunId, beat: u64) {
        let is_dropped = self.dropped.iter().any(|&(dropped, last)| root == dropped && beat <= last);
        if root != self.me && !is_dropped && (root < self.root || root == self.root && beat > self.beat) {
            (self.root, self.beat, self.last_beat) = (root, beat, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn run(id: u64) -> RunId {
        RunId::new(id).unwrap()
    }

    fn at(s: u64) -> Instant {
        Instant::ZERO + SECOND * s as u32
    }

    /// Nodes in a line, `1` at its end. Each sends to its neighbours once a second. From second `cut` on the first one
    /// is gone.
    fn line(n: u64, seconds: u64, cut: u64) -> Vec<RunId> {
        let mut nodes: Vec<ComponentRoot> = (1..=n).map(|id| ComponentRoot::new(at(0), run(id))).collect();
        for s in 0..seconds {
            let first = usize::from(s >= cut);
            for i in first..nodes.len() {
                let (root, beat) = nodes[i].root_and_beat(at(s), SECOND);
                for j in [i.wrapping_sub(1), i + 1] {
                    if j >= first && j < nodes.len() {
                        nodes[j].on_root(at(s), root, beat);
                    }
                }
            }
        }
        nodes.iter().map(ComponentRoot::root).collect()
    }

    use alloc::vec::Vec;

    /// Seed 400922 of the swarm.
    #[test]
    fn two_roots_that_are_gone_do_not_keep_each_other_alive() {
        let mut nodes = [ComponentRoot::new(at(0), run(8)), ComponentRoot::new(at(0), run(9))];
        // Each has learned of another root that is gone.
        nodes[0].on_root(at(0), run(1), 5);
        nodes[1].on_root(at(10), run(2), 5);
        for s in 10..200 {
            let words = [nodes[0].root_and_beat(at(s), SECOND), nodes[1].root_and_beat(at(s), SECOND)];
            nodes[0].on_root(at(s), words[1].0, words[1].1);
            nodes[1].on_root(at(s), words[0].0, words[0].1);
        }
        assert_eq!(nodes.map(|node| node.root()), [run(8); 2]);
    }

    #[test]
    fn connected_nodes_agree_on_the_smallest_run() {
        assert!(line(30, 40, 1_000).iter().all(|&root| root == run(1)));
    }

    #[test]
    fn all_nodes_drop_a_root_that_is_gone_although_they_report_it_to_each_other() {
        let roots = line(30, 200, 60);
        assert!(roots[1..].iter().all(|&root| root == run(2)), "{roots:?}");
    }
}
