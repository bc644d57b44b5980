//! Seed lists from a file, a command or a callback.

use std::fs;
use std::sync::Arc;

use super::super::Shared;
use super::search::Search;
use bruit_os::random::random;
use bruit_proto::config::{self, Seed, line};
use bruit_proto::time::Duration;

/// How many seeds of one list are used. Chosen: enough to find a live one among many that are gone, and few enough that a
/// whole cluster that starts at once does not flood itself.
const LISTED_MAX: usize = 64;

/// How long a command may take. Chosen: tools of clouds take some seconds, and a node does not wait for them.
const COMMAND_TIME: Duration = Duration::from_secs(30);

impl Shared {
    /// A file with one seed in each line. It is read again at each search.
    pub(super) fn read_seeds(self: &Arc<Self>, search: &Arc<Search>, path: &str) {
        // Reading a pipe or a device may never end.
        let text = match fs::metadata(path) {
            Ok(file) if !file.is_file() => Err("not a regular file".to_owned()),
            Ok(_) => config::read(path).map_err(|e| e.text),
            Err(e) => Err(e.to_string()),
        };
        match text {
            Ok(text) => self.take_lines(search, &text),
            Err(why) => search.failed(why.strip_prefix(&format!("{path}: ")).unwrap_or(&why)),
        }
    }

    /// A command that prints one seed in each line.
    pub(super) fn run_for_seeds(self: &Arc<Self>, search: &Arc<Search>, command: &str) {
        let output = self.sources.commands.run(command, COMMAND_TIME);
        match output.and_then(|output| config::decode(&output).map_err(|e| e.text)) {
            Ok(text) => self.take_lines(search, &text),
            // The end of the node ends its commands. That is no news.
            Err(_) if self.sources.has_ended() => {}
            Err(why) => search.failed(&why),
        }
    }

    fn take_lines(self: &Arc<Self>, search: &Arc<Search>, text: &str) {
        self.take_listed(search, seeds_in(text).map(|(line, seed)| (Some(line), seed.to_owned())).collect());
    }

    /// Seeds, each with the number of its line if it has one.
    pub(super) fn take_listed(self: &Arc<Self>, search: &Arc<Search>, mut listed: Vec<(Option<usize>, String)>) {
        some_of(&mut listed, LISTED_MAX);
        for (line, seed) in listed {
            let place = line.map_or_else(String::new, |line| format!("line {line}: "));
            match Seed::parse(&seed) {
                // Whoever can change a list should not be able to run commands here.
                Ok(Seed::File(_) | Seed::Command(_)) => {
                    search.failed(&format!("{place}seed {seed:?}: a seed list cannot contain other lists or commands"));
                }
                Ok(_) => self.seek(search.clone(), &seed),
                Err(e) => search.failed(&format!("{place}{}", e.text)),
            }
        }
    }
}

/// The seeds of a list, each with the number of its line.
fn seeds_in(text: &str) -> impl Iterator<Item = (usize, &str)> {
    (1..).zip(line::lines(text).map(line::item)).filter(|(_, seed)| !seed.is_empty())
}

/// Keeps some neighbours on a list that is too long, from a random one on.
pub(super) fn some_of<T>(listed: &mut Vec<T>, max: usize) {
    if listed.len() > max {
        // An error says that there is no randomness.
        let start = random().map_or(0, u64::from_le_bytes) % listed.len() as u64;
        listed.rotate_left(start as usize);
        listed.truncate(max);
    }
}

/// For `fuzz/`: any bytes as a list. Its seeds are only read.
#[cfg(feature = "testing")]
pub fn fuzz(bytes: &[u8]) {
    let Ok(text) = config::decode(bytes) else { return };
    for (_, seed) in seeds_in(&text) {
        assert!(!seed.contains(['\r', '\n']));
        match Seed::parse(seed) {
            // For a zone the system would be asked.
            Ok(Seed::Address(address)) if !address.contains('%') => {
                let _ = bruit_os::address::Target::contact(address);
            }
            Ok(_) => {}
            Err(e) => assert!(!e.text.is_empty()),
        }
    }
}
