//! The event loop, which serves the sockets and timers of all of a runtime's nodes with one poller. It runs on the
//! "bruit-io" thread, or on a waiting thread (see [`handoff`](super::handoff)).
//!
//! Each round polls, handles commands, reads the sockets within a budget, and then fires due timers. Reading comes
//! first so that a timer cannot expire while its response sits unread, which would blame a peer for a local delay. A
//! timer that is still late is reported to its engine as a stall. A round's cost depends on the number of active nodes,
//! not the total.
//!
//! This file has the rounds, commands and timers. `datagrams` and `links` handle the two kinds of sockets, `relays`
//! relayed packets, and `carried` custom transports. `asleep` lets other threads write to links between rounds, and
//! `exits` watches the processes of lock holders.

mod asleep;
mod carried;
mod datagrams;
mod exits;
mod links;
mod relays;

use std::any::Any;
use std::io;
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

pub(super) use self::asleep::{Asleep, Round};
use super::channel::{Channel, Command, Key};
use super::driven::Driven;
use super::outgoing::Outgoing;
use super::sockets::Sockets;
use crate::delivery::callbacks::panic_text;
use crate::net::tcp::{Links, Peers};
use bruit_os::clock;
use bruit_os::poll::{Events, LOOK_EVERY};
use bruit_os::process::ExitHandle;
use bruit_os::udp::{Called, Receiver};
use bruit_proto::engine::{Engine, Input};
use bruit_proto::id::RunId;
use bruit_proto::outbox::Outbox;
use bruit_proto::sorted::SortedSet;
use bruit_proto::time::{Duration, Instant, Now};
use bruit_proto::wire::encryption::{Replies, Sessions};

/// A round with more datagrams than this is a flood. It is more than the engine gets under one lock.
const FLOOD: usize = datagrams::AT_ONCE;

/// How much a round may read before it checks its timers.
const DRAIN_MAX: usize = 1024;
const DRAIN_TIME: Duration = Duration::from_millis(1);

/// The text of the error that the application then gets.
const ROBBED: &str = "the program has closed descriptors that belong to bruit; stop the node and make a new one";

/// How long a socket that keeps failing is ignored, for example without free descriptors or memory. Otherwise the event
/// loop would use a whole processor.
const REST: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    Node(usize),
    Link(usize),
    /// A node's log line of `log_stats`.
    Stats(usize),
    /// A failing socket is watched again.
    Rested(Key),
}

/// Greater than all other timers of the same time.
const LAST: Timer = Timer::Rested(Key::Exit(usize::MAX));

/// A node, with what the driver stores for it.
struct Io<N> {
    node: Arc<N>,
    sockets: Arc<Sockets>,
    sessions: Sessions,
    peers: Peers,
    armed: Option<Instant>,
    /// When the timer was set.
    since: Instant,
    /// How many datagrams the kernel has dropped, by its own count and by the last one that was handled.
    overflow: u32,
    overflow_known: u32,
    /// The timer of the log line of `log_stats`.
    stats_at: Option<Instant>,
    /// Handshakes for runs whose packets relays have passed on.
    relay_replies: Replies,
    /// How many packets lie around the one that is handled now.
    nested: u8,
    /// Processes on this machine whose exit the engine wants to know.
    exits: Vec<(RunId, ExitHandle)>,
}

type Timers = SortedSet<(Instant, Timer)>;

impl<N: Driven> Io<N> {
    /// One turn of the engine: it gets input, its output is handled, and its timer is set. Returns false if the engine
    /// does not exist any more. `called` and `replies`: see [`Driven::turn`].
    fn turn(
        &mut self,
        (out, timers): (&mut Outbox, &mut Timers),
        slot: usize,
        now: Now,
        (called, replies): (&[Called], &mut Replies),
        f: impl FnOnce(&mut Engine, &mut Outbox),
    ) -> bool {
        out.set_datagram_max(self.sockets.datagram_max);
        let Some(deadline) = self.node.turn(out, now, called, replies, f) else { return false };
        self.arm(timers, slot, deadline, now.mono);
        if !out.relayed.is_empty() {
            self.on_relayed((out, timers), slot, now);
        }
        true
    }

    /// An overdue timer is not changed. It fires after the sockets were read. What was read could postpone the
    /// deadline, and that would hide our delay.
    ///
    /// `now` is the beginning of the turn. This thread may have been delayed since.
    fn arm(&mut self, timers: &mut Timers, slot: usize, deadline: Option<Instant>, now: Instant) {
        if self.armed.is_none_or(|at| at > now) {
            self.rearm(timers, slot, deadline, now);
        }
    }

    fn rearm(&mut self, timers: &mut Timers, slot: usize, deadline: Option<Instant>, now: Instant) {
        if self.armed != deadline {
            if let Some(at) = self.armed {
                timers.remove(&(at, Timer::Node(slot)));
            }
            if let Some(at) = deadline {
                timers.insert((at, Timer::Node(slot)));
            }
            (self.armed, self.since) = (deadline, now);
        }
    }

    /// How late a timer for `at` is. If the deadline had passed already when the timer was set, nothing is late.
    fn late(&self, at: Instant, now: Instant) -> Duration {
        now.since(at.max(self.since))
    }
}

pub(crate) struct Driver<N> {
    channel: Arc<Channel<N>>,
    /// The events of the last round. `None` while they are being handled.
    events: Option<Events>,
    nodes: Vec<Option<Io<N>>>,
    links: Links,
    timers: Timers,
    /// Links that ended in this round, by their node and the run at the other end. The nodes are not informed yet.
    severed: Vec<(usize, RunId, bool)>,
    receiver: Receiver,
    /// Empty between rounds.
    replies: Replies,
    outbox: Outbox,
    /// Empty. It is exchanged with the packets of a node.
    outgoing: Outgoing,
    /// Links that got packets and have yet to write them.
    touched: Vec<usize>,
    scratch: Vec<u8>,
    /// The commands of this round that are not handled yet.
    commands: std::vec::IntoIter<Command<N>>,
    exit: bool,
    /// This is a forked child, in which the runtime has no threads.
    elsewhere: bool,
    /// The last round read more than [`FLOOD`].
    flooded: bool,
    /// When the descriptors were checked last.
    looked: Instant,
    /// A signal handler has run on this thread during the last round.
    has_signal: bool,
    /// The program has closed the poller's descriptors.
    is_robbed: bool,
    /// Another thread has panicked while it wrote to a link. The next round fails with that.
    panic: Option<Box<dyn Any + Send>>,
}

/// Informs a node that its sockets are closed, even if closing them panics.
struct Done<N: Driven>(Option<Arc<N>>);

impl<N: Driven> Drop for Done<N> {
    fn drop(&mut self) {
        if let Some(node) = self.0.take() {
            node.driver_is_done();
        }
    }
}

impl<N: Driven> Driver<N> {
    pub(super) fn new(channel: Arc<Channel<N>>) -> Driver<N> {
        Driver {
            channel,
            events: None,
            nodes: Vec::new(),
            links: Links::default(),
            timers: SortedSet::new(),
            severed: Vec::new(),
            receiver: Receiver::new(),
            replies: Replies::default(),
            outbox: Outbox::new(1400),
            outgoing: Outgoing::default(),
            touched: Vec::new(),
            scratch: Vec::new(),
            commands: Vec::new().into_iter(),
            exit: false,
            elsewhere: false,
            has_signal: false,
            flooded: false,
            looked: clock::mono(),
            is_robbed: false,
            panic: None,
        }
    }

    /// Closes all sockets. The commands that are left are dropped, together with the nodes in them.
    pub(super) fn end(mut self: Box<Driver<N>>) {
        drop(self.channel.close());
        for slot in 0..self.nodes.len() {
            self.remove(slot);
        }
    }

    /// How long a round may wait for events.
    fn patience(&self, limit: Option<Duration>) -> Option<Duration> {
        let timer = self.timers.first().map(|&(at, _)| at.since(clock::mono()));
        [timer, limit, Some(LOOK_EVERY)].into_iter().flatten().min()
    }

    fn take_events(&mut self) -> Events {
        self.events.take().unwrap_or_else(Events::new)
    }

    /// The part of a round that follows its wait. Returns `None` if it has panicked, and then the driver has ended.
    fn finish_round(mut self: Box<Driver<N>>, events: Events, waited: io::Result<bool>) -> Option<Box<Driver<N>>> {
        let fault = match catch_unwind(AssertUnwindSafe(|| self.work(events, waited))) {
            Ok(()) if self.is_robbed => ROBBED.into(),
            Ok(()) => return Some(self),
            Err(panic) => format!("a bug in bruit: {}", panic_text(&*panic)),
        };
        self.fail(&fault);
        None
    }

    /// The thread "bruit-io" must end the driver.
    pub(crate) fn is_ending(&self) -> bool {
        self.exit
    }

    /// There is so much input that two threads handle it faster than one.
    pub(crate) fn is_flooded(&self) -> bool {
        self.flooded
    }

    /// A signal handler has ended the wait of the last round.
    pub(crate) fn has_signal(&self) -> bool {
        self.has_signal
    }

    /// All nodes fail: after a panic outside the engines' locks the links may be in any state, and without a poller
    /// nothing can be received.
    fn fail(mut self: Box<Driver<N>>, text: &str) {
        let channel = self.channel.clone();
        let nodes: Vec<Arc<N>> = self.nodes.iter().flatten().map(|io| io.node.clone()).collect();
        let unheard = std::mem::take(&mut self.commands);
        for node in &nodes {
            node.driver_failed(text);
        }
        // The sockets are closed before the nodes are informed.
        drop(self);
        for command in unheard.chain(channel.close()) {
            match command {
                Command::Add { node, .. } => {
                    node.driver_failed(text);
                    node.driver_is_done();
                }
                Command::Remove { node, .. } => drop(Done(node)),
                _ => {}
            }
        }
        nodes.into_iter().for_each(|node| node.driver_is_done());
    }

    fn work(&mut self, events: Events, waited: io::Result<bool>) {
        if let Some(panic) = self.panic.take() {
            resume_unwind(panic);
        }
        self.has_signal = false;
        self.drain(events, waited);
        let mut now = clock::mono();
        // A timer is late although everything was read, so this thread was delayed since then. Packets that arrived
        // meanwhile are handled first.
        if self.timers.first().is_some_and(|&(at, _)| now.since(at) > LATE) && !self.exit && !self.is_over() {
            let mut events = self.take_events();
            let waited = self.channel.poller.wait(&mut events, Some(Duration::ZERO));
            self.drain(events, waited);
            now = clock::mono();
        }
        self.look_for_theft(now);
        if !self.is_over() {
            self.fire(now);
            self.tell_severed();
            self.links.end_round();
        }
    }

    /// The driver can do nothing more.
    fn is_over(&self) -> bool {
        self.elsewhere || self.is_robbed
    }

    /// A program that closes all descriptors above 2 also closes ours. If it opens others with the same numbers, no
    /// call of ours fails. Likewise, another process can change the options of a shared socket.
    fn look_for_theft(&mut self, now: Instant) {
        if self.is_over() || now.since(self.looked) < LOOK_EVERY {
            return;
        }
        self.looked = now;
        self.is_robbed = !self.channel.poller.is_ours();
        if !self.is_robbed {
            for io in self.nodes.iter().flatten() {
                if !io.sockets.is_ours() {
                    io.node.driver_failed(ROBBED);
                } else if let Some(udp) = &io.sockets.udp {
                    udp.renew_options();
                }
            }
        }
    }

    fn drain(&mut self, events: Events, waited: io::Result<bool>) {
        // A signal handler of the application may have forked. In the child, locked locks stay locked.
        self.elsewhere = self.channel.born.elsewhere();
        self.is_robbed = waited.is_err();
        self.has_signal |= waited.unwrap_or(false);
        if self.is_over() {
            return;
        }
        bruit_os::standby::answer_summons();
        self.obey();
        let mut budget = Budget { left: DRAIN_MAX, until: None };
        for event in events.iter() {
            match Key::of(event.key) {
                Key::Udp(slot) => self.datagrams(slot, event.failed, &mut budget),
                Key::Listener(slot) => self.accept(slot),
                Key::Link(id) => self.link(id, event.readable, event.writable, &mut budget),
                Key::Exit(slot) => self.exits(slot),
            }
        }
        self.flooded = DRAIN_MAX - budget.left > FLOOD;
        self.events = Some(events);
        self.tell_severed();
        self.links.end_round();
    }

    // --- commands ---

    fn obey(&mut self) {
        self.commands = self.channel.take().into_iter();
        while let Some(command) = self.commands.next() {
            match command {
                Command::Add { slot, node, sockets } => self.add(slot, node, sockets),
                Command::Remove { slot, node } => {
                    let _done = Done(node);
                    self.remove(slot);
                    self.channel.free_slot(slot);
                }
                Command::Poke { slot, node } => {
                    node.io().poked.store(false, std::sync::atomic::Ordering::SeqCst);
                    if self.holds(slot, &node) {
                        let now = clock::now();
                        self.errors_of_senders(slot);
                        let deadline = node.deadline();
                        self.arm(slot, deadline, now);
                        if node.io().log_changed.swap(false, Relaxed) {
                            self.log_stats(slot);
                        }
                        self.send_streams(slot);
                    }
                }
                Command::Resolved { node, seed, addrs } => {
                    if let Some(slot) = node.io().slot().filter(|&slot| self.holds(slot, &node)) {
                        let now = clock::now();
                        self.turn(slot, now, |engine, out| resolved(engine, now, &seed, &addrs, out));
                    }
                }
                Command::Dialed { node, attempt, made } => {
                    if let Some(slot) = node.io().slot().filter(|&slot| self.holds(slot, &node)) {
                        self.dialed(slot, &attempt, made);
                    }
                }
                Command::Accepted { node, socket, from } => {
                    if let Some(slot) = node.io().slot().filter(|&slot| self.holds(slot, &node)) {
                        self.accepted(slot, socket, from);
                    }
                }
                Command::Delivered { node, from, packet } => {
                    if let Some(slot) = node.io().slot().filter(|&slot| self.holds(slot, &node)) {
                        self.delivered(slot, from, packet);
                    }
                }
                Command::Witness { node, run, handle } => {
                    if let Some(slot) = node.io().slot().filter(|&slot| self.holds(slot, &node)) {
                        self.watch_exit(slot, run, handle);
                    }
                }
                Command::Exit => self.exit = true,
                // This panics without a message on stderr.
                #[cfg(test)]
                Command::Panic => resume_unwind(Box::new("on purpose")),
            }
        }
    }

    fn holds(&self, slot: usize, node: &Arc<N>) -> bool {
        self.nodes.get(slot).and_then(Option::as_ref).is_some_and(|io| Arc::ptr_eq(&io.node, node))
    }

    fn add(&mut self, slot: usize, node: Arc<N>, sockets: Arc<Sockets>) {
        if self.nodes.len() <= slot {
            self.nodes.resize_with(slot + 1, || None);
        }
        let sessions = sockets.envelope().sessions();
        self.nodes[slot] = Some(Io {
            sessions,
            node,
            sockets,
            peers: Peers::default(),
            armed: None,
            since: Instant::ZERO,
            overflow: 0,
            overflow_known: 0,
            stats_at: None,
            relay_replies: Replies::default(),
            nested: 0,
            exits: Vec::new(),
        });
        self.log_stats(slot);
    }

    fn remove(&mut self, slot: usize) {
        self.unwatch_exits(slot, |_, _| true);
        let Some(io) = self.nodes.get_mut(slot).and_then(Option::take) else { return };
        io.node.tally().links.store(0, Relaxed);
        io.node.tally().sessions.store(0, Relaxed);
        for key in [Key::Udp(slot), Key::Listener(slot)] {
            // This fails for a socket that is being ignored.
            let _ = key.socket(&io.sockets).map(|socket| self.channel.poller.delete(socket));
            self.timers.retain(|&(_, timer)| timer != Timer::Rested(key));
        }
        if let Some(at) = io.armed {
            self.timers.remove(&(at, Timer::Node(slot)));
        }
        if let Some(at) = io.stats_at {
            self.timers.remove(&(at, Timer::Stats(slot)));
        }
        for &id in io.peers.by_addr.values() {
            if let Some(link) = self.links.take(id) {
                let _ = link.socket().map(|socket| self.channel.poller.delete(socket));
                self.timers.remove(&(link.armed, Timer::Link(id)));
            }
        }
    }

    /// Removes a failing socket from the poller for a while. (The poller would report its errors in any case.)
    fn rest(&mut self, key: Key, slot: usize) {
        let Some(io) = self.nodes.get(slot).and_then(Option::as_ref) else { return };
        if let Some(socket) = key.socket(&io.sockets)
            && self.channel.poller.delete(socket).is_ok()
        {
            self.timers.insert((clock::mono() + REST, Timer::Rested(key)));
        }
    }

    // --- the engine ---

    fn turn(&mut self, slot: usize, now: Now, f: impl FnOnce(&mut Engine, &mut Outbox)) {
        let Some(io) = self.nodes.get_mut(slot).and_then(Option::as_mut) else { return };
        if io.turn((&mut self.outbox, &mut self.timers), slot, now, (&[], &mut Replies::default()), f) {
            self.send_streams(slot);
        }
    }

    fn arm(&mut self, slot: usize, deadline: Option<Instant>, now: Now) {
        if let Some(io) = self.nodes.get_mut(slot).and_then(Option::as_mut) {
            io.arm(&mut self.timers, slot, deadline, now.mono);
        }
    }

    // --- timers ---

    fn fire(&mut self, now: Instant) {
        // Each timer fires once. If a deadline stays in the past, the sockets must still be read.
        let due: Vec<(Instant, Timer)> = self.timers.range(..=(now, LAST)).copied().collect();
        for (at, timer) in due {
            if !self.timers.remove(&(at, timer)) {
                continue;
            }
            match timer {
                Timer::Node(slot) => self.tick(slot, at),
                Timer::Link(id) => self.link_timer(id, now),
                Timer::Stats(slot) => self.log_stats(slot),
                Timer::Rested(key) => {
                    let (Key::Udp(slot) | Key::Listener(slot) | Key::Link(slot) | Key::Exit(slot)) = key;
                    if let Some(io) = self.nodes.get(slot).and_then(Option::as_ref) {
                        let watched = self.channel.watch(key, &io.sockets);
                        if watched.is_err_and(|e| e.kind() != io::ErrorKind::AlreadyExists) {
                            self.timers.insert((now + REST, timer));
                        }
                    }
                }
            }
        }
    }

    fn log_stats(&mut self, slot: usize) {
        let Some(io) = self.nodes.get_mut(slot).and_then(Option::as_mut) else { return };
        let next = io.node.log_stats();
        if let Some(at) = std::mem::replace(&mut io.stats_at, next) {
            self.timers.remove(&(at, Timer::Stats(slot)));
        }
        self.timers.extend(next.map(|at| (at, Timer::Stats(slot))));
    }

    fn tick(&mut self, slot: usize, at: Instant) {
        let now = clock::now();
        let Some(io) = self.nodes.get_mut(slot).and_then(Option::as_mut) else { return };
        io.armed = None;
        io.sessions.settle(now.mono);
        let late = io.late(at, now.mono);
        let stalled = late > io.sockets.stall_threshold;
        if stalled {
            io.node.tally().late_ticks.fetch_add(1, Relaxed);
        }
        self.turn(slot, now, |engine, out| {
            if stalled {
                engine.stalled(late);
            }
            engine.handle(now, Input::Tick, out);
        });
        // If a tick does not change the deadline, that is a bug. It may make the node late, and must not use a whole
        // processor.
        let soonest = now.mono + SOONEST;
        let io = self.nodes.get_mut(slot).and_then(Option::as_mut);
        io.iter().for_each(|io| io.node.measure());
        if let Some(io) = io
            && io.armed.is_some_and(|at| at < soonest)
        {
            io.rearm(&mut self.timers, slot, Some(soonest), now.mono);
        }
    }
}

/// Passes the addresses of a seed to the engine. Nothing happens if a new configuration has removed the seed.
pub(crate) fn resolved(engine: &mut Engine, now: Now, seed: &str, addrs: &[SocketAddr], out: &mut Outbox) {
    if let Some(seed) = engine.seeds().iter().position(|s| s == seed) {
        engine.handle(now, Input::Resolved { seed, addrs }, out);
    }
}

/// If a round is later than this, it reads the sockets once more before it fires timers.
const LATE: Duration = Duration::from_millis(5);

/// The shortest time between two ticks.
const SOONEST: Duration = Duration::from_micros(200);

/// How much a round may still read.
struct Budget {
    left: usize,
    /// Set after the first read. Most rounds have no second one.
    until: Option<Instant>,
}

impl Budget {
    fn take(&mut self, n: usize) -> bool {
        self.left = self.left.saturating_sub(n);
        self.left > 0 && {
            let now = clock::mono();
            now < *self.until.get_or_insert(now + DRAIN_TIME)
        }
    }
}
