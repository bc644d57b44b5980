//! Runs applications in the simulator.
//!
//! The same [`App`] also runs on a real node. Here it receives each of its engine's events at the instant the engine
//! reports it. An application does not run while its machine is paused and is dropped when the machine goes down. A
//! restart creates a new instance.

mod data;

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

use self::data::Data;
use crate::world::{NodeIndex, World};
use bruit_proto::application::{App, AppNode, Letter, Notice};
use bruit_proto::config::Config;
use bruit_proto::consensus::calls::claims::OnExpiry;
use bruit_proto::consensus::calls::prefix;
use bruit_proto::crdt::batch::Write;
use bruit_proto::crdt::entry_view::DataEntry;
use bruit_proto::crdt::replica::Kind;
use bruit_proto::engine::{Claim, Sending};
use bruit_proto::error::Result;
use bruit_proto::id::{NodeName, RunId};
use bruit_proto::message::{Body, Delivery, Manner};
use bruit_proto::outbox::Completion;
use bruit_proto::replication::peers::Copies;
use bruit_proto::rng::{Rng, mix};
use bruit_proto::sorted::SortedMap;
use bruit_proto::time::{Duration, Instant, Now};
use bruit_proto::view::View;

/// How soon a timer that ended while its machine was paused is looked at again.
const AGAIN: Duration = Duration::from_millis(1);

/// A world in which each node runs an application.
pub struct Apps<A: App> {
    /// The underlying world, for injecting faults and inspecting nodes.
    pub world: World,
    make: Box<dyn FnMut(&NodeName) -> A>,
    places: Vec<Place<A>>,
    timers: SortedMap<(Instant, NodeIndex, u64), RunId>,
}

/// The application of a node, and its timers.
struct Place<A> {
    app: Option<A>,
    run: RunId,
    rng: Rng,
    data: Data,
    /// The end of each timer.
    timers: SortedMap<u64, Instant>,
}

impl<A: App> Apps<A> {
    /// Calls `make` with the name of each node that starts, to create its application.
    pub fn new(mut world: World, make: impl FnMut(&NodeName) -> A + 'static) -> Apps<A> {
        (world.keep_events, world.keeps_requests, world.answers) = (true, true, false);
        let mut apps = Apps { world, make: Box::new(make), places: Vec::new(), timers: SortedMap::new() };
        apps.look_for_starts();
        apps
    }

    /// The application of a node, unless its machine is down.
    pub fn app(&self, i: NodeIndex) -> Option<&A> {
        self.places.get(i)?.app.as_ref().filter(|_| self.world.is_up(i))
    }

    /// Calls a function on a node's application. Returns `None` if its machine is down or paused.
    pub fn call<T>(&mut self, i: NodeIndex, f: impl FnOnce(&mut A, &mut dyn AppNode) -> T) -> Option<T> {
        self.look_for_starts();
        let result = self.act(i, f);
        self.deliver(i);
        result
    }

    pub fn run_for(&mut self, time: Duration) {
        self.run_until(time, |_| false);
    }

    /// Runs until `done` returns true, for at most `time`. Returns the elapsed time, or `None` on timeout.
    pub fn run_until(&mut self, time: Duration, mut done: impl FnMut(&mut Apps<A>) -> bool) -> Option<Duration> {
        let began = self.world.now().mono;
        let end = began + time;
        loop {
            self.look_for_starts();
            if done(self) {
                return Some(self.world.now().mono.since(began));
            }
            let timer = self.timers.first_key_value().map(|(&due, &run)| (due, run)).filter(|((at, ..), _)| *at <= end);
            if let Some(step) = self.world.step(timer.map_or(end, |((at, ..), _)| at)) {
                match step.node {
                    Some(i) => self.deliver(i),
                    // A planned action may concern any of them.
                    None => (0..self.world.len()).for_each(|i| self.deliver(i)),
                }
            } else if let Some((due, run)) = timer {
                self.timers.remove(&due);
                self.end_timer(due, run);
            } else {
                return None;
            }
        }
    }

    fn end_timer(&mut self, (at, i, timer): (Instant, NodeIndex, u64), run: RunId) {
        let place = &mut self.places[i];
        if place.run != run || place.timers.get(&timer) != Some(&at) {
            return;
        }
        if !self.world.is_running(i) {
            let again = self.world.now().mono + AGAIN;
            place.timers.insert(timer, again);
            self.timers.insert((again, i, timer), run);
            return;
        }
        place.timers.remove(&timer);
        self.act(i, |app, node| app.on_timer(node, timer));
        self.deliver(i);
    }

    /// Nodes that started since the last step get an application.
    fn look_for_starts(&mut self) {
        for i in 0..self.world.len() {
            let run = self.world.run_id(i);
            if !self.world.is_running(i)
                || self.places.get(i).is_some_and(|place| place.app.is_some() && place.run == run)
            {
                continue;
            }
            let app = (self.make)(self.world.name(i));
            let rng = Rng::new(mix(self.world.seed() ^ run.get()));
            let place = Place { app: Some(app), run, rng, data: Data::default(), timers: SortedMap::new() };
            match self.places.get_mut(i) {
                Some(old) => *old = place,
                None => self.places.push(place),
            }
            self.act(i, |app, node| app.on_start(node));
            self.deliver(i);
        }
    }

    fn act<T>(&mut self, i: NodeIndex, f: impl FnOnce(&mut A, &mut dyn AppNode) -> T) -> Option<T> {
        let place = self.places.get_mut(i).filter(|place| place.run == self.world.run_id(i))?;
        if !self.world.is_running(i) {
            return None;
        }
        let mut app = place.app.take()?;
        let name = self.world.name(i).clone();
        let mut node = SimulatedNode { world: &mut self.world, i, name, place, timers: &mut self.timers };
        let result = f(&mut app, &mut node);
        place.app = Some(app);
        Some(result)
    }

    /// Passes the reports of a node to its application, until there are no more: each may lead to others.
    fn deliver(&mut self, i: NodeIndex) {
        while self.world.is_running(i) && i < self.places.len() {
            let (events, messages) = (self.world.take_events(i), self.world.take_messages(i));
            let completions = self.world.take_completions(i);
            let notices = self.notices(i);
            if events.is_empty()
                && messages.is_empty()
                && completions.is_empty()
                && notices.is_empty()
                && !self.world.has_news(i)
            {
                return;
            }
            for (_, event) in events {
                self.act(i, |app, node| app.on_event(node, &event));
            }
            for (_, message) in messages {
                self.give(i, &message);
            }
            for completion in completions {
                if let Completion::Replied { id, answer } = completion {
                    self.act(i, |app, node| {
                        app.on_reply(node, id, answer.as_ref().map(Body::data).map_err(Clone::clone))
                    });
                }
            }
            for notice in notices {
                self.act(i, |app, node| notice.deliver(app, node));
            }
        }
    }

    fn notices(&mut self, i: NodeIndex) -> Vec<Notice> {
        let Place { data, run, .. } = &mut self.places[i];
        if *run != self.world.run_id(i) {
            // A scheduled action has just restarted the node.
            *data = Data::default();
        }
        data.poll(&mut self.world, i)
    }

    fn give(&mut self, i: NodeIndex, message: &Delivery) {
        let is_broadcast = matches!(message.manner, Manner::Broadcast { .. });
        let letter = Letter::new(&message.from, message.body.topic(), message.body.data(), is_broadcast);
        if !matches!(message.manner, Manner::Request { .. } | Manner::Query(_)) {
            self.act(i, |app, node| app.on_message(node, &letter));
            return;
        }
        let Some(reply) = self.act(i, |app, node| app.on_request(node, &letter)) else { return };
        let reply = reply.as_ref().map(Vec::as_slice).map_err(|(code, text)| (*code, text.as_str()));
        // An error says that the member that asked is gone.
        let _ = self.world.call(i, |engine, now, out| match message.manner {
            Manner::Request { id } => engine.reply(now, message.run, id, reply, out),
            Manner::Query(query) => engine.answer_query(now, message.run, query, reply, out),
            _ => Ok(()),
        });
    }
}

struct SimulatedNode<'a, A> {
    world: &'a mut World,
    i: NodeIndex,
    name: NodeName,
    place: &'a mut Place<A>,
    timers: &'a mut SortedMap<(Instant, NodeIndex, u64), RunId>,
}

impl<A: App> AppNode for SimulatedNode<'_, A> {
    fn name(&self) -> &NodeName {
        &self.name
    }

    fn now(&self) -> Now {
        self.world.now_at(self.i)
    }

    fn members(&mut self) -> Arc<View> {
        self.world.view(self.i)
    }

    fn random(&mut self) -> u64 {
        self.place.rng.next_u64()
    }

    fn send(&mut self, to: &str, topic: &str, data: &[u8]) -> Result<()> {
        let body = Body::new(topic, data)?;
        self.world.call(self.i, |engine, now, out| engine.send(now, to, body, Sending::Reliable, out)).map(drop)
    }

    fn broadcast(&mut self, topic: &str, data: &[u8]) -> Result<u64> {
        self.world.broadcast(self.i, topic, data)
    }

    fn request(&mut self, to: &str, topic: &str, data: &[u8], timeout: Duration) -> Result<u64> {
        let body = Body::new(topic, data)?;
        self.world.call(self.i, |engine, now, out| engine.request(now, to, body, Some(timeout), out))
    }

    fn set_timer(&mut self, timer: u64, after: Duration) {
        let at = self.world.now().mono + after;
        self.place.timers.insert(timer, at);
        self.timers.insert((at, self.i, timer), self.place.run);
    }

    fn stop_timer(&mut self, timer: u64) {
        self.place.timers.remove(&timer);
    }

    fn open_collection(&mut self, kind: Kind, name: &str) -> Result<()> {
        self.place.data.open_collection(self.world, self.i, kind, name)
    }

    fn write(&mut self, collection: &str, writes: &[Write<'_>]) -> Result<u64> {
        self.world.write(self.i, *self.place.data.opened.collection(collection)?, writes)
    }

    fn get(&mut self, collection: &str, key: &[u8]) -> Result<Option<DataEntry>> {
        let id = *self.place.data.opened.collection(collection)?;
        Ok(self.world.entries(self.i, id, key, |found| found == key, 1)?.pop())
    }

    fn list(&mut self, collection: &str, prefix: &[u8]) -> Result<Vec<DataEntry>> {
        let id = *self.place.data.opened.collection(collection)?;
        self.world.entries(self.i, id, prefix, |key| key.starts_with(prefix), usize::MAX)
    }

    fn open_log(&mut self, name: &str, options: Option<&Config>) -> Result<()> {
        self.place.data.open_log(self.world, self.i, name, options)
    }

    fn append(&mut self, log: &str, events: &[(&str, &[u8])]) -> Result<u64> {
        Ok(self.world.append_once(self.i, self.place.data.opened.log(log)?.0, events, None)?.0)
    }

    fn wait(&mut self, name: &str, write: u64, copies: Copies, timeout: Duration) -> Result<u64> {
        self.place.data.wait(self.world, self.i, name, (write, copies, timeout))
    }

    fn lock(&mut self, name: &str, how: Claim) -> Result<u64> {
        let claim = self.world.claim(self.i, prefix(name)?, how, 0)?;
        self.place.data.pending_locks.push(claim.id);
        Ok(claim.id)
    }

    fn check_lock(&mut self, lock: u64) -> Result<u64> {
        self.world.claims(self.i)?.check(self.now().mono, lock, OnExpiry::Recover)
    }

    fn unlock(&mut self, lock: u64) -> Result<()> {
        self.world.release(self.i, lock)
    }
}
