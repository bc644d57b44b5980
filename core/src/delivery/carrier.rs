//! The send queue of a custom packet transport, drained by the thread that calls the application's callback.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use bruit_os::lock::{Condvar, Mutex};

/// How many bytes may wait for the application's function. Further packets are lost, as in a network, and the protocols
/// repeat them. Chosen: what may wait for the links of a node.
const LEAVING_MAX: usize = 4 << 20;

/// How many bytes that the application has delivered may wait for the event loop.
const ARRIVING_MAX: usize = 4 << 20;

/// The first byte of a packet says what follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// What a node would send by UDP.
    Datagram = 0,
    /// A record of a link, without its length.
    Record = 1,
}

#[derive(Default)]
pub(crate) struct Carrier {
    leaving: Mutex<Leaving>,
    more: Condvar,
    arriving: AtomicUsize,
    has_begun: AtomicBool,
}

#[derive(Default)]
struct Leaving {
    packets: VecDeque<(SocketAddr, Vec<u8>)>,
    bytes: usize,
    closed: bool,
}

impl Carrier {
    /// False if the thread that sends was started before.
    pub(crate) fn begins(&self) -> bool {
        !self.has_begun.swap(true, Relaxed)
    }

    /// Queues a packet. False: there is no space, and it is lost.
    pub(crate) fn send(&self, to: SocketAddr, kind: Kind, sealed: &[u8]) -> bool {
        let mut leaving = self.leaving.lock();
        if leaving.closed || leaving.bytes + sealed.len() > LEAVING_MAX {
            return false;
        }
        leaving.bytes += sealed.len();
        leaving.packets.push_back((to, [&[kind as u8], sealed].concat()));
        drop(leaving);
        self.more.notify_one();
        true
    }

    /// Waits for the next packet to send. `None`: the node has ended.
    pub(crate) fn next(&self) -> Option<(SocketAddr, Vec<u8>)> {
        let mut leaving = self.leaving.lock();
        loop {
            if leaving.closed {
                return None;
            }
            if let Some((to, packet)) = leaving.packets.pop_front() {
                leaving.bytes -= packet.len() - 1;
                return Some((to, packet));
            }
            self.more.wait(&mut leaving);
        }
    }

    /// From here on nothing is sent.
    pub(crate) fn close(&self) {
        let mut leaving = self.leaving.lock();
        leaving.closed = true;
        leaving.packets.clear();
        drop(leaving);
        self.more.notify_all();
    }

    /// Notes a packet that has arrived. False: too much waits for the event loop.
    pub(crate) fn arrives(&self, bytes: usize) -> bool {
        let fits = |waiting: usize| (waiting + bytes <= ARRIVING_MAX).then_some(waiting + bytes);
        self.arriving.try_update(Relaxed, Relaxed, fits).is_ok()
    }

    /// The event loop has taken it.
    pub(crate) fn arrived(&self, bytes: usize) {
        self.arriving.fetch_sub(bytes, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_leave_in_order_and_beyond_the_limit_they_are_lost() {
        let (carrier, to) = (Carrier::default(), "127.0.0.1:7".parse().unwrap());
        assert!(carrier.send(to, Kind::Datagram, b"a") && carrier.send(to, Kind::Record, &vec![7; LEAVING_MAX - 1]));
        assert!(!carrier.send(to, Kind::Datagram, b"b"));
        assert_eq!(carrier.next(), Some((to, vec![0, b'a'])));
        assert!(carrier.send(to, Kind::Datagram, b"c"));
        assert_eq!(carrier.next().map(|(_, packet)| (packet[0], packet.len())), Some((1, LEAVING_MAX)));
        assert!(carrier.arrives(ARRIVING_MAX) && !carrier.arrives(1));
        carrier.arrived(ARRIVING_MAX);
        assert!(carrier.arrives(1));
        carrier.close();
        assert_eq!((carrier.next(), carrier.send(to, Kind::Datagram, b"d")), (None, false));
    }
}
