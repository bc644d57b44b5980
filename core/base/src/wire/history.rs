//! The body of KEPT, with which a member fetches another's retained broadcasts page by page.
//!
//! | code | body |
//! |---|---|
//! | 0 request | request id · topic, `*` for all · the place after which the page starts |
//! | 1 reply | the same id · the place after which the next page starts, or nowhere · GOSSIP frames, ordered by place |
//!
//! A place is an origin (8 B) and a sequence number. Nowhere is encoded as two zeros, and means before the first
//! broadcast or after the last.

use super::cursor::{Malformed, Read, Reader, Writer};
use super::frame::{Frame, Frames, Gossip};
use crate::id::RunId;
use crate::message::is_topic;

/// Origin and sequence of a broadcast. `None` is nowhere.
pub type Place = Option<(RunId, u64)>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kept<'a> {
    Ask { id: u64, topic: &'a str, after: Place },
    Page { id: u64, next: Place, broadcasts: &'a [u8] },
}

impl<'a> Kept<'a> {
    pub fn write(&self, w: &mut Writer<'_>) {
        match *self {
            Kept::Ask { id, topic, after } => {
                w.byte(0);
                w.varint(id);
                w.text(topic);
                write_place(w, after);
            }
            Kept::Page { id, next, broadcasts } => {
                w.byte(1);
                w.varint(id);
                write_place(w, next);
                w.bytes(broadcasts);
            }
        }
    }

    /// Also fails for a code from a later version.
    pub fn read(bytes: &'a [u8]) -> Read<Kept<'a>> {
        let r = &mut Reader::new(bytes);
        match (r.byte()?, r.varint()?) {
            (0, id) => {
                let topic = r.text()?;
                if is_topic(topic) { Ok(Kept::Ask { id, topic, after: read_place(r)? }) } else { Err(Malformed) }
            }
            (1, id) => {
                let (next, broadcasts) = (read_place(r)?, r.bytes()?);
                Frames::parse(broadcasts)?;
                Ok(Kept::Page { id, next, broadcasts })
            }
            _ => Err(Malformed),
        }
    }
}

/// The broadcasts of a page. Frames of other kinds are skipped.
pub fn broadcasts(page: &[u8]) -> impl Iterator<Item = Gossip<'_>> {
    Frames::parse(page).expect("checked when the page was read").filter_map(|frame| match frame {
        Frame::Gossip(gossip) => Some(gossip),
        _ => None,
    })
}

/// The broadcast in a GOSSIP, or those in a KEPT.
pub fn broadcasts_in<'a>(frame: &Frame<'a>) -> impl Iterator<Item = Gossip<'a>> + use<'a> {
    let (one, page) = match *frame {
        Frame::Gossip(gossip) => (Some(gossip), None),
        Frame::Kept { body } => (None, Kept::read(body).ok()),
        _ => (None, None),
    };
    let page = if let Some(Kept::Page { broadcasts, .. }) = page { Some(broadcasts) } else { None };
    one.into_iter().chain(page.into_iter().flat_map(broadcasts))
}

fn write_place(w: &mut Writer<'_>, place: Place) {
    w.0.extend_from_slice(&place.map_or(0, |(run, _)| run.get()).to_le_bytes());
    w.varint(place.map_or(0, |(_, seq)| seq));
}

fn read_place(r: &mut Reader<'_>) -> Read<Place> {
    let origin = u64::from_le_bytes(r.take(8)?.try_into().map_err(|_| Malformed)?);
    let seq = r.counter()?;
    Ok(RunId::new(origin).map(|origin| (origin, seq)))
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;
    use crate::id::Epoch;
    use crate::wire::frame::Way;

    fn written(kept: &Kept<'_>) -> Vec<u8> {
        let mut buf = Vec::new();
        kept.write(&mut Writer(&mut buf));
        buf
    }

    #[test]
    fn questions_and_pages_are_read_as_they_were_written() {
        let place = Some((RunId::new(9).unwrap(), 300));
        let gossip = Gossip {
            origin: RunId::new(9).unwrap(),
            seq: 3,
            hops: 1,
            age: 70,
            way: Way::default(),
            topic: "t",
            data: b"said",
            after: 2,
            terms: &[],
            by: Some(("a", Epoch(5))),
        };
        let mut page = Vec::new();
        [gossip, Gossip { seq: 4, ..gossip }].map(Frame::Gossip).iter().for_each(|frame| frame.write(&mut page));
        for kept in [
            Kept::Ask { id: 7, topic: "", after: None },
            Kept::Ask { id: 1 << 40, topic: "*", after: place },
            Kept::Page { id: 7, next: place, broadcasts: &page },
            Kept::Page { id: 7, next: None, broadcasts: &[] },
        ] {
            let bytes = written(&kept);
            assert_eq!(Kept::read(&bytes), Ok(kept));
            // Missing trailing numbers read as 0.
            let is_zero = |rest: &[u8]| rest.iter().all(|&byte| byte == 0);
            assert!((0..bytes.len()).all(|len| Kept::read(&bytes[..len]) != Ok(kept) || is_zero(&bytes[len..])));
        }
        assert!(broadcasts(&page).map(|gossip| gossip.seq).eq([3, 4]));
    }

    #[test]
    fn a_page_that_cannot_be_read_is_malformed() {
        assert_eq!(Kept::read(&written(&Kept::Page { id: 1, next: None, broadcasts: &[56, 9, 1] })), Err(Malformed));
        assert_eq!(Kept::read(&written(&Kept::Ask { id: 1, topic: "a\nb", after: None })), Err(Malformed));
        assert_eq!(Kept::read(&[9, 1]), Err(Malformed));
    }
}
