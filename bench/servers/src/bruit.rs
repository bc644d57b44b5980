//! bruit: each member is a voter in a process of its own.
//!
//! [`Embedded`] and [`Replicas`] run a workload inside the members, as an application that embeds bruit does. [`Client`] joins them
//! as a further member without a vote, like the client of a server.

mod client;
mod control;
mod embedded;
pub mod member;

use bruit_core::Config;
use bruit_core::runtime::{Node, Wait};
pub use client::Client;
pub use embedded::{Embedded, Replicas};

use crate::workloads::{LIMIT, Result};

const LONG: Wait = Wait::For(LIMIT);

/// The words that describe a cluster: `OPTION=VALUE`, and `ADDRESS/CONTROL_ADDRESS` for each member.
#[derive(Default)]
struct Places<'a> {
    options: Vec<(&'a str, &'a str)>,
    addresses: Vec<&'a str>,
    controls: Vec<&'a str>,
}

impl Places<'_> {
    fn parse(words: &[String]) -> Result<Places<'_>> {
        let mut places = Places::default();
        for word in words {
            if let Some(option) = word.split_once('=') {
                places.options.push(option);
            } else {
                let (address, control) =
                    word.split_once('/').ok_or_else(|| format!("{word} lacks a control address"))?;
                places.addresses.push(address);
                places.controls.push(control);
            }
        }
        Ok(places)
    }

    fn start(&self, name: &str, address: &str) -> Result<Node> {
        let voters = Vec::from_iter((0..self.addresses.len()).map(|number| format!("v{number}"))).join(",");
        let mut config = Config::new();
        for (option, value) in [("name", name), ("bind", address), ("quorum", &voters)].iter().chain(&self.options) {
            config.set(option, value)?;
        }
        for seed in self.addresses.iter().filter(|seed| **seed != address) {
            config.add_seed(seed)?;
        }
        config.add_key(&[7; 32])?;
        let node = Node::new(&config, None)?;
        node.start()?;
        Ok(node)
    }
}
