//! Completion forms of the calls that wait for the disk: opening and closing data, and starting, leaving and stopping a node.

use std::ffi::{c_char, c_int, c_void};
use std::ptr;
use std::sync::{Arc, Mutex, PoisonError};

use bruit_core::error::{Code, Error, Result};
use bruit_core::runtime::{Done, DoneFn, FinishStop};

use crate::callback::{User, bruit_free_fn};
use crate::completion::{bruit_done_fn, completion_of, register, run};
use crate::config::bruit_config;
use crate::convert::{function, nonzero_wait, text};
use crate::data::{Opening, Shared, bruit_data, close, new_handle, shared_of};
use crate::error::{BRUIT_OK, Running, guard, remember};
use crate::node::{bruit_node, handle_of, node_of};
use crate::sized_structs::filled;
use crate::store::{bruit_store, custom_store};

/// Like bruit_done_fn, for an opened collection. `data` is NULL after an error; otherwise you own it.
pub type bruit_open_fn = Option<unsafe extern "C" fn(status: c_int, data: *mut bruit_data, user: *mut c_void)>;

/// Like bruit_data_open(), without blocking. A node runs its non-blocking opens, closes and leaves in call order.
///
/// \return as described at bruit_done_fn.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_open_async(
    node: *mut bruit_node,
    kind: u32,
    name: *const c_char,
    config: *const bruit_config,
    callback: bruit_open_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        // SAFETY: NULL or a string, as the caller promises.
        let opening = Opening::new(node_of(node)?, kind, unsafe { text("name", name) }?, config)?;
        open_later(opening, callback, user, free_fn)
    })
}

/// Like bruit_data_open_in(), without blocking. Once this call has returned BRUIT_OK, bruit frees the store's `user`,
/// also if the log does not open.
///
/// \return as described at bruit_done_fn.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_open_in_async(
    node: *mut bruit_node,
    kind: u32,
    name: *const c_char,
    config: *const bruit_config,
    store: *const bruit_store,
    callback: bruit_open_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or a string, and NULL or valid, as the caller promises.
        let (name, store) = unsafe { (text("name", name)?, filled("store", store)?) };
        custom_store(kind, store, |store| {
            open_later(Opening::new(node, kind, name, config)?.in_store(store), callback, user, free_fn)
        })
    })
}

/// Like bruit_data_close(), without blocking. It first stores the events of earlier bruit_data_write_async() calls.
///
/// Until the callback runs, the handle's subscriptions may still be called, and may use it. It is closed whatever the
/// callback's `status`. If this call returns BRUIT_E_STATE because the node has stopped, use bruit_data_close().
///
/// \return as described at bruit_done_fn.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_data_close_async(
    data: *mut bruit_data,
    callback: bruit_done_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    /// Closes the handle even if no thread can be started for that.
    struct Closing(Option<usize>);

    impl Closing {
        fn finish(&mut self) -> Result<u64> {
            self.0.take().map_or(Ok(()), close).map(|()| 0)
        }
    }

    impl Drop for Closing {
        fn drop(&mut self) {
            // The callback gets the earlier error.
            let _ = self.finish();
        }
    }

    guard(|| {
        let shared = shared_of(data)?;
        let completion = register(callback, user, free_fn, |done| completion_of(&shared, Done::of_ending(done)))?;
        let mut closing = Closing(Some(data.addr()));
        let closed = completion.offloader().run(move || closing.finish());
        run(completion, closed)
    })
}

/// Like bruit_node_leave(), without blocking. The timeout begins once earlier non-blocking opens and closes have ended.
///
/// \return as described at bruit_done_fn.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_leave_async(
    node: *mut bruit_node,
    timeout_ms: c_int,
    callback: bruit_done_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        let (node, wait) = (node_of(node)?, nonzero_wait(timeout_ms)?);
        let completion = register(callback, user, free_fn, |done| node.completion(Done::of_ending(done)))?;
        let left = completion.offloader().run(move || node.leave(wait).map(|()| 0));
        run(completion, left)
    })
}

/// Like bruit_node_start(), which reads and syncs "data_dir" and resolves host names, without blocking.
///
/// A node that is not running dispatches nothing, so the callback runs on a thread of its own, also with "dispatch" =
/// "manual". It may make any call. On other threads, bruit_node_free() and a stop with a timeout wait for it.
///
/// \return BRUIT_OK, after which the callback runs exactly once, or BRUIT_E_IO if no thread can be started.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_start_async(
    node: *mut bruit_node,
    callback: bruit_done_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        let handle = handle_of(node)?;
        register(callback, user, free_fn, |done| handle.own_threads.clone().run(done, move || handle.start()))
    })
}

/// Like bruit_node_stop(), without blocking, and safe in callbacks. Pending completion callbacks end at once, and no other
/// callback starts. A running node keeps replicating until another replica has its in-memory writes, for up to 200 ms.
///
/// The callback runs as for bruit_node_start_async(). Whatever its `status`, the node has stopped, its port is free, and bruit_node_free()
/// no longer blocks. BRUIT_E_TIMEOUT means that in-memory writes are unconfirmed and may be lost; a node that has neither
/// seeds nor other members reports BRUIT_OK.
///
/// \return as for bruit_node_start_async().
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_stop_async(
    node: *mut bruit_node,
    callback: bruit_done_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        let (handle, (begin, begun)) = (handle_of(node)?, std::sync::mpsc::channel::<Result<FinishStop>>());
        let finish = move || {
            begun
                .recv()
                .map_or_else(|_| Err(Error::new(Code::Panic, "bug in bruit: the stop panicked")), |rest| rest?())
        };
        register(callback, user, free_fn, |done| handle.own_threads.clone().run(done, finish))?;
        // The pending completion callbacks run here, where a manual node expects them.
        let _ = begin.send(handle.node.begin_stop());
        Ok(BRUIT_OK)
    })
}

fn open_later(opening: Opening, callback: bruit_open_fn, user: *mut c_void, free_fn: bruit_free_fn) -> Result<c_int> {
    let (callback, opened) = (function(callback)?, Arc::new(Mutex::new(None::<Shared>)));
    let taken = opened.clone();
    let completion = User::offer(user, free_fn, |user| {
        let done: DoneFn = Box::new(move |outcome| {
            let shared =
                || taken.lock().unwrap_or_else(PoisonError::into_inner).take().expect("the task has succeeded");
            let (status, data) = match outcome.and_then(|_| new_handle(shared())).inspect_err(remember) {
                Ok(data) => (BRUIT_OK, data),
                Err(error) => (error.code as c_int, ptr::null_mut()),
            };
            let _theirs = Running::a_callback();
            // SAFETY: the caller vouches for the callback and its data, which lives as long as `user`.
            unsafe { callback(status, data, user.data()) };
        });
        opening.node.completion(done)
    })?;
    let begun = completion.offloader().run(move || opening.begin());
    run(completion, async move {
        let shared = begun.await?;
        shared.first_sync_task().await?;
        *opened.lock().unwrap_or_else(PoisonError::into_inner) = Some(shared);
        Ok(0)
    })
}
