//! The bounded queue of an observer. It drops the items that do not fit, and reports their number in their place.

use std::collections::VecDeque;
use std::sync::Arc;

use super::watch::{ReadyFn, WatchQueue};
use bruit_os::lock::Mutex;

/// A backlog accepts no more items once it holds this many bytes.
const BYTES_MAX: usize = 16 << 20;

/// An item that a slow observer may miss.
pub(crate) trait Lossy {
    /// A backlog accepts no more items once it holds this many.
    const ITEMS_MAX: usize;

    /// The item that stands for `count` dropped ones.
    fn missed(count: u64) -> Self;

    /// The size of the item's payload.
    fn bytes(&self) -> usize {
        0
    }
}

pub(crate) struct Backlog<T> {
    /// Holds a note for as long as there may be items.
    pub queue: Arc<WatchQueue>,
    state: Mutex<State<T>>,
}

struct State<T> {
    items: VecDeque<T>,
    bytes: usize,
    missed: u64,
}

impl<T: Lossy> Backlog<T> {
    pub fn new(ready: ReadyFn) -> Backlog<T> {
        let state = Mutex::new(State { items: VecDeque::new(), bytes: 0, missed: 0 });
        Backlog { queue: Arc::new(WatchQueue::new(b"", ready)), state }
    }

    /// Returns whether the caller must wake the reader with [`WatchQueue::announce`].
    pub fn push(&self, item: T) -> bool {
        self.state.lock().push(item);
        self.queue.note_news()
    }

    pub fn pop(&self) -> Option<T> {
        loop {
            self.queue.pop();
            if let Some(item) = self.state.lock().pop() {
                self.queue.note_news();
                return Some(item);
            }
            // The queue announces again only after it was found empty.
            if self.queue.waiting() == 0 {
                return None;
            }
        }
    }
}

impl<T: Lossy> State<T> {
    fn push(&mut self, item: T) {
        if self.items.len() >= T::ITEMS_MAX || self.bytes >= BYTES_MAX {
            self.missed += 1;
            return;
        }
        let missed = self.take_missed();
        self.bytes += item.bytes();
        self.items.extend(missed.into_iter().chain([item]));
    }

    fn pop(&mut self) -> Option<T> {
        let next = self.items.pop_front();
        self.bytes -= next.as_ref().map_or(0, T::bytes);
        next.or_else(|| self.take_missed())
    }

    fn take_missed(&mut self) -> Option<T> {
        (self.missed > 0).then(|| T::missed(std::mem::take(&mut self.missed)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `Err` is a count of missed items.
    impl Lossy for Result<u8, u64> {
        const ITEMS_MAX: usize = 3;

        fn missed(count: u64) -> Self {
            Err(count)
        }
    }

    #[test]
    fn a_slow_observer_learns_how_many_items_it_missed_and_where() {
        let backlog = Backlog::<Result<u8, u64>>::new(Box::new(|| {}));
        let drain = || std::iter::from_fn(|| backlog.pop()).collect::<Vec<_>>();
        (0..8).for_each(|n| _ = backlog.push(Ok(n)));
        assert_eq!((backlog.pop(), backlog.pop()), (Some(Ok(0)), Some(Ok(1))));
        backlog.push(Ok(8));
        assert_eq!(drain(), [Ok(2), Err(5), Ok(8)]);
        (0..5).for_each(|n| _ = backlog.push(Ok(n)));
        assert_eq!(drain(), [Ok(0), Ok(1), Ok(2), Err(2)]);
    }
}
