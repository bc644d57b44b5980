//! A job that exactly one of many workers runs. If that worker dies or is cut off, another one takes over.
//!
//! ```sh
//! cargo run --bin leader a a,b,c 127.0.0.1:7001
//! cargo run --bin leader b a,b,c 127.0.0.1:7002 127.0.0.1:7001
//! cargo run --bin leader c a,b,c 127.0.0.1:7003 127.0.0.1:7001
//! ```
//!
//! `a,b,c` are the members that vote. Two of them have to run. More workers can join, which only stand for election.

use std::process::exit;
use std::sync::mpsc::channel;
use std::time::Duration;
use std::{io, thread};

use bruit::{Config, Leader, Node, Profile, Result, Wait};

fn main() -> Result<()> {
    let mut args = std::env::args().skip(1);
    let (Some(name), Some(voters), Some(bind)) = (args.next(), args.next(), args.next()) else {
        eprintln!("usage: leader NAME VOTERS ADDRESS [SEED…]");
        exit(2);
    };
    let config = Config::builder(Profile::Lan).name(&name).quorum(voters).bind(bind).seeds(args).build()?;
    let node = Node::new(&config, None)?;
    node.start()?;
    println!("{name} is at {}", node.address()?);

    let (to_worker, leaders) = channel();
    node.agreed("nightly job")?.stand(b"", Box::new(move |leader| _ = to_worker.send(leader)))?;
    thread::spawn(move || {
        for leader in leaders {
            match leader {
                // `check` says whether this node still leads, as it may have been cut off since. Storage that refuses lower
                // fences than it has seen is safe even from a worker that was stopped between the check and the write.
                Leader::Me(lead, _) => {
                    println!("the leader is {name}");
                    while let Ok(fence) = lead.check() {
                        println!("{name} does a part of the job, with fence {fence}");
                        thread::sleep(Duration::from_secs(1));
                    }
                }
                Leader::Other(other, _) => println!("the leader is {other}"),
                _ => println!("nobody leads"),
            }
        }
    });
    let _ = io::copy(&mut io::stdin(), &mut io::sink());
    // Without a majority of the voters nobody can take the lead back, and there is no point in waiting for them.
    node.leave(Wait::For(Duration::from_secs(5)))
}
