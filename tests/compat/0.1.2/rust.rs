//! Names every export that release 0.1.2 added to the crate `bruit`, and checks the results of its new calls.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::task::{Context, Poll, Wake, Waker};
use std::{env, fs, process, thread};

use bruit::sans_io::{DataEvent, Endpoint, EndpointEvent, LogCursor, Now, ReplicaId, Wall};
use bruit::store::{Directory, File, Files, Stored};
use bruit::time::{Duration, Instant};
use bruit::{
    AgreedHistory, AgreedWrite, Cache, CacheAction, CacheCall, CacheOperation, CacheOutcome, CacheStats, CacheValue,
    Change, Claim, ClaimedKey, Code, CollectionKind, Compare, Compressor, Config, Consumer, ConsumerId,
    ConsumerOptions, Copies, Flag, GossipEvent, HistoryEvent, Job, JobHandler, JobId, JobVerdict, Lifetime, LogNews,
    LogStats, Nested, Node, Operation, PeerStore, Profile, Projection, RateVerdict, ReaderStats, Register, Result,
    Role, Selection, ToAll, Transaction, Wait, Work, Write, identity, install_certificate, issue_certificate,
    issue_revocation,
};

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const SOON: Wait = Wait::For(MINUTE);

pub fn main() -> Result<()> {
    let nanos = std::time::UNIX_EPOCH.elapsed().unwrap().as_nanos();
    let directory = env::temp_dir().join(format!("bruit-added-{}-{nanos}", process::id()));
    let mut builder = fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(false).create(&directory).unwrap();

    // It grants no lock for one lease, which passes during the other checks.
    let voter = start("voter", &[("quorum", "voter"), ("quorum_lease", "2s")])?;
    let node = start("a", &[("data_dir", directory.join("a").to_str().unwrap())])?;
    collections(&node)?;
    work_queue(&node)?;
    cache(&node)?;
    two_members(&node)?;
    transactions()?;
    certificates(&directory)?;
    endpoint(&directory)?;
    for attempt in 0.. {
        match locks(&voter, &format!("locks-{attempt}")) {
            Ok(()) => break,
            // A busy machine can stall a holder for a whole lease.
            Err(error) if attempt < 10 && matches!(error.code, Code::Lost | Code::NoQuorum) => {}
            Err(error) => return Err(error),
        }
    }
    node.free()?;
    let _ = fs::remove_dir_all(directory);
    voter.free()
}

fn collections(node: &Node) -> Result<()> {
    let map = node.collection(CollectionKind::Map, "map")?;
    map.put(b"a", b"1", None)?;
    map.wait_durable(map.put(b"b", b"2", None)?, Copies::Others(0), SOON)?;
    assert_eq!(*map.scan(b"", Some(b"a"), 10)?[0].key, *b"b");
    assert_eq!((map.range(b"a", Some(b"b"), 10)?.len(), map.keys(b"")?.count()), (1, 2));
    map.touch(b"a", Some(HOUR))?;
    assert!(map.ttl(b"a")? > Some(MINUTE));
    assert!(matches!(block_on(map.watch(b"", None)?.next_async())?, Change::Put(_)));

    let carts = node.collection(CollectionKind::Map, "carts")?;
    let cart: Nested<'_> = carts.nested(b"ann");
    cart.put(b"apple", b"3", None)?;
    assert!(cart.get(b"apple")?.is_some() && carts.get(&cart.key(b"apple"))?.is_some());
    assert_eq!(carts.outer_keys()?, [b"ann"]);
    cart.clear()?;
    assert!(cart.list()?.is_empty() && cart.delete(b"apple")?.is_none());
    node.collection(CollectionKind::Set, "sets")?.nested(b"ann").insert(b"fig", None)?;
    node.collection(CollectionKind::Counter, "counters")?.nested(b"ann").add(b"fig", 1)?;

    let (register, flag): (Register, Flag) = (node.register("register")?, node.flag("flag")?);
    register.put(b"v", None)?;
    flag.enable(None)?;
    assert!(register.get()?.is_some() && register.values()?.len() == 1 && flag.is_enabled()?);
    register.delete()?;
    flag.disable()?;
    assert_eq!((register.collection().len(), flag.collection().len()), (0, 0));

    let text = node.text("text")?;
    text.insert(0, "ac")?;
    let (_, cursor) = text.insert_at(text.anchor(1)?, "bx")?;
    text.delete_at(cursor, 1)?;
    assert_eq!(text.read(..)?, "abc");

    let rate = node.collection_with(CollectionKind::Counter, "rate", Some(&config("a", &[("window", "1h")])?))?;
    let RateVerdict { allowed, used, remaining, retry_after, .. } = rate.acquire(b"k", 2, 3)?;
    assert_eq!((allowed, used, remaining, retry_after), (true, 2, 1, Duration::ZERO));
    Ok(())
}

fn work_queue(node: &Node) -> Result<()> {
    let log = node.log("orders")?;
    let events: [(&str, &[u8]); 2] = [("paid", &[1]), ("paid", &[2])];
    assert_eq!((log.append_once(b"17", &events)?.1, log.append_once(b"17", &events)?.1), (false, true));
    assert!(matches!(log.stats()?, LogStats { events: 2, writers: 1, oldest: Some(_), .. }) && !log.is_ordered());
    let mut total = Projection::new(0);
    total.catch_up(&log, SOON, |sum, event| *sum += event.data[0])?;
    assert_eq!((total.state, total.missing(), total.place().is_some()), (3, 0, true));

    let mut options = ConsumerOptions::default();
    (options.topic, options.dead_letter) = ("paid".into(), "dead".into());
    (options.ack_timeout, options.ordered) = (HOUR, true);
    (options.max_attempts, options.max_unacked, options.concurrency) = (100, 10, 1);
    let consumer: Consumer = log.consume("billing", options.clone())?;
    let job: Job = consumer.next(SOON)?.unwrap();
    assert!(consumer.try_next()?.is_none() && log.get(job.event.dot)?.is_some());
    consumer.settle(&job, JobVerdict::Extend(HOUR))?;
    consumer.settle(&job, JobVerdict::Retry(Duration::ZERO))?;
    let job = block_on(consumer.next_async())?;
    assert_eq!((job.event.data[0], job.attempt, job.missing), (1, 2, 0));
    let ids: (ConsumerId, JobId) = (consumer.id(), job.id());
    log.settle(ids.0, ids.1, JobVerdict::Ack)?;
    consumer.settle(&consumer.next(SOON)?.unwrap(), JobVerdict::Reject)?;
    let mut selection = Selection::default();
    (selection.topic, selection.member) = ("dead".into(), Some("a".into()));
    let dead = log.select(selection, None)?;
    while !matches!(block_on(dead.next_async())?, LogNews::Event(event) if *event.data == [2]) {}
    assert!(matches!(&log.readers()?[..], [ReaderStats { name, position: None, .. }] if name == "billing"));
    consumer.close();
    assert!(consumer.is_closed());

    let (sender, jobs) = mpsc::channel();
    let handler: JobHandler = Box::new(move |job, _| _ = sender.send(job.event.data[0]));
    log.on_job("audit", options, handler)?;
    assert_eq!(jobs.recv_timeout(MINUTE), Ok(1));
    log.purge()
}

fn cache(node: &Node) -> Result<()> {
    let cache: Cache = node.cache("pages")?;
    cache.set(b"k", b"v", Some(HOUR), SOON)?;
    let value: CacheValue = cache.get(b"k", SOON)?.unwrap();
    assert!(*value == *b"v" && !cache.add(b"k", b"w", None, SOON)? && cache.touch(b"k", None, SOON)?);
    assert!(matches!(cache.stats()?, CacheStats { entries: 1, .. }));
    assert!(matches!(cache.run(b"k", CacheAction::Pop, b"", SOON)?, CacheOutcome { ok: true, .. }));
    assert_eq!(cache.incr(b"n", 4, None, SOON)?, 4);
    let increment = CacheAction::Incr { by: 1, ttl: None, create: false };
    let call: CacheCall = cache.begin(vec![CacheOperation::new(b"n", increment, b"")])?;
    assert_eq!(block_on(call.wait_async())?[0].number, 5);
    cache.clear(SOON)?;
    assert!(!cache.delete(b"n", SOON)?);
    cache.begin_clear()?.wait(SOON)?;
    cache.close();
    assert_eq!(node.cache_with("other", None)?.name(), "other");
    Ok(())
}

fn two_members(a: &Node) -> Result<()> {
    let b = Node::new(&config("b", &[("compressor", "declining"), ("compress_min", "256")])?, None)?;
    b.set_compressor(Arc::new(Declining))?;
    b.set_peer_store(Arc::new(OnePeer(a.address()?)))?;
    let (sender, messages) = mpsc::channel();
    b.on_message("news", Box::new(move |message| _ = sender.send(message.data()[0])))?;
    b.start()?;
    // The acknowledgement shows that the two have found each other.
    let (ours, _theirs) = (a.collection(CollectionKind::Set, "met")?, b.collection(CollectionKind::Set, "met")?);
    ours.wait(ours.insert(b"", None)?, Copies::Others(1), SOON)?;
    assert_eq!(a.broadcast_many(&[("news", &[1]), ("news", &[2])], ToAll::default(), SOON)?.len(), 2);
    assert_eq!(messages.recv_timeout(MINUTE).unwrap() + messages.recv_timeout(MINUTE).unwrap(), 3);

    let (sender, ticks) = mpsc::channel();
    a.on_tick(Box::new(move || _ = sender.send(())))?;
    ticks.recv_timeout(MINUTE).unwrap();
    a.on_gossip_with(GossipEvent::ROUNDS | GossipEvent::DELTAS, Box::new(|_| {}))?;
    assert!(matches!(block_on(a.watch_gossip_with(GossipEvent::TICKS)?.next_async())?, GossipEvent::Tick));
    a.shuffle()?;
    assert_eq!(a.suspect("nobody").unwrap_err().code, Code::NotFound);
    b.free()
}

fn transactions() -> Result<()> {
    let node = start("a", &[("quorum", "a"), ("quorum_lease", "1m")])?;
    let keys = node.agreed("config")?;
    let before = keys.put(b"draft", b"", SOON)?;
    let create = || {
        Transaction::new()
            .when_version(b"draft", Compare::GreaterOrEqual, before)
            .when_value(b"k", Compare::Equal, None)
            .delete(b"draft")
            .write(AgreedWrite::new(b"k", Some(b"v")).lifetime(Lifetime::Ttl(HOUR)))
    };
    let after = keys.transact(create(), SOON)?;
    assert_eq!(block_on(keys.transact_async(create())).unwrap_err().code, Code::Changed);
    assert!(keys.get_consistent(b"k", SOON)?.unwrap().version == after && keys.revision(SOON)? >= after);
    assert!(block_on(keys.get_consistent_async(b"draft"))?.is_none());
    let history: AgreedHistory = keys.watch_since(b"", before)?;
    assert!(matches!(history.next(SOON)?, Some(HistoryEvent::Change { ends_transaction: false, .. })));
    assert!(matches!(block_on(history.next_async())?, HistoryEvent::Change { entry, .. } if entry.version == after));
    history.close();
    block_on(keys.write_async(&[AgreedWrite::new(b"k", None)]))?;
    block_on(keys.refresh_async())?;
    assert!(keys.get(b"k")?.is_none());
    node.free()
}

fn locks(node: &Node, name: &str) -> Result<()> {
    let _work: Work = node.begin_work()?;
    let keys = node.agreed(name)?.with_lock_delay(Duration::from_millis(10));
    let lock = block_on(keys.lock_async(b"l"))?;
    let fence = block_on(lock.wait_async())?;
    let claimed: Vec<ClaimedKey> = node.claimed_keys(SOON)?;
    let handed = block_on(lock.hand_over_async("nobody"));
    // If this commits, the lock was held during the calls above.
    keys.transact(Transaction::new().while_holding(&lock).while_granted(&keys, b"l", fence).put(b"k", b"v"), SOON)?;
    assert!(handed.is_err() && claimed.iter().any(|key| key.name == name && key.holders[0].1 == fence));
    block_on(lock.release_async())?;
    assert!(keys.run_once(b"once", SOON, |lock| lock.check())?.is_some());
    assert!(keys.run_once(b"once", SOON, |lock| lock.check())?.is_none());
    Ok(())
}

fn certificates(directory: &Path) -> Result<()> {
    let (authority, member) = (directory.join("authority"), directory.join("member"));
    let authority_key = identity(&authority)?;
    let certificate = issue_certificate(&authority, &identity(&member)?, "added-rs", "m", Role::Admin, Some(HOUR))?;
    install_certificate(&member, &certificate)?;
    let node = start("m", &[("identity", member.to_str().unwrap()), ("identity_authority", &authority_key)])?;
    node.revoke(&issue_revocation(&authority, &identity(directory.join("stolen"))?, "added-rs")?)?;
    node.free()
}

/// Runs in virtual time, without sockets.
fn endpoint(directory: &Path) -> Result<()> {
    let mut now = Now { mono: Instant::ZERO, wall: Wall(1_700_000_000_000) };
    let files = Arc::new(Own(Directory::open(&directory.join("endpoint")).unwrap()));
    let address = "127.0.0.1:1".parse().unwrap();
    let mut endpoint = Endpoint::with_data(&config("e", &[("quorum", "e")])?, address, now, [7; 32], Some(files))?;
    let map: ReplicaId = endpoint.open_collection(now, CollectionKind::Map, "map", None)?;
    let text = endpoint.open_collection(now, CollectionKind::Text, "text", None)?;
    let log = endpoint.open_log(now, "log", None, None)?;
    let write = endpoint.write(now, map, &[Write::new(b"k", Operation::Put(b"v"))])?;
    endpoint.wait_durable(now, map, write, Copies::Majority, MINUTE)?;
    let append = endpoint.append(now, log, &[("paid", b"1")])?;
    endpoint.wait(now, log, append, Copies::Majority, MINUTE)?;
    endpoint.insert_text(now, text, 0, "abc")?;
    endpoint.delete_text(now, text, 0..1)?;
    let lock = endpoint.lock(now, "l", Claim::default())?;

    let (mut confirmed, mut is_ready, mut granted) = (0, false, None);
    while confirmed < 2 || !is_ready || granted.is_none() {
        now = Now { mono: now.mono + Duration::from_millis(10), wall: Wall(now.wall.0 + 10) };
        assert!(now.mono < Instant::ZERO + MINUTE);
        endpoint.handle_timeout(now);
        while let Some(event) = endpoint.poll_event(now) {
            match event {
                EndpointEvent::Confirmed { result: Ok(()), .. } => confirmed += 1,
                EndpointEvent::Data { replica, event: DataEvent::Ready, .. } => is_ready |= replica == map,
                EndpointEvent::Locked { fence, .. } => granted = Some(fence?),
                _ => {}
            }
        }
        while endpoint.poll_transmit().is_some() {}
    }
    assert_eq!(Some(endpoint.check_lock(now, lock)?), granted);
    endpoint.unlock(now, lock)?;
    assert!(endpoint.get(now, map, b"k")?.is_some() && endpoint.list(now, map, b"")?.len() == 1);
    assert_eq!(endpoint.text(text)?, "bc");
    let mut cursor: LogCursor = endpoint.cursor(log, "paid", None)?;
    assert!(matches!(endpoint.read(now, &mut cursor)?, Some(LogNews::Event(_))));
    endpoint.close(now, map)
}

fn config(name: &str, options: &[(&str, &str)]) -> Result<Config> {
    let mut config = Config::builder(Profile::Local).name(name).bind("127.0.0.1:0").key([7; 32]).build()?;
    for (key, value) in [("cluster", "added-rs"), ("suspicion_mult", "100")].iter().chain(options) {
        config.set(key, value)?;
    }
    Ok(config)
}

fn start(name: &str, options: &[(&str, &str)]) -> Result<Node> {
    let node = Node::new(&config(name, options)?, None)?;
    node.start()?;
    node.settled(SOON)?;
    Ok(node)
}

fn block_on<T>(future: impl Future<Output = T> + Send) -> T {
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let (mut future, started) = (std::pin::pin!(future), std::time::Instant::now());
    loop {
        if let Poll::Ready(value) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return value;
        }
        thread::park_timeout(MINUTE);
        assert!(started.elapsed() < MINUTE, "the future has not finished");
    }
}

struct Unpark(thread::Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

// These implementations stop compiling if a trait gains a required method.

struct Declining;

impl Compressor for Declining {
    fn compress(&self, _: &[u8], _: &mut [u8]) -> Option<usize> {
        None
    }
    fn decompress(&self, _: &[u8], _: &mut [u8]) -> Option<usize> {
        None
    }
}

struct OnePeer(SocketAddr);

impl PeerStore for OnePeer {
    fn load(&self) -> std::result::Result<Vec<SocketAddr>, String> {
        Ok(vec![self.0])
    }
    fn save(&self, _: &[SocketAddr]) -> std::result::Result<(), String> {
        Ok(())
    }
}

struct Own<T>(T);

impl Files for Own<Directory> {
    fn location(&self) -> String {
        self.0.location()
    }
    fn exists(&self) -> bool {
        self.0.exists()
    }
    fn names(&self) -> Stored<Vec<String>> {
        self.0.names()
    }
    fn open(&self, name: &str) -> Stored<Option<Arc<dyn File>>> {
        Files::open(&self.0, name)
    }
    fn create(&self, name: &str, len: u64) -> Stored<Arc<dyn File>> {
        Ok(Arc::new(Own(self.0.create(name, len)?)))
    }
    fn create_empty(&self, name: &str) -> Stored<Arc<dyn File>> {
        Ok(Arc::new(Own(self.0.create_empty(name)?)))
    }
    fn rename(&self, from: &str, to: &str) -> Stored<()> {
        self.0.rename(from, to)
    }
    fn remove(&self, name: &str) -> Stored<()> {
        self.0.remove(name)
    }
    fn aside(&self, work: Box<dyn FnOnce() + Send>) {
        work();
    }
    fn salt(&self) -> Stored<u32> {
        self.0.salt()
    }
}

impl File for Own<Arc<dyn File>> {
    fn size(&self) -> Stored<u64> {
        self.0.size()
    }
    fn read_at(&self, at: u64, buf: &mut [u8]) -> Stored<usize> {
        self.0.read_at(at, buf)
    }
    fn write_at(&self, at: u64, bytes: &[u8]) -> Stored<()> {
        self.0.write_at(at, bytes)
    }
    fn truncate(&self, len: u64) -> Stored<()> {
        self.0.truncate(len)
    }
    fn sync(&self) -> Stored<()> {
        self.0.sync()
    }
    fn has_name(&self, name: &str) -> bool {
        self.0.has_name(name)
    }
}
