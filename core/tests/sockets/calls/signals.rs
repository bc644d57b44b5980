//! Waits that a signal handler interrupts.

use std::net::{TcpListener, UdpSocket};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use super::*;
use crate::support::system::{is_asleep, thread_id};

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

/// A thread also sleeps on a contended mutex, which would stay locked in a child. Only that sleep is a futex without a timeout.
fn is_in_wait(thread: i32) -> bool {
    // Some sandboxes lack this file.
    let call = std::fs::read_to_string(format!("/proc/self/task/{thread}/syscall")).unwrap_or_default();
    match call.split_whitespace().collect::<Vec<_>>()[..] {
        ["running", ..] => false,
        [number, _, _, _, "0x0", ..] if number.parse() == Ok(libc::SYS_futex) => false,
        _ => is_asleep(thread),
    }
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
            until("it waits", || is_in_wait(thread));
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
