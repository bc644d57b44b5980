//! Lets applications observe gossip rounds and anti-entropy exchanges.

use std::sync::{Arc, Weak};

use super::handlers::WatchHandler;
use crate::delivery::gossip_watches::GossipObserver;
use crate::delivery::subscription::{Source, Subscription};
use crate::delivery::watch::{ReadyFn, WatchQueue};
use crate::node::{Node, Shared};
use crate::types::Wait;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::view::member_stats::GossipEvent;

impl Node {
    /// Calls a handler for each gossip round and anti-entropy exchange, until [`Node::unsubscribe`]. While exchanges
    /// are observed, each costs up to three extra pings.
    pub fn on_gossip(&self, f: Box<dyn FnMut(&GossipEvent) + Send>) -> Result<u64> {
        self.on_gossip_with(GossipEvent::ROUNDS, f)
    }

    /// Calls a handler every `gossip_interval`, also in an idle cluster, unless the node is paused. A slow handler
    /// skips ticks.
    pub fn on_tick(&self, mut f: Box<dyn FnMut() + Send>) -> Result<u64> {
        self.on_gossip_with(GossipEvent::TICKS, Box::new(move |_| f()))
    }

    /// Like [`Node::on_gossip`], for the events in `mask`, such as `GossipEvent::TICKS | GossipEvent::DELTAS`.
    pub fn on_gossip_with(&self, mask: u32, mut f: Box<dyn FnMut(&GossipEvent) + Send>) -> Result<u64> {
        let shared = self.shared();
        shared.check().and_then(|()| check_mask(mask))?;
        let (handler, ready) = WatchHandler::new(shared);
        let observed = Observed::new(shared, mask, ready);
        let queue = observed.observer.backlog.queue.clone();
        let next = move || observed.pop().iter().for_each(&mut f);
        let id = handler.register(0, &queue, Box::new(next))?;
        queue.announce();
        shared.start_dispatcher().map(|()| id).inspect_err(|_| _ = shared.delivery.callbacks.remove(id))
    }

    /// Like [`Node::on_gossip`], but returns a queue to read.
    pub fn watch_gossip(&self) -> Result<GossipWatch> {
        self.watch_gossip_with(GossipEvent::ROUNDS)
    }

    /// Like [`Node::on_gossip_with`], but returns a queue to read.
    pub fn watch_gossip_with(&self, mask: u32) -> Result<GossipWatch> {
        let shared = self.shared();
        shared.check().and_then(|()| check_mask(mask))?;
        Ok(GossipWatch(Subscription::new(shared.clone(), |ready| Observed::new(shared, mask, ready))))
    }
}

fn check_mask(mask: u32) -> Result<()> {
    if mask == 0 || mask & !(GossipEvent::ROUNDS | GossipEvent::TICKS | GossipEvent::DELTAS) != 0 {
        return Err(Error::new(
            Code::Invalid,
            format!("mask {mask:#x}: expected one or more of ROUNDS, TICKS and DELTAS"),
        ));
    }
    Ok(())
}

/// A queue of gossip events, for one reader. Created by [`Node::watch_gossip`].
pub struct GossipWatch(Subscription<Observed>);

impl GossipWatch {
    /// Returns the next event without blocking, or `None` if there is none.
    pub fn try_next(&self) -> Option<GossipEvent> {
        self.0.source.pop()
    }

    /// Returns the next event, or `None` if `wait` expires. Returns `E_CANCELED` if the watch was closed or the node
    /// has stopped.
    pub fn next(&self, wait: Wait) -> Result<Option<GossipEvent>> {
        self.0.next(wait)
    }

    /// Async form of [`GossipWatch::next`], for any executor. It is cancel-safe: dropping the future loses no event.
    pub fn next_async(&self) -> impl Future<Output = Result<GossipEvent>> + Send {
        self.0.next_async()
    }

    /// Sets a readiness callback, which must not block. It is called immediately, whenever an event arrives after
    /// [`GossipWatch::try_next`] found none, and when the watch ends.
    pub fn on_ready(&self, f: impl Fn() + Send + Sync + 'static) {
        self.0.on_ready(f);
    }

    /// Closes the watch and wakes its reader.
    pub fn close(&self) {
        self.0.close();
    }

    /// Returns whether the watch is closed or the node has stopped.
    pub fn is_closed(&self) -> bool {
        self.0.is_closed()
    }
}

/// A backlog that receives the node's gossip events until this is dropped.
struct Observed {
    node: Weak<Shared>,
    observer: Arc<GossipObserver>,
}

impl Observed {
    fn new(node: &Arc<Shared>, mask: u32, ready: ReadyFn) -> Observed {
        let watches = &node.delivery.gossip_watches;
        let observer = watches.add(mask, ready);
        node.close_if_stopped(&observer.backlog.queue);
        // The driver's turns also pass the mask on, which covers a node that has not started yet.
        let _ = node.call(|live, _, now| live.engine.report_gossip(now, watches.mask()));
        Observed { node: Arc::downgrade(node), observer }
    }

    fn pop(&self) -> Option<GossipEvent> {
        self.observer.pop()
    }
}

impl Source for Observed {
    type Item = GossipEvent;

    fn queue(&self) -> &WatchQueue {
        &self.observer.backlog.queue
    }

    fn try_next(&self) -> Result<Option<GossipEvent>> {
        Ok(self.pop())
    }
}

impl Drop for Observed {
    fn drop(&mut self) {
        if let Some(node) = self.node.upgrade().filter(|node| !node.is_forked()) {
            node.delivery.gossip_watches.remove(&self.observer);
        }
    }
}
