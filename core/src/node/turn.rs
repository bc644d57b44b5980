//! One turn of the engine.
//!
//! A thread passes input to the engine under its lock ([`Shared::conclude`]). The same thread then sends the packets
//! and wakes the waiters without the lock ([`Shared::carry_out`]). It is either the driver or one of the application's
//! threads.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering::*;

use super::services::Work;
use super::{Live, Shared};
use crate::delivery::callbacks::panic_text;
use crate::delivery::logging::level;
use crate::net::driver::resolved;
use crate::net::sockets::Sockets;
use crate::net::trace;
use crate::pending::Wake;
use crate::types::NodeState;
use bruit_os::lock::MutexGuard;
use bruit_os::udp::{Called, Udp};
use bruit_os::{clock, recent_writes};
use bruit_proto::engine::Input;
use bruit_proto::error::Result;
use bruit_proto::outbox::Outbox;
use bruit_proto::time::{Instant, Now};
use bruit_proto::wire::encryption::Replies;

/// The result of a call on the engine, and the work that remains after the lock.
pub(super) struct Concluded<T> {
    pub value: T,
    pub after: After,
}

pub(super) struct After {
    sockets: Arc<Sockets>,
    deadline: Option<Instant>,
    poke: bool,
    /// A thread other than the driver has queued packets for links.
    has_outgoing: bool,
    /// Something was queued for readers.
    has_items: bool,
    wakes: Vec<Wake>,
    /// Collections have received something.
    has_data: bool,
    /// TRACE lines for the frames that are sent.
    frames: Vec<String>,
}

/// The calling thread. The driver handles timers and links itself; other threads have to notify it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    Driver,
    Application,
    /// An application's thread that sends a message, a request or a reply to one member.
    Sender,
}

impl Shared {
    /// Runs a turn for the application on the calling thread, with an outbox from the pool.
    pub fn call<T>(self: &Arc<Self>, f: impl FnOnce(&mut Live, &mut Outbox, Now) -> T) -> Result<T> {
        self.call_as(Origin::Application, f)
    }

    pub fn call_as<T>(self: &Arc<Self>, origin: Origin, f: impl FnOnce(&mut Live, &mut Outbox, Now) -> T) -> Result<T> {
        let (mut f, mut value) = (Some(f), None);
        let turned = self.call_dyn(origin, &mut |live, out, now| value = f.take().map(|f| f(live, out, now)));
        turned.and(value).ok_or_else(|| self.state_error())
    }

    /// Not generic, because a turn is large and has well over a hundred callers.
    #[inline(never)]
    fn call_dyn(self: &Arc<Self>, origin: Origin, f: &mut dyn FnMut(&mut Live, &mut Outbox, Now)) -> Option<()> {
        let (_deferred, now) = (recent_writes::protect(), clock::now());
        let mut out = self.runtime.outbox(self.datagram_max);
        let none = &mut Replies::default();
        let turned = self.turn_as(origin, &mut out, now, &[], none, |live, out| f(live, out, now));
        self.runtime.put_back(out);
        turned.map(drop)
    }

    /// Returns the result of `f` and the engine's next deadline; `None` if there is no engine. `called` lists the
    /// packets just received: answers to a packet leave from the address at which it arrived, together with what
    /// `replies` holds for its sender.
    pub(super) fn turn_as<T>(
        self: &Arc<Self>,
        origin: Origin,
        out: &mut Outbox,
        now: Now,
        called: &[Called],
        replies: &mut Replies,
        f: impl FnOnce(&mut Live, &mut Outbox) -> T,
    ) -> Option<(T, Option<Instant>)> {
        let Concluded { value, after } = self.conclude(origin, out, now, f)?;
        Some((value, self.carry_out(origin, out, now, after, called, replies)))
    }

    /// Runs `f` under the engine's lock, and sends nothing. Returns `None` if there is no engine.
    pub fn peek<T>(self: &Arc<Self>, f: impl FnOnce(&mut Live) -> T) -> Option<T> {
        let _deferred = recent_writes::protect();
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
        origin: Origin,
        out: &mut Outbox,
        now: Now,
        f: impl FnOnce(&mut Live, &mut Outbox) -> T,
    ) -> Option<Concluded<T>> {
        let (mut f, mut value) = (Some(f), None);
        let after = self.conclude_dyn(origin, out, now, &mut |live, out| value = f.take().map(|f| f(live, out)))?;
        Some(Concluded { value: value?, after })
    }

    fn conclude_dyn(
        self: &Arc<Self>,
        origin: Origin,
        out: &mut Outbox,
        now: Now,
        f: &mut dyn FnMut(&mut Live, &mut Outbox),
    ) -> Option<After> {
        out.clear();
        self.peek(|live| {
            let before = if cfg!(debug_assertions) { live.engine.deadline(now.mono) } else { None };
            if let Some(read) = self.delivery.freed.take() {
                live.engine.consumed(now, &read, out);
            }
            if origin == Origin::Driver {
                live.engine.report_gossip(now, self.delivery.gossip_watches.mask());
            }
            f(live, out);
            // A delivery can set timers, which a sender's turn must not.
            if origin != Origin::Sender && live.engine.holds_back_broadcasts() {
                let router = &self.delivery;
                router.slow_readers.relieve(&router.inbox, &router.queues, &mut live.engine, now, out);
            }
            if origin != Origin::Sender && self.delivery.holds_early_messages() {
                self.delivery.sift_early(&live.engine, now, out);
            }
            live.engine.report_sent(out);
            let mut wakes = Vec::new();
            self.delivery.gossip_watches.on_events(&mut out.gossip, |queue| wakes.push(Wake::Watch(queue)));
            // Most calls of the application only send packets.
            let has_items = out.has_news() && self.route_output(live, now, out, &mut wakes);
            live.pending.membership.check_settled(&live.engine, &mut wakes);
            let has_data = self.optional.data.is_some_and(|data| data.on_turn(self, live, out));
            let frames = trace::describe_sent(&**self, &live.engine, &live.sockets, out);
            let has_outgoing = self.queue_output(live, out) && origin != Origin::Driver;
            let version = live.engine.view_version();
            if self.version.load(Relaxed) != version {
                self.version.store(version, Release);
                self.delivery.view_watches.on_new_view(|queue| wakes.push(Wake::Watch(queue)));
            }
            live.pending.agreements.note_lease(live.engine.claims_valid_until());
            let is_sooner = |at: Option<Instant>| at.is_some_and(|at| live.armed.is_none_or(|armed| at < armed));
            // Computing the full deadline takes ten times as long.
            let deadline = if origin == Origin::Sender {
                let deadline = live.engine.messages_deadline(now.mono);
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
            let poke = origin != Origin::Driver && is_sooner(deadline);
            if origin == Origin::Driver {
                live.armed = deadline;
            }
            let sockets = live.sockets.clone();
            After { sockets, deadline, poke, has_outgoing, has_items, wakes, has_data, frames }
        })
    }

    /// The second half of a turn, without the lock. Returns the engine's next deadline.
    pub(super) fn carry_out(
        self: &Arc<Self>,
        origin: Origin,
        out: &mut Outbox,
        now: Now,
        after: After,
        called: &[Called],
        replies: &mut Replies,
    ) -> Option<Instant> {
        let After { sockets, deadline, mut poke, has_outgoing, has_items, mut wakes, has_data, frames } = after;
        // The Raft store's thread could preempt this one, and the followers should start their writes first.
        let flush = wakes.pop_if(|wake| matches!(wake, Wake::VoterStore));
        // Most turns wake no waiter.
        if !wakes.is_empty() {
            self.wake(wakes);
        }
        if !frames.is_empty() {
            trace::log_sent(self, frames);
        }
        sockets.send(&self.tally, out, now, called, replies);
        poke |= has_outgoing && !self.write_to_links(now.mono);
        if let Some(flush) = flush {
            self.wake(vec![flush]);
        }
        poke |= sockets.udp.as_ref().is_some_and(Udp::has_reports);
        out.events.iter().for_each(|event| self.log_event(event));
        if has_items {
            self.announce();
        }
        if poke {
            self.poke_driver();
        }
        if has_data {
            self.run(Work::Input);
        }
        if out.resolve.is_empty() && !out.interfaces {
            return deadline;
        }
        self.find_addresses(origin, out, now, (&sockets, deadline), (called, replies))
    }

    /// Finds the addresses that the engine has asked for, of its seeds or of this machine. Returns its next deadline.
    #[cold]
    #[inline(never)]
    fn find_addresses(
        self: &Arc<Self>,
        origin: Origin,
        out: &mut Outbox,
        now: Now,
        (sockets, deadline): (&Sockets, Option<Instant>),
        (called, replies): (&[Called], &mut Replies),
    ) -> Option<Instant> {
        let here = std::mem::take(&mut out.interfaces).then(|| sockets.addresses());
        let literals = self.services.seeds.resolve(self, &std::mem::take(&mut out.resolve), &self.services.remembered);
        if literals.is_empty() && here.is_none() {
            return deadline;
        }
        let concluded = self.conclude(origin, out, now, |live, out| {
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
        self.carry_out(origin, out, now, after, called, replies)
    }

    /// Returns the engine's deadline for the driver's timer, after another thread has changed it.
    pub(super) fn peek_deadline(self: &Arc<Self>) -> Option<Instant> {
        self.run(Work::Deferred);
        let now = clock::mono();
        self.peek(|live| {
            live.armed = live.engine.deadline(now);
            live.armed
        })
        .flatten()
    }
}
