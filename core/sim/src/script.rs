//! Scenarios as text. Files, the command line and Python use the same format.
//!
//! ```text
//! title = three of fifty die while a tenth of all datagrams gets lost
//! nodes = 50                      # first the scenario: its nodes, its network,
//! topology = one
//! loss = 0.1
//! delay = uniform 200us 2ms
//! probe_interval = 500ms          # and any option of the nodes
//!
//! [phase crash]                   # then what happens, in this order
//! for = 60s
//! until = agree
//! kill = 3
//! ```
//!
//! The lines have the format of a configuration file ([`Config::load`]). A phase can change properties of the network.
//! These changes end with the phase.

use alloc::borrow::ToOwned;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt::Display;

use crate::faulty_network::{Delay, Late, Loss, Network};
use crate::scenario::{Fault, Phase, Scenario, Topology, Until, Who};
use bruit_proto::config::line::{self, Habits};
use bruit_proto::config::{Config, values};
use bruit_proto::error::{Code, Error, Result};

/// Options that the simulator sets itself.
const GIVEN: &[&str] = &["name", "bind", "advertise", "seeds"];

const OWN: &[&str] = &["title", "nodes", "names", "topology", "sealed", "form", "sample", "payload", "trials", "seed"];

const NETWORK: &[&str] = &[
    "delay",
    "loss",
    "duplicate",
    "reorder",
    "late",
    "corrupt",
    "truncate",
    "replay",
    "mtu",
    "bandwidth",
    "queue",
    "udp_blocked",
    "tcp_blocked",
];

const PHASE: &[&str] = &[
    "for",
    "until",
    "updates",
    "tell",
    "publish",
    "messages",
    "kill",
    "power_off",
    "restart",
    "leave",
    "join",
    "pause",
    "block",
    "slow",
    "ingress_loss",
    "egress_loss",
    "flip_flop",
    "cut",
    "partition",
];

/// Whether this key belongs in a phase rather than above the first one.
pub fn is_of_phase(key: &str) -> bool {
    PHASE.contains(&key)
}

impl Scenario {
    /// Parses and validates a scenario. Returns `E_INVALID`, `E_NOT_FOUND` or an option's error; the message names the
    /// line.
    pub fn parse(text: &str) -> Result<Scenario> {
        Scenario::parse_with(text, &[])
    }

    /// Like [`Scenario::parse`], with further settings as keys and values. They follow the lines above the first phase.
    pub fn parse_with(text: &str, above: &[(&str, &str)]) -> Result<Scenario> {
        let mut scenario = Scenario::new("", 10);
        let habits = Habits::of(text);
        let mut above = Some(above);
        for (number, line) in line::lines(text).enumerate() {
            let named = |e: Error| Error { text: format!("line {}: {}", number + 1, e.text), ..e };
            if let Some(name) = section(line).map_err(named)? {
                scenario.set_all(above.take())?;
                let duration = bruit_proto::time::Duration::from_secs(60);
                scenario.phases.push(Phase { duration, ..Phase::new(name, Default::default()) });
            } else if let Some((key, value)) = habits.assignment(line).map_err(named)? {
                scenario.set(key, value).map_err(named)?;
            }
        }
        scenario.set_all(above)?;
        scenario.validate()?;
        Ok(scenario)
    }

    /// Like [`Scenario::parse_with`], for a file. Errors name the file.
    pub fn load(path: impl AsRef<std::path::Path>, above: &[(&str, &str)]) -> Result<Scenario> {
        let path = path.as_ref();
        Scenario::parse_with(&bruit_proto::config::read(path)?, above)
            .map_err(|e| bruit_proto::config::in_file(path, e))
    }

    fn set_all(&mut self, settings: Option<&[(&str, &str)]>) -> Result<()> {
        settings.into_iter().flatten().try_for_each(|(key, value)| self.set(key, value))
    }

    fn set(&mut self, key: &str, value: &str) -> Result<()> {
        let is_ours = |key: &str| [OWN, NETWORK, PHASE, GIVEN].iter().any(|keys| keys.contains(&key));
        let key = &*line::known(key, is_ours);
        match self.phases.last_mut() {
            None if OWN.contains(&key) => self.own(key, value),
            None if NETWORK.contains(&key) => self.network.set(key, value),
            None if PHASE.contains(&key) => Err(Error::new(
                Code::Invalid,
                format!("{key} belongs into a phase: expected it below a line [phase NAME]"),
            )),
            None if GIVEN.contains(&key) => Err(Error::new(
                Code::Invalid,
                format!("{key} is set by the simulator: expected nodes, names or topology instead"),
            )),
            None => self.config.load_value(key, value).map_err(|e| of_scenario(key, e)),
            Some(phase) if NETWORK.contains(&key) => {
                let mut changed = phase.network.unwrap_or(self.network);
                changed.set(key, value)?;
                phase.network = Some(changed);
                Ok(())
            }
            Some(phase) => phase.key(key, value, &self.names),
        }
    }

    fn own(&mut self, key: &str, value: &str) -> Result<()> {
        match key {
            "title" => self.title = value.to_owned(),
            "nodes" => self.nodes = values::count(key, value)?,
            "names" => self.names = list(value),
            "topology" => self.topology = topology(value)?,
            "sealed" => self.sealed = values::flag(key, value)?,
            "form" => self.form = values::duration(key, value)?,
            "sample" => self.sample = values::duration(key, value)?,
            "payload" => self.payload = values::size(key, value)?,
            "trials" => self.trials = values::count(key, value)?,
            _ => self.seed = values::count(key, value)? as u64,
        }
        Ok(())
    }
}

impl Network {
    /// Sets a property from text, like a line of a scenario. Returns `E_NOT_FOUND` if no property has that name. After
    /// an error nothing has changed.
    pub fn set(&mut self, key: &str, value: &str) -> Result<()> {
        let mut changed = *self;
        match key {
            "delay" => changed.delay = delay(value)?,
            "loss" => changed.loss = loss(key, value)?,
            "duplicate" => changed.duplicate = number(key, value)?,
            "reorder" => changed.reorder = number(key, value)?,
            "late" => {
                let (share, most) = split(key, value, ' ', "a share and the longest delay, such as 25% 300ms")?;
                changed.late = Late { share: number(key, share)?, most: values::duration(key, most)? };
            }
            "corrupt" => changed.corrupt = number(key, value)?,
            "truncate" => changed.truncate = number(key, value)?,
            "replay" => changed.replay = number(key, value)?,
            "mtu" => changed.mtu = Some(values::size(key, value)?),
            "bandwidth" => changed.bandwidth = Some(values::size(key, value)? as u64),
            "queue" => changed.queue = values::size(key, value)?,
            "udp_blocked" => changed.udp_blocked = values::flag(key, value)?,
            "tcp_blocked" => changed.tcp_blocked = values::flag(key, value)?,
            _ => {
                let hint = values::hint(key, NETWORK.iter().copied());
                return Err(Error::new(Code::NotFound, format!("a network has no {key:?}{hint}")));
            }
        }
        changed.validate()?;
        *self = changed;
        Ok(())
    }
}

impl Phase {
    /// `names`: the names in the scenario, of which one may be "all".
    fn key(&mut self, key: &str, value: &str, names: &[String]) -> Result<()> {
        let who = |text: &str| match text.eq_ignore_ascii_case("all") && !names.iter().any(|name| name == text) {
            true => Ok(Who::All),
            false => who(key, text),
        };
        let fault = match key {
            "for" => {
                self.duration = values::duration(key, value)?;
                return Ok(());
            }
            "until" => {
                self.until = Some(until(value)?);
                return Ok(());
            }
            "updates" => {
                self.updates = number(key, value)?;
                return Ok(());
            }
            "tell" => {
                self.tell = Some(who(value)?);
                return Ok(());
            }
            "publish" => {
                self.publish = Some(who(value)?);
                return Ok(());
            }
            "messages" => {
                self.messages = values::count(key, value)?;
                return Ok(());
            }
            "kill" => Fault::Kill(who(value)?),
            "power_off" => Fault::PowerOff(who(value)?),
            "restart" => Fault::Restart(who(value)?),
            "leave" => Fault::Leave(who(value)?),
            "join" => Fault::Join(values::count(key, value)?),
            "pause" => Fault::Pause(who(value)?),
            "block" => Fault::Block(who(value)?),
            "slow" => {
                let (whom, time) = before_last(key, value, "nodes and a processing time per input, such as 2 5ms")?;
                Fault::Slow(who(whom)?, values::duration(key, time)?)
            }
            "ingress_loss" | "egress_loss" => {
                let (whom, rest) = split(key, value, ' ', "who and a loss, such as 10% 0.8")?;
                let loss = loss(key, rest)?;
                if key == "ingress_loss" { Fault::Ingress(who(whom)?, loss) } else { Fault::Egress(who(whom)?, loss) }
            }
            "flip_flop" => {
                const EXPECTED: &str = "who, and how long it is deaf and then well, such as 1% 20s 20s";
                let (rest, well) = before_last(key, value, EXPECTED)?;
                let (whom, deaf) = before_last(key, rest, EXPECTED)?;
                Fault::FlipFlop {
                    who: who(whom)?,
                    deaf: values::duration(key, deaf)?,
                    well: values::duration(key, well)?,
                }
            }
            "cut" => {
                let (from, to) = split(key, value, '>', "from whom to whom nothing passes, such as n1 > all")?;
                Fault::Cut { from: who(from)?, to: who(to)? }
            }
            "partition" => Fault::Partition(value.split('|').map(|side| who(side.trim())).collect::<Result<_>>()?),
            _ => {
                let hint = values::hint(key, PHASE.iter().chain(NETWORK).copied());
                let known = Config::descs().iter().any(|desc| desc.key == key) || OWN.contains(&key);
                let hint = if known { "; expected it above the first phase".to_owned() } else { hint };
                return Err(Error::new(Code::NotFound, format!("a phase has no {key:?}{hint}")));
            }
        };
        self.faults.push(fault);
        Ok(())
    }
}

/// The name in `[phase NAME]`.
fn section(line: &str) -> Result<Option<&str>> {
    let Some(rest) = line::trim(line).strip_prefix('[') else { return Ok(None) };
    let inside = rest.split_once(']').filter(|(_, after)| line::is_over(after));
    let name = inside.and_then(|(inside, _)| line::trim(inside).split_once(char::is_whitespace));
    match name.filter(|(word, _)| word.eq_ignore_ascii_case("phase")).map(|(_, name)| line::trim(name)) {
        Some(name) if !name.is_empty() => Ok(Some(name)),
        _ => Err(Error::new(Code::Invalid, format!("{:?}: expected [phase NAME]", line::trim(line)))),
    }
}

/// The words of a value. The first one is a keyword, whose case does not matter.
fn words<'a>(value: &'a str, first: &'a mut String) -> Vec<&'a str> {
    let mut words: Vec<&str> = value.split_whitespace().collect();
    if let Some(word) = words.first_mut() {
        *first = word.to_ascii_lowercase();
        *word = first;
    }
    words
}

fn delay(value: &str) -> Result<Delay> {
    const EXPECTED: &str = "fixed TIME, uniform LEAST MOST, normal MEAN DEVIATION, exponential LEAST MEAN, \
                            lognormal MEDIAN FACTOR or pareto LEAST ALPHA";
    let mut first = String::new();
    let words = words(value, &mut first);
    let time = |text: &str| values::duration("delay", text);
    Ok(match words[..] {
        ["fixed", d] => Delay::Fixed(time(d)?),
        ["uniform", least, most] => Delay::Uniform { least: time(least)?, most: time(most)? },
        ["normal", mean, deviation] => Delay::Normal { mean: time(mean)?, deviation: time(deviation)? },
        ["exponential", least, mean] => Delay::Exponential { least: time(least)?, mean: time(mean)? },
        ["lognormal", median, factor] => Delay::LogNormal { median: time(median)?, factor: number("delay", factor)? },
        ["pareto", least, alpha] => Delay::Pareto { least: time(least)?, alpha: number("delay", alpha)? },
        _ => return Err(expected("delay", value, EXPECTED)),
    })
}

fn loss(key: &str, value: &str) -> Result<Loss> {
    let mut first = String::new();
    let words = words(value, &mut first);
    let loss = match words[..] {
        [p] => Loss::Iid(number(key, p)?),
        ["bursts", begin, end, good, bad] => Loss::Bursts {
            begin: number(key, begin)?,
            end: number(key, end)?,
            good: number(key, good)?,
            bad: number(key, bad)?,
        },
        _ => return Err(expected(key, value, "a probability, or bursts BEGIN END GOOD BAD")),
    };
    loss.validate()?;
    Ok(loss)
}

impl Topology {
    /// Parses a topology in scenario syntax, such as `ring` or `random 3`.
    pub fn parse(text: &str) -> Result<Topology> {
        match topology(text)? {
            Topology::Random(0) => Err(expected("topology", text, "at least 1 node as a seed")),
            found => Ok(found),
        }
    }
}

fn topology(value: &str) -> Result<Topology> {
    let mut first = String::new();
    let words = words(value, &mut first);
    Ok(match words[..] {
        ["full"] => Topology::Full,
        ["one"] => Topology::One,
        ["star"] => Topology::Star,
        ["line"] => Topology::Line,
        ["ring"] => Topology::Ring,
        ["none"] => Topology::None,
        ["random", k] => Topology::Random(values::count("topology", k)?),
        _ => return Err(expected("topology", value, "full, one, star, line, ring, none or random DEGREE")),
    })
}

fn until(value: &str) -> Result<Until> {
    let mut first = String::new();
    let words = words(value, &mut first);
    Ok(match words[..] {
        ["agree"] => Until::Agree,
        ["reach", share] => Until::Reach(number("until", share)?),
        ["reach"] => Until::Reach(1.0),
        _ => return Err(expected("until", value, "agree or reach SHARE")),
    })
}

/// `3`, `10%`, `all`, or names.
fn who(key: &str, value: &str) -> Result<Who> {
    Ok(match value {
        "" => return Err(expected(key, value, "how many nodes, which share of them, all, or their names")),
        "all" => Who::All,
        _ if value.ends_with('%') => Who::Share(number(key, value)?),
        _ if value.bytes().all(|b| b.is_ascii_digit()) => Who::Some(values::count(key, value)?),
        _ if value.starts_with(|c: char| c.is_ascii_digit() || c == '-') => {
            return Err(expected(key, value, "how many nodes, which share of them (10%), all, or their names"));
        }
        _ => Who::Named(list(value)),
    })
}

/// `0.1` or `10%`.
fn number(key: &str, value: &str) -> Result<f64> {
    let (digits, scale) = match value.strip_suffix('%') {
        Some(percent) => (percent, 100.0),
        None => (value, 1.0),
    };
    let number = digits.parse::<f64>().ok().map(|n| n / scale);
    number.ok_or_else(|| expected(key, value, "a number, such as 0.1 or 10%"))
}

fn list(value: &str) -> Vec<String> {
    value.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

fn split<'a>(key: &str, value: &'a str, at: char, what: &str) -> Result<(&'a str, &'a str)> {
    let (a, b) = value.split_once(at).ok_or_else(|| expected(key, value, what))?;
    Ok((a.trim(), b.trim()))
}

fn before_last<'a>(key: &str, value: &'a str, what: &str) -> Result<(&'a str, &'a str)> {
    let (a, b) = value.trim().rsplit_once(' ').ok_or_else(|| expected(key, value, what))?;
    Ok((a.trim(), b.trim()))
}

fn expected(key: &str, value: &str, what: impl Display) -> Error {
    Error::new(Code::Invalid, format!("{key} = {value:?}: expected {what}"))
}

/// Adapts the error of an option: a scenario has further keys to suggest, and there is no configuration that could have
/// changed.
fn of_scenario(key: &str, mut e: Error) -> Error {
    e.text = e.text.strip_suffix("; nothing changed").unwrap_or(&e.text).to_owned();
    if e.code == Code::NotFound && !e.text.contains("meant") {
        e.text += &values::hint(key, OWN.iter().chain(NETWORK).copied());
    }
    e
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;
    use bruit_proto::time::Duration;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn each_line_has_its_effect() {
        let text = "
            # A comment.
            title = all at once   # and another
            nodes = 12
            names = a, b
            topology = random 3
            sealed = true
            form = 5s
            sample = 0
            payload = 1KiB
            trials = 4
            seed = 99
            loss = 10%
            delay = lognormal 80ms 1.5
            bandwidth = 1MiB
            probe_interval = 500ms
            meta.role = db

            [phase first]
            for = 10s
            until = reach 0.9
            tell = a
            publish = 2
            messages = 5
            late = 25% 300ms
            updates = 2.5
            loss = bursts 0.01 0.1 0 1
            kill = 2
            power_off = 10%
            pause = n3, n4
            slow = 2 5ms
            ingress_loss = 1 0.8
            egress_loss = n5 bursts 0.1 0.1 0 1
            flip_flop = 1% 20s 10s
            cut = n2 > all
            partition = 30% | a, b
            join = 3
            [phase second] # the network is as before
            restart = all
            until = agree
            leave = 1
            block = b";
        let scenario = Scenario::parse(text).unwrap();
        assert_eq!((&*scenario.title, scenario.nodes, scenario.trials, scenario.seed), ("all at once", 12, 4, 99));
        assert_eq!((scenario.topology, scenario.sealed, scenario.payload), (Topology::Random(3), true, 1024));
        assert_eq!((scenario.form, scenario.sample), (5 * SECOND, Duration::ZERO));
        assert_eq!(scenario.network.loss, Loss::Iid(0.1));
        assert_eq!(scenario.network.delay, Delay::LogNormal { median: Duration::from_millis(80), factor: 1.5 });
        assert_eq!(scenario.config.probe_interval, Duration::from_millis(500));
        assert_eq!(scenario.config.meta, [("role".into(), b"db".to_vec())]);
        let [first, second] = &scenario.phases[..] else { panic!("{:?}", scenario.phases) };
        let bursts = Loss::Bursts { begin: 0.01, end: 0.1, good: 0.0, bad: 1.0 };
        let late = Late { share: 0.25, most: Duration::from_millis(300) };
        assert_eq!(first.network, Some(Network { loss: bursts, late, ..scenario.network }));
        assert_eq!((&first.publish, first.messages), (&Some(Who::Some(2)), 5));
        assert_eq!((first.duration, first.until, first.updates), (10 * SECOND, Some(Until::Reach(0.9)), 2.5));
        let named = |names: &[&str]| Who::Named(names.iter().map(|&name| name.to_owned()).collect());
        assert_eq!(first.tell, Some(named(&["a"])));
        assert_eq!(
            first.faults,
            [
                Fault::Kill(Who::Some(2)),
                Fault::PowerOff(Who::Share(0.1)),
                Fault::Pause(named(&["n3", "n4"])),
                Fault::Slow(Who::Some(2), Duration::from_millis(5)),
                Fault::Ingress(Who::Some(1), Loss::Iid(0.8)),
                Fault::Egress(named(&["n5"]), Loss::Bursts { begin: 0.1, end: 0.1, good: 0.0, bad: 1.0 }),
                Fault::FlipFlop { who: Who::Share(0.01), deaf: 20 * SECOND, well: 10 * SECOND },
                Fault::Cut { from: named(&["n2"]), to: Who::All },
                Fault::Partition(vec![Who::Share(0.3), named(&["a", "b"])]),
                Fault::Join(3),
            ]
        );
        assert_eq!((&*second.name, second.duration, second.network), ("second", 60 * SECOND, None));
        assert_eq!(second.faults, [Fault::Restart(Who::All), Fault::Leave(Who::Some(1)), Fault::Block(named(&["b"]))]);
    }

    #[test]
    fn the_case_of_letters_and_the_encoding_of_the_file_do_not_matter() {
        let clean = "title = a rumor\nnodes = 9\ntopology = random 3\nloss = 0.1\ndelay = fixed 5ms\n\
                     [phase news]\nfor = 9s\nuntil = reach 1\ntell = 1\nrestart = all\n";
        let expected = Scenario::parse(clean).unwrap();
        for text in [
            format!("\u{feff}{clean}").replace('\n', "\r"),
            clean.replace(" = ", "\u{a0}: ").replace('\n', ",\r\n"),
            clean.replace("a rumor", "“a rumor”").replace("0.1", "'0.1' # a tenth"),
            clean.replace("nodes", "Nodes").replace("[phase", "[Phase").replace("= all", "= ALL"),
            clean.replace("random", "Random").replace("reach", "Reach").replace("fixed", "FIXED"),
        ] {
            assert_eq!(Scenario::parse(&text).unwrap(), expected, "{text}");
        }
        // "All" can also be the name of a node.
        let named = Scenario::parse("names = All\n[phase a]\nkill = All").unwrap();
        assert_eq!(named.phases[0].faults, [Fault::Kill(Who::Named(vec!["All".into()]))]);
    }

    #[test]
    fn further_settings_follow_the_lines_above_the_first_phase() {
        let text = "nodes = 9\n[phase a]\nkill = 1\n";
        let scenario = Scenario::parse_with(text, &[("nodes", "5"), ("probe_interval", "2s")]).unwrap();
        assert_eq!((scenario.nodes, scenario.config.probe_interval, scenario.phases.len()), (5, 2 * SECOND, 1));
        assert_eq!(Scenario::parse_with("nodes = 9", &[("nodes", "5")]).unwrap().nodes, 5);
        assert!(Scenario::parse_with(text, &[("kill", "1")]).unwrap_err().text.contains("belongs into a phase"));
    }

    #[test]
    fn errors_name_the_line_and_what_was_expected() {
        for (text, words) in [
            ("nodes = 0", "nodes = 0: expected at least 1"),
            ("nodes = many", "line 1: nodes = \"many\": expected a whole number"),
            ("nodes = -3", "line 1: nodes = \"-3\""),
            ("trials = 0", "trials = 0"),
            ("\n\nloss = 1.1", "line 3: loss = 1.1: expected a probability from 0 to 1"),
            ("loss = NaN", "line 1: loss = NaN"),
            ("loss = -0.1", "line 1: loss = -0.1"),
            ("loss = 101%", "from 0 to 1"),
            ("duplicate = inf", "line 1: duplicate = inf"),
            ("loss = bursts 0.1 0.1 2 1", "loss.good = 2"),
            ("loss = bursts 0.1", "bursts BEGIN END GOOD BAD"),
            ("delay = 5ms", "expected fixed TIME"),
            ("delay = uniform 5ms 1ms", "least <= most"),
            ("delay = uniform 5 1ms", "a duration with its unit"),
            ("late = 0.5", "such as 25% 300ms"),
            ("late = 2 300ms", "late = 2: expected a probability"),
            ("late = 0.5 0", "the longest delay is 0"),
            ("[phase a]\nmessages = 0", "messages = 0: expected at least 1"),
            ("payload = 1KiB\nlink_queue = 128KiB\n[phase a]\npublish = 1\nmessages = 99", "at most 32 at once"),
            ("bandwidth = 0", "at least 1 byte"),
            ("topology = mesh", "line 1: topology = \"mesh\": expected full, one"),
            ("topology = random 0", "at least 1 node"),
            ("names = a, a\nnodes = 2", "two nodes are called \"a\""),
            ("names = a, b\nnodes = 1", "names has 2 names: expected at most 1"),
            ("names = n1\nnodes = 2", "two nodes are called \"n1\""),
            ("los = 0.1", "line 1: no option \"los\"; is \"loss\" meant?"),
            ("probe_intervall = 1s", "is \"probe_interval\" meant?"),
            ("probe_interval = 1", "line 1: probe_interval = \"1\": expected a duration"),
            ("probe_timeout = 2s", "probe_timeout = 2s: expected less than probe_interval"),
            ("bind = 127.0.0.1:0", "line 1: bind is set by the simulator"),
            ("kill = 1", "line 1: kill belongs into a phase"),
            ("[phase]", "line 1: \"[phase]\": expected [phase NAME]"),
            ("[fase a]", "expected [phase NAME]"),
            ("[phase form]", "another one of that name"),
            ("[phase a]\n[phase a]", "phase \"a\": there is another one"),
            ("[phase a]\nfor = 0", "for = 0"),
            ("[phase a]\nkill = 11", "phase \"a\": 11 nodes: there are 10"),
            ("[phase a]\nkill = 0", "phase \"a\": 0 nodes"),
            ("[phase a]\nkill = 1.5", "line 2: kill = \"1.5\": expected how many nodes"),
            ("[phase a]\nkill = 200%", "expected a share"),
            ("[phase a]\nkill = NaN%", "expected a share"),
            ("[phase a]\nkill = n10", "no node is called \"n10\""),
            ("[phase a]\nkil = 1", "line 2: a phase has no \"kil\"; is \"kill\" meant?"),
            ("[phase a]\nnodes = 4", "expected it above the first phase"),
            ("[phase a]\nprobe_interval = 1s", "expected it above the first phase"),
            ("[phase a]\nslow = 3", "such as 2 5ms"),
            ("[phase a]\nslow = 3 5", "a duration"),
            ("[phase a]\ncut = n1", "from whom to whom"),
            ("[phase a]\ningress_loss = 1 7", "from 0 to 1"),
            ("[phase a]\nflip_flop = 1 20s", "deaf"),
            ("[phase a]\nflip_flop = 1 0 20s", "two times above 0"),
            ("[phase a]\njoin = 0", "join = 0"),
            ("[phase a]\nupdates = -1", "updates = -1"),
            ("[phase a]\nupdates = NaN", "updates = NaN"),
            ("[phase a]\nuntil = reach 0", "a share above 0"),
            ("[phase a]\nuntil = reach NaN\ntell = 1", "a share above 0"),
            ("[phase a]\nuntil = reach 1", "nothing is told"),
            ("[phase a]\nuntil = peace", "expected agree or reach SHARE"),
            ("[phase a]\nkill", "line 2: expected key = value"),
            ("payload = 1MiB", "a quarter of meta_max"),
        ] {
            let e = Scenario::parse(text).expect_err(text);
            assert!(e.text.contains(words), "{text:?}: {e}");
            assert!(!e.text.contains("nothing changed"), "{e}");
        }
    }

    #[test]
    fn no_key_of_a_scenario_is_an_options_key() {
        for key in OWN.iter().chain(NETWORK).chain(PHASE) {
            assert!(Config::descs().iter().all(|desc| desc.key != *key), "{key}");
        }
        assert!(GIVEN.iter().filter(|key| Config::descs().iter().any(|desc| desc.key == **key)).count() >= 3);
    }
}
