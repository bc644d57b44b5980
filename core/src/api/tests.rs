//! Tests that no call hangs: each waiting call is combined with each way in which its node may end.

use std::net::{TcpListener, UdpSocket};
use std::sync::Arc;
use std::thread::{self, ScopedJoinHandle};

use super::backpressure::send_blocking;
use crate::delivery::stream::Stream;
use crate::net::threads::Command;
use crate::node::turn::Origin;
use crate::node::{Live, Node, Shared};
use crate::pending::Pending;
use crate::types::{NodeState, Wait};
use crate::until::until;
use bruit_proto::config::Config;
use bruit_proto::engine::{Question, Sending};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::message::{ToAll, Verdict};
use bruit_proto::time::Duration;
use bruit_proto::view::EventKind;

/// How another thread ends the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    Stop,
    StopLater,
    Free,
    Release,
    /// A panic under the engine's lock.
    Panic,
    /// A panic of the driver thread.
    DriverPanic,
}

const WAYS: [Way; 6] = [Way::Stop, Way::StopLater, Way::Free, Way::Release, Way::Panic, Way::DriverPanic];

impl Way {
    fn end(self, node: &Node) {
        match self {
            Way::Stop => node.stop(Wait::Forever).unwrap(),
            Way::StopLater => _ = node.stop(Wait::Now),
            Way::Free => node.free().unwrap(),
            Way::Release => node.release(),
            Way::Panic => {
                let broken = node.shared().call(|_, _, _| std::panic::resume_unwind(Box::new("on purpose")));
                assert_eq!(broken.map(|()| 0).unwrap_err().code, Code::Failed);
            }
            Way::DriverPanic => node.shared().command(Command::Panic),
        }
    }

    /// The code of a call that was waiting when the node ended.
    fn code(self) -> Code {
        if matches!(self, Way::Panic | Way::DriverPanic) { Code::Failed } else { Code::Canceled }
    }

    /// The code of a call that is made afterwards, or of one that may still read what was queued.
    fn code_afterwards(self) -> Code {
        if matches!(self, Way::Panic | Way::DriverPanic) { Code::Failed } else { Code::State }
    }
}

fn small(name: &str) -> Config {
    let mut config = Config::new();
    let life = [("name", name), ("bind", "127.0.0.1:0"), ("dispatch", "manual"), ("profile", "local")];
    // An unanswered join or leave must not end by itself during the test.
    let timers =
        [("join_timeout", "60s"), ("probe_interval", "60s"), ("probe_timeout", "30s"), ("probe_timeout_min", "30s")];
    let limits = [("inbox_bytes", "64KiB"), ("lane_window", "64KiB"), ("send_queue", "64KiB")];
    for (key, value) in life.into_iter().chain(timers).chain(limits) {
        config.set(key, value).unwrap();
    }
    config.keys = vec![[7; 32]];
    config
}

fn started(config: &Config) -> Node {
    let node = Node::new(config, None).unwrap();
    node.start().unwrap();
    node
}

/// Nodes "a" and "b", which list each other.
fn pair() -> [Node; 2] {
    let a = started(&small("a"));
    let mut config = small("b");
    config.seeds = vec![a.address().unwrap().to_string()];
    let b = started(&config);
    for node in [&a, &b] {
        until(|| node.members().unwrap().members.len() == 2);
    }
    [a, b]
}

/// An address that accepts datagrams and connections, and never answers.
fn silent() -> (String, (TcpListener, UdpSocket)) {
    loop {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap();
        if let Ok(socket) = UdpSocket::bind(addr) {
            return (addr.to_string(), (listener, socket));
        }
    }
}

fn failed<T>(result: Result<T>) -> Code {
    result.err().expect("nothing else ends the wait").code
}

/// Sometimes there is space, and the node ends between two calls. Then the next call finds the node stopped, and no
/// call has waited.
fn as_if_it_waited(code: Code) -> Code {
    if code == Code::State { Code::Canceled } else { code }
}

/// Sends until the queue is full, and then waits.
fn send_for_ever(node: &Node, to: &str) -> Code {
    loop {
        if let Err(error) = node.send(to, "unread", &[7; 10_000], Sending::Reliable, Wait::Forever) {
            return as_if_it_waited(error.code);
        }
    }
}

fn write_for_ever(stream: &Stream) -> Code {
    loop {
        if let Err(error) = stream.write(&[7; 10_000], Wait::Forever) {
            return as_if_it_waited(error.code);
        }
    }
}

/// The wait of a broadcast or a query whose neighbours' queues are full.
fn wait_for_neighbours(node: &Arc<Shared>) -> Code {
    failed(send_blocking(node, Origin::Application, "a", Wait::Forever, |_, _, _| {
        Err::<(), _>(Error::new(Code::Busy, "as planned"))
    }))
}

#[test]
fn each_call_that_waits_returns_as_soon_as_its_node_ends() {
    for way in WAYS {
        let [a, b] = pair();
        // These queues take the messages, and nothing reads them.
        let _unread = [a.message_queue("unread").unwrap(), b.message_queue("unread").unwrap()];
        let _questions = b.message_queue("question").unwrap();
        // Never called, because the node dispatches manually and the test does not dispatch: the broadcast waits there.
        b.on_validate("news", Box::new(|_| Verdict::Accept)).unwrap();
        let accepted = b.mixed_queue(0, 10).unwrap();
        accepted.listen_to_streams("stream").unwrap();
        let streams = [(); 2].map(|()| a.open_stream("b", "stream", false).unwrap());
        let events = a.queue(EventKind::Conflict.bit(), 10).unwrap();
        let messages = a.message_queue("never").unwrap();
        let question = Question { topic: "question", timeout: Some(Duration::from_secs(600)), ..Question::default() };
        let query = a.query(&question, Wait::Forever).unwrap();
        let (silent_address, _silent) = silent();
        while a.next_event().unwrap().is_some() {}

        thread::scope(|scope| {
            // Each call with the code that it has to return.
            let (waiting, afterwards) = (way.code(), way.code_afterwards());
            let calls: Vec<(&str, ScopedJoinHandle<'_, Code>, Code)> = vec![
                ("send", scope.spawn(|| send_for_ever(&a, "b")), waiting),
                ("send to oneself", scope.spawn(|| send_for_ever(&a, "a")), waiting),
                ("broadcast, query", scope.spawn(|| wait_for_neighbours(a.shared())), waiting),
                (
                    "broadcast with a receipt",
                    scope.spawn(|| failed(a.broadcast_wait("news", b"!", ToAll::default(), Wait::Forever))),
                    waiting,
                ),
                ("request", scope.spawn(|| failed(a.request("b", "question", b"?", Wait::Forever))), waiting),
                ("join", scope.spawn(|| failed(a.join(&[&silent_address], Wait::Forever))), waiting),
                ("read of a stream", scope.spawn(|| failed(streams[0].read(&mut [0; 8], Wait::Forever))), waiting),
                ("write to a stream", scope.spawn(|| write_for_ever(&streams[1])), waiting),
            ];
            let wait = scope.spawn(|| {
                loop {
                    match a.wait(Wait::Forever) {
                        Ok(_) => while a.next_event().is_ok_and(|event| event.is_some()) {},
                        Err(error) => break error.code,
                    }
                }
            });
            let of_events = scope.spawn(|| events.wait(Wait::Forever) && events.is_closed());
            let of_messages = scope.spawn(|| messages.wait(Wait::Forever) && messages.is_closed());
            let of_answers = scope.spawn(|| query.progress(Wait::Forever).is_none() && query.is_over());

            let waits = |live: &mut Live| {
                let Pending { senders, membership, requests, queries, .. } = &live.pending;
                [senders.count(), membership.count(), requests.count(), queries.count()] == [3, 1, 1, 2]
            };
            until(|| a.shared().peek(waits).unwrap());
            way.end(&a);
            for (call, thread, code) in calls {
                assert_eq!(thread.join().unwrap(), code, "{call}, {way:?}");
            }
            assert_eq!(wait.join().unwrap(), afterwards, "wait, {way:?}");
            assert!(of_events.join().unwrap(), "a queue of events, {way:?}");
            assert!(of_messages.join().unwrap(), "a queue of messages, {way:?}");
            assert!(of_answers.join().unwrap(), "answers of many, {way:?}");
            assert_eq!(failed(a.send("b", "", b"", Sending::Reliable, Wait::Forever)), afterwards);
        });
        assert_eq!(a.stop(Wait::Forever), Ok(()));
        assert_eq!(a.state(), NodeState::Stopped);
    }
}

#[test]
fn the_wait_for_the_first_view_ends_as_soon_as_its_node_does() {
    let (silent_address, _silent) = silent();
    for way in WAYS {
        let mut config = small("a");
        config.seeds = vec![silent_address.clone()];
        let a = started(&config);
        thread::scope(|scope| {
            let waiter = scope.spawn(|| failed(a.settled(Wait::Forever)));
            until(|| a.shared().peek(|live| live.pending.membership.count() > 0).unwrap());
            way.end(&a);
            assert_eq!(waiter.join().unwrap(), way.code(), "{way:?}");
        });
        assert_eq!(a.stop(Wait::Forever), Ok(()));
    }
}

#[test]
fn a_leave_ends_as_soon_as_its_node_does() {
    for way in WAYS {
        let [a, b] = pair();
        thread::scope(|scope| {
            // The peer is silent while its engine is locked. A stopped one would refuse connections, which ends the
            // leave.
            let leaving = b.shared().peek(|_| {
                let leaving = scope.spawn(|| failed(a.leave(Wait::Forever)));
                until(|| a.shared().peek(|live| live.pending.membership.count() > 0).unwrap());
                way.end(&a);
                until(|| leaving.is_finished());
                leaving
            });
            assert_eq!(leaving.unwrap().join().unwrap(), way.code(), "{way:?}");
        });
        assert_eq!(a.stop(Wait::Forever), Ok(()));
    }
}
