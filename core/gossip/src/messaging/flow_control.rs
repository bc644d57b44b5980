//! Receive-side flow control: accounts for unread data, and finds the topics on which the application lags.
//!
//! Messages, queries, answers and broadcasts each have their own quota of `inbox_bytes`, so none blocks another. Among
//! messages, a topic's share shrinks with the free space, after Choudhury and Hahne, *Dynamic queue length thresholds
//! for shared-memory packet switches* (IEEE/ACM Transactions on Networking, 1998). Their share is a fixed fraction of
//! the free space, so ten unread topics leave nothing. Here it is the square of the free fraction: a single unread
//! topic takes three eighths of the quota, and n of them leave about 1/(n + 1) for the others. When a topic exceeds its
//! share, its senders are asked to pause it, and they resume once it has shrunk to half of its share.
//!
//! Messages that were in flight before the pause still arrive. They are counted separately, so that they take no space
//! from other topics.
//!
//! Per-topic accounting starts only once an eighth of the quota is used, so it costs nothing while the application
//! keeps up.

use alloc::sync::Arc;
use alloc::vec::Vec;

use bruit_base::id::RunId;
use bruit_base::message::{Account, Body, Read, Weight};
use bruit_base::sorted::{SortedMap, SortedSet};
use bruit_base::time::{Duration, Instant};

/// The maximum number of tracked topics. Messages on further topics count only towards the total.
pub const TOPICS_MAX: usize = 4096;

#[derive(Debug, Default)]
pub struct Unread {
    weight: Weight,
    /// The part of `weight` that arrived on paused topics.
    beyond: usize,
    topics: Vec<Option<Topic>>,
    numbers: SortedMap<Arc<str>, Account>,
    spare: Vec<Account>,
    /// The paused topics.
    held: SortedSet<Account>,
}

#[derive(Debug)]
struct Topic {
    name: Arc<str>,
    bytes: usize,
    /// The topic's part of `beyond`.
    beyond: usize,
    /// The paused senders, and when each was last notified.
    holders: SortedMap<RunId, Instant>,
}

impl Unread {
    /// The unread bytes of each kind.
    pub fn weight(&self) -> Weight {
        self.weight
    }

    /// The number of tracked topics.
    pub fn topics(&self) -> usize {
        self.numbers.len()
    }

    /// The remaining quota for messages.
    pub fn room(&self, most: usize) -> usize {
        most.saturating_sub(self.weight.messages.saturating_sub(self.beyond))
    }

    /// The remaining quota for answers.
    pub fn room_for_answers(&self, most: usize) -> usize {
        most.saturating_sub(self.weight.answers)
    }

    /// Accounts for a delivery other than a message.
    pub fn add_other(&mut self, weight: Weight) {
        self.weight += weight;
    }

    /// Accounts for a delivered message. Returns the account to credit when it is read.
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
        let topic = Some(Topic { name: name.clone(), bytes: 0, beyond: 0, holders: SortedMap::new() });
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

    /// The current limit per topic.
    fn share(&self, most: usize) -> usize {
        let room = self.room(most) as u128;
        (room * room / most.max(1) as u128) as usize
    }

    /// Whether the topic is paused or exceeds its share.
    pub fn is_behind(&self, account: Account, most: usize) -> bool {
        self.held.contains(&account) || self.bytes(account) > self.share(most)
    }

    /// The topic's account, if the application lags on it.
    pub fn behind(&self, topic: &str, most: usize) -> Option<Account> {
        self.numbers.get(topic).copied().filter(|&account| self.is_behind(account, most))
    }

    /// The unread bytes on a topic.
    pub fn bytes_of(&self, topic: &str) -> usize {
        self.numbers.get(topic).map_or(0, |&account| self.bytes(account))
    }

    /// Pauses the topic for this sender. Returns whether to notify it, which happens at most once per `every`.
    pub fn hold(&mut self, account: Account, sender: RunId, now: Instant, every: Duration) -> bool {
        let Some(topic) = self.topic(account) else { return false };
        if topic.holders.get(&sender).is_some_and(|&told| now.since(told) < every) {
            return false;
        }
        topic.holders.insert(sender, now);
        self.held.insert(account);
        true
    }

    /// Credits what the application has read. Returns the topics that may resume, with their paused senders.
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
        let mut read = Read::default();
        (read.weight, read.topics) = (messages(bytes), Vec::from([(account, bytes)]));
        read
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
