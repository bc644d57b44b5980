//! The state behind a `BRUIT_DATA_AGREED` handle: consensus-backed keys, and the locks that the handle holds.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use bruit_core::config::Config;
use bruit_core::engine::Claim;
use bruit_core::error::{Code, Error, Result};
use bruit_core::id::NodeName;
use bruit_core::runtime::task::{Finally, block_on};
use bruit_core::runtime::{
    AgreedChange, AgreedEntry, AgreedKeys, AgreedWrite, Blob, Born, CancelGuard, Claimed, HistoryEvent, Leader, Node,
    Wait, cancelable,
};
use bruit_core::sorted::SortedMap;
use bruit_core::view::Member;

use crate::entry::{
    BRUIT_ENTRY_FAILED, BRUIT_ENTRY_GAP, BRUIT_ENTRY_GONE, BRUIT_ENTRY_PUT, BRUIT_ENTRY_READY, BRUIT_ENTRY_STALE,
    BRUIT_IS_HELD, BRUIT_IS_LAST, BRUIT_IS_OLD, BRUIT_IS_OWN, Entry, Parts,
};

/// Decides whether this member may lead.
pub type MayLead = Box<dyn FnMut(&Member) -> bool + Send>;

pub struct Agreed {
    pub node: Node,
    pub keys: AgreedKeys,
    /// The timeout of calls that take none: the option `quorum_lease`.
    patience: Wait,
    reads_consistently: bool,
    claims: Arc<Claims>,
}

/// The locks that one handle holds or is waiting for. Shared with its elections.
struct Claims {
    /// This node.
    me: NodeName,
    /// A forked child has a copy of the claims, and holds none of them.
    born: Born,
    /// `None`: the handle is closed.
    open: Mutex<Option<Open>>,
}

#[derive(Default)]
struct Open {
    /// Keyed by fencing token.
    held: SortedMap<u64, Held>,
    /// The size at which `held` is next pruned. It doubles, so a claim takes constant time on average.
    prune_at: usize,
    lock_delay: Duration,
    /// The number of the latest call that waits.
    calls: u64,
    /// Pending claims, by call.
    waiting: SortedMap<u64, Arc<Claimed>>,
    /// Linearizable reads in progress, by call.
    reads: SortedMap<u64, CancelGuard>,
    /// Watch and election subscriptions, each with a marker that is dropped when the program unsubscribes.
    handlers: Vec<(u64, Weak<()>)>,
}

struct Held {
    key: Vec<u8>,
    claimed: Arc<Claimed>,
}

impl Agreed {
    pub fn open(node: Node, name: &str, options: Option<&Config>) -> Result<Agreed> {
        let keys = node.agreed(name)?;
        // The first read creates the local replica, so any failure to do so surfaces here.
        keys.get_local(b"")?;
        let reads_consistently = node.behaviour(options).reads_consistently;
        let mut config = Config::new();
        config.set("quorum_lease", &node.get("quorum_lease")?)?;
        let (me, patience) = (node.name(), Wait::For(config.quorum_lease));
        let claims = Arc::new(Claims { me, born: Born::default(), open: Mutex::new(Some(Open::default())) });
        claims.born.here();
        Ok(Agreed { node, keys, patience, reads_consistently, claims })
    }

    /// Releases this handle's locks and cancels its waits.
    pub fn close(&self) -> Result<()> {
        let Some(open) = self.claims.lock()?.take() else { return Ok(()) };
        // Errors say that the node has stopped, or that the program has ended a handler itself.
        open.waiting.values().for_each(|claimed| _ = claimed.cancel());
        open.handlers.iter().for_each(|&(handler, _)| _ = self.node.unsubscribe(handler));
        Ok(())
    }

    // --- values ---

    pub fn write(&self, writes: &[AgreedWrite<'_>]) -> Result<u64> {
        self.keys.write(writes, self.patience)
    }

    /// Whether there was a value.
    pub fn delete(&self, key: &[u8]) -> Result<bool> {
        loop {
            self.refresh(self.patience)?;
            let Some(there) = self.keys.get_local(key)?.filter(|entry| entry.value.is_some()) else { return Ok(false) };
            match self.write(&[AgreedWrite::new(key, None).if_version(Some(there.version))]) {
                // Lost the race to another writer, which may have deleted the key.
                Err(e) if e.code == Code::Changed => {}
                written => return written.map(|_| true),
            }
        }
    }

    pub fn refresh(&self, wait: Wait) -> Result<()> {
        block_on(self.refresh_task(wait))
    }

    pub async fn refresh_task(&self, wait: Wait) -> Result<()> {
        self.until_closed(self.keys.refresh_task(wait)).await
    }

    pub async fn get_consistent_task(&self, key: &[u8], wait: Wait) -> Result<Option<Entry>> {
        let found = self.until_closed(self.keys.get_consistent_task(key, wait)).await?;
        found.map(|entry| self.claims.show(&entry)).transpose()
    }

    pub async fn revision_task(&self, wait: Wait) -> Result<u64> {
        self.until_closed(self.keys.revision_task(wait)).await
    }

    async fn until_closed<T>(&self, read: impl Future<Output = Result<T>>) -> Result<T> {
        let (guard, read) = cancelable(read);
        let call = self.begin_call(|open, call| _ = open.reads.insert(call, guard))?;
        let _end = Finally(|| self.end_call(call));
        read.await.ok_or_else(closed)?
    }

    /// Also runs when a cancel check drops the call, and so withdraws its claim.
    fn end_call(&self, call: u64) {
        let remove = |open: &mut Open| (open.reads.remove(&call), open.waiting.remove(&call));
        drop(self.claims.lock().ok().and_then(|mut claims| claims.as_mut().map(remove)));
    }

    /// Numbers a call, and lets `register` record what a close must cancel.
    fn begin_call(&self, register: impl FnOnce(&mut Open, u64)) -> Result<u64> {
        let mut claims = self.claims.lock()?;
        let open = claims.as_mut().ok_or_else(closed)?;
        open.calls += 1;
        let call = open.calls;
        register(open, call);
        Ok(call)
    }

    pub fn get(&self, key: &[u8]) -> Result<Option<Entry>> {
        if self.reads_consistently {
            return block_on(self.get_consistent_task(key, self.patience));
        }
        self.keys.get_local(key)?.map(|entry| self.claims.show(&entry)).transpose()
    }

    pub fn list(&self, prefix: &[u8]) -> Result<Vec<Entry>> {
        if self.reads_consistently {
            self.refresh(self.patience)?;
        }
        self.keys.list_local(prefix)?.iter().map(|entry| self.claims.show(entry)).collect()
    }

    /// Reports what is there, and then every change. Returns the subscription.
    pub fn on_change(&self, prefix: &[u8], report: Box<dyn Fn(Entry) + Send>) -> Result<u64> {
        let (claims, mark) = (self.claims.clone(), Arc::new(()));
        let runs = Arc::downgrade(&mark);
        let f = move |change: AgreedChange| {
            let _ = &mark;
            let entry = match change {
                // An error says that this is a forked child, where nothing is reported.
                AgreedChange::Put(entry) => claims.show(&entry).ok(),
                AgreedChange::Gone(key) => Some(Entry::bare(BRUIT_ENTRY_GONE, &key, 0)),
                AgreedChange::Stale => Some(Entry::bare(BRUIT_ENTRY_STALE, &[], 0)),
                _ => Some(Entry::bare(BRUIT_ENTRY_READY, &[], 0)),
            };
            entry.into_iter().for_each(&report);
        };
        self.keep(self.keys.on_change(prefix, Box::new(f))?, runs)
    }

    /// Reports every change after a revision. Returns the subscription.
    pub fn watch_since(&self, prefix: &[u8], since: u64, report: Box<dyn Fn(Entry) + Send>) -> Result<u64> {
        let (me, mark, mut position) = (self.claims.me.clone(), Arc::new(()), since);
        let runs = Arc::downgrade(&mark);
        let f = move |event: Result<Option<HistoryEvent>>| {
            let _ = &mark;
            match event {
                Ok(Some(HistoryEvent::Change { entry, ends_transaction })) => {
                    if ends_transaction {
                        position = entry.version;
                    }
                    report(Entry::new(&Parts {
                        kind: if entry.value.is_some() { BRUIT_ENTRY_PUT } else { BRUIT_ENTRY_GONE },
                        flags: flag(entry.writer.as_ref() == Some(&me), BRUIT_IS_OWN)
                            | flag(ends_transaction, BRUIT_IS_LAST),
                        key: &entry.key,
                        value: entry.value.as_deref().map(Blob::new).as_ref(),
                        member: entry.writer.as_ref().map_or("", |name| name),
                        version: entry.version,
                        position,
                        ..Parts::default()
                    }));
                }
                Ok(Some(HistoryEvent::Gap { revision })) => {
                    position = revision;
                    report(Entry::new(&Parts {
                        kind: BRUIT_ENTRY_GAP,
                        version: revision,
                        position,
                        ..Parts::default()
                    }));
                }
                Ok(Some(_)) => {}
                Ok(None) => report(Entry::bare(BRUIT_ENTRY_READY, &[], position)),
                Err(error) if error.code == Code::NoQuorum => report(Entry::bare(BRUIT_ENTRY_STALE, &[], position)),
                Err(error) => report(Entry::new(&Parts {
                    kind: BRUIT_ENTRY_FAILED,
                    status: error.code as i32,
                    value: Some(&Blob::new(error.text.as_bytes())),
                    position,
                    ..Parts::default()
                })),
            }
        };
        self.keep(self.node.on_history(self.keys.watch_since(prefix, since)?, Box::new(f))?, runs)
    }

    /// Records a subscription, to cancel it when the handle closes.
    fn keep(&self, handler: u64, runs: Weak<()>) -> Result<u64> {
        if let Some(open) = &mut *self.claims.lock()? {
            open.handlers.retain(|(_, runs)| runs.strong_count() > 0);
            open.handlers.push((handler, runs));
            return Ok(handler);
        }
        self.node.unsubscribe(handler)?;
        Err(closed())
    }

    // --- claims ---

    pub fn set_lock_delay(&self, delay: Duration) -> Result<()> {
        self.claims.lock()?.as_mut().ok_or_else(closed)?.lock_delay = delay;
        Ok(())
    }

    pub fn delayed_keys(&self) -> Result<AgreedKeys> {
        Ok(self.keys.with_lock_delay(self.claims.lock()?.as_ref().ok_or_else(closed)?.lock_delay))
    }

    /// Returns the fencing token.
    pub fn claim(&self, key: &[u8], permits: u32, priority: u32, wait: Wait) -> Result<u64> {
        block_on(self.claim_task(key, permits, priority, wait))
    }

    pub async fn claim_task(&self, key: &[u8], permits: u32, priority: u32, wait: Wait) -> Result<u64> {
        let waits = wait != Wait::Now;
        let wait = match waits {
            true => wait,
            false => Wait::For(self.node.check_quorum().and_then(|()| self.keys.try_lock_timeout())?),
        };
        let claimed = Arc::new(self.delayed_keys()?.claim(key, Claim { permits, priority, waits })?);
        let call = self.begin_call(|open, call| _ = open.waiting.insert(call, claimed.clone()))?;
        let end = Finally(|| self.end_call(call));
        let granted = claimed.wait_task(wait).await;
        drop(end);
        let mut claims = self.claims.lock()?;
        let open = claims.as_mut().ok_or_else(closed)?;
        let fence = granted?;
        // Prune lost locks that the program never checked.
        if open.held.len() >= open.prune_at {
            open.held.retain(|_, held| !is_over(&held.claimed.check_or_forfeit()));
            open.prune_at = 2 * open.held.len();
        }
        open.held.insert(fence, Held { key: key.into(), claimed });
        Ok(fence)
    }

    /// Fails if a grant has ended while it waited for its completion callback.
    pub fn confirm(&self, key: &[u8], fence: u64) -> Result<u64> {
        self.claims.lock()?.as_ref().ok_or_else(closed)?;
        self.check(key, fence).map(|()| fence)
    }

    /// `E_LOST` is final, because the program may already have stopped its work. `E_BUSY` means a handover is
    /// pending.
    pub fn check(&self, key: &[u8], fence: u64) -> Result<()> {
        let mut claims = self.claims.lock()?;
        let checked = find(&claims, key, fence)?.check_or_forfeit();
        if is_over(&checked) {
            claims.as_mut().and_then(|open| open.held.remove(&fence));
        }
        checked.map(|_| ())
    }

    pub async fn release_task(&self, key: &[u8], fence: u64, wait: Wait) -> Result<()> {
        let held = {
            let mut claims = self.claims.lock()?;
            if Arc::strong_count(find(&claims, key, fence)?) > 1 {
                let text =
                    "the lock belongs to an election (resign with bruit_node_unsubscribe()) or is being handed over";
                return Err(Error::new(Code::Busy, text));
            }
            claims.as_mut().and_then(|open| open.held.remove(&fence))
        };
        match held.and_then(|held| Arc::into_inner(held.claimed)) {
            Some(claimed) => claimed.release_task(wait).await,
            None => Err(lost()),
        }
    }

    pub async fn hand_over_task(&self, key: &[u8], fence: u64, to: &str, wait: Wait) -> Result<()> {
        let claimed = find(&*self.claims.lock()?, key, fence)?.clone();
        claimed.hand_over_task(to, wait).await?;
        self.claims.lock()?.as_mut().and_then(|open| open.held.remove(&fence));
        Ok(())
    }

    /// Runs for leader while `may_lead` allows it, and reports every change of leader. Returns the subscription.
    pub fn stand(
        &self,
        key: &[u8],
        priority: u32,
        may_lead: Option<MayLead>,
        report: Box<dyn Fn(Entry) + Send>,
    ) -> Result<u64> {
        let (name, me) = (key.to_vec(), self.claims.me.clone());
        let mark = Arc::new(());
        let runs = Arc::downgrade(&mark);
        let mut lead = Lead { claims: self.claims.clone(), fence: 0, _runs: mark };
        let f = move |leader: Leader| {
            let (kind, flags, member, fence) = match &leader {
                Leader::Me(_, fence) => (BRUIT_ENTRY_PUT, BRUIT_IS_HELD | BRUIT_IS_OWN, &*me, *fence),
                Leader::Other(member, fence) => (BRUIT_ENTRY_PUT, BRUIT_IS_HELD, &**member, *fence),
                _ => (BRUIT_ENTRY_GONE, 0, "", 0),
            };
            lead.end();
            if let Leader::Me(claimed, fence) = &leader {
                lead.begin(*fence, Held { key: name.clone(), claimed: claimed.clone() });
            }
            let (key, number) = (&*name, signed(fence));
            report(Entry::new(&Parts { kind, flags, key, member, number, version: fence, ..Parts::default() }));
        };
        let handler = match may_lead {
            None => self.delayed_keys()?.stand_with(key, priority, Box::new(f)),
            Some(may_lead) => self.delayed_keys()?.stand_if(key, priority, may_lead, Box::new(f)),
        };
        self.keep(handler?, runs)
    }
}

/// Registers an election's lock with its handle, so that the program can check it. Dropped with the election.
struct Lead {
    claims: Arc<Claims>,
    fence: u64,
    _runs: Arc<()>,
}

impl Lead {
    fn begin(&mut self, fence: u64, held: Held) {
        if let Ok(Some(open)) = self.claims.lock().as_deref_mut() {
            self.fence = fence;
            open.held.insert(fence, held);
        }
    }

    fn end(&mut self) {
        if let Ok(Some(open)) = self.claims.lock().as_deref_mut() {
            open.held.remove(&self.fence);
        }
    }
}

impl Drop for Lead {
    fn drop(&mut self) {
        self.end();
    }
}

impl Claims {
    fn show(&self, entry: &AgreedEntry) -> Result<Entry> {
        let claims = self.lock()?;
        let is_ours = |fence: &u64| claims.as_ref().is_some_and(|open| open.held.contains_key(fence));
        let held = entry.holders.iter().find(|(_, fence)| is_ours(fence)).or(entry.holders.first());
        let (member, fence, is_own) = match held {
            Some((holder, fence)) => (Some(holder), *fence, is_ours(fence)),
            None => (entry.writer.as_ref(), 0, entry.writer.as_ref() == Some(&self.me)),
        };
        Ok(Entry::new(&Parts {
            kind: BRUIT_ENTRY_PUT,
            flags: flag(is_own, BRUIT_IS_OWN) | flag(held.is_some(), BRUIT_IS_HELD) | flag(entry.is_old, BRUIT_IS_OLD),
            key: &entry.key,
            value: entry.value.as_deref().map(Blob::new).as_ref(),
            member: member.map_or("", |name| name),
            number: signed(fence),
            version: entry.version,
            ..Parts::default()
        }))
    }

    fn lock(&self) -> Result<MutexGuard<'_, Option<Open>>> {
        // After a fork, the mutex may be held forever by a thread that does not exist in the child.
        if self.born.elsewhere() {
            return Err(Error::new(
                Code::Forked,
                "the node was started by another process: create a new node in the forked child",
            ));
        }
        Ok(self.open.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

fn find<'a>(claims: &'a Option<Open>, key: &[u8], fence: u64) -> Result<&'a Arc<Claimed>> {
    let held = claims.as_ref().and_then(|open| open.held.get(&fence)).filter(|held| held.key == key);
    held.map(|held| &held.claimed).ok_or_else(lost)
}

fn is_over(checked: &Result<u64>) -> bool {
    checked.as_ref().is_err_and(|e| e.code != Code::Busy)
}

fn flag(is_set: bool, flag: u32) -> u32 {
    if is_set { flag } else { 0 }
}

fn signed(fence: u64) -> i64 {
    i64::try_from(fence).expect("fences are below 2 to the power of 62")
}

fn lost() -> Error {
    Error::new(Code::Lost, "this handle does not currently hold the lock with that fencing token; nothing changed")
}

fn closed() -> Error {
    Error::new(Code::Canceled, "the handle was closed during the call and holds no locks")
}
