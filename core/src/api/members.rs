//! The member table, and calls about individual members.

use std::net::SocketAddr;
use std::sync::Arc;

use super::metadata::ViewWatch;
use crate::delivery::notifier::Notifier;
use crate::delivery::task::block_on;
use crate::delivery::watch::WatchQueue;
use crate::node::{Live, Node};
use crate::types::{NodeState, Synced, Wait};
use bruit_os::clock;
use bruit_os::random::random;
use bruit_proto::engine::{self, Exchanged};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::NodeName;
use bruit_proto::rng::Rng;
use bruit_proto::time::Duration;
use bruit_proto::view::{About, Filter, Member, View};

impl Node {
    /// Returns a snapshot of the member table. While nothing changes, this only clones an `Arc`. A stopped node returns
    /// its last view.
    pub fn members(&self) -> Result<Arc<View>> {
        let shared = self.shared();
        shared.check()?;
        let now = clock::now();
        match shared.peek(|live| live.engine.view(now)) {
            Some(view) => Ok(view),
            None if shared.state() == NodeState::Failed => Err(shared.state_error()),
            None => shared.last_view().ok_or_else(|| shared.state_error()),
        }
    }

    /// Returns the version of the current view, or 0 before the node starts.
    pub fn view(&self) -> u64 {
        self.shared().view_version()
    }

    /// Waits for a view that satisfies `holds`, starting with the current one, and returns it. Short-lived views may be
    /// skipped, so use a condition that stays true.
    ///
    /// # Errors
    ///
    /// - `E_TIMEOUT`: no view satisfied the condition in time.
    /// - `E_REFUSED`: the same, and other members reject this node.
    /// - `E_CANCELED`: the node was stopped during the call, or has left and there is no timeout.
    /// - `E_STATE`: the node was not running.
    ///
    /// ```no_run
    /// # fn f(node: &bruit_core::Node) -> bruit_proto::Result<()> {
    /// let view = node.wait_for(bruit_core::runtime::Wait::Forever, |view| view.with("role=db").count() >= 2)?;
    /// # Ok(()) }
    /// ```
    pub fn wait_for(&self, wait: Wait, mut holds: impl FnMut(&View) -> bool) -> Result<Arc<View>> {
        let shared = self.shared();
        shared.check()?;
        let notifier = Arc::<Notifier>::default();
        let of_queue = notifier.clone();
        let queue = Arc::new(WatchQueue::new(b"", Box::new(move || of_queue.notify())));
        let _notes = ViewWatch::new(shared, &queue);
        if shared.state() == NodeState::Stopped {
            return Err(shared.state_error());
        }
        let found = notifier.block(wait, || {
            shared.check()?;
            // The queue announces the next view only after it was found empty.
            while queue.pop().is_some() {}
            let is_endless = wait == Wait::Forever && shared.state() == NodeState::Left;
            match self.members()? {
                view if holds(&view) => Ok(Some(view)),
                _ if queue.is_closed() || is_endless => Err(shared.interrupted()),
                _ => Ok(None),
            }
        })?;
        match found {
            Some(view) => Ok(view),
            // More time would not help.
            None => Err(match self.refusal()? {
                Some(text) => Error::new(Code::Refused, text),
                None => Error::new(Code::Timeout, "no view of the cluster has satisfied the condition yet"),
            }),
        }
    }

    /// Returns up to `count` distinct random members that match `filter`, excluding this node. Suspect members are
    /// chosen only if there are too few others.
    pub fn random_members(&self, count: usize, filter: &Filter) -> Result<Vec<Arc<Member>>> {
        let view = self.members()?;
        let drawn = Node::draw(&view, count, filter)?;
        Ok(drawn.into_iter().map(|at| view.members[at].clone()).collect())
    }

    /// Like [`Node::random_members`], but draws from `view` and returns indices into [`View::members`].
    pub fn draw(view: &View, count: usize, filter: &Filter) -> Result<Vec<usize>> {
        let seed = u64::from_le_bytes(random()?);
        Ok(view.draw(&mut Rng::new(seed), count, filter))
    }

    /// Removes a dead or departed member from every member table now, instead of after `forget_dead` or `forget_left`.
    /// Every member gets a FORGOTTEN event. The name can rejoin, as a new run or as the old one if it was alive after
    /// all. With `membership = partial`, only this node's table changes.
    ///
    /// The member is also removed from all replica sets. If it is not listed, for example after this node restarted, it
    /// is removed from those of the collections and logs that this node has open.
    ///
    /// Returns `E_NOT_FOUND` if the name is neither listed nor in such a set, and `E_STATE` if the member is alive or
    /// suspect.
    pub fn forget(&self, member: &str) -> Result<()> {
        let shared = self.shared();
        shared.check()?;
        let is_replica = || {
            NodeName::new(member).is_ok_and(|name| shared.optional.data.is_some_and(|data| data.forget(shared, &name)))
        };
        match shared.call(|live, out, now| live.engine.forget(now, member, out))? {
            Err(e) if e.code == Code::NotFound && is_replica() => Ok(()),
            // A replica that has not learned its set may be waiting for this member too.
            Ok(()) => {
                is_replica();
                Ok(())
            }
            refused => refused,
        }
    }

    /// Reports a member as failed, for example because your own connection to it broke. This starts a suspicion at
    /// once. A live member refutes it, and any other is declared dead when it times out. With `membership = partial` it
    /// starts a probe. It has no effect on a member that is dead or has left.
    ///
    /// # Errors
    ///
    /// - `E_NOT_FOUND`: the member is not listed.
    /// - `E_INVALID`: the member is this node.
    /// - `E_STATE`: this node is paused or not running.
    /// - `E_BUSY`: flap damping keeps this node from accusing others.
    pub fn suspect(&self, member: &str) -> Result<()> {
        self.shared().check()?;
        self.shared().call(|live, out, now| live.engine.report_failure(now, member, out))?
    }

    /// Starts a HyParView shuffle now, which refreshes [`Node::passive_view`]. This also happens every
    /// `shuffle_interval`. A cluster in which all members are neighbours has nothing to shuffle. Returns `E_STATE` with
    /// `broadcast = rumor`, which has no overlay.
    pub fn shuffle(&self) -> Result<()> {
        self.shared().check()?;
        self.shared().call(|live, out, now| live.engine.shuffle(now, out))?
    }

    /// Pings a member and returns the round-trip time.
    ///
    /// `E_TIMEOUT` means that the response was late or a datagram was lost, which by itself raises no suspicion.
    /// Otherwise it fails like [`Node::request`].
    pub fn ping(&self, member: &str, wait: Wait) -> Result<Duration> {
        block_on(self.ping_task(member, wait))
    }

    #[doc(hidden)]
    pub async fn ping_task(&self, member: &str, wait: Wait) -> Result<Duration> {
        let answer = self
            .await_answer(member, wait, &|live, now, timeout, out| live.engine.ping(now, member, timeout, out))
            .await?;
        Ok(engine::round_trip(&answer))
    }

    /// Runs anti-entropy now with `member`, or a random one, exchanging any differences in members, metadata and
    /// broadcasts. This also happens periodically.
    ///
    /// Fails like [`Node::request`], and with `E_NOT_FOUND` if there is no other member.
    pub fn sync(&self, member: Option<&str>, wait: Wait) -> Result<Synced> {
        block_on(self.sync_task(member, wait))
    }

    #[doc(hidden)]
    pub async fn sync_task(&self, member: Option<&str>, wait: Wait) -> Result<Synced> {
        let to = member.unwrap_or("the member");
        let answer =
            self.await_answer(to, wait, &|live, now, timeout, out| live.engine.sync(now, member, timeout, out)).await?;
        let (Exchanged { learned, told, broadcasts }, name) = engine::exchanged(&answer);
        Ok(Synced { member: NodeName::new(name)?, learned, told, broadcasts, took: engine::round_trip(&answer) })
    }

    /// Returns this node's statistics for a member: last contact, reliability and traffic. Returns `E_NOT_FOUND` if the
    /// member is not listed.
    pub fn about(&self, member: &str) -> Result<About> {
        let shared = self.shared();
        shared.check()?;
        let now = clock::now();
        let read =
            |live: &mut Live| (live.engine.about(now, member), live.engine.run_named(member), live.sockets.clone());
        let (about, run, sockets) = shared.peek(read).ok_or_else(|| shared.state_error())?;
        let mut about = about?;
        about.cipher = run.and_then(|run| sockets.envelope().cipher_for(run));
        Ok(about)
    }

    /// Returns this node's overlay neighbours, with which it exchanges broadcasts directly. The list is empty before
    /// the first broadcast, and with `broadcast = rumor`.
    pub fn neighbours(&self) -> Result<Vec<NodeName>> {
        let shared = self.shared();
        shared.check()?;
        let names = |live: &mut Live| {
            let engine = &live.engine;
            engine.neighbours().iter().filter_map(|&run| engine.name_of(run)).collect()
        };
        shared.peek(names).ok_or_else(|| shared.state_error())
    }

    /// Returns the HyParView passive view: the addresses of candidates to replace a lost neighbour.
    pub fn passive_view(&self) -> Result<Vec<SocketAddr>> {
        let shared = self.shared();
        shared.check()?;
        shared.peek(|live| live.engine.passive_view().collect()).ok_or_else(|| shared.state_error())
    }
}
