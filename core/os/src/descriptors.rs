//! The descriptors that applications pass in and out: file descriptors on Unix, and sockets on Windows.

use std::io;

use socket2::Socket;

pub use crate::sys::guard::fill_standard;
use crate::sys::net::BAD_DESCRIPTOR;
pub use crate::sys::net::{
    BorrowedDescriptor, CDescriptor, OwnedDescriptor, RawDescriptor, borrow, from_c, own, raw, to_c, wait_readable,
};
pub use crate::sys::reserve_descriptors as reserve;

/// Duplicates a socket of the application.
#[allow(unsafe_code)]
pub fn duplicate(descriptor: RawDescriptor) -> io::Result<Socket> {
    if from_c(to_c(descriptor)).is_err() {
        return Err(io::Error::from_raw_os_error(BAD_DESCRIPTOR));
    }
    // SAFETY: it is borrowed for this call only. The application promised that it is open; if it is not, the call
    // fails.
    unsafe { BorrowedDescriptor::borrow_raw(descriptor) }.try_clone_to_owned().map(Socket::from)
}
