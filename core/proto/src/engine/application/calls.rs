//! The application's calls into the engine. A call that fails changes nothing.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::SocketAddr;

use crate::engine::{Engine, Life, cx};
use bruit_base::config::{Config, Membership};
use bruit_base::cx::Cx;
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::{NodeName, Version};
use bruit_base::outbox::{Completion, Outbox};
use bruit_base::time::{Duration, Instant, Now};
use bruit_base::view::MemberState;
use bruit_base::wire::frame::Record;
use bruit_gossip::membership::rumor::Aspect;
use bruit_gossip::membership::table;
use bruit_gossip::plumtree::Plumtree;

impl Engine {
    /// Starts the member: contacts the seeds, and retries indefinitely.
    pub fn start(&mut self, now: Now, out: &mut Outbox) {
        if matches!(self.life, Life::New) {
            self.life = Life::Member;
            self.joining.newcomer = now.mono;
            let topics = self.broadcasts.tree.validated_topics();
            let signer = self.broadcasts.tree.signer.take();
            self.broadcasts.tree = Plumtree::new(now.mono);
            self.broadcasts.tree.signer = signer;
            self.broadcasts.tree.validate_topics(cx!(self, now, out), topics);
            self.joining.contacts.call_seeds(cx!(self, now, out));
            self.start_membership(now, out);
            self.finish(now, out);
        }
    }

    /// Preloads the member table, after a restart or for a simulation's initial cluster. The members count as alive
    /// until probes show otherwise, and cause no rumors or events. Existing entries with the same run or name are kept,
    /// and `max_members` applies. Returns the number of members added.
    ///
    /// If the iterator knows its length, the table allocates exactly what it needs. With `membership = partial` the
    /// records only become neighbour candidates.
    pub fn acquaint<'a>(&mut self, now: Now, records: impl Iterator<Item = Record<'a>>) -> usize {
        if self.config.membership == Membership::Partial {
            return self.suggest_neighbours(now, records);
        }
        let least = records.size_hint().0;
        let entries = records.filter_map(|record| {
            let name = NodeName::new(record.name).ok()?;
            let mut entry = table::entry(&record, name, MemberState::Alive, now.mono);
            entry.note_alive(now.mono - Duration::from_secs(record.age));
            if !record.state.0.is_empty() {
                entry.metadata.apply(now.mono, Version(0), record.version, true, record.state);
            }
            Some(entry)
        });
        let listed = self.members.insert_all(least, entries);
        self.joining.newcomer = now.mono;
        self.views.invalidate();
        listed
    }

    /// Contacts all addresses of all names in parallel. Returns the ID of the
    /// [`Completion::Joined`](bruit_base::outbox::Completion) that follows within `join_timeout`, or `E_STATE` unless
    /// the node is a member.
    pub fn join(&mut self, now: Now, names: &[Vec<SocketAddr>], out: &mut Outbox) -> Result<u64> {
        self.must_stay()?;
        let id = self.joining.contacts.join(cx!(self, now, out), &self.members, names);
        self.contact_tick(now, out);
        self.finish(now, out);
        Ok(id)
    }

    /// Returns the partial result of a pending join, for a caller that stops waiting.
    pub fn joined(&self, id: u64) -> Option<Completion> {
        self.joining.contacts.outcome(id)
    }

    /// Whether the initial member list is complete ([`EventKind::Settled`](bruit_base::view::EventKind::Settled)), or
    /// `None` while it is pending. Returns `E_REFUSED` if members refuse this node ([`Engine::refusal`] says why), and
    /// `E_CANCELED` if the node has left.
    pub fn settled(&self) -> Option<Result<()>> {
        match (&self.life, &self.joining.refusal) {
            (Life::New, _) => None,
            // The name was lost to another run.
            (Life::Silent, Some(text)) => Some(Err(Error::new(Code::Refused, text.as_str()))),
            (Life::Leaving { .. } | Life::Silent, _) => {
                Some(Err(Error::new(Code::Canceled, "the node left before its initial member list was complete")))
            }
            (Life::Member, _) if !self.joining.settled || self.joining.contacts.is_entering() => None,
            (Life::Member, Some(text)) => Some(Err(Error::new(Code::Refused, text.as_str()))),
            (Life::Member, None) => Some(Ok(())),
        }
    }

    /// Why members refused this node, until one accepts it.
    pub fn refusal(&self) -> Option<&str> {
        self.joining.refusal.as_deref()
    }

    /// Updates keys of this node's metadata atomically, and clears their TTLs; `None` deletes a key. Returns
    /// `E_TOO_BIG` beyond `meta_max`.
    pub fn set_meta(&mut self, now: Now, changes: &[(&str, Option<&[u8]>)], out: &mut Outbox) -> Result<()> {
        if matches!(self.life, Life::Leaving { .. } | Life::Silent) {
            return Err(Error::new(Code::State, "the node has left; nothing changed"));
        }
        let (me, max) = (self.members.me(), self.config.meta_max);
        let changed =
            self.change(me, |e| e.metadata.set(now.mono, changes, max)).expect("we are always in our own table")?;
        self.lifetimes.forget(changes.iter().map(|(key, _)| *key));
        if changed {
            self.views.invalidate();
            self.spread(now, me, Aspect::Metadata);
            if !matches!(self.life, Life::New) {
                self.finish(now, out);
            }
        }
        Ok(())
    }

    /// Applies a new configuration: the live options, the seeds and the metadata. Metadata changes atomically, and keys
    /// that neither configuration names are kept. Options that are not live must be unchanged. Returns `E_TOO_BIG`
    /// beyond `meta_max`, and `E_STATE` if the node has left.
    pub fn configure(&mut self, now: Now, config: Arc<Config>, out: &mut Outbox) -> Result<()> {
        let old = self.config.clone();
        let gone = old.meta.iter().filter(|(key, _)| !config.meta.iter().any(|(k, _)| k == key));
        let gone = gone.map(|(key, _)| (key.as_str(), None));
        let changes: Vec<_> = gone.chain(config.meta.iter().map(|(k, v)| (k.as_str(), Some(v.as_slice())))).collect();
        self.set_meta(now, &changes, out)?;
        self.reconfigure(now.mono, config);
        Ok(())
    }

    /// Applies new live options and seeds.
    pub fn reconfigure(&mut self, now: Instant, config: Arc<Config>) {
        if config.seeds != self.config.seeds {
            self.joining.contacts.change_seeds(now, &self.config.seeds, &config.seeds);
        }
        self.config = config;
        // Some members may now be forgotten earlier.
        self.departed.next_sweep = Some(now);
    }

    /// The seeds. Their numbers in [`Outbox::resolve`] and [`Input::Resolved`](crate::engine::Input::Resolved) are
    /// indexes into this list.
    pub fn seeds(&self) -> &[String] {
        &self.config.seeds
    }

    /// Gossips this node's record again, without a new incarnation.
    pub(in crate::engine) fn announce(&mut self, now: Now) {
        let me = self.members.me();
        self.views.invalidate();
        self.spread(now, me, Aspect::Record);
    }

    /// Applies the option `meta`.
    pub(in crate::engine) fn set_configured_metadata(&mut self, now: Instant) {
        let config = self.config.clone();
        let changes: Vec<(&str, Option<&[u8]>)> =
            config.meta.iter().map(|(k, v)| (k.as_str(), Some(v.as_slice()))).collect();
        let me = self.members.me();
        self.change(me, |e| {
            // `Config::validate` has checked the size. If it is too large anyway, nothing is set.
            let _ = e.metadata.set(now, &changes, config.meta_max);
        });
    }
}
