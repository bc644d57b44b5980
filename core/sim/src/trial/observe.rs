//! What a trial measures: how faults are detected and news spreads, whether all nodes agree, and how stale tables are.

use alloc::collections::BTreeMap;
use alloc::string::ToString;
use alloc::vec::Vec;

use super::runner::{NEWS_KEY, Runner, UPDATE_KEY};
use super::{Detection, Staleness, Stopped, Trial};
use crate::scenario::Until;
use crate::world::{MessageIndex, NodeIndex};
use bruit_proto::id::RunId;
use bruit_proto::time::{Duration, Instant};
use bruit_proto::view::{Event, EventKind, Member, MemberState};

/// How long staleness is sampled after a trial, while some tables are still wrong. Nobody derived it.
const RECOVERY: Duration = Duration::from_secs(60);

/// How many nodes' tables are sampled for staleness. The result is close to that of all nodes.
pub const OBSERVERS: usize = 64;

/// Probe intervals after the end of a node's fault in which suspicions of the node count for that fault. Nobody derived
/// it: suspicions that began during the fault have been refuted or have expired by then.
pub(super) const GRACE: u32 = 10;

/// News that is spreading.
pub(super) struct SpreadingNews {
    pub by: NodeIndex,
    pub what: News,
    pub at: Instant,
    /// How many packets the node had sent before.
    pub sent_before: u64,
    pub first_sent: Option<Instant>,
    pub known: BTreeMap<NodeIndex, Instant>,
    /// All other nodes that were running.
    pub of: Vec<NodeIndex>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum News {
    /// A change of the node's metadata, with its number.
    Metadata(u64),
    /// A broadcast.
    Message(MessageIndex),
    /// A broadcast that the node could not send.
    Refused,
}

/// A fault of a node that others are detecting.
pub(super) struct OpenDetection {
    pub fault: &'static str,
    pub node: NodeIndex,
    pub run: RunId,
    pub at: Instant,
    pub suspected: Option<Instant>,
    /// When each other node declared it dead.
    pub dead: BTreeMap<NodeIndex, Instant>,
    /// All other nodes that were running.
    pub of: Vec<NodeIndex>,
    pub closed: bool,
}

impl Runner<'_> {
    /// Reads the events that `i` has reported.
    pub(super) fn read_events(&mut self, i: NodeIndex) {
        for news in self.news.iter_mut().filter(|news| news.by == i && news.first_sent.is_none()) {
            if self.world.sent_by(i).0 > news.sent_before {
                news.first_sent = Some(self.world.now().mono);
            }
        }
        // A node that gets a broadcast may have been the last one.
        self.changed |= !self.world.take_messages(i).is_empty();
        for (at, event) in self.world.take_events(i) {
            self.changed = true;
            let Event { kind, member: Some(member), .. } = event else { continue };
            let Some(&about) = self.names.get(&member.name) else { continue };
            if about == i {
                continue;
            }
            self.read_news(i, at, about, &member);
            match kind {
                EventKind::Suspect => self.count_verdict(
                    i,
                    about,
                    &member,
                    |detection| {
                        detection.suspected.get_or_insert(at);
                    },
                    |results, _| results.false_suspicions += 1,
                ),
                EventKind::Dead => self.count_verdict(
                    i,
                    about,
                    &member,
                    |detection| {
                        detection.dead.entry(i).or_insert(at);
                    },
                    |results, is_observer_well| {
                        results.false_deaths += 1;
                        results.false_deaths_at_healthy += u64::from(is_observer_well);
                    },
                ),
                _ => {}
            }
        }
    }

    fn read_news(&mut self, i: NodeIndex, at: Instant, about: NodeIndex, member: &Member) {
        if self.news.iter().all(|news| news.by != about) {
            return;
        }
        let Some(latest) = written_number(member, NEWS_KEY) else { return };
        let is_known = |news: &&mut SpreadingNews| {
            news.by == about && matches!(news.what, News::Metadata(number) if number <= latest)
        };
        for news in self.news.iter_mut().filter(is_known) {
            news.known.entry(i).or_insert(at);
        }
    }

    /// Node `i` reports that `about` is suspect or dead. That is right if `about` has a fault, and false if it is well.
    fn count_verdict(
        &mut self,
        i: NodeIndex,
        about: NodeIndex,
        member: &Member,
        if_right: impl FnOnce(&mut OpenDetection),
        if_false: impl FnOnce(&mut Trial, bool),
    ) {
        match self.nodes[about].detection {
            Some(at) if self.detections[at].run == member.run => if_right(&mut self.detections[at]),
            None if self.began.is_some() && self.is_well(about) && self.world.run_id(about) == member.run => {
                let is_observer_well = self.is_well(i);
                if_false(&mut self.results, is_observer_well);
            }
            _ => {}
        }
    }

    /// It has had no fault for the time of `grace`.
    fn is_well(&self, i: NodeIndex) -> bool {
        let node = &self.nodes[i];
        let recovered = node.well_since.is_none_or(|since| self.now() >= since + self.grace);
        node.up && node.fault.is_none() && !node.cut_off && recovered
    }

    /// Writes the results of a detection. What nodes report later about this fault does not count.
    pub(super) fn close_detection(&mut self, at: usize) {
        if core::mem::replace(&mut self.detections[at].closed, true) {
            return;
        }
        let OpenDetection { fault, node, at, suspected, ref dead, ref of, .. } = self.detections[at];
        let began = self.began.unwrap_or(at);
        let of: Vec<NodeIndex> = of.iter().copied().filter(|&i| self.is_running(i)).collect();
        let knew: Vec<Instant> = of.iter().filter_map(|i| dead.get(i)).copied().collect();
        let all = (knew.len() == of.len()).then(|| knew.iter().max().map(|last| last.since(at))).flatten();
        self.results.detections.push(Detection {
            fault,
            node: self.world.name(node).to_string(),
            at: at.since(began),
            suspected: suspected.map(|first| first.since(at)),
            first: dead.values().min().map(|first| first.since(at)),
            all,
            knew: knew.len(),
            of: of.len(),
        });
    }

    /// Checks a phase's condition, if anything has happened since the last check.
    pub(super) fn is_fulfilled(&mut self, until: Until) -> bool {
        core::mem::take(&mut self.changed)
            && match until {
                Until::Agree => self.all_agree(),
                Until::Reach(share) => self.has_all_news_reached(share),
            }
    }

    /// When each node got the news. Of a broadcast its sender is among them.
    pub(super) fn known<'b>(&'b self, news: &'b SpreadingNews) -> &'b BTreeMap<NodeIndex, Instant> {
        match news.what {
            News::Message(message) => self.world.received_at(message),
            News::Metadata(_) | News::Refused => &news.known,
        }
    }

    fn has_all_news_reached(&self, share: f64) -> bool {
        self.news.iter().all(|news| {
            let (mut all, mut know) = (1, 1);
            for &i in news.of.iter().filter(|&&i| self.is_running(i)) {
                all += 1;
                know += usize::from(self.known(news).contains_key(&i));
            }
            know as f64 >= share * all as f64
        })
    }

    fn all_agree(&mut self) -> bool {
        // Begin with the node whose table was wrong last time: it is the most likely to be wrong still.
        let n = self.running.len();
        for k in 0..n {
            let at = (self.last_wrong + k) % n;
            if !self.world.lists_exactly(self.running[at], &self.running, &mut self.right_fingerprint) {
                self.last_wrong = at;
                return false;
            }
        }
        true
    }

    /// A phase with a condition can end between two samples, so one more is taken at the end.
    pub fn sample_at_the_end(&mut self) {
        let now = self.now().since(self.began.unwrap_or(self.now()));
        if self.results.staleness.last().is_some_and(|last| last.at < now) {
            self.sample_staleness();
        }
    }

    /// Goes on sampling until all tables are right, for [`RECOVERY`] at most.
    pub fn sample_until_recovered(&mut self, staleness: &mut Vec<Staleness>) -> core::result::Result<(), Stopped> {
        let end = self.now() + RECOVERY;
        while self.now() < end && staleness.last().is_some_and(|last| last.members > 0.0 || last.meta > 0.0) {
            self.run((self.now() + self.scenario.sample).min(end))?;
            self.sample_staleness();
            staleness.append(&mut self.results.staleness);
        }
        Ok(())
    }

    pub(super) fn sample_staleness(&mut self) {
        let now = self.now();
        let (mut pairs, mut wrong, mut old, mut age) = (0u64, 0u64, 0u64, 0.0);
        for at in 0..self.observers.len() {
            let i = self.observers[at];
            if !self.is_running(i) {
                continue;
            }
            let view = self.world.view(i);
            let mut listed = view.members.iter().peekable();
            for &j in &self.order {
                while listed.peek().is_some_and(|m| m.name < *self.world.name(j)) {
                    listed.next();
                }
                if j == i {
                    continue;
                }
                let member = listed.peek().filter(|m| m.name == *self.world.name(j) && m.state <= MemberState::Suspect);
                let is_running = self.is_running(j);
                pairs += u64::from(is_running || member.is_some());
                wrong += u64::from(is_running != member.is_some());
                if let Some(member) = member.filter(|_| is_running) {
                    let known = written_number(member, UPDATE_KEY).unwrap_or(0) as usize;
                    if let Some(newer) = self.nodes[j].updates.get(known) {
                        old += 1;
                        age += now.since(*newer).as_secs_f64();
                    }
                }
            }
        }
        let of = |count: f64| if pairs == 0 { 0.0 } else { count / pairs as f64 };
        let at = now.since(self.began.unwrap_or(now));
        let (members, meta, age) = (of(wrong as f64), of(old as f64), of(age));
        self.results.staleness.push(Staleness { at, members, meta, age });
    }
}

/// The number that `Runner::write` put into the metadata.
fn written_number(member: &Member, key: &str) -> Option<u64> {
    let value = core::str::from_utf8(member.meta.get(key)?).ok()?;
    value.trim_end_matches('.').parse().ok()
}
