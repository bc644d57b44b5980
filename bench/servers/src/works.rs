//! The works. Each repeats one operation and counts how often it succeeds. Every system implements the same operations.

use std::io::{self, BufRead, BufReader, Read};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

pub type Result<T, E = Box<dyn std::error::Error + Send + Sync>> = std::result::Result<T, E>;

/// The figures of one work, by name.
pub type Figures = Vec<(&'static str, f64)>;

/// Does a piece of a work with the number of the repetition, and returns how many things are done.
pub type Step<'a> = Box<dyn FnMut(u64) -> Result<u64> + Send + 'a>;

/// Renews a lease.
pub type Renewal<'a> = Box<dyn FnMut() -> Result<()> + 'a>;

/// All values and events have this many bytes.
pub const SIZE: usize = 100;

/// How many writes are in flight at most.
pub const IN_FLIGHT: u64 = 64;

/// Puts and reads go to this many keys.
pub const KEYS: u64 = 10_000;

/// The longest that a system may take to become ready, or to finish.
pub const LIMIT: Duration = Duration::from_secs(60);

/// How long the leader of an election keeps the lead if nothing is heard of it. etcd's servers grant no shorter lease.
pub const LEASE: Duration = Duration::from_secs(2);

/// The lease of a holder that goes silent. The servers have to be configured for it.
const SHORT_LEASE: Duration = Duration::from_secs(1);

/// The operations that a system implements.
pub trait System {
    /// Writes a key, and returns when two others have seen the value.
    fn see(&self) -> Result<Step<'_>> {
        Err(ABSENT.into())
    }

    /// Writes some keys, and waits for earlier writes so that at most [`IN_FLIGHT`] are open.
    fn put(&self) -> Result<Step<'_>>;

    /// Three clients, each at a place of its own if the system allows it. They add to one counter.
    fn add(&self) -> Result<Vec<Step<'_>>> {
        Err(ABSENT.into())
    }

    /// The counter as each of the three places has it.
    fn sums(&self) -> Result<Vec<u64>> {
        Err(ABSENT.into())
    }

    /// Clients that take and release the same lock, each at the next one of the three places.
    fn lock(&self, _clients: usize) -> Result<Vec<Step<'_>>> {
        Err(ABSENT.into())
    }

    /// Takes the lock of [`System::lock`] as the leader of an election does, in a process that will be killed.
    fn lead(&self, _lease: Duration) -> Result<Renewal<'_>> {
        Err(ABSENT.into())
    }

    /// Where the process of a leader finds the system.
    fn places(&self) -> Result<Vec<String>> {
        Err(ABSENT.into())
    }

    /// Appends a group of events to a log, and returns when they are on disk.
    fn append(&self, _group: usize) -> Result<Step<'_>> {
        Err(ABSENT.into())
    }
}

const ABSENT: &str = "this system does not take part in this work";

pub fn run(system: &(impl System + Sync), name: &str, work: &str, time: Duration) -> Result<Figures> {
    match work {
        "see" => latency(time, system.see()?),
        "put" => rate(time, system.put()?),
        "add" => count(system, time),
        "lock" | "lock-1" => {
            // The places take turns, because one of them may lead. A single client uses the leader.
            let mut steps = system.lock(if work == "lock" { 3 } else { 1 })?;
            let times = repeat(time, &mut steps.iter_mut().collect::<Vec<_>>(), Duration::ZERO)?;
            Ok(vec![("p50_ms", part(&times, 0.5)), ("p99_ms", part(&times, 0.99))])
        }
        "lock-8" => {
            let began = Instant::now();
            let shares = together(time, system.lock(8)?)?;
            let longest = shares.iter().map(|share| share.longest).max().unwrap_or_default();
            let done: u64 = shares.iter().map(|share| share.done).sum();
            Ok(vec![
                ("per_second", done as f64 / began.elapsed().as_secs_f64()),
                ("longest_ms", longest.as_secs_f64() * 1e3),
            ])
        }
        LEAD => lead(system, time),
        "next-leader" | "silent-holder" => {
            let (lease, fail): (_, Failure) =
                if work == "next-leader" { (LEASE, Child::kill) } else { (SHORT_LEASE, suspend) };
            let mut times = Vec::new();
            let began = Instant::now();
            while times.is_empty() || began.elapsed() < time {
                times.push(succession(system, name, times.len(), lease, fail)?);
            }
            times.sort_by(f64::total_cmp);
            Ok(vec![("p50_ms", part(&times, 0.5)), ("longest_ms", part(&times, 1.0)), ("trials", times.len() as f64)])
        }
        "append" | "append-by-three" => rate(time, system.append(1)?),
        "append-100" | "append-100-by-three" => rate(time, system.append(100)?),
        _ => Err(format!("no work is called {work}").into()),
    }
}

pub fn latency(time: Duration, mut step: Step<'_>) -> Result<Figures> {
    // A pause, so that no value meets what is left of the one before it.
    let times = repeat(time, &mut [&mut step], Duration::from_micros(200))?;
    Ok(vec![("p50_ms", part(&times, 0.5)), ("p99_ms", part(&times, 0.99))])
}

/// Repeats steps by turns, and returns their times in milliseconds, sorted. The first turn does not count: connections and caches
/// begin with it.
fn repeat(time: Duration, steps: &mut [&mut Step<'_>], pause: Duration) -> Result<Vec<f64>> {
    for step in steps.iter_mut() {
        step(0)?;
    }
    let (began, mut times) = (Instant::now(), Vec::new());
    while began.elapsed() < time {
        for step in steps.iter_mut() {
            thread::sleep(pause);
            let start = Instant::now();
            step(times.len() as u64 + 1)?;
            times.push(start.elapsed().as_secs_f64() * 1e3);
        }
    }
    times.sort_by(f64::total_cmp);
    Ok(times)
}

fn part(sorted: &[f64], part: f64) -> f64 {
    sorted[((sorted.len() - 1) as f64 * part).round() as usize]
}

pub fn rate(time: Duration, mut step: Step<'_>) -> Result<Figures> {
    step(0)?;
    let (began, mut turn, mut done) = (Instant::now(), 0, 0);
    while began.elapsed() < time {
        turn += 1;
        done += step(turn)?;
    }
    Ok(vec![("per_second", done as f64 / began.elapsed().as_secs_f64())])
}

/// The result of one client.
#[derive(Default)]
struct Share {
    done: u64,
    longest: Duration,
}

/// Repeats each step on a thread of its own.
fn together(time: Duration, steps: Vec<Step<'_>>) -> Result<Vec<Share>> {
    let began = Instant::now();
    let client = |mut step: Step<'_>| {
        let (mut share, mut turn) = (Share::default(), 0);
        while began.elapsed() < time {
            let start = Instant::now();
            share.done += step(turn)?;
            share.longest = share.longest.max(start.elapsed());
            turn += 1;
        }
        Ok(share)
    };
    thread::scope(|scope| {
        let clients: Vec<_> = steps.into_iter().map(|step| scope.spawn(|| client(step))).collect();
        clients.into_iter().map(|client| client.join().map_err(|_| "a client panicked")?).collect()
    })
}

type Failure = fn(&mut Child) -> io::Result<()>;

fn suspend(process: &mut Child) -> io::Result<()> {
    let status = Command::new("sh").args(["-c", &format!("kill -STOP {}", process.id())]).status()?;
    if status.success() { Ok(()) } else { Err(io::Error::other("cannot send SIGSTOP to the holder")) }
}

/// Makes the process of the leader fail, and returns the milliseconds until the next candidate leads.
fn succession(system: &(impl System + Sync), name: &str, turn: usize, lease: Duration, fail: Failure) -> Result<f64> {
    let mut next = system.lock(1)?.pop().ok_or("there is no candidate")?;
    let mut leader = Leader::start(name, lease, &system.places()?)?;
    thread::scope(|scope| {
        let next = scope.spawn(move || next(0).map(|_| Instant::now()));
        // The leader renews its lease after each third of it, and dies at different moments between two renewals.
        let eighths = (4 + turn as u32 * 5) % 8;
        thread::sleep(lease / 3 + lease / 3 * (2 * eighths + 1) / 16);
        if next.is_finished() {
            return Err("two clients lead at the same time".into());
        }
        if leader.0.try_wait()?.is_some() {
            return Err("the leader could not renew its lease".into());
        }
        let failed = Instant::now();
        fail(&mut leader.0)?;
        let leads = next.join().map_err(|_| "a client panicked")??;
        Ok((leads - failed).as_secs_f64() * 1e3)
    })
}

/// A process that leads. It ends with this value.
struct Leader(Child);

impl Leader {
    /// Returns when it leads.
    fn start(system: &str, lease: Duration, places: &[String]) -> Result<Leader> {
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args([system, LEAD, &lease.as_secs_f64().to_string()])
            .args(places)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut leader = Leader(command.spawn()?);
        let mut line = String::new();
        BufReader::new(leader.0.stdout.take().expect("it is a pipe")).read_line(&mut line)?;
        if line.is_empty() { Err("the process that should lead has ended".into()) } else { Ok(leader) }
    }
}

impl Drop for Leader {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The work of the process that leads, whose SECONDS are its lease. It ends when it is killed, or with its parent.
pub const LEAD: &str = "lead";

fn lead(system: &impl System, lease: Duration) -> Result<Figures> {
    let mut renew = system.lead(lease)?;
    println!("it leads");
    thread::spawn(|| {
        let _ = io::stdin().read(&mut [0]);
        std::process::exit(0);
    });
    loop {
        thread::sleep(lease / 3);
        renew()?;
    }
}

/// The time ends when all three places have the whole sum. A lost addition is an error.
fn count(system: &impl System, time: Duration) -> Result<Figures> {
    let steps = system.add()?;
    let began = Instant::now();
    let sum = together(time, steps)?.iter().map(|share| share.done).sum::<u64>();
    loop {
        let sums = system.sums()?;
        if sums.iter().all(|have| *have == sum) {
            return Ok(vec![("per_second", sum as f64 / began.elapsed().as_secs_f64())]);
        }
        if began.elapsed() > time + LIMIT {
            return Err(format!("{sum} additions were made, and the counter has {sums:?}").into());
        }
        thread::sleep(Duration::from_millis(1));
    }
}

/// Tries again until it succeeds: servers need a moment to start.
pub fn eventually<T>(mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let began = Instant::now();
    loop {
        match attempt() {
            Err(_) if began.elapsed() < LIMIT => thread::sleep(Duration::from_millis(20)),
            outcome => return outcome,
        }
    }
}

/// A value that names the repetition.
pub fn value(turn: u64) -> [u8; SIZE] {
    let mut value = [b'x'; SIZE];
    value[..8].copy_from_slice(&turn.to_be_bytes());
    value
}
