//! bruit as a queue: three durable voters that have the log open, each in a process of its own.
//!
//! Producers and consumers are replicas, so they run inside the voters. The measuring process directs them over RESP: a command is
//! a name and a range of jobs, and its reply is a list of numbers. The `places` are the three addresses for commands, followed by
//! the places of [`voters`].

use std::net::TcpListener;
use std::ops::Range;
use std::thread;
use std::time::Duration;

use bruit_core::runtime::{Consumer, ConsumerOptions, Copies, EventLog, JobVerdict, LogNews, LogReader, Wait};

use crate::queues::{BATCH, PULL_WAIT, Pull, Queue, number, verify};
use crate::resp::Connection;
use crate::voters::{self, LONG};
use crate::works::{Figures, Result, Step, eventually, value};

/// A pull ends early after this time without a further job. Chosen.
const LINGER: Duration = Duration::from_millis(1);

pub struct Client {
    places: Vec<String>,
    members: Vec<Connection>,
}

impl Client {
    /// Returns once each replica knows the other two.
    pub fn connect(places: &[String]) -> Result<Client> {
        let places = places.get(..3).ok_or("the replicas' addresses are missing")?.to_vec();
        let mut members = Vec::new();
        for place in &places {
            let mut member = eventually(|| Connection::new(place))?;
            call(&mut member, "ready", 0..0)?;
            members.push(member);
        }
        Ok(Client { places, members })
    }
}

impl Queue for Client {
    fn produce(&mut self, jobs: Range<u64>) -> Result<()> {
        call(&mut self.members[0], "produce", jobs).map(drop)
    }

    fn consumers(&mut self) -> Result<Vec<Pull>> {
        let consumer = |place: &String| -> Result<Pull> {
            let mut member = Connection::new(place)?;
            Ok(Box::new(move || call(&mut member, "pull", 0..0)))
        };
        self.places.iter().map(consumer).collect()
    }

    fn is_acknowledged(&mut self) -> Result<bool> {
        let mut finished = 0;
        for member in &mut self.members {
            finished += usize::from(call(member, "lag", 0..0)? == [0]);
        }
        Ok(finished >= 2)
    }

    /// The members take turns, because one of them is the sequencer. The reader is at the member after the writer.
    fn deliver(&mut self) -> Result<Step<'_>> {
        Ok(Box::new(|turn| {
            self.members.rotate_left(1);
            send(&mut self.members[0], "append", turn..turn + 1)?;
            let found = call(&mut self.members[1], "read", turn..turn + 1)?;
            self.members[0].reply()?;
            verify(turn, &found)
        }))
    }
}

fn call(member: &mut Connection, command: &str, jobs: Range<u64>) -> Result<Vec<u64>> {
    send(member, command, jobs)?;
    let reply = member.reply().map_err(|_| format!("a voter failed at `{command}`; see its log in build/servers"))?;
    reply.item(0)?.text()?.chunks(8).map(decode).collect()
}

fn send(member: &mut Connection, command: &str, jobs: Range<u64>) -> Result<()> {
    member.push(&[command.as_bytes(), &jobs.start.to_be_bytes(), &jobs.end.to_be_bytes()]);
    member.send()
}

fn decode(bytes: &[u8]) -> Result<u64> {
    Ok(u64::from_be_bytes(bytes.try_into()?))
}

/// Runs replica 1, 2 or 3 until the process is killed.
pub fn serve(number: usize, directory: &str, is_ordered: bool, places: &[String]) -> Result<Figures> {
    let (addresses, places) = places.split_at_checked(3).ok_or("the replicas' addresses are missing")?;
    let node = voters::voter(number, places, &[("data_dir", directory), ("one_order", &is_ordered.to_string())])?;
    let (log, listener) = (node.log("bench")?, TcpListener::bind(&addresses[number - 1])?);
    loop {
        let (client, log) = (Connection::over(listener.accept()?.0)?, log.clone());
        thread::spawn(move || answer(client, &log).inspect_err(|error| eprintln!("{error}")));
    }
}

fn answer(mut client: Connection, log: &EventLog) -> Result<()> {
    let (mut consumer, mut reader) = (None, None);
    while let Ok(command) = client.reply() {
        let word = |i| command.item(i)?.text();
        let jobs = decode(word(1)?)?..decode(word(2)?)?;
        let mut numbers = Vec::new();
        match word(0)? {
            b"ready" => log.wait(log.append("", &value(0))?, Copies::Others(2), LONG)?,
            b"append" => _ = append(log, jobs)?,
            b"produce" => log.wait(append(log, jobs)?, Copies::Majority, LONG)?,
            b"pull" => {
                let consumer = consumer.get_or_insert_with(|| log.consume("workers", ConsumerOptions::default()));
                numbers = pull(consumer.as_ref().map_err(ToString::to_string)?)?;
            }
            b"read" => {
                let reader = reader.get_or_insert_with(|| log.read("", None));
                numbers.push(read(reader.as_ref().map_err(ToString::to_string)?, jobs.start)?);
            }
            b"lag" => numbers.extend(log.readers()?.iter().map(|group| group.lag)),
            _ => return Err(format!("unknown command {command:?}").into()),
        }
        client.push(&[&Vec::from_iter(numbers.into_iter().flat_map(u64::to_be_bytes))]);
        client.send()?;
    }
    Ok(())
}

fn append(log: &EventLog, jobs: Range<u64>) -> Result<u64> {
    let values = Vec::from_iter(jobs.map(value));
    Ok(log.append_all(&Vec::from_iter(values.iter().map(|value| ("", &value[..]))))?)
}

fn pull(consumer: &Consumer) -> Result<Vec<u64>> {
    let mut numbers = Vec::new();
    for i in 0..BATCH {
        let Some(job) = consumer.next(Wait::For(if i == 0 { PULL_WAIT } else { LINGER }))? else { break };
        numbers.push(number(&job.event.data)?);
        consumer.settle(&job, JobVerdict::Ack)?;
    }
    Ok(numbers)
}

/// Skips the events before `first`, which were timed at other members.
fn read(reader: &LogReader, first: u64) -> Result<u64> {
    loop {
        match reader.next(LONG)? {
            Some(LogNews::Event(event)) if number(&event.data)? >= first => return number(&event.data),
            Some(LogNews::Event(_) | LogNews::Ready) => {}
            other => return Err(format!("a reader expected event {first}, and got {other:?}").into()),
        }
    }
}
