//! Extensions that a record's owner or a broadcast's origin attaches to it, each encoded as `kind · length · bytes`.
//!
//! Only the owner writes them. Other members store and forward all of them unchanged, including unknown kinds, so newer
//! members can communicate through older ones.

use alloc::vec::Vec;

use super::cursor::{Read, Reader, Writer};

/// In a record: the statement of the owner's identity. See [`identity`](super::identity).
pub const IDENTITY: u32 = 1;
/// In a record: the members that relay packets to the owner, 8 bytes each.
pub const RELAYS: u32 = 2;
/// In a broadcast: marks it as a query, with these [`Terms`](super::query_terms::Terms).
pub const QUERY: u32 = 1;
/// In a broadcast: requests receipts. See [`Confirm`](super::query_terms::Confirm).
pub const RECEIPTS: u32 = 2;
/// In a broadcast: the members whose applications do not receive it. See [`Except`](super::query_terms::Except).
pub const EXCEPT: u32 = 3;

/// In a broadcast that changes the cluster's keys: the signature of the origin's identity.
pub const KEYRING_SIGNATURE: u32 = 4;
/// In a broadcast, before all others: the proof of its [`authorship`](super::authorship).
pub const AUTHORSHIP: u32 = 5;

/// Appends an extension.
pub fn push(buf: &mut Vec<u8>, kind: u32, body: impl FnOnce(&mut Writer<'_>)) {
    let mut w = Writer(buf);
    w.varint(kind.into());
    w.prefixed(body);
}

/// The first extension of that kind.
#[inline]
pub fn find(parts: &[u8], wanted: u32) -> Option<&[u8]> {
    let mut rest = Reader::new(parts);
    while !rest.is_empty() {
        let (kind, body) = part(&mut rest).ok()?;
        if kind == wanted {
            return Some(body);
        }
    }
    None
}

/// The first extension if it is of that kind, and those after it.
pub fn split_first(parts: &[u8], wanted: u32) -> Option<(&[u8], &[u8])> {
    let mut rest = Reader::new(parts);
    let (kind, body) = part(&mut rest).ok()?;
    (kind == wanted).then(|| (body, rest.rest()))
}

/// The same extensions without those of one kind.
pub fn without(parts: &[u8], unwanted: u32) -> Vec<u8> {
    let (mut others, mut rest) = (Vec::new(), Reader::new(parts));
    while let Some((kind, body)) = (!rest.is_empty()).then(|| part(&mut rest).ok()).flatten() {
        if kind != unwanted {
            push(&mut others, kind, |w| w.0.extend_from_slice(body));
        }
    }
    others
}

/// Checks that the bytes consist of complete extensions.
#[inline]
pub(super) fn check(parts: &[u8]) -> Read<()> {
    let mut rest = Reader::new(parts);
    while !rest.is_empty() {
        part(&mut rest)?;
    }
    Ok(())
}

fn part<'a>(r: &mut Reader<'a>) -> Read<(u32, &'a [u8])> {
    Ok((r.short()?, r.bytes()?))
}

#[cfg(test)]
mod tests {
    use super::super::cursor::Malformed;
    use super::*;

    #[test]
    fn a_part_is_found_among_others() {
        let mut parts = Vec::new();
        push(&mut parts, 9, |w| w.text("of a later version"));
        push(&mut parts, QUERY, |w| w.varint(300));
        push(&mut parts, RECEIPTS, |w| w.varint(1));
        assert_eq!(check(&parts), Ok(()));
        assert_eq!(find(&parts, QUERY), Some(&[0xac, 2][..]));
        assert_eq!(find(&parts, RECEIPTS), Some(&[1][..]));
        assert_eq!((find(&parts, 3), find(&[], QUERY)), (None, None));
        assert_eq!(check(&parts[..parts.len() - 1]), Err(Malformed));
    }
}
