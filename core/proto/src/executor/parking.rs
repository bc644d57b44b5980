//! Parking: a member keeps a collection whose last replica leaves, although its application has not opened it.
//!
//! A parked collection is a lingering session in memory whose hand-over has not begun. Other members see an ordinary
//! replica. It ends when the application opens the collection, when the member leaves and parks it elsewhere, or at
//! `park_time` or `park_bytes`.

use serde::{Deserialize, Serialize};

use super::collections::CollectionLock;
use super::opening::{self, Opening};
use super::{Host, Open, OpenAt, SessionLock, all, closing};
use crate::session::parked::{Descriptor, Parked};
use crate::session::{Home, Phase, Replicated, Session};
use bruit_base::message::Delivery;
use bruit_base::time::{Duration, Instant};
use bruit_data::crdt::messages::{self, PARK};
use bruit_data::crdt::replica::{Kind, Replica};
use bruit_data::replication::ack_messages;
use bruit_data::replication::enrollment::Mutant;
use bruit_data::replication::hand_over::Verdict;
use bruit_data::replication::parking::Parking;
use bruit_gossip::membership::metadata::COLLECTIONS_MAX;

/// How long an expired collection looks for another replica. Not derived.
const LAST_HAND_OVER: Duration = Duration::from_secs(5);

/// The size limit of a PARK request, which allows for the longest names.
const REQUEST_MAX: usize = 1024;

/// The body of PARK. A [backlog](bruit_data::replication::catch_up::CatchUp::announce) follows.
#[derive(Debug, Serialize, Deserialize)]
struct Request {
    collection: Descriptor,
    size: u64,
    /// The remaining parking time, if the collection was already parked.
    left: Option<Duration>,
}

pub fn is_request(delivery: &Delivery) -> bool {
    delivery.body.data().get(8) == Some(&PARK) && delivery.body.data().len() <= REQUEST_MAX
}

/// Opens the collection that a PARK names, if there is space. The caller serializes this with other openings, lists the
/// session and calls [`announce`]. The name in `opening` is ignored.
pub fn accept<H: Host>(host: &H, delivery: &Delivery, opening: Opening<'_>) -> Option<Session<Replica>> {
    let (Request { collection: Descriptor { kind, window, name }, size, left }, backlog) =
        ack_messages::split(delivery.body.data().get(9..)?).ok()??;
    let kind = Kind::of_number(kind)?;
    opening::check_name("collection", &name).ok().filter(|()| window.is_zero() || kind == Kind::Counter)?;
    let (id, space) = (opening::collection_id(kind, &name, window), host.peek(|engine| engine.parking_space())?);
    messages::collection(delivery.body.data()).filter(|&named| named == id)?;
    let listed = all(host);
    let closed = listed.iter().find(|open| open.id() == id);
    if size.max(1) > space as u64
        || listed.len() >= COLLECTIONS_MAX
        || closed.is_some_and(|same| !is_replaceable::<H>(same))
    {
        return None;
    }
    let term = opening.config.park_time;
    let load = || opening::load_collection(host, (kind, window), &Opening { name: &name, ..opening }, None).ok();
    let (mut session, _) = if closed.is_some() { host.hand_overs().begin_replacing(host, load) } else { load() }?;
    if host.peek(|engine| engine.is_stored(session.acks().replicas.store_key))? {
        let me = session.replica.settings().name.clone();
        session.replica.acks_mut().replicas.on_closed_store(me);
    }
    session.replica.peers.catch_up.inherit(backlog);
    session.replica.peers.first_source = Some(delivery.run);
    session.park(Parked::new(host.now().mono, left.unwrap_or(term), term, size as usize));
    host.peek(|engine| engine.resize_parked(0, size as usize));
    Some(session)
}

/// Whether it is a closed collection that is looking for a member to park it, and whose data a new local opening can
/// take over.
pub(super) fn is_replaceable<H: Host>(open: &OpenAt<H>) -> bool {
    let Open::Collection(collection) = open else { return false };
    collection.lock(|session| {
        let (acks, replica) = (session.acks(), &session.replica);
        let is_closed = session.phase() == Phase::Lingering && session.parked.is_none() && acks.parking.is_some();
        is_closed && !replica.has_unsent() && !replica.is_flushing() && !acks.is_suspended()
    })
}

/// Announces the accepted collections. Every replica processes each announcement, so batch many into one.
pub fn announce(host: &impl Host) {
    // A leave that began meanwhile may have missed these sessions, which then must not count as copies.
    if host.peek(|engine| engine.is_staying()) == Some(true) {
        // After an error the last replica asks another member.
        let _ = opening::announce_collections(host, None);
    }
    host.hand_overs().end_replacing(host);
}

/// Allows the next hand-over to park the collection. A stored collection that is only closed needs no parking, because
/// its data stays on this member.
pub(super) fn allow<H: Host>(host: &H, open: &OpenAt<H>, is_leaving: bool) {
    let Open::Collection(collection) = open else { return };
    collection.lock(|session| {
        session.replica.acks_mut().parking.iter_mut().for_each(|parking| parking.is_member_staying &= !is_leaving);
        let is_wanted = (is_leaving || session.home() == Home::Memory)
            && !session.acks().is_leaving()
            && session.acks().replicas.stores().is_none();
        if let Some(collection) = session.descriptor.clone().filter(|_| is_wanted && is_worth_keeping(&session.replica))
        {
            let left = session.parked.as_ref().map(|parked| parked.until.since(host.now().mono));
            let size = session.replica.bytes().max(1) as u64;
            let head = messages::start(session.replica.settings().id, PARK);
            let mut request = ack_messages::append(head, &Request { collection, size, left });
            let (peers, known) = (&session.replica.peers, session.replica.known().common());
            if !peers.acks.replicas.rules.lack(Mutant::ParksWithoutBacklog) {
                request = peers.catch_up.announce(request, &session.replica.settings().name, known);
            }
            let is_sole_keeper = left.is_some() && peers.live().next().is_none();
            let lacking = if is_sole_keeper { peers.catch_up.lacking(known) } else { Default::default() };
            session.replica.acks_mut().parking = Some(Parking::new(request, size, lacking, !is_leaving));
        }
    });
}

/// Parks a closed collection locally, if no other member has taken it and the other replicas, which relied on this
/// copy, have left. Returns whether it is parked.
pub(super) fn keep_here<H: Host>(host: &H, closed: &OpenAt<H>) -> bool {
    let Open::Collection(collection) = closed else { return false };
    let is_wanted = is_replaceable::<H>(closed)
        && collection.lock(|session| {
            let replicas = &session.acks().replicas;
            let have_others_left = replicas.has_met_others() && !replicas.has_seen_crash();
            session.acks().verdict() == Some(Verdict::LastReplica)
                && have_others_left
                && !replicas.rules.lack(Mutant::ParksOnlyElsewhere)
        });
    let park = || {
        let (space, term) = host.peek(|engine| (engine.parking_space(), engine.park_time()))?;
        let size = Some(collection.lock(|session| session.replica.bytes().max(1))).filter(|&size| size <= space)?;
        host.peek(|engine| engine.resize_parked(0, size));
        closed.step(host, |session, now, _| {
            session.replica.peers_mut().acks.cancel_hand_over();
            session.park(Parked::new(now.mono, term, term, size));
        });
        Some(())
    };
    if !is_wanted || host.hand_overs().begin_replacing(host, park).is_none() {
        return false;
    }
    host.on_parked(collection);
    host.hand_overs().end_replacing(host);
    true
}

/// Even an empty replica knows of deletions, which a member that returns with a stored copy must learn.
fn is_worth_keeping(replica: &Replica) -> bool {
    replica.has_lasting_values() || replica.acks().replicas.has_met_others() && replica.settings().window.is_zero()
}

/// Runs after the worker has visited a parked collection, and ends it at its limits.
pub(super) fn review<H: Host>(host: &H, collection: &H::Collection, now: Instant) {
    let found = collection.lock(|session| {
        let is_parked = session.is_parked();
        let parked = session.parked.as_mut().filter(|_| is_parked)?;
        let size = session.replica.bytes().max(if session.replica.is_complete() { 0 } else { parked.charged });
        Some((parked.until, core::mem::replace(&mut parked.charged, size), size))
    });
    let Some((until, before, size)) = found else { return };
    let fits = size == before || host.peek(|engine| engine.resize_parked(before, size)) != Some(false);
    if until <= now || !fits && size > before {
        closing::hand_over(host, &Open::Collection(collection.clone()), now + LAST_HAND_OVER);
        host.start_reaper();
    }
}

/// Moves the data of a parked or [replaceable](is_replaceable) session into a new replica, and ends that session.
pub(super) fn unpark<H: Host>(host: &H, parked: &H::Collection, replica: &mut Replica) {
    let mut old = parked.lock(|session| {
        // The copy is made outside the lock, which the network thread may want.
        let empty = Replica::new(session.replica.settings().clone(), 0);
        let old = core::mem::replace(&mut session.replica, empty);
        session.end();
        old
    });
    discharge(host, &**parked);
    replica.absorb(host.now(), &mut old);
    host.unlist(&Open::Collection(parked.clone()));
}

/// Frees an ended session's share of `park_bytes`.
pub(super) fn discharge(host: &impl Host, ended: &(impl SessionLock + ?Sized)) {
    if let Some(size) = ended.session(|session| Some(core::mem::take(&mut session.parked.as_mut()?.charged))) {
        host.peek(|engine| engine.resize_parked(size, 0));
    }
}
