//! Compression of byte streams: each part is sent as an lz4 block if that is shorter.

use bruit_proto::message::{Body, CHUNK_MAX, Chunk};

/// An lz4 block after its length, if that is shorter than the data.
pub(super) fn pack(data: &[u8]) -> Option<Chunk> {
    let packed = lz4_flex::block::compress_prepend_size(data);
    (packed.len() < data.len()).then(|| Chunk { body: Body::read("", &packed), is_packed: true })
}

/// `None` if it is no valid block, or if its content is too large for a part. This is checked before memory is
/// allocated for it.
pub(super) fn unpack(data: &[u8]) -> Option<Vec<u8>> {
    let (len, block) = data.split_first_chunk()?;
    let len = u32::from_le_bytes(*len) as usize;
    if len == 0 || len > CHUNK_MAX {
        return None;
    }
    let mut inflated = vec![0; len];
    let count = lz4_flex::block::decompress_into(block, &mut inflated).ok()?;
    (count == len).then_some(inflated)
}

/// For `fuzz/`: any bytes as a compressed part.
#[cfg(feature = "testing")]
pub fn fuzz(bytes: &[u8]) {
    assert!(unpack(bytes).is_none_or(|part| part.len() <= CHUNK_MAX));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packed_data_is_unpacked_unchanged() {
        let data: Vec<u8> = (0..CHUNK_MAX).map(|i| (i / 100) as u8).collect();
        let chunk = pack(&data).expect("it gets shorter");
        assert!(chunk.is_packed && chunk.body.len() < data.len() / 4);
        assert_eq!(unpack(chunk.body.data()), Some(data));
        let noise: Vec<u8> = (0..1000u64).map(|i| bruit_proto::rng::mix(i) as u8).collect();
        assert!(pack(&noise).is_none(), "it goes as it is");
    }

    #[test]
    fn invalid_blocks_are_refused() {
        let good = lz4_flex::block::compress_prepend_size(&[7; 1000]);
        let huge = [&(CHUNK_MAX as u32 + 1).to_le_bytes()[..], &good[4..]].concat();
        let more = [&1001u32.to_le_bytes()[..], &good[4..]].concat();
        let less = [&999u32.to_le_bytes()[..], &good[4..]].concat();
        for bad in [&[][..], &[1, 0, 0], &[0; 4], &huge, &more, &less, &good[..good.len() - 1], &[255; 4]] {
            assert_eq!(unpack(bad), None);
        }
    }
}
