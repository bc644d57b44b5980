use std::net::SocketAddr;
use std::sync::atomic::Ordering::Acquire;
use std::sync::{Arc, OnceLock};

use super::{Node, Runtime};
use crate::delivery::callbacks::LogSink;
use crate::delivery::logging::level;
use crate::discovery::remembered::Remembered;
use crate::discovery::resolver::tests::hold;
use crate::net::driven::Driven;
use crate::net::threads::Command;
use crate::types::{Adopt, NodeState, Wait};
use crate::until::until;
use bruit_os::clock;
use bruit_proto::config::Config;
use bruit_proto::error::Code;
use bruit_proto::outbox::Outbox;
use bruit_proto::time::{Duration, Instant};
use bruit_proto::view::EventKind;
use bruit_proto::wire::encryption::Replies;

fn settings(name: &str) -> Config {
    let mut config = Config::new();
    // An unanswered join must not end by itself during the test.
    for (key, value) in [("name", name), ("bind", "127.0.0.1:0"), ("dispatch", "manual"), ("join_timeout", "60s")] {
        config.set(key, value).unwrap();
    }
    config.keys = vec![[7; 32]];
    config
}

fn node(name: &str, runtime: &Runtime) -> Node {
    let node = Node::new(&settings(name), Some(runtime.clone())).unwrap();
    node.start().unwrap();
    node
}

#[test]
fn a_panic_under_the_lock_fails_its_node_and_no_other() {
    let runtime = Runtime::new().unwrap();
    let [bad, good] = ["bad", "good"].map(|name| node(name, &runtime));
    let address = bad.address().unwrap();
    // Without the panic hook, and so without output to stderr.
    let broken = bad.shared().call(|_, _, _| std::panic::resume_unwind(Box::new("on purpose")));
    assert_eq!(broken.map(|()| 0).unwrap_err().code, Code::Failed);
    assert_eq!(bad.state(), NodeState::Failed);
    let told = std::iter::from_fn(|| bad.next_event().unwrap()).find(|e| e.kind == EventKind::Fatal);
    assert!(told.expect("a FATAL event").text.unwrap().contains("on purpose"));
    assert_eq!(bad.join(&["127.0.0.1:1"], Wait::Forever).unwrap_err().code, Code::Failed);
    assert_eq!(bad.members().unwrap_err().code, Code::Failed);
    assert_eq!(bad.set_meta(&[]).unwrap_err().code, Code::Failed);
    assert_eq!(bad.on_event(1, Box::new(|_| {})).unwrap_err().code, Code::Failed);
    assert_eq!(bad.stop(Wait::Forever), Ok(()));
    assert_eq!(bad.state(), NodeState::Stopped);
    std::net::UdpSocket::bind(address).expect("its port is free");

    let third = node("third", &runtime);
    assert_eq!(third.join(&[&good.address().unwrap().to_string()], Wait::Forever), Ok(1));
}

#[test]
fn what_was_queued_before_a_node_failed_is_read_and_no_wait_blocks() {
    let node = node("a", &Runtime::new().unwrap());
    let queue = node.queue(u32::MAX, 10).unwrap();
    let _ = node.shared().call(|_, _, _| std::panic::resume_unwind(Box::new("on purpose")));
    assert_eq!(node.wait(Wait::Forever), Ok(true));
    let last = std::iter::from_fn(|| node.next_event().unwrap()).last().unwrap();
    assert_eq!(last.kind, EventKind::Fatal);
    assert_eq!(node.wait(Wait::Forever).unwrap_err().code, Code::Failed);
    assert!(queue.wait(Wait::Forever) && queue.is_closed());
    assert_eq!(std::iter::from_fn(|| queue.try_next()).last().unwrap().kind, EventKind::Fatal);
    assert!(queue.wait(Wait::Forever), "the end");
    assert_eq!(node.queue(1, 1).unwrap_err().code, Code::Failed);
}

#[test]
fn a_driver_that_panics_fails_all_its_nodes_and_ends_all_waits() {
    let runtime = Runtime::new().unwrap();
    let nodes = ["a", "b"].map(|name| node(name, &runtime));
    let addresses = nodes.each_ref().map(|node| node.address().unwrap());
    let waiting = std::thread::scope(|scope| {
        let waiting = scope.spawn(|| nodes[0].join(&[&dead_end().to_string()], Wait::Forever));
        until(|| nodes[0].shared().peek(|live| live.pending.membership.count() > 0).unwrap());
        nodes[0].shared().command(Command::Panic);
        waiting.join().unwrap()
    });
    assert_eq!(waiting.unwrap_err().code, Code::Failed);
    for node in &nodes {
        while node.wait(Wait::Forever).is_ok_and(|items| items) {
            if let Some(event) = node.next_event().unwrap().filter(|e| e.kind == EventKind::Fatal) {
                assert!(event.text.unwrap().contains("on purpose"));
            }
        }
        assert_eq!(node.state(), NodeState::Failed);
        assert_eq!(node.set_meta(&[]).unwrap_err().code, Code::Failed);
    }
    for (node, address) in nodes.iter().zip(addresses) {
        assert_eq!(node.stop(Wait::Forever), Ok(()));
        assert_eq!(node.state(), NodeState::Stopped);
        std::net::UdpSocket::bind(address).expect("its port is free");
    }
    let late = Node::new(&settings("late"), Some(runtime.clone())).unwrap();
    assert_eq!(late.start().unwrap_err().code, Code::Io);
    assert_eq!(late.state(), NodeState::New);
}

#[test]
fn a_panic_on_the_driver_fails_its_node_and_no_other() {
    let runtime = Runtime::new().unwrap();
    let [bad, good] = ["bad", "good"].map(|name| node(name, &runtime));
    let waiting = std::thread::scope(|scope| {
        let waiting = scope.spawn(|| bad.join(&[&dead_end().to_string()], Wait::Forever));
        until(|| bad.shared().peek(|live| live.pending.membership.count() > 0).unwrap());
        let mut out = Outbox::new(1400);
        let panic = |_: &mut _, _: &mut _| std::panic::resume_unwind(Box::new(7));
        assert!(bad.shared().turn(&mut out, clock::now(), &[], &mut Replies::default(), panic).is_none());
        waiting.join().unwrap()
    });
    assert_eq!(waiting.unwrap_err().code, Code::Failed);
    assert_eq!(node("third", &runtime).join(&[&good.address().unwrap().to_string()], Wait::Forever), Ok(1));
}

#[test]
fn nothing_leads_out_of_stopped() {
    let node = node("a", &Runtime::new().unwrap());
    assert_eq!(node.stop(Wait::Forever), Ok(()));
    for state in [NodeState::Leaving, NodeState::Left, NodeState::Failed] {
        node.shared().set_state(state);
        assert_eq!(node.state(), NodeState::Stopped);
    }
}

#[test]
fn a_deadline_that_is_past_when_it_is_set_is_not_our_delay() {
    let node = node("a", &Runtime::new().unwrap());
    // A deadline at the very beginning of time.
    node.shared().peek(|live| live.engine.reconfigure(Instant::ZERO, node.shared().config.lock().clone())).unwrap();
    node.shared().poke_driver();
    until(|| !node.shared().io.poked.load(Acquire));
    // The node obeys a stop after that tick.
    assert_eq!(node.stop(Wait::Forever), Ok(()));
    assert_eq!(node.stat("late_ticks"), Ok(0));
}

#[test]
fn a_contact_is_called_while_the_name_of_another_one_is_looked_up() {
    let runtime = Runtime::new().unwrap();
    let [a, b] = ["a", "b"].map(|name| node(name, &runtime));
    let silence = hold("silent-contact.test");
    let address = a.address().unwrap();
    let contacts = [format!("silent-contact.test:{}", address.port()), address.to_string()];
    let joiner = b.clone();
    let join = std::thread::spawn(move || joiner.join(&[&contacts[0], &contacts[1]], Wait::Forever));
    until(|| b.members().unwrap().members.len() >= 2);
    assert!(!join.is_finished(), "the name may still answer");
    drop(silence);
    assert_eq!(join.join().unwrap(), Ok(2));
}

#[test]
fn a_join_whose_names_resolve_too_late_goes_on_by_itself() {
    let runtime = Runtime::new().unwrap();
    let [a, b] = ["a", "b"].map(|name| node(name, &runtime));
    let silence = hold("late.test");
    let contact = format!("late.test:{}", a.address().unwrap().port());
    let early = b.join(&[&contact], Wait::For(Duration::from_millis(20)));
    assert_eq!(early.unwrap_err().code, Code::Timeout);
    drop(silence);
    until(|| b.members().unwrap().members.len() >= 2);
}

#[test]
fn a_seed_whose_name_resolves_slowly_is_asked_for_once() {
    let mut config = settings("a");
    config.seeds = vec!["slow.test:1".into()];
    let node = Node::new(&config, None).unwrap();
    let silence = hold("slow.test");
    for _ in 0..3 {
        assert!(node.shared().services.seeds.resolve(node.shared(), &[0], &Remembered::default()).is_empty());
    }
    assert_eq!(Arc::weak_count(node.shared()), 1, "one question");
    drop(silence);
    until(|| Arc::weak_count(node.shared()) == 0);
    assert!(node.shared().services.seeds.is_idle(), "it may be asked again");
}

#[test]
fn a_node_does_not_wait_for_a_name_longer_than_for_a_member() {
    let mut config = settings("a");
    config.seeds = vec!["late-seed.test:1".into()];
    config.join_timeout = Duration::from_millis(100);
    let node = Node::new(&config, None).unwrap();
    let _silence = hold("late-seed.test");
    node.start().unwrap();
    assert_eq!(node.settled(Wait::Forever), Ok(()));
}

#[test]
fn a_log_sink_that_causes_lines_does_not_trap_the_dispatcher() {
    let own = Arc::new(OnceLock::<Node>::new());
    let node = own.clone();
    let sink = LogSink::new(level::INFO, move |_, _, _| {
        node.get().unwrap().shared().log(level::INFO, "test", || "again".into());
    });
    let node = own.get_or_init(|| Node::new_with(&settings("a"), None, Adopt::default(), Some(sink)).unwrap());
    node.shared().log(level::INFO, "test", || "first".into());
    for _ in 0..3 {
        assert_eq!(node.wait(Wait::Forever), Ok(true), "the line that the last one caused");
        assert_eq!(node.dispatch(0), Ok(0));
    }
    node.free().unwrap();
}

#[test]
fn a_stop_delivers_the_errors_that_were_logged_before_it() {
    let (tx, rx) = std::sync::mpsc::channel();
    let sink = LogSink::new(level::ERROR, move |_, _, text| _ = tx.send(text.to_owned()));
    let mut config = settings("a");
    config.set("dispatch", "thread").unwrap();
    let node = Node::new_with(&config, None, Adopt::default(), Some(sink)).unwrap();
    node.start().unwrap();
    (0..1000).for_each(|i| node.shared().log(level::ERROR, "test", || i.to_string()));
    node.free().unwrap();
    assert_eq!(rx.iter().count(), 1000);
}

/// An address that receives datagrams and never answers.
fn dead_end() -> SocketAddr {
    static SOCKET: OnceLock<std::net::UdpSocket> = OnceLock::new();
    SOCKET.get_or_init(|| std::net::UdpSocket::bind("127.0.0.1:0").unwrap()).local_addr().unwrap()
}
