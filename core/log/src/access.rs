//! Per-topic access control for a log.
//!
//! A member without read access to an event receives it without its payload, as a [`Record::Withheld`]. This
//! placeholder keeps its causal history complete, so it has nothing to fetch. Restricted events are sent directly to
//! each member, because the broadcast tree would relay them through members that do not have the log open.
//!
//! All members need the same rules, because each applies its own to decide what it sends, what it accepts, and whether
//! a withheld event should have carried its payload. A member with different rules, or on a release without access
//! control, may have omitted events silently. It is therefore used as a source only if no member with the same rules is
//! available.
//!
//! Declared stores hold every topic. Their catalog records the rules, and they apply them to each client and reader.

use alloc::borrow::{Cow, ToOwned};
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cmp::Reverse;

use super::record::{Event, Record, Tag};
use super::total_order::CUT_TOPIC;
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::NodeName;
use bruit_base::message::is_topic;
use bruit_base::rng::mix;
use bruit_base::wire::cursor::Writer as Bytes;
use bruit_data::replication::audience::Audience;

const RULES_MAX: usize = 1024;

/// The prefixes of a rule's two options.
const READERS: &str = "readers:";
const WRITERS: &str = "writers:";

/// The per-topic access rules of a log. All members can read and write a topic that no rule matches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Access {
    /// Sorted by descending topic length, so the first match wins.
    rules: Vec<Rule>,
    fingerprint: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Rule {
    /// The topic prefix that the rule applies to.
    topic: String,
    readers: Audience,
    writers: Audience,
}

impl Access {
    /// Sets the readers and writers of the topics that start with `topic`, replacing any rule for the same `topic`.
    /// Each list holds comma-separated member names. A trailing `*` matches any suffix, so `*` matches all members; an
    /// empty list matches none. If several rules match a topic, the longest prefix wins.
    ///
    /// Returns `E_INVALID` for an invalid topic or name, and `E_LIMIT` beyond 1,024 rules. The table is unchanged after
    /// an error.
    pub fn limit(&mut self, topic: &str, readers: &str, writers: &str) -> Result<()> {
        if !is_topic(topic) {
            let text =
                format!("topic {topic:?}: expected at most 64 bytes without control characters; no rule was added");
            return Err(Error::new(Code::Invalid, text));
        }
        let (readers, writers) = (Audience::parse("readers", readers)?, Audience::parse("writers", writers)?);
        let rest: Vec<Rule> = self.rules.iter().filter(|rule| rule.topic != topic).cloned().collect();
        if rest.len() == RULES_MAX {
            return Err(Error::new(Code::Limit, format!("a log has at most {RULES_MAX} rules; no rule was added")));
        }
        self.rules = rest;
        let place = |topic: &str| (Reverse(topic.len()), topic.to_owned());
        let at = self.rules.partition_point(|rule| place(&rule.topic) < place(topic));
        self.rules.insert(at, Rule { topic: topic.into(), readers, writers });
        self.fingerprint = self.computed();
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    /// The arguments of [`Access::limit`] for each rule.
    #[doc(hidden)]
    pub fn rules(&self) -> impl Iterator<Item = [String; 3]> {
        self.rules.iter().map(|it| [it.topic.clone(), it.readers.names().join(","), it.writers.names().join(",")])
    }

    /// The rules as options of an item in the stores' catalog.
    #[doc(hidden)]
    pub fn to_options(&self) -> impl Iterator<Item = (String, String)> {
        self.rules.iter().flat_map(|Rule { topic, readers, writers }| {
            [(READERS, readers), (WRITERS, writers)].map(|(key, it)| (format!("{key}{topic}"), it.names().join(",")))
        })
    }

    #[doc(hidden)]
    pub fn from_options(options: &[(String, String)]) -> Result<Access> {
        let mut access = Access::default();
        for [(key, readers), (_, writers)] in options.array_windows() {
            key.strip_prefix(READERS).map_or(Ok(()), |topic| access.limit(topic, readers, writers))?;
        }
        Ok(access)
    }

    /// A hash that is equal on members with the same rules. Never 0, which means no rules.
    pub fn fingerprint(&self) -> u64 {
        self.fingerprint
    }

    fn computed(&self) -> u64 {
        let mut hash = 1;
        let mut add = |text: &str| hash = text.bytes().chain([0]).fold(hash, |hash, byte| mix(hash ^ u64::from(byte)));
        for Rule { topic, readers, writers } in &self.rules {
            add(topic);
            for names in [readers, writers] {
                names.names().iter().for_each(|name| add(name));
                add("");
            }
        }
        hash.max(1)
    }

    fn rule(&self, topic: &str) -> Option<&Rule> {
        // Every member needs the notes that define the total order.
        self.rules.iter().find(|rule| topic.starts_with(&rule.topic)).filter(|_| topic != CUT_TOPIC)
    }

    pub fn may_read(&self, member: &str, topic: &str) -> bool {
        self.rule(topic).is_none_or(|rule| rule.readers.has(member))
    }

    /// One representative topic for each rule that applies to topics with this prefix.
    #[doc(hidden)]
    pub fn samples<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a str> {
        self.rules.iter().map(|rule| &*rule.topic).filter(move |topic| topic.starts_with(prefix)).chain([prefix])
    }

    pub fn may_write(&self, member: &str, topic: &str) -> bool {
        self.rule(topic).is_none_or(|rule| rule.writers.has(member))
    }

    /// Whether the rules may deny some member read access to the topic.
    pub fn is_limited(&self, topic: &str) -> bool {
        self.audience(topic).is_some()
    }

    /// The members that can read the topic, or `None` if all can.
    pub fn audience(&self, topic: &str) -> Option<&Audience> {
        self.rule(topic).map(|rule| &rule.readers).filter(|readers| !readers.has_all())
    }

    /// Whether a member should store this event with its data. No member accepts the data of an event whose writer
    /// lacks write access.
    pub fn is_for(&self, member: &str, event: &Event<'_>) -> bool {
        self.may_read(member, event.topic) && self.is_permitted(event)
    }

    /// A store redrives dead letters on behalf of a member, whose rights it has checked.
    pub(crate) fn is_permitted(&self, event: &Event<'_>) -> bool {
        self.may_write(event.author, event.topic) || matches!(event.tag, Tag::Redriven(_))
    }
}

/// The member that events are sent to, and the rules that filter them.
#[derive(Clone, Debug)]
pub struct Recipient {
    pub access: Arc<Access>,
    pub name: NodeName,
    pub is_store: bool,
}

impl Recipient {
    pub fn may_read(&self, topic: &str) -> bool {
        self.is_store || self.access.may_read(&self.name, topic)
    }

    /// Returns the record, or a placeholder if this member may not store its payload.
    pub fn see<'a>(&self, record: &'a [u8]) -> Cow<'a, [u8]> {
        match Record::read(record) {
            Ok(Record::Event(event)) if !(self.may_read(event.topic) && self.access.is_permitted(&event)) => {
                Cow::Owned(withheld(&event))
            }
            _ => Cow::Borrowed(record),
        }
    }
}

/// Encodes the placeholder for an event: its record without the payload.
pub fn withheld(event: &Event<'_>) -> Vec<u8> {
    let mut record = Vec::new();
    event.write_withheld(&mut Bytes(&mut record));
    record
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rule_with_the_longest_topic_counts() {
        let mut access = Access::default();
        assert!(access.may_read("a", "pay") && !access.is_limited("pay"));
        access.limit("pay", "*", "billing, web-*").unwrap();
        access.limit("pay/card", "billing", "").unwrap();
        access.limit("", "*", "*").unwrap();
        for (member, topic, may_read, may_write) in [
            ("a", "pay", true, false),
            ("web-7", "pay/cash", true, true),
            ("web-7", "pay/card/1", false, false),
            ("billing", "pay/card/1", true, false),
            ("a", "other", true, true),
        ] {
            let may = (access.may_read(member, topic), access.may_write(member, topic));
            assert_eq!(may, (may_read, may_write), "{member} and {topic}");
        }
        assert!(access.is_limited("pay/card") && !access.is_limited("pay"));
        let (mut one, mut other) = (Access::default(), Access::default());
        one.limit("a", "b,c", "d").unwrap();
        other.limit("a", "b", "c,d").unwrap();
        assert_ne!(one.fingerprint(), other.fingerprint());
        one.limit("b", "*", "").unwrap();
        let mut same = Access::default();
        same.limit("b", "*", "").unwrap();
        same.limit("a", "c, b", "d").unwrap();
        assert_eq!((&same, same.fingerprint()), (&one, one.fingerprint()), "the order does not matter");
        access.limit("", "", "").unwrap();
        assert!(!access.may_read("a", "other") && access.may_read("a", CUT_TOPIC));
        assert_eq!(Access::from_options(&Vec::from_iter(access.to_options())), Ok(access.clone()));
        let before = access.clone();
        assert_eq!(access.limit("a\n", "", "").unwrap_err().code, Code::Invalid);
        assert_eq!(access.limit("a", "b\tc", "").unwrap_err().code, Code::Invalid);
        assert_eq!(access, before);
    }
}
