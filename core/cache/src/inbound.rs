//! Handles the packets and messages of other members.

use super::link::Link;
use super::mutants::Mutant;
use super::owner::Request;
use super::ring::{Partition, Partitions};
use super::store::Entry;
use super::transfer::copy;
use super::{Cache, LEASE, Output};
use bruit_base::id::RunId;
use bruit_base::time::Instant;
use bruit_base::wire::cache::{Header, KEY_MAX, Message, Packet, Rank};

/// How far one member's send queue may exceed the size of the whole store. Not derived.
const UNACKED_MAX: u64 = 256 << 20;

impl Cache {
    pub fn on_packet(&mut self, now: Instant, from: RunId, packet: Packet, bytes: &[u8], out: &mut Output) {
        self.enter(now, out);
        match packet {
            Packet::Segment(header) => _ = self.on_segment(now, from, &header, bytes, out),
            Packet::Goodbye { opening } => self.on_goodbye(from, opening),
            Packet::Roster { nonce, openings } => self.on_roster(now, from, nonce, openings),
            Packet::Exited { runs } => self.on_exited(from, &runs),
            Packet::RollCall { .. } | Packet::Park { .. } => {}
        }
    }

    fn on_segment(&mut self, now: Instant, from: RunId, header: &Header, bytes: &[u8], out: &mut Output) -> Option<()> {
        let link = self.find_link(now, from, header)?;
        let unacked = link.sender.acked + 1;
        link.on_header(now, header).then_some(())?;
        let is_first = link.was_established.1.replace(header.was_established).is_none();
        // Both members have been serving independently, so any entry may be stale.
        let is_merge = is_first && link.was_established == (true, Some(true));
        let (echoed, released, messages) = (link.echoed, link.released(), link.receiver.receive(header.offset, bytes));
        self.lease_end = self.lease_end.max(echoed + LEASE);
        self.owner.answers.extend(released);
        if is_merge && !self.owner.rules.lack(Mutant::MergesEntries) {
            self.begin_merge(from);
        }
        if header.era > self.era {
            self.begin_era(header.era);
        }
        out.malformed += u64::from(messages.is_none());
        for message in messages? {
            self.install_ring();
            match message {
                // From now on the peer acknowledges, but drops, what it had fetched under its previous ring.
                Message::Propose { .. } => self.owner.forget_holder(from, unacked),
                Message::Survey { round, partition, .. } => self.before_survey(from, round, Partition::new(partition)),
                _ => {}
            }
            self.on_message(now, from, header, message, out);
            // Only a member that keeps sending requests without acknowledging anything reaches this limit.
            let sender = &self.links[&from].sender;
            if sender.end - sender.acked > self.owner.store.max_bytes as u64 + UNACKED_MAX {
                out.malformed += 1;
                self.unlink(from);
                break;
            }
        }
        Some(())
    }

    /// Returns the link for the header's remote end, or `None` if that end is stale.
    fn find_link(&mut self, now: Instant, from: RunId, header: &Header) -> Option<&mut Link> {
        if self.members.table.get(&from).is_none_or(|listing| listing.is_live) {
            self.link(now, from, header.link.opening);
        }
        let &Link { mine, theirs, opening, was_established, .. } = self.links.get(&from)?;
        if theirs.is_some_and(|known| known < header.link) {
            let is_established = if was_established.1.is_some() { self.is_established } else { was_established.0 };
            self.unlink(from);
            self.links.insert(from, Link::new(now, mine, opening, is_established));
        }
        let link = self.links.get_mut(&from)?;
        (*link.theirs.get_or_insert(header.link) == header.link).then_some(link)
    }

    fn on_message(&mut self, now: Instant, from: RunId, header: &Header, message: Message, out: &mut Output) {
        let (link, store) = (self.links.get_mut(&from).expect("no message ends a link"), &mut self.owner.store);
        link.owes_ack |=
            link.rank == Rank::Leaving || !matches!(message, Message::Request { .. } | Message::Reply { .. });
        match message {
            Message::Request { operation, .. } if operation.key.len() > KEY_MAX => out.malformed += 1,
            Message::Copy { key, .. } | Message::Changed { key } if key.len() > KEY_MAX => out.malformed += 1,
            Message::Request { id, operation } => {
                self.owner.on_request(now, self.era, Request { from, id, operation }, &mut self.links)
            }
            Message::Reply { id, result } => self.calls.on_reply(now, from, id, result),
            Message::Propose { round, ring, rank, value_max, details } => {
                let details = details.filter(|_| !self.owner.rules.lack(Mutant::OmitsDetails));
                let location = details.map(|details| details.location);
                self.is_ring_outdated |= link.rank != rank || link.location.is_some() && link.location != location;
                link.location = location;
                (link.proposal, link.rank, link.value_max) = (Some((round, ring)), rank, value_max as usize);
                self.on_details(from, header.era, details);
            }
            Message::Accept { round } => link.has_accepted |= round == self.round,
            Message::Survey { round, partition, fetch } => {
                for (key, entry) in store.entries(Partition::new(partition)).take_while(|_| fetch) {
                    link.sender.push(copy(self.era, Some(round), key, entry));
                }
                link.sender.push(Message::Holding { round, partition, count: store.count(Partition::new(partition)) });
                if fetch {
                    self.owner.note_holder(Partition::new(partition), from, link.sender.end);
                }
            }
            Message::Holding { round, partition, count } => {
                let transfer = self.owner.transfers.get_mut(&Partition::new(partition)).filter(|_| round == self.round);
                transfer.into_iter().for_each(|transfer| transfer.on_holding(from, count));
            }
            Message::Copy { era, round, .. } if era != self.era || round.is_some_and(|round| round != self.round) => {}
            Message::Copy { key, version, expires, value, round, .. } => {
                let expires = expires.map(|at| now.plus(at.saturating_sub(header.sent)));
                let partition = Partition::of(&key);
                store.insert(partition, key, Entry { value, version, expires });
                if round.is_none() {
                    // It comes from the owner, to its backup.
                    self.owner.note_holder(partition, from, 0);
                }
                self.is_established = true;
            }
            Message::Remove { key } => store.remove(Partition::of(&key), &key),
            Message::Discard { partition } => store.discard(Partition::new(partition)),
            Message::Changed { key } => self.on_changed(key),
            Message::Reported { partitions } => self.on_reported(from, Partitions(partitions)),
        }
    }
}
