//! The threads of a runtime: how they start and end, and how other threads use them.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Acquire;
use std::thread::JoinHandle;
use std::time::Instant;

use super::callback_thread::Dispatcher;
pub(crate) use super::channel::Command;
use super::channel::{Channel, Key};
use super::driven::Driven;
use super::driver::{Driver, Round};
use super::handoff::{Awaited, Handoff};
use super::sockets::Sockets;
use super::{burst, transport_thread};
use crate::delivery::notifier::EventLoop;
use bruit_os::lock::{Condvar, Mutex};
use bruit_os::spawn;
use bruit_proto::error::Result;

pub(crate) struct Threads<N> {
    channel: Arc<Channel<N>>,
    pub handoff: Handoff<N>,
    pub dispatcher: Dispatcher<N>,
    living: Mutex<Living>,
    ended: Condvar,
}

#[derive(Default)]
struct Living {
    count: usize,
    dispatching: bool,
    exit: bool,
    handles: Vec<JoinHandle<()>>,
}

impl<N: Driven> EventLoop for Threads<N> {
    fn wait(
        &self,
        key: usize,
        deadline: Option<Instant>,
        is_notified: &dyn Fn() -> bool,
        sleep: &dyn Fn() -> bool,
    ) -> bool {
        // In a forked child, the caller's next attempt fails.
        self.attend(Awaited::Notification(key), deadline, |_| is_notified().then_some(true), sleep).unwrap_or(true)
    }

    fn notify(&self, key: usize, wake: &dyn Fn()) {
        self.call(Awaited::Notification(key), wake);
    }
}

impl<N: Driven> Threads<N> {
    pub(crate) fn start() -> io::Result<Arc<Threads<N>>> {
        let threads = Arc::new(Threads {
            channel: Arc::new(Channel::new()?),
            handoff: Handoff::new(),
            dispatcher: Dispatcher::new(),
            living: Mutex::new(Living::default()),
            ended: Condvar::new(),
        });
        threads.spawn("bruit-io", |threads| threads.run_driver())?;
        Ok(threads)
    }

    /// The thread "bruit-io". It stands by while another thread runs the event loop.
    fn run_driver(&self) {
        let mut driver = Box::new(Driver::new(self.channel.clone()));
        while !driver.is_ending() {
            let Round::Done(done) = self.handoff.asleep.round(driver, None, || ()) else { return };
            let Some(back) = self.handoff.pass_round(done) else { return };
            driver = back;
        }
        driver.end();
    }

    /// Starts the thread for callbacks, unless it runs already. Programs without callbacks do not need it.
    pub(crate) fn start_dispatcher(self: &Arc<Threads<N>>) -> io::Result<()> {
        let mut living = self.living.lock();
        if living.dispatching || living.exit {
            return Ok(());
        }
        living.dispatching = true;
        drop(living);
        let spawned = self.spawn("bruit-cb", |threads| threads.dispatcher.run(&threads.handoff));
        // The next call tries again.
        spawned.inspect_err(|_| self.living.lock().dispatching = false)
    }

    fn spawn(self: &Arc<Threads<N>>, name: &str, f: fn(Arc<Threads<N>>)) -> io::Result<()> {
        let (threads, mut living) = (self.clone(), self.living.lock());
        let handle = spawn::spawn(name, move || {
            let ending = Ending(threads);
            f(ending.0.clone());
        })?;
        living.count += 1;
        living.handles.push(handle);
        Ok(())
    }

    /// Returns false if the driver has ended.
    pub(crate) fn command(&self, command: Command<N>) -> bool {
        self.channel.send(command)
    }

    /// See [`Handoff::attend`].
    pub(crate) fn attend<T>(
        &self,
        awaited: Awaited,
        deadline: Option<Instant>,
        look: impl FnMut(bool) -> Option<T>,
        sleep: impl FnOnce() -> T,
    ) -> Result<T> {
        burst::end();
        self.handoff.attend(awaited, deadline, look, sleep)
    }

    /// Writes the packets that a node has for links, if no thread is busy with the event loop. False: the driver has to
    /// be woken.
    pub(crate) fn write(&self, slot: usize, node: &Arc<N>) -> bool {
        self.handoff.asleep.write(slot, node) || self.handoff.while_free(|driver| driver.write_for(slot, node))
    }

    /// To be called when something has arrived for which a thread may wait in [`Threads::attend`]. `wake` ends its
    /// sleep.
    pub(crate) fn call(&self, awaited: Awaited, wake: impl FnOnce()) {
        if self.handoff.call(awaited, wake) {
            self.channel.poller.notify();
        }
    }

    /// Has the callbacks of a node called.
    pub(crate) fn post(&self, node: &Arc<N>) {
        self.call(Awaited::Callbacks, || self.dispatcher.post(node));
    }

    /// Lets a thread check its condition that waits while it runs the event loop.
    pub(crate) fn call_all(&self) {
        if self.handoff.has_guest() {
            self.channel.poller.notify();
        }
    }

    /// Unlike a command, it does not allocate.
    pub(crate) fn wake_driver(&self) {
        self.channel.poller.notify();
    }

    /// Passes a node and its sockets to the driver. Returns the node's number.
    pub(crate) fn add(&self, node: &Arc<N>, sockets: Arc<Sockets>) -> io::Result<usize> {
        if let Some(carrier) = transport_thread::start(node)? {
            let _ = sockets.carrier.set(carrier);
        }
        let slot = self.channel.new_slot();
        // The driver must know the node before the poller reports events for its number.
        if !self.command(Command::Add { slot, node: node.clone(), sockets: sockets.clone() }) {
            return Err(io::Error::other("the runtime's thread has failed; make a new runtime"));
        }
        node.io().is_driven_by(self.channel.poller.weak());
        let watched =
            [Key::Udp(slot), Key::Listener(slot)].into_iter().try_for_each(|key| self.channel.watch(key, &sockets));
        watched.inspect_err(|_| {
            self.command(Command::Remove { slot, node: None });
        })?;
        Ok(slot)
    }

    /// The driver closes the node's sockets, and informs the node. Returns false if the driver has ended.
    pub(crate) fn remove(&self, node: &Arc<N>) -> bool {
        self.command(Command::Remove { slot: node.io().slot.load(Acquire), node: Some(node.clone()) })
    }

    /// Asks both threads to end.
    pub(crate) fn exit(&self) {
        self.living.lock().exit = true;
        self.dispatcher.exit();
        self.command(Command::Exit);
    }

    /// Waits until both threads have ended. If one of them calls it, it waits only for the other one. Returns false
    /// after the deadline.
    pub(crate) fn join(&self, deadline: Option<Instant>) -> bool {
        let mut living = self.living.lock();
        let own = usize::from(living.handles.iter().any(spawn::is_current));
        if !self.ended.wait_for(&mut living, deadline, |living| living.count <= own) {
            return false;
        }
        let handles = std::mem::take(&mut living.handles);
        drop(living);
        for handle in handles.into_iter().filter(|h| !spawn::is_current(h)) {
            spawn::join(handle);
        }
        true
    }
}

/// Marks the end of a thread, even after a panic.
struct Ending<N>(Arc<Threads<N>>);

impl<N> Drop for Ending<N> {
    fn drop(&mut self) {
        self.0.living.lock().count -= 1;
        self.0.ended.notify_all();
    }
}
