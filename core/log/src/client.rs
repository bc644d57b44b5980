//! A log at a client of declared stores. The client holds only its own unconfirmed events.
//!
//! It numbers and signs them like any writer, sends them to all stores, and resends the same bytes until a majority
//! has fsynced them. So each appears once, and in call order. Everything else is a call to one store, which
//! [synchronizes](bruit_data::replication::survey) with a majority before it answers.
//!
//! A client that closes leaves its writer ID to one store, which gives it to one later client. So version vectors grow only
//! with the clients that crash or write at the same time. Neither message is repeated: an ID that is lost costs nothing.
//!
//! | module | |
//! |---|---|
//! | [`messages`] | requests and replies |
//! | `calls` | retries, and the failover between stores |
//! | [`serving`] | the store's side |
//!
//! A client's readers are in [`reader`](crate::reader), and its consumers in [`consumer_groups`](crate::consumer_groups).

mod calls;
pub mod messages;
pub mod serving;

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

pub use self::calls::CallId;
use self::calls::Calls;
use self::messages::{Cursor, Reply, Request};
use crate::batch::{Batch, What};
use crate::consumer_groups::Room;
use crate::messages::Message;
use crate::mutants::Mutant;
use crate::record::Record;
use crate::replica::{Log, Outcome};
use crate::store::{Found, Store, Stored};
use bruit_base::id::RunId;
use bruit_base::sorted::SortedMap;
use bruit_base::time::{Duration, Instant, Now, earliest};
use bruit_data::replication::ack_messages;
use bruit_data::replication::acks::Acks;
use bruit_data::replication::peers::{Copies, Outgoing};
use bruit_data::replication::version_vector::Dot;

/// Appends wait while more than this many bytes are unconfirmed. It fits the queues of a store.
const UNCONFIRMED_MAX: usize = 2 << 20;

/// Unconfirmed events are sent again after this time without progress, in units of `patience`, and then ever less often.
/// Not derived.
const RESEND: u32 = 5;

/// After this time without progress, also in units of `patience`, the predecessors of the events may be lost. Not derived.
const DOUBT: u32 = 15;

/// How long a client may use the room that a store has lent it. Not derived.
const ROOM_LIFE: Duration = Duration::from_secs(2);

/// How many cursors of named readers are remembered for the readers that start there.
const CURSORS_MAX: usize = 1024;

#[derive(Debug)]
pub struct Client {
    calls: Calls,
    /// `None` once a store has sent the predecessors of the first event.
    opening: Option<CallId>,
    /// The last [`Request::Require`].
    requirement: Option<CallId>,
    unconfirmed: VecDeque<Unconfirmed>,
    unconfirmed_bytes: usize,
    confirmed: u64,
    /// It has given its writer ID away, and must append nothing more.
    pub(crate) has_bequeathed: bool,
    /// When the last batch was confirmed or the first one was sent, and when to resend.
    progressed_at: Instant,
    resend_at: Option<Instant>,
    /// The live stores as of the last step.
    stores: Vec<RunId>,
    /// With `keep_unacked`: what it may append without asking, and until when.
    room: Option<(Room, Instant)>,
    /// The size of the log as a store has last reported it, plus the events that were confirmed since.
    pub(crate) events: u64,
    recount: Option<CallId>,
    /// The application has read `events` without waiting, so it is kept current.
    is_counted: bool,
    pub(crate) cursors: SortedMap<u64, Cursor>,
}

#[derive(Debug)]
struct Unconfirmed {
    last: u64,
    /// `None` until the stores are known, because a majority of the former replicas must not confirm it. 0 if it is over.
    wait: Option<u64>,
    messages: Vec<Vec<u8>>,
}

impl Log {
    #[inline]
    pub fn is_client(&self) -> bool {
        self.client.is_some()
    }

    /// Whether it can drop its copy: no other member relies on that.
    pub fn may_become_client(&self) -> bool {
        let has_only_own = self.taken.iter().all(|dot| dot.writer == self.writer());
        !self.is_client() && (has_only_own || !self.peers.acks.replicas.has_peers()) && self.floor().is_empty()
    }

    /// Turns an in-memory replica into a client. `store` has the events that it has appended so far, and is not written
    /// again.
    pub fn become_client(&mut self, now: Now, store: &dyn Store, out: &mut Outcome) -> Stored<()> {
        let mut calls = Calls::new(self.writer().request_base());
        self.client = Some(Box::new(Client {
            opening: Some(calls.begin(now.mono, Request::Open)),
            requirement: None,
            calls,
            unconfirmed: VecDeque::new(),
            unconfirmed_bytes: 0,
            confirmed: 0,
            has_bequeathed: false,
            progressed_at: now.mono,
            resend_at: None,
            stores: Vec::new(),
            room: None,
            events: 0,
            recount: None,
            is_counted: false,
            cursors: SortedMap::new(),
        }));
        self.drop_copy();
        let me = self.writer();
        store.read(0, &mut |_, found| {
            if let Found::Record(record) = found
                && Record::dot(record).is_some_and(|dot| dot.writer == me)
            {
                self.send_later(record);
            }
            true
        })?;
        self.await_majority(now, 0, out);
        Ok(())
    }

    /// Whether the catalog of the stores lists it.
    pub(crate) fn is_created(&self) -> bool {
        self.peers.acks.replicas.stores().is_some_and(|stores| stores.is_created)
    }

    /// Whether a client knows what its first event follows.
    pub(crate) fn has_opened(&self) -> Option<bool> {
        self.client.as_ref().map(|client| client.opening.is_none())
    }

    /// The last of a client's events that a majority of the stores has.
    pub fn confirmed(&self) -> Option<u64> {
        let is_hasty = self.rules.lack(Mutant::ConfirmsUnsent);
        self.client.as_ref().map(|client| if is_hasty { self.stored.get(self.writer()) } else { client.confirmed })
    }

    pub fn has_too_many_unconfirmed(&self) -> bool {
        self.client.as_ref().is_some_and(|client| client.unconfirmed_bytes + self.queued_bytes > UNCONFIRMED_MAX)
    }

    /// The room that a client must ask for before it appends these events.
    pub fn lacking_room(&self, now: Instant, events: &[(&str, &[u8])]) -> Option<Room> {
        let item = self.peers.acks.replicas.stores()?.catalog.item(self.id())?;
        item.options.iter().find(|(option, _)| option == "keep_unacked")?;
        let (need, lent) = (self.room_for(events), self.client.as_ref()?.room.filter(|&(_, until)| now < until));
        lent.and_then(|(room, _)| room.minus(need)).is_none().then_some(need)
    }

    pub fn on_room(&mut self, now: Instant, room: Room) {
        self.client.iter_mut().for_each(|client| client.room = Some((room, now + ROOM_LIFE)));
    }

    pub(crate) fn use_room(&mut self, events: &[(&str, &[u8])]) {
        if let Some((room, until)) = self.client.as_ref().and_then(|client| client.room) {
            let left = room.minus(self.room_for(events)).map(|left| (left, until));
            self.client.iter_mut().for_each(|client| client.room = left);
        }
    }

    /// Takes the place of [`Log::batch_stored`].
    pub(crate) fn send_batch(&mut self, now: Now, batch: &Batch, out: &mut Outcome) {
        let (me, before) = (self.writer(), self.close_outgoing());
        for (record, what) in batch.iter() {
            if let &What::Event(dot, ..) = what
                && dot.writer == me
            {
                self.stored.raise(dot);
                self.send_later(record);
            }
        }
        self.await_majority(now, before, out);
    }

    /// Keeps the outgoing messages from the index `first` on until they are confirmed.
    fn await_majority(&mut self, now: Now, first: usize, out: &mut Outcome) {
        let (last, messages) = (self.stored.get(self.writer()), Vec::from_iter(self.outgoing_from(first).cloned()));
        if messages.is_empty() {
            return;
        }
        let wait = begin_wait(now, &mut self.peers.acks, last, out);
        let (Some(client), patience) = (&mut self.client, self.settings.patience) else { return };
        if client.unconfirmed.is_empty() {
            (client.progressed_at, client.resend_at) = (now.mono, Some(now.mono + patience * RESEND));
        }
        client.unconfirmed_bytes += messages.iter().map(Vec::len).sum::<usize>();
        client.unconfirmed.push_back(Unconfirmed { last, wait, messages });
    }

    /// Starts a call to a store. Run the log's worker next.
    pub fn call(&mut self, now: Now, request: Request, out: &mut Outcome) -> Option<CallId> {
        let id = self.client.as_mut()?.calls.begin(now.mono, request);
        self.step_client(now, out);
        Some(id)
    }

    /// Makes a client ask a store for [`Log::events`], unless it is asking already. Run the log's worker next.
    pub fn recount(&mut self, now: Now, out: &mut Outcome) {
        if let Some(client) = &mut self.client {
            client.is_counted = true;
            client.recount.get_or_insert_with(|| client.calls.begin(now.mono, Request::Stats));
            self.step_client(now, out);
        }
    }

    /// Whether [`Log::recount`] is to be repeated.
    pub fn is_counted(&self) -> bool {
        self.client.as_ref().is_some_and(|client| client.is_counted)
    }

    /// Whether a store has yet to answer [`Log::recount`].
    pub fn is_recounting(&self) -> bool {
        self.client.as_ref().is_some_and(|client| client.recount.is_some())
    }

    /// The reply, and the bytes that follow it.
    pub fn take_reply(&mut self, id: &CallId) -> Option<(Reply, Vec<u8>)> {
        let client = self.client.as_mut()?;
        let reply = client.calls.take(id)?;
        match &reply.0 {
            Reply::Place(Some(cursor)) => {
                if client.cursors.len() == CURSORS_MAX {
                    client.cursors.clear();
                }
                client.cursors.insert(cursor.place, cursor.clone());
            }
            &Reply::Page { events, .. } | &Reply::Opened { events, .. } => client.events = events,
            Reply::Stats(stats) => client.events = stats.events,
            _ => {}
        }
        Some(reply)
    }

    pub fn is_answered(&self, id: &CallId) -> bool {
        self.client.as_ref().is_some_and(|client| client.calls.is_answered(id))
    }

    /// Since when no store has worked on a call.
    pub fn unserved_since(&self, id: &CallId) -> Option<Instant> {
        self.client.as_ref()?.calls.unserved_since(id)
    }

    /// Sends the next calls to another store. Returns how many are live.
    pub fn try_next_store(&mut self) -> usize {
        self.client.as_mut().map_or(0, |client| {
            client.calls.turn += 1;
            client.stores.len()
        })
    }

    pub(crate) fn on_reply(&mut self, now: Now, from: RunId, body: &[u8], out: &mut Outcome) {
        match (ack_messages::split(body), &mut self.client) {
            (Ok(Some(((number, reply), rest))), Some(client)) => {
                out.has_news |= client.calls.on_reply(now.mono, from, number, reply, rest);
                if let Some(call) = client.recount.take_if(|call| client.calls.is_answered(call)) {
                    self.take_reply(&call);
                }
            }
            (Err(_), _) => self.counts.malformed += 1,
            _ => {}
        }
    }

    pub(crate) fn client_deadline(&self) -> Option<Instant> {
        self.client.as_ref().and_then(|client| earliest([client.calls.deadline(), client.resend_at]))
    }

    /// Runs after each input.
    pub(crate) fn step_client(&mut self, now: Now, out: &mut Outcome) {
        let (id, writer, patience) = (self.id(), self.writer(), self.settings.patience);
        let Some(client) = &mut self.client else { return };
        let stores = Vec::from_iter(self.peers.live().map(|peer| peer.run));
        let has_new_store = stores.iter().any(|run| !client.stores.contains(run));
        client.calls.step(now.mono, (id, patience), &stores, &mut out.outgoing);
        client.stores = stores;
        for batch in client.unconfirmed.iter_mut().take_while(|batch| batch.wait.is_none()) {
            batch.wait = begin_wait(now, &mut self.peers.acks, batch.last, out);
        }
        // A store acknowledges a writer's events in order, so a later wait covers the earlier ones.
        let is_over = |wait| wait == 0 || out.confirmed.contains(&wait);
        let done = client.unconfirmed.iter().rposition(|batch| batch.wait.is_some_and(is_over));
        for batch in client.unconfirmed.drain(..done.map_or(0, |at| at + 1)) {
            client.unconfirmed_bytes -= batch.messages.iter().map(Vec::len).sum::<usize>();
            batch.wait.into_iter().for_each(|wait| self.peers.acks.stop_waiting(wait));
            client.events += batch.last.saturating_sub(client.confirmed);
            (client.confirmed, client.progressed_at) = (batch.last, now.mono);
            client.resend_at = Some(now.mono + patience * RESEND);
        }
        if client.unconfirmed.is_empty() {
            (client.resend_at, client.requirement) = (None, None);
        }
        if client.resend_at.is_some_and(|at| at <= now.mono || has_new_store) {
            let pause = (now.mono.since(client.progressed_at) / 2).clamp(patience * RESEND, patience * RESEND * 8);
            client.resend_at = Some(now.mono + pause);
            let messages = Vec::from_iter(client.unconfirmed.iter().flat_map(|batch| batch.messages.iter().cloned()));
            if now.mono.since(client.progressed_at) >= patience * DOUBT {
                let own = Dot { writer, seq: client.confirmed };
                let request =
                    Request::Require(predecessors(&messages).chain([own]).filter(|dot| dot.seq > 0).collect());
                client.requirement = Some(client.calls.begin(now.mono, request));
            }
            if !self.rules.lack(Mutant::NeverResends) {
                self.replace_outgoing(messages);
            }
        }
        self.finish_opening(now, out);
    }

    /// Gives a client's writer ID to a store, if all its events are confirmed. Later appends then fail.
    pub fn bequeath(&mut self, out: &mut Outcome) {
        let (id, last) = (self.id(), Dot { writer: self.writer(), seq: self.taken.get(self.writer()) });
        let is_due = |client: &&mut Box<Client>| last.seq > 0 && client.confirmed == last.seq && !client.has_bequeathed;
        let Some(client) = self.client.as_mut().filter(is_due) else { return };
        client.has_bequeathed = true;
        let (to, bytes) = (client.calls.store(&client.stores), calls::encode(id, 0, &Request::Bequeath(last)));
        out.outgoing.extend(to.map(|to| Outgoing { to, bytes, may_be_lost: false }));
    }

    fn finish_opening(&mut self, now: Now, out: &mut Outcome) {
        // Its appends need the options in the catalog.
        let is_created = self.is_created();
        let Some(call) = self.client.as_mut().and_then(|client| client.opening.take_if(|_| is_created)) else { return };
        let opening = match self.take_reply(&call) {
            Some((Reply::Opened { predecessors, bequest, .. }, _)) => {
                if let Some(last) = bequest.filter(|&last| self.inherit(last)) {
                    self.client.iter_mut().for_each(|client| client.confirmed = last.seq);
                }
                predecessors.into_iter().for_each(|dot| self.follow(dot));
                None
            }
            Some(_) => self.client.as_mut().map(|client| client.calls.begin(now.mono, Request::Open)),
            None => Some(call),
        };
        out.has_news |= opening.is_none();
        if let Some(client) = &mut self.client {
            client.opening = opening;
        }
    }

    /// A client's next event follows this one, which a majority of the stores has.
    pub(crate) fn follow(&mut self, dot: Dot) {
        if dot.writer != self.writer() && !self.rules.lack(Mutant::ClientNamesNothing) {
            self.note_seen(dot);
        }
    }
}

fn begin_wait(now: Now, acks: &mut Acks, last: u64, out: &mut Outcome) -> Option<u64> {
    acks.replicas.stores()?;
    Some(acks.wait(now, last, Copies::Majority, &mut out.outgoing).unwrap_or(0))
}

/// The events of other writers that the events in these messages follow.
fn predecessors(messages: &[Vec<u8>]) -> impl Iterator<Item = Dot> {
    let records = messages.iter().filter_map(|bytes| match Message::read(bytes) {
        Ok(Some(Message::Events(records))) => Some(crate::messages::records(records).flatten()),
        _ => None,
    });
    records.flatten().flat_map(|record| match Record::read(record) {
        Ok(Record::Event(event)) => event.seen,
        _ => Vec::new(),
    })
}
