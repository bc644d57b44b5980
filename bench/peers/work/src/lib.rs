//! The measurements, written once for all peers with a Rust interface. The program of a peer implements [`Peer`]: it starts a
//! node, counts members and sends messages. The same loops measure every peer, so that all are treated alike.
//!
//!     peer-NAME about                                                what it is, and which works it can do
//!     peer-NAME WORK [nodes=10] [bytes=256] [seconds=3] [variant=…]  one line of JSON: its figures
//!     peer-NAME member [seed=ADDRESS]                                one node until standard input ends; a line for each change
//!
//! All nodes of a work run in one process, on two threads of the peer's runtime. Only a node that will be killed has its own
//! process. bench/peers/{go-memberlist,gossipmonger,python} have the same interface for other languages.

mod cluster;
mod heard;
mod machine;
mod member;
mod options;
mod ports;
mod report;
mod works;

use std::process::ExitCode;

pub use cluster::Plan;
pub use heard::Heard;
pub use machine::{Usage, cpu_seconds};
pub use options::Options;
pub use ports::free_port;
pub use report::Figures;

/// The longest time that a work waits for anything, so that every work ends.
pub const PATIENCE: std::time::Duration = std::time::Duration::from_secs(60);

pub struct About {
    pub name: &'static str,
    /// How its traffic is protected in this configuration. Empty: it is sent in clear.
    pub sealed: &'static str,
    /// What a node must know to count as joined.
    pub joined: &'static str,
    /// What is used as a broadcast. Empty: the peer has none.
    pub broadcast: &'static str,
    /// What is used as a reliable message to one member. Empty: the peer has none.
    pub reliable: &'static str,
    /// What is used as a message that may be lost. Empty: the peer has none.
    pub best_effort: &'static str,
    /// What is used as a request with a reply. Empty: the peer has none.
    pub request: &'static str,
    /// The call that writes a shared key. Empty: the peer has none.
    pub keys: &'static str,
    /// Whether it reports dead members.
    pub detects: bool,
    /// The name of each variant, and what it changes. The first one is the configuration that the peer's documentation begins
    /// with. `sealed` is the same with protected traffic, and its text says how it is protected.
    pub variants: &'static [(&'static str, &'static str)],
}

/// One node. It runs until it is dropped, and then ends without leaving.
pub trait Peer: Send + Sync + Sized + 'static {
    const ABOUT: About;

    /// Begins to join, and does not wait for the end.
    fn start(plan: Plan) -> Result<Self, String>;

    /// The address that other nodes join. Only this peer must understand it.
    fn address(&self) -> String;

    /// How many members it considers alive, with itself.
    fn live(&self) -> usize;

    /// Returns when the node has accepted the message.
    fn broadcast(&self, _data: &[u8]) {
        unreachable!("ABOUT says that there is none")
    }

    /// Returns when the node has accepted the message.
    fn send(&self, _to: &Self, _data: &[u8], _reliable: bool) {
        unreachable!("ABOUT says that there is none")
    }

    /// Returns when the reply has arrived. The other node replies with the same bytes.
    fn request(&self, _to: &Self, _data: &[u8]) {
        unreachable!("ABOUT says that there is none")
    }

    /// Writes a key that all members get.
    fn put(&self, _key: &str, _value: &[u8]) {
        unreachable!("ABOUT says that there is none")
    }

    /// How many keys the node has, of all writers.
    fn keys(&self) -> usize {
        unreachable!("ABOUT says that there is none")
    }

    /// Appends to a log that all members get.
    fn append(&self, _data: &[u8]) {
        unreachable!("only bruit has a log")
    }

    fn events(&self) -> usize {
        unreachable!("only bruit has a log")
    }
}

pub fn main<P: Peer>() -> ExitCode {
    let mut words = std::env::args().skip(1);
    let work = words.next().unwrap_or_default();
    let options = match Options::parse(words) {
        Ok(options) => options,
        Err(trouble) => return report::failed(&trouble),
    };
    heard::prepare();
    let done = match work.as_str() {
        "about" => Ok(report::about(&P::ABOUT)),
        "member" => return member::run::<P>(&options),
        "join" => works::join::<P>(&options),
        "detect" => works::detect::<P>(&options),
        "broadcast" => works::broadcast::<P>(&options),
        "bulk" => works::bulk::<P>(&options),
        "direct" => works::direct::<P>(&options),
        "request" => works::request::<P>(&options),
        "keys" => works::keys::<P>(&options),
        "events" => works::events::<P>(&options),
        "idle" => works::idle::<P>(&options),
        other => Err(format!("no work is called {other:?}")),
    };
    match done {
        Ok(line) => report::said(&line),
        Err(trouble) => report::failed(&trouble),
    }
}
