//! Jobs that one member of the cluster completes once.

use std::ffi::{c_int, c_void};

use bruit_core::error::{Code, Error};

use crate::convert::{bytes_or_text, function, wait};
use crate::data::{bruit_data, shared_of};
use crate::error::{Running, guard};

/// A job for bruit_data_run_once(). It gets the lock's fencing token, and returns BRUIT_OK if it has succeeded.
pub type bruit_once_fn = Option<unsafe extern "C" fn(fence: u64, user: *mut c_void) -> c_int>;

/// Runs a job on this thread under the lock `key`, unless a member has completed it.
///
/// Success gives the key a value; delete it to run the job again. If the job fails, or its member dies or loses the
/// lock, the next caller runs it, so make its effects idempotent or guard them with the fencing token.
///
/// \param data a BRUIT_DATA_AGREED collection.
/// \param key_len the length of `key` in bytes, or BRUIT_TEXT.
/// \param timeout_ms how long to wait for the lock, as for bruit_data_claim(). Stopping the node ends the wait.
/// \param callback required.
/// \return 1 if the job has run here, 0 if it was already done, BRUIT_E_CANCELED if it failed, or an error of
///         bruit_data_claim(). BRUIT_E_LOST, BRUIT_E_TIMEOUT and BRUIT_E_NO_QUORUM can also follow the job, whose
///         completion may then be unrecorded.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_data_run_once(
    data: *mut bruit_data,
    key: *const c_void,
    key_len: usize,
    timeout_ms: c_int,
    callback: bruit_once_fn,
    user: *mut c_void,
) -> c_int {
    guard(|| {
        let shared = shared_of(data)?;
        // SAFETY: NULL, or that many bytes, or a string, as the caller promises.
        let (key, callback) = (unsafe { bytes_or_text("key", key, key_len) }?, function(callback)?);
        let ran = shared.agreed()?.delayed_keys()?.run_once(key, wait(timeout_ms)?, |lock| {
            let (fence, _theirs) = (lock.check()?, Running::a_callback());
            // SAFETY: the caller vouches for the callback and its data.
            match unsafe { callback(fence, user) } {
                0 => Ok(()),
                code => {
                    Err(Error::new(Code::Canceled, format!("the job returned {code}; the next caller runs it again")))
                }
            }
        })?;
        Ok(ran.is_some().into())
    })
}
