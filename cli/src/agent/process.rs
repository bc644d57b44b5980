//! One run of a handler, in its own process group.
//!
//! The run is over when the shell exits, even if a process that it has left in the background still has its pipes. So the agent
//! cannot wait for the end of the output. It writes a random marker into the pipe after the exit, and reads up to that.

use std::io::{self, BufRead, BufReader, PipeReader, Read, Write};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread::Builder;
use std::time::{Duration, Instant};

use bruit_os::command::{ProcessTree, wait_for_exit};
use bruit_os::random::random;

use super::logging::{WARN, log};
use crate::{Failure, NO, Result};

/// The time between SIGTERM and SIGKILL, and how often the deadlines are checked. Not derived.
const TERMINATION: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(100);

/// Longer lines of standard error are split.
const LINE_MAX: u64 = 4096;

pub struct Run<'a> {
    pub name: String,
    pub timeout: Option<Duration>,
    /// Set when the agent stops.
    pub deadline: &'a OnceLock<Instant>,
    /// How many bytes of output to return.
    pub kept: usize,
    /// Standard error is part of the output, instead of being logged.
    pub keeps_stderr: bool,
}

impl Run<'_> {
    /// Returns the start of the output, and its whole length.
    pub fn execute(&self, mut command: Command, input: Vec<u8>) -> Result<(Vec<u8>, usize)> {
        let (stdin, mut feed) = io::pipe()?;
        // A command that does not read its input closes the pipe.
        Builder::new().spawn(move || feed.write_all(&input))?;
        command.stdin(stdin).stdout(Stdio::null());
        if !self.keeps_stderr {
            let ((errors, stderr), name) = (io::pipe()?, self.name.clone());
            Builder::new().spawn(move || log_lines(&name, errors))?;
            command.stderr(stderr);
        }
        if self.kept == 0 {
            return self.supervise(command).map(|()| Default::default());
        }
        let ((mut output, mut stdout), (sender, collected)) = (io::pipe()?, channel());
        let (marker, kept) = (random::<16>()?, self.kept);
        Builder::new().spawn(move || {
            // An error means that the run has failed.
            let _ = sender.send(read_to_marker(&mut output, &marker, kept));
            io::copy(&mut output, &mut io::sink())
        })?;
        command.stdout(stdout.try_clone()?);
        if self.keeps_stderr {
            command.stderr(stdout.try_clone()?);
        }
        self.supervise(command)?;
        stdout.write_all(&marker)?;
        Ok(collected.recv().map_err(io::Error::other)??)
    }

    fn supervise(&self, mut command: Command) -> Result<()> {
        let (mut child, group) = ProcessTree::spawn_tethered(&mut command)?;
        let ended = self.wait(&mut child, &group).inspect_err(|_| group.kill());
        // Once the child is reaped, another group can get its ID.
        drop(group);
        match (ended, child.wait()?) {
            (Err(e), _) => Err(e.into()),
            (Ok(()), status) if status.success() => Ok(()),
            (Ok(()), status) => Err(Failure::new(NO, status.to_string())),
        }
    }

    /// Waits for the shell's exit. Fails if it had to end the group.
    fn wait(&self, child: &mut Child, group: &ProcessTree) -> io::Result<()> {
        let ((sender, exited), begun) = (channel(), Instant::now());
        std::thread::scope(|scope| {
            Builder::new().spawn_scoped(scope, move || {
                wait_for_exit(child);
                sender.send(())
            })?;
            while exited.recv_timeout(POLL) == Err(RecvTimeoutError::Timeout) {
                let cause = match (self.timeout, self.deadline.get()) {
                    (Some(limit), _) if begun.elapsed() >= limit => format!("it exceeded handler_timeout = {limit:?}"),
                    (_, Some(&at)) if at <= Instant::now() => "the agent stops and handler_grace has passed".into(),
                    _ => continue,
                };
                group.terminate();
                // The shell usually exits at once, while the script that it runs may still clean up.
                std::thread::sleep(TERMINATION);
                group.kill();
                return Err(io::Error::other(format!("it was killed because {cause}")));
            }
            Ok(())
        })
    }
}

fn log_lines(name: &str, pipe: PipeReader) {
    let (mut pipe, mut line) = (BufReader::new(pipe), Vec::new());
    while let Ok(1..) = pipe.by_ref().take(LINE_MAX).read_until(b'\n', &mut line) {
        log(WARN, &format!("{name}: {}", String::from_utf8_lossy(&line).trim_end().replace('\t', " ")));
        line.clear();
    }
}

fn read_to_marker(pipe: &mut impl Read, marker: &[u8], kept: usize) -> io::Result<(Vec<u8>, usize)> {
    let (mut output, mut total, mut unsearched, mut chunk) = (Vec::new(), 0, Vec::new(), [0; 8192]);
    loop {
        let read = pipe.read(&mut chunk)?;
        unsearched.extend_from_slice(&chunk[..read]);
        let end = unsearched.windows(marker.len()).position(|bytes| bytes == marker);
        // The last bytes may be the start of the marker.
        let certain = end.unwrap_or(unsearched.len().saturating_sub(marker.len()));
        output.extend(unsearched.drain(..certain).take(kept.saturating_sub(total)));
        total += certain;
        if end.is_some() || read == 0 {
            return Ok((output, total));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_marker_is_found_across_reads() {
        let bytes = b"0123456789<end>later";
        for (first, second) in (1..bytes.len()).map(|at| bytes.split_at(at)) {
            assert_eq!(read_to_marker(&mut first.chain(second), b"<end>", 4).unwrap(), (b"0123".to_vec(), 10));
        }
    }
}
