//! Packet compression (option `compress_min`).
//!
//! If a packet's frames total at least that many bytes, one PACKED frame replaces them, provided that it is shorter.
//! Only members that also set the option, with the same `compressor`, get such packets.
//!
//! Compression happens outside the engine and its lock, so every limit counts uncompressed bytes. A packet may not
//! decompress to more than the normal packet limit, which is checked before allocating.

use std::borrow::Cow;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use crate::delivery::finders::Compressor;
use crate::stats::Tally;
use bruit_os::lock::Mutex;
use bruit_proto::config::Config;
use bruit_proto::engine::Inbound;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::RunId;
use bruit_proto::outbox::Packet;
use bruit_proto::sorted::SortedSet;
use bruit_proto::wire::encryption::{ENVELOPE_MAX, HEADER};
use bruit_proto::wire::frame::{Frame, Frames};

/// What a node packs, and for whom.
pub(crate) struct Packing {
    /// 0: nothing is packed.
    least: usize,
    codec: Codec,
    /// The members that unpack.
    able: Mutex<SortedSet<RunId>>,
    is_any: AtomicBool,
}

enum Codec {
    Lz4,
    Snappy,
    /// The node drops it together with its other callbacks.
    Application(Weak<dyn Compressor>),
}

impl Packing {
    pub(crate) fn new(config: &Config, own: Option<&Arc<dyn Compressor>>) -> Result<Packing> {
        let refuse = |why| Err(Error::new(Code::Invalid, format!("compressor = {:?}: {why}", config.compressor)));
        let codec = match (&*config.compressor.to_ascii_lowercase(), own) {
            ("lz4", None) => Codec::Lz4,
            ("snappy", None) => Codec::Snappy,
            ("lz4" | "snappy" | "", Some(_)) => {
                return refuse("the program has set its own compressor; give it another name");
            }
            (_, Some(own)) => Codec::Application(Arc::downgrade(own)),
            (_, None) => return refuse("expected lz4, snappy, or a compressor that the program sets before the start"),
        };
        if config.compress_min == 0 && !matches!(codec, Codec::Lz4) {
            return refuse("compression is off; also set compress_min, for example to 256B");
        }
        Ok(Packing { least: config.compress_min, codec, able: Mutex::default(), is_any: AtomicBool::new(false) })
    }

    pub(crate) fn is_on(&self) -> bool {
        self.least > 0
    }

    /// Whether that run unpacks.
    pub(crate) fn note(&self, run: RunId, is_able: bool) {
        let mut able = self.able.lock();
        if is_able {
            able.insert(run)
        } else {
            able.remove(&run)
        };
        self.is_any.store(!able.is_empty(), Relaxed);
    }

    /// Packs the frames of a packet, if its receiver unpacks and if that makes them shorter.
    #[inline]
    pub(crate) fn pack(&self, tally: &Tally, packet: &mut Packet) {
        let frames = packet.buf.get(HEADER..).unwrap_or_default();
        if !self.is_on() || frames.len() < self.least || !self.is_any.load(Relaxed) {
            return;
        }
        if !packet.to.run.is_some_and(|run| self.able.lock().contains(&run)) {
            return;
        }
        let Some(block) = self.codec.compress(frames) else { return };
        let len = frames.len();
        if block.len() + OVERHEAD < len {
            packet.buf.truncate(HEADER);
            Frame::Packed { len: len as u64, block: &block }.write(&mut packet.buf);
            tally.packed_saved.fetch_add((len - packet.frames().len()) as u64, Relaxed);
        }
    }

    /// The frames of a packet that has arrived, as they were before packing. `None`: they are no valid block, or too
    /// large. They are counted.
    pub(crate) fn unpacked<'a>(&self, tally: &Tally, packet: &Inbound<'a>) -> Option<Cow<'a, [u8]>> {
        let is_packed = packet.frames.first().is_some_and(|&kind| Frame::is_packed(kind));
        // The engine drops a frame PACKED, and counts it as one that its sender may not send.
        if !is_packed || !self.is_on() || packet.stranger {
            return Some(Cow::Borrowed(packet.frames));
        }
        let plain = self.codec.unpack(packet.frames);
        tally.packed_bad.fetch_add(plain.is_none().into(), Relaxed);
        plain.map(Cow::Owned)
    }
}

/// How many bytes a frame PACKED has at most, besides its block: its kind, and three lengths.
const OVERHEAD: usize = 1 + 3 * 5;

impl Codec {
    fn compress(&self, frames: &[u8]) -> Option<Vec<u8>> {
        match self {
            Codec::Lz4 => Some(lz4_flex::block::compress(frames)),
            Codec::Snappy => snap::raw::Encoder::new().compress_vec(frames).ok(),
            Codec::Application(own) => {
                let mut block = vec![0; frames.len()];
                let len = catch_unwind(AssertUnwindSafe(|| own.upgrade()?.compress(frames, &mut block))).ok()??;
                block.truncate(len);
                Some(block)
            }
        }
    }

    fn unpack(&self, frames: &[u8]) -> Option<Vec<u8>> {
        let Some(Frame::Packed { len, block }) = Frames::parse(frames).ok()?.next() else { return None };
        let len = usize::try_from(len).ok().filter(|&len| len <= ENVELOPE_MAX)?;
        let mut plain = vec![0; len];
        let count = match self {
            Codec::Lz4 => lz4_flex::block::decompress_into(block, &mut plain).ok(),
            Codec::Snappy => snap::raw::Decoder::new().decompress(block, &mut plain).ok(),
            Codec::Application(own) => {
                catch_unwind(AssertUnwindSafe(|| own.upgrade()?.decompress(block, &mut plain))).ok()?
            }
        };
        (count == Some(len)).then_some(plain)
    }
}

/// For fuzzing: the frames in a frame PACKED, by either built-in compressor.
pub fn unpack(frames: &[u8]) -> Option<Vec<u8>> {
    Codec::Lz4.unpack(frames).or_else(|| Codec::Snappy.unpack(frames))
}

#[cfg(test)]
mod tests {
    use super::*;
    use bruit_proto::outbox::{Destination, Via};

    fn lz4(least: usize) -> Packing {
        let mut config = Config::new();
        config.compress_min = least;
        Packing::new(&config, None).unwrap()
    }

    fn packet(run: u64, frames: &[u8]) -> Packet {
        let addr = "127.0.0.1:1".parse().unwrap();
        let to = Destination { addr, run: RunId::new(run), via: Via::Stream };
        Packet { to, buf: [&[0; HEADER], frames].concat() }
    }

    fn inbound(frames: &[u8]) -> Inbound<'_> {
        let (from, run) = ("127.0.0.1:1".parse().unwrap(), RunId::new(1).unwrap());
        Inbound { from, run, stranger: false, via: Via::Stream, frames }
    }

    fn packed(len: u64, block: &[u8]) -> Vec<u8> {
        let mut frames = Vec::new();
        Frame::Packed { len, block }.write(&mut frames);
        frames
    }

    #[test]
    fn only_large_packets_for_members_that_unpack_get_shorter() {
        let packing = lz4(100);
        packing.note(RunId::new(1).unwrap(), true);
        packing.note(RunId::new(2).unwrap(), true);
        packing.note(RunId::new(2).unwrap(), false);
        let (text, noise) = ([7; 5000], std::array::from_fn::<u8, 5000, _>(|i| bruit_proto::rng::mix(i as u64) as u8));
        let tally = Tally::default();
        let sent = |run, frames: &[u8]| {
            let mut packet = packet(run, frames);
            packing.pack(&tally, &mut packet);
            assert_eq!(packing.unpacked(&tally, &inbound(packet.frames())).as_deref(), Some(frames));
            packet.frames().len()
        };
        assert!(sent(1, &text) < 100);
        assert_eq!((sent(1, &text[..99]), sent(2, &text), sent(0, &text)), (99, 5000, 5000));
        assert_eq!(sent(1, &noise), 5000);
        assert!(tally.packed_saved.load(Relaxed) > 4900);
    }

    #[test]
    fn bombs_and_damaged_blocks_are_dropped_and_counted() {
        let (packing, tally) = (lz4(100), Tally::default());
        let refused = |len, block: &[u8]| packing.unpacked(&tally, &inbound(&packed(len, block))).is_none();
        let bomb = lz4_flex::block::compress(&vec![0; ENVELOPE_MAX + 1]);
        assert!(refused(ENVELOPE_MAX as u64 + 1, &bomb) && refused(u64::MAX, &bomb));
        assert!(refused(ENVELOPE_MAX as u64, &bomb), "it has more than it states");
        let good = lz4_flex::block::compress(&[7; 1000]);
        assert!(refused(1000, &good[..good.len() - 1]) && refused(999, &good) && refused(1001, &good));
        assert!(refused(1000, &[]) && refused(1000, &[255; 9]));
        let whole = packed(1000, &good);
        assert!(packing.unpacked(&tally, &inbound(&whole[..9])).is_none());
        assert_eq!(tally.packed_bad.load(Relaxed), 9);
        assert_eq!(packing.unpacked(&tally, &inbound(&whole)).as_deref(), Some(&[7; 1000][..]));
        // Strangers, and nodes without the option, cost nothing.
        let left = |packing: &Packing, stranger| {
            packing.unpacked(&tally, &Inbound { stranger, ..inbound(&whole) }).unwrap().len()
        };
        assert_eq!((left(&packing, true), left(&lz4(0), false)), (whole.len(), whole.len()));
    }
}
