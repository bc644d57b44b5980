//! What one node has reported of each name, and whether the next event or view may follow it.

use alloc::format;

use super::runs::Runs;
use super::{Check, Rule};
use bruit_proto::config::{Config, Membership};
use bruit_proto::id::{Epoch, Incarnation, NodeName, RunId};
use bruit_proto::sorted::SortedMap;
use bruit_proto::view::{Event, EventKind, Member, MemberState, View};

/// What one node last reported of each name.
#[derive(Default)]
pub(super) struct History(pub SortedMap<NodeName, Status>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Status {
    run: RunId,
    epoch: Epoch,
    incarnation: Incarnation,
    state: MemberState,
}

impl Status {
    pub fn of(member: &Member) -> Status {
        let Member { run, epoch, incarnation, state, .. } = *member;
        Status { run, epoch, incarnation, state }
    }

    /// Checks whether this status may follow `before`. Others may have been true in between.
    fn check_after(&self, before: &Status, membership: Membership) -> Check {
        let fell = |what, from, to| Err((Rule::Monotone, format!("{what} fell from {from} to {to}")));
        if self.run != before.run {
            if (self.epoch, self.run) < (before.epoch, before.run) {
                return fell("its epoch", before.epoch.0, self.epoch.0);
            }
            return Ok(());
        }
        if self.epoch < before.epoch {
            return fell("its epoch", before.epoch.0, self.epoch.0);
        }
        if self.incarnation < before.incarnation {
            return fell("its incarnation", before.incarnation.0, self.incarnation.0);
        }
        // With partial membership each neighbour detects for itself that a member is gone, and that it is back.
        let may_return = self.incarnation > before.incarnation || membership == Membership::Partial;
        let fine = match (before.state, self.state) {
            (MemberState::Left, after) => after == MemberState::Left,
            (MemberState::Suspect, MemberState::Alive) => may_return,
            (MemberState::Dead, MemberState::Alive | MemberState::Suspect) => may_return,
            (MemberState::Alive, MemberState::Dead) => membership == Membership::Partial,
            _ => true,
        };
        if fine {
            return Ok(());
        }
        let at = |s: &Status| format!("{:?} {}", s.state, s.incarnation.0);
        Err((Rule::Transition, format!("went from {} to {} in one run", at(before), at(self))))
    }
}

impl History {
    pub fn check_event(&mut self, runs: &mut Runs, cluster: &Config, event: &Event) -> Check {
        let Some(member) = event.member.as_ref().filter(|m| !m.is_local) else { return Ok(()) };
        match event.kind {
            // It is about another node with our own name, which no view lists.
            EventKind::Conflict => return Ok(()),
            EventKind::Forgotten => {
                self.0.remove(&member.name);
                return Ok(());
            }
            _ => {}
        }
        let known = self.0.contains_key(&member.name);
        if known == (event.kind == EventKind::Join) {
            let text = format!(
                "{} of {}, which was {}listed",
                event.kind.name(),
                member.name,
                if known { "" } else { "not " }
            );
            return Err((Rule::Story, text));
        }
        self.check_member(runs, cluster, member)
    }

    pub fn check_view(&mut self, runs: &mut Runs, cluster: &Config, view: &View) -> Check {
        if let Some(pair) = view.members.windows(2).find(|pair| pair[0].name >= pair[1].name) {
            return Err((Rule::Twice, format!("lists {} twice, or out of order", pair[0].name)));
        }
        let me = view.local();
        if !me.is_local || !matches!(me.state, MemberState::Alive | MemberState::Left) {
            return Err((Rule::Own, format!("lists itself as {:?}", me.state)));
        }
        for member in view.members.iter().filter(|m| !m.is_local) {
            match self.0.get(&member.name).map(|status| status.state) {
                Some(reported) if reported == member.state => {}
                reported => {
                    let text = format!("lists {} as {:?}, and reported {reported:?}", member.name, member.state);
                    return Err((Rule::Story, text));
                }
            }
            self.check_member(runs, cluster, member)?;
        }
        if self.0.len() + 1 != view.members.len() {
            let gone = self.0.keys().find(|name| view.find(name).is_none());
            return Err((Rule::Story, format!("no longer lists {gone:?}, and no event reported it")));
        }
        Ok(())
    }

    pub fn check_member(&mut self, runs: &mut Runs, cluster: &Config, member: &Member) -> Check {
        runs.check(cluster, member)?;
        let status = Status::of(member);
        if let Some(before) = self.0.insert(member.name.clone(), status) {
            status
                .check_after(&before, cluster.membership)
                .map_err(|(rule, what)| (rule, format!("{}: {what}", member.name)))?;
        }
        Ok(())
    }
}
