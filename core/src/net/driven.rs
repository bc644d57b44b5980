//! The interface through which a runtime's threads use a node.
//!
//! The trait keeps them independent of the node's internals. It has one implementation, and all of `net` is generic
//! over it, so there is no dynamic dispatch per packet.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::*};
use std::sync::{Arc, OnceLock, Weak};

use super::dial::{Attempt, Dialing};
use super::outgoing::Outgoing;
use super::pins::Pins;
use super::sockets::Sockets;
use crate::context::Context;
use bruit_os::lock::Mutex;
use bruit_os::poll::Poller;
use bruit_os::udp::Called;
use bruit_proto::engine::{Dials, Engine, Inbound};
use bruit_proto::id::RunId;
use bruit_proto::outbox::Outbox;
use bruit_proto::time::{Instant, Now};
use bruit_proto::wire::encryption::{Keyring, Reject, Replies};

pub(crate) trait Driven: Context {
    fn io(&self) -> &IoState;

    /// One turn of the engine: `f` gives it input under its lock, and its output is handled afterwards. Returns the
    /// engine's next deadline, or `None` if the engine does not exist any more. Each sender in `called` gets its
    /// answers from the address that it called, together with its handshake in `replies`.
    fn turn(
        self: &Arc<Self>,
        out: &mut Outbox,
        now: Now,
        called: &[Called],
        replies: &mut Replies,
        f: impl FnOnce(&mut Engine, &mut Outbox),
    ) -> Option<Option<Instant>>;

    /// The engine's deadline after another thread has changed it.
    fn deadline(self: &Arc<Self>) -> Option<Instant>;

    /// Chooses how to connect to an address: see [`dial`](super::dial).
    fn dial(self: &Arc<Self>, attempt: Attempt) -> io::Result<Dialing>;

    /// Another thread could not connect, or took too long.
    fn dial_failed(self: &Arc<Self>, to: SocketAddr, why: &io::Error);

    /// Called when a timer of the node has fired.
    fn measure(self: &Arc<Self>);

    /// Writes the log line of `log_stats` if it is due. Returns when the next one is.
    fn log_stats(self: &Arc<Self>) -> Option<Instant>;

    /// Writes the frames of a packet to the log, if it has the level TRACE.
    fn log_received(self: &Arc<Self>, packet: &Inbound<'_>);

    /// The envelope has rejected a packet.
    fn reject(self: &Arc<Self>, now: Instant, from: SocketAddr, reject: Reject);

    /// Another member has newer keys.
    fn catch_up_keys(self: &Arc<Self>, sockets: &Sockets, from: RunId, keyring: Keyring);

    /// Runs at most `max` callbacks. Returns whether more are waiting.
    fn run_callbacks(self: &Arc<Self>, max: usize) -> bool;

    /// The driver has failed, or cannot serve this node any more.
    fn driver_failed(self: &Arc<Self>, text: &str);

    /// The driver has closed the node's sockets.
    fn driver_is_done(&self);
}

/// What the threads store in each node.
pub(crate) struct IoState {
    /// The number that the driver uses for the node. `usize::MAX`: it has none yet.
    pub(super) slot: AtomicUsize,
    /// The driver was asked to look at the node, and has not done so yet.
    pub poked: AtomicBool,
    /// The node is in the queue for callbacks.
    pub posted: AtomicBool,
    /// The option `log_stats` may have changed.
    pub log_changed: AtomicBool,
    /// Packets for links, which the driver has yet to take.
    pub outgoing: Mutex<Outgoing>,
    pub has_outgoing: AtomicBool,
    pub pins: Pins,
    pub dials: Mutex<Dials>,
    /// The poller on which the driver waits, so that a signal handler can wake it. It is closed with the threads of the
    /// runtime.
    poller: OnceLock<Weak<Poller>>,
}

impl Default for IoState {
    fn default() -> IoState {
        IoState {
            slot: AtomicUsize::new(usize::MAX),
            poked: AtomicBool::new(false),
            posted: AtomicBool::new(false),
            log_changed: AtomicBool::new(false),
            outgoing: Mutex::default(),
            has_outgoing: AtomicBool::new(false),
            pins: Pins::default(),
            dials: Mutex::default(),
            poller: OnceLock::new(),
        }
    }
}

impl IoState {
    pub(crate) fn slot(&self) -> Option<usize> {
        Some(self.slot.load(Acquire)).filter(|&slot| slot != usize::MAX)
    }

    pub(crate) fn set_slot(&self, slot: usize) {
        self.slot.store(slot, Release);
    }

    pub(super) fn is_driven_by(&self, poller: Weak<Poller>) {
        let _ = self.poller.set(poller);
    }

    /// Wakes the thread that runs the event loop. A signal handler may call it.
    pub(crate) fn wake_driving(&self) {
        self.poller.get().and_then(Weak::upgrade).into_iter().for_each(|poller| poller.notify());
    }

    /// Takes the packets for links if there are some and they are `wanted`, and leaves `empty` in their place.
    #[inline]
    pub(super) fn take_outgoing_if(&self, empty: &mut Outgoing, wanted: impl FnOnce(&Outgoing) -> bool) -> bool {
        if !self.has_outgoing.load(SeqCst) {
            return false;
        }
        let mut outgoing = self.outgoing.lock();
        let is_wanted = wanted(&outgoing);
        if is_wanted {
            self.has_outgoing.store(false, Relaxed);
            std::mem::swap(&mut *outgoing, empty);
        }
        is_wanted
    }
}
