//! The command-line tool `bruit`. It asks a running program through the program's own port, with the cluster's key, and is
//! no member itself. docs/reference/cli.md describes it for users.
//!
//! | file | |
//! |---|---|
//! | `commands` | the table of all commands, with their options; help, completion and manual are made from it |
//! | `args` | reads the words of the command line |
//! | `settings` | which program to ask, and with which key |
//! | `connection` | the way to the program: handshake, questions, answers |
//! | `output` | columns, JSON, times |
//! | `members`, `messages`, `shared`, `keys` | what one program answers |
//! | `lock` | runs a command under a lock |
//! | `why`, `doctor`, `report`, `top` | what needs several answers |
//! | `agent` | a member of its own, for hosts without a program that embeds bruit |
//! | `terminal` | the system calls: signals, the clock, and the size of the terminal |

mod agent;
mod args;
mod commands;
mod completion;
mod connection;
mod doctor;
mod keys;
mod lock;
mod manual;
mod members;
mod messages;
mod output;
mod report;
mod settings;
mod shared;
mod sim;
mod terminal;
mod top;
mod why;

use std::ffi::OsString;
use std::fmt;

use bruit_core::Error;

/// The tool has done what it was asked for.
const WELL: u8 = 0;
/// The answer is no: a condition does not hold, or the program refused something.
const NO: u8 = 1;
/// The command line is wrong.
const WRONG: u8 = 2;
/// The program cannot be reached, or does not answer.
const UNREACHABLE: u8 = 3;

/// Why a command has failed. The text is for people.
#[derive(Debug)]
struct Failure {
    exit: u8,
    /// `E_TIMEOUT` and the like, if the program has answered with an error.
    code: Option<String>,
    text: String,
}

impl Failure {
    fn new(exit: u8, text: impl Into<String>) -> Failure {
        Failure { exit, code: None, text: text.into() }
    }

    /// For an error of the library about something that the user has typed, or has written into a file.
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

/// Runs the command in these words, without the name of the program. Returns the exit code.
pub fn run(words: impl IntoIterator<Item = impl Into<OsString>>) -> u8 {
    // `bruit members | head -1` ends quietly.
    terminal::die_of_closed_pipes();
    let no_text = |_| Failure::new(WRONG, "a word is not UTF-8; a payload of - takes any bytes from standard input");
    let words: Result<Vec<String>> = words.into_iter().map(|word| word.into().into_string().map_err(no_text)).collect();
    match words.and_then(|words| commands::run(&words)) {
        Ok(exit) => exit,
        Err(failure) => {
            eprintln!("bruit: {failure}");
            failure.exit
        }
    }
}

/// The exit code of a command that this tool has run, as a shell gives it.
fn exit_code(status: std::process::ExitStatus) -> u8 {
    use std::os::unix::process::ExitStatusExt;
    let code = status.code().or_else(|| status.signal().map(|signal| 128 + signal));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(NO)
}
