//! How other threads reach the driver: its poller, its commands, and the numbers of its nodes.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use socket2::Socket;

use super::dial::{Attempt, Made};
use super::sockets::Sockets;
use bruit_os::fork::Born;
use bruit_os::lock::Mutex;
use bruit_os::poll::{Interest, OwnPoller};
use bruit_os::process::ExitHandle;
use bruit_os::recent_writes::Protected;
use bruit_os::udp::Udp;
use bruit_proto::id::RunId;

/// A command to the driver.
pub(crate) enum Command<N> {
    Add {
        slot: usize,
        node: Arc<N>,
        sockets: Arc<Sockets>,
    },
    /// The node is informed afterwards. `None`: the node could not start.
    Remove {
        slot: usize,
        node: Option<Arc<N>>,
    },
    /// Another thread has changed the node's deadline, or has packets for links.
    Poke {
        slot: usize,
        node: Arc<N>,
    },
    /// The resolver has the addresses of a seed.
    Resolved {
        node: Arc<N>,
        /// Its text, because its place in the configuration may have changed meanwhile.
        seed: String,
        addrs: Vec<SocketAddr>,
    },
    /// Another thread has made the connection of a link, or could not.
    Dialed {
        node: Arc<N>,
        attempt: Attempt,
        made: io::Result<Made>,
    },
    /// Another thread has accepted a connection for the node. `from` is unique among the node's links.
    Accepted {
        node: Arc<N>,
        socket: Socket,
        from: SocketAddr,
    },
    /// The application has carried a packet to the node.
    Delivered {
        node: Arc<N>,
        from: SocketAddr,
        packet: Vec<u8>,
    },
    /// Reports the exit of that run's process to the node.
    Witness {
        node: Arc<N>,
        run: RunId,
        handle: ExitHandle,
    },
    Exit,
    #[cfg(test)]
    Panic,
}

pub(crate) struct Channel<N> {
    pub poller: OwnPoller,
    /// `None`: the driver has ended.
    commands: Protected<Option<Vec<Command<N>>>>,
    slots: Mutex<Slots>,
    /// The process in which the driver runs.
    pub born: Born,
}

/// The numbers of nodes. Free ones are used again.
#[derive(Default)]
struct Slots {
    free: Vec<usize>,
    next: usize,
}

impl<N> Channel<N> {
    pub(super) fn new() -> io::Result<Channel<N>> {
        let born = Born::default();
        born.here();
        let (commands, slots) = (Protected::new(Some(Vec::new())), Mutex::new(Slots::default()));
        Ok(Channel { poller: OwnPoller::new()?, commands, slots, born })
    }

    /// Returns false if the driver has ended.
    pub(crate) fn send(&self, command: Command<N>) -> bool {
        let is_running = self.commands.lock().as_mut().map(|commands| commands.push(command)).is_some();
        self.poller.notify();
        is_running
    }

    /// For the driver: the commands that wait.
    pub(super) fn take(&self) -> Vec<Command<N>> {
        self.commands.lock().as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// For the driver: the last commands. Later ones are refused.
    pub(super) fn close(&self) -> Vec<Command<N>> {
        self.commands.lock().take().unwrap_or_default()
    }

    pub(super) fn new_slot(&self) -> usize {
        let mut slots = self.slots.lock();
        slots.free.pop().unwrap_or_else(|| {
            slots.next += 1;
            slots.next - 1
        })
    }

    pub(super) fn free_slot(&self, slot: usize) {
        self.slots.lock().free.push(slot);
    }

    pub(super) fn watch(&self, key: Key, sockets: &Sockets) -> io::Result<()> {
        key.socket(sockets).map_or(Ok(()), |socket| self.poller.add(socket, key.interest(true, false)))
    }
}

/// The socket that a key of the poller stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Udp(usize),
    Listener(usize),
    Link(usize),
    /// Any of the processes whose exit that node waits for.
    Exit(usize),
}

impl Key {
    /// The numbers of nodes and links begin at 0 and have no gaps. The largest key belongs to the poller itself.
    fn number(self) -> usize {
        match self {
            Key::Udp(i) => 4 * i,
            Key::Listener(i) => 4 * i + 1,
            Key::Link(i) => 4 * i + 2,
            Key::Exit(i) => 4 * i + 3,
        }
    }

    pub(super) fn of(number: usize) -> Key {
        let i = number / 4;
        match number % 4 {
            0 => Key::Udp(i),
            1 => Key::Listener(i),
            2 => Key::Link(i),
            _ => Key::Exit(i),
        }
    }

    /// The socket among the node's own ones.
    pub(super) fn socket(self, sockets: &Sockets) -> Option<&Socket> {
        match self {
            Key::Udp(_) => sockets.udp.as_ref().map(Udp::socket),
            Key::Listener(_) => sockets.listener.as_deref(),
            Key::Link(_) | Key::Exit(_) => None,
        }
    }

    pub(super) fn interest(self, readable: bool, writable: bool) -> Interest {
        Interest { key: self.number(), readable, writable }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_is_converted_back_to_the_same_socket() {
        for key in [Key::Udp(0), Key::Listener(0), Key::Link(0), Key::Exit(7), Key::Listener(900), Key::Link(12_345)] {
            assert_eq!(Key::of(key.number()), key);
        }
    }
}
