//! Decides which thread runs the event loop. Exactly one thread at a time does: the runtime's own ("bruit-io"), or a
//! guest, which is another thread that waits for something.
//!
//! Usually it is our own thread. But if a thread waits for input, and waits again as soon as it has handled it, each
//! message would wake two threads: ours to read the message, and then the other one to handle it. So such a thread runs
//! the event loop while it waits, and ours stands by (the pattern Leader/Followers; Schmidt et al., 2000). A guest can
//! be a thread of the application that waits for items, a reply or a lock, or the thread that runs callbacks.
//!
//! ```text
//!         a thread has asked for the loop, and its input has come       it waits again soon
//!   OURS ─────────────────────────────────────────────────▶ FREE ────────────────────▶ GUEST
//!    ▲                                                      │  ▲                         │
//!    └───────────── no thread takes it for PATIENCE ────────┘  └── its input has come ───┘
//! ```
//!
//! No thread is woken for a handoff. A thread that waits again within SOON asks for the loop. Our thread gives the loop
//! away when it has read the input of that thread, which takes the loop if it waits again within SOON. A thread whose
//! handler takes longer has lost the loop, and ours takes it back after PATIENCE at the latest. Then our thread keeps
//! the loop until threads were fast enough CAUTION times, or more often if this happens again and again. So packets and
//! timers are delayed by PATIENCE at most, and rarely.
//!
//! A guest does not keep the loop in a flood: then two threads, one that reads and one that handles, are faster than
//! one.

use std::cell::Cell;
use std::time::{Duration, Instant};

use super::driven::Driven;
use super::driver::{Asleep, Driver, Round};
use bruit_os::fork::forked;
use bruit_os::lock::{Condvar, Mutex, MutexGuard};
use bruit_os::standby::Deferred;
use bruit_os::{recent_writes, spawn};
use bruit_proto::error::Result;

/// Unit tests stretch SOON and PATIENCE, because unoptimised code on a busy machine hardly ever meets them.
const STRETCH: u64 = if cfg!(test) { 20 } else { 1 };

/// A thread that waits again within this time is in a loop. Not derived: it is much longer than a short handler
/// takes, and much shorter than PATIENCE.
const SOON: Duration = Duration::from_micros(100 * STRETCH);

/// How long the event loop may stand still. While a guest runs it, our thread checks on it this often. Nobody derived
/// it: it is short compared with every interval of the protocol, and two thousand checks a second use about one percent
/// of a processor.
const PATIENCE: Duration = Duration::from_micros(500 * STRETCH);

/// After a guest was too slow, threads must first wait again in time this often before one gets the event loop. The
/// number doubles each time, as long as guests keep the loop for fewer than RUN messages in a row. Not derived:
/// about one message in a thousand then has to wait for PATIENCE.
const CAUTION: u64 = 32;
const CAUTION_MAX: u64 = 1024;
const RUN: u64 = 256;

/// A guest gives the loop up after this many rounds without its own input, because the input is then for another
/// thread. Not derived.
const ROUNDS_MAX: u32 = 64;

pub(crate) struct Handoff<N> {
    state: Mutex<State<N>>,
    /// Wakes our own thread while it stands by.
    ours: Condvar,
    pub(super) asleep: Asleep<N>,
}

/// What a thread waits for, so that only the right one is woken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Awaited {
    /// Items in the inbox of the node at this address.
    Items(usize),
    /// The reply to a request of this thread.
    Answer(spawn::Id),
    /// A notification from the notifier at this address.
    Notification(usize),
    /// Callbacks to run.
    Callbacks,
}

struct State<N> {
    holder: Holder<N>,
    /// What the thread waits for that has asked for the event loop.
    asked: Option<Awaited>,
    /// It has arrived.
    called: bool,
    /// How often threads must still wait again in time before a guest gets the loop, and how often they had to after
    /// the last slow guest.
    caution: u64,
    caution_before: u64,
    /// Our own thread must take the loop at once.
    hurry: bool,
    /// Our own thread stands by without checking from time to time.
    asleep: bool,
    /// How often guests have given the loop back, now and when our own thread gave it away last.
    given_back: u64,
    given_back_before: u64,
}

enum Holder<N> {
    Ours,
    Guest(spawn::Id, Awaited),
    Free {
        driver: Box<Driver<N>>,
        since: Instant,
        /// The thread that has given it away.
        by: spawn::Id,
    },
    /// The driver has ended.
    Over,
}

thread_local! {
    /// When this thread last stopped waiting, and at which runtime.
    static LEFT: Cell<Option<(usize, Instant)>> = const { Cell::new(None) };
    static IS_GUEST: Cell<bool> = const { Cell::new(false) };
}

/// Whether this thread is in a round of some event loop, as a guest.
pub(crate) fn is_guest() -> bool {
    IS_GUEST.get()
}

impl<N: Driven> Handoff<N> {
    /// At first our own thread has the event loop.
    pub(crate) fn new() -> Handoff<N> {
        let state = State {
            holder: Holder::Ours,
            asked: None,
            called: false,
            caution: 0,
            caution_before: CAUTION / 2,
            hurry: false,
            asleep: false,
            given_back: 0,
            given_back_before: 0,
        };
        Handoff { state: Mutex::new(state), ours: Condvar::new(), asleep: Asleep::new() }
    }

    // --- our own thread ---

    /// To be called after each round of our own thread. If another thread will take the event loop soon, it gives it
    /// away, and stands by until it is back. Returns `None` if the driver has ended at a guest.
    pub(crate) fn pass_round(&self, driver: Box<Driver<N>>) -> Option<Box<Driver<N>>> {
        let mut state = self.state.lock();
        if !std::mem::take(&mut state.called) || driver.is_flooded() || driver.is_ending() {
            return Some(driver);
        }
        state.holder = Holder::Free { driver, since: Instant::now(), by: spawn::current() };
        state.asked = None;
        state.given_back_before = state.given_back;
        self.stand_by(state)
    }

    fn stand_by(&self, mut state: MutexGuard<'_, State<N>>) -> Option<Box<Driver<N>>> {
        let mut seen = state.given_back;
        loop {
            let now = Instant::now();
            let until = match &state.holder {
                Holder::Over => return None,
                Holder::Free { since, .. } if state.hurry || *since + PATIENCE <= now => {
                    if !std::mem::take(&mut state.hurry) {
                        state.beware();
                    }
                    return state.take(Holder::Ours);
                }
                Holder::Free { since, .. } => *since + PATIENCE,
                Holder::Guest(..) | Holder::Ours if state.given_back != seen => now + PATIENCE,
                Holder::Guest(..) | Holder::Ours => {
                    state.asleep = true;
                    self.ours.wait(&mut state);
                    state.asleep = false;
                    continue;
                }
            };
            seen = state.given_back;
            let _ = self.ours.wait_until(&mut state, until);
        }
    }

    // --- waiting threads ---

    /// Waits until `look` finds something. Meanwhile this thread runs the event loop if that is faster, and otherwise
    /// it calls `sleep`, which must allow signals while it blocks. The argument of `look` says whether a signal handler
    /// has run on this thread. A thread that makes something available must do so through [`Handoff::call`].
    pub(crate) fn attend<T>(
        &self,
        awaited: Awaited,
        deadline: Option<Instant>,
        mut look: impl FnMut(bool) -> Option<T>,
        sleep: impl FnOnce() -> T,
    ) -> Result<T> {
        let mut deferred = recent_writes::protect();
        if let Some(found) = look(false) {
            self.pass_by(awaited);
            return Ok(found);
        }
        // The visit lasts until the end of the sleep.
        let mut visit = self.visit(awaited);
        let found = visit.drive(deadline, &mut deferred, &mut look)?;
        Ok(found.unwrap_or_else(sleep))
    }

    /// This thread need not wait, because its input is there. On a single core that is usual: the receiver of its
    /// packet preempts it, and then our thread reads the answer. So it asks for the event loop like a thread that
    /// waits.
    fn pass_by(&self, awaited: Awaited) {
        if self.was_here_just_now() {
            self.state.lock().ask(awaited);
        }
        LEFT.set(Some((self.address(), Instant::now())));
    }

    /// This thread begins to wait, and may get the event loop.
    fn visit(&self, awaited: Awaited) -> Visit<'_, N> {
        let (own, is_soon) = (spawn::current(), self.was_here_just_now());
        let mut state = self.state.lock();
        let mut driver = None;
        match state.holder {
            Holder::Free { .. } if is_soon && !state.hurry => driver = state.take(Holder::Guest(own, awaited)),
            // This thread had the loop, and comes back too late.
            Holder::Free { by, .. } if !is_soon && by == own => {
                state.beware();
                self.hurry(&mut state);
            }
            Holder::Ours if is_soon => state.ask(awaited),
            Holder::Free { .. } | Holder::Ours | Holder::Guest(..) | Holder::Over => {}
        }
        Visit { handoff: self, driver }
    }

    fn was_here_just_now(&self) -> bool {
        LEFT.get().is_some_and(|(handoff, at)| handoff == self.address() && at.elapsed() < SOON)
    }

    fn address(&self) -> usize {
        &raw const *self as usize
    }

    fn give_back(&self, driver: Box<Driver<N>>, is_final: bool) {
        let mut state = self.state.lock();
        let is_urgent = is_final || driver.is_flooded() || driver.is_ending();
        state.holder = Holder::Free { driver, since: Instant::now(), by: spawn::current() };
        state.given_back += 1;
        if is_urgent {
            // After a flood another one is likely.
            state.caution = CAUTION;
            self.hurry(&mut state);
        } else if state.asleep {
            self.ours.notify_one();
        }
    }

    /// For a signal handler that has interrupted a guest's poll, and may never return to it. It does not allocate.
    pub(crate) fn evict_this_thread(&self, deadline: Instant) {
        if let Some(driver) = self.asleep.take_own(deadline) {
            self.give_back(driver, true);
        }
    }

    /// Our own thread takes the loop as soon as it can.
    fn hurry(&self, state: &mut State<N>) {
        state.hurry = true;
        self.ours.notify_one();
    }

    /// The driver has ended at a guest.
    fn end(&self) {
        let mut state = self.state.lock();
        state.holder = Holder::Over;
        self.ours.notify_one();
    }

    /// Reports that the awaited input has arrived. `wake` wakes its thread. Returns true if a guest on another thread
    /// waits for it while it runs the event loop, and must check now.
    pub(crate) fn call(&self, awaited: Awaited, wake: impl FnOnce()) -> bool {
        // The thread may handle its input and sleep again before `wake` returns. Then it must not get the loop, because
        // nobody would run it. So the call is noted first, and the thread takes it back when it asks again.
        self.state.lock().note_call(awaited);
        wake();
        matches!(self.state.lock().holder, Holder::Guest(thread, what) if what == awaited && thread != spawn::current())
    }

    /// Calls `f` with the driver if no thread has the event loop. False otherwise. `f` must not panic. It runs without
    /// the lock, because a log line about a broken link calls its reader.
    pub(crate) fn while_free(&self, f: impl FnOnce(&mut Driver<N>) -> bool) -> bool {
        let mut state = self.state.lock();
        let Holder::Free { since, by, .. } = state.holder else { return false };
        let own = spawn::current();
        let mut driver = state.take(Holder::Guest(own, Awaited::Answer(own))).expect("it was free");
        drop(state);
        let result = f(&mut driver);
        let mut state = self.state.lock();
        // No round has run, so the loop has stood still since the same time.
        state.holder = Holder::Free { driver, since, by };
        if state.asleep || state.hurry {
            self.ours.notify_one();
        }
        result
    }

    /// Whether a guest on another thread runs the event loop.
    pub(crate) fn has_guest(&self) -> bool {
        matches!(self.state.lock().holder, Holder::Guest(thread, _) if thread != spawn::current())
    }
}

/// A thread that waits. Dropping it ends the wait.
struct Visit<'a, N: Driven> {
    handoff: &'a Handoff<N>,
    /// This thread runs the event loop.
    driver: Option<Box<Driver<N>>>,
}

impl<N: Driven> Visit<'_, N> {
    /// If this thread has the event loop, it runs it until `look` finds something or the deadline has come. Returns
    /// `None` if nothing was found. The argument of `look` says whether a signal handler has run on this thread since
    /// the last call. `E_FORKED`: this is a forked child now.
    fn drive<T>(
        &mut self,
        deadline: Option<Instant>,
        deferred: &mut Option<Deferred>,
        mut look: impl FnMut(bool) -> Option<T>,
    ) -> Result<Option<T>> {
        let (mut has_signal, mut rounds) = (false, 0);
        while let Some(driver) = self.driver.take() {
            let found = look(has_signal);
            let left = deadline.map(|at| at.saturating_duration_since(Instant::now()));
            if found.is_some() || left.is_some_and(|left| left.is_zero()) || driver.is_ending() || rounds == ROUNDS_MAX
            {
                self.handoff.give_back(driver, rounds == ROUNDS_MAX);
                return Ok(found);
            }
            rounds += 1;
            // Another thread may write during the poll.
            let protect = || *deferred = deferred.take().or_else(recent_writes::protect);
            IS_GUEST.set(true);
            let round = self.handoff.asleep.round(driver, left, protect);
            IS_GUEST.set(false);
            match round {
                Round::Done(driver) => {
                    has_signal = driver.has_signal();
                    self.driver = Some(driver);
                }
                Round::Failed => self.handoff.end(),
                Round::Forked => return Err(forked()),
                Round::Evicted => return Ok(look(true)),
            }
        }
        Ok(None)
    }
}

impl<N: Driven> Drop for Visit<'_, N> {
    fn drop(&mut self) {
        LEFT.set(Some((self.handoff.address(), Instant::now())));
    }
}

impl<N> State<N> {
    /// A thread waits in a loop, and would run the event loop.
    fn ask(&mut self, awaited: Awaited) {
        match self.holder {
            Holder::Ours if self.caution > 0 => self.caution -= 1,
            Holder::Ours => (self.asked, self.called) = (Some(awaited), false),
            Holder::Free { .. } | Holder::Guest(..) | Holder::Over => {}
        }
    }

    fn note_call(&mut self, awaited: Awaited) {
        self.called |= self.asked == Some(awaited);
    }

    /// A guest did not come back in time.
    fn beware(&mut self) {
        let run = self.given_back - self.given_back_before;
        let caution = if run < RUN { 2 * self.caution_before } else { self.caution_before / 2 };
        self.caution_before = caution.clamp(CAUTION, CAUTION_MAX);
        self.caution = self.caution_before;
    }

    fn take(&mut self, holder: Holder<N>) -> Option<Box<Driver<N>>> {
        match std::mem::replace(&mut self.holder, holder) {
            Holder::Free { driver, .. } => Some(driver),
            Holder::Ours | Holder::Guest(..) | Holder::Over => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;

    use super::*;
    use crate::net::threads::Command;
    use crate::runtime::{Claim, Node, NodeState, Runtime, Wait};
    use bruit_proto::config::Config;
    use bruit_proto::engine::Sending;
    use bruit_proto::error::Code;
    use bruit_proto::view::EventKind;

    const LONG: Wait = Wait::For(Duration::from_secs(60));

    fn node(name: &str, mode: &str, seed: Option<&Node>, runtime: Option<Runtime>) -> Node {
        node_with(name, mode, seed, runtime, &[])
    }

    fn node_with(
        name: &str,
        mode: &str,
        seed: Option<&Node>,
        runtime: Option<Runtime>,
        options: &[(&str, &str)],
    ) -> Node {
        let mut config = Config::new();
        let quick = [("probe_interval", "200ms"), ("probe_timeout", "80ms"), ("probe_indirect_timeout", "80ms")];
        let settings = [("name", name), ("bind", "127.0.0.1:0"), ("profile", "local"), ("dispatch", mode)];
        for (key, value) in settings.into_iter().chain(quick).chain(options.iter().copied()) {
            config.set(key, value).unwrap();
        }
        config.keys = vec![[7; 32]];
        config.seeds.extend(seed.map(|seed| seed.address().unwrap().to_string()));
        let node = Node::new(&config, runtime).unwrap();
        node.start().unwrap();
        node.on_message("echo", Box::new(|m| _ = m.reply(m.data()))).unwrap();
        node
    }

    /// The nodes "a", which sends requests, and "b", whose application waits for them on a thread of its own.
    fn pair() -> [Node; 2] {
        let a = node("a", "thread", None, None);
        let b = node("b", "manual", Some(&a), None);
        meet(&a, 2);
        [a, b]
    }

    fn meet(node: &Node, count: usize) {
        let joins = node.queue(EventKind::Join.bit(), 10).unwrap();
        while node.members().unwrap().members.len() < count {
            assert!(joins.wait(LONG), "they find each other");
            while joins.try_next().is_some() {}
        }
    }

    /// Waits and dispatches until the node is woken or stopped. Returns the result of the last wait.
    fn serve(node: &Node) -> Result<bool> {
        loop {
            match node.wait(Wait::Forever) {
                Ok(true) => node.dispatch(0).map(drop)?,
                last => return last,
            }
        }
    }

    /// Ends [`serve`]. The wakeup is repeated, because a dispatch that begins after it consumes it.
    fn interrupt(node: &Node, server: thread::ScopedJoinHandle<'_, Result<bool>>) -> Result<bool> {
        while !server.is_finished() {
            node.wakeup().unwrap();
            thread::yield_now();
        }
        server.join().unwrap()
    }

    fn has_guest(node: &Node) -> bool {
        node.threads().is_some_and(|threads| threads.handoff.has_guest())
    }

    fn given_back(node: &Node) -> u64 {
        node.threads().map_or(0, |threads| threads.handoff.state.lock().given_back)
    }

    /// Sends requests until the thread that serves them runs the event loop.
    fn request_until_it_has_the_loop(a: &Node, b: &Node) {
        while !has_guest(b) {
            assert_eq!(a.request(b.name().as_str(), "echo", b"?", LONG).unwrap().data(), b"?");
            // The reply may have preempted that thread before it could wait again.
            thread::yield_now();
        }
    }

    #[test]
    fn a_thread_that_waits_again_at_once_gets_the_loop_and_a_wakeup_ends_its_wait() {
        let [a, b] = pair();
        thread::scope(|scope| {
            let server = scope.spawn(|| serve(&b));
            request_until_it_has_the_loop(&a, &b);
            assert_eq!(interrupt(&b, server), Ok(false));
        });
        // No thread waits any more, and the node still works.
        let receipts = a.queue(EventKind::Receipt.bit(), 10).unwrap();
        a.send("b", "nobody", b"", Sending::Receipt, Wait::Now).unwrap();
        assert!(receipts.wait(LONG));
    }

    /// A link that breaks during such a write logs that, and a log line calls its reader.
    #[test]
    fn a_thread_that_uses_the_free_driver_may_call_waiting_threads() {
        let [a, b] = pair();
        let threads = b.threads().unwrap();
        thread::scope(|scope| {
            let server = scope.spawn(|| {
                while !threads.handoff.while_free(|_| !threads.handoff.call(Awaited::Callbacks, || ())) {
                    b.wait(LONG).unwrap();
                    b.dispatch(0).unwrap();
                }
            });
            while !server.is_finished() {
                // The last request gets no answer.
                let _ = a.request("b", "echo", b"?", Wait::For(Duration::from_millis(200)));
            }
        });
    }

    /// On one core a woken thread often runs at once. The loop used to be given to it afterwards, and stood still for
    /// PATIENCE.
    #[test]
    fn a_thread_that_sleeps_again_before_its_call_has_ended_does_not_get_the_loop() {
        let handoff = Handoff::<crate::node::Shared>::new();
        let ask = || handoff.state.lock().ask(Awaited::Callbacks);
        ask();
        handoff.call(Awaited::Callbacks, ask);
        assert!(!handoff.state.lock().called);
        handoff.call(Awaited::Callbacks, || ());
        assert!(handoff.state.lock().called);
    }

    #[test]
    fn timers_fire_while_a_guest_has_the_loop() {
        let [a, b] = pair();
        thread::scope(|scope| {
            let server = scope.spawn(|| serve(&b));
            loop {
                request_until_it_has_the_loop(&a, &b);
                let (hands, acks) = (given_back(&b), b.stat("acks").unwrap());
                while given_back(&b) == hands && b.stat("acks").unwrap() < acks + 3 {
                    thread::yield_now();
                }
                if has_guest(&b) && given_back(&b) == hands {
                    break;
                }
            }
            assert_eq!(interrupt(&b, server), Ok(false));
        });
    }

    #[test]
    fn during_a_slow_handler_our_own_thread_has_the_loop() {
        let [a, b] = pair();
        let receipts = a.queue(EventKind::Receipt.bit(), 10).unwrap();
        let (tell, told) = mpsc::channel::<()>();
        let (enter, entered) = mpsc::channel();
        b.on_message(
            "slow",
            Box::new(move |_| {
                enter.send(()).unwrap();
                let _ = told.recv();
            }),
        )
        .unwrap();
        thread::scope(|scope| {
            let server = scope.spawn(|| serve(&b));
            request_until_it_has_the_loop(&a, &b);
            a.send("b", "slow", b"", Sending::BestEffort, LONG).unwrap();
            entered.recv().unwrap();
            a.send("b", "echo", b"", Sending::Receipt, LONG).unwrap();
            assert!(receipts.wait(LONG), "it is received all the same");
            assert!(!has_guest(&b));
            let acks = b.stat("acks").unwrap();
            while b.stat("acks").unwrap() < acks + 3 {
                thread::yield_now();
            }
            drop(tell);
            // A guest can get the loop again.
            request_until_it_has_the_loop(&a, &b);
            assert_eq!(b.stop(Wait::Forever), Ok(()));
            assert_eq!(server.join().unwrap().unwrap_err().code, Code::State);
        });
    }

    #[test]
    fn a_node_can_be_stopped_while_a_guest_has_the_loop() {
        let [a, b] = pair();
        thread::scope(|scope| {
            let server = scope.spawn(|| serve(&b));
            request_until_it_has_the_loop(&a, &b);
            assert_eq!(b.stop(Wait::Forever), Ok(()));
            assert_eq!(server.join().unwrap().unwrap_err().code, Code::State);
        });
        assert_eq!(b.state(), NodeState::Stopped);
    }

    #[test]
    fn a_thread_that_waits_for_a_reply_gets_the_loop_and_a_stop_ends_its_wait() {
        let [a, b] = pair();
        let (enter, entered) = mpsc::channel();
        let (tell, told) = mpsc::channel::<()>();
        b.on_message(
            "never",
            Box::new(move |_| {
                enter.send(()).unwrap();
                let _ = told.recv();
            }),
        )
        .unwrap();
        thread::scope(|scope| {
            scope.spawn(|| serve(&b));
            let asker = scope.spawn(|| {
                while given_back(&a) == 0 {
                    a.request("b", "echo", b"", LONG)?;
                }
                a.request("b", "never", b"", Wait::Forever)
            });
            entered.recv().unwrap();
            assert_eq!(a.stop(Wait::Forever), Ok(()));
            assert_eq!(asker.join().unwrap().unwrap_err().code, Code::Canceled);
            drop(tell);
            b.release();
        });
    }

    #[test]
    fn a_thread_that_waits_for_a_lock_gets_the_loop_and_a_cancel_ends_its_wait() {
        let voter = node_with("a", "thread", None, None, &[("quorum", "a"), ("quorum_lease", "2s")]);
        let client = node_with("b", "manual", Some(&voter), None, &[("quorum", "a")]);
        let keys = client.agreed("locks").unwrap();
        let _held = voter.agreed("locks").unwrap().lock(b"held", LONG).unwrap();
        let claim = keys.claim(b"held", Claim { waits: true, ..Claim::default() }).unwrap();
        let (enter, entered) = mpsc::channel();
        thread::scope(|scope| {
            let waiter = scope.spawn(|| {
                while given_back(&client) == 0 {
                    keys.lock(b"free", LONG)?.release(LONG)?;
                }
                enter.send(()).unwrap();
                claim.wait(Wait::Forever)
            });
            entered.recv_timeout(Duration::from_secs(60)).unwrap();
            claim.cancel().unwrap();
            assert_eq!(waiter.join().unwrap().unwrap_err().code, Code::Canceled);
        });
    }

    #[test]
    fn the_thread_for_callbacks_can_get_the_loop() {
        let a = node("a", "thread", None, None);
        let b = node("b", "thread", Some(&a), None);
        meet(&a, 2);
        request_until_it_has_the_loop(&a, &b);
        assert_eq!(b.stop(Wait::Forever), Ok(()));
    }

    #[test]
    fn all_waiting_threads_are_woken() {
        let runtime = Runtime::new().unwrap();
        let a = node("a", "thread", None, None);
        let [b, c] = ["b", "c"].map(|name| node(name, "manual", Some(&a), Some(runtime.clone())));
        meet(&a, 3);
        thread::scope(|scope| {
            let servers = [&b, &c].map(|node| scope.spawn(|| serve(node)));
            for i in 0..200 {
                let name = if i % 3 == 0 { "b" } else { "c" };
                assert_eq!(a.request(name, "echo", b"?", LONG).unwrap().data(), b"?");
            }
            b.release();
            // The thread that is left alone may run the event loop.
            request_until_it_has_the_loop(&a, &c);
            c.release();
            for server in servers {
                assert_eq!(server.join().unwrap().unwrap_err().code, Code::State);
            }
        });
    }

    #[test]
    fn a_panic_at_a_guest_fails_the_node_and_ends_our_thread() {
        let [a, b] = pair();
        thread::scope(|scope| {
            let server = scope.spawn(|| serve(&b));
            request_until_it_has_the_loop(&a, &b);
            b.threads().unwrap().command(Command::Panic);
            assert_eq!(server.join().unwrap().unwrap_err().code, Code::Failed);
        });
        assert_eq!(b.state(), NodeState::Failed);
        assert_eq!(b.stop(Wait::Forever), Ok(()));
    }
}
