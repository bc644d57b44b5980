//! Leader election: exactly one of many workers runs a job. If it dies or is partitioned, another takes over.
//!
//! ```sh
//! cargo run --bin leader a a,b,c 127.0.0.1:7001
//! cargo run --bin leader b a,b,c 127.0.0.1:7002 127.0.0.1:7001
//! cargo run --bin leader c a,b,c 127.0.0.1:7003 127.0.0.1:7001
//! ```
//!
//! `a,b,c` are the Raft voters, two of which must be running. Further workers can join as candidates without voting.

use std::process::exit;
use std::sync::mpsc::channel;
use std::time::Duration;
use std::{io, thread};

use bruit::{Config, Leader, Profile, Result, Wait};

fn main() -> Result<()> {
    let mut args = std::env::args().skip(1);
    let (Some(name), Some(voters), Some(bind)) = (args.next(), args.next(), args.next()) else {
        eprintln!("usage: leader NAME VOTERS ADDRESS [SEED…]");
        exit(2);
    };
    let config = Config::builder(Profile::Lan).name(&name).quorum(voters).bind(bind).seeds(args).build()?;
    let node = bruit::join(&config, Wait::For(Duration::from_secs(10)))?;
    println!("{name} is at {}", node.address()?);

    let (to_worker, leaders) = channel();
    node.agreed("nightly job")?.stand(b"", Box::new(move |leader| _ = to_worker.send(leader)))?;
    thread::spawn(move || {
        for leader in leaders {
            match leader {
                // `check` fails once this node has lost the leadership, for example in a partition. A worker can still
                // pause between the check and its write, so storage must reject fencing tokens lower than the highest
                // that it has seen.
                Leader::Me(lead, _) => {
                    println!("the leader is {name}");
                    while let Ok(fence) = lead.check() {
                        println!("{name} runs a step of the job, with fencing token {fence}");
                        thread::sleep(Duration::from_secs(1));
                    }
                }
                Leader::Other(other, _) => println!("the leader is {other}"),
                _ => println!("there is no leader"),
            }
        }
    });
    let _ = io::copy(&mut io::stdin(), &mut io::sink());
    // Without a quorum the release cannot commit, so do not wait indefinitely.
    node.leave(Wait::For(Duration::from_secs(5)))
}
