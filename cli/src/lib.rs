//! The `bruit` CLI. It connects to the cluster port of a running node and authenticates with the cluster key, without
//! joining the cluster. docs/reference/cli.md is the user reference.
//!
//! | module | purpose |
//! |---|---|
//! | `commands` | the command table, from which help, completions and the man page are generated |
//! | `args` | command-line parsing |
//! | `settings` | the node's address, keys and cluster label |
//! | `connection` | the connection to the node: handshake, requests, responses |
//! | `output` | columns, JSON, times |
//! | `members`, `messages`, `shared`, `keys`, `health` | commands that one node answers |
//! | `consensus` | commands that go to the voters: `agreed`, `locks`, `voters`, `snapshot` |
//! | `data` | lists and reads shared data of every kind |
//! | `serf` | Serf's command line and configuration |
//! | `identity` | identities, certificates and revocations |
//! | `store` | inspects, verifies, backs up and restores a `data_dir` |
//! | `stores` | the declared stores, and what they keep |
//! | `lock` | runs a command under a lock |
//! | `why`, `doctor`, `report`, `top` | diagnostics that combine responses from several members |
//! | `agent` | a standalone node with Serf-style event handlers |

mod agent;
mod args;
mod commands;
mod completion;
mod connection;
mod consensus;
mod data;
mod doctor;
mod health;
mod identity;
mod keys;
mod lock;
mod log;
mod manual;
mod members;
mod messages;
mod output;
mod report;
mod serf;
mod settings;
mod shared;
mod sim;
mod store;
mod stores;
mod top;
mod why;

use std::ffi::OsString;
use std::fmt;

use bruit_core::Error;
use bruit_os::{command, terminal};

/// Exit code: success.
const WELL: u8 = 0;
/// Exit code: a condition does not hold, or the node refused the request.
const NO: u8 = 1;
/// Exit code: usage error.
const WRONG: u8 = 2;
/// Exit code: the node is unreachable or does not respond.
const UNREACHABLE: u8 = 3;
/// Exit code: the reader of standard output has gone, on a system without SIGPIPE. A shell reports that signal the same way.
const CLOSED_PIPE: u8 = 141;

/// A failed command: its exit code and a human-readable message.
#[derive(Debug)]
struct Failure {
    exit: u8,
    /// The library's error name, such as `E_TIMEOUT`, if there is one.
    code: Option<String>,
    text: String,
}

impl Failure {
    fn new(exit: u8, text: impl Into<String>) -> Failure {
        Failure { exit, code: None, text: text.into() }
    }

    /// Reports a library error about the user's arguments or files as a usage error.
    fn wrong(e: Error) -> Failure {
        Failure { exit: WRONG, ..e.into() }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.code {
            Some(code) => write!(f, "{} ({code})", self.text),
            None => f.write_str(&self.text),
        }
    }
}

impl From<Error> for Failure {
    fn from(e: Error) -> Failure {
        Failure { exit: NO, code: Some(e.code.name().into()), text: e.text }
    }
}

impl From<std::io::Error> for Failure {
    fn from(e: std::io::Error) -> Failure {
        Failure::new(NO, e.to_string())
    }
}

type Result<T> = std::result::Result<T, Failure>;

/// Runs a command line, without the program name, and returns the exit code.
pub fn run(words: impl IntoIterator<Item = impl Into<OsString>>) -> u8 {
    // `bruit members | head -1` ends quietly.
    terminal::prepare_output();
    let no_text =
        |_| Failure::new(WRONG, "an argument is not UTF-8; pass - to read a binary payload from standard input");
    let words: Result<Vec<String>> = words.into_iter().map(|word| word.into().into_string().map_err(no_text)).collect();
    match words.and_then(|words| commands::run(&words)) {
        Ok(exit) => exit,
        Err(failure) if failure.exit == CLOSED_PIPE => CLOSED_PIPE,
        Err(failure) => {
            output::diagnostic(&format!("bruit: {failure}"));
            failure.exit
        }
    }
}

/// A child's exit code, by the shell's convention.
fn exit_code(status: std::process::ExitStatus) -> u8 {
    let code = status.code().or_else(|| command::fatal_signal(status).map(|signal| 128 + signal));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(NO)
}
