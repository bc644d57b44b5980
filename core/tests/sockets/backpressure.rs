//! Applications that read too slowly, on real loopback sockets: which calls wait, which are refused, and what receipts
//! say.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::*};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use crate::support::{LIMIT, Witness, calm, cluster, eventually, set};
use bruit_core::engine::Sending::{Receipt, Reliable};
use bruit_core::error::Code;
use bruit_core::runtime::{Message, Node, Wait};
use bruit_core::view::EventKind;

const LONG: Wait = Wait::For(LIMIT);

fn pair(change: impl Fn(&mut bruit_core::Config)) -> [Witness; 2] {
    let nodes = cluster(2, |config| {
        calm(config);
        change(config);
    });
    nodes.try_into().unwrap_or_else(|_| unreachable!("there are two"))
}

fn small_queues(config: &mut bruit_core::Config) {
    for key in ["inbox_bytes", "send_queue", "lane_window"] {
        set(config, key, "64KiB");
    }
}

/// Sends until `stop` is set.
fn flood(node: &Node, to: &str, topic: &str, stop: &AtomicBool) {
    while !stop.load(SeqCst) {
        let _ = node.send(to, topic, &[0; 4_000], Reliable, Wait::For(Duration::from_millis(50)));
    }
}

/// Each handler waits for room at the other node, under the topic that this handler should be reading.
#[test]
fn callbacks_that_wait_for_each_other_get_an_error_and_continue() {
    let [a, b] = pair(small_queues);
    let (done, refused) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
    let stop = Arc::new(AtomicBool::new(false));
    for (me, other) in [(&a, "n001"), (&b, "n000")] {
        let (node, done, refused, stop) = (me.node.clone(), done.clone(), refused.clone(), stop.clone());
        let pass_on = move |message: &Message| {
            if stop.load(SeqCst) {
                return;
            }
            match node.send(other, "work", message.data(), Reliable, Wait::Forever) {
                Ok(_) => _ = done.fetch_add(1, SeqCst),
                Err(e) => {
                    assert!(e.code == Code::Deadlock && e.text.contains("waits for space at"), "{e}");
                    refused.fetch_add(1, SeqCst);
                }
            }
        };
        me.node.on_message("work", Box::new(pass_on)).unwrap();
    }
    std::thread::scope(|scope| {
        scope.spawn(|| flood(&a.node, "n001", "work", &stop));
        scope.spawn(|| flood(&b.node, "n000", "work", &stop));
        let counts = || (done.load(SeqCst), refused.load(SeqCst));
        eventually(
            "some are refused, and others pass",
            || counts().1 >= 3 && counts().0 >= 50,
            || format!("{:?}", counts()),
        );
        stop.store(true, SeqCst);
    });
}

#[test]
fn a_busy_handler_gets_its_answers() {
    let [a, b] = pair(small_queues);
    a.node.on_message("details", Box::new(|message| message.reply(b"!").unwrap())).unwrap();
    let (done, stop) = (Arc::new(AtomicU64::new(0)), AtomicBool::new(false));
    let (node, count) = (b.node.clone(), done.clone());
    let work = move |_: &Message| {
        assert_eq!(node.request("n000", "details", b"?", LONG).unwrap().data(), b"!");
        count.fetch_add(1, SeqCst);
    };
    b.node.on_message("job", Box::new(work)).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| flood(&a.node, "n001", "job", &stop));
        eventually("hundreds of jobs are done", || done.load(SeqCst) > 500, || format!("{done:?}"));
        stop.store(true, SeqCst);
    });
    assert_eq!(b.stat("handler_panics"), 0);
}

/// The status of a receipt.
fn confirmed(a: &Witness, topic: &str, data: &[u8]) -> i32 {
    let id = a.node.send("n001", topic, data, Receipt, LONG).unwrap().expect("a number");
    let status = Mutex::new(None);
    a.until("a receipt", |a| {
        let events = a.events();
        let receipt = events.iter().find(|e| e.kind == EventKind::Receipt && e.id == id);
        *status.lock().unwrap() = receipt.map(|e| e.status);
        receipt.is_some()
    });
    status.into_inner().unwrap().unwrap()
}

#[test]
fn a_receipt_says_whether_the_application_has_the_message() {
    let [a, b] = pair(|_| {});
    let queue = b.node.message_queue("heard").unwrap();
    assert_eq!(confirmed(&a, "heard", b"x"), 0);
    assert!(queue.try_next().is_some(), "it is there when the receipt comes");
    assert_eq!(confirmed(&a, "nobody listens", b"x"), Code::NoHandler as i32);
}

#[test]
fn finished_streams_that_nobody_reads_stop_their_sender_from_opening_more() {
    let [a, b] = pair(|config| {
        set(config, "stream_window", "64KiB");
        set(config, "max_member_streams", "8");
    });
    let (tell, streams) = mpsc::channel();
    b.node.on_stream("file", Box::new(move |stream| _ = tell.send(stream))).unwrap();
    let file = [7; 50_000];
    let mut whole = 0;
    let refused = (0..100).find_map(|_| {
        let stream = a.node.open_stream("n001", "file", false).unwrap();
        let written = stream.write(&file, LONG).and_then(|_| stream.shutdown());
        // The other side closes its end when it has read everything, or it refuses the stream.
        let end = written.and_then(|()| stream.read(&mut [0; 1], Wait::For(Duration::from_millis(200))));
        match end {
            Err(e) if e.code == Code::Limit => Some(e),
            _ => {
                whole += 1;
                None
            }
        }
    });
    assert!(refused.is_some_and(|e| e.text.contains("max_member_streams")) && (5..=12).contains(&whole), "{whole}");
    // No data of the accepted streams is lost, and reading them makes room for new ones.
    for _ in 0..whole {
        let stream = streams.recv_timeout(LIMIT).expect("a stream");
        let (mut read, mut part) = (0, [0; 8_192]);
        while let Ok(count @ 1..) = stream.read(&mut part, LONG) {
            read += count;
        }
        assert_eq!(read, file.len());
    }
    eventually(
        "there is room again",
        || {
            let stream = a.node.open_stream("n001", "file", false).unwrap();
            let _ = stream.write(b"x", LONG).and_then(|_| stream.shutdown());
            streams.recv_timeout(Duration::from_millis(100)).is_ok()
        },
        String::new,
    );
}
