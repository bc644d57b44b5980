//! The parts of a node that the application replaces: discovery, resolver, dialer, transport, compressor and peer
//! store.
//!
//! Those that may block run on dedicated threads ([`Calls`]).

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Instant;

use super::calls::Calls;
use crate::delivery::carrier::Carrier;
use bruit_os::descriptors::OwnedDescriptor;
use bruit_os::lock::Mutex;

/// Lists the addresses of some members, as seeds are written.
pub(crate) type SeedsFn = Box<dyn Fn() -> Result<Vec<String>, String> + Send + Sync>;

/// Resolves a host name.
pub(crate) type ResolveFn = Box<dyn Fn(&str) -> Result<Vec<IpAddr>, String> + Send + Sync>;

/// Carries a packet to an address.
pub(crate) type SendFn = Box<dyn Fn(&str, &[u8]) + Send + Sync>;

/// The function that carries packets, and those that wait for it.
pub(crate) type Sender = (Arc<SendFn>, Arc<Carrier>);

/// Connects to an address.
pub(crate) type DialFn = Box<dyn Fn(&str) -> io::Result<OwnedDescriptor> + Send + Sync>;

/// A block compressor for packets. See [`Node::set_compressor`](crate::Node::set_compressor).
///
/// The network thread and sending threads call it concurrently. It must not block, and must not call the node.
pub trait Compressor: Send + Sync {
    /// Compresses `input` into `output`, and returns the length. With `None`, as when it does not fit, the packet is
    /// sent as it is.
    fn compress(&self, input: &[u8], output: &mut [u8]) -> Option<usize>;

    /// The inverse. `output` has the original length. Any other result drops the packet, and counts in `packed_bad`.
    fn decompress(&self, input: &[u8], output: &mut [u8]) -> Option<usize>;
}

/// Storage for the addresses of known members. See [`Node::set_peer_store`](crate::Node::set_peer_store).
///
/// Calls never overlap, and may block. An error or a panic becomes a WARNING event.
pub trait PeerStore: Send + Sync {
    /// Returns the saved addresses. [`Node::start`](crate::Node::start) calls it, and contacts the first 64 like seeds.
    fn load(&self) -> Result<Vec<SocketAddr>, String>;

    /// Replaces the saved addresses, within two seconds of a change and at the stop. The list is never empty. A failure
    /// is retried.
    fn save(&self, addresses: &[SocketAddr]) -> Result<(), String>;
}

pub(crate) struct Finders {
    functions: Mutex<Functions>,
    calls: Calls,
    /// Apart, so that connections that hang do not delay the search for addresses.
    pub dials: Calls,
    /// It has one call, which lasts as long as the node.
    pub sends: Calls,
}

#[derive(Default)]
struct Functions {
    /// The node has ended, and takes no functions.
    closed: bool,
    seeds: Option<Arc<SeedsFn>>,
    resolver: Option<Arc<ResolveFn>>,
    dialer: Option<Arc<DialFn>>,
    sender: Option<Sender>,
    compressor: Option<Arc<dyn Compressor>>,
    peer_store: Option<Arc<dyn PeerStore>>,
}

impl Default for Finders {
    fn default() -> Finders {
        let [calls, dials, sends] = ["bruit-find", "bruit-dial", "bruit-send"].map(Calls::new);
        Finders { functions: Mutex::default(), calls, dials, sends }
    }
}

impl Finders {
    /// Replaces the function that lists seeds, and returns the old one, or the new one if the node has ended. The
    /// caller drops it outside of any lock.
    pub(crate) fn set_seeds(&self, f: Option<Arc<SeedsFn>>) -> Option<Arc<SeedsFn>> {
        let mut functions = self.functions.lock();
        if functions.closed { f } else { std::mem::replace(&mut functions.seeds, f) }
    }

    pub(crate) fn seeds(&self) -> Option<Arc<SeedsFn>> {
        self.functions.lock().seeds.clone()
    }

    /// The same for the function that resolves host names.
    pub(crate) fn set_resolver(&self, f: Option<Arc<ResolveFn>>) -> Option<Arc<ResolveFn>> {
        let mut functions = self.functions.lock();
        if functions.closed { f } else { std::mem::replace(&mut functions.resolver, f) }
    }

    pub(crate) fn resolver(&self) -> Option<Arc<ResolveFn>> {
        self.functions.lock().resolver.clone()
    }

    /// The same for the function that connects.
    pub(crate) fn set_dialer(&self, f: Option<Arc<DialFn>>) -> Option<Arc<DialFn>> {
        let mut functions = self.functions.lock();
        if functions.closed { f } else { std::mem::replace(&mut functions.dialer, f) }
    }

    pub(crate) fn dialer(&self) -> Option<Arc<DialFn>> {
        self.functions.lock().dialer.clone()
    }

    /// The same for the function that carries packets.
    pub(crate) fn set_sender(&self, f: Option<Sender>) -> Option<Sender> {
        let mut functions = self.functions.lock();
        if functions.closed { f } else { std::mem::replace(&mut functions.sender, f) }
    }

    pub(crate) fn sender(&self) -> Option<Sender> {
        self.functions.lock().sender.clone()
    }

    pub(crate) fn set_compressor(&self, new: Option<Arc<dyn Compressor>>) -> Option<Arc<dyn Compressor>> {
        let mut functions = self.functions.lock();
        if functions.closed { new } else { std::mem::replace(&mut functions.compressor, new) }
    }

    pub(crate) fn compressor(&self) -> Option<Arc<dyn Compressor>> {
        self.functions.lock().compressor.clone()
    }

    pub(crate) fn set_peer_store(&self, new: Option<Arc<dyn PeerStore>>) -> Option<Arc<dyn PeerStore>> {
        let mut functions = self.functions.lock();
        if functions.closed { new } else { std::mem::replace(&mut functions.peer_store, new) }
    }

    pub(crate) fn peer_store(&self) -> Option<Arc<dyn PeerStore>> {
        self.functions.lock().peer_store.clone()
    }

    /// Runs a call of one of the functions that find addresses. After an error it never runs.
    pub(crate) fn run(&self, call: impl FnOnce() + Send + 'static) -> io::Result<()> {
        self.calls.run(call)
    }

    /// From here on no call starts.
    pub(crate) fn close(&self) {
        let mut functions = self.functions.lock();
        functions.closed = true;
        functions.sender.iter().for_each(|(_, carrier)| carrier.close());
        drop(functions);
        [&self.calls, &self.dials, &self.sends].into_iter().for_each(Calls::close);
    }

    pub(crate) fn is_empty(&self) -> bool {
        let functions = self.functions.lock();
        let has_finder = functions.seeds.is_some() || functions.resolver.is_some() || functions.peer_store.is_some();
        !(has_finder || functions.dialer.is_some() || functions.sender.is_some() || functions.compressor.is_some())
    }

    /// After the end: the functions, which the caller drops.
    pub(crate) fn take(&self) -> impl Sized + use<> {
        let mut functions = self.functions.lock();
        let empty = Functions { closed: functions.closed, ..Functions::default() };
        std::mem::replace(&mut *functions, empty)
    }

    /// Waits until no call runs any more.
    pub(crate) fn wait(&self, deadline: Option<Instant>) -> bool {
        [&self.calls, &self.dials, &self.sends].into_iter().all(|calls| calls.wait(deadline))
    }
}
