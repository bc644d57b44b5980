//! Futures of requests, queues, locks and agreed keys, on an executor of a few lines: nothing else is needed.

use std::pin::pin;
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

use crate::support::{SOON, node};
use bruit::{AgreedWrite, Code, Config, EventKind, Node, Profile, Sending};

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut future = pin!(future);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(value) => return value,
            Poll::Pending => thread::park(),
        }
    }
}

#[test]
fn a_task_sends_requests_and_awaits_their_replies() {
    let (a, b) = (node("a"), node("b"));
    b.on_message("double", Box::new(|m| _ = m.reply(&[m.data(), m.data()].concat()))).unwrap();
    b.on_message("fail", Box::new(|m| _ = m.fail(Code::NotFound, "no such key"))).unwrap();
    a.join(&[&b.address().unwrap().to_string()], SOON).unwrap();
    fn can_go_to_another_thread(_: &impl Send) {}
    can_go_to_another_thread(&a.request_async("b", "double", b"", None));
    block_on(async {
        let both = ["x", "y"].map(|text| a.request_async("b", "double", text.as_bytes(), None));
        let mut replies = Vec::new();
        for request in both {
            replies.push(request.await.unwrap().data().to_vec());
        }
        assert_eq!(replies, [b"xx", b"yy"]);
        let refused = a.request_async("b", "fail", b"", None).await.unwrap_err();
        assert_eq!((refused.code, &*refused.text), (Code::NotFound, "no such key"));
        assert_eq!(a.request_async("nobody", "double", b"", None).await.unwrap_err().code, Code::NotFound);
    });
}

#[test]
fn a_dropped_request_is_cancelled_and_a_stopped_node_answers_those_that_wait() {
    // Only one request may wait at a time.
    let config = Config::builder(Profile::Local).name("a").bind("127.0.0.1:0").max_requests(1).build().unwrap();
    let (a, b) = (Node::new(&config, None).unwrap(), node("b"));
    a.start().unwrap();
    // The handler keeps the requests, so only the requester can end them.
    let (keep, kept) = channel();
    b.on_message("wait", Box::new(move |message| keep.send(message.clone()).unwrap())).unwrap();
    a.join(&[&b.address().unwrap().to_string()], SOON).unwrap();
    let dropped = a.request_async("b", "wait", b"", None);
    let _first = kept.recv().unwrap();
    assert_eq!(block_on(a.request_async("b", "wait", b"", None)).unwrap_err().code, Code::Limit);
    drop(dropped);
    let stopped = a.request_async("b", "wait", b"", None);
    let _second = kept.recv().unwrap();
    a.free().unwrap();
    assert_eq!(block_on(stopped).unwrap_err().code, Code::Canceled);
}

#[test]
fn a_task_reads_queues_until_they_end() {
    let (a, b) = (node("a"), node("b"));
    let (mut news, mut joins) = (a.message_queue("news").unwrap(), a.queue(EventKind::Join.bit(), 16).unwrap());
    let mut all = a.mixed_queue(0, 16).unwrap();
    all.listen("news").unwrap();
    let reader = thread::spawn(move || {
        block_on(async {
            let joined = joins.next().await.unwrap().member.clone().unwrap();
            let mut texts = Vec::new();
            while let Some(message) = news.next().await {
                texts.push(String::from_utf8_lossy(message.data()).into_owned());
            }
            (joined.name.clone(), texts)
        })
    });
    b.join(&[&a.address().unwrap().to_string()], SOON).unwrap();
    for text in ["one", "two", "three"] {
        b.send("a", "news", text.as_bytes(), Sending::Reliable, SOON).unwrap();
        assert!(matches!(block_on(all.next()), Some(bruit::Heard::Message(m)) if m.data() == text.as_bytes()));
    }
    a.free().unwrap();
    let (joined, texts) = reader.join().unwrap();
    assert_eq!("b", joined);
    assert_eq!(texts, ["one", "two", "three"]);
}

#[test]
fn a_task_writes_agreed_keys_and_passes_a_lock_on() {
    fn spawnable<F: Send + 'static>(future: F) -> F {
        future
    }
    let mut config = Config::builder(Profile::Local).name("a").bind("127.0.0.1:0").build().unwrap();
    config.set("quorum", "a").unwrap();
    config.set("quorum_lease", "3s").unwrap();
    let a = Node::new(&config, None).unwrap();
    a.start().unwrap();
    let keys = a.agreed("jobs").unwrap();
    block_on(async {
        let create = [AgreedWrite::new(b"size", Some(b"10")).if_version(Some(0))];
        let (first, second) = (spawnable(keys.write_async(&create)), keys.write_async(&create));
        assert_eq!(second.await.unwrap_err().code, Code::Changed, "the first write began without a poll");
        let version = first.await.unwrap();
        spawnable(keys.refresh_async()).await.unwrap();
        assert_eq!(keys.get(b"size").unwrap().unwrap().version, version);

        let lock = keys.lock_async(b"nightly").await.unwrap();
        assert_eq!(lock.hand_over_async("a").await.unwrap_err().code, Code::NotFound);
        let next = keys.lock_async(b"nightly");
        lock.hand_over_async("a").await.unwrap();
        assert_eq!(lock.check().unwrap_err().code, Code::Lost);
        spawnable(next.await.unwrap().release_async()).await.unwrap();
        keys.lock(b"nightly", bruit::Wait::Now).unwrap();
    });
}
