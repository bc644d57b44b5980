//! A tunnel's end of a link's socket pair. It keeps the node's bytes until the other side acknowledges them, and passes
//! each byte of the other side to the node once.

use std::io::{self, Read, Write};
use std::sync::Arc;

use socket2::Socket;

use super::message::DATA_MAX;
use crate::websocket::watched::Watched;
use bruit_os::poll::Poller;

pub(super) struct Pipe {
    link: Watched,
    /// The node's bytes from the offset `acknowledged`. At [`DATA_MAX`], further ones wait in the socket.
    outgoing: Vec<u8>,
    acknowledged: u64,
    received: u64,
    is_closed: bool,
}

#[derive(PartialEq, Eq)]
pub(super) enum Delivery {
    Complete,
    /// The link's socket is full.
    Blocked,
    /// Bytes before these are missing.
    Gap,
}

impl Pipe {
    /// Also returns the node's end.
    pub fn new(poller: &Arc<Poller>, key: usize) -> io::Result<(Pipe, Socket)> {
        let (link, theirs) = Watched::pair(poller, key)?;
        Ok((Pipe { link, outgoing: Vec::new(), acknowledged: 0, received: 0, is_closed: false }, theirs))
    }

    /// The unacknowledged bytes, with their offset.
    pub fn outgoing(&self) -> (u64, &[u8]) {
        (self.acknowledged, &self.outgoing)
    }

    pub fn received(&self) -> u64 {
        self.received
    }

    /// Whether the node has closed the link, and the other side has all of its bytes.
    pub fn is_finished(&self) -> bool {
        self.is_closed && self.outgoing.is_empty()
    }

    /// Reads what the node has written.
    pub fn fill(&mut self) {
        let space = DATA_MAX - self.outgoing.len();
        self.is_closed |= match (&*self.link).take(space as u64).read_to_end(&mut self.outgoing) {
            Ok(n) => n < space,
            Err(e) => e.kind() != io::ErrorKind::WouldBlock,
        };
    }

    /// Discards the bytes before `offset`. Returns false if the node has not written that many.
    pub fn acknowledge(&mut self, offset: u64) -> bool {
        let count = offset.saturating_sub(self.acknowledged);
        if count > self.outgoing.len() as u64 {
            return false;
        }
        self.outgoing.drain(..count as usize);
        self.acknowledged += count;
        true
    }

    /// Passes the part of `data` to the node that it does not have yet.
    pub fn deliver(&mut self, offset: u64, data: &[u8]) -> Delivery {
        let Some(known) = self.received.checked_sub(offset) else { return Delivery::Gap };
        let mut rest = &data[known.min(data.len() as u64) as usize..];
        while !rest.is_empty() {
            let n = match (&*self.link).write(rest) {
                Ok(n) => n,
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Delivery::Blocked,
                // The node has closed the link, but its last bytes must still leave.
                Err(_) => rest.len(),
            };
            self.received += n as u64;
            rest = &rest[n..];
        }
        Delivery::Complete
    }

    /// Tells the poller what to report. `is_blocked`: a delivery waits for space.
    pub fn watch(&mut self, is_blocked: bool) -> io::Result<()> {
        self.link.want(!self.is_closed && self.outgoing.len() < DATA_MAX, is_blocked)
    }
}
