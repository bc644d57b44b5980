//! The public types of consumer groups.

use alloc::format;
use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::reader::LogEvent;
use crate::record::{Event, Tag};
use crate::total_order::CUT_TOPIC;
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::NodeName;
use bruit_base::message::{TOPIC_MAX, is_topic};
use bruit_base::time::Duration;
use bruit_data::replication::version_vector::Dot;

pub(super) const DEAD_LETTERS: &str = "dead-letter/";

pub(super) const UNACKED_MAX: u32 = 65_536;

/// The options of a consumer. Use the same options for all consumers of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConsumerOptions {
    /// Selects the topics with this prefix. The same group name with a different prefix is a different group.
    pub topic: String,
    /// A job that is not settled in this time is delivered again. The default is 30 s.
    pub ack_timeout: Duration,
    /// After this many deliveries an event becomes a dead letter. The default, 0, sets no limit.
    pub max_attempts: u32,
    /// The dead-letter topic. If empty, it is `dead-letter/GROUP/TOPIC`, truncated to 64 bytes.
    pub dead_letter: String,
    /// The maximum number of the group's jobs that are running or prefetched: 1 to 65,536. The default is 4,096.
    pub max_unacked: u32,
    /// How many unsettled jobs this consumer may have. The default, 0, sets no limit.
    pub concurrency: u32,
    /// An event is delivered only after the earlier ones of its topic are finished.
    pub ordered: bool,
    /// A new group skips the events created before this time, in Unix milliseconds by their writers' clocks. An
    /// existing group ignores it.
    pub since: u64,
}

/// One delivery of an event to a consumer.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Job {
    pub event: LogEvent,
    /// The delivery attempt, starting at 1.
    pub attempt: u32,
    /// How many events the group has skipped because no member retains them. Each is reported to one consumer.
    pub missing: u64,
}

/// Identifies one delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JobId {
    pub dot: Dot,
    pub attempt: u32,
}

/// How a consumer settles a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum JobVerdict {
    /// Acknowledge the job. This takes effect even after the timeout.
    Ack,
    /// Redeliver the job after this delay.
    Retry(Duration),
    /// Reset the job's timeout to this long from now.
    Extend(Duration),
    /// Move the job to the dead-letter topic.
    Reject,
}

/// Identifies a group within its log. The default key is the unnamed group that tracks purged events.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct GroupKey {
    pub name: String,
    pub prefix: String,
}

impl Default for ConsumerOptions {
    fn default() -> ConsumerOptions {
        ConsumerOptions {
            topic: String::new(),
            ack_timeout: Duration::from_secs(30),
            max_attempts: 0,
            dead_letter: String::new(),
            max_unacked: 4096,
            concurrency: 0,
            ordered: false,
            since: 0,
        }
    }
}

impl ConsumerOptions {
    pub(super) fn check(&self, group: &str) -> Result<()> {
        let topics = [("topic", &self.topic), ("dead_letter", &self.dead_letter)];
        let text = if !NodeName::is_valid(group) {
            format!("group {group:?}: expected 1 to 255 bytes without control characters")
        } else if let Some((name, topic)) = topics.iter().find(|(_, topic)| !is_topic(topic)) {
            format!("{name} {topic:?}: expected at most {TOPIC_MAX} bytes without control characters")
        } else if self.ack_timeout.is_zero() {
            "ack_timeout is 0: expected the time that a job may take".into()
        } else if !(1..=UNACKED_MAX).contains(&self.max_unacked) {
            format!("max_unacked is {}: expected 1 to {UNACKED_MAX}", self.max_unacked)
        } else {
            return Ok(());
        };
        Err(Error::new(Code::Invalid, text))
    }

    pub(super) fn is_exhausted(&self, attempts: u32) -> bool {
        (1..=attempts).contains(&self.max_attempts)
    }

    pub(super) fn dead_letter_topic(&self, group: &str, topic: &[u8]) -> String {
        let mut topic = match &*self.dead_letter {
            "" => format!("{DEAD_LETTERS}{group}/{}", String::from_utf8_lossy(topic)),
            given => given.into(),
        };
        while topic.len() > TOPIC_MAX {
            topic.pop();
        }
        topic
    }
}

impl Job {
    pub fn id(&self) -> JobId {
        JobId { dot: self.event.dot, attempt: self.attempt }
    }
}

impl GroupKey {
    pub(super) fn is_valid(&self) -> bool {
        *self == GroupKey::default() || NodeName::is_valid(&self.name) && is_topic(&self.prefix)
    }

    /// The topic of the job that this event is the group's dead letter of. If release 0.1.2 wrote it under a custom
    /// topic, that is unknown, and the group's prefix stands in.
    pub(super) fn failed_topic<'a>(&'a self, event: &Event<'a>) -> Option<&'a str> {
        let Tag::DeadLetter(of, topic) = event.tag else { return None };
        let named = || event.topic.strip_prefix(DEAD_LETTERS)?.strip_prefix(of)?.strip_prefix('/');
        Some(topic.or_else(named).unwrap_or(&self.prefix))
            .filter(|topic| of == self.name && topic.starts_with(&self.prefix))
    }

    /// Dead letters go only to other groups that select them by topic, and redriven ones only to their own.
    pub fn wants(&self, event: &Event<'_>) -> bool {
        let is_for_others = match event.tag {
            Tag::DeadLetter(of, _) => self.prefix.is_empty() || of.is_empty() || of == self.name,
            Tag::Redriven(of) => of != self.name,
            Tag::None | Tag::Key(_) => false,
        };
        event.topic != CUT_TOPIC && !is_for_others && (self.prefix.is_empty() || event.topic.starts_with(&self.prefix))
    }
}
