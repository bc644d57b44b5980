//! Runs one workload against running servers, and prints its figures as a line of JSON. It also serves as a member of bruit.
//!
//!     bench-servers DRIVER WORKLOAD AMOUNT PLACE…
//!     bench-servers member NUMBER OPTION=VALUE… PLACE…
//!
//! A place is a server's address, or a directory for `disk` and `floor`. `bruit::Places` describes those of bruit.

mod blocking;
mod bruit;
mod consensus;
mod disk;
mod etcd;
mod failover;
mod floor;
mod nats;
mod queues;
mod redis;
mod workloads;
mod zookeeper;

use std::time::Duration;

use workloads::{Figures, Result};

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
    let (driver, workload, amount, places) = match words {
        [role, number, rest @ ..] if role == "member" => return bruit::member::serve(number.parse()?, rest),
        [driver, workload, amount, places @ ..] if !places.is_empty() => (driver, workload, amount, places),
        _ => return Err("usage: bench-servers DRIVER WORKLOAD AMOUNT PLACE…".into()),
    };
    let time = Duration::try_from_secs_f64(amount.parse()?)?;
    match driver.as_str() {
        "bruit" => workloads::run(&bruit::Embedded::new(places)?, workload, time),
        "redis" => workloads::run(&redis::Redis::new(places)?, workload, time),
        "nats" => workloads::run(&nats::Nats::new(places)?, workload, time),
        "bruit-client" if workload == "soak" => bruit::Client::soak(places, time),
        "bruit-client" => consensus::run::<bruit::Client>(workload, amount, places),
        "etcd" => consensus::run::<etcd::Etcd>(workload, amount, places),
        "zookeeper" => consensus::run::<zookeeper::ZooKeeper>(workload, amount, places),
        "bruit-queue" => queues::run(bruit::Replicas::new(places)?, workload, amount),
        "jetstream" => queues::run(nats::JetStream::new(places)?, workload, amount),
        "streams" => queues::run(redis::Streams::new(places)?, workload, amount),
        "floor" => floor::run(workload, places[0].as_ref(), time),
        "disk" => disk::run(places[0].as_ref(), time),
        _ => Err(format!("unknown driver {driver}").into()),
    }
}
