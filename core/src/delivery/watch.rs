//! The queue of changes behind a watch.
//!
//! Changes are coalesced: a key that changes again before it is read stays queued once, and the reader gets its latest
//! value. A slow reader therefore needs at most one slot per key, and still sees every changed key.

use std::collections::{BTreeSet, VecDeque};

use bruit_os::lock::Mutex;
use bruit_proto::blob::Blob;

/// Called when a change is queued after the reader had found the queue empty; without any lock of the collection. It
/// must not wait.
pub(crate) type ReadyFn = Box<dyn Fn() + Send + Sync>;

pub(crate) struct WatchQueue {
    prefix: Vec<u8>,
    state: Mutex<State>,
    ready: ReadyFn,
}

#[derive(Default)]
struct State {
    /// Each note has the position from which a later watch resumes after it.
    notes: VecDeque<(u64, Note)>,
    waiting: BTreeSet<Blob>,
    has_news: bool,
    /// The reader was called, and has not found the queue empty since.
    is_called: bool,
    is_closed: bool,
}

/// News for the reader, which reads the value itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Note {
    Key(Blob),
    /// The reader has got all entries that existed before.
    Ready,
    /// Changes were missed.
    Gap,
    /// There is something to read. The reader knows where.
    News,
}

impl WatchQueue {
    pub fn new(prefix: &[u8], ready: ReadyFn) -> WatchQueue {
        WatchQueue { prefix: prefix.into(), state: Mutex::default(), ready }
    }

    pub fn prefix(&self) -> &[u8] {
        &self.prefix
    }

    /// Returns whether the reader has to be called, by [`WatchQueue::announce`].
    pub fn push(&self, position: u64, note: Note) -> bool {
        let mut state = self.state.lock();
        if state.is_closed {
            return false;
        }
        if let Note::Key(key) = &note
            && !state.waiting.insert(key.clone())
        {
            return false;
        }
        if note == Note::News && std::mem::replace(&mut state.has_news, true) {
            return false;
        }
        state.notes.push_back((position, note));
        !std::mem::replace(&mut state.is_called, true)
    }

    /// Notes that there is something to read, without saying what. Returns whether the reader has to be called.
    pub fn note_news(&self) -> bool {
        self.push(0, Note::News)
    }

    pub fn announce(&self) {
        (self.ready)();
    }

    pub fn pop(&self) -> Option<(u64, Note)> {
        let mut state = self.state.lock();
        let Some((position, note)) = state.notes.pop_front() else {
            state.is_called = false;
            return None;
        };
        match &note {
            Note::Key(key) => _ = state.waiting.remove(key),
            Note::News => state.has_news = false,
            Note::Ready | Note::Gap => {}
        }
        Some((position, note))
    }

    /// The number of waiting changes. If there are none, the next change calls the reader again.
    pub fn waiting(&self) -> usize {
        let mut state = self.state.lock();
        state.is_called &= !state.notes.is_empty();
        state.notes.len()
    }

    /// Closes the queue: nothing more is added.
    pub fn close(&self) {
        // Many notes take long to free, so that happens after the lock.
        let _unread = std::mem::replace(&mut *self.state.lock(), State { is_closed: true, ..State::default() });
        self.announce();
    }

    /// Whether the reader has taken every note.
    pub fn is_drained(&self) -> bool {
        let state = self.state.lock();
        state.notes.is_empty() && !state.is_closed
    }

    pub fn is_closed(&self) -> bool {
        self.state.lock().is_closed
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use super::*;

    #[test]
    fn a_key_waits_once_and_can_come_again_when_it_was_read() {
        let calls = Arc::new(AtomicUsize::new(0));
        let counted = calls.clone();
        let queue = WatchQueue::new(b"", Box::new(move || _ = counted.fetch_add(1, Relaxed)));
        let key = |key: &str| Note::Key(Blob::new(key.as_bytes()));
        let pushed: Vec<bool> = [(1, "a"), (2, "b"), (3, "a")].map(|(at, k)| queue.push(at, key(k))).into();
        assert_eq!(pushed, [true, false, false]);
        assert_eq!((queue.pop(), queue.push(4, key("a"))), (Some((1, key("a"))), false));
        assert_eq!((queue.pop(), queue.pop()), (Some((2, key("b"))), Some((4, key("a")))));
        assert!(!queue.push(5, key("b")), "the reader is still at it");
        assert_eq!((queue.pop(), queue.waiting()), (Some((5, key("b"))), 0));
        assert!(queue.push(6, key("b")), "the reader has seen that nothing was left");
        queue.close();
        assert!(!queue.push(7, key("c")) && queue.pop().is_none() && queue.is_closed());
        assert_eq!(calls.load(Relaxed), 1, "a close is told as well");
    }
}
