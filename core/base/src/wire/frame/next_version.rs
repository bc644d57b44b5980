//! Emulates a future version of the protocol, so that simulations can test forward compatibility.
//!
//! The emulated version sends everything that this one does, and extends it wherever the format allows: new frame
//! kinds, trailing fields in frames and records, and extensions on records and broadcasts.

use alloc::vec::Vec;

use super::super::cursor::{Reader, Writer};
use super::super::{PROTOCOL_MAX, extensions};
use super::{Frame, Frames, Gossip, Record, Traits};
use crate::id::RunId;

/// The protocol that the later version announces. It understands the present one as well.
pub const PROTOCOL_LATER: u32 = PROTOCOL_MAX + 1;

/// A kind of extension, and a kind of frame, that this version does not know.
pub const LATER_PART: u32 = 99;
const LATER_FRAME: u8 = 200;

const MORE: &[u8] = b"later";

/// Appends what `run` would send in the later version instead of `packet`.
pub fn in_later_words(run: RunId, packet: &[u8], buf: &mut Vec<u8>) {
    let (mut added, mut written) = (Vec::new(), Vec::new());
    extensions::push(&mut added, LATER_PART, |w| w.0.extend_from_slice(MORE));
    for frame in Frames::parse(packet).expect("we wrote it") {
        let own = |record| announced(run, record, &added);
        let terms;
        let frame = match frame {
            // HELLO never changes, except for the range of protocols in it.
            Frame::Hello { app, name, epoch, .. } => {
                Frame::Hello { protocol: (PROTOCOL_MAX, PROTOCOL_LATER), app, name, epoch }.write(buf);
                continue;
            }
            // A trailing zero field may be omitted only if nothing follows it, so nothing can be appended here.
            Frame::Cookie { .. }
            | Frame::Refused { .. }
            | Frame::Ping { fingerprint: 0, .. }
            | Frame::Ack { fingerprint: 0, .. }
            | Frame::Left { signature: [], .. } => {
                frame.write(buf);
                continue;
            }
            Frame::Record(record) => Frame::Record(own(record)),
            Frame::Join { cookie, record, seeks } => Frame::Join { cookie, record: own(record), seeks },
            Frame::Neighbor { urgent, record } => Frame::Neighbor { urgent, record: record.map(own) },
            Frame::NeighborReply { accepted, record } => Frame::NeighborReply { accepted, record: record.map(own) },
            Frame::Gossip(gossip) if gossip.origin == run => {
                terms = [gossip.terms, &added].concat();
                Frame::Gossip(Gossip { terms: &terms, ..gossip })
            }
            other => other,
        };
        written.clear();
        frame.write(&mut written);
        let mut body = Reader::new(Reader::new(&written[1..]).bytes().expect("we wrote it"));
        let mut w = Writer(buf);
        w.byte(frame.kind());
        w.prefixed(|w| {
            if let Frame::Record(record) = frame {
                // The fields that the forwarding member writes.
                let no_proof: &[u8] = if record.traits.proof.is_empty() { &[0] } else { &[] };
                w.bytes(&[body.bytes().expect("we wrote it"), no_proof, MORE].concat());
            }
            w.0.extend_from_slice(body.rest());
            w.0.extend_from_slice(MORE);
        });
        w.byte(LATER_FRAME);
        w.bytes(MORE);
    }
}

/// The record that a member on the later version would announce for itself.
fn announced<'a>(run: RunId, record: Record<'a>, extension: &'a [u8]) -> Record<'a> {
    if record.run != run {
        return record;
    }
    let traits = Traits { protocol_min: PROTOCOL_MAX, flags: 1 << 40, extension, ..record.traits };
    Record { protocol: PROTOCOL_LATER, traits, ..record }
}
