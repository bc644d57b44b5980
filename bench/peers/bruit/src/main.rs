//! bruit, with a key and the defaults of its `lan` profile.

use std::process::ExitCode;
use std::sync::{LazyLock, OnceLock};
use std::time::Duration;

use bruit_core::config::Config;
use bruit_core::engine::Sending;
use bruit_core::message::ToAll;
use bruit_core::runtime::{Collection, CollectionKind, EventLog, Node, Runtime, Wait};
use work::{About, Peer, Plan};

/// Each node has one thread for sockets and one for callbacks.
static RUNTIMES: LazyLock<Vec<Runtime>> = LazyLock::new(|| (0..2).map(|_| Runtime::new().expect("threads")).collect());

const LONG: Wait = Wait::For(Duration::from_secs(20));

struct Bruit {
    node: Node,
    name: String,
    map: OnceLock<Collection>,
    log: OnceLock<EventLog>,
}

impl Bruit {
    /// Only the work with keys opens it.
    fn map(&self) -> &Collection {
        self.map.get_or_init(|| self.node.collection(CollectionKind::Map, "bench").expect("the node runs"))
    }

    fn log(&self) -> &EventLog {
        self.log.get_or_init(|| self.node.log("bench").expect("the node runs"))
    }
}

impl Peer for Bruit {
    const ABOUT: About = About {
        name: "bruit",
        sealed: "AES-256-GCM or ChaCha20-Poly1305, cluster key",
        joined: "each lists all",
        broadcast: "Node::broadcast: a tree, repaired by digests",
        reliable: "Node::send, reliable",
        best_effort: "Node::send, best effort",
        request: "Node::request",
        keys: "Collection::put, into a map",
        detects: true,
        variants: &[("default", "profile lan")],
    };

    fn start(plan: Plan) -> Result<Bruit, String> {
        let said = |error: bruit_core::Error| error.to_string();
        let mut config = Config::new();
        config.set("name", &plan.name).map_err(said)?;
        config.set("bind", "127.0.0.1:0").map_err(said)?;
        config.keys = vec![[7; 32]];
        config.seeds.extend(plan.seed);
        let number: usize = plan.name.bytes().map(usize::from).sum();
        let node = Node::new(&config, Some(RUNTIMES[number % RUNTIMES.len()].clone())).map_err(said)?;
        let heard = plan.heard;
        node.on_message("", Box::new(move |message| _ = heard.take(message.data()))).map_err(said)?;
        node.on_message("echo", Box::new(|question| _ = question.reply(question.data()))).map_err(said)?;
        node.start().map_err(said)?;
        Ok(Bruit { node, name: plan.name, map: OnceLock::new(), log: OnceLock::new() })
    }

    fn address(&self) -> String {
        self.node.address().expect("it is started").to_string()
    }

    fn live(&self) -> usize {
        self.node.members().map_or(0, |view| view.live().count())
    }

    fn broadcast(&self, data: &[u8]) {
        self.node.broadcast("", data, ToAll::default(), LONG).expect("there is room in time");
    }

    fn send(&self, to: &Bruit, data: &[u8], reliable: bool) {
        let how = if reliable { Sending::Reliable } else { Sending::BestEffort };
        self.node.send(&to.name, "", data, how, LONG).expect("there is room in time");
    }

    fn request(&self, to: &Bruit, data: &[u8]) {
        self.node.request(&to.name, "echo", data, LONG).expect("an answer");
    }

    fn put(&self, key: &str, value: &[u8]) {
        self.map().put(key.as_bytes(), value, None).expect("there is room");
    }

    fn keys(&self) -> usize {
        self.map().len()
    }

    fn append(&self, data: &[u8]) {
        self.log().append("", data).expect("there is room");
    }

    fn events(&self) -> usize {
        self.log().len() as usize
    }
}

fn main() -> ExitCode {
    work::main::<Bruit>()
}
