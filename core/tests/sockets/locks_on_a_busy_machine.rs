//! Nobody loses a lock or its lead because the machine is busy. It takes long, so it runs when asked:
//!
//!     MINUTES=30 cargo test --test runtime locks_on_a_busy_machine:: -- --ignored --nocapture
//!
//! Other work has to keep the machine busy meanwhile, for example a build.

use std::thread;
use std::time::{Duration, Instant};

use bruit_core::Node;
use bruit_core::config::Config;
use bruit_core::runtime::Wait;

const LONG: Wait = Wait::For(Duration::from_secs(60));

#[test]
#[ignore = "it takes minutes"]
fn no_lock_is_lost_while_its_holder_lives() {
    let minutes = std::env::var("MINUTES").map_or(1, |text| text.parse().expect("MINUTES is a number"));
    let mut nodes: Vec<Node> = Vec::new();
    for name in ["a", "b", "c", "d", "e"] {
        let mut config = Config::new();
        for (key, value) in [("name", name), ("bind", "127.0.0.1:0"), ("quorum", "a,b,c")] {
            config.set(key, value).unwrap();
        }
        config.seeds = nodes.first().iter().map(|node| node.address().unwrap().to_string()).collect();
        let node = Node::new(&config, None).unwrap();
        node.start().unwrap();
        nodes.push(node);
    }
    let locks: Vec<_> = nodes
        .iter()
        .map(|node| {
            let keys = node.agreed("jobs").unwrap();
            keys.lock(format!("of {}", node.name()).as_bytes(), LONG).unwrap()
        })
        .collect();
    let (began, mut looks) = (Instant::now(), 0u64);
    while began.elapsed() < Duration::from_secs(60 * minutes) {
        for (node, lock) in nodes.iter().zip(&locks) {
            if let Err(e) = lock.check() {
                panic!("{} lost its lock after {:?}: {e}", node.name(), began.elapsed());
            }
        }
        looks += 1;
        thread::sleep(Duration::from_millis(20));
    }
    println!("{minutes} minutes, {} locks, {looks} looks at each: none was lost", locks.len());
}
