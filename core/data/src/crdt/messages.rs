//! The messages between the replicas of a collection.
//!
//! Each message starts with its collection's id, which is derived from the name and kind, and its message number.
//!
//! | number | message | way | what it says |
//! |---:|---|---|---|
//! | 1 | DELTA | broadcast | one writer's latest writes, without a hole, and which values they replace |
//! | 2 | COMPARE | to one replica | fingerprints of what the sender knows and has |
//! | 3 | PULL | to one replica | asks for entries after a key, and gives fingerprints of those it has |
//! | 4 | PAGE | answers PULL | which ranges are the same, the entries of the others, and the sender's vector |
//! | 5 | ASK | to one replica | asks to be told when the replica has the sender's writes up to a number |
//! | 6 | HAVE | answers ASK | up to which number the replica has them |
//! | 32 | LIST | to any member | asks which replicas its member table lists |
//! | 33 | LISTED | answers LIST | those replicas, dead ones included |
//! | 34 | SUCCESSION | to one replica | claims, grants or deposits a writer id (`writer_ids`) |
//! | 35 | FRAGMENT | answers PULL | a piece of a large PAGE, or the request for the next piece |
//! | 36 | PARK | to any member | asks it to open the collection, because its last replica is leaving (`parking`) |
//! | 38 | TOMBSTONES | precedes a PAGE | deleted values that its vector does not cover (`orphans`) |
//! | 39 | HOLDER | to a new member | a departed member, and the stored copies that only it has |
//! | 40 | | | all packets of caches (`wire::cache`) |
//! | 41 | BUSY | answers a repeated PULL or FETCH | the requested page is still on its way |
//! | 43 | CANCEL | answers an unwanted page | the sender has stopped fetching from the receiver |
//!
//! ASK, HAVE and LISTED end with a part about the replica set (`ack_messages`). Event logs use COMPARE, ASK, HAVE, LIST
//! and LISTED as well, and have further messages of their own (`log::messages`).
//!
//! Members that have not opened the collection relay its broadcasts and ignore the rest. Unknown message numbers are
//! ignored, and fields that a later release appends to a part are skipped.

use alloc::vec::Vec;

use super::anti_entropy::Fragment;
use super::clock::Stamp;
use super::entries::Owner;
use super::proofs::{PackedProof, Packer};
use super::tenure::Tenure;
use super::writer_ids::Notice;
use crate::replication::ack_messages;
use crate::replication::messages::{ASK, AckMessage, COMPARE, HAVE, LIST, LISTED, fixed};
pub use crate::replication::messages::{
    CollectionId, Compare, Outline, Wants, ask, compare, have, list_replicas, listed,
};
pub use crate::replication::messages::{list, read_dot, read_writer, start, write_dot, write_writer};
use crate::replication::version_vector::{Dot, VersionVector, Writer};
use bruit_base::sorted::{SortedMap, sort};
use bruit_base::time::Duration;
use bruit_base::wire::cursor::{Malformed, Read, Reader, Writer as Bytes};

/// The maximum key size, in bytes.
pub const KEY_MAX: usize = 4 << 10;

/// The maximum value size, in bytes. All replicas have the same limit, or they would never converge.
pub const VALUE_MAX: usize = 256 << 10;

pub const DELTA: u8 = 1;
pub const PULL: u8 = 3;
const PAGE: u8 = 4;
const SUCCESSION: u8 = 34;
const FRAGMENT: u8 = 35;
pub const PARK: u8 = 36;
const TOMBSTONES: u8 = 38;
pub const HOLDER: u8 = 39;
pub const BUSY: u8 = 41;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message<'a> {
    Delta(Delta<'a>),
    Compare(Compare),
    Pull(Pull<'a>),
    Page(Page<'a>),
    /// ASK, HAVE and LISTED carry a trailing part from [`ack_messages`](crate::replication::ack_messages).
    Ask(Dot, &'a [u8]),
    Have(Dot, &'a [u8]),
    Listed(&'a [u8]),
    Succession(Notice),
    Fragment(Fragment),
    Tombstones(Vec<(Vec<u8>, Vec<Dot>)>),
    Busy,
}

/// One writer's writes from `first` to `last`. Omitted sequence numbers belong to writes that have since been replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delta<'a> {
    pub writer: Writer,
    pub first: u64,
    pub last: u64,
    pub writes: Vec<Write<'a>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write<'a> {
    pub seq: u64,
    pub key: &'a [u8],
    /// The values that its writer had seen at this key.
    pub replaced: Vec<Dot>,
    /// `None` for a deletion, or if this value has since been replaced.
    pub stored: Option<Stored<'a>>,
    pub proof: PackedProof<'a>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stored<'a> {
    pub stamp: Stamp,
    /// The remaining TTL. An absolute time would depend on synchronized clocks.
    pub left: Option<Duration>,
    pub value: Raw<'a>,
    /// An earlier release skips this, and treats an ephemeral value as a plain one.
    pub owner: Option<Owner>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Raw<'a> {
    Bytes(&'a [u8]),
    Number(i64),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pull<'a> {
    pub number: u64,
    pub after: Option<&'a [u8]>,
    pub wants_whole: bool,
    /// False for an earlier release.
    pub takes_fragments: bool,
    /// The PULL is part of an exchange, which must include the writes that the receiver holds back.
    pub is_awaited: bool,
    /// Requests a page that is larger by this many times the usual size, up to 7. `pages` takes precedence.
    pub extra_pages: u8,
    /// Each range's last key (`None` if unbounded) and fingerprint. An empty list requests all entries.
    pub ranges: Vec<(Option<&'a [u8]>, u64)>,
    /// How many consecutive pages may answer it. 0 from an earlier release, which reads no [`Sequel`].
    pub pages: u64,
    /// A page may list the values that this vector covers by their dots alone.
    pub known: VersionVector,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page<'a> {
    /// The PULL's request number.
    pub number: u64,
    /// The page is complete up to this key, or to the end if `None`.
    pub upto: Option<&'a [u8]>,
    pub known: Outline,
    /// The indexes of the requested ranges whose fingerprints match.
    pub same: Vec<u64>,
    /// In key order.
    pub values: Vec<(&'a [u8], Dot, Stored<'a>)>,
    /// One for each value.
    pub proofs: Vec<PackedProof<'a>>,
    /// The names of the members that wrote them.
    pub names: Vec<(Tenure, &'a str)>,
    /// Its sender is not complete yet: see [`newcomers`](crate::replication::newcomers).
    pub is_of_newcomer: bool,
    /// What its sender still lacks, with its first and last page: see [`catch_up`](crate::replication::catch_up).
    pub backlog: &'a [u8],
    pub sequel: Option<Sequel<'a>>,
}

/// The part of a page that only a requester of several [pages](Pull::pages) gets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sequel<'a> {
    /// The page starts after this key.
    pub after: Option<&'a [u8]>,
    /// The page with the next number follows without a request.
    pub goes_on: bool,
    /// The omitted values, which the requester's vector covers, in ascending order.
    pub kept: Vec<Dot>,
}

impl<'a> Sequel<'a> {
    /// Each writer's sequence numbers are written as differences, which mostly take one byte.
    fn write(&self, w: &mut Bytes<'_>) {
        write_bound(w, self.after);
        w.byte(self.goes_on.into());
        for dots in self.kept.chunk_by(|a, b| a.writer == b.writer) {
            write_writer(w, dots[0].writer);
            w.varint(dots.len() as u64);
            let mut last = 0;
            dots.iter().for_each(|dot| w.varint(dot.seq - core::mem::replace(&mut last, dot.seq)));
        }
    }

    fn read(r: &mut Reader<'a>) -> Read<Sequel<'a>> {
        let (after, goes_on, mut kept) = (bound(r)?, r.byte()? & 1 != 0, Vec::new());
        while !r.is_empty() {
            let (writer, mut seq) = (read_writer(r)?, 0u64);
            for _ in 0..r.varint()? {
                seq = seq.checked_add(r.varint()?).ok_or(Malformed)?;
                kept.push(Dot { writer, seq });
            }
        }
        if kept.is_sorted() { Ok(Sequel { after, goes_on, kept }) } else { Err(Malformed) }
    }
}

/// Zigzag encoding, which gives small numbers of either sign short varints.
fn zigzag(number: i64) -> u64 {
    ((number << 1) ^ (number >> 63)) as u64
}

fn unzigzag(number: u64) -> i64 {
    (number >> 1) as i64 ^ -((number & 1) as i64)
}

fn key<'a>(r: &mut Reader<'a>) -> Read<&'a [u8]> {
    r.bytes().and_then(|key| if key.len() <= KEY_MAX { Ok(key) } else { Err(Malformed) })
}

/// A key, or the end of all keys.
fn bound<'a>(r: &mut Reader<'a>) -> Read<Option<&'a [u8]>> {
    if r.byte()? == 0 { Ok(None) } else { key(r).map(Some) }
}

fn write_bound(w: &mut Bytes<'_>, bound: Option<&[u8]>) {
    w.byte(bound.is_some().into());
    bound.into_iter().for_each(|key| w.bytes(key));
}

impl<'a> Stored<'a> {
    const IS_NUMBER: u8 = 1;
    const EXPIRES: u8 = 2;
    const IS_EPHEMERAL: u8 = 4;

    pub(super) fn write(&self, w: &mut Bytes<'_>) {
        let is_number = matches!(self.value, Raw::Number(_));
        let lifetime =
            u8::from(self.left.is_some()) * Self::EXPIRES + u8::from(self.owner.is_some()) * Self::IS_EPHEMERAL;
        w.byte(u8::from(is_number) * Self::IS_NUMBER + lifetime);
        w.varint(self.stamp.0);
        self.left.into_iter().for_each(|left| w.varint(u64::try_from(left.as_millis()).unwrap_or(u64::MAX)));
        match self.value {
            Raw::Bytes(bytes) => w.bytes(bytes),
            Raw::Number(number) => w.varint(zigzag(number)),
        }
        self.owner.into_iter().for_each(|owner| w.varint(owner.get()));
    }

    fn read(r: &mut Reader<'a>) -> Read<Stored<'a>> {
        let (flags, stamp) = (r.byte()?, Stamp(r.counter()?));
        let left = if flags & Self::EXPIRES == 0 { None } else { Some(Duration::from_millis(r.varint()?)) };
        let value = match flags & Self::IS_NUMBER {
            0 => Raw::Bytes(r.bytes()?),
            _ => Raw::Number(unzigzag(r.varint()?)),
        };
        let owner = if flags & Self::IS_EPHEMERAL == 0 { None } else { Some(Owner::new(r.varint()?)) };
        match value {
            Raw::Bytes(bytes) if bytes.len() > VALUE_MAX => Err(Malformed),
            _ => Ok(Stored { stamp, left, value, owner }),
        }
    }
}

/// Interns writers: a message lists each one once, and then refers to it by index. A page lists a writer once per
/// tenure, with its name.
#[derive(Debug, Default)]
pub struct Table {
    numbers: SortedMap<Tenure, u64>,
    writers: Vec<Tenure>,
}

impl Table {
    fn number(&mut self, writer: Tenure) -> u64 {
        let next = self.writers.len() as u64;
        let number = *self.numbers.entry(writer).or_insert(next);
        if number == next {
            self.writers.push(writer);
        }
        number
    }

    fn write(&self, w: &mut Bytes<'_>) {
        w.varint(self.writers.len() as u64);
        self.writers.iter().for_each(|tenure| write_writer(w, tenure.writer()));
    }
}

fn short_dot(r: &mut Reader<'_>, writers: &[Writer]) -> Read<Dot> {
    let writer = usize::try_from(r.varint()?).ok().and_then(|at| writers.get(at)).ok_or(Malformed)?;
    Ok(Dot { writer: *writer, seq: r.counter()? })
}

/// Encodes a delta incrementally.
#[derive(Debug)]
pub struct DeltaWriter {
    head: Vec<u8>,
    writes: Vec<u8>,
    /// Takes the proof of the next write.
    pub proofs: Packer,
    table: Table,
    writer: Writer,
    first: u64,
    last: u64,
}

impl DeltaWriter {
    pub fn new(id: CollectionId, writer: Writer, first: u64) -> DeltaWriter {
        let mut table = Table::default();
        table.number(Tenure::first(writer));
        DeltaWriter {
            head: start(id, DELTA),
            writes: Vec::new(),
            proofs: Packer::default(),
            table,
            writer,
            first,
            last: first - 1,
        }
    }

    pub fn write(
        &mut self,
        seq: u64,
        key: &[u8],
        replaced: impl Iterator<Item = Dot> + Clone,
        stored: Option<Stored<'_>>,
    ) {
        let (table, before) = (&mut self.table, self.last);
        Bytes(&mut self.writes).prefixed(|w| {
            w.varint(seq - before);
            w.bytes(key);
            w.varint(replaced.clone().count() as u64);
            for dot in replaced {
                w.varint(table.number(Tenure::first(dot.writer)));
                w.varint(dot.seq);
            }
            w.byte(stored.is_some().into());
            stored.into_iter().for_each(|stored| stored.write(w));
            self.proofs.write(w);
        });
        self.last = seq;
    }

    /// An upper bound on the delta's current size, in bytes.
    pub fn bytes(&self) -> usize {
        // Eight bytes per writer, plus an allowance for the sequence numbers and lengths.
        self.head.len() + self.writes.len() + 8 * self.table.writers.len() + 40
    }

    pub fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// The delta covers all writes up to `last`.
    pub fn finish(mut self, last: u64) -> Vec<u8> {
        debug_assert!(self.writer == self.table.writers[0].writer() && last >= self.last);
        let mut w = Bytes(&mut self.head);
        w.varint(self.first);
        w.varint(last);
        self.table.write(&mut w);
        w.0.append(&mut self.writes);
        self.head
    }
}

/// Encodes a page incrementally.
#[derive(Debug, Default)]
pub struct PageWriter<'a> {
    values: Vec<u8>,
    /// Takes the proof of the next value.
    pub proofs: Packer,
    table: Table,
    pub same: Vec<u64>,
    pub is_of_newcomer: bool,
    pub backlog: Vec<u8>,
    pub sequel: Option<Sequel<'a>>,
}

impl PageWriter<'_> {
    pub fn write(&mut self, key: &[u8], dot: Dot, stored: &Stored<'_>) {
        let table = &mut self.table;
        Bytes(&mut self.values).prefixed(|w| {
            w.bytes(key);
            w.varint(table.number(Tenure::of(dot)));
            w.varint(dot.seq);
            stored.write(w);
            self.proofs.write(w);
        });
    }

    /// The approximate size of the entries so far, in bytes.
    pub fn bytes(&self) -> usize {
        self.values.len() + self.sequel.as_ref().map_or(0, |sequel| 2 * sequel.kept.len())
    }

    pub fn finish<'n>(
        self,
        (id, number): (CollectionId, u64),
        upto: Option<&[u8]>,
        known: &Outline,
        name: impl Fn(Tenure) -> &'n str,
    ) -> Vec<u8> {
        let mut bytes = start(id, PAGE);
        let mut w = Bytes(&mut bytes);
        w.varint(number);
        write_bound(&mut w, upto);
        known.write(&mut w);
        w.varint(self.same.len() as u64);
        self.same.iter().for_each(|&range| w.varint(range));
        w.varint(self.table.writers.len() as u64);
        for &tenure in &self.table.writers {
            write_writer(&mut w, tenure.writer());
            w.text(name(tenure));
        }
        w.bytes(&self.values);
        if self.is_of_newcomer || !self.backlog.is_empty() || self.sequel.is_some() {
            w.byte(u8::from(self.is_of_newcomer) | u8::from(self.sequel.is_some()) << 1);
            if let Some(mut sequel) = self.sequel {
                sort(&mut sequel.kept);
                w.prefixed(|w| sequel.write(w));
            }
            w.0.extend_from_slice(&self.backlog);
        }
        bytes
    }
}

pub fn pull(id: CollectionId, pull: &Pull<'_>) -> Vec<u8> {
    let mut bytes = start(id, PULL);
    let mut w = Bytes(&mut bytes);
    w.varint(pull.number);
    write_bound(&mut w, pull.after);
    let flags = u8::from(pull.wants_whole) | u8::from(pull.takes_fragments) << 1 | u8::from(pull.is_awaited) << 2;
    w.byte(flags | pull.extra_pages << 3);
    w.varint(pull.ranges.len() as u64);
    for &(upto, fingerprint) in &pull.ranges {
        write_bound(&mut w, upto);
        w.0.extend_from_slice(&fingerprint.to_le_bytes());
    }
    if pull.pages > 0 {
        w.varint(pull.pages);
        w.varint(pull.known.len() as u64);
        pull.known.iter().for_each(|dot| write_dot(&mut w, dot));
    }
    bytes
}

pub fn succession(id: CollectionId, notice: &Notice) -> Vec<u8> {
    ack_messages::append(start(id, SUCCESSION), notice)
}

pub fn tombstones(id: CollectionId, keys: &[(&[u8], &[Dot])]) -> Vec<u8> {
    ack_messages::append(start(id, TOMBSTONES), &keys)
}

pub fn fragment(id: CollectionId, fragment: &Fragment) -> Vec<u8> {
    ack_messages::append(start(id, FRAGMENT), fragment)
}

pub fn is_deposit(bytes: &[u8]) -> bool {
    bytes.get(8) == Some(&SUCCESSION)
        && matches!(Message::read(bytes), Ok(Some(Message::Succession(notice))) if notice.is_deposit())
}

pub fn is_delta(bytes: &[u8]) -> bool {
    bytes.get(8) == Some(&DELTA)
}

/// Whether this is an anti-entropy message. Replicas can compare only the writes that they have sent.
pub fn is_comparison(bytes: &[u8]) -> bool {
    matches!(bytes.get(8), Some(&(COMPARE | PULL | PAGE | FRAGMENT)))
}

/// The request number of a PULL.
pub fn requested_page(bytes: &[u8]) -> Option<u64> {
    let [PULL, rest @ ..] = bytes.get(8..)? else { return None };
    Reader::new(rest).varint().ok()
}

/// The request number of a PAGE, or of a fragment of one.
pub fn page_number(bytes: &[u8]) -> Option<u64> {
    let ([PAGE, rest @ ..] | [FRAGMENT, _, rest @ ..]) = bytes.get(8..)? else { return None };
    Reader::new(rest).varint().ok()
}

/// The collection that a LIST asks about, and the part that follows; `None` for other messages.
pub fn asks_for_list(bytes: &[u8]) -> Option<(CollectionId, &[u8])> {
    if bytes.get(8) == Some(&LIST) { Some((collection(bytes)?, &bytes[9..])) } else { None }
}

/// The collection that a message belongs to.
pub fn collection(bytes: &[u8]) -> Option<CollectionId> {
    fixed(&mut Reader::new(bytes)).ok().map(CollectionId)
}

impl<'a> Message<'a> {
    /// The message, if it is about acknowledgements.
    pub fn for_acks(&self) -> Option<AckMessage<'a>> {
        match *self {
            Message::Ask(dot, rest) => Some(AckMessage::Ask(dot, rest)),
            Message::Have(dot, rest) => Some(AckMessage::Have(dot, rest)),
            Message::Listed(rest) => Some(AckMessage::Listed(rest)),
            _ => None,
        }
    }

    /// Decodes and validates a whole message. Returns `None` for a message of a later release.
    pub fn read(bytes: &'a [u8]) -> Read<Option<Message<'a>>> {
        let r = &mut Reader::new(bytes);
        fixed(r)?;
        Ok(Some(match r.byte()? {
            DELTA => Message::Delta(read_delta(r)?),
            COMPARE => {
                let (known, entries) = (Outline::read(r)?, fixed(r)?);
                let wants = match r.byte()? {
                    0 => Wants::Nothing,
                    1 => Wants::Recent,
                    _ => Wants::Whole,
                };
                Message::Compare(Compare { known, entries, wants })
            }
            PULL => {
                let (number, after, flags) = (r.varint()?, bound(r)?, r.byte()?);
                let ranges = list(r, |r| Ok((bound(r)?, fixed(r)?)))?;
                let ends = ranges.iter().map(|&(upto, _)| upto);
                if !in_order(after, ends) {
                    return Err(Malformed);
                }
                let (pages, mut known) = (if r.is_empty() { 0 } else { r.varint()? }, VersionVector::default());
                if pages > 0 {
                    list(r, read_dot)?.into_iter().for_each(|dot| known.raise(dot));
                }
                Message::Pull(Pull {
                    number,
                    after,
                    wants_whole: flags & 1 != 0,
                    takes_fragments: flags & 2 != 0,
                    is_awaited: flags & 4 != 0,
                    extra_pages: flags >> 3 & 7,
                    ranges,
                    pages,
                    known,
                })
            }
            PAGE => Message::Page(read_page(r)?),
            ASK => Message::Ask(read_dot(r)?, r.rest()),
            HAVE => Message::Have(read_dot(r)?, r.rest()),
            LISTED => Message::Listed(r.rest()),
            BUSY => Message::Busy,
            SUCCESSION => return Ok(ack_messages::read(r.rest())?.map(Message::Succession)),
            TOMBSTONES => return Ok(ack_messages::read(r.rest())?.map(Message::Tombstones)),
            FRAGMENT => return Ok(ack_messages::read(r.rest())?.map(Message::Fragment)),
            _ => return Ok(None),
        }))
    }
}

/// Whether the bounds are strictly ascending, with an unbounded one only at the end.
fn in_order<'a>(after: Option<&'a [u8]>, bounds: impl Iterator<Item = Option<&'a [u8]>>) -> bool {
    let (mut last, mut is_over) = (after, false);
    for bound in bounds {
        if is_over || bound.is_some_and(|bound| last.is_some_and(|last| last >= bound)) {
            return false;
        }
        (last, is_over) = (bound, bound.is_none());
    }
    true
}

fn read_delta<'a>(r: &mut Reader<'a>) -> Read<Delta<'a>> {
    let (first, last) = (r.counter()?, r.counter()?);
    let writers = list(r, read_writer)?;
    let &writer = writers.first().ok_or(Malformed)?;
    if first == 0 || last < first {
        return Err(Malformed);
    }
    let (mut writes, mut seq) = (Vec::new(), first - 1);
    while !r.is_empty() {
        let write = r.part(|r| {
            seq = seq.checked_add(r.varint()?).filter(|&next| next > seq && next <= last).ok_or(Malformed)?;
            let (key, replaced) = (key(r)?, list(r, |r| short_dot(r, &writers))?);
            let stored = if r.byte()? & 1 == 0 { None } else { Some(Stored::read(r)?) };
            if replaced.iter().any(|dot| dot.writer == writer && dot.seq >= seq) {
                return Err(Malformed);
            }
            Ok(Write { seq, key, replaced, stored, proof: PackedProof::read(r) })
        })?;
        writes.push(write);
    }
    Ok(Delta { writer, first, last, writes })
}

fn read_page<'a>(r: &mut Reader<'a>) -> Read<Page<'a>> {
    let (number, upto, known) = (r.varint()?, bound(r)?, Outline::read(r)?);
    let same = list(r, Reader::varint)?;
    let mut names = list(r, |r| Ok((Tenure::first(read_writer(r)?), r.text()?)))?;
    let mut values: Vec<(&[u8], Dot, Stored<'_>)> = Vec::new();
    let (mut rest, mut proofs) = (Reader::new(r.bytes()?), Vec::new());
    while !rest.is_empty() {
        let value = rest.part(|r| {
            let key = key(r)?;
            let (tenure, _) = names.get_mut(r.short()? as usize).ok_or(Malformed)?;
            let dot = Dot { writer: tenure.writer(), seq: r.counter()? };
            *tenure = Tenure::of(dot);
            let stored = Stored::read(r)?;
            proofs.push(PackedProof::read(r));
            Ok((key, dot, stored))
        })?;
        let is_next = values.last().is_none_or(|&(key, dot, _)| (key, dot) < (value.0, value.1));
        if !is_next || upto.is_some_and(|upto| value.0 > upto) {
            return Err(Malformed);
        }
        values.push(value);
    }
    if !same.is_sorted_by(|a, b| a < b) {
        return Err(Malformed);
    }
    let flags = if r.is_empty() { 0 } else { r.byte()? };
    let sequel = if flags & 2 == 0 { None } else { Some(r.part(Sequel::read)?) };
    Ok(Page {
        number,
        upto,
        known,
        same,
        values,
        proofs,
        names,
        is_of_newcomer: flags & 1 != 0,
        backlog: r.rest(),
        sequel,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replication::version_vector::VersionVector;

    const ID: CollectionId = CollectionId(7);

    fn dot(writer: u64, seq: u64) -> Dot {
        Dot { writer: Writer::new(writer).unwrap(), seq }
    }

    fn stored(value: Raw<'_>, left: Option<u64>) -> Stored<'_> {
        Stored {
            stamp: Stamp(1 << 60),
            left: left.map(Duration::from_millis),
            value,
            owner: left.is_none().then(|| Owner::new(9)),
        }
    }

    fn samples() -> Vec<(Vec<u8>, Message<'static>)> {
        let known = Outline { fingerprint: 99, is_whole: false, dots: Vec::from([dot(1, 2), dot(9, 300)]) };
        let proof = PackedProof::default();
        let writes = Vec::from([
            Write { proof, seq: 12, key: b"a", replaced: Vec::new(), stored: Some(stored(Raw::Bytes(b"one"), None)) },
            Write { proof, seq: 13, key: b"", replaced: Vec::from([dot(5, 1), dot(3, 12)]), stored: None },
            Write {
                proof,
                seq: 400,
                key: b"c",
                replaced: Vec::new(),
                stored: Some(stored(Raw::Number(-5), Some(60_000))),
            },
        ]);
        let delta = Delta { writer: dot(3, 0).writer, first: 11, last: 500, writes };
        let mut writer = DeltaWriter::new(ID, delta.writer, delta.first);
        for write in &delta.writes {
            writer.write(write.seq, write.key, write.replaced.iter().copied(), write.stored);
        }
        let sequel = Some(Sequel { after: Some(b"a"), goes_on: true, kept: [dot(6, 1), dot(8, 2), dot(8, 7)].into() });
        let mut page = PageWriter { same: Vec::from([0, 2]), sequel: sequel.clone(), ..PageWriter::default() };
        let values = Vec::from([
            (&b"k"[..], dot(6, 2), stored(Raw::Bytes(b""), Some(1))),
            (&b"k"[..], dot(8, 1), stored(Raw::Bytes(b"v"), None)),
            (&b"l"[..], dot(8, 3), stored(Raw::Number(i64::MIN), None)),
        ]);
        values.iter().for_each(|(key, dot, stored)| page.write(key, *dot, stored));
        let names = Vec::from([(Tenure::of(dot(6, 0)), ""), (Tenure::of(dot(8, 0)), "a")]);
        let page = page.finish((ID, 4), Some(b"m"), &known, |tenure| if tenure.writer().get() == 8 { "a" } else { "" });
        let page_read = Page {
            number: 4,
            upto: Some(b"m"),
            known: known.clone(),
            same: Vec::from([0, 2]),
            values,
            proofs: Vec::from([proof; 3]),
            names,
            is_of_newcomer: false,
            backlog: &[],
            sequel,
        };
        let ranges = Vec::from([(Some(&b"b"[..]), 5), (None, 6)]);
        let mut covered = VersionVector::default();
        covered.raise(dot(8, 7));
        let pulled = Pull {
            number: 4,
            after: Some(b"a"),
            wants_whole: true,
            takes_fragments: true,
            is_awaited: true,
            extra_pages: 5,
            pages: 9,
            known: covered,
            ranges,
        };
        let compared = Compare { known, entries: 77, wants: Wants::Recent };
        Vec::from([
            (writer.finish(delta.last), Message::Delta(delta)),
            (page, Message::Page(page_read)),
            (pull(ID, &pulled), Message::Pull(pulled)),
            (compare(ID, &compared), Message::Compare(compared)),
            (ask(ID, dot(1, 2)), Message::Ask(dot(1, 2), &[])),
            (have(ID, dot(1, 2)), Message::Have(dot(1, 2), &[])),
        ])
    }

    #[test]
    fn messages_are_read_as_they_were_written() {
        for (bytes, message) in samples() {
            assert_eq!(Message::read(&bytes), Ok(Some(message)));
            assert_eq!(collection(&bytes), Some(ID));
        }
        assert_eq!(Message::read(&start(ID, 99)), Ok(None), "a later version's");
    }

    #[test]
    fn damaged_messages_never_panic_and_take_no_more_memory_than_they_bring() {
        for (bytes, _) in samples() {
            for at in 0..bytes.len() {
                for bit in 0..8 {
                    let mut damaged = bytes.clone();
                    damaged[at] ^= 1 << bit;
                    if let Ok(Some(Message::Page(page))) = Message::read(&damaged) {
                        assert!(page.values.len() + page.same.len() + page.names.len() < bytes.len());
                    }
                }
                let _ = Message::read(&bytes[..at]);
            }
        }
    }

    #[test]
    fn a_vector_is_restored_from_a_near_one_or_not_at_all() {
        let mut theirs = VersionVector::default();
        (1..=200).for_each(|writer| theirs.raise(dot(writer, writer)));
        let mut ours = theirs.clone();
        theirs.raise(dot(7, 100));
        theirs.raise(dot(300, 1));
        ours.raise(dot(8, 50));
        let recent = [300, 8, 7].map(|writer| dot(writer, 0).writer);
        assert_eq!(Outline::recent(&theirs, recent.into_iter()).restore(&ours), Some(theirs.clone()));
        assert_eq!(Outline::recent(&theirs, recent.into_iter().take(1)).restore(&ours), None);
        assert_eq!(Outline::short(&theirs).restore(&theirs), Some(theirs.clone()));
        assert_eq!(Outline::whole(&theirs).restore(&VersionVector::default()), Some(theirs));
    }
}
