//! Encodes, decodes and validates the fields of each frame.

use alloc::vec::Vec;

use super::super::cursor::{Malformed, Read, Reader, Writer, cut};
use super::super::extensions;
use super::super::identity::{BINDING, PROOF_MAX, binding, binding_follows};
use super::super::query_terms;
use super::kind::*;
use super::list::{Beats, Contacts, Entries, Marks, Runs, Spans, StateEntry, SummaryEntry};
use super::{
    ACCUSERS_MAX, BUCKET_BITS_MAX, COOKIE_LEN, Contact, EXTENSION_MAX, Frame, Gossip, Graft, HELLO_LEN, Hold, Ihave,
    Item, ItemKind, Lane, REFUSED_TEXT_MAX, Record, STATE_ENTRIES_MAX, SUMMARY_MAX, Traits, Way,
};
use crate::id::{Epoch, Incarnation, NodeName, Version};
use crate::message::is_topic;

impl<'a> Frame<'a> {
    /// Appends the frame to `buf`.
    #[inline]
    pub fn write(&self, buf: &mut Vec<u8>) {
        let mut w = Writer(buf);
        w.byte(self.kind());
        w.prefixed(|w| self.write_body(w));
    }

    #[inline]
    fn write_body(&self, w: &mut Writer<'_>) {
        match *self {
            Frame::Hello { protocol, app, name, epoch } => {
                let start = w.0.len();
                [protocol.0, protocol.1, app.0, app.1].iter().for_each(|&v| w.varint(v.into()));
                w.text(name);
                w.varint(epoch.0);
                let len = (w.0.len() - start).max(HELLO_LEN);
                w.0.resize(start + len, 0);
            }
            Frame::Cookie { cookie, observed } => {
                w.0.extend_from_slice(&cookie);
                w.addr(observed);
            }
            Frame::Refused { reason, text } => {
                w.varint(reason.into());
                w.text(cut(text, REFUSED_TEXT_MAX));
            }
            Frame::Join { cookie, record, seeks } => {
                w.0.extend_from_slice(&cookie);
                record.write(w);
                w.varint(seeks.map_or(0, |n| 1 + u64::from(n)));
            }
            Frame::Welcome { known_epoch, live, fingerprint } => {
                w.varint(known_epoch.0);
                w.varint(live);
                w.0.extend_from_slice(&fingerprint.to_le_bytes());
            }
            Frame::Ping { seq, beat, fingerprint } | Frame::Ack { seq, beat, fingerprint } => {
                w.varint(seq);
                // These may be omitted only because they are last. A field added after them would make them mandatory.
                if beat != 0 || fingerprint != 0 {
                    w.varint(beat);
                }
                if fingerprint != 0 {
                    w.0.extend_from_slice(&fingerprint.to_le_bytes());
                }
            }
            Frame::PingReq { seq, target, addr } => {
                w.varint(seq);
                w.run(target);
                w.addr(addr);
            }
            Frame::Nack { seq } => w.varint(seq),
            Frame::Heartbeats { idle, fingerprint, beats } => {
                w.varint(idle);
                w.0.extend_from_slice(&fingerprint.to_le_bytes());
                w.bytes(beats.0);
            }
            Frame::Record(record) => record.write(w),
            Frame::Alive { run, incarnation } => {
                w.run(run);
                w.varint(incarnation.0);
            }
            Frame::Suspect { run, incarnation, accusers } => {
                w.run(run);
                w.varint(incarnation.0);
                w.bytes(accusers.0);
            }
            Frame::Dead { run, incarnation, age: secs } | Frame::Forget { run, incarnation, left: secs } => {
                w.run(run);
                w.varint(incarnation.0);
                w.varint(secs);
            }
            Frame::Left { run, incarnation, age, signature } => {
                w.run(run);
                w.varint(incarnation.0);
                w.varint(age);
                // As with the fingerprint of PING.
                if !signature.is_empty() {
                    w.bytes(signature);
                }
            }
            Frame::Stalled { run, left } => {
                w.run(run);
                w.varint(left);
            }
            Frame::State { run, base, to, reset, entries } => {
                w.run(run);
                w.varint(base.0);
                w.varint(to.0);
                w.byte(reset.into());
                w.bytes(entries.0);
            }
            Frame::StateNews { run, version } | Frame::StatePull { run, have: version } => {
                w.run(run);
                w.varint(version.0);
            }
            Frame::Digest { sums } => w.bytes(sums),
            Frame::Summary { bits, bucket, entries } => {
                w.varint(bits.into());
                w.varint(bucket.into());
                w.bytes(entries.0);
            }
            Frame::Want { runs } => w.bytes(runs.0),
            Frame::TablePull { cursor } | Frame::TableNext { cursor } => w.varint(cursor.into()),
            Frame::Message { topic, data } => {
                w.text(topic);
                w.bytes(data);
            }
            Frame::Item(item) => item.write(w),
            Frame::ItemAck { lane, series, upto, room } => {
                w.byte(lane.flags());
                [series, upto, room].into_iter().for_each(|v| w.varint(v));
            }
            Frame::Topic { hold, topic } => {
                w.byte(hold as u8);
                w.text(topic);
            }
            Frame::OverlayJoin => {}
            Frame::Disconnect { instead } => {
                w.byte(instead.is_some().into());
                instead.iter().for_each(|node| node.write(w));
            }
            Frame::ForwardJoin { ttl, node } => {
                w.varint(ttl.into());
                node.write(w);
            }
            Frame::Neighbor { urgent: yes, record } | Frame::NeighborReply { accepted: yes, record } => {
                w.byte(flags(yes, record.is_some()));
                record.iter().for_each(|record| record.write(w));
            }
            Frame::Shuffle { ttl, node, contacts } => {
                w.varint(ttl.into());
                node.write(w);
                w.bytes(contacts.0);
            }
            Frame::ShuffleReply { contacts } => w.bytes(contacts.0),
            Frame::Gossip(gossip) => gossip.write(w),
            Frame::Ihave(Ihave { origin, first, last, hops, own }) => {
                w.run(origin);
                w.varint(first);
                w.varint(last);
                w.varint(hops.into());
                w.byte(own.into());
            }
            Frame::Graft(Graft { origin, grow, own, here, spans }) => {
                w.run(origin);
                w.byte(flags(grow, own));
                w.varint(here);
                w.bytes(spans.0);
            }
            Frame::Prune { origin, own } => {
                w.run(origin);
                w.byte(own.into());
            }
            Frame::Idontwant { origin, seq } => {
                w.run(origin);
                w.varint(seq);
            }
            Frame::Vector { ask, neighbour, marks } => {
                w.byte(flags(ask, neighbour));
                w.bytes(marks.0);
            }
            Frame::Packed { len, block } => {
                w.varint(len);
                w.bytes(block);
            }
            Frame::Relay { to, packet } => {
                w.run(to);
                w.bytes(packet);
            }
            Frame::Relayed { packet } => w.bytes(packet),
            Frame::Kept { body }
            | Frame::Raft { body }
            | Frame::Agree { body }
            | Frame::Agreed { body }
            | Frame::Part { body }
            | Frame::Revoked { body }
            | Frame::Tool { body } => w.bytes(body),
            Frame::Gone { origin, upto, before, age } => {
                w.run(origin);
                w.varint(upto);
                w.byte(before.into());
                w.varint(age);
            }
        }
    }

    #[inline]
    fn read_body(kind: u8, r: &mut Reader<'a>) -> Read<Option<Frame<'a>>> {
        Ok(Some(match kind {
            // Reject an unpadded HELLO, because the reply could amplify it.
            HELLO if r.len() < HELLO_LEN => return Err(Malformed),
            HELLO => {
                let (protocol, app) = ((r.short()?, r.short()?), (r.short()?, r.short()?));
                let hello = Frame::Hello { protocol, app, name: name(r)?, epoch: Epoch(r.counter()?) };
                // The padding.
                r.take(r.len())?;
                hello
            }
            COOKIE => Frame::Cookie { cookie: cookie(r)?, observed: r.addr()? },
            REFUSED => Frame::Refused { reason: r.short()?, text: r.text()? },
            JOIN => {
                let (cookie, record) = (cookie(r)?, Record::read(r)?);
                Frame::Join { cookie, record, seeks: r.short()?.checked_sub(1) }
            }
            WELCOME => Frame::Welcome { known_epoch: Epoch(r.counter()?), live: r.varint()?, fingerprint: fixed(r)? },
            PING => Frame::Ping { seq: r.varint()?, beat: r.counter()?, fingerprint: fixed(r)? },
            ACK => Frame::Ack { seq: r.varint()?, beat: r.counter()?, fingerprint: fixed(r)? },
            PING_REQ => Frame::PingReq { seq: r.varint()?, target: r.run()?, addr: r.addr()? },
            NACK => Frame::Nack { seq: r.varint()? },
            HEARTBEATS => Frame::Heartbeats { idle: r.counter()?, fingerprint: fixed(r)?, beats: Beats::read(r)? },
            RECORD => Frame::Record(Record::read(r)?),
            ALIVE => Frame::Alive { run: r.run()?, incarnation: Incarnation(r.counter()?) },
            SUSPECT => Frame::Suspect {
                run: r.run()?,
                incarnation: Incarnation(r.counter()?),
                accusers: Runs::read(r, ACCUSERS_MAX)?,
            },
            DEAD => Frame::Dead { run: r.run()?, incarnation: Incarnation(r.counter()?), age: r.counter()? },
            LEFT => Frame::Left {
                run: r.run()?,
                incarnation: Incarnation(r.counter()?),
                age: r.counter()?,
                signature: r.bytes()?,
            },
            STALLED => Frame::Stalled { run: r.run()?, left: r.counter()? },
            FORGET => Frame::Forget { run: r.run()?, incarnation: Incarnation(r.counter()?), left: r.counter()? },
            STATE => Frame::State {
                run: r.run()?,
                base: Version(r.counter()?),
                to: Version(r.counter()?),
                reset: r.byte()? != 0,
                entries: Entries::read::<StateEntry<'_>>(r, STATE_ENTRIES_MAX)?,
            },
            STATE_NEWS => Frame::StateNews { run: r.run()?, version: Version(r.counter()?) },
            STATE_PULL => Frame::StatePull { run: r.run()?, have: Version(r.counter()?) },
            DIGEST => {
                let sums = r.bytes()?;
                let buckets = sums.len() / 4;
                if sums.len() % 4 != 0 || !buckets.is_power_of_two() || buckets > 1 << BUCKET_BITS_MAX {
                    return Err(Malformed);
                }
                Frame::Digest { sums }
            }
            SUMMARY => {
                let (bits, bucket) = (r.short()?, r.short()?);
                if bits > BUCKET_BITS_MAX || bucket >> bits != 0 {
                    return Err(Malformed);
                }
                Frame::Summary { bits, bucket, entries: Entries::read::<SummaryEntry>(r, SUMMARY_MAX)? }
            }
            WANT => Frame::Want { runs: Runs::read(r, usize::MAX)? },
            TABLE_PULL => Frame::TablePull { cursor: r.short()? },
            TABLE_NEXT => Frame::TableNext { cursor: r.short()? },
            MESSAGE => Frame::Message { topic: topic(r)?, data: r.bytes()? },
            ITEM => Frame::Item(Item::read(r)?),
            ITEM_ACK => Frame::ItemAck {
                lane: Lane::of(r.byte()?),
                series: r.counter()?,
                upto: r.counter()?,
                room: r.varint()?,
            },
            TOPIC => {
                let hold = match r.byte()? {
                    0 => Hold::Free,
                    1 => Hold::Held,
                    3 => Hold::Stuck,
                    4 => Hold::StuckToo,
                    // Treat an unknown code from a later version as a query for the topic's state.
                    _ => Hold::Ask,
                };
                Frame::Topic { hold, topic: topic(r)? }
            }
            OVERLAY_JOIN => Frame::OverlayJoin,
            FORWARD_JOIN => Frame::ForwardJoin { ttl: r.short()?, node: Contact::read(r)? },
            NEIGHBOR => {
                let (urgent, record) = with_record(r)?;
                Frame::Neighbor { urgent, record }
            }
            NEIGHBOR_REPLY => {
                let (accepted, record) = with_record(r)?;
                Frame::NeighborReply { accepted, record }
            }
            DISCONNECT => {
                let (instead, _) = bits(r)?;
                Frame::Disconnect { instead: instead.then(|| Contact::read(r)).transpose()? }
            }
            SHUFFLE => Frame::Shuffle { ttl: r.short()?, node: Contact::read(r)?, contacts: Contacts::read(r)? },
            SHUFFLE_REPLY => Frame::ShuffleReply { contacts: Contacts::read(r)? },
            GOSSIP => Frame::Gossip(Gossip::read(r)?),
            IHAVE => {
                let (origin, first, last) = (r.run()?, r.counter()?, r.counter()?);
                if first > last {
                    return Err(Malformed);
                }
                Frame::Ihave(Ihave { origin, first, last, hops: r.short()?, own: bits(r)?.0 })
            }
            GRAFT => {
                let (origin, (grow, own)) = (r.run()?, bits(r)?);
                Frame::Graft(Graft { origin, grow, own, here: r.varint()?, spans: Spans::read(r)? })
            }
            PRUNE => Frame::Prune { origin: r.run()?, own: bits(r)?.0 },
            IDONTWANT => Frame::Idontwant { origin: r.run()?, seq: r.counter()? },
            VECTOR => {
                let (ask, neighbour) = bits(r)?;
                Frame::Vector { ask, neighbour, marks: Marks::read(r)? }
            }
            GONE => Frame::Gone { origin: r.run()?, upto: r.counter()?, before: bits(r)?.0, age: r.varint()? },
            KEPT => Frame::Kept { body: r.bytes()? },
            RAFT => Frame::Raft { body: r.bytes()? },
            AGREE => Frame::Agree { body: r.bytes()? },
            PART => Frame::Part { body: r.bytes()? },
            AGREED => Frame::Agreed { body: r.bytes()? },
            PACKED => Frame::Packed { len: r.varint()?, block: r.bytes()? },
            RELAY => Frame::Relay { to: r.run()?, packet: r.bytes()? },
            RELAYED => Frame::Relayed { packet: r.bytes()? },
            REVOKED => Frame::Revoked { body: r.bytes()? },
            TOOL => Frame::Tool { body: r.bytes()? },
            _ => return Ok(None),
        }))
    }
}

/// The frames of a packet. The whole packet is validated before the first frame is returned, so no packet is ever half
/// applied.
#[derive(Clone, Copy, Debug)]
pub struct Frames<'a> {
    rest: Reader<'a>,
    unknown: Unknown,
}

/// Counts of skipped data from later versions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Unknown {
    /// Frames of unknown kinds.
    pub frames: u32,
    /// Frames, or parts of frames, with unknown trailing fields.
    pub fields: u32,
}

impl<'a> Frames<'a> {
    pub fn parse(bytes: &'a [u8]) -> Read<Frames<'a>> {
        Parser::new(bytes).rest()
    }

    /// What was skipped in the whole packet.
    pub fn unknown(&self) -> Unknown {
        self.unknown
    }
}

/// Validates a packet and keeps its decoded frames, so that they need not be decoded twice. No frame may be acted on
/// until [`Parser::rest`] has validated the remainder.
#[derive(Debug)]
pub struct Parser<'a> {
    reader: Reader<'a>,
    unknown_frames: u32,
}

impl<'a> Parser<'a> {
    pub fn new(bytes: &'a [u8]) -> Parser<'a> {
        Parser { reader: Reader::new(bytes), unknown_frames: 0 }
    }

    /// Decodes as many frames as fit into `kept`, and returns them.
    #[inline]
    pub fn keep<'b>(&mut self, kept: &'b mut [Frame<'a>]) -> Read<&'b [Frame<'a>]> {
        let mut n = 0;
        while n < kept.len() && !self.reader.is_empty() {
            // By reference, because each move of a frame copies 176 bytes.
            match &read_frame(&mut self.reader) {
                Ok(Some(frame)) => {
                    kept[n] = *frame;
                    n += 1;
                }
                Ok(None) => self.unknown_frames += 1,
                Err(malformed) => return Err(*malformed),
            }
        }
        Ok(&kept[..n])
    }

    /// There are no further frames.
    pub fn is_done(&self) -> bool {
        self.reader.is_empty()
    }

    /// Validates the remaining frames, and returns them.
    #[inline]
    pub fn rest(mut self) -> Read<Frames<'a>> {
        let rest = Reader::new(self.reader.rest());
        while !self.reader.is_empty() {
            self.unknown_frames += u32::from(read_frame(&mut self.reader)?.is_none());
        }
        let unknown = Unknown { frames: self.unknown_frames, fields: self.reader.skipped() };
        Ok(Frames { rest, unknown })
    }
}

impl Frames<'_> {
    /// Cheaper than `next`, which moves a whole frame even to return `None`.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }
}

impl<'a> Iterator for Frames<'a> {
    type Item = Frame<'a>;

    fn next(&mut self) -> Option<Frame<'a>> {
        while !self.rest.is_empty() {
            if let Some(frame) = read_frame(&mut self.rest).expect("checked by parse") {
                return Some(frame);
            }
        }
        None
    }
}

/// Returns `None` for a skipped frame of an unknown kind.
#[inline]
fn read_frame<'a>(r: &mut Reader<'a>) -> Read<Option<Frame<'a>>> {
    let kind = r.byte()?;
    if r.is_empty() {
        return Err(Malformed);
    }
    r.part(|r| {
        let frame = Frame::read_body(kind, r)?;
        if frame.is_none() {
            r.take(r.len())?;
        }
        Ok(frame)
    })
}

impl<'a> Record<'a> {
    fn write(&self, w: &mut Writer<'_>) {
        w.prefixed(|w| {
            w.prefixed(|w| {
                w.text(self.name);
                w.run(self.run);
                w.varint(self.epoch.0);
                w.varint(self.incarnation.0);
                w.addr(self.addr);
                w.varint(self.protocol.into());
                w.varint(self.app_version.into());
                w.varint(self.version.0);
                self.traits.write(w);
            });
            w.varint(self.age);
            w.bytes(self.state.0);
            if !self.traits.proof.is_empty() {
                let (proof, binding) =
                    self.traits.proof.split_at(self.traits.proof.len() - binding(&self.traits).map_or(0, |_| BINDING));
                w.bytes(proof);
                w.0.extend_from_slice(binding);
            }
        });
    }

    fn read(r: &mut Reader<'a>) -> Read<Record<'a>> {
        r.part(|r| {
            let mut record = r.part(|r| {
                Ok(Record {
                    name: name(r)?,
                    run: r.run()?,
                    epoch: Epoch(r.counter()?),
                    incarnation: Incarnation(r.counter()?),
                    addr: r.addr()?,
                    protocol: r.short()?,
                    app_version: r.short()?,
                    version: Version(r.counter()?),
                    traits: Traits::read(r)?,
                    age: 0,
                    state: Entries(&[]),
                })
            })?;
            record.age = r.counter()?;
            record.state = Entries::read::<StateEntry<'_>>(r, STATE_ENTRIES_MAX)?;
            if !r.is_empty() {
                record.traits.proof = read_proof(r, record.traits.flags)?;
            }
            Ok(record)
        })
    }
}

#[inline(never)]
fn read_proof<'a>(r: &mut Reader<'a>, flags: u64) -> Read<&'a [u8]> {
    let len = r.short()? as usize;
    let (proof, rest) = r.rest().split_at_checked(len).filter(|_| len <= PROOF_MAX).ok_or(Malformed)?;
    r.take(if binding_follows(flags, proof, rest) { len + BINDING } else { len })
}

impl<'a> Traits<'a> {
    fn write(&self, w: &mut Writer<'_>) {
        if *self != (Traits { proof: self.proof, ..Traits::default() }) {
            w.varint(self.protocol_min.into());
            w.varint(self.flags);
            w.varint(self.max_message);
            w.0.extend_from_slice(self.extension);
        }
    }

    #[inline]
    fn read(r: &mut Reader<'a>) -> Read<Traits<'a>> {
        // Most members have default traits, which are omitted.
        if r.is_empty() {
            return Ok(Traits::default());
        }
        let (protocol_min, flags, max_message) = (r.short()?, r.varint()?, r.varint()?);
        let extension = r.take(r.len())?;
        if extension.len() > EXTENSION_MAX {
            return Err(Malformed);
        }
        extensions::check(extension)?;
        Ok(Traits { protocol_min, flags, max_message, extension, proof: &[] })
    }
}

impl<'a> Item<'a> {
    #[inline]
    fn write(&self, w: &mut Writer<'_>) {
        w.byte(self.lane.flags());
        [self.series, self.seq, self.behind, self.kind.0.into(), self.id, self.status.into(), self.rest, self.after]
            .into_iter()
            .for_each(|v| w.varint(v));
        w.text(self.topic);
        w.bytes(self.data);
    }

    #[inline]
    fn read(r: &mut Reader<'a>) -> Read<Item<'a>> {
        let lane = Lane::of(r.byte()?);
        let (series, seq, behind) = (r.counter()?, r.counter()?, r.varint()?);
        if behind > seq {
            return Err(Malformed);
        }
        Ok(Item {
            lane,
            series,
            seq,
            behind,
            kind: ItemKind(r.short()?),
            id: r.varint()?,
            status: r.short()?,
            rest: r.varint()?,
            after: r.counter()?,
            topic: topic(r)?,
            data: r.bytes()?,
        })
    }
}

/// Flags: in parts; byte streams; answers.
const BULK: u8 = 1;
const STREAM: u8 = 4;
const ANSWER: u8 = 8;
const LARGE_ANSWER: u8 = ANSWER | BULK;

impl Lane {
    fn of(flags: u8) -> Lane {
        match flags & (STREAM | ANSWER | BULK) {
            0 => Lane::Small,
            BULK => Lane::Bulk,
            ANSWER => Lane::Answer,
            LARGE_ANSWER => Lane::LargeAnswer,
            _ => Lane::Stream,
        }
    }

    fn flags(self) -> u8 {
        match self {
            Lane::Small => 0,
            Lane::Bulk => BULK,
            Lane::Answer => ANSWER,
            Lane::LargeAnswer => LARGE_ANSWER,
            Lane::Stream => STREAM,
        }
    }
}

impl<'a> Gossip<'a> {
    fn write(&self, w: &mut Writer<'_>) {
        let Way { repair, own, lot, ring } = self.way;
        w.prefixed(|w| {
            w.byte(flags(repair, own) | flags(lot, ring) << 2);
            w.varint(self.hops.into());
            w.varint(self.age);
        });
        w.run(self.origin);
        w.varint(self.seq);
        w.text(self.topic);
        w.bytes(self.data);
        w.varint(if self.after > 0 { self.seq - self.after } else { 0 });
        w.bytes(self.terms);
        let (name, epoch) = self.by.unwrap_or(("", Epoch(0)));
        w.text(name);
        if !name.is_empty() {
            w.varint(epoch.0);
        }
    }

    fn read(r: &mut Reader<'a>) -> Read<Gossip<'a>> {
        let (way, hops, age) = r.part(|r| {
            let flags = r.byte()?;
            let way = Way { repair: flags & 1 != 0, own: flags & 2 != 0, lot: flags & 4 != 0, ring: flags & 8 != 0 };
            Ok((way, r.short()?, r.varint()?))
        })?;
        let (origin, seq, topic, data) = (r.run()?, r.counter()?, topic(r)?, r.bytes()?);
        let after = match r.varint()? {
            0 => 0,
            back => seq.checked_sub(back).filter(|&after| after > 0).ok_or(Malformed)?,
        };
        let terms = query_terms::read_extensions(r)?;
        let by = match r.text()? {
            "" => None,
            name if NodeName::is_valid(name) => Some((name, Epoch(r.counter()?))),
            _ => return Err(Malformed),
        };
        Ok(Gossip { origin, seq, hops, age, way, topic, data, after, terms, by })
    }
}

impl Contact {
    pub(super) fn write(&self, w: &mut Writer<'_>) {
        w.prefixed(|w| {
            w.run(self.run);
            w.addr(self.addr);
        });
    }

    fn read(r: &mut Reader<'_>) -> Read<Contact> {
        r.part(Contact::read_fields)
    }

    pub(super) fn read_fields(r: &mut Reader<'_>) -> Read<Contact> {
        Ok(Contact { run: r.run()?, addr: r.addr()? })
    }
}

fn flags(first: bool, second: bool) -> u8 {
    u8::from(first) | u8::from(second) << 1
}

/// Two flags. If the body has ended, both are false.
fn bits(r: &mut Reader<'_>) -> Read<(bool, bool)> {
    let flags = if r.is_empty() { 0 } else { r.byte()? };
    Ok((flags & 1 != 0, flags & 2 != 0))
}

/// A boolean, and the sender's record if present.
fn with_record<'a>(r: &mut Reader<'a>) -> Read<(bool, Option<Record<'a>>)> {
    let (yes, has_record) = bits(r)?;
    Ok((yes, has_record.then(|| Record::read(r)).transpose()?))
}

fn name<'a>(r: &mut Reader<'a>) -> Read<&'a str> {
    let name = r.text()?;
    if NodeName::is_valid(name) { Ok(name) } else { Err(Malformed) }
}

fn topic<'a>(r: &mut Reader<'a>) -> Read<&'a str> {
    let topic = r.text()?;
    if is_topic(topic) { Ok(topic) } else { Err(Malformed) }
}

fn cookie(r: &mut Reader<'_>) -> Read<[u8; COOKIE_LEN]> {
    r.take(COOKIE_LEN)?.try_into().map_err(|_| Malformed)
}

fn fixed(r: &mut Reader<'_>) -> Read<u64> {
    if r.is_empty() {
        return Ok(0);
    }
    Ok(u64::from_le_bytes(r.take(8)?.try_into().map_err(|_| Malformed)?))
}
