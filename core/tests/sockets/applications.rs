//! One application, on simulated nodes and on real ones.

mod data;

use std::collections::BTreeMap;
use std::time::Duration;

use crate::support::{config, eventually};
use bruit_core::application::{App, AppNode, Letter, Refusal};
use bruit_core::error::Result;
use bruit_core::id::NodeName;
use bruit_core::runtime::Wait;
use bruit_core::sim::{Apps, Network, World};
use bruit_core::view::{Event, EventKind, MemberState};
use bruit_core::{Code, Config, Node};

/// A small replicated store. Each write has a version: a counter, and the writer's name. The highest one wins.
#[derive(Default)]
struct Register {
    values: BTreeMap<String, (u64, String, String)>,
    /// The planted bug: the value that arrives last wins, whatever its version is.
    forgets_versions: bool,
}

const COPY: u64 = 1;
const EVERY: Duration = Duration::from_millis(500);

impl Register {
    fn put(&mut self, node: &mut dyn AppNode, key: &str, value: &str) -> Result<()> {
        let version = self.values.get(key).map_or(0, |(version, ..)| *version) + 1;
        let entry = (version, node.name().to_string(), value.to_owned());
        node.broadcast("put", line(key, &entry).as_bytes())?;
        self.values.insert(key.into(), entry);
        Ok(())
    }

    fn take(&mut self, lines: &[u8]) {
        for line in std::str::from_utf8(lines).unwrap().lines() {
            let [key, version, writer, value] = line.split('\t').collect::<Vec<_>>()[..] else { panic!("{line:?}") };
            let entry = (version.parse().unwrap(), writer.to_owned(), value.to_owned());
            let is_newer = self.forgets_versions || self.values.get(key).is_none_or(|known| *known < entry);
            if is_newer {
                self.values.insert(key.into(), entry);
            }
        }
    }

    fn all(&self) -> String {
        self.values.iter().map(|(key, entry)| line(key, entry)).collect()
    }
}

fn line(key: &str, (version, writer, value): &(u64, String, String)) -> String {
    format!("{key}\t{version}\t{writer}\t{value}\n")
}

impl App for Register {
    fn on_start(&mut self, node: &mut dyn AppNode) {
        node.set_timer(COPY, EVERY);
    }

    fn on_message(&mut self, _node: &mut dyn AppNode, letter: &Letter<'_>) {
        assert!(letter.topic == "put" && letter.is_broadcast);
        self.take(letter.data);
    }

    fn on_request(&mut self, _node: &mut dyn AppNode, letter: &Letter<'_>) -> std::result::Result<Vec<u8>, Refusal> {
        match letter.topic {
            "all" => Ok(self.all().into_bytes()),
            other => Err((Code::NoHandler, format!("expected all, got {other}"))),
        }
    }

    fn on_reply(&mut self, _node: &mut dyn AppNode, _number: u64, reply: Result<&[u8]>) {
        reply.into_iter().for_each(|lines| self.take(lines));
    }

    /// Copies from one of the others, which may know of a write that this one has missed.
    fn on_timer(&mut self, node: &mut dyn AppNode, timer: u64) {
        assert_eq!(timer, COPY);
        node.set_timer(COPY, EVERY);
        let (view, name) = (node.members(), node.name().clone());
        let others: Vec<&NodeName> =
            view.members.iter().filter(|m| m.state == MemberState::Alive && m.name != name).map(|m| &m.name).collect();
        if !others.is_empty() {
            let one = others[node.random() as usize % others.len()];
            node.request(one, "all", b"", EVERY).unwrap();
        }
    }
}

/// Five stores, a partition in which both sides write, and a crash. Returns what each has in the end.
fn stores_after_faults(seed: u64, forgets_versions: bool) -> Vec<String> {
    let mut world = World::new(seed);
    world.set_network(Network::lossy(0.05)).unwrap();
    let nodes = world.cluster(5, &Config::new());
    let mut apps = Apps::new(world, move |_| Register { forgets_versions, ..Register::default() });
    apps.run_until(Duration::from_secs(30), |apps| apps.world.all_list(&nodes, 5)).expect("they find each other");

    apps.world.part(&nodes[..2], &nodes[2..]);
    for (at, value) in [(0, "left"), (3, "right"), (3, "right again"), (1, "left again")] {
        apps.call(nodes[at], |app, node| app.put(node, "owner", value)).unwrap().unwrap();
        apps.run_for(Duration::from_millis(50));
    }
    apps.world.kill(nodes[4]);
    assert!(apps.app(nodes[4]).is_none() && apps.call(nodes[4], |_, _| ()).is_none(), "its machine is down");
    apps.run_for(Duration::from_secs(5));
    apps.world.heal();
    apps.world.restart(nodes[4], None);
    apps.run_for(Duration::from_secs(60));
    nodes.iter().map(|&i| apps.app(i).expect("it runs").all()).collect()
}

#[test]
#[cfg_attr(unix, ignore = "slow")]
fn stores_agree_after_any_faults() {
    for seed in 0..30 {
        let stores = stores_after_faults(seed, false);
        assert!(
            stores[0].starts_with("owner\t2\t") && stores.iter().all(|all| *all == stores[0]),
            "{seed}: {stores:?}"
        );
    }
    assert_eq!(stores_after_faults(7, false), stores_after_faults(7, false), "the same seed gives the same run");
}

#[test]
fn a_store_that_forgets_versions_is_found_out() {
    let is_wrong = |seed: &u64| {
        let stores = stores_after_faults(*seed, true);
        !stores.iter().all(|all| *all == stores[0]) || !stores[0].starts_with("owner\t2\t")
    };
    let seed = (0..100).find(is_wrong).expect("one of a hundred seeds shows it");
    assert!(is_wrong(&seed), "and shows it again");
}

#[test]
fn a_paused_machine_has_a_silent_application() {
    struct Ticks(u64);
    impl App for Ticks {
        fn on_start(&mut self, node: &mut dyn AppNode) {
            node.set_timer(0, Duration::from_millis(10));
        }
        fn on_timer(&mut self, node: &mut dyn AppNode, _timer: u64) {
            self.0 += 1;
            self.on_start(node);
        }
    }
    let mut world = World::new(1);
    let nodes = world.cluster(1, &Config::new());
    let mut apps = Apps::new(world, |_| Ticks(0));
    apps.run_for(Duration::from_secs(1));
    assert_eq!(apps.app(nodes[0]).unwrap().0, 100);
    apps.world.pause(nodes[0]);
    apps.run_for(Duration::from_secs(1));
    assert_eq!(apps.app(nodes[0]).unwrap().0, 100);
    apps.world.resume(nodes[0]);
    apps.run_for(Duration::from_secs(1));
    assert!((199..=201).contains(&apps.app(nodes[0]).unwrap().0));
}

#[test]
fn the_same_application_runs_on_real_nodes() {
    let mut nodes: Vec<Node> = Vec::new();
    for name in ["n0", "n1", "n2"] {
        let seed = nodes.first().map(|node| node.address().unwrap().to_string());
        let node = Node::new(&config(name, &seed.as_deref().into_iter().collect::<Vec<_>>()), None).unwrap();
        node.start().unwrap();
        nodes.push(node);
    }
    let apps: Vec<_> = nodes.iter().map(|node| node.run_app(Register::default()).unwrap()).collect();
    nodes.iter().for_each(|node| node.settled(Wait::Forever).unwrap());
    apps[0].call(|app, node| app.put(node, "owner", "n0")).unwrap().unwrap();
    for app in &apps {
        let all = || app.call(|app, _| app.all()).unwrap();
        eventually("the write arrives", || all() == "owner\t1\tn0\tn0\n", all);
    }
    let reply = nodes[1].request("n2", "all", b"", Wait::Forever).unwrap();
    assert_eq!(reply.data(), b"owner\t1\tn0\tn0\n");
    let refused = nodes[1].request("n2", "some", b"", Wait::Forever).unwrap_err();
    assert!(refused.code == Code::NoHandler && refused.to_string().contains("expected all, got some"), "{refused}");

    // An application that has ended is given back, and its node goes on without it.
    let ended = apps.into_iter().map(|app| app.end().unwrap().all()).collect::<Vec<_>>();
    assert!(ended.iter().all(|all| all == "owner\t1\tn0\tn0\n"));
    assert_eq!(nodes[1].request("n2", "all", b"", Wait::Forever).unwrap_err().code, Code::NoHandler);
    nodes.iter().for_each(|node| node.free().unwrap());
}

#[test]
fn events_reach_the_application() {
    #[derive(Default)]
    struct Watcher(Vec<(EventKind, String)>);
    impl App for Watcher {
        fn on_event(&mut self, _node: &mut dyn AppNode, event: &Event) {
            let name = event.member.as_ref().map_or(String::new(), |member| member.name.to_string());
            self.0.push((event.kind, name));
        }
    }
    let mut world = World::new(3);
    let nodes = world.cluster(3, &Config::new());
    let mut apps = Apps::new(world, |_| Watcher::default());
    apps.run_until(Duration::from_secs(10), |apps| apps.world.all_list(&nodes, 3)).unwrap();
    let gone = apps.world.name(nodes[2]).to_string();
    apps.world.kill(nodes[2]);
    let dead = (EventKind::Dead, gone);
    apps.run_until(Duration::from_secs(30), |apps| apps.app(nodes[0]).unwrap().0.contains(&dead)).expect("it is told");
}
