//! What a plan can do to the world: actions on the network, on members, and in the name of their applications.
//!
//! Actions name members by a number that wraps around, and do nothing where they make no sense. So a schedule stays
//! valid when actions are removed from it, and [`shrink`](super::shrink()) can look for a smaller plan that fails.

use super::broadcasts::BroadcastKind;
use super::messages::MessageKind;
use super::queries::Query;
use crate::{Delay, Loss};
use bruit_proto::time::Duration;

/// A member by its number, modulo the number of members.
pub type Who = usize;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Action {
    Net(Net),
    /// Nothing from the first member reaches the second.
    Cut(Who, Who),
    /// Nothing passes between the two. All others reach both.
    CutBothWays(Who, Who),
    /// Nothing passes between the nodes whose bit is set and the others.
    Partition(u64),
    /// Each member reaches its two neighbours only.
    Ring,
    /// Two halves are separated, and one member reaches both.
    Bridge(Who),
    LoseIn(Who, Loss),
    LoseOut(Who, Loss),
    /// Ends cuts, partitions and the losses of single members.
    Heal,
    Kill(Who),
    PowerOff(Who),
    Restart(Who),
    RestartElsewhere(Who),
    /// A node with a new name takes the member's address.
    ReplaceByNewName(Who),
    /// Sets the wall clock forward by so many milliseconds, or back.
    StepWall(Who, i64),
    /// Starts a second node with the member's name.
    AddNamesake(Who),
    /// A node of another cluster takes the member's address. It has our seeds.
    ReplaceByOtherCluster(Who),
    /// Starts a node that the others refuse: its application is too old, or its options do not fit.
    AddMisfit,
    Pause(Who),
    Block(Who),
    Resume(Who),
    /// How many milliseconds the member needs for each input.
    Slow(Who, u64),
    /// How many datagrams may wait to be read, on all machines.
    ReceiveQueue(usize),
    /// How many new members start at once.
    Join(usize),
    Leave(Who, Duration),
    /// The first member removes the second from the list of all members, if that one is dead.
    Forget(Who, Who),
    /// Its application stops reading one of the topics.
    StopReading(Who),
    /// The application of the first member joins through the address of the second.
    JoinThrough(Who, Who),
    /// Sets a key of the metadata to a value of that many bytes.
    SetMeta(Who, usize),
    /// Makes that many small changes to the metadata, one after another.
    MetaStorm(Who, usize),
    DeleteMeta(Who),
    /// Sends broadcasts one after another.
    Broadcast {
        by: Who,
        len: usize,
        times: usize,
        kind: BroadcastKind,
    },
    Send {
        from: Who,
        to: Who,
        kind: MessageKind,
        len: usize,
        times: usize,
    },
    Query(Who, Query),
    /// Writes that often to collections that the members share.
    WriteShared(Who, usize),
    /// Claims a lock for that many milliseconds.
    Claim(Who, u64),
    /// Opens a byte stream. `lengths`: how many bytes `from` writes, and how many `to` writes back.
    Stream {
        from: Who,
        to: Who,
        lengths: [usize; 2],
    },
}

/// One property of the network that changes. `Normal` ends all of them.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Net {
    Loss(Loss),
    Duplicate(f64),
    Reorder(f64),
    Delay(Delay),
    Corrupt(f64),
    Truncate(f64),
    Replay(f64),
    Mtu(usize),
    /// Bytes a second, and the bytes that may wait.
    Bandwidth(u64, usize),
    UdpBlocked,
    TcpBlocked,
    Normal,
}
