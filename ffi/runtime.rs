//! Runtimes: threads shared by several nodes.

use std::ffi::c_int;
use std::sync::Arc;

use bruit_core::error::Result;
use bruit_core::runtime::Runtime;

use crate::convert::Out;
use crate::error::guard;
use crate::handle::Slab;

/// A handle to threads that nodes can share, so that many nodes in one process need two threads in total instead of
/// two each. It is thread-safe. See bruit_config_set_runtime().
pub struct bruit_runtime;

/// Creates a runtime. Its threads start with its first node.
///
/// \param out receives the runtime. Free it with bruit_runtime_free().
/// \return BRUIT_OK or BRUIT_E_IO.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_runtime_new(out: *mut *mut bruit_runtime) -> c_int {
    guard(|| {
        // SAFETY: NULL or valid, as the caller promises.
        let out = unsafe { Out::new("out", out) }?;
        let token = RUNTIMES.insert(Arc::new(Runtime::new()?))?;
        out.put(std::ptr::without_provenance_mut(token));
        Ok(0)
    })
}

/// Frees the handle without blocking. The threads exit once no node or configuration uses the runtime.
///
/// \return BRUIT_OK or BRUIT_E_HANDLE.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_runtime_free(runtime: *mut bruit_runtime) -> c_int {
    guard(|| RUNTIMES.remove(runtime.addr()).map(|_| 0))
}

static RUNTIMES: Slab<Runtime> = Slab::new(2, "runtime", "bruit_runtime_new()");

pub fn runtime_of(runtime: *const bruit_runtime) -> Result<Arc<Runtime>> {
    RUNTIMES.get(runtime.addr())
}
