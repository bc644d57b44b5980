//! A store's side of its clients' calls.
//!
//! ```text
//! call ──a sync with a majority──▶ run on the store ──a majority has what it saw──▶ reply
//! ```
//!
//! The *commit position* is the end of the part of this store's log that a majority is known to have. Clients see
//! nothing beyond it, so they never read or name an event that a crash could take back. It advances only while a client
//! or a consumer group needs it.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::calls::encode;
use super::messages::{Bookmark, Cursor, Reply, Request};
use crate::consumer_groups::{GroupCall, GroupKey};
use crate::messages::REPLY;
use crate::mutants::Mutant;
use crate::reader::Reader;
use crate::recovery;
use crate::replica::{Log, Outcome};
use crate::store::{Store, Stored};
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::{NodeName, RunId};
use bruit_base::sorted::SortedSet;
use bruit_base::time::{Duration, Instant, Now};
use bruit_data::replication::ack_messages;
use bruit_data::replication::messages::start;
use bruit_data::replication::peers::Outgoing;
use bruit_data::replication::version_vector::{Dot, VersionVector};

/// The name of the stored value with the cursors of the clients' named readers.
pub const BOOKMARKS: &str = "reader/\u{1}bookmarks";
const BOOKMARKS_MAX: usize = 4096;

/// The maximum number of writer IDs that wait for a client. Further ones are never used again. Not derived.
const BEQUESTS_MAX: usize = 4096;

/// The maximum number of calls and readers of all clients together. Further calls are dropped, and go to another store.
const CALLS_MAX: usize = 16 << 10;

/// A reader that its client does not continue for this long is dropped. It can resume from its cursor. Not derived.
const IDLE: Duration = Duration::from_secs(60);

/// A client, and the number of its call.
pub type Caller = (RunId, u64);

#[derive(Debug, Default)]
pub struct Serving {
    /// The calls in progress, each with when it was last repeated.
    calls: BTreeMap<Caller, Instant>,
    /// Each waits for the sync with that number.
    syncing: VecDeque<(u64, Caller, NodeName, Request)>,
    /// Each waits for that commit position.
    replies: VecDeque<(u64, Caller, Vec<u8>)>,
    /// The readers whose clients wait for a page, each with the commit position that its first page needs.
    waiting: Vec<(u64, Caller, Reader)>,
    /// The log has changed, or a reader was added to `waiting`.
    is_readable: bool,
    /// The other readers, by the call that got their last page.
    idle: BTreeMap<Caller, (Instant, Reader)>,
    /// The calls that wait for a consumer group, and whether each is a redrive.
    administering: Vec<(Caller, GroupCall, bool)>,
    committed: u64,
    /// The last own event before the commit position.
    committed_own: u64,
    /// Those two once the running commit ends.
    committing: Option<(u64, u64)>,
    /// The events after `committing`. `None` before the first commit, which covers all.
    uncommitted: Option<VersionVector>,
    /// The writer IDs that clients have left here, each with its last event. Only this store may hand them out.
    bequests: Vec<Dot>,
    bookmarks: BTreeMap<String, Bookmark>,
    are_bookmarks_unsaved: bool,
    /// The stores that were sent all bookmarks.
    informed: Vec<RunId>,
    /// The live members. Clients do not publish their openings.
    pub(crate) live: SortedSet<RunId>,
}

impl Serving {
    pub(crate) fn load(store: &dyn Store) -> Stored<Serving> {
        let bookmarks = store.get(BOOKMARKS)?.and_then(|bytes| recovery::decode(&bytes)).unwrap_or_default();
        Ok(Serving { bookmarks, ..Serving::default() })
    }

    #[inline]
    pub fn is_busy(&self) -> bool {
        !self.calls.is_empty()
    }

    #[inline]
    pub(crate) fn on_stored(&mut self, dot: Dot) {
        self.uncommitted.iter_mut().for_each(|events| events.raise(dot));
    }

    pub fn wake_readers(&mut self) {
        self.is_readable = true;
    }

    pub fn bookmark(&self, reader: &str) -> Option<&Cursor> {
        self.bookmarks.get(reader).map(|bookmark| &bookmark.cursor)
    }

    pub fn bookmarks(&self) -> impl Iterator<Item = (&String, &Cursor)> {
        self.bookmarks.iter().map(|(name, bookmark)| (name, &bookmark.cursor))
    }

    /// The encoded [`BOOKMARKS`] value, if it has changed.
    pub fn take_unsaved(&mut self) -> Option<Vec<u8>> {
        core::mem::take(&mut self.are_bookmarks_unsaved).then(|| recovery::encode(&self.bookmarks))
    }

    pub fn on_save_failed(&mut self) {
        self.are_bookmarks_unsaved = true;
    }

    /// Returns whether it is newer, and there is room for it.
    fn merge(&mut self, name: String, new: Bookmark) -> bool {
        let is_news = match self.bookmarks.get(&name) {
            Some(old) => (old.version, old.cursor.place) < (new.version, new.cursor.place),
            None => self.bookmarks.len() < BOOKMARKS_MAX && NodeName::is_valid(&name),
        };
        self.are_bookmarks_unsaved |= is_news;
        self.bookmarks.extend(is_news.then_some((name, new)));
        is_news
    }

    /// Drops what belongs to clients that are gone or have given up.
    pub(crate) fn expire(&mut self, now: Instant) {
        self.calls.retain(|_, at| now < *at + IDLE);
        self.idle.retain(|(run, _), (at, _)| now < *at + IDLE && self.live.contains(run));
        self.syncing.retain(|(_, caller, ..)| self.calls.contains_key(caller));
        self.replies.retain(|(_, caller, _)| self.calls.contains_key(caller));
        self.administering.retain(|(caller, ..)| self.calls.contains_key(caller));
        self.waiting.retain(|(_, caller, _)| self.calls.contains_key(caller));
    }
}

impl Log {
    /// The end of what clients and consumer groups may see.
    pub fn commit_position(&self) -> u64 {
        let is_limited = self.peers.acks.replicas.stores().is_some() && !self.rules.lack(Mutant::ShowsUncommitted);
        if is_limited { self.serving.committed } else { self.range().end }
    }

    /// The last own event that is stored: by a majority of the declared stores, or else here.
    pub(crate) fn last_safe(&self) -> u64 {
        match self.peers.acks.replicas.stores() {
            Some(_) => self.confirmed().unwrap_or(self.serving.committed_own),
            None => self.known().get(self.writer()),
        }
    }

    /// Polls the clients' calls that delete or redrive a group.
    pub fn administer(&mut self, now: Instant, out: &mut Outcome) {
        for (caller, mut call, is_redrive) in core::mem::take(&mut self.serving.administering) {
            let result = match is_redrive {
                true => self.redrive(now, &mut call),
                false => self.delete_group(now, &mut call).map(|done| done.map(|()| 0)),
            };
            match result.transpose() {
                Some(result) => self.reply(caller, &result.map_or_else(Reply::from, Reply::Count), &[], 0, out),
                None => self.serving.administering.push((caller, call, is_redrive)),
            }
        }
    }

    pub fn begin_administering(
        &mut self,
        now: Instant,
        (caller, name): (Caller, &NodeName),
        key: &GroupKey,
        is_redrive: bool,
    ) -> Result<()> {
        let call = self.call_group_for(now, name, key.clone())?;
        self.serving.administering.push((caller, call, is_redrive));
        Ok(())
    }

    pub(crate) fn on_call(&mut self, now: Now, (from, name): (RunId, &NodeName), body: &[u8], out: &mut Outcome) {
        let (number, request) = match ack_messages::read::<(u64, Request)>(body) {
            Ok(Some(call)) if self.peers.acks.replicas.stores().is_some_and(|stores| stores.is_store()) => call,
            read => return self.counts.malformed += u64::from(read.is_err()),
        };
        let (caller, serving) = ((from, number), &mut self.serving);
        match request {
            Request::Bookmarks(all) => return all.into_iter().for_each(|(name, it)| _ = serving.merge(name, it)),
            Request::Bequeath(last) => {
                return serving.bequests.extend((serving.bequests.len() < BEQUESTS_MAX).then_some(last));
            }
            _ => {}
        }
        if let Some(repeated_at) = serving.calls.get_mut(&caller) {
            *repeated_at = now.mono;
            // A store without a majority stays silent, so that the client tries another one.
            if !self.peers.survey.is_stuck(now.mono) {
                out.outgoing.push(Outgoing {
                    to: from,
                    bytes: self.encode(caller, &Reply::Pending),
                    may_be_lost: false,
                });
            }
            return;
        }
        if serving.calls.len() + serving.idle.len() >= CALLS_MAX {
            serving.idle.clear();
            return self.counts.events_dropped += 1;
        }
        serving.calls.insert(caller, now.mono);
        let queued = |sync, request| (sync, caller, name.clone(), request);
        match request {
            Request::Continue { call, place } => match serving.idle.remove(&(from, call)) {
                Some((_, reader)) if reader.place() == place => self.await_page(0, caller, reader),
                _ => self.reply(caller, &Reply::Unknown, &[], 0, out),
            },
            Request::Commit(_) => serving.syncing.push_front(queued(0, request)),
            _ if self.rules.lack(Mutant::ServesWithoutSync) => serving.syncing.push_back(queued(0, request)),
            _ => serving.syncing.push_back(queued(self.peers.survey.request_sync(), request)),
        }
    }

    /// The reply to [`Request::Open`].
    pub fn open_for_client(&mut self) -> Reply {
        let last = self.serving.bequests.pop().filter(|last| self.stored.get(last.writer) == last.seq);
        self.serving.bequests.extend(last.filter(|_| self.rules.lack(Mutant::BequeathsTwice)));
        Reply::Opened { predecessors: self.client_predecessors(), events: self.events(), bequest: last }
    }

    /// Handles [`Request::Require`]. A store that is down may yet bring the events, if another was rolled back.
    pub fn require(&mut self, now: Now, events: &[Dot]) -> Reply {
        let mut required = VersionVector::default();
        events.iter().for_each(|&dot| required.raise(dot));
        if self.peers.acks.replicas.missing().is_empty() && !self.taken.covers_all(&required) {
            self.give_up_on(&required);
            self.take_all_waiting(now);
        }
        Reply::Done
    }

    /// The next call to run. [`Log::reply`] or [`Log::await_page`] must follow.
    pub fn next_call(&mut self) -> Option<(Caller, NodeName, Request)> {
        let synced = self.peers.survey.synced();
        let (_, caller, name, request) = self.serving.syncing.pop_front_if(|(sync, ..)| *sync <= synced)?;
        Some((caller, name, request))
    }

    /// Sends a reply and the bytes after it, once the commit position has reached `needs`.
    pub fn reply(&mut self, caller: Caller, reply: &Reply, rest: &[u8], needs: u64, out: &mut Outcome) {
        let mut bytes = self.encode(caller, reply);
        bytes.extend_from_slice(rest);
        if needs <= self.commit_position() {
            self.serving.calls.remove(&caller);
            out.outgoing.push(Outgoing { to: caller.0, bytes, may_be_lost: false });
        } else {
            self.serving.replies.push_back((needs, caller, bytes));
        }
    }

    fn encode(&self, (_, number): Caller, reply: &Reply) -> Vec<u8> {
        ack_messages::append(start(self.id(), REPLY), &(number, reply))
    }

    /// Keeps a reader until it has something to send, and the commit position has reached `needs`.
    pub fn await_page(&mut self, needs: u64, caller: Caller, reader: Reader) {
        self.serving.waiting.push((needs, caller, reader));
        self.serving.is_readable = true;
    }

    /// The readers that may have a page. Each must return through [`Log::return_reader`].
    pub fn take_readers(&mut self) -> Vec<(Caller, Reader)> {
        let (committed, is_readable) = (self.commit_position(), core::mem::take(&mut self.serving.is_readable));
        let due = self.serving.waiting.extract_if(.., |(needs, ..)| is_readable && *needs <= committed);
        due.map(|(_, caller, reader)| (caller, reader)).collect()
    }

    pub fn return_reader(&mut self, now: Instant, caller: Caller, reader: Reader, has_replied: bool) {
        if has_replied {
            self.serving.idle.insert(caller, (now, reader));
        } else {
            self.serving.waiting.push((0, caller, reader));
        }
    }

    /// Records a named reader's cursor, and sends it to the other stores.
    pub fn set_bookmark(&mut self, now: Now, name: String, cursor: Cursor, out: &mut Outcome) -> Result<()> {
        let version = self.serving.bookmarks.get(&name).map_or(0, |old| old.version + 1).max(now.wall.0);
        let bookmark = Bookmark { version, cursor };
        if !self.serving.merge(name.clone(), bookmark.clone()) {
            let text =
                format!("reader {name:?}: a log has at most {BOOKMARKS_MAX} named readers of clients; reuse one");
            return Err(Error::new(Code::Limit, text));
        }
        let bytes = encode(self.id(), 0, &Request::Bookmarks([(name, bookmark)].into()));
        let stores = self.peers.acks.replicas.sources();
        out.outgoing.extend(stores.map(|peer| Outgoing { to: peer.run, bytes: bytes.clone(), may_be_lost: false }));
        Ok(())
    }

    /// Call it when the peers of a store have changed.
    pub(crate) fn follow_members(&mut self, out: &mut Outcome) {
        let (replicas, serving) = (&self.peers.acks.replicas, &mut self.serving);
        let Some(census) = replicas.census().filter(|_| replicas.stores().is_some_and(|it| it.is_store())) else {
            return;
        };
        serving.live = census.live_runs();
        for peer in replicas.sources().filter(|peer| !serving.informed.contains(&peer.run)) {
            for (name, bookmark) in &serving.bookmarks {
                let bytes = encode(self.settings.id, 0, &Request::Bookmarks([(name.clone(), bookmark.clone())].into()));
                out.outgoing.push(Outgoing { to: peer.run, bytes, may_be_lost: false });
            }
        }
        serving.informed = replicas.sources().map(|peer| peer.run).collect();
    }

    /// Advances the commit position. Returns whether a commit has begun, so that the survey must run again.
    pub(crate) fn follow_commits(&mut self, now: Now, out: &mut Outcome) -> bool {
        let (me, end, serving, survey) = (self.writer(), self.range().end, &mut self.serving, &mut self.peers.survey);
        if let Some((position, own)) = serving.committing.take_if(|_| !survey.is_committing()) {
            (serving.committed, serving.committed_own, serving.is_readable) = (position, own, true);
            while let Some((_, caller, bytes)) = serving.replies.pop_front_if(|(needs, ..)| *needs <= position) {
                serving.calls.remove(&caller);
                out.outgoing.push(Outgoing { to: caller.0, bytes, may_be_lost: false });
            }
            self.groups.wake_coordinators();
        }
        let is_needed = serving.is_busy() || self.groups.awaits_commit();
        let begins = is_needed && serving.committing.is_none() && serving.committed < end;
        if begins {
            let events = serving.uncommitted.replace(VersionVector::default());
            survey.begin_commit(now.mono, events.as_ref().unwrap_or(&self.stored));
            serving.committing = Some((end, self.stored.get(me)));
        }
        begins
    }
}
