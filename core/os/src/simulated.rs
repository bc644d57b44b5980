//! Runs the runtime's own code inside a simulation.
//!
//! While a thread has [entered](enter) a simulated [`Process`], this crate's clocks, random bytes, new threads and
//! waits belong to that process. Its threads are real, but the simulator lets only one run at a time, so equal seeds
//! give equal runs. A program that never simulates pays one relaxed load for each such call.

use std::cell::RefCell;
use std::marker::PhantomData;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::*};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::Waker;
use std::time::{Duration, Instant as Clock};

use bruit_base::message::Delivery;
use bruit_base::outbox::Outbox;
use bruit_base::storage::files::Files;
use bruit_base::time::{Instant, Now};

/// The code of a thread.
pub type Body = Box<dyn FnOnce() + Send>;

/// One run of a simulated node. The simulator implements it, in place of the operating system and the I/O driver.
pub trait Process: Send + Sync {
    fn now(&self) -> Now;

    fn fill_random(&self, bytes: &mut [u8]);

    /// Wraps the code of a new thread, so that it runs only when the simulator schedules it.
    fn adopt(&self, body: Body) -> Body;

    /// Passes a waker to `register`, and blocks until that is woken or the time has come.
    fn suspend(&self, until: Option<Instant>, register: &mut dyn FnMut(Waker));

    fn is_paused(&self) -> bool;

    /// The engine delivers these messages, whether or not the application subscribes to them.
    fn on_messages(&self, messages: &[Delivery]);

    /// Takes the packets of a turn, and records its events.
    fn on_output(&self, out: &mut Outbox);

    /// The engine's deadline may have moved, or the node has left work to its driver.
    fn poke(&self);

    /// The voter has something to store.
    fn flush_voter(&self);

    /// The files whose names begin with `prefix`, or `None` if the machine has no disk.
    fn directory(&self, prefix: &str) -> Option<Arc<dyn Files>>;
}

/// Ends an [`enter`] when it is dropped. Guards may be dropped in any order, but only by their own thread.
#[must_use]
pub struct Entered(usize, PhantomData<MutexGuard<'static, ()>>);

/// Set for good by the first simulation. Until then no thread touches `ENTERED`, whose first use allocates.
static IS_USED: AtomicBool = AtomicBool::new(false);

/// The suspended threads, by the address of what they wait for.
static PARKED: Mutex<Vec<(usize, Waker)>> = Mutex::new(Vec::new());

type Context = Option<Arc<dyn Process>>;

thread_local! {
    /// What each live guard has entered, with the latest last.
    static ENTERED: RefCell<Vec<(usize, Context)>> = const { RefCell::new(Vec::new()) };
}

/// Makes this thread act for a simulated process, or with `None` for the real one.
#[inline]
pub fn enter(process: Option<&Arc<dyn Process>>) -> Entered {
    #[cold]
    fn push(process: Context) -> usize {
        static NEXT: AtomicUsize = AtomicUsize::new(1);
        IS_USED.store(true, Relaxed);
        let id = NEXT.fetch_add(1, Relaxed);
        ENTERED.try_with(|all| all.borrow_mut().push((id, process))).map_or(0, |()| id)
    }
    Entered(if process.is_some() || is_active() { push(process.cloned()) } else { 0 }, PhantomData)
}

/// The simulated process for which this thread acts.
#[inline]
pub fn current() -> Option<Arc<dyn Process>> {
    #[cold]
    fn last() -> Context {
        ENTERED.try_with(|all| all.borrow().last()?.1.clone()).ok().flatten()
    }
    if IS_USED.load(Relaxed) { last() } else { None }
}

#[inline]
pub fn is_active() -> bool {
    current().is_some()
}

impl Drop for Entered {
    #[inline]
    fn drop(&mut self) {
        #[cold]
        fn remove(id: usize) {
            // The process is dropped after the borrow has ended.
            let _ = ENTERED.try_with(|all| all.borrow_mut().extract_if(.., |(own, _)| *own == id).next());
        }
        if self.0 != 0 {
            remove(self.0);
        }
    }
}

/// The `std` instant that stands for a virtual one.
pub(crate) fn to_std(at: Instant) -> Clock {
    static ORIGIN: OnceLock<Clock> = OnceLock::new();
    *ORIGIN.get_or_init(Clock::now) + Duration::from_nanos(at.as_nanos())
}

/// Suspends this thread until [`unpark`] is called for `address`, or until the deadline. Returns false in the latter
/// case.
#[cold]
pub(crate) fn park(process: &dyn Process, address: usize, deadline: Option<Clock>) -> bool {
    let until = deadline.map(|at| Instant::ZERO + at.saturating_duration_since(to_std(Instant::ZERO)));
    let mut own = Waker::noop().clone();
    process.suspend(until, &mut |waker| {
        parked().push((address, waker.clone()));
        own = waker;
    });
    parked().extract_if(.., |(_, waker)| waker.data() == own.data()).count() == 0
}

/// Wakes the threads that wait for `address`. Any thread may call it.
#[cold]
pub(crate) fn unpark(address: usize) {
    parked().extract_if(.., |(awaited, _)| *awaited == address).for_each(|(_, waker)| waker.wake());
}

fn parked() -> MutexGuard<'static, Vec<(usize, Waker)>> {
    PARKED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Lets `time` pass for this thread, and returns true, if it acts for a simulated process.
#[cold]
pub fn sleep(time: Duration) -> bool {
    current().inspect(|process| process.suspend(Some(process.now().mono + time), &mut drop)).is_some()
}
