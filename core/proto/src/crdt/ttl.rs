//! Values with a lifetime.
//!
//! An expired value is hidden at once at each replica, by its own clock: lifetimes travel as the time that is left. Then it is
//! deleted, as an application would delete it: by its writer, or by the first replica if the writer is gone.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::entries::{FOREVER, Replaced, Sibling};
use super::replica::{Outcome, Replica};
use crate::blob::Blob;
use crate::replication::version_vector::{Dot, Writer};
use crate::time::{Instant, Now};

pub(super) type Lifetimes = BTreeMap<(Instant, Dot), Blob>;

impl Replica {
    pub(super) fn expires(&mut self, until: Instant, dot: Dot, key: &[u8]) {
        if until < FOREVER {
            self.lifetimes.insert((until, dot), Blob::new(key));
        }
    }

    /// Expired values are hidden at once. Their writer deletes them, or the first replica if the writer is gone.
    pub(super) fn expire(&mut self, now: Now, out: &mut Outcome) {
        while let Some((&(at, dot), _)) = self.lifetimes.first_key_value().filter(|((at, _), _)| *at <= now.mono) {
            let key = self.lifetimes.remove(&(at, dot)).expect("it was found above");
            let sibling = self.entries.get(&key).and_then(|entry| entry.siblings().find(|s| s.dot == dot));
            // It was replaced, or lives longer by now.
            let Some(until) = sibling.map(|sibling| sibling.until).filter(|&until| until <= now.mono) else { continue };
            if until == at {
                out.changed.push(key.clone());
            }
            if dot.writer != self.settings.writer && !self.peers.acks.replicas.has_peers() {
                // A loaded value has aged by the wall clock, which may be wrong. Its writer may be alive and know better.
                self.lifetimes.insert((now.mono + self.settings.patience, dot), key);
            } else if self.deletes_for(dot.writer) {
                self.delete_expired(now, &key, dot.writer);
            } else {
                self.lifetimes.insert((now.mono + self.settings.compare_every, dot), key);
            }
        }
    }

    /// Only in a counter with a window does a writer have several values at a key. While one of them counts, the others
    /// stay: the writer's next addition deletes them, or the end of the last one. So a key costs few deletions.
    fn delete_expired(&mut self, now: Now, key: &[u8], writer: Writer) {
        let Some(entry) = self.entries.get(key) else { return };
        let own = || entry.siblings().filter(|sibling| sibling.dot.writer == writer);
        if own().all(|sibling| sibling.until <= now.mono) {
            let dots: Vec<Dot> = own().map(|sibling| sibling.dot).collect();
            self.write(now, key, Replaced::These(&dots), None);
        }
    }

    pub(super) fn deletes_for(&self, writer: Writer) -> bool {
        let me = self.settings.writer;
        let mut live = self.peers.live().map(|peer| peer.writer);
        writer == me || live.all(|other| other != writer && other > me)
    }
}

/// For a value that was replaced. Otherwise a key that is written again and again would fill the memory until its first value had
/// expired.
pub(super) fn forget_lifetime(lifetimes: &mut Lifetimes, gone: &Sibling) {
    if gone.until < FOREVER {
        lifetimes.remove(&(gone.until, gone.dot));
    }
}
