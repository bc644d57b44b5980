//! Does one work of `make bench-servers` with one system, and prints the figures as a line of JSON.
//!
//!     bench-servers bruit WORK SECONDS DIRECTORY             starts the members itself
//!     bench-servers redis|etcd|zookeeper|nats WORK SECONDS ADDRESS…    uses running servers
//!     bench-servers voters vote NUMBER DIRECTORY LEASE ADDRESS…       runs a durable voter, for `make bench-consensus`
//!     bench-servers voters WORK SECONDS LEASE ADDRESS…                uses running voters
//!     bench-servers replicas serve|serve-ordered NUMBER DIRECTORY PLACE…    runs a replica of a log, for `make bench-queues`
//!     bench-servers replicas|jetstream|streams WORK JOBS|SECONDS PLACE…     uses running replicas, NATS or Valkey
//!
//! The servers have small clients here instead of their usual crates: those would take longer to build than bruit.

mod bruit;
mod consensus;
mod disk;
mod etcd;
mod grpc;
mod nats;
mod pipeline;
mod protobuf;
mod queues;
mod redis;
mod replicas;
mod resp;
mod voters;
mod works;
mod zookeeper;

use std::time::Duration;

use consensus::Store;
use works::{Figures, Result};

fn main() {
    let words: Vec<String> = std::env::args().skip(1).collect();
    match run(&words) {
        Ok(figures) => {
            let figures: Vec<String> = figures.iter().map(|(name, value)| format!("{name:?}: {value}")).collect();
            println!("{{\"figures\": {{{}}}}}", figures.join(", "));
        }
        Err(error) => {
            eprintln!("{error}");
            std::process::exit(1);
        }
    }
}

fn run(words: &[String]) -> Result<Figures> {
    let [system, work, amount, places @ ..] = words else {
        return Err(
            "usage: bench-servers bruit|voters|redis|etcd|zookeeper|nats|replicas|jetstream|streams|disk WORK SECONDS DIRECTORY|ADDRESS…".into()
        );
    };
    let time = Duration::try_from_secs_f64(amount.parse()?)?;
    let first = places.first().ok_or("a directory or addresses are missing")?;
    match system.as_str() {
        "bruit" if work == works::LEAD => works::run(&bruit::Bruit::join(first)?, system, work, time),
        "bruit" => works::run(&bruit::Bruit::start(work, first.as_ref())?, system, work, time),
        "voters" if work == "vote" => voters::vote(amount.parse()?, first, &places[1..]),
        "voters" if work == "hold" => voters::Client::connect(places)?.hold(time),
        "voters" => consensus::run::<voters::Client>(system, work, amount, places),
        "etcd" => consensus::run::<etcd::Etcd>(system, work, amount, places),
        "zookeeper" => consensus::run::<zookeeper::ZooKeeper>(system, work, amount, places),
        "redis" => works::run(&redis::Redis::new(places)?, system, work, time),
        "nats" => works::run(&nats::Nats::new(places)?, system, work, time),
        "replicas" if work.starts_with("serve") => {
            replicas::serve(amount.parse()?, first, work == "serve-ordered", &places[1..])
        }
        "replicas" => queues::run(replicas::Client::connect(places)?, work, amount),
        "jetstream" => queues::run(nats::JetStream::new(places)?, work, amount),
        "streams" => queues::run(redis::Streams::new(places)?, work, amount),
        "disk" => disk::run(first.as_ref(), time),
        _ => Err(format!("no system is called {system}").into()),
    }
}
