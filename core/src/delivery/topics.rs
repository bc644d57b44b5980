//! Indexes listeners by topic, so that dispatching a message takes one lookup, and one more per length of prefix in
//! use.

use bruit_proto::message::ALL_TOPICS;
use bruit_proto::sorted::SortedMap;

/// The listeners by topic. Each list has the order in which they were added.
#[derive(Debug)]
pub(crate) struct Topics<T> {
    of: SortedMap<Box<str>, Vec<T>>,
    /// The listeners of the default topic, which is the empty one: see [`is_same`].
    default: Vec<T>,
    /// The listeners of all topics.
    all: Vec<T>,
    /// The listeners of prefixes, by the prefix's length and then by the prefix.
    prefixes: SortedMap<usize, SortedMap<Box<str>, Wildcard<T>>>,
}

#[derive(Debug)]
struct Wildcard<T> {
    /// The prefix and its `*`.
    name: Box<str>,
    listeners: Vec<T>,
}

impl<T> Default for Topics<T> {
    fn default() -> Topics<T> {
        Topics { of: SortedMap::new(), default: Vec::new(), all: Vec::new(), prefixes: SortedMap::new() }
    }
}

impl<T: PartialEq> Topics<T> {
    /// Adds a listener to a topic, a prefix (`"room/*"`) or all topics (`"*"`). A listener that is added twice is in
    /// the list twice.
    pub(crate) fn add(&mut self, topic: &str, listener: T) {
        match topic {
            ALL_TOPICS => self.all.push(listener),
            "" => self.default.push(listener),
            _ if topic.ends_with('*') => {
                let prefix = &topic[..topic.len() - 1];
                let wildcard = self.prefixes.entry(prefix.len()).or_default().entry(prefix.into());
                wildcard.or_insert(Wildcard { name: topic.into(), listeners: Vec::new() }).listeners.push(listener);
            }
            _ => self.of.entry(topic.into()).or_default().push(listener),
        }
    }

    pub(crate) fn remove(&mut self, topic: &str, listener: &T) {
        match topic {
            ALL_TOPICS => remove_one(&mut self.all, listener),
            "" => remove_one(&mut self.default, listener),
            _ if topic.ends_with('*') => self.remove_prefix(&topic[..topic.len() - 1], listener),
            _ => {
                if let Some(listeners) = self.of.get_mut(topic) {
                    remove_one(listeners, listener);
                    if listeners.is_empty() {
                        self.of.remove(topic);
                    }
                }
            }
        }
    }

    fn remove_prefix(&mut self, prefix: &str, listener: &T) {
        let Some(of_length) = self.prefixes.get_mut(&prefix.len()) else { return };
        let Some(Wildcard { listeners, .. }) = of_length.get_mut(prefix) else { return };
        remove_one(listeners, listener);
        if listeners.is_empty() {
            of_length.remove(prefix);
        }
        if of_length.is_empty() {
            self.prefixes.remove(&prefix.len());
        }
    }

    pub(crate) fn has(&self, topic: &str) -> bool {
        !self.all.is_empty() || !self.under(topic).is_empty() || self.by_prefix(topic).next().is_some()
    }

    /// The listeners of the topic, followed by those of its prefixes and of all topics.
    pub(crate) fn get(&self, topic: &str) -> impl Iterator<Item = &T> {
        self.under(topic).iter().chain(self.by_prefix(topic)).chain(&self.all)
    }

    fn by_prefix(&self, topic: &str) -> impl Iterator<Item = &T> {
        let wildcards = self.prefixes.iter().filter_map(|(&length, of_length)| of_length.get(topic.get(..length)?));
        wildcards.flat_map(|wildcard| &wildcard.listeners)
    }

    fn under(&self, topic: &str) -> &[T] {
        match topic {
            "" => &self.default,
            _ => self.of.get(topic).map_or(&[], |listeners| listeners),
        }
    }

    /// Each topic, as often as it has listeners.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        let wildcards = self.prefixes.values().flat_map(|of_length| of_length.values());
        let named = self.of.iter().chain(wildcards.map(|wildcard| (&wildcard.name, &wildcard.listeners)));
        let names = named.flat_map(|(name, listeners)| listeners.iter().map(|_| &**name));
        names.chain(self.default.iter().map(|_| "")).chain(self.all.iter().map(|_| ALL_TOPICS))
    }
}

/// Whether two topics are the same. An empty string may point to memory that does not exist, and comparing two of them
/// with vector instructions costs hundreds of cycles on some machines. So the default topic is recognized by its
/// length.
pub(crate) fn is_same(a: &str, b: &str) -> bool {
    a.len() == b.len() && (a.is_empty() || a == b)
}

fn remove_one<T: PartialEq>(listeners: &mut Vec<T>, listener: &T) {
    if let Some(i) = listeners.iter().position(|own| own == listener) {
        listeners.remove(i);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trailing_star_matches_any_suffix() {
        let (mut topics, all) = (Topics::default(), [("a*", 1), ("ab*", 2), ("a*c", 3)]);
        all.iter().for_each(|&(topic, listener)| topics.add(topic, listener));
        for (topic, expected) in
            [("abc", &[1, 2][..]), ("a", &[1]), ("a*", &[1]), ("a*c", &[3, 1]), ("é", &[]), ("", &[])]
        {
            assert_eq!(topics.get(topic).copied().collect::<Vec<_>>(), expected, "{topic}");
            assert_eq!(topics.has(topic), !expected.is_empty());
        }
        assert_eq!(topics.names().collect::<Vec<_>>(), ["a*c", "a*", "ab*"]);
        all.iter().for_each(|(topic, listener)| topics.remove(topic, listener));
        assert!(topics.prefixes.is_empty());
    }

    #[test]
    fn listeners_are_added_and_removed() {
        let mut topics = Topics::default();
        assert!(!topics.has("") && !topics.has("a"));
        for (topic, listener) in [("a", 1), ("", 2), ("a", 3), ("a", 1)] {
            topics.add(topic, listener);
        }
        assert!(topics.has("a") && topics.has("") && !topics.has("b"));
        assert_eq!(topics.get("a").collect::<Vec<_>>(), [&1, &3, &1]);
        topics.add(ALL_TOPICS, 4);
        assert_eq!(topics.get("b").collect::<Vec<_>>(), [&4]);
        assert_eq!(topics.names().count(), 5);
        for (topic, listener) in [("a", 1), ("a", 1), ("a", 3), ("", 2), (ALL_TOPICS, 4), ("b", 9)] {
            topics.remove(topic, &listener);
        }
        assert!(topics.of.is_empty() && topics.default.is_empty() && topics.all.is_empty());
    }
}
