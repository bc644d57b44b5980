//! Keeps exit handlers and static destructors from hanging.
//!
//! `exit` runs them on its caller's thread. In a signal handler, a custom store or a compressor, that thread may hold locks that it
//! never releases: bruit's, or the allocator's. Calls that tear something down then run on another thread, which is abandoned if it
//! does not finish. The caller does not allocate.

use std::cell::Cell;
use std::ffi::{CStr, c_int};
use std::mem::replace;
use std::time::{Duration, Instant};

use bruit_core::error::Result;
use bruit_core::runtime::summon_standby;
use bruit_os::allocator::Leaking;
use bruit_os::lock::{Condvar, Mutex};
use bruit_os::standby;

use crate::error::{BRUIT_E_DEADLOCK, FixedError, Place, Running, caught, guard};

/// How long such a call may take beyond its own timeout. Chosen: `bruit_node_free` waits up to 4 s for peers and the log callback.
const PATIENCE: Duration = Duration::from_secs(5);

const STUCK: &CStr =
    c"the call cannot finish, because this thread is in a signal handler, a store or a compressor, and holds a \
                       lock; tear down from the main loop instead";

/// The calls that run on other threads. Further ones count as stuck. The number is chosen.
static SLOTS: Mutex<[Slot; 64]> = Mutex::new([const { Slot::Free }; 64]);
static FINISHED: Condvar = Condvar::new();

thread_local! {
    /// [`Place::Stuck`] for a handler that may return: it holds only in handlers.
    static WAS_STUCK: Cell<bool> = const { Cell::new(false) };
}

/// A call that an exit handler is likely to make.
#[derive(Clone, Copy, Default)]
pub struct Teardown {
    pub handle: usize,
    pub timeout_ms: c_int,
    pub subscription: u64,
}

type Body = fn(Teardown) -> Result<()>;

type Outcome = std::result::Result<(), FixedError>;

enum Slot {
    Free,
    Awaited(Teardown, Body),
    Done(Outcome),
    Abandoned(Teardown, Body),
}

impl Teardown {
    pub fn of<T>(handle: *const T) -> Teardown {
        Teardown { handle: handle.addr(), ..Teardown::default() }
    }

    pub fn pointer<T>(self) -> *const T {
        std::ptr::without_provenance(self.handle)
    }

    /// Like [`guard`].
    pub fn run(self, body: Body) -> c_int {
        let place = match Running::place() {
            Place::Outside if standby::is_in_signal_handler() => {
                if WAS_STUCK.get() {
                    Place::Stuck
                } else {
                    Place::Exiting
                }
            }
            place => place,
        };
        if matches!(place, Place::Exiting | Place::Inside | Place::Plugin) && standby::may_be_in_signal_handler() {
            summon_standby();
        }
        let result = match place {
            Place::Outside | Place::Callback => return guard(|| body(self).map(|()| 0)),
            Place::Exiting if !standby::is_held() => return guard(|| body(self).map(|()| 0)),
            Place::Exiting | Place::Inside | Place::Plugin => self.run_on_other_thread(body),
            Place::Stuck => None,
        };
        let Some(result) = result else {
            if Running::place() == Place::Outside {
                WAS_STUCK.set(true)
            } else {
                Running::give_up()
            }
            return FixedError { code: BRUIT_E_DEADLOCK, text: STUCK, errno: 0 }.report();
        };
        result.map_or_else(FixedError::report, |()| 0)
    }

    fn run_on_other_thread(self, body: Body) -> Option<Outcome> {
        let deadline = Instant::now() + PATIENCE + Duration::from_millis(self.timeout_ms.try_into().unwrap_or(0));
        let _leaking = standby::may_be_in_signal_handler().then(Leaking::begin);
        let mut slots = SLOTS.lock_until(deadline)?;
        let index = slots.iter().position(|slot| matches!(slot, Slot::Free))?;
        slots[index] = Slot::Awaited(self, body);
        drop(slots);
        let is_started = standby::spawn((run_slot, index), deadline);
        let mut slots = SLOTS.lock();
        while is_started
            && matches!(slots[index], Slot::Awaited(..))
            && !FINISHED.wait_until(&mut slots, deadline).timed_out()
        {}
        match replace(&mut slots[index], Slot::Free) {
            Slot::Done(result) => return Some(result),
            _ if is_started => slots[index] = Slot::Abandoned(self, body),
            _ => {}
        }
        None
    }
}

/// The allocator may block, so nothing is allocated or freed under the lock.
fn run_slot(index: usize) {
    let (Slot::Awaited(call, body) | Slot::Abandoned(call, body)) = SLOTS.lock()[index] else { return };
    let result = caught(|| body(call)).map_err(FixedError::leak);
    let mut slots = SLOTS.lock();
    if matches!(replace(&mut slots[index], Slot::Free), Slot::Awaited(..)) {
        slots[index] = Slot::Done(result);
        FINISHED.notify_all();
    }
}
