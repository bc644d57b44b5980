//! The manners of the handles in Rust: weak references, conditions to wait for, loops, comparisons, errors and descriptors.

use std::error::Error as _;
use std::io;
use std::sync::mpsc::channel;

use crate::support::{SOON, node};
use bruit::config::Milli;
use bruit::{Code, CollectionKind, Config, Error, EventKind, Node, NodeState, Profile, Sending, Wait};

#[test]
fn a_node_ends_although_its_handler_uses_it() {
    let (a, b) = (node("a"), node("b"));
    let weak = b.downgrade();
    let (tell, told) = channel();
    let own = weak.clone();
    b.on_message(
        "where",
        Box::new(move |message| {
            let node = own.upgrade().expect("a running node has a handle");
            tell.send(node.name()).unwrap();
            _ = message.reply(node.address().unwrap().to_string().as_bytes());
        }),
    )
    .unwrap();
    a.join(&[&b.address().unwrap().to_string()], SOON).unwrap();
    assert_eq!(a.request("b", "where", b"", SOON).unwrap().data(), b.address().unwrap().to_string().as_bytes());
    assert_eq!("b", told.recv().unwrap());

    drop(b);
    // The handler is dropped with the node, and with it the sender.
    assert!(told.recv().is_err());
    assert!(weak.upgrade().is_none());
    a.wait_for(SOON, |view| view.find("b").is_none_or(|b| b.state != bruit::MemberState::Alive)).unwrap();
}

/// The program drops its handle while the handler has one, so the node ends in its own handler.
#[test]
fn a_handler_may_have_the_last_handle() {
    let node = node("a");
    let weak = node.downgrade();
    let ((tell, told), (go, gone)) = (channel(), channel());
    let own = weak.clone();
    let handler = move |_: &bruit::Message| {
        let node = own.upgrade().unwrap();
        tell.send(()).unwrap();
        gone.recv().unwrap();
        assert_eq!("a", node.name());
    };
    node.on_message("end", Box::new(handler)).unwrap();
    node.send("a", "end", b"", Sending::Reliable, SOON).unwrap();
    told.recv().unwrap();
    drop(node);
    assert_eq!(weak.upgrade().unwrap().state(), NodeState::Running);
    go.send(()).unwrap();
    // The handler is dropped with its node.
    assert!(told.recv().is_err());
    assert!(weak.upgrade().is_none());
}

#[test]
fn the_members_stay_readable_during_a_stop() {
    for _ in 0..20 {
        let node = node("a");
        std::thread::scope(|scope| {
            let stop = scope.spawn(|| node.stop(SOON));
            while !stop.is_finished() {
                node.members().unwrap();
            }
        });
    }
}

#[test]
fn a_program_waits_until_the_cluster_is_as_it_needs_it() {
    let (a, b) = (node("a"), node("b"));
    let alone = a.wait_for(SOON, |view| view.live().count() == 1).unwrap();
    assert_eq!("a", alone.local().name);
    let late = a.wait_for(Wait::Now, |view| view.live().count() == 2).unwrap_err();
    assert_eq!(late.code, Code::Timeout);

    std::thread::scope(|scope| {
        let waits = scope.spawn(|| a.wait_for(SOON, |view| view.with("role=db").count() == 1));
        b.join(&[&a.address().unwrap().to_string()], SOON).unwrap();
        b.set_meta(&[("role", Some(b"db"))]).unwrap();
        assert_eq!("b", waits.join().unwrap().unwrap().with("role=db").next().unwrap().name);

        let stopped = scope.spawn(|| a.wait_for(Wait::Forever, |view| view.live().count() == 9).unwrap_err());
        a.free().unwrap();
        let code = stopped.join().unwrap().code;
        assert!(matches!(code, Code::Canceled | Code::State), "{code:?}");
    });
    assert_eq!(a.wait_for(Wait::Forever, |_| false).unwrap_err().code, Code::State);
    std::thread::scope(|scope| {
        let endless = scope.spawn(|| b.wait_for(Wait::Forever, |_| false).unwrap_err());
        // Nobody is there to confirm it.
        let _ = b.leave(Wait::For(std::time::Duration::from_millis(100)));
        assert_eq!(endless.join().unwrap().code, Code::Canceled);
    });
    let config = Config::builder(Profile::Local).bind("127.0.0.1:0").build().unwrap();
    let new = Node::new(&config, None).unwrap();
    assert_eq!(new.wait_for(Wait::Forever, |_| true).unwrap_err().code, Code::State);
}

#[test]
fn a_view_is_a_list_of_members_and_names_compare_with_texts() {
    let (a, b) = (node("a"), node("b"));
    a.join(&[&b.address().unwrap().to_string()], SOON).unwrap();
    let view = a.members().unwrap();
    let mut names = Vec::new();
    for member in &*view {
        names.push(member.name.clone());
    }
    assert_eq!(["a", "b"][..], names[..]);
    assert!(view.iter().any(|member| "b" == member.name) && *"b" != names[0] && names[0].as_str() == "a");
}

#[test]
fn an_error_of_the_system_is_behind_ours_and_all_fit_into_io_results() {
    let taken = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let bind = taken.local_addr().unwrap().to_string();
    let config = Config::builder(Profile::Local).bind(bind).build().unwrap();
    let start = || -> io::Result<()> { Ok(Node::new(&config, None)?.start()?) };
    let error = start().unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
    let ours = error.downcast::<Error>().unwrap();
    let source = ours.source().and_then(|source| source.downcast_ref::<io::Error>()).unwrap();
    assert_eq!((source.kind(), source.raw_os_error()), (io::ErrorKind::AddrInUse, Some(ours.errno)));

    let late = Error::new(Code::Timeout, "too late");
    assert!(late.source().is_none());
    assert_eq!(io::Error::from(late).kind(), io::ErrorKind::TimedOut);
}

#[test]
#[cfg(unix)] // Windows has sockets, with other traits.
fn descriptors_are_borrowed_from_their_queues() {
    use std::os::fd::{AsFd, AsRawFd};

    let a = node("a");
    let (news, joins) = (a.message_queue("news").unwrap(), a.queue(EventKind::Join.bit(), 16).unwrap());
    let fd = news.as_fd().unwrap();
    assert_eq!(fd.as_raw_fd(), news.fd().unwrap());
    assert_ne!(joins.as_fd().unwrap().as_raw_fd(), fd.as_raw_fd());
    // A copy for an event loop that wants to own it.
    let copy = fd.as_fd().try_clone_to_owned().unwrap();
    a.send("a", "news", b"hello", Sending::Reliable, SOON).unwrap();
    assert!(news.wait(SOON));
    assert!(copy.as_raw_fd() >= 0 && news.try_next().is_some());

    let manual = Config::builder(Profile::Local).bind("127.0.0.1:0").dispatch(bruit::config::Dispatch::Manual).build();
    let manual = Node::new(&manual.unwrap(), None).unwrap();
    manual.start().unwrap();
    assert_eq!(manual.as_event_fd().unwrap().as_raw_fd(), manual.event_fd().unwrap());
    assert_eq!(a.as_event_fd().unwrap_err().code, Code::State);
    assert_eq!(manual.state(), NodeState::Running);
}

#[test]
fn join_returns_a_member_whose_first_reads_are_complete() {
    let builder = || Config::builder(Profile::Local).bind("127.0.0.1:0").quorum("a").suspicion_mult(Milli(100_000));
    let a = bruit::join(&builder().name("a").build().unwrap(), SOON).unwrap();
    let prices = a.collection(CollectionKind::Map, "prices").unwrap();
    prices.put(b"tea", b"4", None).unwrap();
    a.agreed("config").unwrap().put(b"limit", b"100", SOON).unwrap();

    let b = bruit::join(&builder().seed(a.address().unwrap().to_string()).build().unwrap(), SOON).unwrap();
    assert!(b.collection(CollectionKind::Map, "prices").unwrap().get(b"tea").unwrap().is_some());
    assert!(b.agreed("config").unwrap().get(b"limit").unwrap().is_some());
    assert_eq!(b.agreed("config").unwrap().list(b"").unwrap().len(), 1);

    // A configuration that names no edition leaves the node's as it is.
    assert_eq!(a.configure(&builder().name("a").build().unwrap()).unwrap(), [""; 0]);
    assert_eq!(a.get("readiness").unwrap(), "joined");

    let lost = bruit::join(&builder().seed("127.0.0.1:1").build().unwrap(), Wait::Now).unwrap_err();
    assert_eq!(lost.code, Code::Timeout);
}

#[test]
fn workers_keep_their_data_in_their_directory() {
    let directory = std::env::temp_dir().join(format!("bruit-workers-{}", std::process::id()));
    let config = Config::builder(Profile::Local).bind("127.0.0.1:0").suspicion_mult(Milli(100_000)).build().unwrap();
    let start = || bruit::worker(&directory, &config, SOON).unwrap();
    let (first, second) = (start(), start());
    // The voter moves to the second worker.
    first.leave(SOON).and_then(|()| first.stop(SOON)).unwrap();
    second.collection(CollectionKind::Map, "prices").unwrap().put(b"tea", b"4", None).unwrap();
    second.leave(SOON).and_then(|()| second.stop(SOON)).unwrap();

    let later = start();
    assert!(later.collection(CollectionKind::Map, "prices").unwrap().get(b"tea").unwrap().is_some());
    later.stop(SOON).unwrap();
    std::fs::remove_dir_all(directory).unwrap();
}
