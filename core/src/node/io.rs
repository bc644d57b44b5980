//! A node's side of the runtime's threads: commands to the driver, and waits that may run its event loop.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::*;
use std::time::Instant as Clock;

use crossbeam_channel::RecvTimeoutError;

use super::Shared;
use super::runtime::Threads;
use crate::delivery::notifier::Notifier;
use crate::delivery::{oneshot, task};
use crate::net::burst;
use crate::net::handoff::Awaited;
use crate::net::threads::Command;
use bruit_os::process::{ExitHandle, Marker};
use bruit_os::{clock, recent_writes, spawn};
use bruit_proto::error::Result;
use bruit_proto::id::RunId;
use bruit_proto::outbox::Packet;
use bruit_proto::time::Instant;
use bruit_proto::wire::announcement::Process;

impl Shared {
    /// Sends a command to the driver, or drops it if the node is not running.
    pub fn command(&self, command: Command<Shared>) {
        self.with_threads(|threads| _ = threads.command(command));
    }

    /// Makes the driver re-read the engine's deadline and take the outgoing packets.
    pub(super) fn poke_driver(self: &Arc<Self>) {
        if let Some(process) = self.process() {
            process.poke();
        } else if let Some(slot) = self.io.slot()
            && !self.io.poked.swap(true, SeqCst)
        {
            self.command(Command::Poke { slot, node: self.clone() });
        }
    }

    pub(super) fn with_threads(&self, f: impl FnOnce(&Arc<Threads>)) {
        if let Some(threads) = self.current_threads() {
            f(&threads);
        }
    }

    fn current_threads(&self) -> Option<Arc<Threads>> {
        let _deferred = recent_writes::protect();
        self.control.lock().threads.clone()
    }

    /// Queues a packet that the engine did not produce for a link. Returns false if the driver's queue is full.
    pub fn send_on_link(self: &Arc<Self>, packet: &mut Packet) -> bool {
        let relay = packet.to.run.and_then(|run| Some((run, self.peek(|live| live.engine.relay_to(run))??)));
        let mut outgoing = self.io.outgoing.lock();
        let is_added = outgoing.add(packet);
        outgoing.relays.extend(relay.filter(|_| is_added));
        drop(outgoing);
        if is_added {
            self.io.has_outgoing.store(true, Release);
            self.poke_driver();
        }
        is_added
    }

    /// Writes a lone packet on this thread, which saves waking the driver. Returns false during a burst, whose packets
    /// the driver combines into few records.
    pub(super) fn write_to_links(self: &Arc<Self>, now: Instant) -> bool {
        let is_lone = !burst::goes_on(now);
        let Some(slot) = self.io.slot().filter(|_| is_lone && !self.io.poked.load(Relaxed)) else { return false };
        let mut is_written = false;
        self.with_threads(|threads| is_written = threads.write(slot, self));
        // The time of the write does not count as a pause.
        burst::goes_on(clock::mono());
        is_written
    }

    /// Waits until `look` finds the input, running the event loop meanwhile if it is free. Otherwise it calls `sleep`.
    pub fn attend<T>(
        &self,
        awaited: Awaited,
        deadline: Option<Clock>,
        look: impl FnMut(bool) -> Option<T>,
        sleep: impl FnOnce() -> T,
    ) -> Result<T> {
        let _deferred = recent_writes::protect();
        match self.current_threads() {
            Some(threads) => threads.attend(awaited, deadline, look, sleep),
            // The node has not started, or has stopped.
            None => Ok(sleep()),
        }
    }

    /// Waits as in [`Shared::attend`] for a result that is addressed to this thread.
    pub(crate) fn attend_answer<T>(
        &self,
        answer: &oneshot::Receiver<T>,
        deadline: Option<Clock>,
    ) -> Result<std::result::Result<T, RecvTimeoutError>> {
        let look = |_| answer.is_ready().then(|| Ok(answer.try_receive().ok_or(RecvTimeoutError::Disconnected)));
        let sleep = || task::block_on(async { Ok(answer.receive(deadline).await) });
        self.attend(Awaited::Answer(spawn::current()), deadline, look, sleep)?
    }

    /// A notifier whose blocked threads wait as in [`Shared::attend`].
    pub fn notifier(&self) -> Notifier {
        let threads = if self.is_forked() { None } else { self.current_threads().as_ref().map(Arc::downgrade) };
        threads.map_or_else(Notifier::default, |threads| Notifier::of(threads))
    }

    /// Runs a task that a packet will complete, and waits as in [`Shared::attend`].
    pub fn block_on<T>(&self, task: impl Future<Output = Result<T>>) -> Result<T> {
        task::run(self.notifier(), pin!(task))
    }

    /// Tells a thread in [`Shared::attend`] that its input has arrived. `wake` ends its sleep.
    pub(super) fn call_waiter(&self, awaited: Awaited, wake: impl FnOnce()) {
        let _deferred = recent_writes::protect();
        match self.current_threads() {
            Some(threads) => threads.call(awaited, wake),
            None => wake(),
        }
    }

    /// Lets voters and replicas on this machine prove that this process has exited. A node without the option `quorum`
    /// does not know at its start that it will hold locks or data.
    pub fn mark_process(self: &Arc<Self>) {
        if self.process().is_none()
            && let Some((sockets, run)) = self.peek(|live| (live.sockets.clone(), live.engine.local().run))
            && let Some(marker) = sockets.marker.get_or_init(|| Marker::new(run))
        {
            let process = marker.process();
            self.peek(|live| live.engine.set_process(process));
        }
    }

    /// Lets the driver report the exit of that run's process, if it is on this machine.
    pub(super) fn witness(self: &Arc<Self>, run: RunId, process: Process) {
        if let Some(handle) = ExitHandle::open(run, process) {
            self.command(Command::Witness { node: self.clone(), run, handle });
        }
    }
}
