//! Nested maps, whose values are collections: sets, counters, registers or maps.
//!
//! Such a map is one collection of the inner kind. The key of an entry is the outer key, a zero byte and the inner key.
//! Everything under an outer key therefore shares a prefix, by which it is read, watched and deleted
//! ([`DeleteAll`](super::batch::Operation::DeleteAll)).
//!
//! An outer key may contain any bytes. The bytes 0 and 1 are escaped as 1 1 and 1 2, which preserves key order. Text
//! contains neither, so a C program can write "ann\0apple".

use alloc::vec::Vec;

/// The prefix of all keys under `outer`.
pub fn prefix(outer: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(outer.len() + 1);
    for &byte in outer {
        match byte {
            0 | 1 => key.extend_from_slice(&[1, byte + 1]),
            _ => key.push(byte),
        }
    }
    key.push(0);
    key
}

/// Splits a key into its outer and inner parts. Returns `None` if it is not a valid nested key.
pub fn split(key: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let end = key.iter().position(|&byte| byte == 0)?;
    let (mut outer, mut bytes) = (Vec::with_capacity(end), key[..end].iter());
    while let Some(&byte) = bytes.next() {
        outer.push(match byte {
            1 => bytes.next().filter(|byte| (1..=2).contains(*byte))? - 1,
            _ => byte,
        });
    }
    Some((outer, &key[end + 1..]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use bruit_base::rng::Rng;

    #[test]
    fn every_key_comes_back_and_keeps_its_place_and_no_prefix_has_keys_of_another() {
        assert_eq!(prefix(b"ann"), b"ann\0");
        let mut rng = Rng::new(1);
        let mut draw = || -> Vec<u8> { (0..rng.below(5)).map(|_| [0, 1, 2, 3, b'a', 255][rng.index(6)]).collect() };
        let mut all = Vec::new();
        for _ in 0..2_000 {
            let (outer, inner) = (draw(), draw());
            let key = [prefix(&outer), inner.clone()].concat();
            assert_eq!(split(&key), Some((outer.clone(), &inner[..])));
            let other = draw();
            assert_eq!(key.starts_with(&prefix(&other)), outer == other);
            all.push((key, (outer, inner)));
        }
        let by_key = |(key, _): &(Vec<u8>, _)| key.clone();
        all.sort_by_key(by_key);
        assert!(all.is_sorted_by_key(|(_, parts)| parts));
        for strange in [&b"ann"[..], b"", b"a\x01", b"\x01\0", b"\x01\x03\0"] {
            assert_eq!(split(strange), None);
        }
    }
}
