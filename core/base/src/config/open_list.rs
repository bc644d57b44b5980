//! The option `open`: the collections and logs that a node opens when it starts.

use alloc::string::String;
use alloc::vec::Vec;

use super::text::{Codec, Time, names};
use super::{Config, OptionKind, list};
use crate::id::NodeName;
use crate::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Opened {
    Map,
    Set,
    /// With its window, which is zero unless it is a rate.
    Counter(Duration),
    Text,
    Log,
}

pub(super) struct OpenList;

impl Codec for OpenList {
    type Value = String;
    const KIND: OptionKind = OptionKind::Text;
    const EXPECTED: &'static str = "KIND:NAME items separated by commas, where KIND is map, register, set, flag, counter, text, log or rate:WINDOW, or nothing";

    fn parse(text: &str) -> Option<String> {
        let is_valid = |all: &Vec<&str>| all.iter().all(|one| item(one).is_some() && !one.contains(','));
        Some(names(text).collect())
            .filter(is_valid)
            .or_else(|| list::items(text).filter(is_valid))
            .map(|all| all.join(","))
    }

    fn print(value: &String) -> String {
        value.clone()
    }
}

pub fn items(config: &Config) -> impl Iterator<Item = (Opened, &str)> {
    names(&config.open).filter_map(item)
}

fn item(text: &str) -> Option<(Opened, &str)> {
    let (kind, mut name) = text.split_once(':')?;
    let kind = match kind.trim().to_ascii_lowercase().as_str() {
        "map" | "register" => Opened::Map,
        "set" | "flag" => Opened::Set,
        "counter" => Opened::Counter(Duration::ZERO),
        "text" => Opened::Text,
        "log" => Opened::Log,
        "rate" => {
            let window;
            (window, name) = name.split_once(':')?;
            Opened::Counter(Time::parse(window.trim()).filter(|window| !window.is_zero())?)
        }
        _ => return None,
    };
    // A forgotten comma would otherwise open one collection with a strange name.
    let has_next_item = name.split([' ', ';']).skip(1).any(|word| item(word).is_some());
    Some((kind, name.trim())).filter(|(_, name)| NodeName::is_valid(name) && !has_next_item)
}
