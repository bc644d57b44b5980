//! A running node, for the tests of the crate.

pub mod in_time;

use std::time::Duration;

use bruit::{Config, Node, Profile, Wait};

pub const SOON: Wait = Wait::For(Duration::from_secs(60));

pub fn node(name: &str) -> Node {
    let config = Config::builder(Profile::Local).name(name).bind("127.0.0.1:0").build().unwrap();
    let node = Node::new(&config, None).unwrap();
    node.start().unwrap();
    node
}
