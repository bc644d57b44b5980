//! A readiness descriptor made of a socket pair.

use std::io::{self, ErrorKind, Read};
use std::sync::atomic::{AtomicIsize, Ordering::SeqCst};
use std::time::Duration;

use socket2::Socket;

use crate::sys::guard::Owned;
use crate::sys::net::{self, BorrowedDescriptor};

/// A byte that has not arrived after this time was read by the application. Not derived.
const TRANSIT_MAX: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub struct Signal {
    writer: Owned<Socket>,
    reader: Owned<Socket>,
    /// Over loopback TCP a byte can arrive after its send has returned. It must not raise a signal that was lowered
    /// since.
    unread: AtomicIsize,
}

impl Signal {
    pub fn new() -> io::Result<Signal> {
        let (reader, writer) = net::pair()?;
        reader.set_nonblocking(true)?;
        writer.set_nonblocking(true)?;
        // A reset instead of TIME_WAIT, which would use up the ports of a program with many short streams.
        writer.set_linger(Some(Duration::ZERO))?;
        Ok(Signal { writer: Owned::new(writer), reader: Owned::new(reader), unread: AtomicIsize::new(0) })
    }

    pub fn raise(&self) {
        // A full socket is readable anyway.
        if self.writer.seems_ours() && self.writer.send_with_flags(&[1], net::NO_SIGPIPE).is_ok() {
            self.unread.fetch_add(1, SeqCst);
        }
    }

    pub fn lower(&self) {
        while self.unread.load(SeqCst) > 0 && self.reader.seems_ours() {
            match (&*self.reader).read(&mut [0; 64]) {
                Ok(read @ 1..) => _ = self.unread.fetch_sub(read as isize, SeqCst),
                Err(e)
                    if e.kind() == ErrorKind::WouldBlock
                        && net::wait_readable(&*self.reader, TRANSIT_MAX).unwrap_or(false) => {}
                _ => self.unread.store(0, SeqCst),
            }
        }
    }

    pub fn descriptor(&self) -> BorrowedDescriptor<'_> {
        net::borrow(&*self.reader)
    }
}
