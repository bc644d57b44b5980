//! `lock`: runs a command while the program's node holds a lock.
//!
//! The command must not run longer than the lock lasts:
//!
//! | what happens | then |
//! |---|---|
//! | the tool gets SIGTERM, SIGINT or SIGHUP | it passes the signal on, and keeps the lock until the command has ended |
//! | the tool is killed | the lock is released, and on Linux the command gets SIGTERM |
//! | the lock is lost, or the program ends | the command gets SIGTERM |
//! | the program is stalled or cut off | the command gets SIGTERM at the end of the last lease that the program has reported |

use std::process::Command;
use std::time::{Duration, Instant};

use bruit_core::runtime::tools::Request;

use crate::args::Args;
use crate::connection::{Next, Piece, Program};
use crate::settings::Settings;
use crate::{Failure, Result, UNREACHABLE, WRONG, terminal};

/// How soon the end of the command, or a signal, is noticed.
const LOOK: Duration = Duration::from_millis(10);

pub fn lock(args: &Args) -> Result<u8> {
    let Some((name_of_command, words)) = args.rest.split_first() else {
        return Err(Failure::new(WRONG, "expected a command behind --, such as: bruit lock nightly -- backup.sh"));
    };
    let [name] = args.expect(["LOCK"])?;
    let name = name.unwrap_or_default();
    let wait_ms = args.time("timeout")?.map(|wait| wait.as_millis() as u64);
    let mut program = Program::reach(&Settings::new(args)?)?;
    let question = program.begin(&Request::Lock { name: name.into(), wait_ms }, &[])?;
    let granted = loop {
        match program.next(question, None)? {
            Next::Piece(piece) => break piece,
            Next::End => return Err(ended()),
            Next::Nothing => {}
        }
    };
    let mut lease = Lease { end: lease_end(&granted), program, question };

    // A broken connection is an error from here on, and signals wait for the loop below.
    terminal::survive_closed_pipes();
    terminal::take_end_signals();
    let mut command = Command::new(name_of_command);
    command.args(words).env("BRUIT_LOCK", name).env("BRUIT_FENCE", granted.value["fence"].to_string());
    terminal::unblock_signals(&mut command);
    terminal::end_with_this_process(&mut command);
    let mut child = command.spawn().map_err(|e| Failure::new(127, format!("{name_of_command}: {e}")))?;
    let mut lost = None;
    // The child stays a zombie until it is waited for, so its number stays its own.
    let status = loop {
        if let Some(status) = child.try_wait()? {
            break status;
        }
        if let Some(signal) = terminal::pending_end_signal() {
            terminal::signal(child.id(), signal);
        }
        if lost.is_some() {
            std::thread::sleep(LOOK);
        } else if let Err(e) = lease.follow() {
            terminal::signal(child.id(), libc::SIGTERM);
            lost = Some(e);
        }
    };
    if let Some(lost) = lost {
        return Err(Failure::new(lost.exit, format!("the lock {name:?} is lost, and the command was ended: {lost}")));
    }
    // Others can have the lock when this tool ends. Without an answer they get it after the lease.
    let _ = lease.program.end(question);
    Ok(crate::exit_code(status))
}

/// The lock, as far as the program has reported it.
struct Lease {
    program: Program,
    question: u64,
    /// `None`: the program does not say it.
    end: Option<Instant>,
}

impl Lease {
    /// Waits a moment for a renewal. An error says that the lock is lost.
    fn follow(&mut self) -> Result<()> {
        let asked = Instant::now();
        match self.program.next(self.question, Some(LOOK))? {
            Next::Piece(renewal) => self.end = lease_end(&renewal),
            Next::End => return Err(ended()),
            Next::Nothing if self.end.is_some_and(|end| end <= asked) => {
                return Err(Failure::new(UNREACHABLE, "the program has not renewed the lease"));
            }
            Next::Nothing => {}
        }
        Ok(())
    }
}

fn lease_end(piece: &Piece) -> Option<Instant> {
    Instant::now().checked_add(Duration::from_millis(piece.value["lease_ms"].as_u64()?))
}

fn ended() -> Failure {
    Failure::new(UNREACHABLE, "the program has ended")
}
