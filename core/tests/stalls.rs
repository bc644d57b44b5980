//! A driver thread that gets no processor time notices that, wherever it is in its turn, and blames itself for the lost
//! time. This program can pause the thread whenever it allocates memory.

#![cfg(target_os = "linux")] // It finds the thread in /proc.

use std::net::{TcpListener, UdpSocket};
use std::sync::atomic::{AtomicI32, AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use crate::support::{LIMIT, config, eventually, free_address, in_own_process, set};
use bruit_core::runtime::{Node, Wait};

/// Well above `stall_threshold`, and longer than all timers of this test.
const STALL: Duration = Duration::from_millis(250);

/// The thread to pause, and after how many more allocations. 0: it is not paused.
static DRIVER: AtomicI32 = AtomicI32::new(0);
static LEFT: AtomicU32 = AtomicU32::new(0);

pub fn on_allocation() {
    // SAFETY: no arguments.
    if LEFT.load(SeqCst) > 0 && DRIVER.load(SeqCst) == unsafe { libc::gettid() } && LEFT.fetch_sub(1, SeqCst) == 1 {
        std::thread::sleep(STALL);
    }
}

/// The ids of the threads with that name.
fn threads(name: &str) -> Vec<i32> {
    let tasks = std::fs::read_dir("/proc/self/task").unwrap().map(|task| task.unwrap());
    let named = |comm: String| comm.trim() == name;
    let found = tasks.filter(|task| std::fs::read_to_string(task.path().join("comm")).is_ok_and(named));
    found.map(|task| task.file_name().to_str().unwrap().parse().unwrap()).collect()
}

/// A node that calls this seed again and again, so that something is always due. It is paused at one place after the
/// other.
fn notices_all_stalls(seed: &str) {
    let mut config = config("a", &[seed]);
    for (key, value) in [("seed_retry_max", "50ms"), ("heal_interval", "100ms"), ("join_timeout", "100ms")] {
        set(&mut config, key, value);
    }
    // Without a handler there is no thread for callbacks, which could run the event loop, too.
    let a = Node::new(&config, None).unwrap();
    a.start().unwrap();
    let stat = |name: &str| a.stat(name).unwrap();
    let until = |what: &str, fact: &dyn Fn() -> bool| eventually(what, fact, String::new);
    until("it calls", &|| stat("datagrams_out") > 3 && threads("bruit-io").len() == 1);
    DRIVER.store(threads("bruit-io")[0], SeqCst);
    for nth in 1..=12 {
        let before = (stat("late_ticks"), stat("stalls"));
        LEFT.store(nth, SeqCst);
        until("it was held up", &|| LEFT.load(SeqCst) == 0);
        until(&format!("it has noticed that it was held up at allocation {nth}"), &|| {
            stat("late_ticks") > before.0 && stat("stalls") > before.1
        });
    }
    a.stop(Wait::For(LIMIT)).unwrap();
}

#[test]
fn a_driver_notices_a_stall_wherever_it_happens() {
    in_own_process(module_path!(), "silent_seed");
}

#[test]
#[ignore = "run by a_driver_notices_a_stall_wherever_it_happens"]
fn silent_seed() {
    // A seed that accepts everything and answers nothing.
    let (udp, _tcp) = loop {
        let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
        if let Ok(tcp) = TcpListener::bind(udp.local_addr().unwrap()) {
            break (udp, tcp);
        }
    };
    notices_all_stalls(&udp.local_addr().unwrap().to_string());
}

#[test]
fn a_driver_notices_a_stall_even_if_the_seed_refuses_packets() {
    in_own_process(module_path!(), "refusing_seed");
}

#[test]
#[ignore = "run by a_driver_notices_a_stall_even_if_the_seed_refuses_packets"]
fn refusing_seed() {
    notices_all_stalls(&free_address().to_string());
}
