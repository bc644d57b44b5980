//! What an application can ask for. A refused call changes nothing.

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
    /// Starts to be a member: calls the seeds, and never stops trying.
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

    /// Lists members from the start, as after a restart, or for a cluster with which a simulation begins. They count as
    /// alive until probes show otherwise. No rumor spreads about them, and no event reports them. An entry with the
    /// same run or name stays as it is, and `max_members` still holds. Returns how many members are new.
    ///
    /// A table that is filled at once takes no more memory than it needs, if the iterator knows its length. With
    /// `membership = partial` no member is listed: the records are candidates for neighbours.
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

    /// Calls all addresses of all names in parallel. Returns the number of the
    /// [`Completion::Joined`](bruit_base::outbox::Completion) that follows within `join_timeout`. `E_STATE` unless the node
    /// is a member.
    pub fn join(&mut self, now: Now, names: &[Vec<SocketAddr>], out: &mut Outbox) -> Result<u64> {
        self.must_stay()?;
        let id = self.joining.contacts.join(cx!(self, now, out), &self.members, names);
        self.contact_tick(now, out);
        self.finish(now, out);
        Ok(id)
    }

    /// The result so far of a join that has not ended, for a caller that stops waiting.
    pub fn joined(&self, id: u64) -> Option<Completion> {
        self.joining.contacts.outcome(id)
    }

    /// Whether the first view is complete ([`EventKind::Settled`](bruit_base::view::EventKind::Settled)). `None`: not yet.
    /// `E_REFUSED`: members refuse this node, and [`Engine::refusal`] says why. `E_CANCELED`: the node has left before.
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

    /// Changes keys of this node's metadata, all at once; `None` deletes a key. A key that would have expired stays now.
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

    /// Takes a whole new configuration: the live options, the seeds and the metadata. Metadata changes in one update.
    /// Keys that neither the old nor the new configuration names stay. Options that are not live must have their old
    /// values. `E_TOO_BIG` beyond `meta_max`; `E_STATE` if the node has left.
    pub fn configure(&mut self, now: Now, config: Arc<Config>, out: &mut Outbox) -> Result<()> {
        let old = self.config.clone();
        let gone = old.meta.iter().filter(|(key, _)| !config.meta.iter().any(|(k, _)| k == key));
        let gone = gone.map(|(key, _)| (key.as_str(), None));
        let changes: Vec<_> = gone.chain(config.meta.iter().map(|(k, v)| (k.as_str(), Some(v.as_slice())))).collect();
        self.set_meta(now, &changes, out)?;
        self.reconfigure(now.mono, config);
        Ok(())
    }

    /// Takes new values of the live options, and new seeds.
    pub fn reconfigure(&mut self, now: Instant, config: Arc<Config>) {
        if config.seeds != self.config.seeds {
            self.joining.contacts.change_seeds(now, &self.config.seeds, &config.seeds);
        }
        self.config = config;
        // Some members may now be forgotten earlier.
        self.departed.next_sweep = Some(now);
    }

    /// The seeds. Their numbers in [`Outbox::resolve`] and [`Input::Resolved`](crate::engine::Input::Resolved) are indexes into
    /// this list.
    pub fn seeds(&self) -> &[String] {
        &self.config.seeds
    }

    /// Sends this node's record to all members, although its incarnation is the same.
    pub(in crate::engine) fn announce(&mut self, now: Now) {
        let me = self.members.me();
        self.views.invalidate();
        self.spread(now, me, Aspect::Record);
    }

    /// Sets the metadata of the configuration.
    pub(in crate::engine) fn set_configured_metadata(&mut self, now: Instant) {
        let config = self.config.clone();
        let changes: Vec<(&str, Option<&[u8]>)> =
            config.meta.iter().map(|(k, v)| (k.as_str(), Some(v.as_slice()))).collect();
        let me = self.members.me();
        self.change(me, |e| {
            // `Config::validate` has checked it. If it is too large all the same, none of it is set.
            let _ = e.metadata.set(now, &changes, config.meta_max);
        });
    }
}
