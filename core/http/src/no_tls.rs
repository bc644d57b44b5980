//! Stands in for `tls` in builds without the `websocket` feature, whose monitoring server speaks only plain HTTP.

use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::ops::Deref;

use socket2::Socket;

pub enum Certificate {}

impl Certificate {
    pub fn read(listener: &str, _: &str, _: &str) -> Result<Certificate, String> {
        Err(format!("{listener}_cert: bruit was built without the feature \"websocket\", which provides TLS"))
    }

    pub fn refresh(&mut self) -> Result<(), String> {
        match *self {}
    }
}

pub struct Wire<S> {
    pub socket: S,
}

impl<S: Deref<Target = Socket>> Wire<S> {
    pub fn plain(socket: S) -> Self {
        Wire { socket }
    }

    pub fn server(_: S, certificate: &Certificate) -> io::Result<Self> {
        match *certificate {}
    }

    pub fn is_full(&self) -> bool {
        false
    }

    pub fn finish(&mut self) {
        // The other side may be gone already.
        let _ = self.socket.shutdown(Shutdown::Write);
    }
}

impl<S: Deref<Target = Socket>> Read for Wire<S> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        (&*self.socket).read(buf)
    }
}

impl<S: Deref<Target = Socket>> Write for Wire<S> {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        (&*self.socket).write(buf)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
