//! The envelope's part of access control under an authority, where the cluster key proves nothing.
//!
//! Anyone with that key can use the run id of a member that this node does not list yet, so a packet without a pairwise
//! key may carry only greeting frames. Keyrings are sent only to certified runs, and accepted only from those that may
//! change keys.

use alloc::boxed::Box;

use super::{Envelope, Keyring};
use crate::id::RunId;
use crate::wire::certificate::Role;
use crate::wire::cursor::Reader;
use crate::wire::frame::{Frame, Frames};

#[derive(Default)]
pub(super) struct Guard {
    /// The latest keyring from an unlisted run. A seed's keys arrive just before its record.
    offer: Option<(RunId, Box<Keyring>)>,
}

impl Envelope {
    pub fn require_certificates(&mut self) {
        self.guard = Some(Guard::default());
    }

    /// Sets the role of a paired run, or `None` if it has lost its rights. Of the pairs without a role, only the latest
    /// are kept.
    pub fn set_role(&mut self, run: RunId, role: Option<Role>) {
        self.pairs.iter_mut().for_each(|pairs| pairs.set_role(run, role));
        if let Some((_, ring)) = self.guard.as_mut().and_then(|guard| guard.offer.take_if(|(from, _)| *from == run)) {
            self.offer_keys(run, *ring);
        }
    }

    /// [`Envelope::catch_up_keys`], if that run may change keys.
    pub fn offer_keys(&mut self, from: RunId, ring: Keyring) -> bool {
        let Some(role) = self.role_of(from) else {
            self.guard = Some(Guard { offer: Some((from, Box::new(ring))) });
            return false;
        };
        role >= Role::MANAGER && self.catch_up_keys(ring)
    }

    pub(super) fn role_of(&self, run: RunId) -> Option<Role> {
        if self.guard.is_none() { Some(Role::Admin) } else { self.pairs.as_ref()?.of(run)?.role }
    }
}

/// The frames to accept from a packet without a pairwise key. A tool authenticates later, so its frame is accepted,
/// unless a preceding record could make it look like a member's. `is_held` means that the packet is held with others
/// until a challenge is answered.
pub(super) fn greeting(frames: &[u8], is_held: bool) -> &[u8] {
    if !is_held && Frames::parse(frames).is_ok_and(|mut all| all.all(|frame| matches!(frame, Frame::Tool { .. }))) {
        return frames;
    }
    let (mut rest, mut len) = (Reader::new(frames), 0);
    while rest.byte().is_ok_and(Frame::is_greeting) && rest.bytes().is_ok() {
        len = frames.len() - rest.len();
    }
    &frames[..len]
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    #[test]
    fn a_packet_without_a_pairwise_key_only_greets() {
        let encode = |frames: &[Frame<'_>]| {
            let mut bytes = Vec::new();
            frames.iter().for_each(|frame| frame.write(&mut bytes));
            bytes
        };
        let (ping, tool) = (Frame::Ping { seq: 1, beat: 0, fingerprint: 0 }, Frame::Tool { body: b"?" });
        for other in [
            tool,
            Frame::Message { topic: "", data: b"" },
            Frame::Raft { body: b"" },
            Frame::Packed { len: 1, block: b"x" },
        ] {
            assert_eq!(greeting(&encode(&[ping, other, ping]), false), encode(&[ping]));
            assert!(greeting(&encode(&[other]), true).is_empty());
        }
        assert_eq!(greeting(&encode(&[tool]), false), encode(&[tool]));
    }
}
