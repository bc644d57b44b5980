//! One application that uses a lock, a log and a map, on simulated nodes and on real ones.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::support::{config, eventually, set};
use bruit_core::application::{App, AppNode};
use bruit_core::error::Result;
use bruit_core::runtime::{Claim, CollectionKind, Copies, LogNews, Operation, Write};
use bruit_core::sim::{Apps, World};
use bruit_core::{Code, Config, Node};

const LONG: Duration = Duration::from_secs(60);

/// Takes the lock once, logs its fencing token, and releases it when both other members have the event.
#[derive(Clone, Debug, Default, PartialEq)]
struct TurnTaker {
    lock: u64,
    /// A wait for more copies than there are members, until it has timed out.
    hopeless: Option<u64>,
    fences: Vec<u64>,
    finished: BTreeSet<Vec<u8>>,
}

impl TurnTaker {
    fn has_seen(&self, turns: usize) -> bool {
        assert!(self.fences.is_sorted_by(|a, b| a < b), "{self:?}");
        self.fences.len() == turns && self.finished.len() == 3 && self.hopeless.is_none()
    }
}

impl App for TurnTaker {
    fn on_start(&mut self, node: &mut dyn AppNode) {
        assert_eq!(node.get("finished", b"").unwrap_err().code, Code::State);
        node.open_collection(CollectionKind::Map, "finished").unwrap();
        node.open_log("turns", None).unwrap();
        assert_eq!(node.open_log("finished", None).unwrap_err().code, Code::State);
    }

    fn on_ready(&mut self, node: &mut dyn AppNode, _collection: &str) {
        self.lock = node.lock("turn", Claim::default()).unwrap();
    }

    fn on_lock(&mut self, node: &mut dyn AppNode, lock: u64, fence: Result<u64>) {
        let fence = fence.unwrap();
        assert_eq!(node.check_lock(lock).unwrap(), fence);
        let event = node.append("turns", &[("", &fence.to_le_bytes())]).unwrap();
        node.wait("turns", event, Copies::Others(2), LONG).unwrap();
    }

    fn on_confirmed(&mut self, node: &mut dyn AppNode, wait: u64, result: Result<()>) {
        if self.hopeless.take_if(|hopeless| *hopeless == wait).is_some() {
            return assert_eq!(result.unwrap_err().code, Code::Timeout);
        }
        result.and(node.unlock(self.lock)).unwrap();
        assert_eq!(node.check_lock(self.lock).unwrap_err().code, Code::State);
        let name = node.name().clone();
        let write = node.write("finished", &[Write::new(name.as_bytes(), Operation::Put(b"yes"))]).unwrap();
        self.hopeless = Some(node.wait("finished", write, Copies::Others(3), Duration::from_millis(20)).unwrap());
    }

    fn on_change(&mut self, node: &mut dyn AppNode, collection: &str, key: &[u8]) {
        assert!(node.get(collection, key).unwrap().is_some() && node.list(collection, key).unwrap().len() == 1);
        self.finished.insert(key.into());
    }

    fn on_log(&mut self, _node: &mut dyn AppNode, _log: &str, item: Result<LogNews>) {
        if let LogNews::Event(event) = item.unwrap() {
            self.fences.push(u64::from_le_bytes(event.data[..].try_into().unwrap()));
        }
    }
}

fn with_voters(mut config: Config) -> Config {
    set(&mut config, "quorum", "n0,n1,n2");
    set(&mut config, "quorum_lease", "3s");
    config
}

fn simulated(has_disks: bool) -> Apps<TurnTaker> {
    let mut world = World::new(1);
    world.has_disks = has_disks;
    world.cluster(3, &with_voters(Config::new()));
    let mut apps = Apps::new(world, |_| TurnTaker::default());
    apps.run_until(LONG, |apps| (0..3).all(|i| apps.app(i).unwrap().has_seen(3))).expect("each takes a turn");
    apps
}

#[test]
fn simulated_applications_take_turns_reproducibly() {
    let (first, second) = (simulated(false), simulated(false));
    assert_eq!((first.app(0), first.world.trace()), (second.app(0), second.world.trace()));
}

#[test]
fn simulated_applications_keep_their_log_through_a_power_loss() {
    let mut apps = simulated(true);
    (0..3).for_each(|i| apps.world.power_off(i));
    (0..3).for_each(|i| apps.world.restart(i, None));
    apps.run_until(LONG, |apps| (0..3).all(|i| apps.app(i).unwrap().has_seen(6))).expect("each takes another turn");
}

#[test]
fn real_applications_take_turns() {
    let mut nodes: Vec<Node> = Vec::new();
    for name in ["n0", "n1", "n2"] {
        let seed = nodes.first().map(|node| node.address().unwrap().to_string());
        let node = Node::new(&with_voters(config(name, seed.as_deref().as_slice())), None).unwrap();
        node.start().unwrap();
        nodes.push(node);
    }
    let apps: Vec<_> = nodes.iter().map(|node| node.run_app(TurnTaker::default()).unwrap()).collect();
    for app in &apps {
        let state = || app.call(|app, _| app.clone()).unwrap();
        eventually("each takes a turn", || state().has_seen(3), || format!("{:?}", state()));
    }
    apps.into_iter().for_each(|app| _ = app.end().unwrap());
    nodes.iter().for_each(|node| node.free().unwrap());
}
