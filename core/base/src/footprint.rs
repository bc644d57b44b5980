//! Platform-independent sizes for memory budgets. With `size_of`, a 32-bit machine would evict at different times, and
//! a seed would not reproduce there.

/// Returns `bytes`, which is the size of `T` on x86-64. Use it in a constant, so that the build fails if `T` outgrows
/// it.
pub const fn footprint<T>(bytes: usize) -> usize {
    // Inline strings are larger on big-endian machines.
    let is_big_endian = 1u16.to_be() == 1;
    assert!(size_of::<T>() <= bytes || is_big_endian, "the type has grown: raise its footprint");
    bytes
}
