//! The broadcast extensions for queries, receipts and excluded members, and the encoding of a relayed answer.

use alloc::vec::Vec;

use super::cursor::{Malformed, Read, Reader, Writer};
use super::extensions::{self, EXCEPT, QUERY, RECEIPTS};
use super::frame::ItemKind;
use crate::config::is_meta_key;
use crate::id::{NodeName, RunId};
use crate::message::Query;
use crate::time::{Duration, Instant};

/// The maximum size of a broadcast's extensions. A query's names and tags are the largest part.
pub const TERMS_MAX: usize = 16 << 10;

/// The maximum number of relayed copies per answer, which bounds a query's amplification.
pub const COPIES_MAX: u32 = 8;

/// The number of bytes that relaying adds to an answer.
pub const RELAY_OVERHEAD: usize = 8 + 8 + 1;

/// A query's filters and response options.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Terms<'a> {
    /// The sender's number for the query.
    pub id: u64,
    /// How long answers are gathered, in milliseconds from when the query was sent.
    pub patience: u32,
    /// Whether each member acknowledges that it received the query.
    pub acks: bool,
    /// How many random members relay a further copy of each answer.
    pub relay: u32,
    /// The names of the target members. Empty matches every name.
    pub names: Texts<'a>,
    /// The query is for members that have all of these tags: `key`, or `key=value`.
    pub tags: Texts<'a>,
}

/// Requests a receipt from every application that receives the broadcast.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Confirm {
    /// The sender's ID for the receipts.
    pub id: u64,
    /// How long the sender waits for receipts, in milliseconds.
    pub patience: u32,
}

/// The members whose applications do not receive a broadcast. They still forward it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Except<'a>(pub Texts<'a>);

/// A list of length-prefixed strings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Texts<'a>(pub &'a [u8]);

/// An answer or acknowledgement from the member `by`, which another member relays to `to`. Its ID and status are those
/// of its item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Relayed<'a> {
    pub to: RunId,
    pub by: RunId,
    pub kind: ItemKind,
    pub data: &'a [u8],
}

impl<'a> Terms<'a> {
    /// Appends the terms as an extension of a broadcast.
    pub fn write(&self, buf: &mut Vec<u8>) {
        extensions::push(buf, QUERY, |w| {
            w.varint(self.id);
            w.varint(self.patience.into());
            w.byte(self.acks.into());
            w.varint(self.relay.into());
            w.bytes(self.names.0);
            w.bytes(self.tags.0);
        });
    }

    /// The state needed to answer the query, which was sent at `sent`.
    pub fn query(&self, sent: Instant) -> Query {
        let until = sent + Duration::from_millis(self.patience.into());
        Query { id: self.id, until, relay: self.relay }
    }

    /// Finds the terms among a broadcast's extensions. Also returns `Malformed` if the broadcast is not a query.
    #[inline]
    pub fn read(all: &'a [u8]) -> Read<Terms<'a>> {
        let r = &mut Reader::new(extensions::find(all, QUERY).ok_or(Malformed)?);
        let (id, patience, acks, relay) = (r.counter()?, r.short()?, r.byte()? & 1 != 0, r.short()?);
        let (names, tags) = (Texts::read(r, NodeName::is_valid)?, Texts::read(r, is_tag)?);
        if relay > COPIES_MAX { Err(Malformed) } else { Ok(Terms { id, patience, acks, relay, names, tags }) }
    }
}

impl Confirm {
    /// Appends it as an extension of a broadcast.
    pub fn write(&self, buf: &mut Vec<u8>) {
        extensions::push(buf, RECEIPTS, |w| {
            w.varint(self.id);
            w.varint(self.patience.into());
        });
    }

    /// Finds it among the extensions of a broadcast. `Malformed` also if the sender wants no receipts.
    #[inline]
    pub fn read(all: &[u8]) -> Read<Confirm> {
        let r = &mut Reader::new(extensions::find(all, RECEIPTS).ok_or(Malformed)?);
        Ok(Confirm { id: r.counter()?, patience: r.short()? })
    }
}

impl<'a> Except<'a> {
    /// Appends it as an extension of a broadcast.
    pub fn write(&self, buf: &mut Vec<u8>) {
        extensions::push(buf, EXCEPT, |w| w.bytes(self.0.0));
    }

    /// Finds it among the extensions of a broadcast. `Malformed` also if the broadcast is for all members.
    pub fn read(all: &'a [u8]) -> Read<Except<'a>> {
        let r = &mut Reader::new(extensions::find(all, EXCEPT).ok_or(Malformed)?);
        Ok(Except(Texts::read(r, NodeName::is_valid)?))
    }

    /// Whether a broadcast with these extensions is not for that member.
    #[inline]
    pub fn has(all: &[u8], name: &str) -> bool {
        !all.is_empty() && Except::read(all).is_ok_and(|except| except.0.iter().any(|other| other == name))
    }
}

/// Reads the extensions that the origin added to a broadcast, and validates the known kinds. Returns the raw bytes.
pub(super) fn read_extensions<'a>(r: &mut Reader<'a>) -> Read<&'a [u8]> {
    let all = r.bytes()?;
    if all.len() > TERMS_MAX {
        return Err(Malformed);
    }
    extensions::check(all)?;
    extensions::find(all, QUERY).map_or(Ok(()), |_| Terms::read(all).map(drop))?;
    extensions::find(all, RECEIPTS).map_or(Ok(()), |_| Confirm::read(all).map(drop))?;
    extensions::find(all, EXCEPT).map_or(Ok(()), |_| Except::read(all).map(drop))?;
    Ok(all)
}

impl<'a> Texts<'a> {
    fn read(r: &mut Reader<'a>, is_valid: impl Fn(&str) -> bool) -> Read<Texts<'a>> {
        let texts = Texts(r.bytes()?);
        let mut rest = Reader::new(texts.0);
        while !rest.is_empty() {
            if !is_valid(rest.text()?) {
                return Err(Malformed);
            }
        }
        Ok(texts)
    }

    pub fn push(buf: &mut Vec<u8>, text: &str) {
        Writer(buf).text(text);
    }

    pub fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(self) -> impl Iterator<Item = &'a str> {
        let mut rest = Reader::new(self.0);
        core::iter::from_fn(move || (!rest.is_empty()).then(|| rest.text().expect("checked when it was read")))
    }
}

impl<'a> Relayed<'a> {
    pub fn write(&self, buf: &mut Vec<u8>) {
        let mut w = Writer(buf);
        w.run(self.to);
        w.run(self.by);
        w.varint(self.kind.0.into());
        w.0.extend_from_slice(self.data);
    }

    pub fn read(bytes: &'a [u8]) -> Read<Relayed<'a>> {
        let r = &mut Reader::new(bytes);
        Ok(Relayed { to: r.run()?, by: r.run()?, kind: ItemKind(r.short()?), data: r.rest() })
    }
}

/// `key`, or `key=value`.
pub fn is_tag(tag: &str) -> bool {
    is_meta_key(tag.split_once('=').map_or(tag, |(key, _)| key))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(all: &[&str]) -> Vec<u8> {
        let mut buf = Vec::new();
        all.iter().for_each(|text| Texts::push(&mut buf, text));
        buf
    }

    fn written(terms: &Terms<'_>) -> Vec<u8> {
        let mut buf = Vec::new();
        terms.write(&mut buf);
        buf
    }

    #[test]
    fn terms_are_read_as_they_were_written() {
        let (names, tags) = (texts(&["a", "b"]), texts(&["db", "zone=eu=1"]));
        let (names, tags) = (Texts(&names), Texts(&tags));
        let terms = Terms { id: 300, patience: 1_600, acks: true, relay: COPIES_MAX, names, tags };
        let bytes = written(&terms);
        assert_eq!(Terms::read(&bytes), Ok(terms));
        assert!(terms.names.iter().eq(["a", "b"]) && terms.tags.iter().eq(["db", "zone=eu=1"]));
        let (mut longer, mut inner) = (Vec::new(), extensions::find(&bytes, QUERY).unwrap().to_vec());
        inner.extend_from_slice(b"of another age");
        extensions::push(&mut longer, 77, |w| w.text("of another age"));
        extensions::push(&mut longer, QUERY, |w| w.0.extend_from_slice(&inner));
        assert_eq!(Terms::read(&longer), Ok(terms));
    }

    #[test]
    fn a_wish_for_receipts_is_never_taken_for_the_terms_of_a_query() {
        for confirm in [Confirm { id: 1, patience: 0 }, Confirm { id: 1 << 40, patience: u32::MAX }] {
            let mut bytes = Vec::new();
            confirm.write(&mut bytes);
            assert_eq!(Confirm::read(&bytes), Ok(confirm));
            assert_eq!(Terms::read(&bytes), Err(Malformed));
        }
        let terms = Terms { id: 1, patience: 1, acks: true, relay: COPIES_MAX, names: Texts(&[]), tags: Texts(&[]) };
        assert_eq!(Confirm::read(&written(&terms)), Err(Malformed));
        assert_eq!(Confirm::read(&[]), Err(Malformed));
    }

    #[test]
    fn a_broadcast_names_the_members_that_it_is_not_for() {
        let (mut bytes, names) = (Vec::new(), texts(&["a", "b"]));
        Confirm { id: 1, patience: 9 }.write(&mut bytes);
        Except(Texts(&names)).write(&mut bytes);
        assert_eq!((Except::read(&bytes), Confirm::read(&bytes).is_ok()), (Ok(Except(Texts(&names))), true));
        assert!(Except::has(&bytes, "b") && !Except::has(&bytes, "c") && !Except::has(&[], "b"));
        let mut bad = Vec::new();
        Except(Texts(&texts(&["a\nb"]))).write(&mut bad);
        assert_eq!(Except::read(&bad), Err(Malformed));
    }

    #[test]
    fn impossible_terms_are_malformed() {
        let good = Terms { id: 1, patience: 1, acks: false, relay: 0, names: Texts(&[]), tags: Texts(&[]) };
        let (nobody, line, no_key) = (texts(&[""]), texts(&["a\nb"]), texts(&["=value"]));
        for (what, bad) in [
            ("more copies than may be", Terms { relay: COPIES_MAX + 1, ..good }),
            ("nobody's name", Terms { names: Texts(&nobody), ..good }),
            ("a name with a line in it", Terms { names: Texts(&line), ..good }),
            ("a tag without a key", Terms { tags: Texts(&no_key), ..good }),
            ("half a name", Terms { names: Texts(&[5, b'a']), ..good }),
        ] {
            assert_eq!(Terms::read(&written(&bad)), Err(Malformed), "{what}");
        }
    }
}
