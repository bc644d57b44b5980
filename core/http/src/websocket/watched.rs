//! A socket that deregisters from its poller before it closes.

use std::io;
use std::ops::Deref;
use std::sync::Arc;

use socket2::Socket;

use bruit_os::fork::Listed;
use bruit_os::poll::{Interest, Poller};

pub(super) struct Watched {
    socket: Listed<Socket>,
    poller: Arc<Poller>,
    key: usize,
    /// Whether the poller reports when it can be read, and when it can be written.
    wanted: (bool, bool),
}

impl Watched {
    /// The poller reports nothing yet.
    pub(super) fn new(socket: Listed<Socket>, poller: &Arc<Poller>, key: usize) -> Watched {
        Watched { socket, poller: poller.clone(), key, wanted: (false, false) }
    }

    /// Creates the sockets of a link: this thread's end, and the node's.
    pub(super) fn pair(poller: &Arc<Poller>, key: usize) -> io::Result<(Watched, Socket)> {
        let (ours, theirs) = bruit_os::socket::pair()?;
        Ok((Watched::new(Listed::new(ours), poller, key), theirs))
    }

    /// The poller also reports errors and the end of a connection, over and over, as long as anything is wanted.
    pub(super) fn want(&mut self, readable: bool, writable: bool) -> io::Result<()> {
        let wanted = (readable, writable);
        if wanted == self.wanted {
            return Ok(());
        }
        let interest = Interest { key: self.key, readable, writable };
        let done = match (self.wanted, wanted) {
            (_, (false, false)) => self.poller.delete(&*self.socket),
            ((false, false), _) => self.poller.add(&*self.socket, interest),
            _ => self.poller.modify(&*self.socket, interest),
        };
        self.wanted = wanted;
        done
    }
}

impl Deref for Watched {
    type Target = Socket;

    fn deref(&self) -> &Socket {
        &self.socket
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        // An error means that the program has closed the socket.
        let _ = self.want(false, false);
    }
}
