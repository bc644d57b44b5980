//! The fragments of a large broadcast: an announcement, and parts. Each is a separate broadcast on the internal topic
//! `bruit/large`. `plumtree/large.rs` in `bruit-gossip` reassembles them.
//!
//! | code | data |
//! |---|---|
//! | 0 announcement | total length · topic |
//! | 1 part | the announcement's sequence number · total length · offset · bytes |
//!
//! The announcement carries the extensions of the whole broadcast.

use super::cursor::{Malformed, Read, Reader, Writer};
use crate::message::is_topic;

/// The maximum size of a fragmented broadcast.
pub const LARGE_MAX: usize = 4 << 20;

/// The minimum size of every part but the last, which bounds the memory overhead of parts.
pub const PART_MIN: usize = 1 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fragment<'a> {
    Announcement { len: usize, topic: &'a str },
    Part(Part<'a>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part<'a> {
    /// The announcement's sequence number.
    pub of: u64,
    /// The length of the whole.
    pub len: usize,
    /// The offset in the whole.
    pub at: usize,
    pub bytes: &'a [u8],
}

impl<'a> Fragment<'a> {
    pub fn write(&self, w: &mut Writer<'_>) {
        match *self {
            Fragment::Announcement { len, topic } => {
                w.byte(0);
                w.varint(len as u64);
                w.text(topic);
            }
            Fragment::Part(Part { of, len, at, bytes }) => {
                w.byte(1);
                w.varint(of);
                w.varint(len as u64);
                w.varint(at as u64);
                w.bytes(bytes);
            }
        }
    }

    /// Also fails for a fragment type from a later version, and for impossible lengths.
    pub fn read(bytes: &'a [u8]) -> Read<Fragment<'a>> {
        let r = &mut Reader::new(bytes);
        let piece = match r.byte()? {
            0 => Fragment::Announcement { len: r.short()? as usize, topic: r.text()? },
            1 => {
                let (of, len, at) = (r.counter()?, r.short()? as usize, r.short()? as usize);
                Fragment::Part(Part { of, len, at, bytes: r.bytes()? })
            }
            _ => return Err(Malformed),
        };
        let is_possible = match piece {
            Fragment::Announcement { len, topic } => (1..=LARGE_MAX).contains(&len) && is_topic(topic),
            Fragment::Part(Part { of, len, at, bytes }) => {
                let end = at.saturating_add(bytes.len());
                let is_enough = bytes.len() >= PART_MIN || end == len && !bytes.is_empty();
                of > 0 && len <= LARGE_MAX && end <= len && is_enough
            }
        };
        if is_possible { Ok(piece) } else { Err(Malformed) }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    fn written(piece: &Fragment<'_>) -> Vec<u8> {
        let mut buf = Vec::new();
        piece.write(&mut Writer(&mut buf));
        buf
    }

    #[test]
    fn pieces_are_read_as_they_were_written() {
        let bytes = &[7; PART_MIN][..];
        for piece in [
            Fragment::Announcement { len: 1, topic: "" },
            Fragment::Announcement { len: LARGE_MAX, topic: "news" },
            Fragment::Part(Part { of: 1, len: LARGE_MAX, at: LARGE_MAX - PART_MIN, bytes }),
            Fragment::Part(Part { of: 1 << 40, len: 10, at: 9, bytes: &bytes[..1] }),
        ] {
            assert_eq!(Fragment::read(&written(&piece)), Ok(piece));
        }
    }

    #[test]
    fn impossible_pieces_are_malformed() {
        let bytes = &[7; PART_MIN][..];
        let part = Part { of: 1, len: 2 * PART_MIN, at: 0, bytes };
        for (what, bad) in [
            ("a broadcast that is too large", Fragment::Announcement { len: LARGE_MAX + 1, topic: "" }),
            ("an empty one", Fragment::Announcement { len: 0, topic: "" }),
            ("a topic with a line in it", Fragment::Announcement { len: 1, topic: "a\nb" }),
            ("a part of nothing", Fragment::Part(Part { of: 0, ..part })),
            ("a part beyond the end", Fragment::Part(Part { at: PART_MIN + 1, ..part })),
            ("a short part that is not the last", Fragment::Part(Part { bytes: &bytes[1..], ..part })),
            ("an empty part", Fragment::Part(Part { at: 2 * PART_MIN, bytes: &[], ..part })),
            ("a part of a broadcast that is too large", Fragment::Part(Part { len: LARGE_MAX + 1, ..part })),
        ] {
            assert_eq!(Fragment::read(&written(&bad)), Err(Malformed), "{what}");
        }
        assert_eq!(Fragment::read(&[2, 1, 1]), Err(Malformed), "of a later version");
        assert_eq!(Fragment::read(&[]), Err(Malformed));
    }
}
