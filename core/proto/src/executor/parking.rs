//! Parking: a member keeps a collection whose last replica leaves, although its application has not opened it.
//!
//! A parked collection is a lingering session in memory whose hand-over has not begun. Other members see an ordinary replica. It ends
//! when the application opens the collection, when the member leaves and parks it elsewhere, or at `park_time` or `park_bytes`.

use core::sync::atomic::Ordering::SeqCst;

use serde::{Deserialize, Serialize};

use super::collections::CollectionLock;
use super::opening::{self, Opening};
use super::{Host, Open, OpenAt, SessionLock, all, closing};
use crate::crdt::messages::{self, PARK};
use crate::crdt::replica::{Kind, Replica};
use crate::membership::metadata::COLLECTIONS_MAX;
use crate::message::Delivery;
use crate::replication::ack_messages;
use crate::replication::parking::Parking;
use crate::session::parked::{Descriptor, Parked};
use crate::session::{Home, Session};
use crate::time::{Duration, Instant};

/// How long an expired collection looks for another replica. Chosen.
const LAST_HAND_OVER: Duration = Duration::from_secs(5);

/// Well above a request with the longest name.
const REQUEST_MAX: usize = 1024;

/// The body of PARK.
#[derive(Debug, Serialize, Deserialize)]
struct Request {
    collection: Descriptor,
    size: u64,
    /// The time that is left, if the collection was parked before.
    left: Option<Duration>,
}

pub fn is_request(delivery: &Delivery) -> bool {
    delivery.body.data().get(8) == Some(&PARK) && delivery.body.data().len() <= REQUEST_MAX
}

/// Opens the collection that a PARK names, if there is room. The caller serializes this with other openings, and lists the session.
/// The name in `opening` is ignored.
pub fn accept(host: &impl Host, delivery: &Delivery, opening: Opening<'_>) -> Option<Session<Replica>> {
    let Request { collection: Descriptor { kind, window, name }, size, left } =
        ack_messages::read(delivery.body.data().get(9..)?).ok()??;
    let kind = [Kind::Map, Kind::Set, Kind::Counter, Kind::Text].into_iter().find(|&known| known as u32 == kind)?;
    opening::check_name("collection", &name).ok().filter(|()| window.is_zero() || kind == Kind::Counter)?;
    let (id, listed) = (opening::collection_id(kind, &name, window), all(host));
    let space = host.peek(|engine| engine.parking_space())?.saturating_sub(host.hand_overs().parked_bytes.load(SeqCst));
    if space == 0 || size > space as u64 || listed.len() >= COLLECTIONS_MAX || listed.iter().any(|open| open.id() == id)
    {
        return None;
    }
    let term = opening.config.park_time;
    let (mut session, _) =
        opening::open_collection(host, (kind, window), &Opening { name: &name, ..opening }, None).ok()?;
    session.park(Parked::new(host.now().mono, left.unwrap_or(term), term));
    charge(host, &mut session, size as usize);
    Some(session)
}

/// For a host with threads: a leave that began during [`accept`] has missed the session, which must not count as a copy.
pub fn on_listed<H: Host>(host: &H, parked: H::Collection) {
    if host.peek(|engine| engine.parking_space()) == Some(0) {
        closing::hand_over(host, &Open::Collection(parked), host.now().mono);
    }
}

/// Lets the hand-over that follows park the collection. A stored one that is merely closed stays on its member anyway.
pub(super) fn allow<H: Host>(host: &H, open: &OpenAt<H>, is_leaving: bool) {
    let Open::Collection(collection) = open else { return };
    collection.lock(|session| {
        let is_wanted = (is_leaving || session.home() == Home::Memory) && !session.acks().is_leaving();
        if let Some(collection) =
            session.descriptor.clone().filter(|_| is_wanted && session.replica.has_lasting_values())
        {
            let left = session.parked.as_ref().map(|parked| parked.until.since(host.now().mono));
            let size = session.replica.bytes() as u64;
            let head = messages::start(session.replica.settings().id, PARK);
            let request = ack_messages::append(head, &Request { collection, size, left });
            session.replica.acks_mut().parking = Some(Parking::new(request, size));
        }
    });
}

/// Runs after the worker has visited a parked collection, and ends it at its limits.
pub(super) fn review<H: Host>(host: &H, collection: &H::Collection, now: Instant) {
    let space = host.peek(|engine| engine.parking_space()).filter(|&space| space > 0).unwrap_or(usize::MAX);
    let is_over = collection.lock(|session| {
        let Some(&Parked { until, charged, .. }) = session.parked.as_ref().filter(|_| session.is_parked()) else {
            return false;
        };
        let size = session.replica.bytes().max(if session.replica.is_complete() { 0 } else { charged });
        charge(host, session, size) > space && size > charged || until <= now
    });
    if is_over {
        closing::hand_over(host, &Open::Collection(collection.clone()), now + LAST_HAND_OVER);
        host.start_reaper();
    }
}

/// Moves the parked data of the same collection into a new replica, and ends the parked session.
pub(super) fn unpark<H: Host>(host: &H, parked: &H::Collection, replica: &mut Replica) {
    let mut old = parked.lock(|session| {
        // The copy is made outside the lock, which the network thread may want.
        let empty = Replica::new(session.replica.settings().clone(), 0);
        let old = core::mem::replace(&mut session.replica, empty);
        charge(host, session, 0);
        session.end();
        old
    });
    replica.absorb(host.now(), &mut old);
    host.unlist(&Open::Collection(parked.clone()));
}

/// Sets a session's share of `park_bytes`, and returns the sum of all shares.
pub(super) fn charge<R: ?Sized>(host: &impl Host, session: &mut Session<R>, size: usize) -> usize {
    let Some(parked) = &mut session.parked else { return 0 };
    let change = size.wrapping_sub(core::mem::replace(&mut parked.charged, size));
    host.hand_overs().parked_bytes.fetch_add(change, SeqCst).wrapping_add(change)
}
