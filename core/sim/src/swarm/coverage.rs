//! Coverage points: what the seeds must have met together. A run in which nothing happens tests nothing.
//!
//! A seed hits a point or does not. 400 seeds or more must hit every point, except those in [`EXEMPT`].

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::faults::Fault;
use crate::world::Letter;
use bruit_proto::engine::Counters;
use bruit_proto::id::RunId;
use bruit_proto::sorted::SortedMap;
use bruit_proto::view::{Event, EventKind, MemberState, changed};
use bruit_proto::wire::encryption::Reject;
use bruit_proto::wire::frame::{Frame, Frames, ItemKind, kind_name};

/// Something that can happen in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Point {
    Fault(Fault),
    Event(EventKind),
    /// By the kind of the frame.
    Frame(u8),
    /// By the number of the item's kind.
    Item(u32),
    /// A joiner was refused, for this reason.
    Refused(u32),
    /// The envelope rejected a packet, for this reason in `Reject::ALL`.
    Reject(usize),
    /// This counter in `Counters::ALL` is not zero.
    Counter(usize),
    Moment(Moment),
}

macro_rules! moments {
    ($($moment:ident = $name:literal;)*) => {
        /// Moments that no single event, frame or counter shows.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Moment { $($moment,)* }

        impl Moment {
            const ALL: &'static [Moment] = &[$(Moment::$moment),*];

            const fn name(self) -> &'static str {
                match self { $(Moment::$moment => $name,)* }
            }
        }
    };
}

moments! {
    SuspicionRefuted = "a suspicion was refuted";
    DeathRefuted = "a death was refuted";
    NewRun = "a name came back in a new run";
    NewAddress = "a name came back at a new address";
    ListedAgain = "a forgotten run was listed again";
    RelayedAck = "a relay forwarded an ACK";
    Buddy = "a ping informed a suspected member";
    MetaGone = "a key of metadata was deleted";
    LeaveAcknowledged = "a leave was acknowledged";
    LeaveUnnoticed = "a leave reached nobody";
    JoinAnswered = "an application's join was answered";
    JoinUnanswered = "an application's join was not answered";
    Overflowed = "a receive queue overflowed";
    HealedAll = "everything was healed";
    HealedCore = "only a core was healed";
    StreamComplete = "a byte stream was read to its end, and ended both ways";
    Locked = "a lock was held";
    Silenced = "a second node with a name fell silent, or was refused";
}

/// Points that no seed can hit, or very few seeds, and why.
pub const EXEMPT: &[(&str, &str)] = &[
    (
        "counter quorum_missing",
        "only calls that wait for voters end so, and the swarm's members make none; core/tests/sockets/agreed.rs has them",
    ),
    ("counter claims_abandoned", "core/sim/tests/quorum/one_holder.rs has a swarm of its own for the faults of locks"),
    ("counter ephemerals_lost", "as claims_abandoned"),
    ("counter exits_witnessed", "as claims_abandoned"),
    ("counter quorum_conflicts", "as claims_abandoned"),
    ("counter quorum_mismatches", "as claims_abandoned"),
    ("counter quorum_keys", "core/sim/tests/quorum/durable.rs has a swarm of its own for agreed keys"),
    ("counter quorum_bytes", "core/sim/tests/quorum/durable.rs has a swarm of its own for agreed keys"),
    ("counter quorum_recoveries", "core/sim/tests/quorum/durable.rs has a swarm of its own for agreed keys"),
    ("counter quorum_flushes", "core/sim/tests/quorum/durable.rs has a swarm of its own for agreed keys"),
    ("counter quorum_flush_failures", "core/sim/tests/quorum/durable.rs has a swarm of its own for agreed keys"),
    ("counter quorum_stores_rejected", "core/sim/tests/quorum/durable.rs has a swarm of its own for agreed keys"),
    ("counter cache_entries", "caches have a swarm of their own"),
    ("counter cache_bytes", "as cache_entries"),
    ("counter cache_hits", "as cache_entries"),
    ("counter cache_misses", "as cache_entries"),
    ("counter cache_evictions", "as cache_entries"),
    ("counter cache_resets", "as cache_entries"),
    ("counter cache_calls_canceled", "as cache_entries"),
    ("frame KEPT", "no listener here wants a history; core/sim/tests/engine/late_listeners.rs has some"),
    ("frame PART", "it needs large agreed values without TCP; core/sim/tests/quorum/degraded.rs has a swarm for that"),
    ("frame RELAY", "the driver wraps packets for relays; core/tests/sockets/unreachable_members.rs tests it"),
    ("frame RELAYED", "as RELAY"),
    ("frame REVOKED", "it needs an authority; python/tests/test_authority.py has its tests"),
    ("counter forgeries_refused", "it needs an authority; the data swarm has forgers"),
    ("counter frames_forbidden", "it needs an authority; python/tests/test_rights.py has its tests"),
    ("frame TOOL", "only command-line tools send it; cli/tests has its tests"),
    ("counter packets_relayed", "as RELAY"),
    ("counter packets_unrelayed", "as RELAY"),
    ("counter identities_refused", "no member of a swarm lies; core/sim/tests/engine/identities.rs tests it"),
    (
        "frame PACKED",
        "the runtime compresses packets, and the simulator has none; core/tests/sockets/packing.rs tests it",
    ),
    ("event OVERFLOW", "comes from the inbox of a real node"),
    ("event FATAL", "comes from the runtime"),
    ("refused 1", "there is only one protocol version"),
    ("reject session", "a run id is never 0, and one flipped bit does not make it 0"),
    ("counter state_refused", "no node can set more than the others accept"),
    (
        "counter state_declined",
        "so few nodes have too little metadata; core/sim/tests/engine/faulty.rs has a member that invents some",
    ),
    (
        "counter frames_unknown",
        "all nodes have one version; core/sim/tests/engine/versions.rs has members with a later one",
    ),
    ("counter fields_unknown", "as for frames_unknown"),
    ("counter outbox_dropped", "no turn sends that much in so small a cluster"),
    ("counter answers_cut", "one seed in 500: it takes a flood of requests, which core/tests/sockets/bounds.rs tests"),
    ("counter malformed", "no node writes such frames, and the envelope rejects damaged ones"),
    ("counter broadcasts_stale", "no packet is on its way for ten minutes"),
    (
        "counter broadcasts_unlisted",
        "one seed in 200: the record of a member arrives within five seconds, or the member is gone",
    ),
    ("counter broadcasts_refused", "max_origins is large, and no member has 256 gaps in one sequence"),
    ("counter origins_forgotten", "max_origins is large"),
    ("counter forgets_dropped", "no cluster here forgets more members at once than the table has room for"),
    ("counter joins_unjudged", "it takes 256 joiners that wait for a verdict"),
    ("counter broadcasts_waiting", "applications read at once here; core/tests/sockets/messages.rs has a slow reader"),
    ("counter broadcasts_overrun", "as for broadcasts_waiting"),
    ("counter queries_refused", "comes from the inbox of a real node"),
    (
        "counter relays_refused",
        "one seed in 150: the relay considers the sender dead; core/sim/tests/engine/queries.rs tests it",
    ),
    ("counter answers_refused", "no application answers with more than it would accept"),
    ("counter streams_broken", "no node leaves out data of a stream, or sends more than there is room for"),
    ("counter items_refused", "no node sends more than its receiver has room for"),
];

impl Point {
    pub fn name(self) -> String {
        match self {
            Point::Fault(fault) => format!("fault {}", fault.name()),
            Point::Event(kind) => format!("event {}", kind.name()),
            Point::Frame(kind) => format!("frame {}", kind_name(kind).unwrap_or("?")),
            Point::Item(kind) => format!("item {kind}"),
            Point::Refused(reason) => format!("refused {reason}"),
            Point::Reject(i) => format!("reject {}", Reject::ALL[i].name()),
            Point::Counter(i) => format!("counter {}", Counters::ALL[i].0),
            Point::Moment(moment) => moment.name().to_string(),
        }
    }

    pub fn all() -> Vec<Point> {
        let mut all: Vec<Point> = Fault::ALL.iter().map(|&fault| Point::Fault(fault)).collect();
        all.extend(EventKind::ALL.iter().map(|&kind| Point::Event(kind)));
        all.extend((0..=u8::MAX).filter(|&kind| kind_name(kind).is_some()).map(Point::Frame));
        all.extend((ItemKind::MESSAGE.0..=ItemKind::RELAY.0).map(Point::Item));
        all.extend(ItemKind::OF_STREAMS.map(|(kind, _)| Point::Item(kind.0)));
        all.extend((1..=5).map(Point::Refused));
        all.extend((0..Reject::ALL.len()).map(Point::Reject));
        all.extend((0..Counters::ALL.len()).map(Point::Counter));
        all.extend(Moment::ALL.iter().map(|&moment| Point::Moment(moment)));
        all
    }
}

/// How many seeds have hit each point.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage(SortedMap<Point, u64>);

impl Coverage {
    pub fn hit(&mut self, point: Point) {
        self.0.insert(point, 1);
    }

    /// Adds the points of other seeds.
    pub fn add(&mut self, other: &Coverage) {
        for (point, n) in &other.0 {
            *self.0.entry(*point).or_default() += n;
        }
    }

    /// Every point with the number of seeds that hit it, and why it is exempt, if it is.
    pub fn table(&self) -> Vec<(String, u64, Option<&'static str>)> {
        let row = |point: Point| {
            let name = point.name();
            let exempt = EXEMPT.iter().find(|(exempt, _)| *exempt == name).map(|(_, why)| *why);
            (name, self.0.get(&point).copied().unwrap_or(0), exempt)
        };
        Point::all().into_iter().map(row).collect()
    }

    /// Points that no seed hit, and that are not exempt.
    pub fn missed(&self) -> Vec<String> {
        self.table().into_iter().filter(|(_, n, exempt)| *n == 0 && exempt.is_none()).map(|(name, ..)| name).collect()
    }

    /// To be called for each packet that leaves a node.
    pub(super) fn on_packet(&mut self, letter: &Letter) {
        let to = letter.to;
        for frame in Frames::parse(&letter.frames).expect("we wrote it") {
            self.hit(Point::Frame(frame.kind()));
            let about_receiver = |run: RunId| to.run == Some(run);
            match frame {
                Frame::Item(item) => self.hit(Point::Item(item.kind.0)),
                Frame::Refused { reason, .. } => self.hit(Point::Refused(reason)),
                Frame::Suspect { run, .. } if about_receiver(run) => self.hit(Point::Moment(Moment::Buddy)),
                // Only the ACK of a relay has the target's beat and no fingerprint.
                Frame::Ack { beat: 1.., fingerprint: 0, .. } => self.hit(Point::Moment(Moment::RelayedAck)),
                _ => {}
            }
        }
    }

    /// To be called for each event of a node. `forgotten`: runs that it has forgotten.
    pub(super) fn on_event(&mut self, event: &Event, forgotten: &[RunId]) {
        self.hit(Point::Event(event.kind));
        let mut moment = |moment| self.hit(Point::Moment(moment));
        let before = event.before.as_ref().map(|m| m.state);
        let run = event.member.as_ref().map(|m| m.run);
        match event.kind {
            EventKind::Alive if event.changed & changed::EPOCH != 0 => {
                moment(Moment::NewRun);
                if event.changed & changed::ADDRESS != 0 {
                    moment(Moment::NewAddress);
                }
            }
            EventKind::Alive if before == Some(MemberState::Suspect) => moment(Moment::SuspicionRefuted),
            EventKind::Alive if before == Some(MemberState::Dead) => moment(Moment::DeathRefuted),
            EventKind::Join if run.is_some_and(|run| forgotten.contains(&run)) => moment(Moment::ListedAgain),
            EventKind::LeaveDone if event.status == 0 => moment(Moment::LeaveAcknowledged),
            EventKind::LeaveDone => moment(Moment::LeaveUnnoticed),
            EventKind::Joined if event.count > 0 => moment(Moment::JoinAnswered),
            EventKind::Joined => moment(Moment::JoinUnanswered),
            EventKind::Update => {
                let (before, after) = (event.before.as_ref(), event.member.as_ref());
                if before.zip(after).is_some_and(|(b, a)| b.meta.keys().any(|key| !a.meta.contains_key(key))) {
                    moment(Moment::MetaGone);
                }
            }
            _ => {}
        }
    }

    pub(super) fn on_counters(&mut self, counters: Counters) {
        for (i, (_, _, value)) in Counters::ALL.iter().enumerate() {
            if value(&counters) > 0 {
                self.hit(Point::Counter(i));
            }
        }
    }
}
