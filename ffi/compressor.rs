//! The application's own packet compressor.

use std::ffi::{c_int, c_void};
use std::sync::Arc;

use bruit_core::runtime::Compressor;

use crate::callback::{User, bruit_free_fn};
use crate::convert::invalid;
use crate::error::{Running, guard};
use crate::node::{bruit_node, node_of};

/// Compresses or decompresses `len` bytes into at most `cap`. The network thread and sending threads call it
/// concurrently. It must not block, and must not call bruit.
///
/// \return the number of bytes written, or 0 on failure.
pub type bruit_compress_fn = Option<
    unsafe extern "C" fn(input: *const c_void, len: usize, output: *mut c_void, cap: usize, user: *mut c_void) -> usize,
>;

type BlockFn = unsafe extern "C" fn(*const c_void, usize, *mut c_void, usize, *mut c_void) -> usize;

/// Sets your own packet compressor. Name it in the option "compressor", and set "compress_min". Members compress only
/// between equal names, so change the name whenever the format changes.
///
/// \param compress if it fails, the packet is sent as it is. Required.
/// \param decompress must write exactly `cap` bytes, or the packet is dropped and counted in packed_bad. Required.
/// \param user, free_fn as for bruit_node_on_event().
/// \return BRUIT_OK, or BRUIT_E_STATE if the node has started.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_set_compressor(
    node: *mut bruit_node,
    compress: bruit_compress_fn,
    decompress: bruit_compress_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        let compress = compress.ok_or_else(|| invalid("compress is NULL: expected a function"))?;
        let decompress = decompress.ok_or_else(|| invalid("decompress is NULL: expected a function"))?;
        User::offer(user, free_fn, |user| node.set_compressor(Arc::new(BlockFunctions { compress, decompress, user })))
            .map(|()| 0)
    })
}

struct BlockFunctions {
    compress: BlockFn,
    decompress: BlockFn,
    user: User,
}

impl BlockFunctions {
    fn call(&self, f: BlockFn, input: &[u8], output: &mut [u8]) -> Option<usize> {
        let _theirs = Running::a_plugin();
        // SAFETY: the caller vouches for the function and its data, which lives as long as `user`.
        let len = unsafe {
            f(input.as_ptr().cast(), input.len(), output.as_mut_ptr().cast(), output.len(), self.user.data())
        };
        (len > 0).then_some(len)
    }
}

impl Compressor for BlockFunctions {
    fn compress(&self, input: &[u8], output: &mut [u8]) -> Option<usize> {
        self.call(self.compress, input, output)
    }

    fn decompress(&self, input: &[u8], output: &mut [u8]) -> Option<usize> {
        self.call(self.decompress, input, output)
    }
}
