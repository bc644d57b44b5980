//! All nodes write keys or events, and each node gets all of them.

use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::cluster::Cluster;
use crate::heard::message;
use crate::{Figures, Options, PATIENCE, Peer, Usage};

/// How a node writes an entry, and how many it has.
type Store<P> = (fn(&P, &str, &[u8]), fn(&P) -> usize);

pub fn keys<P: Peer>(options: &Options) -> Result<String, String> {
    replicate::<P>(options, (P::put, P::keys))
}

pub fn events<P: Peer>(options: &Options) -> Result<String, String> {
    replicate::<P>(options, (|node, _, data| node.append(data), P::events))
}

/// The nodes write `messages` entries by turns.
fn replicate<P: Peer>(options: &Options, store: Store<P>) -> Result<String, String> {
    let cluster = Cluster::<P>::form(options.nodes, options)?;
    // Each node has written before, as in a cluster that is in use.
    let mut written = 0;
    for _ in 0..2 {
        let first = entries(written, options.nodes, options);
        written = spread(&cluster, store, &first, written)?;
        sleep(Duration::from_secs_f64(options.settle));
    }
    let entries = entries(written, options.messages as usize, options);
    let usage = Usage::begin();
    spread(&cluster, store, &entries, written)?;
    let mut figures = Figures::default();
    figures.put("ms", usage.elapsed().as_secs_f64() * 1e3);
    figures.put("cpu_ms", usage.cpu_seconds() * 1e3);
    figures.put("wire_mb", usage.wire().0 / 1e6);
    Ok(figures.line())
}

fn entries(first: usize, count: usize, options: &Options) -> Vec<(String, Vec<u8>)> {
    let entry = |number| (format!("key {number}"), message(number % options.nodes, number as u64, options.bytes));
    (first..first + count).map(entry).collect()
}

/// Writes the entries, and waits until each node has them. Returns how many there are now.
fn spread<P: Peer>(
    cluster: &Cluster<P>,
    (write, count): Store<P>,
    entries: &[(String, Vec<u8>)],
    before: usize,
) -> Result<usize, String> {
    let (all, end) = (before + entries.len(), Instant::now() + PATIENCE);
    for (node, (key, value)) in cluster.nodes.iter().cycle().zip(entries) {
        write(node, key, value);
    }
    for (i, node) in cluster.nodes.iter().enumerate() {
        while count(node) < all {
            if Instant::now() > end {
                return Err(format!("n{i} had {} of {all} entries after {PATIENCE:?}", count(node)));
            }
            sleep(Duration::from_millis(1));
        }
    }
    Ok(all)
}
