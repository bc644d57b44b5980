//! What an endpoint reports to the application: cluster events, messages, replies and data changes.

use alloc::collections::VecDeque;
use alloc::format;

use super::{DataEvent, Endpoint, ReplicaId};
use bruit_base::error::{Code, Result};
use bruit_base::id::{NodeName, RunId};
use bruit_base::message::{Body, Delivery, Manner, Read};
use bruit_base::outbox::{Completion, Streamed};
use bruit_base::time::Now;
use bruit_base::view::{Event, EventKind};
use bruit_base::wire::encryption::{KEYS_TOPIC, Keyring};
use bruit_consensus::calls::claims::Update;

/// An event from [`Endpoint::poll_event`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum EndpointEvent {
    /// A membership change or another [`EventKind`].
    Cluster(Event),
    Message(IncomingMessage),
    /// A request completed with a reply or an error. `request` is the ID that [`Endpoint::request`] returned.
    Reply {
        request: u64,
        reply: Result<Body>,
    },
    /// A notification about a collection or a log.
    Data {
        replica: ReplicaId,
        event: DataEvent,
    },
    /// A wait has ended. `wait` is the ID that [`Endpoint::wait`] returned. `E_TIMEOUT`: too few members have
    /// acknowledged the write so far, and replication continues. `E_CANCELED`: the replica was closed, or the endpoint
    /// has left.
    Confirmed {
        wait: u64,
        result: Result<()>,
    },
    /// The voters have granted a lock with this fencing token, or refused it. `lock` is the ID that [`Endpoint::lock`]
    /// returned.
    Locked {
        lock: u64,
        fence: Result<u64>,
    },
}

/// A message from a member, or a request that [`Endpoint::reply`] answers.
#[derive(Clone, Debug)]
pub struct IncomingMessage(pub(super) Delivery);

impl IncomingMessage {
    /// The member that sent it. For a broadcast this is the origin.
    pub fn sender(&self) -> &NodeName {
        &self.0.from
    }

    pub fn run(&self) -> RunId {
        self.0.run
    }

    pub fn topic(&self) -> &str {
        self.0.body.topic()
    }

    pub fn data(&self) -> &[u8] {
        self.0.body.data()
    }

    /// Whether the message is a broadcast, and whether it expects a reply.
    pub fn manner(&self) -> Manner {
        self.0.manner
    }
}

/// The queue of unread events. The engine's flow control bounds reliable messages and broadcasts; `max` bounds cluster
/// events and best-effort messages.
pub(super) struct Unread {
    events: VecDeque<EndpointEvent>,
    max: usize,
    dropped: u64,
}

impl Unread {
    pub(super) fn new(max: usize) -> Unread {
        Unread { events: VecDeque::new(), max, dropped: 0 }
    }

    pub(super) fn add(&mut self, event: EndpointEvent) {
        let is_limited = match &event {
            EndpointEvent::Cluster(_) => true,
            EndpointEvent::Message(message) => message.manner() == Manner::BestEffort,
            EndpointEvent::Reply { .. }
            | EndpointEvent::Data { .. }
            | EndpointEvent::Confirmed { .. }
            | EndpointEvent::Locked { .. } => false,
        };
        if is_limited && self.events.len() >= self.max {
            self.dropped += 1;
        } else {
            self.events.push_back(event);
        }
    }
}

impl Endpoint {
    /// Returns the next event. Call it until it returns `None`, then poll the transmits: consuming a message grants its
    /// sender flow-control credit.
    ///
    /// Once `inbox_capacity` events are queued, further cluster events and best-effort messages are dropped, and an
    /// `OVERFLOW` event reports their number.
    pub fn poll_event(&mut self, now: Now) -> Option<EndpointEvent> {
        let Some(event) = self.unread.events.pop_front() else {
            let count = core::mem::take(&mut self.unread.dropped);
            let overflow = || Event { count, ..Event::new(EventKind::Overflow, self.engine.view_version()) };
            return (count > 0)
                .then(|| EndpointEvent::Cluster(overflow()))
                .or_else(|| self.data.as_mut()?.poll_event());
        };
        if let EndpointEvent::Message(message) = &event {
            let read = Read::from(&message.0);
            self.call(now, |engine, out| engine.consumed(now, &read, out));
        }
        Some(event)
    }

    /// Queues the engine's events, messages and replies for the application.
    pub(super) fn take_news(&mut self, now: Now) {
        self.answer_about_keys(now);
        self.refuse_streams(now);
        for event in self.out.events.drain(..) {
            // The envelope never evicts the sessions of members.
            event.runs().for_each(|(run, is_member)| self.sessions.set_member(now.mono, run, is_member));
            self.unread.add(EndpointEvent::Cluster(event));
        }
        for message in self.out.messages.drain(..) {
            self.unread.add(EndpointEvent::Message(IncomingMessage(message)));
        }
        for completion in self.out.completions.drain(..) {
            // Other completions are also reported as events, or belong to calls that an endpoint lacks.
            if let Completion::Replied { id, answer } = completion {
                self.unread.add(EndpointEvent::Reply { request: id, reply: answer });
            } else if let Completion::Agreed(agreed) = completion
                && let Some(Update { state, decision: Some(fence), .. }) = self.claims.on_agreed(&agreed)
            {
                self.unread.add(EndpointEvent::Locked { lock: state.id, fence });
            }
        }
        self.claims.note_lease(self.engine.claims_valid_until());
    }

    /// Answers the queries that rotate the cluster keys. The application does not see them.
    fn answer_about_keys(&mut self, now: Now) {
        while let Some(place) = self.out.messages.iter().position(|message| message.body.is_under(KEYS_TOPIC)) {
            let message = self.out.messages.remove(place);
            self.engine.consumed(now, &Read::from(&message), &mut self.out);
            let Manner::Query(query) = message.manner else { continue };
            if let Some(ring) = Keyring::in_query(message.body.data()) {
                self.envelope.adopt_keys(ring);
            }
            let answer = self.envelope.answer_about_keys();
            // This fails only if the querying member is gone.
            let _ = self.engine.answer_query(now, message.run, query, Ok(&answer), &mut self.out);
        }
    }

    /// An endpoint has no byte streams.
    fn refuse_streams(&mut self, now: Now) {
        for news in core::mem::take(&mut self.out.streams) {
            if let Streamed::Opened { id, body, .. } = news {
                let text = format!("the member has no handler for streams of topic {:?}", body.topic());
                self.engine.reset_stream(now, id, Code::NoHandler, &text, &mut self.out);
            }
        }
    }
}
