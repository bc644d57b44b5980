//! Indexes listeners by topic, so that dispatching a message takes one lookup.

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
}

impl<T> Default for Topics<T> {
    fn default() -> Topics<T> {
        Topics { of: SortedMap::new(), default: Vec::new(), all: Vec::new() }
    }
}

impl<T: PartialEq> Topics<T> {
    /// Adds a listener to a topic, or to all topics (`"*"`). A listener that is added twice is in the list twice.
    pub(crate) fn add(&mut self, topic: &str, listener: T) {
        match topic {
            ALL_TOPICS => self.all.push(listener),
            "" => self.default.push(listener),
            _ => self.of.entry(topic.into()).or_default().push(listener),
        }
    }

    pub(crate) fn remove(&mut self, topic: &str, listener: &T) {
        match topic {
            ALL_TOPICS => remove_one(&mut self.all, listener),
            "" => remove_one(&mut self.default, listener),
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

    pub(crate) fn has(&self, topic: &str) -> bool {
        !self.all.is_empty() || !self.under(topic).is_empty()
    }

    /// The listeners of the topic, followed by those of all topics.
    pub(crate) fn get(&self, topic: &str) -> impl Iterator<Item = &T> {
        self.under(topic).iter().chain(&self.all)
    }

    fn under(&self, topic: &str) -> &[T] {
        match topic {
            "" => &self.default,
            _ => self.of.get(topic).map_or(&[], |listeners| listeners),
        }
    }

    /// Each topic, as often as it has listeners.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        let names = self.of.iter().flat_map(|(name, listeners)| listeners.iter().map(|_| &**name));
        names.chain(self.default.iter().map(|_| "")).chain(self.all.iter().map(|_| ALL_TOPICS))
    }
}

/// Whether two topics are the same. An empty string may point to memory that does not exist, and comparing two of them with vector
/// instructions costs hundreds of cycles on some machines. So the default topic is recognized by its length.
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
