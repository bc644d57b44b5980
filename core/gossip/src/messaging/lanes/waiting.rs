//! Messages to one member that have not entered a lane, for lack of credit or because their topic is paused.
//!
//! Each topic has its own FIFO queue, and topics are served round-robin. Paused topics are skipped, so they block no
//! others.

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::{Account, LaneItem, Queued, SMALL_MAX};
use bruit_base::message::WEIGHT;
use bruit_base::sorted::SortedMap;

/// The maximum number of topics that one member can pause. A member that pauses more has that many slow handlers, or is
/// inventing topics.
pub(super) const HELD_MAX: usize = 4096;

/// The number of empty queues kept for reuse.
const IDLE_MAX: usize = 64;

/// The classes of waiting messages. Each has its own limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Class {
    Small,
    Large,
    /// Messages of any size on a paused topic.
    Held,
}

pub(super) const CLASSES: usize = 3;

#[derive(Debug, Default)]
pub(super) struct Waiting {
    topics: Vec<Topic>,
    numbers: SortedMap<Arc<str>, usize>,
    spare: Vec<usize>,
    /// The runnable topics, by the size of their next message: small, large.
    turns: [VecDeque<usize>; 2],
    bytes: [Queued; CLASSES],
    held: usize,
    /// The topic of the last message. The next message often has the same one.
    last: Option<usize>,
}

#[derive(Debug, Default)]
struct Topic {
    name: Arc<str>,
    messages: VecDeque<LaneItem>,
    is_held: bool,
    /// Whether the topic is in `turns`.
    has_turn: bool,
}

impl Class {
    pub(super) fn of(message: &LaneItem) -> Class {
        if message.body.len() > SMALL_MAX { Class::Large } else { Class::Small }
    }
}

fn weight(message: &LaneItem) -> usize {
    message.body.len() + WEIGHT
}

impl Waiting {
    pub(super) fn bytes(&self, class: Class, account: Account) -> usize {
        self.bytes[class as usize][account as usize]
    }

    pub(super) fn all_bytes(&self) -> usize {
        self.bytes.iter().flatten().sum()
    }

    pub(super) fn is_held(&self, topic: &str) -> bool {
        self.held > 0 && self.numbers.get(topic).is_some_and(|&i| self.topics[i].is_held)
    }

    pub(super) fn holds_any(&self) -> bool {
        self.held > 0
    }

    /// Whether no runnable message is waiting.
    pub(super) fn is_clear(&self) -> bool {
        self.turns.iter().all(VecDeque::is_empty)
    }

    /// All waiting messages.
    pub(super) fn messages(&self) -> impl Iterator<Item = &LaneItem> {
        self.topics.iter().flat_map(|topic| &topic.messages)
    }

    pub(super) fn push(&mut self, message: LaneItem) {
        let i = self.queue_of(message.body.topic());
        let class = if self.topics[i].is_held { Class::Held } else { Class::of(&message) };
        self.bytes[class as usize][message.account() as usize] += weight(&message);
        self.topics[i].messages.push_back(message);
        self.take_turn(i);
        self.last = Some(i);
    }

    /// The next small message. A topic stays in the bulk lane if `must_follow` reports that it has a message there.
    pub(super) fn pop_small(&mut self, must_follow: impl Fn(&LaneItem) -> bool) -> Option<LaneItem> {
        while let Some(i) = self.next_turn(Class::Small) {
            if self.topics[i].messages.front().is_some_and(&must_follow) {
                self.topics[i].has_turn = true;
                self.turns[Class::Large as usize].push_back(i);
            } else {
                return self.pop(i);
            }
        }
        None
    }

    /// The next message for the bulk lane.
    pub(super) fn pop_large(&mut self) -> Option<LaneItem> {
        let i = self.next_turn(Class::Large)?;
        self.pop(i)
    }

    /// Drops the matching messages of a topic.
    pub(super) fn withdraw(&mut self, topic: &str, is_meant: impl Fn(&LaneItem) -> bool) {
        let Some(&i) = self.numbers.get(topic) else { return };
        let Topic { messages, is_held, has_turn, .. } = &mut self.topics[i];
        let before = messages.len();
        messages.retain(|message| {
            let (class, stays) = (if *is_held { Class::Held } else { Class::of(message) }, !is_meant(message));
            self.bytes[class as usize][message.account() as usize] -= if stays { 0 } else { weight(message) };
            stays
        });
        if messages.len() < before {
            // The next message may be of the other class.
            *has_turn = false;
            self.turns.iter_mut().for_each(|turns| turns.retain(|&other| other != i));
            self.take_turn(i);
        }
    }

    /// Pauses a topic. Returns `false` if the member has already paused too many.
    pub(super) fn hold(&mut self, topic: &str) -> bool {
        if self.is_held(topic) {
            return true;
        }
        if self.held >= HELD_MAX {
            return false;
        }
        let i = self.queue_of(topic);
        self.topics[i].is_held = true;
        self.held += 1;
        self.recount(i, true);
        true
    }

    /// Resumes a topic.
    pub(super) fn free(&mut self, topic: &str) {
        if !self.is_held(topic) {
            return;
        }
        let i = self.numbers[topic];
        self.topics[i].is_held = false;
        self.held -= 1;
        self.recount(i, false);
        self.take_turn(i);
        self.drop_if_idle(i);
    }

    /// The paused topics.
    pub(super) fn held(&self) -> impl Iterator<Item = &Arc<str>> {
        self.topics.iter().filter(|topic| topic.is_held).map(|topic| &topic.name)
    }

    fn queue_of(&mut self, name: &str) -> usize {
        if let Some(i) = self.last.filter(|&i| *self.topics[i].name == *name) {
            return i;
        }
        if let Some(&i) = self.numbers.get(name) {
            return i;
        }
        let name: Arc<str> = name.into();
        let topic = Topic { name: name.clone(), ..Topic::default() };
        let i = match self.spare.pop() {
            Some(i) => {
                self.topics[i] = topic;
                i
            }
            None => {
                self.topics.push(topic);
                self.topics.len() - 1
            }
        };
        self.numbers.insert(name, i);
        i
    }

    fn take_turn(&mut self, i: usize) {
        let topic = &mut self.topics[i];
        let Some(next) = topic.messages.front().filter(|_| !topic.has_turn && !topic.is_held) else { return };
        self.turns[Class::of(next) as usize].push_back(i);
        topic.has_turn = true;
    }

    fn next_turn(&mut self, class: Class) -> Option<usize> {
        loop {
            let i = self.turns[class as usize].pop_front()?;
            self.topics[i].has_turn = false;
            if !self.topics[i].is_held {
                return Some(i);
            }
        }
    }

    fn pop(&mut self, i: usize) -> Option<LaneItem> {
        let message = self.topics[i].messages.pop_front()?;
        self.bytes[Class::of(&message) as usize][message.account() as usize] -= weight(&message);
        self.take_turn(i);
        self.drop_if_idle(i);
        Some(message)
    }

    fn drop_if_idle(&mut self, i: usize) {
        let topic = &mut self.topics[i];
        let is_idle = topic.messages.is_empty() && !topic.is_held && !topic.has_turn;
        if is_idle && self.numbers.len() > IDLE_MAX {
            self.numbers.remove(&core::mem::take(topic).name);
            self.spare.push(i);
            self.last = self.last.filter(|&last| last != i);
        }
    }

    /// Moves the bytes of a topic to another class.
    fn recount(&mut self, i: usize, is_held: bool) {
        for message in &self.topics[i].messages {
            let (own, held) = (Class::of(message) as usize, Class::Held as usize);
            let (from, to) = if is_held { (own, held) } else { (held, own) };
            self.bytes[from][message.account() as usize] -= weight(message);
            self.bytes[to][message.account() as usize] += weight(message);
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;
    use alloc::string::String;
    use alloc::vec;

    use super::*;
    use bruit_base::message::Body;
    use bruit_base::wire::frame::ItemKind;

    fn message(topic: &str, id: u64, size: usize) -> LaneItem {
        LaneItem { kind: ItemKind::MESSAGE, id, status: 0, body: Body::new(topic, &vec![0; size]).unwrap() }
    }

    /// Takes small and large messages alternately, like two lanes with credit.
    fn drain(waiting: &mut Waiting) -> Vec<(String, u64)> {
        let mut all = Vec::new();
        loop {
            let next = [waiting.pop_small(|_| false), waiting.pop_large()];
            if next.iter().all(Option::is_none) {
                return all;
            }
            all.extend(next.into_iter().flatten().map(|l| (l.body.topic().into(), l.id)));
        }
    }

    fn of<'a>(topic: &'a str, all: &'a [(String, u64)]) -> Vec<u64> {
        all.iter().filter(|(t, _)| t == topic).map(|&(_, id)| id).collect()
    }

    #[test]
    fn a_paused_topic_waits_and_the_others_go_on() {
        let mut waiting = Waiting::default();
        (0..6).for_each(|id| waiting.push(message(["a", "b"][id as usize % 2], id, 10)));
        assert!(waiting.hold("a") && waiting.hold("a"));
        waiting.push(message("a", 6, 10));
        assert_eq!(drain(&mut waiting), [("b".into(), 1), ("b".into(), 3), ("b".into(), 5)]);
        assert_eq!(
            (waiting.bytes(Class::Held, Account::Application), waiting.all_bytes()),
            (4 * (11 + WEIGHT), 4 * (11 + WEIGHT))
        );
        assert_eq!((waiting.messages().count(), waiting.is_clear()), (4, true));
        waiting.free("a");
        waiting.push(message("a", 7, 10));
        assert_eq!(of("a", &drain(&mut waiting)), [0, 2, 4, 6, 7]);
        assert_eq!((waiting.all_bytes(), waiting.holds_any()), (0, false));
    }

    #[test]
    fn topics_take_turns_and_each_stays_in_order() {
        let mut waiting = Waiting::default();
        for id in 0..20 {
            for topic in ["a", "b", "c"] {
                let size = if topic == "c" || id % 3 == 0 { SMALL_MAX + 1 } else { 10 };
                waiting.push(message(topic, id, size));
            }
        }
        let order = drain(&mut waiting);
        for topic in ["a", "b", "c"] {
            assert_eq!(of(topic, &order), (0..20).collect::<Vec<_>>(), "{topic}");
            assert!(order[..6].iter().any(|(t, _)| t == topic), "{order:?}");
        }
        assert_eq!(waiting.all_bytes(), 0);
    }

    #[test]
    fn a_small_message_follows_what_its_topic_has_among_the_large_ones() {
        let mut waiting = Waiting::default();
        waiting.push(message("a", 1, 10));
        waiting.push(message("b", 2, 10));
        assert_eq!(waiting.pop_small(|l| l.body.topic() == "a").map(|l| l.id), Some(2));
        assert_eq!(waiting.pop_large().map(|l| l.id), Some(1));
    }

    #[test]
    fn paused_topics_and_their_cost_are_bounded() {
        let mut waiting = Waiting::default();
        assert!((0..HELD_MAX).all(|i| waiting.hold(&format!("t{i}"))));
        assert!(!waiting.hold("one more") && waiting.hold("t0"));
        (0..HELD_MAX).for_each(|i| waiting.free(&format!("t{i}")));
        for i in 0..10_000 {
            waiting.push(message(&format!("u{i}"), i, 10));
            drain(&mut waiting);
        }
        assert!(waiting.topics.len() <= HELD_MAX + 1 && waiting.numbers.len() <= IDLE_MAX + 1);
    }
}
