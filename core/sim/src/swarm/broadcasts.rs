//! Checks broadcasts: each member delivers a broadcast at most once, as it was sent, and in order if it is an ordered
//! one. In the end every member has delivered all broadcasts, or has reported a GAP for those that it lost.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use crate::{Judges, NodeIndex, World};
use bruit_proto::id::RunId;
use bruit_proto::message::{Delivery, Manner, ToAll, Verdict};
use bruit_proto::sorted::{SortedMap, SortedSet};
use bruit_proto::time::{Duration, Instant};
use bruit_proto::view::EventKind;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BroadcastKind {
    Plain,
    /// In order, under one of two topics.
    Ordered(usize),
    /// Every application validates it before it is delivered.
    Validated,
    ValidatedInOrder,
}

impl BroadcastKind {
    fn topic(self) -> &'static str {
        match self {
            BroadcastKind::Plain => "swarm",
            BroadcastKind::Ordered(0) => "a",
            BroadcastKind::Ordered(_) => "b",
            BroadcastKind::Validated => "j",
            BroadcastKind::ValidatedInOrder => "k",
        }
    }

    fn is_ordered(self) -> bool {
        matches!(self, BroadcastKind::Ordered(_) | BroadcastKind::ValidatedInOrder)
    }

    fn is_validated(self) -> bool {
        matches!(self, BroadcastKind::Validated | BroadcastKind::ValidatedInOrder)
    }
}

/// Applications that all give the same verdicts. Some verdicts take 3 seconds.
pub(super) fn validators() -> Judges {
    let verdict = |broadcast: &Delivery| {
        let Manner::Broadcast { seq } = broadcast.manner else { return None };
        let after = Duration::from_millis(if seq % 7 == 1 { 3_000 } else { seq % 4 * 20 });
        Some((if is_rejected(seq) { Verdict::Reject } else { Verdict::Accept }, after))
    };
    let kinds = [BroadcastKind::Validated, BroadcastKind::ValidatedInOrder];
    Judges { topics: kinds.map(|kind| kind.topic().into()).into(), verdict }
}

fn is_rejected(seq: u64) -> bool {
    seq % 5 == 2
}

struct Sent {
    at: Instant,
    by: NodeIndex,
    len: usize,
    kind: BroadcastKind,
    /// The previous broadcast of its topic, if it is an ordered one.
    after: Option<u64>,
}

impl Sent {
    fn is_rejected(&self, seq: u64) -> bool {
        self.kind.is_validated() && is_rejected(seq)
    }
}

#[derive(Default)]
pub(super) struct Broadcasts {
    /// By origin and sequence.
    sent: SortedMap<(RunId, u64), Sent>,
    /// The last ordered broadcast of each origin and topic.
    last: SortedMap<(RunId, &'static str), u64>,
    /// By receiver, origin and sequence.
    delivered: SortedSet<(RunId, RunId, u64)>,
    /// By receiver and origin: the first and the last sequence that was lost.
    gaps: SortedMap<(RunId, RunId), Vec<(u64, u64)>>,
    /// When each run was seen first.
    began: SortedMap<RunId, Instant>,
    /// How many messages and events of each node were read.
    read: Vec<(usize, usize)>,
    /// An error that was found when a node was stopped.
    error: Option<String>,
}

impl Broadcasts {
    pub fn is_used(&self) -> bool {
        !self.sent.is_empty()
    }

    pub fn send(&mut self, world: &mut World, by: NodeIndex, len: usize, kind: BroadcastKind) {
        let data = alloc::vec![self.sent.len() as u8; len];
        let (run, ordered) = (world.run_id(by), kind.is_ordered());
        if let Ok(seq) = world.say(by, kind.topic(), &data, ToAll { ordered, ..ToAll::default() }) {
            let after = ordered.then(|| self.last.insert((run, kind.topic()), seq)).flatten();
            self.sent.insert((run, seq), Sent { at: world.now().mono, by, len, kind, after });
        }
    }

    /// To be called before a node is stopped: reads what is left.
    pub fn stop(&mut self, world: &World, i: NodeIndex) {
        let error = self.check(world, i);
        self.error = self.error.take().or(error);
    }

    /// Reads what `i` has delivered and reported since the last call. Returns what is wrong with it, if anything.
    pub fn check(&mut self, world: &World, i: NodeIndex) -> Option<String> {
        while self.read.len() <= i {
            self.read.push((0, 0));
        }
        let (run, now) = (world.run_id(i), world.now().mono);
        self.began.entry(run).or_insert(now);
        let mut error = self.error.take();
        let (messages, events) = self.read[i];
        for (_, event) in &world.events(i)[events..] {
            let Some(text) = event.text.as_ref().filter(|_| event.kind == EventKind::Gap) else { continue };
            let last = text.rsplit(' ').next().and_then(|last| last.parse().ok()).unwrap_or(event.id);
            // With `membership = partial` the event has no member: its text gives the origin's name or its run id.
            let name = text.split(' ').next().unwrap_or("");
            let is_origin = |run: RunId, by: NodeIndex| **world.name(by) == *name || format!("{run:?}") == name;
            let runs = self.sent.iter().filter(|(id, sent)| is_origin(id.0, sent.by)).map(|(id, _)| id.0);
            let runs: SortedSet<RunId> = match &event.member {
                Some(member) => SortedSet::from_iter([member.run]),
                None => runs.collect(),
            };
            runs.into_iter().for_each(|origin| self.gaps.entry((run, origin)).or_default().push((event.id, last)));
        }
        for (_, message) in &world.messages(i)[messages..] {
            let Manner::Broadcast { seq } = message.manner else { continue };
            let (from, body) = (&message.from, &message.body);
            let sent = self.sent.get(&(message.run, seq)).filter(|sent| {
                let is_same = (sent.len, sent.kind.topic()) == (body.data().len(), body.topic());
                is_same && *world.name(sent.by) == *from
            });
            if sent.is_none() {
                let len = body.len();
                error = Some(format!("delivers broadcast {seq} of {from} with {len} bytes, which was not sent so"));
            }
            if sent.is_some_and(|sent| sent.is_rejected(seq)) {
                error = Some(format!("delivers broadcast {seq} of {from}, which its application rejected"));
            }
            let previous = sent.and_then(|sent| sent.after);
            if let Some(previous) = previous.filter(|&seq| !self.is_settled(now, run, message.run, seq)) {
                error = Some(format!("delivers broadcast {seq} of {from} before {previous}"));
            }
            if !self.delivered.insert((run, message.run, seq)) {
                error = Some(format!("delivers broadcast {seq} of {from} twice"));
            }
        }
        self.read[i] = (world.messages(i).len(), world.events(i).len());
        error
    }

    /// The receiver has delivered, rejected or lost it, or began too late to receive it.
    fn is_settled(&self, now: Instant, run: RunId, origin: RunId, seq: u64) -> bool {
        let mut gaps = self.gaps.get(&(run, origin)).into_iter().flatten();
        let sent = &self.sent[&(origin, seq)];
        // The members that keep a broadcast measure its age with their own clocks, which may be wrong.
        let margin = now.since(sent.at) / 8;
        let was_there = self.began.get(&run).is_some_and(|&began| began + margin < sent.at);
        self.delivered.contains(&(run, origin, seq))
            || sent.is_rejected(seq)
            || gaps.any(|&(first, last)| (first..=last).contains(&seq))
            || !was_there
    }

    /// A broadcast between two members of `core` that the receiver neither delivered nor reported as lost, although it
    /// was running when the broadcast was sent.
    pub fn missing(&self, world: &World, core: &[NodeIndex], clocks_are_wrong: bool) -> Option<(NodeIndex, String)> {
        let now = world.now().mono;
        for (&(origin, seq), sent) in &self.sent {
            let &Sent { at, by, .. } = sent;
            if !core.contains(&by) || world.run_id(by) != origin || sent.is_rejected(seq) {
                continue;
            }
            // Members with fast clocks take a broadcast for older than it is.
            let margin = if clocks_are_wrong { now.since(at) / 8 } else { Duration::ZERO };
            for &i in core.iter().filter(|&&i| i != by) {
                let run = world.run_id(i);
                let was_there = self.began.get(&run).is_some_and(|&began| began + margin < at);
                let mut gaps = self.gaps.get(&(run, origin)).into_iter().flatten();
                let is_reported = gaps.any(|&(first, last)| (first..=last).contains(&seq));
                if was_there && !is_reported && !self.delivered.contains(&(run, origin, seq)) {
                    return Some((i, format!("misses broadcast {seq} of {} and reports no GAP", world.name(by))));
                }
            }
        }
        None
    }
}
