//! A hook that runs when the process exits normally, after the program's own exit handlers and destructors.
//!
//! Windows ends a process's threads before it notifies a library, so the hook never runs there.

use std::sync::OnceLock;

static HOOK: OnceLock<fn()> = OnceLock::new();

/// Priorities up to 100 are reserved for libraries of the system, and run last.
#[cfg_attr(all(unix, not(target_vendor = "apple")), unsafe(link_section = ".fini_array.00100"))]
#[cfg_attr(target_vendor = "apple", unsafe(link_section = "__DATA,__mod_term_func,mod_term_funcs"))]
#[used]
static FINALIZER: extern "C" fn() = run_hook;

/// Only the first call has an effect.
pub fn set_hook(hook: fn()) {
    // The reference makes the linker take the finalizer from a static library.
    std::hint::black_box(&FINALIZER);
    HOOK.get_or_init(|| hook);
}

extern "C" fn run_hook() {
    if let Some(hook) = HOOK.get() {
        hook();
    }
}
