//! The plan of a run: a configuration, machines, and a schedule of actions. Equal plans give equal runs.

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;

use super::actions::{Action, Who};
use super::faults::Fault;
use crate::Clock;
use bruit_proto::config::Config;
use bruit_proto::rng::Rng;
use bruit_proto::time::Duration;

#[derive(Clone, Debug, PartialEq)]
pub struct Plan {
    pub seed: u64,
    /// How many members there are at the start.
    pub n: usize,
    /// Options of all members, as `Config::set` takes them.
    pub options: Vec<(&'static str, String)>,
    /// Options of single members, which differ from the others.
    pub exceptions: Vec<(Who, &'static str, String)>,
    pub sealing: Sealing,
    /// How many seeds there are in addition to the first member.
    pub more_seeds: usize,
    /// The first member is known by its host name, and may get another address.
    pub has_host_name: bool,
    pub clocks: Clocks,
    /// When the faults end.
    pub chaos: Duration,
    /// The kinds of faults in the schedule.
    pub faults: Vec<Fault>,
    pub actions: Vec<(Duration, Action)>,
    pub heal: Heal,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sealing {
    /// The packets are not sealed. The world refuses what the envelope would refuse.
    None,
    Checksum,
    Key,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Clocks {
    Right,
    /// Up to 5 % fast or slow, with uptimes of years, and wall clocks that are days ahead or behind.
    Wrong,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Heal {
    /// All faults end. Members that are down are restarted, or (`false`) stay down.
    All { restart: bool },
    /// The members whose bit is set are well. Each of the others keeps a fault.
    Core { members: u64, lasting_faults: Vec<LastingFault> },
}

/// The fault of a member outside the core, which does not end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LastingFault {
    Down,
    Paused,
    Blocked,
    /// Nothing that it sends arrives.
    Mute,
    /// Nothing that others send to it arrives.
    Deaf,
    /// No packet passes between it and every second member.
    HalfCut,
    /// Four of five datagrams to it are lost.
    LosesIn,
    /// Four of five datagrams from it are lost.
    LosesOut,
    /// It is too slow for its input.
    Slow,
}

impl Plan {
    pub fn is_partial(&self) -> bool {
        self.options.contains(&("membership", "partial".to_string()))
    }

    /// The configuration of all members, without their exceptions.
    pub fn config(&self) -> Config {
        let mut config = Config::new();
        config.insecure_plaintext = true;
        for (key, value) in &self.options {
            config.set(key, value).expect("drawn within the bounds");
        }
        if self.sealing == Sealing::Key {
            config.keys = alloc::vec![[7; 32]];
        }
        config
    }

    /// The clocks of the i-th machine.
    pub fn clock(&self, i: usize) -> Clock {
        if self.clocks == Clocks::Right {
            return Clock::default();
        }
        let rng = &mut Rng::new(self.seed ^ i as u64);
        Clock {
            uptime: Duration::from_secs(rng.below(5 * 365 * 86_400)),
            drift_ppm: rng.below(100_001) as i64 - 50_000,
            wall_ms: rng.below(4 * 86_400_000) as i64 - 2 * 86_400_000,
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{} members, {} seeds{}, sealing {:?}, clocks {:?}, {:.1} s of chaos",
            self.n,
            self.more_seeds + 1,
            if self.has_host_name { " by name" } else { "" },
            self.sealing,
            self.clocks,
            self.chaos.as_secs_f64()
        )?;
        let faults: Vec<&str> = self.faults.iter().map(|fault| fault.name()).collect();
        writeln!(f, "  faults: {}", faults.join(", "))?;
        for (key, value) in &self.options {
            writeln!(f, "  {key} = {value}")?;
        }
        for (who, key, value) in &self.exceptions {
            writeln!(f, "  n{who}: {key} = {value}")?;
        }
        for (at, action) in &self.actions {
            writeln!(f, "  {:>7.3} s  {action:?}", at.as_secs_f64())?;
        }
        writeln!(f, "  then heal: {:?}", self.heal)
    }
}
