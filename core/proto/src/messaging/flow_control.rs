//! Counts what the application has not read yet, and finds the topics with which it is behind.
//!
//! Messages, queries, answers and broadcasts have room of their own (`inbox_bytes` each), so that none holds up
//! another. Among messages, the share of a topic shrinks with the room that is left: Choudhury and Hahne, *Dynamic
//! queue length thresholds for shared-memory packet switches* (IEEE/ACM Transactions on Networking, 1998). Their share
//! is a fixed part of what is left, and ten unread topics then leave nothing. Here it is the square of what is left, as
//! a part of the whole. A single unread topic takes three eighths of the room, and n of them leave about 1/(n + 1) of
//! it for the others. If a topic exceeds its share, its senders are told to pause it. They are told to go on when it
//! has shrunk to half of its share.
//!
//! What the senders had sent before they were told still arrives. It is counted separately, so that it takes no room
//! from other topics.
//!
//! Topics are counted separately only while an eighth of the room is taken. So there is no cost while the application
//! keeps up.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::id::RunId;
use crate::message::{Account, Body, Read, Weight};
use crate::time::{Duration, Instant};

/// How many topics are counted separately. Messages of further topics only count towards the total.
pub const TOPICS_MAX: usize = 4096;

#[derive(Debug, Default)]
pub struct Unread {
    weight: Weight,
    /// The part of `weight` that arrived under topics whose senders had been told to pause.
    beyond: usize,
    topics: Vec<Option<Topic>>,
    numbers: BTreeMap<Arc<str>, Account>,
    spare: Vec<Account>,
    /// Topics whose senders were told to pause.
    held: BTreeSet<Account>,
}

#[derive(Debug)]
struct Topic {
    name: Arc<str>,
    bytes: usize,
    /// The topic's part of `beyond`.
    beyond: usize,
    /// The senders that pause the topic, and when each was last told to.
    holders: BTreeMap<RunId, Instant>,
}

impl Unread {
    /// How many bytes of each kind the application has not read.
    pub fn weight(&self) -> Weight {
        self.weight
    }

    /// How many topics are counted separately.
    pub fn topics(&self) -> usize {
        self.numbers.len()
    }

    /// How many bytes of messages may still arrive.
    pub fn room(&self, most: usize) -> usize {
        most.saturating_sub(self.weight.messages.saturating_sub(self.beyond))
    }

    /// How many bytes of answers may still arrive.
    pub fn room_for_answers(&self, most: usize) -> usize {
        most.saturating_sub(self.weight.answers)
    }

    /// The application is given something other than a message.
    pub fn add_other(&mut self, weight: Weight) {
        self.weight += weight;
    }

    /// The application is given a message. Returns the account under which it will be read.
    pub fn add(&mut self, message: &Body, weight: Weight, most: usize) -> Account {
        self.weight += weight;
        if weight.messages == 0 || self.weight.messages <= most / 8 {
            return Account::NONE;
        }
        let Some(account) = self.account(message.topic()) else { return Account::NONE };
        let is_held = self.held.contains(&account);
        let beyond = if is_held { weight.messages } else { 0 };
        if let Some(topic) = self.topic(account) {
            topic.bytes += weight.messages;
            topic.beyond += beyond;
            self.beyond += beyond;
        }
        account
    }

    fn account(&mut self, name: &str) -> Option<Account> {
        if let Some(&account) = self.numbers.get(name) {
            return Some(account);
        }
        let name: Arc<str> = name.into();
        let topic = Some(Topic { name: name.clone(), bytes: 0, beyond: 0, holders: BTreeMap::new() });
        let account = match self.spare.pop() {
            Some(account) => {
                self.topics[account.index()?] = topic;
                account
            }
            None if self.topics.len() < TOPICS_MAX => {
                self.topics.push(topic);
                Account::of(self.topics.len() - 1)
            }
            None => return None,
        };
        self.numbers.insert(name, account);
        Some(account)
    }

    fn topic(&mut self, account: Account) -> Option<&mut Topic> {
        self.topics.get_mut(account.index()?)?.as_mut()
    }

    /// How much one topic may take.
    fn share(&self, most: usize) -> usize {
        let room = self.room(most) as u128;
        (room * room / most.max(1) as u128) as usize
    }

    /// Whether the application is behind with that topic: it takes more than its share.
    pub fn is_behind(&self, account: Account, most: usize) -> bool {
        self.held.contains(&account) || self.bytes(account) > self.share(most)
    }

    /// The account of a topic with which the application is behind.
    pub fn behind(&self, topic: &str, most: usize) -> Option<Account> {
        self.numbers.get(topic).copied().filter(|&account| self.is_behind(account, most))
    }

    /// How many bytes of messages under that topic are unread.
    pub fn bytes_of(&self, topic: &str) -> usize {
        self.numbers.get(topic).map_or(0, |&account| self.bytes(account))
    }

    /// Notes that this sender has to be told to pause the topic. False if it was told less than `every` ago.
    pub fn hold(&mut self, account: Account, sender: RunId, now: Instant, every: Duration) -> bool {
        let Some(topic) = self.topic(account) else { return false };
        if topic.holders.get(&sender).is_some_and(|&told| now.since(told) < every) {
            return false;
        }
        topic.holders.insert(sender, now);
        self.held.insert(account);
        true
    }

    /// The application has read something. Returns the topics that may go on, and the senders that pause them.
    pub fn read(&mut self, read: &Read, most: usize) -> Vec<(Arc<str>, Vec<RunId>)> {
        self.weight -= read.weight;
        for &(account, bytes) in &read.topics {
            if let Some(topic) = self.topic(account) {
                let beyond = topic.beyond.min(bytes);
                topic.beyond -= beyond;
                topic.bytes = topic.bytes.saturating_sub(bytes);
                self.beyond -= beyond;
                self.forget_if_idle(account);
            }
        }
        if self.held.is_empty() {
            return Vec::new();
        }
        let enough = self.share(most) / 2;
        let over: Vec<Account> = self.held.iter().copied().filter(|&account| self.bytes(account) <= enough).collect();
        let mut free = Vec::new();
        for account in over {
            self.held.remove(&account);
            if let Some(topic) = self.topic(account) {
                let holders = core::mem::take(&mut topic.holders).into_keys().collect();
                free.push((topic.name.clone(), holders));
                let beyond = core::mem::take(&mut topic.beyond);
                self.beyond -= beyond;
            }
            self.forget_if_idle(account);
        }
        free
    }

    fn bytes(&self, account: Account) -> usize {
        account.index().and_then(|i| self.topics.get(i)?.as_ref()).map_or(0, |topic| topic.bytes)
    }

    fn forget_if_idle(&mut self, account: Account) {
        let Some(slot) = account.index().and_then(|i| self.topics.get_mut(i)) else { return };
        if let Some(topic) = slot.take_if(|topic| topic.bytes == 0 && topic.holders.is_empty()) {
            self.numbers.remove(&topic.name);
            self.spare.push(account);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOST: usize = 8_000;

    fn messages(bytes: usize) -> Weight {
        Weight { messages: bytes, ..Weight::default() }
    }

    fn read(account: Account, bytes: usize) -> Read {
        Read { weight: messages(bytes), topics: Vec::from([(account, bytes)]) }
    }

    fn said(topic: &str) -> Body {
        Body::read(topic, &[])
    }

    fn run(id: u64) -> RunId {
        RunId::new(id).unwrap()
    }

    /// Adds messages of 100 bytes until the application is behind. Returns how many bytes that took, and the account.
    fn fill(unread: &mut Unread, topic: &str) -> (usize, Account) {
        for n in 1.. {
            let account = unread.add(&said(topic), messages(100), MOST);
            if unread.is_behind(account, MOST) {
                return (n * 100, account);
            }
        }
        unreachable!("there is a bound")
    }

    #[test]
    fn an_unread_topic_leaves_room_for_others() {
        let mut unread = Unread::default();
        let taken = ["a", "b", "c", "d", "f", "g", "h", "i", "j"].map(|topic| {
            let (bytes, account) = fill(&mut unread, topic);
            unread.hold(account, run(1), Instant::ZERO, Duration::ZERO);
            bytes
        });
        assert!((3_000..4_000).contains(&taken[0]), "{taken:?}: with what came before topics were told apart");
        assert!(taken.is_sorted_by(|a, b| a >= b), "{taken:?}: less and less for each");
        assert!(unread.room(MOST) > MOST / 12, "{taken:?}");
        assert_eq!(unread.behind("e", MOST), None);
    }

    #[test]
    fn senders_are_told_once_in_a_while_and_again_when_there_is_room() {
        let (mut unread, start, every) = (Unread::default(), Instant::ZERO, Duration::from_millis(100));
        let (taken, account) = fill(&mut unread, "a");
        assert!(unread.hold(account, run(1), start, every) && unread.hold(account, run(2), start, every));
        assert!(!unread.hold(account, run(1), start + every / 2, every), "it knows");
        assert!(unread.hold(account, run(1), start + every, every), "the word may have been lost");
        assert!(unread.read(&read(account, 100), MOST).is_empty(), "not at the first message that is read");
        let free = unread.read(&read(account, taken / 2), MOST);
        assert_eq!(free, [("a".into(), Vec::from([run(1), run(2)]))]);
        assert!(unread.read(&read(account, 100), MOST).is_empty(), "they are told once");
    }

    #[test]
    fn messages_of_a_paused_topic_take_no_room_from_others() {
        let mut unread = Unread::default();
        let (taken, account) = fill(&mut unread, "a");
        unread.hold(account, run(1), Instant::ZERO, Duration::ZERO);
        let room = unread.room(MOST);
        unread.add(&said("a"), messages(3 * MOST), MOST);
        assert_eq!(unread.room(MOST), room);
        unread.read(&read(account, 3 * MOST), MOST);
        assert_eq!(unread.room(MOST), room, "that goes first");
        unread.read(&read(account, taken), MOST);
        assert_eq!((unread.weight().messages, unread.beyond), (0, 0));
    }

    #[test]
    fn an_application_that_keeps_up_needs_no_accounts() {
        let mut unread = Unread::default();
        assert_eq!(unread.add(&said("a"), messages(MOST / 8), MOST), Account::NONE);
        let account = unread.add(&said("a"), messages(500), MOST);
        assert_ne!(account, Account::NONE);
        unread.read(&read(account, 500), MOST);
        unread.read(&read(Account::NONE, MOST / 8), MOST);
        assert_eq!(unread.weight(), Weight::default());
        assert!(unread.numbers.is_empty() && unread.topics.iter().all(Option::is_none));
        assert_eq!(unread.add(&said("b"), messages(MOST), MOST), account, "its place is used again");
    }

    #[test]
    fn the_number_of_topics_counted_separately_is_bounded() {
        let mut unread = Unread::default();
        unread.add(&said(""), messages(MOST / 8), MOST);
        for i in 0..TOPICS_MAX {
            assert_ne!(unread.add(&said(&alloc::format!("{i}")), messages(1), MOST), Account::NONE);
        }
        assert_eq!(unread.add(&said("one more"), messages(1), MOST), Account::NONE);
    }
}
