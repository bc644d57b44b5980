//! One turn of the engine. A thread passes input to the engine under its lock. Then the same thread carries out the
//! results without the lock: it sends packets and wakes waiting threads. That thread is the driver, or one of the
//! application's.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering::*;

use crossbeam_channel::Sender;

use super::runtime::Threads;
use super::{Answered, Gatherer, Live, QueryNews, Shared};
use crate::delivery::callbacks::panic_text;
use crate::delivery::inbox::Inbox;
use crate::delivery::logging::level;
use crate::delivery::notifier::Notifier;
use crate::delivery::oneshot;
use crate::delivery::stream::Pipe;
use crate::delivery::watch::WatchQueue;
use crate::net::burst;
use crate::net::driver::resolved;
use crate::net::handoff::Awaited;
use crate::net::sockets::Sockets;
use crate::net::threads::Command;
use crate::types::NodeState;
use bruit_os::lock::MutexGuard;
use bruit_os::udp::{Called, Udp};
use bruit_os::{clock, spawn};
use bruit_proto::engine::{Engine, Input};
use bruit_proto::error::Result;
use bruit_proto::id::RunId;
use bruit_proto::link::is_stand_in;
use bruit_proto::message::Body;
use bruit_proto::outbox::{Completion, Destination, Outbox, Packet, Via};
use bruit_proto::time::{Instant, Now};
use bruit_proto::view::Event;
use bruit_proto::wire::agreement::Entry;
use bruit_proto::wire::announcement::Process;
use bruit_proto::wire::envelope::Replies;

/// What a call on the engine returned, and what remains to be done after the lock.
pub(super) struct Concluded<T> {
    pub value: T,
    pub after: After,
}

pub(super) struct After {
    sockets: Arc<Sockets>,
    deadline: Option<Instant>,
    poke: bool,
    /// Another thread than the driver has queued packets for links.
    has_outgoing: bool,
    /// Something was queued for readers.
    tell: bool,
    wakes: Vec<Wake>,
    /// Collections have received something.
    has_data: bool,
    /// Log lines about what is sent.
    frames: Vec<String>,
}

pub(super) enum Wake {
    Joined(oneshot::Sender<Answered>, Answered),
    Left(Sender<bool>, bool),
    Settled(oneshot::Sender<Result<()>>, Result<()>),
    /// Call the handlers that accept or refuse joiners.
    Judges,
    Replied(spawn::Id, Sender<Result<Body>>, Result<Body>),
    Answered(oneshot::Sender<Result<Body>>, Result<Body>),
    Writable(oneshot::Sender<()>),
    /// Wake the reader of a query.
    Reader(Arc<Inbox>),
    /// The query has ended: close its queue.
    Gathered(Gatherer),
    Stream(Arc<Pipe>),
    /// Voters have decided what a thread waits for.
    Agreed(oneshot::Sender<()>),
    /// A claim was granted or has ended.
    Claim(Arc<Notifier>),
    /// Call the reader of a watch.
    Watch(Arc<WatchQueue>),
    /// Take a handle on that process, before the grant that it waits for is sent.
    Witness(RunId, Process),
    /// Save the keys of a generation that has lost against another group.
    SetAside(u32, Vec<Entry>),
}

/// The calling thread. The driver handles timers and links itself; other threads have to notify it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Who {
    Driver,
    Application,
    /// An application's thread that sends a message, a request or a reply to one member.
    Sender,
}

impl Shared {
    /// A turn for a call of the application, with an outbox from the pool. The results are carried out on the calling
    /// thread.
    pub(super) fn call<T>(self: &Arc<Self>, f: impl FnOnce(&mut Live, &mut Outbox, Now) -> T) -> Result<T> {
        self.call_as(Who::Application, f)
    }

    pub(super) fn call_as<T>(
        self: &Arc<Self>,
        who: Who,
        f: impl FnOnce(&mut Live, &mut Outbox, Now) -> T,
    ) -> Result<T> {
        let (mut f, mut value) = (Some(f), None);
        let turned = self.call_dyn(who, &mut |live, out, now| value = f.take().map(|f| f(live, out, now)));
        turned.and(value).ok_or_else(|| self.why_not())
    }

    /// Not generic, because a turn is large and has well over a hundred callers.
    #[inline(never)]
    fn call_dyn(self: &Arc<Self>, who: Who, f: &mut dyn FnMut(&mut Live, &mut Outbox, Now)) -> Option<()> {
        let now = clock::now();
        let mut out = self.runtime.outbox(self.datagram_max);
        let none = &mut Replies::default();
        let turned = self.turn_as(who, &mut out, now, &[], none, |live, out| f(live, out, now));
        self.runtime.put_back(out);
        turned.map(drop)
    }

    /// Returns the result of `f` and the engine's next deadline; `None` if there is no engine. `called` lists the
    /// packets just received: answers to a packet leave from the address at which it arrived, together with what
    /// `replies` holds for its sender.
    pub(super) fn turn_as<T>(
        self: &Arc<Self>,
        who: Who,
        out: &mut Outbox,
        now: Now,
        called: &[Called],
        replies: &mut Replies,
        f: impl FnOnce(&mut Live, &mut Outbox) -> T,
    ) -> Option<(T, Option<Instant>)> {
        let Concluded { value, after } = self.conclude(who, out, now, f)?;
        Some((value, self.carry_out(who, out, now, after, called, replies)))
    }

    /// Access to the engine without sending anything.
    pub(super) fn peek<T>(self: &Arc<Self>, f: impl FnOnce(&mut Live) -> T) -> Option<T> {
        let mut guard = self.live.lock();
        let live = guard.as_mut()?;
        match catch_unwind(AssertUnwindSafe(|| f(live))) {
            Ok(value) => Some(value),
            Err(panic) => {
                self.engine_panicked(guard, &*panic);
                None
            }
        }
    }

    #[cold]
    #[inline(never)]
    fn engine_panicked(self: &Arc<Self>, mut live: MutexGuard<'_, Option<Live>>, panic: &(dyn Any + Send)) {
        let ended = live.take();
        self.set_state(NodeState::Failed);
        drop(live);
        self.fail(ended, &panic_text(panic));
    }

    /// The first half of a turn, under the lock. [`Shared::carry_out`] is the second half.
    pub(super) fn conclude<T>(
        self: &Arc<Self>,
        who: Who,
        out: &mut Outbox,
        now: Now,
        f: impl FnOnce(&mut Live, &mut Outbox) -> T,
    ) -> Option<Concluded<T>> {
        let (mut f, mut value) = (Some(f), None);
        let after = self.conclude_dyn(who, out, now, &mut |live, out| value = f.take().map(|f| f(live, out)))?;
        Some(Concluded { value: value?, after })
    }

    fn conclude_dyn(
        self: &Arc<Self>,
        who: Who,
        out: &mut Outbox,
        now: Now,
        f: &mut dyn FnMut(&mut Live, &mut Outbox),
    ) -> Option<After> {
        out.clear();
        self.peek(|live| {
            let before = if cfg!(debug_assertions) { live.engine.deadline(now.mono) } else { None };
            if let Some(read) = self.freed.take() {
                live.engine.consumed(now, &read, out);
            }
            if who == Who::Driver {
                live.engine.report_gossip(self.gossip_watches.is_any());
            }
            f(live, out);
            let mut wakes = Vec::new();
            self.gossip_watches.note(&mut out.gossip, &mut wakes);
            // Most calls of the application only send, and produce no news.
            let tell = out.has_news() && self.sort_news(live, now, out, &mut wakes);
            self.wake_settlers(live, &mut wakes);
            let has_data = self.replicas.note_turn(self, live, out);
            let frames = self.lines_of_sent(live, out);
            let has_outgoing = self.queue_output(live, out) && who != Who::Driver;
            let version = live.engine.view_version();
            if self.version.load(Relaxed) != version {
                self.version.store(version, Release);
                self.meta_watches.note(&mut wakes);
            }
            live.agreements.note_lease(live.engine.claims_valid_until());
            let is_sooner = |at: Option<Instant>| at.is_some_and(|at| live.armed.is_none_or(|armed| at < armed));
            // The whole deadline takes ten times as long.
            let deadline = if who == Who::Sender {
                let deadline = live.engine.messages_deadline();
                debug_assert!(
                    live.engine
                        .deadline(now.mono)
                        .is_none_or(|at| before.into_iter().chain(deadline).any(|known| known <= at)),
                    "another timer was set"
                );
                deadline
            } else {
                live.engine.deadline(now.mono)
            };
            let poke = who != Who::Driver && is_sooner(deadline);
            if who == Who::Driver {
                live.armed = deadline;
            }
            let sockets = live.sockets.clone();
            After { sockets, deadline, poke, has_outgoing, tell, wakes, has_data, frames }
        })
    }

    /// Called under the lock: refuses messages and streams that have no handler here, and finds the threads that wait
    /// for the rest. True: something was queued for readers.
    fn sort_news(self: &Arc<Self>, live: &mut Live, now: Now, out: &mut Outbox, wakes: &mut Vec<Wake>) -> bool {
        self.accept_unvalidated(live, now, out);
        self.answer_about_keys(live, now, out);
        self.refuse_unheard(live, now, out);
        self.refuse_unheard_streams(live, now, out);
        let answers = self.complete(live, out, wakes);
        self.queue_joiners(out, wakes);
        let opened = self.hand_out_streams(live, out, wakes);
        answers || opened || !out.events.is_empty() || !out.messages.is_empty() || !out.questions.is_empty()
    }

    /// Finds the threads that wait for operations which have ended. They are woken after the lock. True: answers were
    /// queued for handlers.
    fn complete(self: &Arc<Self>, live: &mut Live, out: &mut Outbox, wakes: &mut Vec<Wake>) -> bool {
        let mut answers = false;
        let mut completions = std::mem::take(&mut out.completions);
        for completion in completions.drain(..) {
            match completion {
                Completion::Joined { id, answered, refused } => {
                    if let Some(waiter) = live.joins.remove(&id) {
                        wakes.push(Wake::Joined(waiter, Answered { count: answered, refused }));
                    }
                }
                Completion::LeaveDone { told } => {
                    self.set_state(NodeState::Left);
                    wakes.extend(live.leavers.drain(..).map(|waiter| Wake::Left(waiter, told)));
                }
                Completion::Replied { id, answer } => answers |= self.wake_asker(live, id, answer, wakes),
                Completion::Answered { id, answer } => {
                    answers |= self.gather(live, id, QueryNews::Answer(answer), wakes);
                }
                Completion::Heard { id, by } => answers |= self.gather(live, id, QueryNews::Heard(by), wakes),
                Completion::Gathered { id, gathered } => {
                    answers |= self.gather(live, id, QueryNews::End(gathered), wakes);
                }
                Completion::Stuck { by, topic, is_answer } => self.on_stuck(live, &by, &topic, is_answer, out),
                Completion::Writable { to } => self.wake_writers(live, &to, wakes),
                // The application learns of it by an event.
                Completion::Received { .. } => {}
                Completion::Agreed(agreed) => Self::on_agreed(live, agreed, wakes),
            }
        }
        // Keeps the allocated memory for the next turn.
        out.completions = completions;
        answers
    }

    /// Called under the lock: puts events and messages into their queues, and packets for TCP into the driver's queue,
    /// each in order.
    fn queue_output(self: &Arc<Self>, live: &Live, out: &mut Outbox) -> bool {
        // The driver keeps the sessions of members when it discards others, so it has to know which runs are members.
        let mut marks = Vec::new();
        for event in &out.events {
            self.queue_event(event);
            marks.extend(event.runs());
            if live.sockets.packing.is_on() {
                note_packing(event, live);
            }
        }
        self.queue_for_validation(out);
        self.queue_messages(out);
        out.packets().iter_mut().filter(|p| is_stand_in(p.to.addr)).for_each(|p| p.to.via = Via::Stream);
        let relays = if live.engine.has_relays() { find_relays(&live.engine, out) } else { Vec::new() };
        self.send_by_url(out.packets());
        let by_stream = |p: &Packet| p.to.via == Via::Stream || live.sockets.udp.is_none();
        if let Some(pairing) = &live.sockets.pairing {
            pairing.note(&live.engine, &marks);
        }
        if marks.is_empty() && !out.packets().iter().any(by_stream) {
            return false;
        }
        let mut outgoing = self.io.outgoing.lock();
        outgoing.marks.append(&mut marks);
        outgoing.relays.extend(relays);
        for packet in out.packets().iter_mut().filter(|p| by_stream(p)) {
            if !outgoing.add(packet) {
                self.tally.records_dropped.fetch_add(1, Relaxed);
            }
        }
        self.io.has_outgoing.store(true, Release);
        true
    }

    /// Wakes threads and readers.
    fn wake(self: &Arc<Self>, wakes: Vec<Wake>) {
        for wake in wakes {
            // An error of a channel says that the thread no longer waits.
            match wake {
                Wake::Joined(waiter, answered) => waiter.send(answered),
                Wake::Left(waiter, told) => _ = waiter.try_send(told),
                Wake::Settled(waiter, answer) => waiter.send(answer),
                Wake::Answered(waiter, answer) => waiter.send(answer),
                Wake::Judges => self.call_judges(),
                Wake::Replied(thread, waiter, answer) => {
                    self.call_waiter(Awaited::Answer(thread), || _ = waiter.try_send(answer));
                }
                Wake::Writable(waiter) | Wake::Agreed(waiter) => waiter.send(()),
                Wake::Reader(inbox) => inbox.announce(),
                Wake::Gathered(gatherer) => drop(gatherer),
                Wake::Claim(notifier) => notifier.notify(),
                Wake::Watch(queue) => queue.announce(),
                Wake::Stream(pipe) => pipe.announce(),
                Wake::Witness(run, process) => self.witness(run, process),
                Wake::SetAside(generation, entries) => self.set_aside(generation, entries),
            }
        }
    }

    /// The second half of a turn, without the lock. Returns the engine's next deadline.
    pub(super) fn carry_out(
        self: &Arc<Self>,
        who: Who,
        out: &mut Outbox,
        now: Now,
        after: After,
        called: &[Called],
        replies: &mut Replies,
    ) -> Option<Instant> {
        let After { sockets, deadline, mut poke, has_outgoing, tell, wakes, has_data, frames } = after;
        // Most turns have nothing for anybody here.
        if !wakes.is_empty() {
            self.wake(wakes);
        }
        if !frames.is_empty() {
            self.log_sent(frames);
        }
        sockets.send(&self.tally, out, now, called, replies);
        poke |= has_outgoing && !self.write_to_links(now.mono);
        poke |= sockets.udp.as_ref().is_some_and(Udp::has_reports);
        out.events.iter().for_each(|event| self.log_event(event));
        if tell {
            self.announce();
        }
        if poke {
            self.poke_driver();
        }
        if has_data {
            self.replicas.collections.work(self);
        }
        if out.resolve.is_empty() && !out.interfaces {
            return deadline;
        }
        self.find_addresses(who, out, now, (&sockets, deadline), (called, replies))
    }

    /// Writes a lone packet on this thread, which saves waking the driver. False: that is left to the driver, which puts the
    /// packets of a burst into few records.
    fn write_to_links(self: &Arc<Self>, now: Instant) -> bool {
        let is_lone = !burst::goes_on(now);
        let Some(slot) = self.io.slot().filter(|_| is_lone && !self.io.poked.load(Relaxed)) else { return false };
        let mut is_written = false;
        self.with_threads(|threads| is_written = threads.write(slot, self));
        // The time of the write does not count as a pause.
        burst::goes_on(clock::mono());
        is_written
    }

    /// The engine wants to know addresses: of its seeds, or of this machine. Returns its next deadline.
    #[cold]
    #[inline(never)]
    fn find_addresses(
        self: &Arc<Self>,
        who: Who,
        out: &mut Outbox,
        now: Now,
        (sockets, deadline): (&Sockets, Option<Instant>),
        (called, replies): (&[Called], &mut Replies),
    ) -> Option<Instant> {
        let here = std::mem::take(&mut out.interfaces).then(|| sockets.addresses());
        let literals = self.resolve_seeds(&std::mem::take(&mut out.resolve));
        if literals.is_empty() && here.is_none() {
            return deadline;
        }
        let concluded = self.conclude(who, out, now, |live, out| {
            for (seed, addrs) in &literals {
                resolved(&mut live.engine, now, seed, addrs, out);
            }
            let old = live.engine.address();
            if let Some(addrs) = &here {
                live.engine.handle(now, Input::Interfaces { addrs }, out);
            }
            (old, live.engine.address())
        });
        let Concluded { value: (old, new), after } = concluded?;
        if old != new {
            let text =
                || format!("other members see this node at {new}: it now advertises that address instead of {old}");
            self.log(level::INFO, "bruit::node", text);
        }
        self.carry_out(who, out, now, after, called, replies)
    }

    // --- for the driver thread ---

    pub(super) fn peek_deadline(self: &Arc<Self>) -> Option<Instant> {
        self.replicas.collections.resume(self);
        let now = clock::mono();
        self.peek(|live| {
            live.armed = live.engine.deadline(now);
            live.armed
        })
        .flatten()
    }

    pub(super) fn poke_driver(self: &Arc<Self>) {
        if let Some(slot) = self.io.slot()
            && !self.io.poked.swap(true, SeqCst)
        {
            self.with_threads(|threads| _ = threads.command(Command::Poke { slot, node: self.clone() }));
        }
    }

    pub(super) fn with_threads(&self, f: impl FnOnce(&Arc<Threads>)) {
        let threads = self.control.lock().threads.clone();
        if let Some(threads) = threads {
            f(&threads);
        }
    }
}

/// Packets to members that nobody can connect to go by link. Returns the relays that pass them on.
#[cold]
fn find_relays(engine: &Engine, out: &mut Outbox) -> Vec<(RunId, Destination)> {
    let mut relays = Vec::new();
    for packet in out.packets() {
        let Some(run) = packet.to.run.filter(|&run| engine.goes_by_link(run)) else { continue };
        packet.to.via = Via::Stream;
        relays.extend(engine.relay_to(run).map(|relay| (run, relay)));
    }
    relays
}

/// Packets are packed for members that say that they unpack them.
fn note_packing(event: &Event, live: &Live) {
    for member in event.before.iter().chain(&event.member) {
        live.sockets.packing.note(member.run, live.engine.unpacks(member.run));
    }
}
