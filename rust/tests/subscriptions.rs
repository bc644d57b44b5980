//! Awaiting watches, log readers and locks.

use std::fmt::Debug;
use std::pin::pin;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::task::{Context, Poll, Wake, Waker};
use std::thread;
use std::time::Duration;

use crate::support::in_time::in_time;
use crate::support::{SOON, node};
use bruit::{
    Activity, ActivityFilter, Change, Claim, Code, CollectionKind, Config, LogNews, Node, Profile, Result, Wait,
};
use futures_lite::future::{block_on, poll_once};

struct Wakes(Sender<()>);

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        let _ = self.0.send(());
    }
}

/// Checks that `future` is pending, runs `cause`, and returns the future's result. It polls again only after a wake-up.
fn after<T>(cause: impl FnOnce(), future: impl Future<Output = T> + Send) -> T {
    let (wake, woken) = channel();
    let waker = Waker::from(Arc::new(Wakes(wake)));
    let (mut cx, mut future) = (Context::from_waker(&waker), pin!(future));
    assert!(future.as_mut().poll(&mut cx).is_pending());
    cause();
    loop {
        woken.recv_timeout(Duration::from_secs(60)).expect("the task is woken");
        if let Poll::Ready(value) = future.as_mut().poll(&mut cx) {
            return value;
        }
    }
}

fn code<T>(result: Result<T>) -> Code {
    result.err().expect("the wait fails").code
}

fn ok<T, E: Debug>(result: std::result::Result<T, E>) {
    result.unwrap();
}

fn pair() -> (Node, Node) {
    let (a, b) = (node("a"), node("b"));
    b.join(&[&a.address().unwrap().to_string()], SOON).unwrap();
    (a, b)
}

/// Two members, of which "a" is the only voter.
fn voter_and_member() -> (Node, Node) {
    let [a, b] = ["a", "b"].map(|name| {
        let mut config = Config::builder(Profile::Local).name(name).bind("127.0.0.1:0").build().unwrap();
        config.set("quorum", "a").unwrap();
        config.set("quorum_lease", "3s").unwrap();
        let node = Node::new(&config, None).unwrap();
        node.start().unwrap();
        node
    });
    b.join(&[&a.address().unwrap().to_string()], SOON).unwrap();
    (a, b)
}

#[test]
fn a_task_awaits_the_changes_of_a_collection() {
    let (a, b) = pair();
    let [ours, theirs] = [&a, &b].map(|node| node.collection(CollectionKind::Map, "prices").unwrap());
    let watch = ours.watch(b"", None).unwrap();
    assert!(matches!(watch.next(SOON), Ok(Some(Change::Ready))));
    let change = after(|| ok(theirs.put(b"tea", b"3", None)), watch.next_async());
    assert!(matches!(change, Ok(Change::Put(entry)) if *entry.key == *b"tea"));
    assert_eq!(code(after(|| ok(ours.close()), watch.next_async())), Code::Canceled);
}

#[test]
fn dropping_a_woken_future_loses_no_change() {
    let a = node("a");
    let map = a.collection(CollectionKind::Map, "prices").unwrap();
    let watch = map.watch(b"", None).unwrap();
    assert!(matches!(watch.next(SOON), Ok(Some(Change::Ready))));
    let mut future = Box::pin(watch.next_async());
    assert!(block_on(poll_once(&mut future)).is_none());
    map.put(b"tea", b"3", None).unwrap();
    drop(future);
    assert!(matches!(block_on(poll_once(watch.next_async())), Some(Ok(Change::Put(_)))));
}

#[test]
fn a_task_awaits_the_events_and_the_activity_of_a_log() {
    let (a, b) = pair();
    let [ours, theirs] = [&a, &b].map(|node| node.log("orders").unwrap());
    let reader = ours.read("", None).unwrap();
    assert!(matches!(reader.next(SOON), Ok(Some(LogNews::Ready))));
    let news = after(|| ok(theirs.append("paid", b"17")), reader.next_async());
    assert!(matches!(news, Ok(LogNews::Event(event)) if *event.data == *b"17"));

    let mut created = ActivityFilter::default();
    (created.received, created.exchanged) = (false, false);
    let activity = ours.activity(created).unwrap();
    assert!(matches!(after(|| ok(ours.append("sent", b"17")), activity.next_async()), Ok(Activity::Created(_))));
    assert_eq!(code(after(|| activity.close(), activity.next_async())), Code::Canceled);
    assert!(matches!(reader.next(SOON), Ok(Some(LogNews::Event(_)))));
    assert_eq!(code(after(|| ok(a.stop(SOON)), reader.next_async())), Code::Canceled);
}

#[test]
fn a_task_awaits_metadata_and_gossip() {
    let (a, b) = pair();
    let meta = a.watch_meta("role").unwrap();
    let change = after(|| ok(b.set_meta(&[("role", Some(b"db"))])), meta.next_async()).unwrap();
    assert_eq!((&*change.member, change.value.as_deref()), ("b", Some(&b"db"[..])));
    let gossip = a.watch_gossip().unwrap();
    a.set_meta(&[("zone", Some(b"1"))]).unwrap();
    in_time(move || ok(block_on(gossip.next_async())));
    assert_eq!(code(after(|| ok(a.stop(SOON)), meta.next_async())), Code::Canceled);
}

#[test]
fn a_task_awaits_agreed_keys() {
    let (a, b) = voter_and_member();
    let [ours, theirs] = [&a, &b].map(|node| node.agreed("config").unwrap());
    let watch = theirs.watch().unwrap();
    let (key, entry) = after(|| ok(ours.put(b"limit", b"100", SOON)), watch.next_async()).unwrap();
    assert_eq!((key, entry.unwrap().value), (b"limit".to_vec(), Some(b"100".to_vec())));
    assert_eq!(code(after(|| ok(b.stop(SOON)), watch.next_async())), Code::Canceled);
    assert!(watch.is_closed());
}

#[test]
fn a_task_acquires_a_lock_when_its_holder_releases_it() {
    let (a, b) = voter_and_member();
    let [ours, theirs] = [&a, &b].map(|node| node.agreed("jobs").unwrap());
    let held = ours.lock(b"nightly", SOON).unwrap();
    let fence = held.check().unwrap();
    let next = after(|| drop(held), theirs.lock_async(b"nightly")).unwrap();
    assert!(next.check().unwrap() > fence);
}

#[test]
fn a_dropped_lock_future_leaves_no_claim() {
    let (a, b) = voter_and_member();
    let [ours, theirs] = [&a, &b].map(|node| node.agreed("jobs").unwrap());
    let held = ours.lock(b"nightly", SOON).unwrap();

    // While the claim is queued. The write commits after it.
    let mut queued = Box::pin(theirs.lock_async(b"nightly"));
    assert!(block_on(poll_once(&mut queued)).is_none());
    theirs.put(b"other", b"", SOON).unwrap();
    drop(queued);
    held.release(SOON).unwrap();
    ours.lock(b"nightly", SOON).unwrap().release(SOON).unwrap();

    // After a grant that the task has not seen.
    let watch = theirs.watch().unwrap();
    let granted = theirs.lock_async(b"nightly");
    let is_granted =
        || theirs.get(b"nightly").unwrap().is_some_and(|key| key.holders.iter().any(|(name, _)| &**name == "b"));
    while !is_granted() {
        watch.next(SOON).unwrap().expect("the key changes");
    }
    drop(granted);
    ours.lock(b"nightly", SOON).unwrap();
}

#[test]
fn a_cancel_or_a_stop_wakes_every_waiter_of_a_claim() {
    let (a, b) = voter_and_member();
    let [ours, theirs] = [&a, &b].map(|node| node.agreed("jobs").unwrap());
    let _held = ours.lock(b"nightly", SOON).unwrap();
    let claimed = theirs.claim(b"nightly", Claim::default()).unwrap();
    assert!(matches!(code(claimed.wait(Wait::Now)), Code::Timeout | Code::NoQuorum));
    thread::scope(|scope| {
        let threads = [(); 2].map(|()| scope.spawn(|| code(claimed.wait(SOON))));
        assert_eq!(code(after(|| ok(claimed.cancel()), claimed.wait_async())), Code::Canceled);
        assert_eq!(threads.map(|thread| thread.join().unwrap()), [Code::Canceled; 2]);
    });
    assert_eq!(code(after(|| ok(b.stop(SOON)), theirs.lock_async(b"nightly"))), Code::Canceled);
}
