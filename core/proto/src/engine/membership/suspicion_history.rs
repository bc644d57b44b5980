//! A history of recent suspicions, for diagnosing why a member was declared dead.
//!
//! No protocol reads it.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::detection::Detection;
use crate::engine::Engine;
use bruit_base::id::{Incarnation, NodeName, Peer, RunId};
use bruit_base::time::{Now, Wall};
use bruit_base::view::MemberState;
use bruit_gossip::membership::probe::Silence;

/// The maximum length of the history. The oldest suspicion is evicted first.
pub const REMEMBERED_MAX: usize = 64;

/// A suspicion as this node saw it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RememberedSuspicion {
    pub member: NodeName,
    pub run: RunId,
    pub incarnation: Incarnation,
    pub begun: Wall,
    /// The accusers, and when this node learned of each.
    pub accusers: Vec<(NodeName, Wall)>,
    /// The result of this node's own probe of the member.
    pub finding: Option<Silence>,
    /// The first member that reported the death, unless this node declared it itself.
    pub declared_by: Option<NodeName>,
    /// The outcome and its time. `Alive` means that the member refuted the suspicion.
    pub end: Option<(MemberState, Wall)>,
}

#[derive(Debug, Default)]
pub(in crate::engine) struct SuspicionHistory(VecDeque<RememberedSuspicion>);

impl SuspicionHistory {
    /// The run's unresolved suspicion.
    fn open(&mut self, run: RunId) -> Option<&mut RememberedSuspicion> {
        self.0.iter_mut().rev().find(|kept| kept.run == run && kept.end.is_none())
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }
}

impl Engine {
    /// The suspicions that this node remembers, the oldest first.
    pub fn remembered_suspicions(&self) -> Vec<RememberedSuspicion> {
        self.detection.history.0.iter().cloned().collect()
    }

    /// The current accusers of a run.
    pub fn accusers(&self, run: RunId) -> Vec<NodeName> {
        let peer = self.members.find(run);
        peer.into_iter()
            .flat_map(|peer| self.detection.suspicions.accusers(peer))
            .filter_map(|run| self.name_of(run))
            .collect()
    }

    /// Records a new suspicion, or a new accuser.
    pub(in crate::engine) fn remember_accusers(&mut self, now: Now, peer: Peer, incarnation: Incarnation) {
        let Some(entry) = self.members.get(peer) else { return };
        let (member, run) = (entry.name.clone(), entry.run);
        let (accusers, me) = (self.accusers(run), &self.members.local().name);
        let finding = self.detection.probe.last_silence().filter(|silence| silence.run == run && accusers.contains(me));
        let history = &mut self.detection.history;
        if history.open(run).is_none_or(|kept| kept.incarnation < incarnation) {
            if history.0.len() == REMEMBERED_MAX {
                history.0.pop_front();
            }
            history.0.push_back(RememberedSuspicion {
                member,
                run,
                incarnation,
                begun: now.wall,
                accusers: Vec::new(),
                finding: None,
                declared_by: None,
                end: None,
            });
        }
        let kept = history.open(run).expect("it was there, or was added");
        kept.finding = kept.finding.or(finding);
        for accuser in accusers {
            if kept.accusers.iter().all(|(known, _)| *known != accuser) {
                kept.accusers.push((accuser, now.wall));
            }
        }
    }

    /// Records which member reported the suspect's death.
    pub(in crate::engine) fn remember_declaration(&mut self, run: RunId, by: RunId) {
        let name = self.name_of(by);
        if let Some(kept) = self.detection.history.open(run) {
            kept.declared_by = kept.declared_by.take().or(name);
        }
    }
}

impl Detection {
    /// Records how the suspicion of `run` ended, if one was open.
    pub(in crate::engine) fn end_suspicion(&mut self, now: Now, run: RunId, status: MemberState) {
        if let Some(kept) = self.history.open(run) {
            kept.end = Some((status, now.wall));
        }
    }
}
