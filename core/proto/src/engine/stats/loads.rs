//! The size and the limit of every bounded table, queue and list.
//!
//! This file only reports. Each limit is enforced where the memory is used, such as in `plumtree/window.rs` for
//! broadcasts. docs/reference/limits.md lists the limits, and what happens when one is reached.

use crate::engine::Engine;
use crate::engine::frames::PULLS_MAX;
use crate::engine::membership::gossip::RECENT_DEATHS_MAX;
use crate::engine::membership::leave::UNANSWERED_MAX;
use crate::engine::membership::partial_view::{ACQUAINTANCES_MAX, table_max};
use crate::engine::membership::suspicion_history::REMEMBERED_MAX;
use crate::engine::messaging::direct::receipts::AWAITED_MAX;
use bruit_base::message::WEIGHT;
use bruit_gossip::membership::admission::JOINERS_MAX;
use bruit_gossip::membership::forgotten::MARKS_MAX;
use bruit_gossip::membership::hyparview::{ASKED_MAX, NEIGHBOURS_MAX};
use bruit_gossip::membership::join::CALLS_MAX;
use bruit_gossip::membership::join_burst::CROWD_MAX;
use bruit_gossip::membership::name_conflict::CONFLICTS_MAX;
use bruit_gossip::membership::probe::{FLIGHTS_MAX, RELAYS_MAX};
use bruit_gossip::membership::reprobe::DOUBTS_MAX;
use bruit_gossip::membership::rumor::{Aspect, RUMORS_MAX};
use bruit_gossip::messaging::flow_control::TOPICS_MAX;
use bruit_gossip::messaging::query::receipt::RECEIPTS_MAX;
use bruit_gossip::plumtree::large::{INCOMPLETE_MAX, incomplete_bytes_max};
use bruit_gossip::plumtree::{HOT_MAX, WAITING_MAX};

/// The size and the limit of one table, queue or list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Load {
    pub name: &'static str,
    pub len: usize,
    /// `len` never exceeds this, whatever peers send.
    pub max: usize,
}

impl Engine {
    /// The loads of all state that peers can make grow.
    pub fn loads(&self) -> [Load; 45] {
        let [log, sessions, clients, requests] = self.agreement_loads();
        let (listed, live) = (self.members.listed(), self.members.live_len());
        let (flights, relays, robin) = self.detection.probe.load();
        let (calls, remembered) = self.joining.contacts.load();
        let (dissenters, dissenters_max) = self.dissemination.anti_entropy.load();
        let (neighbours, passive, questions) = self.broadcasts.overlay.load();
        let (origins, waiting, hot) = self.broadcasts.tree.load();
        // The latest broadcast is kept even if it is larger than the window.
        let window = self.config.broadcast_window + self.config.max_broadcast + 1024;
        let validating = self.config.validation_bytes + WEIGHT;
        let (incomplete, incomplete_bytes, ignored) = self.broadcasts.tree.incomplete();
        [
            ("members", listed, table_max(&self.config)),
            ("acquaintances", self.broadcasts.neighbourhood.acquaintances(), ACQUAINTANCES_MAX),
            ("suspicions", self.detection.suspicions.len(), live),
            ("remembered suspicions", self.detection.history.len(), REMEMBERED_MAX),
            ("doubts", self.detection.reprobes.len(), DOUBTS_MAX),
            ("stalls", self.detection.stalls.len(), listed),
            (
                "rumors",
                self.dissemination.rumors.len(),
                RUMORS_MAX.min(Aspect::ALL.len() * listed + self.departed.forgotten.len()),
            ),
            ("members removed from the list", self.departed.forgotten.len(), MARKS_MAX),
            ("probes", flights, FLIGHTS_MAX),
            ("relays", relays, RELAYS_MAX),
            ("members to probe", robin, self.config.max_members),
            ("members with another table", dissenters, dissenters_max),
            ("name conflicts", self.joining.name_conflicts.len(), CONFLICTS_MAX),
            ("joiners that wait for a verdict", self.joining.admission.len(), JOINERS_MAX),
            ("joiners of a crowd", self.dissemination.join_burst.load(), CROWD_MAX + 1),
            ("pulls of metadata", self.dissemination.pulls.len(), PULLS_MAX),
            ("calls", calls, CALLS_MAX),
            ("remembered addresses", remembered, self.config.max_remembered),
            ("lanes", self.messaging.lanes.len(), listed),
            ("requests", self.messaging.requests.len(), self.config.max_requests),
            ("queries", self.messaging.queries.len(), self.config.max_queries),
            ("receipts to send", self.messaging.queries.receipts.len(), RECEIPTS_MAX),
            ("requests to answer", self.leave.unanswered(), UNANSWERED_MAX),
            ("byte streams", self.messaging.streams.len(), self.config.max_streams),
            (
                "bytes of ended streams",
                self.messaging.streams.unread(),
                self.config.max_streams.saturating_mul(self.config.stream_window),
            ),
            ("topics counted separately", self.messaging.unread.topics(), TOPICS_MAX),
            ("awaited receipts", self.messaging.receipts.len(), AWAITED_MAX),
            ("recent deaths", self.dissemination.recent_deaths.len(), RECENT_DEATHS_MAX),
            ("neighbours", neighbours, self.config.active_view),
            ("passive view", passive, self.config.passive_view),
            ("questions to neighbours", questions, ASKED_MAX + NEIGHBOURS_MAX),
            // The extra origin is this node.
            ("origins", origins, self.config.max_origins + 1),
            ("broadcasts without a record", waiting, WAITING_MAX),
            ("broadcasts still told", hot, HOT_MAX),
            ("bytes of broadcasts", self.broadcasts.tree.window_bytes(), window),
            (
                "bytes of broadcasts from before the start",
                self.broadcasts.tree.earlier_bytes(),
                self.config.broadcast_window,
            ),
            ("bytes of broadcasts that wait for their turn", self.broadcasts.tree.held_bytes(), window + validating),
            ("bytes of broadcasts that wait for a verdict", self.broadcasts.tree.validating_bytes(), validating),
            ("incomplete broadcasts", incomplete, INCOMPLETE_MAX),
            ("bytes of incomplete broadcasts", incomplete_bytes, incomplete_bytes_max(&self.config)),
            ("ignored broadcasts", ignored, INCOMPLETE_MAX),
            log,
            sessions,
            clients,
            requests,
        ]
        .map(|(name, len, max)| Load { name, len, max })
    }
}
