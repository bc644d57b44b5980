//! The optional services of an engine.
//!
//! Packets, timers and a leave reach consensus and the caches only through [`Service`], and only
//! [`Engine::attach_services`] names them. A program that never calls it does not link their code. Its engine is a
//! *minimal member*: it forwards the broadcasts of replicas, and answers their questions about the member table, but it
//! keeps no data and does not vote.

use alloc::format;

use super::Engine;
use super::caches::CacheService;
use super::consensus::ConsensusService;
use super::frames::Sender;
use super::stores::StoresService;
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::{CollectionId, RunId};
use bruit_base::outbox::Outbox;
use bruit_base::time::Now;
use bruit_base::wire::cache::Packet;
use bruit_base::wire::frame::{Frame, MINIMAL};
use bruit_gossip::membership::table::Entry;

/// The feature's name for [`unsupported`].
pub const CONSENSUS: &str = "locks, elections, agreed keys or voters";

/// A network message for a service.
pub(super) enum Incoming<'a> {
    Consensus {
        by: &'a Sender,
        frame: Frame<'a>,
    },
    Cache {
        from: RunId,
        id: CollectionId,
        packet: Packet,
        rest: &'a [u8],
    },
    Catalog {
        from: RunId,
        body: &'a [u8],
    },
    /// That member is about to get an answer to its LIST.
    Newcomer {
        run: RunId,
    },
}

/// The calls from the engine to a service. The service's state is a field of the engine, which is empty until it is
/// used.
pub(super) trait Service: Sync {
    /// A service may take a message that is meant for it, and ignores the others.
    fn on_message(&self, engine: &mut Engine, now: Now, message: &mut Option<Incoming<'_>>, out: &mut Outbox);

    fn on_tick(&self, _: &mut Engine, _: Now, _: &mut Outbox) {}

    /// Called at the end of each turn, unless [`Engine::are_services_idle`]. The member table may have changed.
    fn on_turn(&self, engine: &mut Engine, now: Now, out: &mut Outbox);

    /// The process of that run has exited.
    fn on_exit(&self, _: &mut Engine, _: Now, _: RunId, _: &mut Outbox) {}

    /// Releases what the node holds for the application. With `is_working`, the application may still rely on it.
    fn on_leave(&self, _: &mut Engine, _: Now, _is_working: bool, _: &mut Outbox) {}

    /// The node stops serving.
    fn on_end(&self, _: &mut Engine, _: Now, _: &mut Outbox) {}
}

impl Engine {
    /// Turns the result of [`Engine::minimal`] into a full member. Call it before any other method.
    pub fn attach_services(&mut self, now: Now) {
        self.services = &[&ConsensusService, &CacheService, &StoresService];
        self.change_flags(|flags| flags & !MINIMAL);
        self.take_seat(now);
    }

    #[inline]
    pub(super) fn each_service(&mut self, mut call: impl FnMut(&dyn Service, &mut Engine)) {
        self.services.iter().for_each(|&service| call(service, self));
    }

    /// Most nodes use no service, and their turns skip the indirect calls.
    #[inline]
    pub(super) fn are_services_idle(&self) -> bool {
        self.agreement.is_unused()
            && self.members.rosters_version() | self.members.stores_version() == 0
            && self.caches.deadline.is_none()
            && !self.stores.is_active
    }

    pub(super) fn is_minimal(&self) -> bool {
        self.services.is_empty()
    }

    /// Whether the member with this name is a minimal one.
    pub fn is_minimal_member(&self, name: &str) -> bool {
        self.members.find_name(name).and_then(|peer| self.members.get(peer)).is_some_and(is_minimal)
    }

    pub(super) fn must_be_full(&self, feature: &str) -> Result<()> {
        if self.is_minimal() { Err(unsupported(feature)) } else { Ok(()) }
    }
}

pub(super) fn is_minimal(entry: &Entry) -> bool {
    entry.traits().flags & MINIMAL != 0
}

/// The error for a feature that a minimal member lacks.
pub fn unsupported(feature: &str) -> Error {
    let text = format!(
        "this node is a minimal member, which does not support {feature}: create it with bruit_node_new or Node::new instead"
    );
    Error::new(Code::Unsupported, text)
}
