//! Feature flags in a replicated map (a CRDT). Any worker can change them, and there is no server.
//!
//! ```sh
//! cargo run --bin shared_map 127.0.0.1:7001
//! cargo run --bin shared_map 127.0.0.1:7002 127.0.0.1:7001
//! ```
//!
//! Type `dark=on` to set a flag, and `dark=` to delete it.

use std::io;
use std::process::exit;
use std::time::Duration;

use bruit::{Change, CollectionKind, Config, Profile, Result, Wait};

fn main() -> Result<()> {
    let mut args = std::env::args().skip(1);
    let Some(bind) = args.next() else {
        eprintln!("usage: shared_map ADDRESS [SEED…]");
        exit(2);
    };
    let config = Config::builder(Profile::Lan).bind(bind).seeds(args).build()?;
    let node = bruit::join(&config, Wait::For(Duration::from_secs(10)))?;
    println!("listening at {}", node.address()?);

    let flags = node.collection(CollectionKind::Map, "flags")?;
    let print = |change, _| match change {
        Change::Put(flag) => println!("{:?} is {:?}", flag.key, flag.value.unwrap()),
        Change::Gone(key) => println!("{key:?} is gone"),
        _ => {}
    };
    // Reports the existing flags, then every local or remote change.
    flags.on_change(b"", None, Box::new(print))?;

    for line in io::stdin().lines().map_while(|line| line.ok()) {
        match line.split_once('=') {
            Some((flag, "")) => _ = flags.delete(flag.as_bytes())?,
            Some((flag, value)) => _ = flags.put(flag.as_bytes(), value.as_bytes(), None)?,
            None => eprintln!("expected flag=value"),
        }
    }
    node.leave(Wait::Forever)
}
