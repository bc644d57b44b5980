//! Locks of members that are processes of their own, and are killed, stopped and cut off. All of them write to one store, which
//! refuses a lower fence than it has seen.
//!
//! The store is this test: a member writes a line, and a thread reads it.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use crate::support::places::Place;
use crate::support::system::set_frozen;
use crate::support::{KEY, eventually, only};
use bruit_core::config::Config;
use bruit_core::runtime::{Node, Wait};

const VOTERS: [&str; 3] = ["a", "b", "c"];

// --- a member ---

/// Takes the lock again and again, and writes to the store while it has it. The process may be stopped between the check and the write.
#[test]
#[ignore = "started by the other tests as a process of its own"]
fn member() {
    // SAFETY: no pointers. If the test is killed, this process is killed as well, also while it is stopped.
    #[cfg(target_os = "linux")]
    unsafe {
        libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL)
    };
    let options = std::env::var("BRUIT_TEST_MEMBER").expect("the test says which options it has");
    let (mut config, mut hold) = (Config::new(), Duration::ZERO);
    config.keys = vec![KEY];
    for option in options.split_whitespace() {
        let (key, value) = option.split_once('=').expect("an option is key=value");
        match key {
            "seed" => config.seeds.push(value.to_owned()),
            "hold" => hold = Duration::from_millis(value.parse().unwrap()),
            _ => config.set(key, value).unwrap(),
        }
    }
    let node = Node::new(&config, None).unwrap();
    node.start().unwrap();
    println!("\naddress {}", node.address().unwrap());
    let keys = node.agreed("store").unwrap();
    loop {
        if node.is_ready_voter().unwrap() {
            println!("votes");
        }
        let Ok(lock) = keys.lock(b"", Wait::For(Duration::from_millis(200))) else { continue };
        let until = Instant::now() + hold;
        while Instant::now() < until {
            let Ok(fence) = lock.check() else {
                println!("lost");
                break;
            };
            thread::sleep(Duration::from_millis(2));
            println!("write {fence}");
        }
    }
}

// --- the store ---

#[derive(Debug, Default)]
struct Store {
    addresses: BTreeMap<String, String>,
    highest: u64,
    /// The member that wrote last.
    writer: String,
    /// The one member that may write with each fence.
    owners: BTreeMap<u64, String>,
    refused: u64,
    /// Members that vote, and those that have learned that they lost the lock.
    voters: BTreeSet<String>,
    losers: BTreeSet<String>,
    /// What must not be.
    faults: Vec<String>,
}

impl Store {
    fn read(&mut self, member: &str, line: &str) {
        match line.split_once(' ').unwrap_or((line, "")) {
            ("address", address) => _ = self.addresses.insert(member.to_owned(), address.to_owned()),
            ("write", fence) => self.write(member, fence.parse().unwrap()),
            ("votes", _) => _ = self.voters.insert(member.to_owned()),
            ("lost", _) => _ = self.losers.insert(member.to_owned()),
            // The test's own lines.
            _ => {}
        }
    }

    fn write(&mut self, member: &str, fence: u64) {
        let owner = self.owners.entry(fence).or_insert_with(|| member.to_owned());
        if owner != member {
            self.faults.push(format!("{member} and {owner} have the fence {fence}"));
        }
        if fence < self.highest {
            self.refused += 1;
            return;
        }
        (self.highest, self.writer) = (fence, member.to_owned());
    }
}

// --- the processes ---

struct Members {
    store: Arc<Mutex<Store>>,
    processes: BTreeMap<String, Child>,
    /// Of all members.
    options: &'static str,
}

impl Members {
    fn new(options: &'static str) -> Members {
        Members { store: Arc::default(), processes: BTreeMap::new(), options }
    }

    fn store<T>(&self, look: impl FnOnce(&mut Store) -> T) -> T {
        look(&mut self.store.lock().unwrap())
    }

    /// Starts a member, on a machine of its own if there is one.
    fn start(&mut self, name: &str, host: &str, place: Option<&Place>) {
        let mut options = format!("name={name} bind={host}:0 profile=local quorum=a,b,c {}", self.options);
        self.store(|store| store.addresses.values().for_each(|address| options += &format!(" seed={address}")));
        let spawn = move || {
            only(module_path!(), "member")
                .arg("--ignored")
                .env("BRUIT_TEST_MEMBER", options)
                .stdout(Stdio::piped())
                .spawn()
                .unwrap()
        };
        let mut process = match place {
            Some(place) => place.at(spawn),
            None => spawn(),
        };
        let lines = BufReader::new(process.stdout.take().unwrap()).lines();
        let (store, member) = (self.store.clone(), name.to_owned());
        thread::spawn(move || lines.map_while(Result::ok).for_each(|line| store.lock().unwrap().read(&member, &line)));
        self.processes.insert(name.to_owned(), process);
        self.until("it has an address", |store| store.addresses.contains_key(name));
    }

    fn kill(&mut self, name: &str) {
        let mut process = self.processes.remove(name).expect("it runs");
        process.kill().unwrap();
        process.wait().unwrap();
        self.store(|store| {
            store.addresses.remove(name);
            store.voters.remove(name);
        });
    }

    fn until(&self, what: &str, is_so: impl Fn(&Store) -> bool) {
        eventually(what, || self.store(|store| is_so(store)), || self.store(|store| format!("{store:?}")));
    }

    fn all_vote(&self) {
        self.until("all voters vote", |store| VOTERS.iter().all(|&name| store.voters.contains(name)));
    }

    /// The member that has the lock and writes, and its fence.
    fn writer(&self) -> (String, u64) {
        self.store(|store| store.writer.clear());
        self.until("somebody writes", |store| !store.writer.is_empty());
        self.store(|store| (store.writer.clone(), store.highest))
    }

    /// Waits until another member writes with a higher fence.
    fn await_successor(&self, (holder, fence): &(String, u64)) {
        self.until("another member writes", |store| store.highest > *fence && store.writer != *holder);
    }
}

impl Drop for Members {
    fn drop(&mut self) {
        for process in self.processes.values_mut() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

#[test]
#[cfg_attr(not(any(target_os = "linux", windows)), ignore = "this system has no proof of exit")]
#[cfg_attr(unix, ignore = "slow")]
fn a_killed_holder_is_replaced_long_before_its_lease_ends() {
    const LEASE: Duration = Duration::from_secs(12);
    let mut members = Members::new("quorum_lease=12s hold=600000");
    VOTERS.iter().chain(&["d", "e"]).for_each(|name| members.start(name, "127.0.0.1", None));
    let mut times = Vec::new();
    for _ in 0..6 {
        members.all_vote();
        let writer = members.writer();
        let holder = &writer.0;
        let began = Instant::now();
        members.kill(holder);
        members.await_successor(&writer);
        times.push(began.elapsed());
        members.start(holder, "127.0.0.1", None);
    }
    times.sort();
    println!("killed, and replaced after {times:?}");
    // Leases are renewed after a quarter, so no lease has ended within this time.
    assert!(times[times.len() - 1] < LEASE * 3 / 4, "{times:?}");
    assert_eq!(members.store(|store| store.faults.clone()), [""; 0]);
}

#[test]
fn a_stopped_holder_is_replaced_and_its_late_writes_are_refused() {
    let mut members = Members::new("quorum_lease=1s hold=600000");
    VOTERS.iter().chain(&["d"]).for_each(|name| members.start(name, "127.0.0.1", None));
    for _ in 0..6 {
        members.all_vote();
        let writer = members.writer();
        let holder = &writer.0;
        set_frozen(&members.processes[holder], true);
        members.await_successor(&writer);
        members.store(|store| store.losers.clear());
        set_frozen(&members.processes[holder], false);
        members.until("it knows that it has lost", |store| store.losers.contains(holder));
    }
    let (faults, refused) = members.store(|store| (store.faults.clone(), store.refused));
    assert_eq!(faults, [""; 0]);
    assert!(refused > 0, "no process was stopped between its check and its write");
}

/// Each member is on a machine of its own, and a router connects them.
#[test]
fn a_holder_that_is_cut_off_learns_that_it_has_lost() {
    let Some(router) = Place::new() else { return };
    let mut members = Members::new("quorum_lease=1s hold=600000");
    let mut machines = BTreeMap::new();
    router.option("ipv4/ip_forward", "1");
    for (i, name) in VOTERS.iter().chain(&["d"]).enumerate() {
        let Some(machine) = Place::new() else { return };
        machine.connect("m0", &router, &format!("r{name}"));
        machine.settle("m0", &format!("10.77.{i}.2/24"));
        router.settle(&format!("r{name}"), &format!("10.77.{i}.1/24"));
        machine.ip(&format!("route add default via 10.77.{i}.1"));
        members.start(name, &format!("10.77.{i}.2"), Some(&machine));
        machines.insert(*name, machine);
    }
    for _ in 0..4 {
        members.all_vote();
        let writer = members.writer();
        let holder = &writer.0;
        members.store(|store| store.losers.clear());
        router.ip(&format!("link set r{holder} down"));
        members.await_successor(&writer);
        // Its lines come through a pipe, and not through the network.
        members.until("it knows that it has lost", |store| store.losers.contains(holder));
        router.ip(&format!("link set r{holder} up"));
    }
    assert_eq!(members.store(|store| store.faults.clone()), [""; 0]);
}
