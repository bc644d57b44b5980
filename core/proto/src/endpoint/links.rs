//! An endpoint's links: byte streams to other members, for packets that are too large for a datagram or must not be
//! lost. The application opens and closes the connections and moves their bytes. This file assigns packets to links by
//! the rules of [`bruit_base::link`].

use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};

use super::{Endpoint, Transmit, unmapped};
use crate::engine::{Inbound, Input};
use bruit_base::config::Config;
use bruit_base::id::RunId;
use bruit_base::link::{ANSWERS, LinkEnd, LinkLimits, STRANGERS_MAX, STRANGERS_OF_ONE, Stage};
use bruit_base::outbox::{Destination, Packet, Via};
use bruit_base::sorted::SortedMap;
use bruit_base::time::{Instant, Now};
use bruit_base::wire::encryption::{Handshake, Opened, Reject, network};
use bruit_base::wire::stream::write_record;

/// Written bytes are drained from a link's output buffer once this many accumulate, rather than after each write.
const WRITTEN_MAX: usize = 64 << 10;

/// Identifies a byte stream between the endpoint and a peer. IDs are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(u64);

struct Link {
    end: LinkEnd,
    /// Sealed records. The first `written` bytes have been written to the socket.
    output: Vec<u8>,
    written: usize,
}

pub(super) struct Links {
    limits: LinkLimits,
    all: SortedMap<LinkId, Link>,
    /// The number of links ever created, which is also the last ID.
    count: u64,
    /// Packets not yet assigned to a link.
    pub outgoing: Vec<Packet>,
    /// Unresponsive runs whose link must be closed.
    pub hang_up: Vec<RunId>,
    /// Runs that have lost a link, and whether it was their last. Not yet reported to the engine.
    pub severed: Vec<(RunId, bool)>,
}

impl Links {
    pub(super) fn new(config: &Config) -> Links {
        Links {
            limits: LinkLimits::of(config),
            all: SortedMap::new(),
            count: 0,
            outgoing: Vec::new(),
            hang_up: Vec::new(),
            severed: Vec::new(),
        }
    }

    /// The earliest timeout of any link.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.all.values().map(|link| link.end.deadline(&self.limits)).min()
    }

    fn end(&mut self, id: LinkId) -> Option<&mut LinkEnd> {
        self.all.get_mut(&id).map(|link| &mut link.end)
    }

    /// Returns the best link to a destination. The newest wins a tie.
    fn find(&self, now: Instant, to: &Destination) -> Option<LinkId> {
        let patience = self.limits.timeout / ANSWERS;
        let rank = |end: &LinkEnd| {
            let speaker = end.speaker();
            let is_of_run = to.run.is_some() && speaker == to.run;
            match end.stage {
                Stage::Open { run: Some(_) } if is_of_run => 3,
                _ if end.peer == to.addr && (speaker.is_none() || to.run.is_none() || is_of_run) => 2,
                Stage::Claimed { .. } if is_of_run && now.since(end.opened) < patience => 1,
                _ => 0,
            }
        };
        let ranks = self.all.iter().map(|(&id, link)| (rank(&link.end), id));
        ranks.filter(|&(rank, _)| rank > 0).max().map(|(_, id)| id)
    }

    /// Moves the packets queued on the run's unproven links to the link `to`.
    fn hand_over(&mut self, run: RunId, to: LinkId) {
        let claimed = |link: &&mut Link| matches!(link.end.stage, Stage::Claimed { run: by, .. } if by == run);
        let waiting: Vec<_> = self.all.values_mut().filter(claimed).map(|link| link.end.give_up_waiting()).collect();
        if let Some(end) = self.end(to) {
            waiting.into_iter().for_each(|packets| end.take_over(packets));
        }
    }

    /// Removes a link, and records the loss for the engine.
    fn remove(&mut self, id: LinkId) -> Option<LinkEnd> {
        let end = self.all.remove(&id)?.end;
        if let Some(run) = end.leads_to() {
            self.severed.push((run, !self.all.values().any(|link| link.end.run() == Some(run))));
        }
        Some(end)
    }

    /// Returns the link to evict if there are more than `most`, not counting unauthenticated ones. Prefers a link whose
    /// peer has not answered the challenge, then an idle one, then the least recently used.
    fn beyond(&self, most: usize) -> Option<LinkId> {
        let known = self.all.iter().filter(|(_, link)| !matches!(link.end.stage, Stage::Stranger { .. }));
        if known.clone().count() <= most {
            return None;
        }
        let order = |end: &LinkEnd| (!matches!(end.stage, Stage::Claimed { .. }), end.has_work(), end.last);
        known.min_by_key(|(_, link)| order(&link.end)).map(|(&id, _)| id)
    }

    /// The unauthenticated connection to evict in favour of a new one from this address.
    fn stranger_beyond(&self, from: IpAddr) -> Option<LinkId> {
        let strangers = self.all.iter().filter(|(_, link)| matches!(link.end.stage, Stage::Stranger { .. }));
        let strangers: Vec<(LinkId, IpAddr)> = strangers.map(|(&id, link)| (id, link.end.peer.ip())).collect();
        let mut neighbours = strangers.iter().filter(|(_, ip)| network(*ip) == network(from));
        let oldest = match neighbours.clone().count() {
            STRANGERS_OF_ONE.. => neighbours.next(),
            _ => strangers.first().filter(|_| strangers.len() >= STRANGERS_MAX),
        };
        oldest.map(|&(id, _)| id)
    }
}

impl Endpoint {
    /// Registers a connection that you accepted from this address. The endpoint closes it unless a member authenticates
    /// on it in time.
    pub fn handle_link_accepted(&mut self, now: Now, from: SocketAddr) -> LinkId {
        let from = unmapped(from);
        if let Some(oldest) = self.links.stranger_beyond(from.ip()) {
            self.close_link(oldest);
        }
        let until = now.mono + self.links.limits.timeout;
        let id = self.add_link(now.mono, from, Stage::Stranger { until });
        self.finish(now);
        id
    }

    /// Handles bytes received on a link, in chunks of any size. They are decrypted in place, which overwrites the
    /// buffer. Bytes for a link that the endpoint has closed are ignored.
    pub fn handle_link_data(&mut self, now: Now, link: LinkId, bytes: &mut [u8]) {
        let Some(end) = self.links.end(link) else { return };
        let (peer, challenge, speaker, is_proven) = (end.peer, end.challenge, end.speaker(), end.run().is_some());
        let mut reader = core::mem::take(&mut end.reader);
        let mut owner = speaker;
        let (mut is_foreign, mut is_valid, mut proves, mut owed) = (false, false, false, Handshake::default());
        let pushed = reader.push(bytes, |record| {
            let opened = self.envelope.open_record(&mut self.sessions, now.mono, (peer, challenge), record);
            let Opened { from: run, stranger, frames, reply, proves_link, keyring } = match opened {
                Ok(opened) => opened,
                Err(reject) => {
                    self.rejected[reject as usize] += 1;
                    // TCP self-connect: a socket that connects to an unused local port can be assigned that same port.
                    is_foreign |= reject == Reject::Loopback;
                    return false;
                }
            };
            is_foreign |= owner.is_some_and(|owner| owner != run);
            if is_foreign {
                return false;
            }
            // A packet without an addressed run may be a replay, so it does not authenticate the peer.
            if !stranger {
                owner = Some(run);
            }
            (is_valid, proves) = (true, proves | proves_link);
            owed = if reply.is_empty() { owed } else { reply };
            if let Some(keyring) = keyring {
                self.envelope.catch_up_keys(*keyring);
            }
            self.packet(now, Inbound { from: peer, run, stranger, via: Via::Stream, frames });
            !stranger
        });
        if let Some(end) = self.links.end(link) {
            end.reader = reader;
            if proves {
                end.challenge = self.envelope.link_challenge();
            }
            end.connected(now.mono);
            if is_valid {
                end.last = now.mono;
            }
            if !owed.is_empty() {
                end.owe(owed, owner);
            }
            match (owner, end.stage) {
                (Some(run), _) if proves && !is_proven => {
                    end.prove(run);
                    self.links.hand_over(run, link);
                }
                (Some(run), Stage::Stranger { until }) => end.stage = Stage::Claimed { run, until },
                _ => {}
            }
        }
        if pushed.is_err() || is_foreign {
            self.close_link(link);
        }
        self.evict_beyond(self.links.limits.links);
        self.finish(now);
    }

    /// Returns the bytes to write to the connection, which may be empty. Report how many you wrote with
    /// [`handle_link_written`](Endpoint::handle_link_written).
    pub fn link_output(&mut self, link: LinkId) -> &[u8] {
        let Some(Link { end, output, written }) = self.links.all.get_mut(&link) else { return &[] };
        if *written >= output.len().min(WRITTEN_MAX) {
            output.drain(..*written);
            output.shrink_to(WRITTEN_MAX);
            *written = 0;
        }
        end.seal_ahead(&self.envelope, |sealed| write_record(output, &sealed));
        &output[*written..]
    }

    /// Reports that you wrote the first `count` bytes of [`link_output`](Endpoint::link_output).
    ///
    /// # Panics
    ///
    /// If `count` exceeds the pending output.
    pub fn handle_link_written(&mut self, now: Now, link: LinkId, count: usize) {
        let Some(Link { end, output, written }) = self.links.all.get_mut(&link) else { return };
        assert!(count <= output.len() - *written, "{count} bytes of a link were written, which had fewer");
        *written += count;
        end.wrote(count);
        if count > 0 {
            end.connected(now.mono);
            end.last = now.mono;
        }
    }

    /// Reports that the connection closed or could not be established. Its unsent packets move to another link.
    pub fn handle_link_closed(&mut self, now: Now, link: LinkId) {
        self.links.remove(link);
        self.finish(now);
    }

    /// Reports that connecting failed with `ConnectionRefused`. This shows that the member's process is gone, so the
    /// cluster detects the failure sooner than by timeout.
    pub fn handle_link_refused(&mut self, now: Now, link: LinkId) {
        if let Some(end) = self.links.remove(link) {
            let (addr, via) = (end.peer, Via::Stream);
            self.turn(now, |engine, out| engine.handle(now, Input::Unreachable { addr, via }, out));
        }
        self.finish(now);
    }

    // --- opening and closing ---

    fn add_link(&mut self, now: Instant, peer: SocketAddr, stage: Stage) -> LinkId {
        let mut end = LinkEnd::new(peer, stage, now);
        end.challenge = self.envelope.link_challenge();
        self.links.count += 1;
        let id = LinkId(self.links.count);
        self.links.all.insert(id, Link { end, output: Vec::new(), written: 0 });
        id
    }

    fn close_link(&mut self, link: LinkId) {
        if self.links.remove(link).is_some() {
            self.transmits.queue.push_back(Transmit::Close { link });
        }
    }

    fn evict_beyond(&mut self, most: usize) {
        if let Some(id) = self.links.beyond(most) {
            self.close_link(id);
        }
    }

    pub(super) fn close_idle_links(&mut self, now: Instant) {
        let is_over = |link: &Link| link.end.deadline(&self.links.limits) <= now;
        let over: Vec<LinkId> = self.links.all.iter().filter(|(_, link)| is_over(link)).map(|(&id, _)| id).collect();
        over.into_iter().for_each(|id| self.close_link(id));
    }

    // --- packets ---

    /// Queues each packet on its link, and closes the links of unresponsive members.
    pub(super) fn queue_records(&mut self, now: Instant) {
        for packet in core::mem::take(&mut self.links.outgoing) {
            let id = self.links.find(now, &packet.to).unwrap_or_else(|| self.dial(now, &packet.to));
            let most = self.links.limits.queue;
            let is_taken = self.links.end(id).is_some_and(|end| end.enqueue(packet, most));
            self.transmits.dropped += u64::from(!is_taken);
        }
        for run in core::mem::take(&mut self.links.hang_up) {
            let leads_there = |link: &Link| link.end.leads_to() == Some(run);
            let link = self.links.all.iter().rev().find(|(_, link)| leads_there(link)).map(|(&id, _)| id);
            link.into_iter().for_each(|id| self.close_link(id));
        }
    }

    fn dial(&mut self, now: Instant, to: &Destination) -> LinkId {
        // An existing link to this address belongs to a previous run.
        let old = self.links.all.iter().find(|(_, link)| link.end.peer == to.addr).map(|(&id, _)| id);
        old.into_iter().for_each(|id| self.close_link(id));
        self.evict_beyond(self.links.limits.links.max(1) - 1);
        let until = now + self.links.limits.timeout;
        let link = self.add_link(now, to.addr, Stage::Connecting { until });
        self.transmits.queue.push_back(Transmit::Connect { link, to: to.addr });
        to.run.into_iter().for_each(|run| self.links.hand_over(run, link));
        link
    }
}
