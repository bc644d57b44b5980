//! bruit: its members run in this process, as in an application that embeds it.

#[path = "../../../core/benches/nodes/mod.rs"]
mod nodes;

use std::path::Path;
use std::time::Duration;

use bruit_core::runtime::{Change, Collection, CollectionKind, Copies, Node};
use nodes::LONG;

use crate::works::{IN_FLIGHT, KEYS, Renewal, Result, Step, System, value};

pub struct Bruit {
    nodes: Vec<Node>,
    /// The collection of the work at each member. It ends with its last handle.
    open: Vec<Collection>,
}

impl Bruit {
    /// Starts what a work needs: one member or three, with votes for locks, and with files for the log.
    pub fn start(work: &str, dir: &Path) -> Result<Bruit> {
        let options = if work.starts_with("lock") || work == "next-leader" { &VOTES[..] } else { &[] };
        let count = if matches!(work, "append" | "append-100") { 1 } else { 3 };
        // Nothing that an earlier work has left.
        let data = work.starts_with("append").then(|| dir.join(work));
        let nodes = nodes::nodes(count, data.as_deref(), options);
        let kind = match work {
            "see" | "put" => CollectionKind::Map,
            "add" => CollectionKind::Counter,
            _ => return Ok(Bruit { nodes, open: Vec::new() }),
        };
        let open: Vec<Collection> =
            nodes.iter().map(|node| node.collection(kind, "bench")).collect::<Result<_, _>>()?;
        // Each knows the others as replicas when they have confirmed a write.
        for one in &open {
            let write = if kind == CollectionKind::Map { one.put(b"ready", b"", None)? } else { one.add(b"ready", 1)? };
            one.wait(write, Copies::Others(count - 1), LONG)?;
        }
        Ok(Bruit { nodes, open })
    }

    /// Starts another member, in the process of a leader.
    pub fn join(contact: &str) -> Result<Bruit> {
        let name = format!("leader-{}", std::process::id());
        let node = nodes::node(&name, None, None, &VOTES);
        node.join(&[contact], LONG)?;
        Ok(Bruit { nodes: vec![node], open: Vec::new() })
    }
}

/// Who votes about locks, and the lease of [`LEASE`](crate::works::LEASE).
const VOTES: [(&str, &str); 2] = [("quorum", "n0,n1,n2"), ("quorum_lease", "2s")];

impl System for Bruit {
    fn see(&self) -> Result<Step<'_>> {
        let watches: Vec<_> = self.open[1..].iter().map(|map| map.watch(b"k", None)).collect::<Result<_, _>>()?;
        for watch in &watches {
            while watch.next(LONG)? != Some(Change::Ready) {}
        }
        Ok(Box::new(move |turn| {
            self.open[0].put(b"key", &value(turn), None)?;
            for watch in &watches {
                match watch.next(LONG)? {
                    Some(Change::Put(entry)) if entry.value.as_deref() == Some(&value(turn)[..]) => {}
                    other => return Err(format!("a watch reported {other:?}").into()),
                }
            }
            Ok(1)
        }))
    }

    fn put(&self) -> Result<Step<'_>> {
        let map = &self.open[0];
        let mut before = 0;
        Ok(Box::new(move |turn| {
            let mut last = 0;
            for i in 0..IN_FLIGHT / 2 {
                let key = format!("key {}", (turn * IN_FLIGHT / 2 + i) % KEYS);
                last = map.put(key.as_bytes(), &value(turn), None)?;
            }
            // A confirmed write confirms all writes before it.
            if before > 0 {
                map.wait(before, Copies::Others(2), LONG)?;
            }
            before = last;
            Ok(IN_FLIGHT / 2)
        }))
    }

    fn add(&self) -> Result<Vec<Step<'_>>> {
        let step = |counter| -> Step<'_> {
            Box::new(move |_| {
                (0..IN_FLIGHT).try_for_each(|_| Collection::add(counter, b"hits", 1).map(drop))?;
                Ok(IN_FLIGHT)
            })
        };
        Ok(self.open.iter().map(step).collect())
    }

    fn sums(&self) -> Result<Vec<u64>> {
        let sum = |counter: &Collection| Ok(counter.get(b"hits")?.map_or(0, |entry| entry.number as u64));
        self.open.iter().map(sum).collect()
    }

    fn lock(&self, clients: usize) -> Result<Vec<Step<'_>>> {
        let client = |i: usize| -> Result<Step<'_>> {
            let keys = self.nodes[i % self.nodes.len()].agreed("bench")?;
            // A new group rests for one lease before it grants anything.
            keys.lock(b"ready", LONG)?.release(LONG)?;
            Ok(Box::new(move |_| {
                keys.lock(b"lock", LONG)?.release(LONG)?;
                Ok(1)
            }))
        };
        (0..clients).map(client).collect()
    }

    /// bruit itself renews the lease.
    fn lead(&self, _lease: Duration) -> Result<Renewal<'_>> {
        let claim = self.nodes[0].agreed("bench")?.lock(b"lock", LONG)?;
        Ok(Box::new(move || claim.check().map(drop).map_err(Into::into)))
    }

    fn places(&self) -> Result<Vec<String>> {
        Ok(vec![self.nodes[0].address()?.to_string()])
    }

    fn append(&self, group: usize) -> Result<Step<'_>> {
        let logs: Vec<_> = self.nodes.iter().map(|node| node.log("bench")).collect::<Result<_, _>>()?;
        for log in &logs {
            log.wait(log.append("", b"ready")?, Copies::Others(logs.len() - 1), LONG)?;
        }
        Ok(Box::new(move |turn| {
            let last = logs[0].append_all(&vec![("", &value(turn)[..]); group])?;
            logs[0].wait(last, Copies::Majority, LONG)?;
            Ok(group as u64)
        }))
    }
}
