//! Carries the caches across a time without workers.
//!
//! The entries are current only while nobody else has served those caches. So only a worker that is alone in its
//! cluster saves them, as the cache ends. Every later start removes the file before it serves, and uses it only if it is
//! alone too. Release 0.1.2 does not know the file, but each of its workers changes the slots' last departure.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::directory::{self, failed};
use crate::api::cache::Cache;
use crate::node::Shared;
use crate::types::Wait;
use bruit_os::{clock, interfaces, private};
use bruit_proto::blob::Blob;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::executor::opening::cache_id;
use bruit_proto::replication::ack_messages::{append, split};
use bruit_proto::time::Instant;
use bruit_proto::wire::cache::{Action, Operation};

/// How many entries one call restores, and how long it may take. Neither is derived.
const BATCH: usize = 256;
const RESTORE: Wait = Wait::For(Duration::from_secs(3));

/// The file has a CRC-32, this, and then each [`Entry`] followed by its value.
#[derive(Serialize, Deserialize)]
struct Header {
    /// On Linux it changes at a reboot, so the file needs no fsync.
    machine: String,
    last_departure: u64,
    /// Both clocks, in nanoseconds and milliseconds. TTLs follow the one that has advanced more.
    saved: (u64, u64),
}

#[derive(Serialize, Deserialize)]
struct Entry {
    cache: u64,
    key: Blob,
    ttl: Option<Duration>,
    len: usize,
}

/// The contents of a file that has been removed.
pub(super) struct SavedCaches(Vec<u8>);

fn path(directory: &Path) -> PathBuf {
    directory.join("caches")
}

/// Saves what the engine has kept of its ended caches.
pub(super) fn save(node: &Arc<Shared>, directory: &Path, last_departure: u64) -> Result<()> {
    let (caches, now) = (node.peek(|live| live.engine.take_ended_caches()).unwrap_or_default(), clock::precise());
    if caches.is_empty() {
        return Ok(());
    }
    let header = Header { machine: interfaces::machine_id(), last_departure, saved: (now.mono.as_nanos(), now.wall.0) };
    let mut bytes = append(Vec::new(), &header);
    for (id, store) in caches {
        for (key, entry) in store.live_entries(now.mono) {
            let (ttl, len) = (entry.expires.map(|at| at.since(now.mono)), entry.value.len());
            bytes = append(bytes, &Entry { cache: id.0, key: key.clone(), ttl, len });
            bytes.extend_from_slice(&entry.value);
        }
    }
    let (path, sum) = (path(directory), crc32fast::hash(&bytes).to_le_bytes());
    let written =
        private::create(&path).and_then(|mut file| file.write_all(&sum).and_then(|()| file.write_all(&bytes)));
    written.map_err(failed("write", &path)).inspect_err(|_| _ = discard(directory))
}

pub(super) fn exist(directory: &Path) -> bool {
    path(directory).exists()
}

pub(super) fn discard(directory: &Path) -> Result<()> {
    directory::remove(&path(directory))
}

impl SavedCaches {
    /// Returns `None` if there is no file, or if a worker has run since it was written. It leaves the file in place.
    pub fn read(node: &Arc<Shared>, directory: &Path, last_departure: Option<u64>) -> Option<SavedCaches> {
        let bytes = directory::vet(node, &path(directory)).ok().and_then(|()| fs::read(path(directory)).ok())?;
        let (sum, body) = bytes.split_first_chunk()?;
        let (header, _) = split::<Header>(body).ok()??;
        let is_current = header.machine == interfaces::machine_id() && Some(header.last_departure) == last_departure;
        (is_current && *sum == crc32fast::hash(body).to_le_bytes()).then_some(SavedCaches(bytes))
    }

    pub fn restore(self, caches: &[Cache]) -> Result<()> {
        let damaged = || Error::new(Code::Corrupt, "their file is damaged");
        let (Header { saved: (mono, wall), .. }, mut rest) = split(&self.0[4..]).ok().flatten().ok_or_else(damaged)?;
        let mut batches = Vec::from_iter(caches.iter().map(|cache| (cache_id(cache.name()).0, cache, Vec::new())));
        let send = |cache: &Cache, batch: &mut Vec<(Operation, Option<Duration>)>| {
            let now = clock::precise();
            let age =
                now.mono.since(Instant::from_nanos(mono)).max(Duration::from_millis(now.wall.0.saturating_sub(wall)));
            let aged = |(operation, ttl): (Operation, Option<Duration>)| {
                let ttl = ttl.map(|ttl| ttl.saturating_sub(age));
                let action = Action::Set { ttl, if_version: Some(0) };
                ttl.is_none_or(|ttl| !ttl.is_zero()).then_some(Operation { action, ..operation })
            };
            match cache.begin(batch.drain(..).filter_map(aged).collect()).and_then(|call| call.wait(RESTORE)) {
                // The cache has become smaller.
                Ok(_) | Err(Error { code: Code::TooBig, .. }) => Ok(()),
                Err(error) => Err(error),
            }
        };
        while let Ok(Some((Entry { cache, key, ttl, len }, after))) = split(rest) {
            let value;
            (value, rest) = after.split_at_checked(len).ok_or_else(damaged)?;
            let Some((_, cache, batch)) = batches.iter_mut().find(|(id, ..)| *id == cache) else { continue };
            batch.push((Operation::new(&key, Action::Get, value), ttl));
            if batch.len() == BATCH {
                send(cache, batch)?;
            }
        }
        batches.iter_mut().filter(|(.., batch)| !batch.is_empty()).try_for_each(|(_, cache, batch)| send(cache, batch))
    }
}
