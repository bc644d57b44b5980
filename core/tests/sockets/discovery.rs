//! How a node finds its first members, on real loopback sockets: addresses in all their forms, and functions that list
//! seeds and resolve host names.

use std::net::{Ipv4Addr, Ipv6Addr, UdpSocket};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::mpsc::{channel, sync_channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::support::{LIMIT, Scratch, Witness, all_list, cluster, config, set};
use bruit_core::config::Config;
use bruit_core::error::Code;
use bruit_core::runtime::{Node, Wait};

const LONG: Wait = Wait::For(LIMIT);

#[test]
fn a_port_alone_is_a_member_on_this_machine() {
    let mut open = config("a", &[]);
    set(&mut open, "bind", ":0");
    set(&mut open, "advertise", "127.0.0.1");
    let a = Witness::start(&open);
    let (host, port) = a.address().rsplit_once(':').map(|(host, port)| (host.to_owned(), port.to_owned())).unwrap();
    assert!(host == "127.0.0.1" && port != "0", "an address alone has the port of `bind`: {host}:{port}");
    let mut mapped = config("mapped", &[]);
    set(&mut mapped, "advertise", ":9");
    assert_eq!(Witness::start(&mapped).address(), "127.0.0.1:9", "a port alone leaves the host to the node");
    let b = Witness::start(&config("b", &[&format!(":{port}")]));
    let c = Witness::start(&config("c", &[]));
    assert_eq!(c.node.join(&[&port], LONG), Ok(1));
    all_list(&[a, b, c], 3);
}

/// A node that is not started yet, so that it can get functions.
fn new(config: &Config) -> Node {
    Node::new(config, None).unwrap()
}

#[test]
fn the_function_for_seeds_is_asked_again_until_it_names_a_member_and_after_the_cluster_was_lost() {
    let a = Witness::start(&config("a", &[]));
    let registry = Arc::new(Mutex::new(Vec::new()));
    let calls = Arc::new(AtomicUsize::new(0));
    let node = new(&config("b", &[]));
    let (listed, count) = (registry.clone(), calls.clone());
    node.on_seeds(Some(Box::new(move || match count.fetch_add(1, SeqCst) {
        0 => Err("the registry is down".into()),
        1 => panic!("on purpose"),
        2 => Ok(vec!["not an address".into()]),
        _ => Ok(listed.lock().unwrap().clone()),
    })))
    .unwrap();
    node.start().unwrap();
    let alive = |count: usize| move |node: &Node| node.members().unwrap().live().count() == count;
    let until = |what: &str, fact: &dyn Fn(&Node) -> bool| {
        crate::support::eventually(what, || fact(&node), || format!("{:?}", node.members()));
    };
    until("it goes on asking", &|_| calls.load(SeqCst) > 4);
    assert_eq!(node.stat("names_unresolved"), Ok(3));
    registry.lock().unwrap().extend([a.address(), node.address().unwrap().to_string()]);
    until("both know each other", &alive(2));
    a.crash();
    let c = Witness::start(&config("c", &[]));
    *registry.lock().unwrap() = vec![c.address()];
    until("it finds the new cluster", &|node| node.members().unwrap().find("c").is_some());
    assert_eq!(node.get("seeds").unwrap(), "seeds()");
    node.on_seeds(None).unwrap();
    assert_eq!(node.get("seeds").unwrap(), "");
}

#[test]
fn a_slow_function_for_seeds_delays_nothing_and_stop_waits_for_it() {
    let a = Witness::start(&config("a", &[]));
    let mut quick = config("b", &[]);
    set(&mut quick, "join_timeout", "100ms");
    let node = new(&quick);
    let (answer, wait) = sync_channel::<String>(0);
    let (wait, calls) = (Mutex::new(wait), Arc::new(AtomicUsize::new(0)));
    let (dropped, is_dropped) = channel::<()>();
    let (count, own) = (calls.clone(), node.clone());
    node.on_seeds(Some(Box::new(move || {
        let _ = &dropped;
        count.fetch_add(1, SeqCst);
        assert_eq!(own.stop(Wait::Forever).unwrap_err().code, Code::Deadlock);
        Ok(wait.lock().unwrap().recv().into_iter().collect())
    })))
    .unwrap();
    node.start().unwrap();
    node.settled(Wait::Forever).unwrap();
    assert_eq!(node.members().unwrap().members.len(), 1, "it is alone, and does not wait for the function");
    let other = Witness::start(&config("c", &[&node.address().unwrap().to_string()]));
    other.until("it answers others", |c| c.alive() == 2);
    assert_eq!(calls.load(SeqCst), 1, "one call at a time");
    answer.send(a.address()).unwrap();
    a.until("a late answer is used", |a| a.alive() == 3);

    // It is asked now and then in a healthy cluster as well.
    crate::support::eventually("it is asked again", || calls.load(SeqCst) == 2, String::new);
    assert_eq!(node.stop(Wait::For(Duration::from_millis(20))).unwrap_err().code, Code::Timeout);
    assert!(is_dropped.try_recv().is_err_and(|e| e == std::sync::mpsc::TryRecvError::Empty));
    drop(answer);
    node.stop(Wait::Forever).unwrap();
    assert!(is_dropped.recv().is_err(), "the function is dropped");
    assert_eq!(node.on_seeds(None).unwrap_err().code, Code::State);
}

#[test]
fn host_names_are_resolved_by_the_function_of_the_application() {
    let a = Witness::start(&config("a", &[]));
    let port = a.node.address().unwrap().port();
    let mut named = config("b", &[&format!("seed.test:{port}")]);
    set(&mut named, "bind", "me.test:0");
    let node = new(&named);
    let asked = Arc::new(Mutex::new(Vec::new()));
    let names = asked.clone();
    node.on_resolve(Some(Box::new(move |host| {
        let nth = {
            let mut names = names.lock().unwrap();
            names.push(host.to_owned());
            names.iter().filter(|name| *name == host).count()
        };
        match nth {
            1 if host != "me.test" => Err("this name server is down".into()),
            2 if host != "me.test" => panic!("on purpose"),
            3 if host != "me.test" => Ok(Vec::new()),
            _ => Ok(vec![Ipv4Addr::LOCALHOST.into()]),
        }
    })))
    .unwrap();
    node.start().unwrap();
    a.until("the seed is found in the end", |a| a.alive() == 2);
    assert_eq!(node.stat("names_unresolved"), Ok(3));
    assert_eq!(node.join(&["localhost:1", ":1"], LONG).unwrap_err().code, Code::Timeout);
    assert_eq!(node.join(&[&format!("late.test:{port}")], LONG).unwrap_err().code, Code::Address);
    let asked = asked.lock().unwrap().clone();
    assert!(asked[0] == "me.test" && asked.contains(&"late.test".into()) && !asked.contains(&"localhost".into()));
    node.stop(LONG).unwrap();
    assert_eq!(node.on_resolve(None).unwrap_err().code, Code::State);
}

#[test]
fn the_ipv6_address_of_a_name_is_preferred_on_request() {
    let has_ipv6 = UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).is_ok();
    for (prefers, ip) in [("false", "127.0.0.1"), ("true", "[::1]")].into_iter().take(1 + usize::from(has_ipv6)) {
        let mut named = config("a", &[]);
        set(&mut named, "bind", "both.test:0");
        set(&mut named, "prefer_ipv6", prefers);
        let node = new(&named);
        node.on_resolve(Some(Box::new(|_| Ok(vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()])))).unwrap();
        node.start().unwrap();
        assert!(node.address().unwrap().to_string().starts_with(ip), "{prefers}: {:?}", node.address());
    }
}

impl Scratch {
    fn files(&self) -> Vec<String> {
        let name = |entry: std::io::Result<std::fs::DirEntry>| entry.unwrap().file_name().into_string().unwrap();
        let mut names: Vec<String> = std::fs::read_dir(&self.0).unwrap().map(name).collect();
        names.sort();
        names
    }
}

#[test]
fn a_node_that_restarts_finds_its_cluster_without_seeds() {
    let dir = Scratch::new();
    let file = dir.0.join("members");
    let mut own = config("a", &[]);
    set(&mut own, "remember", file.to_str().unwrap());
    let others = cluster(2, |_| {});
    let a = Witness::start(&own);
    a.node.join(&[&others[0].address()], LONG).unwrap();
    a.until("it lists all", |a| a.alive() == 3);
    a.crash();
    assert_eq!(dir.files(), ["members"]);
    assert!(std::fs::metadata(&file).unwrap().len() < 200);

    let a = Witness::start(&own);
    a.until("it is back", |a| a.alive() == 3);
    assert_eq!(a.node.get("seeds").unwrap(), "remembered members");
    // It keeps what it knows while it is alone.
    let addresses: Vec<String> = others.iter().map(Witness::address).collect();
    drop(others);
    a.until("it is alone", |a| a.alive() == 1);
    a.crash();
    // A last write may still have changed their order.
    let kept = String::from_utf8_lossy(&std::fs::read(&file).unwrap()).into_owned();
    assert!(addresses.iter().all(|address| kept.contains(address)), "{addresses:?} in {kept:?}");
}

#[test]
fn files_that_cannot_be_read_are_kept_aside_and_reported() {
    let dir = Scratch::new();
    let file = dir.0.join("members");
    let mut own = config("a", &[]);
    set(&mut own, "remember", file.to_str().unwrap());
    let other = Witness::start(&config("b", &[]));
    own.seeds = vec![other.address()];
    let run = |change: &dyn Fn(&mut Vec<u8>)| {
        let mut bytes = std::fs::read(&file).unwrap_or_default();
        change(&mut bytes);
        std::fs::write(&file, &bytes).unwrap();
        let a = Witness::start(&own);
        a.until("it works", |a| a.alive() == 2);
        let warnings: String = a.events().iter().filter_map(|event| event.text.as_deref()).collect();
        a.crash();
        let aside = dir.files().into_iter().find(|name| name.contains("aside"));
        let kept =
            aside.map(|name| dir.0.join(name)).map(|path| (std::fs::read(&path).unwrap(), std::fs::remove_file(path)));
        assert!(kept.is_none_or(|(kept, _)| kept == bytes), "it is unchanged");
        (warnings, std::fs::read(&file).unwrap())
    };
    let (warning, whole) = run(&|bytes| *bytes = b"my shopping list".to_vec());
    assert!(warning.contains("it has no list of members; it is kept as "), "{warning}");
    assert_eq!(run(&|_| ()), (String::new(), whole.clone()), "the new file is good");
    for at in (0..whole.len()).step_by(5) {
        let (warning, again) = run(&|bytes| bytes[at] ^= 1);
        assert!(warning.contains("kept as"), "byte {at}: {warning}");
        assert_eq!(again, whole);
    }
    let (warning, again) = run(&|bytes| bytes.truncate(bytes.len() - 1));
    assert!(warning.contains("it is damaged; using the readable entries") && again == whole, "{warning}");

    let says = |a: &Witness, what: &str| a.events().iter().any(|e| e.text.as_ref().is_some_and(|t| t.contains(what)));
    own.cluster = "another".into();
    let a = Witness::start(&own);
    a.until("it reports the file", |a| says(a, "it has members of another cluster"));
    a.crash();
    set(&mut own, "remember", dir.0.join("nowhere/members").to_str().unwrap());
    own.cluster = String::new();
    let a = Witness::start(&own);
    a.until("it works without the file", |a| a.alive() == 2);
    a.until("it reports that", |a| says(a, "cannot write"));
}
