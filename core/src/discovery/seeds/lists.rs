//! Seed lists from a file, a command or a callback.

use std::fs;
use std::sync::Arc;

use super::SeedHost;
use super::search::Search;
use bruit_os::random::random;
use bruit_proto::config::{self, Seed, line};
use bruit_proto::time::Duration;

/// The maximum number of seeds taken from a list: enough to find a live one among many stale ones, and few enough that
/// a cluster that starts at once does not flood itself. Not derived.
const LISTED_MAX: usize = 64;

/// The timeout of a command. Cloud CLIs take several seconds, and the node does not block on them. Not derived.
const COMMAND_TIME: Duration = Duration::from_secs(30);

/// Reads a file with one seed per line. Each search reads it again.
pub(super) fn from_file<N: SeedHost>(node: &Arc<N>, search: &Arc<Search<N>>, path: &str) {
    let path = node.locate(path);
    // Reading a pipe or a device may never end.
    let text = match fs::metadata(&path) {
        Ok(file) if !file.is_file() => Err("not a regular file".to_owned()),
        Ok(_) => config::read(&path).map_err(|e| e.text),
        Err(e) => Err(e.to_string()),
    };
    match text {
        Ok(text) => take_lines(node, search, &text),
        Err(why) => search.failed(why.strip_prefix(&format!("{}: ", path.display())).unwrap_or(&why)),
    }
}

/// Runs a command that prints one seed per line.
pub(super) fn from_command<N: SeedHost>(node: &Arc<N>, search: &Arc<Search<N>>, command: &str) {
    // An argument of `join` is relative to the current working directory.
    let is_configured = node.config().seeds.iter().any(|seed| seed.ends_with(command));
    let output = node.seeds().commands.run(command, &node.locate(if is_configured { "." } else { "" }), COMMAND_TIME);
    match output.and_then(|output| config::decode(&output).map_err(|e| e.text)) {
        Ok(text) => take_lines(node, search, &text),
        // A node that stops kills its commands, which is not a failure.
        Err(_) if node.seeds().has_ended() => {}
        Err(why) => search.failed(&why),
    }
}

/// Calls the application's discovery callback, on its own thread.
pub(super) fn from_callback<N: SeedHost>(node: &Arc<N>, search: &Arc<Search<N>>) {
    let Some(f) = node.callbacks().finders.seeds() else { return };
    let (own, part) = (node.clone(), search.clone());
    // A callback that was replaced in the meantime is dropped inside `beside`.
    let call = move || match own.callbacks().beside(move || f()) {
        Ok(Ok(listed)) => take_listed(&own, &part, listed.into_iter().map(|seed| (None, seed)).collect()),
        Ok(Err(why)) => part.failed(&why),
        Err(panic) => part.failed(&format!("a panic: {panic}")),
    };
    if let Err(e) = node.callbacks().finders.run(call) {
        search.failed(&e.to_string());
    }
}

fn take_lines<N: SeedHost>(node: &Arc<N>, search: &Arc<Search<N>>, text: &str) {
    take_listed(node, search, seeds_in(text).map(|(line, seed)| (Some(line), seed.to_owned())).collect());
}

/// Searches for the listed seeds. Those from a file or a command have a line number.
fn take_listed<N: SeedHost>(node: &Arc<N>, search: &Arc<Search<N>>, mut listed: Vec<(Option<usize>, String)>) {
    some_of(&mut listed, LISTED_MAX);
    for (line, seed) in listed {
        let place = line.map_or_else(String::new, |line| format!("line {line}: "));
        match Seed::parse(&seed) {
            // Write access to a list must not allow running commands on this machine.
            Ok(Seed::File(_) | Seed::Command(_)) => {
                search.failed(&format!("{place}a seed list cannot contain other lists or commands"));
            }
            _ => node.seeds().seek(node, search.clone(), &seed, line),
        }
    }
}

/// Returns the seeds of a list with their line numbers.
fn seeds_in(text: &str) -> impl Iterator<Item = (usize, &str)> {
    (1..).zip(line::lines(text).map(line::item)).filter(|(_, seed)| !seed.is_empty())
}

/// Shortens a list to `max` consecutive items, starting at a random one.
pub(super) fn some_of<T>(listed: &mut Vec<T>, max: usize) {
    if listed.len() > max {
        // Without a source of randomness, keep the first items.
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
            // Parsing a zone would make a system call.
            Ok(Seed::Address(address)) if !address.contains('%') => {
                let _ = bruit_os::address::Target::contact(address);
            }
            Ok(_) => {}
            Err(e) => assert!(!e.text.is_empty()),
        }
    }
}
