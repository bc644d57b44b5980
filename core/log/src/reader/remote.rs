//! Reading through a store. The store runs an ordinary [`Reader`], and the client's reader only queues its pages.
//!
//! Each page extends a version vector of the events that the reader has passed. With it the reader continues at another
//! store, whose log has the same events in another order.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use super::{LogEvent, LogNews, Reader};
use crate::client::CallId;
use crate::client::messages::{Cursor, Event, Item, Reply, Request};
use crate::mutants::Mutant;
use crate::record::Record;
use crate::replica::{Log, Outcome};
use crate::selection::Selection;
use crate::store::{Found, Store, StoreError, Stored};
use bruit_base::blob::Blob;
use bruit_base::id::NodeName;
use bruit_base::time::{Instant, Now};
use bruit_data::replication::ack_messages::Frontier;
use bruit_data::replication::version_vector::{Dot, VersionVector};

/// The state of a client's reader.
#[derive(Debug)]
pub(super) struct Remote {
    call: CallId,
    /// The call creates the store's reader.
    is_first: bool,
    /// How many stores have not known the place.
    refusals: usize,
    /// The place after the last page, or at which the reader starts.
    place: Option<u64>,
    /// `None` before the first page.
    passed: Option<VersionVector>,
    /// The events that the reader has got locally, before its member became a client.
    delivered: VersionVector,
}

/// The state of a store's reader that serves a client.
#[derive(Debug, Default)]
pub(super) struct Relay {
    /// The events that the client has passed at another store.
    pub skipped: VersionVector,
    /// The events since the last page. `None` if the next page needs the whole vector.
    pub passed: Option<VersionVector>,
}

impl Reader {
    /// Takes the place of [`Reader::fill`] at a client. `store` has what its member had before it became one.
    pub fn fill_from_stores(&mut self, now: Now, log: &mut Log, store: &dyn Store, out: &mut Outcome) -> Stored<()> {
        let Some(mut remote) = self.remote.take() else { return self.turn_remote(now, log, store, out) };
        let (mut result, number) = (Ok(()), remote.call.number);
        let request = match log.take_reply(&remote.call) {
            None => None,
            Some((Reply::Page { items, passed, place, .. }, payloads)) => {
                self.queue_page(items, &payloads, &remote.delivered, log);
                let all = remote.passed.get_or_insert_default();
                passed.dots().for_each(|dot| all.raise(dot));
                (remote.place, remote.refusals) = (Some(place), 0);
                Some(Request::Continue { call: number, place })
            }
            Some((reply, _)) => {
                let is_refusal = remote.is_first || !matches!(reply, Reply::Unknown);
                let stores = if is_refusal { log.try_next_store() } else { 0 };
                remote.refusals += usize::from(is_refusal);
                let is_last = is_refusal && remote.refusals >= stores;
                if is_last && !matches!(reply, Reply::Unknown) {
                    result = Err(StoreError(reply.into_error().text));
                }
                Some(self.request(remote.place, remote.passed.as_ref(), is_last, log))
            }
        };
        if let Some(request) = request {
            remote.is_first = matches!(request, Request::Read { .. });
            remote.call = log.call(now, request, out).expect("it is a client");
        }
        self.remote = Some(remote);
        result
    }

    fn turn_remote(&mut self, now: Now, log: &mut Log, store: &dyn Store, out: &mut Outcome) -> Stored<()> {
        let delivered = if self.is_local { self.passed_in(log, store)? } else { VersionVector::default() };
        let call = log.call(now, self.request(self.origin, None, false, log), out).expect("it is a client");
        (self.order, self.is_stalled, self.shuffles) = (None, false, Default::default());
        let remote = Remote { call, is_first: true, refusals: 0, place: self.origin, passed: None, delivered };
        self.remote = Some(Box::new(remote));
        Ok(())
    }

    fn passed_in(&self, log: &Log, store: &dyn Store) -> Stored<VersionVector> {
        log.scan_before(self.next).run(store)
    }

    fn request(&self, place: Option<u64>, passed: Option<&VersionVector>, takes_gap: bool, log: &Log) -> Request {
        let named = place.and_then(|place| log.client.as_ref()?.cursors.get(&place).cloned());
        let passed = passed.filter(|_| !self.rules.lack(Mutant::ResumesByPlace));
        let cursor = place.map(|place| Cursor { place, passed: passed.map(|passed| passed.iter().collect()) });
        let from = if passed.is_some() { cursor } else { named.or(cursor) };
        Request::Read { selection: self.selection.clone(), from, takes_gap }
    }

    fn queue_page(&mut self, items: Vec<(Item, u64)>, mut payloads: &[u8], delivered: &VersionVector, log: &mut Log) {
        for (item, place) in items {
            let news = match item {
                Item::Ready if core::mem::replace(&mut self.is_ready, true) => continue,
                Item::Ready => LogNews::Ready,
                Item::Gap(count) => {
                    self.missed = self.missed.saturating_add(count.unwrap_or(0));
                    LogNews::Gap(count)
                }
                Item::Event(event, len) => {
                    let event = payloads.split_off(..len as usize).and_then(|data| event.with(data, log));
                    match event {
                        Some(event) if delivered.covers(event.dot) => continue,
                        Some(event) => {
                            log.follow(event.dot);
                            LogNews::Event(event)
                        }
                        None => LogNews::Gap(Some(1)),
                    }
                }
            };
            self.queue.push_back((news, place));
        }
    }

    pub(super) fn remote_place(&self) -> Option<u64> {
        self.remote.as_ref().map(|remote| remote.place.unwrap_or(0))
    }

    /// Whether a client's reader has waited for a while without a store that serves it.
    pub fn is_unserved(&self, now: Instant, log: &Log) -> bool {
        let remote = self.remote.as_ref().filter(|_| self.queue.is_empty());
        let since = remote.and_then(|remote| log.unserved_since(&remote.call));
        since.is_some_and(|since| since + log.settings.patience * 10 <= now)
    }

    // --- at the store ---

    /// Creates the reader that serves a client. `resumed`: its place here, and the events to skip.
    pub fn for_client(
        log: &Log,
        name: &NodeName,
        selection: Selection,
        resumed: Option<(u64, VersionVector)>,
    ) -> Reader {
        let (from, skipped) = resumed.unzip();
        let mut reader = Reader::select(log, selection, from.filter(|&place| place > 0), log.settings.is_ordered);
        let skipped = skipped.unwrap_or_default();
        let lost = if skipped.is_empty() { 0 } else { skipped.lacks(log.floor()) };
        reader.push_gap(lost, reader.place);
        reader.rights = log.rights(name).filter(|_| !log.rules.lack(Mutant::ServesForbiddenTopics));
        reader.relay = Some(Box::new(Relay { skipped, passed: None }));
        reader
    }

    /// Whether the next page needs the whole vector, from [`Reader::scan`].
    pub fn needs_vector(&self) -> bool {
        let has_gap = self.queue.iter().any(|(news, _)| matches!(news, LogNews::Gap(_)));
        self.order.is_none() && (has_gap || self.relay.as_ref().is_some_and(|relay| relay.passed.is_none()))
    }

    pub fn scan(&self, log: &Log) -> VectorScan {
        log.scan_before(self.next)
    }

    /// Empties the queue into a page, and returns it with its payloads.
    pub fn take_page(&mut self, whole: Option<VersionVector>, events: u64) -> (Reply, Vec<u8>) {
        let (mut items, mut payloads) = (Vec::new(), Vec::new());
        while let Some((news, place)) = self.pop() {
            let item = match news {
                LogNews::Event(event) => {
                    payloads.extend_from_slice(&event.data);
                    Item::Event(Event::of(&event), event.data.len() as u32)
                }
                LogNews::Ready => Item::Ready,
                LogNews::Gap(count) => Item::Gap(count),
            };
            items.push((item, place));
            // A total order releases whole cuts at once.
            if payloads.len() >= super::READ_BYTES && self.order.is_some() {
                break;
            }
        }
        let recent = self.relay.as_mut().and_then(|relay| relay.passed.replace(VersionVector::default()));
        let passed: Frontier = whole.or(recent).iter().flat_map(VersionVector::iter).collect();
        (Reply::Page { items, passed, place: self.place(), events }, payloads)
    }
}

impl Event {
    pub fn of(event: &LogEvent) -> Event {
        let (topic, member) = (String::from_utf8_lossy(&event.topic).into(), event.member.as_str().into());
        Event { topic, member, created: event.created, dot: event.dot }
    }

    pub fn with(self, data: &[u8], log: &Log) -> Option<LogEvent> {
        let (topic, data, member) =
            (Blob::new(self.topic.as_bytes()), Blob::new(data), NodeName::new(&self.member).ok()?);
        Some(LogEvent { topic, data, member, is_own: log.is_own(self.dot), created: self.created, dot: self.dot })
    }
}

/// Computes the version vector of the events before a position, outside the log's lock.
#[derive(Debug)]
pub struct VectorScan {
    before: VersionVector,
    range: core::ops::Range<u64>,
}

/// Finds the place of the first event that a version vector does not cover, outside the log's lock.
#[derive(Debug)]
pub struct PlaceScan(core::ops::Range<u64>);

impl Log {
    pub(crate) fn scan_before(&self, position: u64) -> VectorScan {
        match self.index.around(position) {
            Some((span, before, _)) => VectorScan { before, range: span.start..position },
            None => VectorScan { before: self.stored.clone(), range: 0..0 },
        }
    }

    /// `None` if the place is not from this store.
    pub fn scan_before_place(&self, place: u64) -> Option<VectorScan> {
        let position = self.scrub.shuffles.position(place);
        self.positions.contains(position).then(|| self.scan_before(position))
    }

    pub fn scan_after(&self, passed: &VersionVector) -> PlaceScan {
        let end = self.range().end;
        PlaceScan(self.index.first_unknown(passed, 0).unwrap_or(end)..end)
    }

    pub fn place_at(&self, position: u64) -> u64 {
        self.scrub.shuffles.place(position)
    }
}

impl VectorScan {
    pub fn run(mut self, store: &dyn Store) -> Stored<VersionVector> {
        if !self.range.is_empty() {
            store.read(self.range.start, &mut |position, found| {
                if let (Found::Record(record), true) = (found, position < self.range.end) {
                    last_dots(record).into_iter().for_each(|dot| self.before.raise(dot));
                }
                position + 1 < self.range.end
            })?;
        }
        Ok(self.before)
    }
}

impl PlaceScan {
    /// Returns a position.
    pub fn run(self, passed: &VersionVector, store: &dyn Store) -> Stored<u64> {
        let mut first = self.0.end;
        if !self.0.is_empty() {
            store.read(self.0.start, &mut |position, found| {
                let is_passed =
                    matches!(found, Found::Record(record) if last_dots(record).iter().all(|&it| passed.covers(it)));
                first = if is_passed { first } else { first.min(position) };
                is_passed && position + 1 < self.0.end
            })?;
        }
        Ok(first)
    }
}

/// The event of a record, or the last events that a note stands for.
fn last_dots(record: &[u8]) -> Vec<Dot> {
    match Record::dot(record).ok_or_else(|| Record::read(record)) {
        Ok(dot) => [dot].into(),
        Err(Ok(Record::Gap(runs) | Record::Removed(runs))) => {
            runs.iter().map(|&(first, seq)| Dot { seq, ..first }).collect()
        }
        Err(_) => Vec::new(),
    }
}
