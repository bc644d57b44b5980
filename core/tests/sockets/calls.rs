//! How a waiting call ends when what it waits for cannot happen: only its own thread could do it, the reader has gone,
//! a signal has arrived, or the process has forked. The tests in `core/src/api/tests.rs` show how calls end with
//! their node.

use std::net::{TcpListener, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread;

use crate::support::{LIMIT, config, eventually, in_own_process, set};
use bruit_core::config::Config;
use bruit_core::engine::Question;
use bruit_core::engine::Sending::Reliable;
use bruit_core::error::{Code, Result};
use bruit_core::message::{Body, ToAll, Verdict};
use bruit_core::runtime::{Adopt, LogSink, Node, Wait};
use bruit_core::view::EventKind;

const LONG: Wait = Wait::For(LIMIT);

fn started(name: &str, mode: &str, seeds: &[&Node]) -> Node {
    let seeds: Vec<String> = seeds.iter().map(|seed| seed.address().unwrap().to_string()).collect();
    let mut config = config(name, &seeds.iter().map(String::as_str).collect::<Vec<_>>());
    crate::support::calm(&mut config);
    set(&mut config, "dispatch", mode);
    set(&mut config, "inbox_bytes", "64KiB");
    let node = Node::new(&config, None).unwrap();
    node.start().unwrap();
    node
}

/// The nodes "a" and "b", which list each other.
fn pair(mode: &str) -> [Node; 2] {
    let a = started("a", "thread", &[]);
    let b = started("b", mode, &[&a]);
    for node in [&a, &b] {
        until("they find each other", || node.members().unwrap().members.len() == 2);
    }
    [a, b]
}

fn until(what: &str, fact: impl FnMut() -> bool) {
    eventually(what, fact, String::new);
}

fn code<T: std::fmt::Debug>(result: Result<T>) -> Code {
    result.expect_err("it must fail").code
}

/// Sends a request whose reply comes later.
fn ask(node: &Node, to: &str, topic: &str) -> Receiver<Result<Body>> {
    let (tell, told) = channel();
    node.request_start(to, topic, b"?", None, Box::new(move |answer| _ = tell.send(answer))).unwrap();
    told
}

// ---- waiting for oneself

#[test]
fn a_callback_that_waits_for_room_that_only_callbacks_can_make_gets_an_error() {
    let node = started("a", "thread", &[]);
    let (tell, told) = channel();
    let own = Mutex::new(Some(node.clone()));
    let flood = move |m: &bruit_core::runtime::Message| {
        // Messages that this callback sends come here as well, later.
        let Some(own) = own.lock().unwrap().take() else { return };
        let sent = (0..100).map(|_| own.send("a", m.topic(), &[7; 10_000], Reliable, Wait::Forever));
        tell.send(sent.filter_map(Result::err).map(|error| error.code).next()).unwrap();
    };
    node.on_message("flood", Box::new(flood)).unwrap();
    node.send("a", "flood", b"go", Reliable, LONG).unwrap();
    assert_eq!(told.recv_timeout(LIMIT).unwrap(), Some(Code::Deadlock));
    node.free().unwrap();
}

#[test]
fn a_callback_may_wait_for_room_that_another_thread_makes() {
    let node = started("a", "thread", &[]);
    let queue = node.message_queue("read elsewhere").unwrap();
    let (tell, told) = channel();
    let own = node.clone();
    let send = move |_: &_| {
        let sent = (0..100).map(|_| own.send("a", "read elsewhere", &[7; 10_000], Reliable, Wait::Forever));
        tell.send(sent.filter(Result::is_ok).count()).unwrap();
        let said = (0..100).map(|_| own.broadcast("", &[7; 10_000], ToAll { loopback: true, ordered: false }, LONG));
        tell.send(said.filter(Result::is_ok).count()).unwrap();
    };
    node.on_message("go", Box::new(send)).unwrap();
    node.send("a", "go", b"", Reliable, LONG).unwrap();
    for _ in 0..100 {
        until("it comes", || queue.try_next().is_some());
    }
    assert_eq!([(); 2].map(|()| told.recv_timeout(LIMIT).unwrap()), [100, 100]);
    node.free().unwrap();
}

#[test]
fn a_callback_may_wait_for_the_first_view_and_for_receipts() {
    let a = started("a", "thread", &[]);
    a.on_message("news", Box::new(|_| {})).unwrap();
    let b = Node::new(&config("b", &[&a.address().unwrap().to_string()]), None).unwrap();
    let (tell, told) = channel();
    let own = b.clone();
    // The first JOIN event comes before SETTLED.
    let wait = move |_: &_| {
        let settled = own.settled(LONG);
        tell.send((settled, own.broadcast_wait("news", b"!", ToAll::default(), LONG))).unwrap();
    };
    b.on_event(EventKind::Join.bit(), Box::new(wait)).unwrap();
    b.start().unwrap();
    let (settled, reach) = told.recv_timeout(LIMIT).unwrap();
    assert_eq!((settled, reach.map(|reach| (reach.listed, reach.reached))), (Ok(()), Ok((1, 1))));
    b.free().unwrap();
}

// ---- readers that go

#[test]
fn removing_a_handler_ends_its_open_requests_at_once() {
    let [a, b] = pair("manual");
    let handler = b.on_message("work", Box::new(|_| {})).unwrap();
    let answers = [ask(&a, "b", "work"), ask(&a, "b", "work")];
    until("they are there", || b.stat("messages_received").unwrap() == 2);
    // No thread dispatches callbacks.
    b.unsubscribe(handler).unwrap();
    for answer in answers {
        assert_eq!(code(answer.recv_timeout(LIMIT).unwrap()), Code::NoHandler);
    }
    assert_eq!(code(a.request("b", "work", b"?", LONG)), Code::NoHandler);
}

#[test]
fn a_queue_can_still_answer_a_request_after_the_handler_is_removed() {
    let [a, b] = pair("manual");
    let queue = b.message_queue("work").unwrap();
    let handler = b.on_message("work", Box::new(|_| {})).unwrap();
    let answer = ask(&a, "b", "work");
    until("it is there", || queue.len() == 1);
    b.unsubscribe(handler).unwrap();
    queue.try_next().unwrap().reply(b"done").unwrap();
    assert_eq!(answer.recv_timeout(LIMIT).unwrap().unwrap().data(), b"done");
}

#[test]
fn a_reader_that_panics_ends_its_open_requests_and_gets_no_new_ones() {
    let [a, b] = pair("thread");
    let queue = b.mixed_queue(0, 10).unwrap();
    queue.listen("work").unwrap();
    queue.listen_to_streams("work").unwrap();
    let answers = [ask(&a, "b", "work"), ask(&a, "b", "work")];
    let stream = a.open_stream("b", "work", false).unwrap();
    until("they are there", || queue.len() == 3);
    let reader = thread::spawn(move || {
        let _taken = queue.try_next().unwrap();
        std::panic::resume_unwind(Box::new("on purpose"));
    });
    assert!(reader.join().is_err());
    for answer in answers {
        assert_eq!(code(answer.recv_timeout(LIMIT).unwrap()), Code::NoReply);
    }
    // A stream that no reader takes ends with an error, so it cannot be mistaken for an empty file.
    assert_eq!(code(stream.read(&mut [0; 8], LONG)), Code::NoHandler);
    assert_eq!(code(a.request("b", "work", b"?", LONG)), Code::NoHandler);
}

#[test]
fn a_stream_that_is_dropped_before_all_was_written_has_failed_at_the_other_end() {
    let [a, b] = pair("thread");
    let (tell, told) = channel();
    b.on_stream("file", Box::new(move |stream| _ = tell.send(stream))).unwrap();
    let file = vec![7; 8 << 20];
    for writes_on in [false, true] {
        let near = a.open_stream("b", "file", false).unwrap();
        let far = told.recv_timeout(LIMIT).unwrap();
        let mut written = near.write(&file, LONG).unwrap();
        assert!(written < file.len(), "more than a window");
        if writes_on {
            assert_eq!(near.write(&file[..10], LONG), Ok(10));
            written += 10;
        }
        drop(near);
        let (mut read, mut buf) = (0, vec![0; 100_000]);
        let end = loop {
            match far.read(&mut buf, LONG) {
                Ok(0) => break None,
                Ok(n) => read += n,
                Err(error) => break Some(error.code),
            }
        };
        // If the last write took all its data, the file may be complete, so the stream ends normally.
        assert_eq!((read, end), (written, (!writes_on).then_some(Code::Remote)));
    }
}

// ---- signals

/// The id of the calling thread.
fn thread_id() -> i32 {
    // SAFETY: the call takes no arguments and cannot fail.
    unsafe { libc::gettid() }
}

fn install(signal: i32, handler: extern "C" fn(i32), flags: i32) {
    // SAFETY: a valid action of zeros, and the handler makes async-signal-safe calls only.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        action.sa_sigaction = handler as *const () as usize;
        action.sa_flags = flags;
        assert_eq!(libc::sigaction(signal, &action, std::ptr::null_mut()), 0);
    }
}

fn send_signal(thread: i32, signal: i32) {
    // SAFETY: numbers only.
    unsafe { libc::syscall(libc::SYS_tgkill, libc::getpid(), thread, signal) };
}

#[test]
fn a_wait_for_events_ends_after_a_signal_handler_has_run() {
    static STOP: AtomicBool = AtomicBool::new(false);
    extern "C" fn stop(_: i32) {
        STOP.store(true, SeqCst);
    }
    let node = started("a", "manual", &[]);
    let queue = node.message_queue("").unwrap();
    for flags in [0, libc::SA_RESTART] {
        install(libc::SIGUSR1, stop, flags);
        for waits_for_messages in [false, true] {
            STOP.store(false, SeqCst);
            let (tell, told) = channel();
            thread::scope(|scope| {
                let waiter = scope.spawn(|| {
                    tell.send(thread_id()).unwrap();
                    while !STOP.load(SeqCst) {
                        if waits_for_messages {
                            assert!(!queue.wait(Wait::Forever));
                        } else if node.wait(Wait::Forever).unwrap() {
                            node.dispatch(0).unwrap();
                        }
                    }
                });
                let thread = told.recv().unwrap();
                // The first signal may arrive before the wait has begun. The next test is about that.
                until("it ends", || {
                    send_signal(thread, libc::SIGUSR1);
                    waiter.is_finished()
                });
            });
        }
    }
}

#[test]
fn a_signal_handler_may_call_wakeup() {
    // One wakeup ends one wait, so each of the two threads waits on a node of its own.
    static NODES: OnceLock<[Node; 2]> = OnceLock::new();
    static STOP: AtomicBool = AtomicBool::new(false);
    extern "C" fn stop(_: i32) {
        STOP.store(true, SeqCst);
        NODES.get().unwrap().iter().for_each(|node| node.wakeup().unwrap());
    }
    let [node, other] = NODES.get_or_init(|| ["a", "b"].map(|name| started(name, "manual", &[])));
    let (fd, busy) = (node.event_fd().unwrap(), AtomicBool::new(true));
    install(libc::SIGUSR2, stop, libc::SA_RESTART);
    thread::scope(|scope| {
        // The handler interrupts a thread that is always in a call on a node, and wakes the thread that waits on that
        // node.
        let interrupted = scope.spawn(|| {
            let (own, mut count) = (thread_id(), 0);
            while busy.load(SeqCst) {
                let _ = (other.wait(Wait::Now), other.dispatch(0), other.set_meta(&[("n", Some(&[count]))]));
                count = count.wrapping_add(1);
            }
            own
        });
        for _ in 0..200 {
            STOP.store(false, SeqCst);
            let waiter = scope.spawn(|| {
                while !STOP.load(SeqCst) {
                    let _ = node.wait(Wait::Forever);
                }
            });
            // Any thread of this process may get the signal.
            // SAFETY: numbers only.
            unsafe { libc::kill(libc::getpid(), libc::SIGUSR2) };
            waiter.join().unwrap();
        }
        busy.store(false, SeqCst);
        interrupted.join().unwrap();
    });
    // An event loop also sees the wakeup, until it has dispatched.
    while node.dispatch(0).unwrap() > 0 {}
    send_signal(thread_id(), libc::SIGUSR2);
    let readable = || {
        let mut one = libc::pollfd { fd, events: libc::POLLIN, revents: 0 };
        // SAFETY: `one` is one valid element.
        unsafe { libc::poll(&mut one, 1, 0) == 1 }
    };
    assert!(readable());
    until("all is dispatched", || node.dispatch(0).unwrap() == 0 && !readable());
}

#[test]
fn a_wait_ends_in_a_forked_child() {
    in_own_process(module_path!(), "forks_in_a_signal_handler");
}

/// The name of the call, the call, and what ends it in the parent process.
type ForkedCall<'a> = (&'a str, &'a (dyn Fn() -> Code + Sync), &'a dyn Fn());

#[test]
#[ignore = "of its own process"]
fn forks_in_a_signal_handler() {
    extern "C" fn fork(_: i32) {
        // SAFETY: both processes return from the handler. The child only ends the call that it is in.
        unsafe { libc::fork() };
    }
    let [a, b] = pair("manual");
    // The call waits for a contact that accepts datagrams and connections and never answers.
    let nobody = crate::support::free_address();
    let _silent = (UdpSocket::bind(nobody).unwrap(), TcpListener::bind(nobody).unwrap());
    let mut lonely = config("lonely", &[&nobody.to_string()]);
    set(&mut lonely, "join_timeout", "10m");
    let lonely = Node::new(&lonely, None).unwrap();
    lonely.start().unwrap();
    // The callback never runs because no thread dispatches, so the broadcast waits for its verdict.
    b.on_validate("news", Box::new(|_| Verdict::Accept)).unwrap();
    let unread = b.message_queue("").unwrap();
    let accepted = b.mixed_queue(0, 10).unwrap();
    accepted.listen_to_streams("").unwrap();
    let stream = a.open_stream("b", "", false).unwrap();
    install(libc::SIGUSR1, fork, libc::SA_RESTART);
    let wait_for_events = || loop {
        match b.wait(Wait::Forever) {
            Ok(true) => _ = b.dispatch(0),
            Ok(false) => {}
            Err(error) => break error.code,
        }
    };
    let ask = || code(a.request("b", "", b"?", Wait::Forever));
    let tell_all = || code(a.broadcast_wait("news", b"!", ToAll::default(), Wait::Forever));
    let settle = || code(lonely.settled(Wait::Forever));
    let read = || code(stream.read(&mut [0; 8], Wait::Forever));
    let calls: [ForkedCall<'_>; 5] = [
        ("request", &ask, &|| until("it is there", || unread.try_next().is_some())),
        ("read", &read, &|| stream.close()),
        ("settled", &settle, &|| lonely.stop(LONG).unwrap()),
        ("broadcast_wait", &tell_all, &|| a.stop(LONG).unwrap()),
        ("wait", &wait_for_events, &|| b.stop(LONG).unwrap()),
    ];
    for (call, wait, end) in calls {
        let parent = std::process::id();
        let (tell, told) = channel();
        thread::scope(|scope| {
            scope.spawn(move || {
                tell.send(thread_id()).unwrap();
                let code = wait();
                if std::process::id() != parent {
                    // SAFETY: exiting in this way runs no code of the parent.
                    unsafe { libc::_exit(if code == Code::Forked { 7 } else { 1 }) };
                }
            });
            let thread = told.recv().unwrap();
            until("it waits", || {
                let stat = std::fs::read_to_string(format!("/proc/self/task/{thread}/stat")).unwrap();
                stat.rsplit_once(')').unwrap().1.trim_start().starts_with('S')
            });
            send_signal(thread, libc::SIGUSR1);
            let mut status = 0;
            until("the child has ended", || {
                // SAFETY: `status` is ours to be written.
                unsafe { libc::waitpid(-1, &mut status, libc::WNOHANG) > 0 }
            });
            assert_eq!((call, libc::WEXITSTATUS(status)), (call, 7));
            end();
        });
    }
}

// ---- little memory

#[test]
fn data_beyond_a_limit_is_refused_before_memory_is_allocated() {
    in_own_process(module_path!(), "little_memory");
}

#[test]
#[ignore = "of its own process"]
fn little_memory() {
    const MIB: usize = 1 << 20;
    let [a, b] = pair("thread");
    let mut generous = config("c", &[]);
    set(&mut generous, "max_message", "1GiB");
    let c = Node::new(&generous, None).unwrap();
    c.start().unwrap();
    let (tell, told) = channel();
    let data = Arc::new(vec![0; 300 * MIB]);
    let answer = data.clone();
    b.on_message("", Box::new(move |m| tell.send(code(m.reply(&answer))).unwrap())).unwrap();
    // The address space has no room for a second copy of the data.
    let pages = std::fs::read_to_string("/proc/self/statm").unwrap();
    let pages: u64 = pages.split(' ').next().unwrap().parse().unwrap();
    // SAFETY: numbers only, and a valid struct that the call reads.
    unsafe {
        let most = pages * libc::sysconf(libc::_SC_PAGESIZE) as u64 + 100 * MIB as u64;
        assert_eq!(libc::setrlimit(libc::RLIMIT_AS, &libc::rlimit { rlim_cur: most, rlim_max: most }), 0);
    }
    assert_eq!(code(a.send("b", "", &data, Reliable, LONG)), Code::TooBig);
    assert_eq!(code(a.broadcast("", &data, ToAll::default(), LONG)), Code::TooBig);
    assert_eq!(a.query(&Question { data: &data, ..Question::default() }, LONG).err().unwrap().code, Code::TooBig);
    assert_eq!(code(a.request("b", "", &data, LONG)), Code::TooBig);
    assert_eq!(code(a.request_start("b", "", &data, None, Box::new(|_| {}))), Code::TooBig);
    assert_eq!(code(a.body("", &data)), Code::TooBig);
    assert_eq!(code(a.set_meta(&[("key", Some(&data))])), Code::TooBig);
    assert_eq!(code(a.request("b", "", b"?", LONG)), Code::TooBig, "of its answer");
    assert_eq!(told.recv_timeout(LIMIT).unwrap(), Code::TooBig);
    // The size is allowed, but there is not enough memory.
    assert_eq!(code(c.send("c", "", &data, Reliable, LONG)), Code::Limit);
    assert_eq!(c.send("c", "", &data[..MIB], Reliable, LONG), Ok(None));
}

// ---- the last handle

#[test]
fn the_last_handle_may_be_dropped_in_any_callback() {
    in_own_process(module_path!(), "last_handles");
}

/// A node whose only handle is in here, and a witness that its callback was freed.
type Last = (Arc<Mutex<Option<Node>>>, Arc<()>);

#[test]
#[ignore = "of its own process"]
fn last_handles() {
    let fds = || std::fs::read_dir("/proc/self/fd").unwrap().count();
    let threads = || {
        let tasks = std::fs::read_dir("/proc/self/task").unwrap();
        tasks
            .filter_map(|t| std::fs::read_to_string(t.ok()?.path().join("comm")).ok())
            .filter(|n| n.starts_with("bruit-"))
            .count()
    };
    let kinds = ["event", "message", "answer", "query", "stream", "validation", "log"];
    let mut before = None;
    for kind in kinds.iter().chain(&kinds) {
        let peer = started("peer", "thread", &[]);
        let (own, alive): Last = Default::default();
        let (tell, told) = channel();
        let end = {
            let (own, alive) = (own.clone(), alive.clone());
            move || {
                let _alive = &alive;
                if let Some(node) = own.lock().unwrap().take() {
                    let refused = code(node.free());
                    drop(node);
                    tell.send(refused).unwrap();
                }
            }
        };
        let mut config: Config = config("last", &[&peer.address().unwrap().to_string()]);
        crate::support::calm(&mut config);
        let end = Mutex::new(Some(end));
        let log = (*kind == "log").then(|| {
            let end = end.lock().unwrap().take().unwrap();
            let end = Mutex::new(end);
            LogSink::new(8, move |_, _, text| {
                if text.contains("peer") {
                    end.lock().unwrap()()
                }
            })
        });
        let node = Node::new_with(&config, None, Adopt::default(), log).unwrap();
        let end = end.into_inner().unwrap();
        node.start().unwrap();
        until("they find each other", || node.members().unwrap().members.len() == 2);
        until("both", || peer.members().unwrap().members.len() == 2);
        peer.on_message("", Box::new(|m| _ = m.reply(b"yes"))).unwrap();
        // The callback waits until it has the only handle.
        let mut place = own.lock().unwrap();
        if let Some(end) = end {
            match *kind {
                "event" => _ = node.on_event(EventKind::Update.bit(), Box::new(move |_| end())).unwrap(),
                "message" => _ = node.on_message("", Box::new(move |_| end())).unwrap(),
                "stream" => _ = node.on_stream("", Box::new(move |_| end())).unwrap(),
                "answer" => _ = node.request_start("peer", "", b"?", None, Box::new(move |_| end())).unwrap(),
                "query" => _ = node.query_start(&Question::default(), Box::new(move |_| end())).unwrap(),
                _ => {
                    let judge = move |_: &_| {
                        end();
                        Verdict::Accept
                    };
                    node.on_validate("", Box::new(judge)).unwrap();
                }
            }
        }
        *place = Some(node);
        drop(place);
        match *kind {
            "event" | "log" => peer.set_meta(&[("key", Some(b"value"))]).unwrap(),
            "message" => _ = peer.send("last", "", b"", Reliable, LONG).unwrap(),
            "stream" => _ = peer.open_stream("last", "", false).unwrap(),
            "validation" => _ = peer.broadcast("", b"", ToAll::default(), LONG).unwrap(),
            _ => {}
        }
        assert_eq!(told.recv_timeout(LIMIT).unwrap(), Code::Deadlock, "{kind}");
        until("its callback is freed", || Arc::strong_count(&alive) == 1);
        peer.free().unwrap();
        until("its threads have ended", || threads() == 0);
        // By now everything exists that is made only once.
        let now = fds();
        assert!(now <= *before.get_or_insert(now), "{kind}: {now} descriptors");
    }
}
