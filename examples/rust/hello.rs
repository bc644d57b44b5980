//! Joins a cluster, prints its members and membership events, and leaves when stdin closes.
//!
//! ```sh
//! cargo run --bin hello a 127.0.0.1:0                     # a is at 127.0.0.1:40123
//! cargo run --bin hello b 127.0.0.1:0 127.0.0.1:40123     # in another terminal
//! ```

use std::io;
use std::process::exit;
use std::time::Duration;

use bruit::{Config, EventKind, Profile, Result, Wait};

fn main() -> Result<()> {
    let mut args = std::env::args().skip(1);
    let (Some(name), Some(bind)) = (args.next(), args.next()) else {
        eprintln!("usage: hello NAME ADDRESS [SEED…]");
        exit(2);
    };
    let config = Config::builder(Profile::Lan).name(name).bind(bind).seeds(args).build()?;

    let node = bruit::join(&config, Wait::For(Duration::from_secs(10)))?;
    let print = |event: &bruit::Event| {
        if let Some(member) = &event.member {
            println!("{} {}", event.kind.name(), member.name);
        }
    };
    node.on_event(EventKind::Join | EventKind::Dead | EventKind::Left, Box::new(print))?;
    println!("{} is at {}", node.name(), node.address()?);

    for member in node.members()?.live() {
        println!("  {:20} {}", member.name, member.address);
    }
    let _ = io::copy(&mut io::stdin(), &mut io::sink());
    node.leave(Wait::Forever) // the others see LEFT, not DEAD
}
