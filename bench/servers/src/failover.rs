//! Times a lock's failover from a holder whose process is killed or stopped.

use std::hash::{BuildHasher, RandomState};
use std::io::{self, BufRead, BufReader, Read};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::workloads::{Figures, Result, System, ms, quantile};

/// The holder's lease. The servers must be configured to grant it.
const LEASE: Duration = Duration::from_secs(1);

pub fn measure(system: &impl System, signal: Signal, time: Duration) -> Result<Figures> {
    let (began, mut times) = (Instant::now(), Vec::new());
    while times.is_empty() || began.elapsed() < time {
        times.push(trial(system, signal)?);
    }
    times.sort();
    Ok(vec![("p50_ms", ms(quantile(&times, 0.5))), ("trials", times.len() as f64)])
}

/// Returns the time from the signal until a waiter has taken and released the lock.
fn trial(system: &impl System, signal: Signal) -> Result<Duration> {
    let mut waiter = system.lock(0)?;
    thread::scope(|scope| {
        let mut holder = Holder::start()?;
        let waiter = scope.spawn(|| waiter(Duration::ZERO).map(|_| Instant::now()));
        // The holder fails at a random moment between its first and second renewal.
        let percent = (RandomState::new().hash_one(()) % 100) as u32;
        thread::sleep(LEASE / 3 * (100 + percent) / 100);
        if holder.0.try_wait()?.is_some() {
            return Err("the holder could not renew its lease".into());
        }
        let failed = Instant::now();
        kill_process(Pid::from_child(&holder.0), signal)?;
        let granted = waiter.join().map_err(|_| "the waiter panicked")??;
        Ok(granted.checked_duration_since(failed).ok_or("two clients held the lock at once")?)
    })
}

/// This program with the workload `hold`. Dropping it kills the process.
struct Holder(Child);

impl Holder {
    /// Returns once it holds the lock.
    fn start() -> Result<Holder> {
        let mut arguments = Vec::from_iter(std::env::args().skip(1));
        arguments[1] = "hold".into();
        let mut command = Command::new(std::env::current_exe()?);
        let mut holder = Holder(command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?);
        match BufReader::new(holder.0.stdout.take().expect("it is a pipe")).lines().next() {
            Some(_) => Ok(holder),
            None => Err("the holder exited before it had the lock".into()),
        }
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Holds the lock until this process or its parent ends.
pub fn hold(system: &impl System) -> Result<Figures> {
    let mut renew = system.hold(LEASE)?;
    println!("held");
    thread::spawn(|| {
        let _ = io::stdin().read(&mut [0]);
        std::process::exit(0);
    });
    loop {
        renew()?;
    }
}
