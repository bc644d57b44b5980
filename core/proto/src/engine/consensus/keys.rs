//! The application's writes, reads and watches of agreed keys.

use alloc::format;
use alloc::vec::Vec;

use crate::engine::Engine;
use bruit_base::error::{Code, Error, Result};
use bruit_base::outbox::Outbox;
use bruit_base::time::Now;
use bruit_base::wire::agreement::{
    Bytes, Condition, Entry, FEEDS_MAX, LARGE_STORE, LIST_MAX, Lookup, WATCHES_MAX, WATCHES_MAX_V2, WRITE_MAX_V2,
    Write, size_of_write,
};
use bruit_base::wire::certificate::Role;
use bruit_consensus::client::QUEUED_MAX;

impl Engine {
    /// Writes keys atomically. Returns the ID of the `Agreed::Done` that follows. Fails like [`Engine::claim`], and
    /// with `E_TOO_BIG` if the keys and values together exceed `quorum_max_write`.
    pub fn write_agreed(&mut self, now: Now, writes: Vec<Write>, out: &mut Outbox) -> Result<u64> {
        self.transact(now, Vec::new(), writes, out)
    }

    /// Like [`Engine::write_agreed`], if all conditions hold.
    pub fn transact(
        &mut self,
        now: Now,
        conditions: Vec<Condition>,
        writes: Vec<Write>,
        out: &mut Outbox,
    ) -> Result<u64> {
        let keys: Vec<&[u8]> =
            writes.iter().map(|write| &*write.key).chain(conditions.iter().map(|test| &*test.key)).collect();
        self.check_write_size(&conditions, &writes)?;
        let count = writes.len().max(conditions.len());
        if count > LIST_MAX {
            let text = format!("{count} keys in one write, expected at most {LIST_MAX}; nothing was written");
            return Err(Error::new(Code::TooBig, text));
        }
        if self.agreement.client.is_congested() {
            let text = format!(
                "{} MiB of agreed writes are unacknowledged: wait for earlier ones; nothing was written",
                QUEUED_MAX >> 20
            );
            return Err(Error::new(Code::Busy, text));
        }
        self.require(Role::Member, "write")?;
        self.must_agree(&keys)?;
        let number = self.agreement.client.transact(now.mono, conditions, writes);
        self.flush_client(now, out);
        Ok(number)
    }

    fn flush_client(&mut self, now: Now, out: &mut Outbox) {
        if !self.agreement.client.is_coalescing() {
            self.agree(now, out, |_, _, _| ());
        }
    }

    fn check_write_size(&self, conditions: &[Condition], writes: &[Write]) -> Result<()> {
        let (size, most) = (size_of_write(conditions, writes), self.config.quorum_max_write);
        // Exclude the first key, so that a single value can use the whole limit.
        let first_key = writes.first().filter(|_| most > WRITE_MAX_V2).map_or(0, |write| write.key.len());
        if size - first_key > most {
            let text = format!(
                "{size} bytes in one write of agreed keys, expected at most {most} (quorum_max_write); nothing was written"
            );
            return Err(Error::new(Code::TooBig, text));
        }
        if size > WRITE_MAX_V2
            && let Some((_, old)) = self.members.live().find(|(_, entry)| u32::from(entry.protocol) < LARGE_STORE)
        {
            let text = format!("member {} cannot read a write above 16 KiB: upgrade it; nothing was written", old.name);
            return Err(Error::new(Code::Unsupported, text));
        }
        Ok(())
    }

    /// Stops tracking the result of an operation, which may still be applied.
    pub fn forget_act(&mut self, number: u64) {
        self.agreement.client.forget(number);
    }

    /// The number of ephemeral values that this node would write again after losing its lease.
    pub fn restorable_ephemerals(&self) -> usize {
        self.agreement.client.restorable()
    }

    /// Starts a linearizable read. Returns the ID of the `Agreed::Found` that follows, or `E_LIMIT` for too many feeds.
    pub fn look_up(&mut self, now: Now, lookup: Lookup, out: &mut Outbox) -> Result<u64> {
        self.must_agree(&[lookup.key()])?;
        if lookup.is_feed() && self.agreement.client.feeds() >= FEEDS_MAX {
            let text = format!("this node has {FEEDS_MAX} watches from a revision already; close some of them");
            return Err(Error::new(Code::Limit, text));
        }
        let number = self.agreement.client.look_up(now.mono, lookup);
        self.flush_client(now, out);
        Ok(number)
    }

    pub fn forget_lookup(&mut self, number: u64) {
        self.agreement.client.forget_lookup(number);
        self.note_unwatch();
    }

    /// Keeps a local copy of all keys with this prefix, and reports each change as an `Agreed::Changed`. Returns
    /// `E_LIMIT` for too many prefixes.
    pub fn watch_agreed(&mut self, now: Now, prefix: &Bytes, out: &mut Outbox) -> Result<()> {
        self.copy_agreed(now, prefix, true, out)
    }

    /// Like [`Engine::watch_agreed`], which reports changes only if the copy `is_watched`.
    pub fn copy_agreed(&mut self, now: Now, prefix: &Bytes, is_watched: bool, out: &mut Outbox) -> Result<()> {
        self.must_agree(&[prefix])?;
        let most = if self.agreement.has_old_voter() { WATCHES_MAX_V2 } else { WATCHES_MAX };
        if self.agreement.client.watches() >= most {
            return Err(Error::new(
                Code::Limit,
                format!("this node reads agreed keys under {most} names already; close some of them"),
            ));
        }
        self.agree(now, out, |agreement, cx, _| agreement.client.copy(cx.now, prefix, is_watched));
        Ok(())
    }

    pub fn unwatch_agreed(&mut self, prefix: &Bytes) {
        self.agreement.client.unwatch(prefix);
        self.note_unwatch();
    }

    /// Refreshes the watched keys. An `Agreed::Current` follows once they reflect everything committed before `now`.
    pub fn refresh_agreed(&mut self, now: Now, out: &mut Outbox) {
        self.agree(now, out, |agreement, cx, _| agreement.client.refresh(cx.now));
    }

    /// Returns the local copy of the watched keys with this prefix. It may be stale.
    pub fn agreed(&self, prefix: &Bytes) -> impl Iterator<Item = &Entry> {
        self.agreement.client.entries(prefix)
    }

    /// Like [`Engine::agreed`], in key order starting at `first`.
    pub fn agreed_from(&self, prefix: &Bytes, first: &[u8]) -> impl Iterator<Item = &Entry> {
        self.agreement.client.entries_from(prefix, first)
    }
}
