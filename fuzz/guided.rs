//! The function that libFuzzer calls. `BRUIT_FUZZ` names the target.

use std::sync::LazyLock;

use bruit_fuzz::{TARGETS, Target};

static TARGET: LazyLock<Target> = LazyLock::new(|| {
    let wanted = std::env::var("BRUIT_FUZZ").unwrap_or_default();
    TARGETS.iter().find(|(name, _)| *name == wanted).expect("BRUIT_FUZZ names a target").1
});

/// A panic aborts the process, and libFuzzer keeps the input.
///
/// # Safety
/// `data` points to `len` bytes.
#[unsafe(export_name = "LLVMFuzzerTestOneInput")]
pub unsafe extern "C" fn test_one_input(data: *const u8, len: usize) -> i32 {
    // SAFETY: the caller's promise.
    TARGET(unsafe { std::slice::from_raw_parts(data, len) });
    0
}
