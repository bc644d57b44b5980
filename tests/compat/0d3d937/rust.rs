//! A Rust program that names everything that the crate `bruit` exports, and uses collections, logs and locks.

use bruit::sans_io::{Endpoint, EndpointEvent, IncomingMessage, LinkId, Now, Transmit, Wall};
use bruit::store::{Found, Store, StoreError, Stored, check, memory, segments};
use bruit::time::{Duration, Instant};
use bruit::{
    ALL_TOPICS, About, Activity, ActivityFilter, ActivityReader, Adopt, AgreedChange, AgreedEntry, AgreedKeys,
    AgreedWatch, AgreedWrite, Anchor, App, AppNode, Blob, Body, Causality, Change, Choice, Claim, Claimed, Code,
    Collection, CollectionKind, Config, ConfigBuilder, Copies, DataEntry, Dot, Each, Edit, EntryView, Epoch, Error,
    Event, EventKind, EventLog, EventQueue, Exchange, Filter, Gathered, GossipEvent, GossipWatch, Group, GroupChange,
    Heard, HybridClock, Incarnation, KeyId, KeyReport, KeyScope, Leader, Letter, Listed, LogAccess, LogEvent, LogNews,
    LogReader, LogSink, Manner, Member, MemberKeys, MemberState, Message, MessageQueue, Meta, MetaChange, MetaValue,
    MetaWatch, MixedQueue, Node, NodeName, NodeState, Operation, Parcel, PendingRequest, Place, Position, Profile,
    Progress, Query, Question, Reach, Reader, Refusal, Reply, Resources, Result, Ring, RunId, RunningApp, Runtime,
    RuntimeCounters, Sending, Sent, SharedText, StatDesc, Stats, Stream, Synced, To, ToAll, Traffic, VectorClock,
    Verdict, View, Wait, Watch, WeakNode, Write, certify, changed, config, identity, objects, sim, testing,
};

const SOON: Wait = Wait::For(Duration::from_secs(60));

fn node(name: &str, seeds: Vec<String>) -> Result<Node> {
    let mut config = Config::builder(Profile::Local).name(name).quorum("a").bind("127.0.0.1:0").seeds(seeds).build()?;
    config.set("quorum_lease", "4s")?;
    let node = Node::new(&config, None)?;
    node.start()?;
    node.settled(SOON)?;
    Ok(node)
}

pub fn main() -> Result<()> {
    let a = node("a", Vec::new())?;
    let b = node("b", vec![a.address()?.to_string()])?;
    collections(&a)?;
    logs(&a, &b)?;
    agreement(&a, &b)?;
    b.leave(SOON)?;
    b.free()?;
    a.free()
}

fn collections(node: &Node) -> Result<()> {
    let map: Collection = node.collection(CollectionKind::Map, "prices")?;
    map.put(b"apple", b"3", None)?;
    map.put(b"pear", b"4", Some(Duration::from_secs(3600)))?;
    assert!(map.delete(b"pear")?.is_some());
    let apple: DataEntry = map.get(b"apple")?.expect("it was written");
    assert_eq!((apple.value.as_deref(), map.len()), (Some(&b"3"[..]), 1));
    let watch: Watch = map.watch(b"", None)?;
    assert!(matches!(watch.try_next(), Some(Change::Put(_))));

    let set = node.collection(CollectionKind::Set, "bans")?;
    set.insert(b"mallory", None)?;
    assert!(set.get(b"mallory")?.is_some());

    let hits = node.collection(CollectionKind::Counter, "hits")?;
    hits.add(b"/", 5)?;
    hits.add(b"/", -2)?;
    assert_eq!(hits.list(b"")?[0].number, 3);

    let notes: SharedText = node.text("notes")?;
    notes.insert(0, "hello world")?;
    notes.delete(0..6)?;
    assert_eq!(notes.read(..)?, "world");
    Ok(())
}

fn logs(a: &Node, b: &Node) -> Result<()> {
    let (ours, theirs): (EventLog, EventLog) = (a.log("orders")?, b.log("orders")?);
    ours.append("paid", b"1")?;
    let last = ours.append_all(&[("sent", &b"2"[..]), ("paid", &b"3"[..])])?;
    ours.wait(last, Copies::Others(1), SOON)?;
    let reader: LogReader = theirs.follow("billing", "paid")?;
    let mut paid = Vec::new();
    while paid.len() < 2 {
        match reader.next(SOON)?.expect("the events arrive") {
            LogNews::Event(event) => paid.push(event.data.to_vec()),
            LogNews::Gap(count) => panic!("{count:?} events are missing"),
            _ => {}
        }
    }
    assert_eq!(paid, [b"1", b"3"]);
    let place: Place = reader.place();
    theirs.done("billing", place)?;
    assert_eq!(theirs.place("billing")?, Some(place));
    Ok(())
}

fn agreement(a: &Node, b: &Node) -> Result<()> {
    let (ours, theirs): (AgreedKeys, AgreedKeys) = (a.agreed("jobs")?, b.agreed("jobs")?);
    let version = ours.put(b"size", b"10", SOON)?;
    let write = [AgreedWrite::new(b"size", Some(b"11")).if_version(Some(version))];
    theirs.write(&write, SOON)?;
    assert_eq!(ours.write(&write, SOON).unwrap_err().code, Code::Changed);
    ours.refresh(SOON)?;
    let size: AgreedEntry = ours.get(b"size")?.expect("it was written");
    assert_eq!(size.value.as_deref(), Some(&b"11"[..]));

    let held: Claimed = ours.lock(b"nightly", SOON)?;
    let fence = held.check()?;
    let next = theirs.claim(b"nightly", Claim::default())?;
    held.release(SOON)?;
    assert!(next.wait(SOON)? > fence);
    next.release(SOON)
}
