//! Shared code of the tests with real nodes: fast nodes that record their events, and waiting for conditions.
//!
//! Nothing here sleeps for a guessed time. A test names a condition and waits for it, with one generous limit.

// Each test binary uses only some of this.
#![allow(dead_code)]

pub mod places;
pub mod relay;
pub mod system;

use std::io::{self, Write};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bruit_core::config::Config;
use bruit_core::runtime::{Node, Runtime, Stats, Wait};
use bruit_core::view::{Event, EventKind, MemberState, View};

pub const KEY: [u8; 32] = [7; 32];

/// Every condition that comes true does so within this time, even on a busy machine.
pub const LIMIT: Duration = Duration::from_secs(60);

/// Waits until `fact` is true. After [`LIMIT`] the test fails with `what` and `state()`.
pub fn eventually(what: &str, mut fact: impl FnMut() -> bool, state: impl Fn() -> String) {
    let end = Instant::now() + LIMIT;
    while !fact() {
        assert!(Instant::now() < end, "not within {LIMIT:?}: {what}\n{}", state());
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Reports that a test skips something. It bypasses the harness, which hides the output of a passing test.
pub fn skipped(why: &str) {
    let _ = io::stderr()
        .write_all(format!("\nskipped: {}: {why}\n", std::thread::current().name().unwrap_or("a test")).as_bytes());
}

/// This test program, told to run only one test of a module. `module` is `module_path!()`.
pub fn only(module: &str, test: &str) -> Command {
    let (_program, module) = module.split_once("::").expect("the tests of a module");
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", &format!("{module}::{test}"), "--nocapture", "--test-threads=1"]);
    command
}

/// Runs one `#[ignore]`d test in a process of its own, because it changes the whole process.
pub fn in_own_process(module: &str, test: &str) {
    let run = only(module, test).arg("--ignored").output().unwrap();
    let text = String::from_utf8_lossy(&run.stdout).into_owned() + &String::from_utf8_lossy(&run.stderr);
    assert!(run.status.success() && text.contains("1 passed"), "{text}");
}

/// A directory that is deleted at the end of its test.
pub struct Scratch(pub PathBuf);

impl Scratch {
    pub fn new() -> Scratch {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let name = format!("bruit-scratch-{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let path = std::env::temp_dir().join(name);
        std::fs::create_dir_all(&path).unwrap();
        Scratch(path)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// A node with a key on a free loopback port. Its timers are five times as fast as `local`.
pub fn config(name: &str, seeds: &[&str]) -> Config {
    let mut config = Config::new();
    for (key, value) in [
        ("name", name),
        ("bind", "127.0.0.1:0"),
        ("profile", "local"),
        ("probe_interval", "200ms"),
        ("probe_timeout", "80ms"),
        ("probe_indirect_timeout", "80ms"),
        ("gossip_interval", "20ms"),
        ("seed_retry_min", "50ms"),
        ("seed_retry_max", "500ms"),
        ("heal_interval", "500ms"),
        ("sync_interval", "2s"),
        ("join_timeout", "2s"),
    ] {
        set(&mut config, key, value);
    }
    config.keys = vec![KEY];
    config.seeds = seeds.iter().map(|seed| (*seed).to_owned()).collect();
    config
}

/// Timers that even a busy machine can keep, for tests in which something must *not* happen, such as a suspicion or a
/// lost name.
pub fn calm(config: &mut Config) {
    for (key, value) in [
        ("probe_interval", "1s"),
        ("probe_timeout", "900ms"),
        ("probe_timeout_min", "900ms"),
        ("probe_indirect_timeout", "900ms"),
        ("join_timeout", "30s"),
    ] {
        set(config, key, value);
    }
}

pub fn set(config: &mut Config, key: &str, value: &str) {
    config.set(key, value).unwrap_or_else(|e| panic!("{key} = {value}: {e}"));
}

/// A loopback address whose UDP and TCP ports were free a moment ago. The port is below the range from which systems
/// choose free ports, so it is still free when its node comes back to it.
pub fn free_address() -> SocketAddr {
    at_next_port(|addr| {
        let listener = TcpListener::bind(addr).ok()?;
        drop((UdpSocket::bind(addr).ok()?, listener));
        // A child process that another test has just forked keeps both sockets open until its exec.
        let is_inherited = cfg!(unix) && std::net::TcpStream::connect(addr).is_ok();
        (!is_inherited).then_some(addr)
    })
}

/// Sockets at such an address.
pub fn bound_sockets() -> (SocketAddr, UdpSocket, TcpListener) {
    at_next_port(|addr| Some((addr, UdpSocket::bind(addr).ok()?, TcpListener::bind(addr).ok()?)))
}

/// Tries such addresses until `attempt` succeeds.
pub fn at_next_port<T>(attempt: impl Fn(SocketAddr) -> Option<T>) -> T {
    const LOWEST: u32 = 10_000;
    const COUNT: u32 = 20_000;
    static NEXT: AtomicU32 = AtomicU32::new(0);
    loop {
        // Test processes that run at the same time begin at different ports.
        let turn = std::process::id().wrapping_mul(137).wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed));
        let addr = SocketAddr::from(([127, 0, 0, 1], (LOWEST + turn % COUNT) as u16));
        if let Some(found) = attempt(addr) {
            return found;
        }
    }
}

/// A running node with all events since its creation. Dropping it stops it abruptly, like a crash.
pub struct Witness {
    pub node: Node,
    events: Arc<Mutex<Vec<Event>>>,
}

impl Witness {
    pub fn start(config: &Config) -> Witness {
        Witness::start_on(config, None)
    }

    pub fn start_on(config: &Config, runtime: Option<Runtime>) -> Witness {
        Witness::of(Node::new(config, runtime).expect("the configuration is valid"))
    }

    /// Starts a new node.
    pub fn of(node: Node) -> Witness {
        let events = Arc::new(Mutex::new(Vec::new()));
        let journal = events.clone();
        node.on_event(u32::MAX, Box::new(move |event: &Event| journal.lock().unwrap().push(event.clone())))
            .expect("a new node takes subscriptions");
        node.start().expect("the node starts");
        Witness { node, events }
    }

    pub fn name(&self) -> String {
        self.node.name().to_string()
    }

    pub fn address(&self) -> String {
        self.node.address().expect("it was started").to_string()
    }

    pub fn view(&self) -> Arc<View> {
        self.node.members().expect("it was started")
    }

    /// How many members it lists as alive, itself included.
    pub fn alive(&self) -> usize {
        self.view().members.iter().filter(|m| m.state == MemberState::Alive).count()
    }

    pub fn state_of(&self, name: &str) -> Option<MemberState> {
        self.view().find(name).map(|m| m.state)
    }

    pub fn stat(&self, name: &str) -> u64 {
        self.node.stat(name).unwrap_or_else(|e| panic!("counter {name}: {e}"))
    }

    /// How many packets were refused, for any reason.
    pub fn rejected(&self) -> u64 {
        let stats = self.node.stats().expect("it was started");
        Stats::all().iter().filter(|d| d.name.starts_with("rejected_")).map(|d| d.get(&stats)).sum()
    }

    /// The kinds of the events about one member, in order.
    pub fn told_about(&self, name: &str) -> Vec<EventKind> {
        let events = self.events.lock().unwrap();
        events.iter().filter(|e| e.member.as_ref().is_some_and(|m| &*m.name == name)).map(|e| e.kind).collect()
    }

    /// The same without false alarms: on a busy machine 80 ms can cause a SUSPECT that an ALIVE takes back.
    pub fn story(&self, name: &str) -> Vec<EventKind> {
        let mut story = Vec::new();
        for kind in self.told_about(name) {
            if kind == EventKind::Alive && story.last() == Some(&EventKind::Suspect) {
                story.pop();
            } else {
                story.push(kind);
            }
        }
        story
    }

    pub fn told(&self, kind: EventKind, name: &str) -> bool {
        self.told_about(name).contains(&kind)
    }

    pub fn events(&self) -> Vec<Event> {
        self.events.lock().unwrap().clone()
    }

    pub fn forget_events(&self) {
        self.events.lock().unwrap().clear();
    }

    /// Stops without informing the others, and waits until the ports are free.
    pub fn crash(self) {
        self.node.stop(Wait::For(LIMIT)).expect("a node can be stopped");
    }

    pub fn until(&self, what: &str, mut fact: impl FnMut(&Witness) -> bool) {
        eventually(what, || fact(self), || self.describe());
    }

    pub fn describe(&self) -> String {
        let view = self.view();
        let members: Vec<String> = view
            .members
            .iter()
            .map(|m| format!("{} {:?} {} epoch {} #{}", m.name, m.state, m.address, m.epoch.0, m.incarnation.0))
            .collect();
        let events: Vec<String> = self
            .events
            .lock()
            .unwrap()
            .iter()
            .map(|e| match (&e.member, &e.text) {
                (Some(m), _) => format!("{} {}", e.kind.name(), m.name),
                (None, Some(text)) => format!("{}: {text}", e.kind.name()),
                (None, None) => e.kind.name().to_owned(),
            })
            .collect();
        format!("{} lists\n    {}\n  and was told {}", self.name(), members.join("\n    "), events.join(", "))
    }
}

impl Drop for Witness {
    fn drop(&mut self) {
        let _ = self.node.stop(Wait::For(LIMIT));
    }
}

/// Waits until each node lists `count` members as alive.
pub fn all_list(nodes: &[Witness], count: usize) {
    until_all(nodes, &format!("each lists {count} alive"), |w| w.alive() == count);
}

pub fn until_all(nodes: &[Witness], what: &str, mut fact: impl FnMut(&Witness) -> bool) {
    eventually(
        what,
        || nodes.iter().all(&mut fact),
        || nodes.iter().map(Witness::describe).collect::<Vec<_>>().join("\n"),
    );
}

/// Starts `count` nodes, of which the first one is the seed of the others, and waits until each lists all.
pub fn cluster(count: usize, adjust: impl Fn(&mut Config)) -> Vec<Witness> {
    let mut nodes: Vec<Witness> = Vec::new();
    for i in 0..count {
        let seeds: Vec<String> = nodes.first().map(Witness::address).into_iter().collect();
        let seeds: Vec<&str> = seeds.iter().map(String::as_str).collect();
        let mut config = config(&format!("n{i:03}"), &seeds);
        adjust(&mut config);
        nodes.push(Witness::start(&config));
    }
    all_list(&nodes, count);
    nodes
}
