//! Encodes and decodes a frame's body, which is a sequence of postcard values.
//!
//! If the body ends early, the reader returns the default for each missing value. If it continues past the known
//! fields, the reader skips the rest and counts that. A later version can therefore append fields to a frame, and old
//! and new nodes interoperate.

use alloc::vec::Vec;
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use serde::{Deserialize, Serialize};

use crate::id::{COUNTER_MAX, RunId};

/// The bytes violate the format. The node drops and counts the whole packet; its state is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed;

pub type Read<T> = Result<T, Malformed>;

#[derive(Clone, Copy, Debug)]
pub struct Reader<'a> {
    rest: &'a [u8],
    skipped: u32,
}

impl<'a> Reader<'a> {
    pub fn new(bytes: &'a [u8]) -> Reader<'a> {
        Reader { rest: bytes, skipped: 0 }
    }

    pub fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    pub fn len(&self) -> usize {
        self.rest.len()
    }

    /// The unread bytes.
    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// The number of parts so far that had unknown trailing fields.
    pub fn skipped(&self) -> u32 {
        self.skipped
    }

    /// Reads a length-prefixed part with `read`. Any bytes left over are skipped and counted.
    #[inline]
    pub fn part<T>(&mut self, read: impl FnOnce(&mut Reader<'a>) -> Read<T>) -> Read<T> {
        let mut part = Reader::new(self.bytes()?);
        let value = read(&mut part)?;
        self.skipped += part.skipped + u32::from(!part.is_empty());
        Ok(value)
    }

    /// Reads a length-prefixed sequence of parts. Returns their number and their raw bytes.
    #[inline]
    pub fn parts<T>(&mut self, read: impl Fn(&mut Reader<'a>) -> Read<T>) -> Read<(usize, &'a [u8])> {
        let mut parts = Reader::new(self.bytes()?);
        let (all, mut count) = (parts.rest, 0);
        while !parts.is_empty() {
            parts.part(&read)?;
            count += 1;
        }
        self.skipped += parts.skipped;
        Ok((count, all))
    }

    /// The next value, or the default of its type if the body has ended.
    #[inline]
    pub fn value<T: Deserialize<'a> + Default>(&mut self) -> Read<T> {
        if self.rest.is_empty() {
            return Ok(T::default());
        }
        let (value, rest) = postcard::take_from_bytes(self.rest).map_err(|_| Malformed)?;
        self.rest = rest;
        Ok(value)
    }

    #[inline]
    pub fn byte(&mut self) -> Read<u8> {
        let (&first, rest) = self.rest.split_first().ok_or(Malformed)?;
        self.rest = rest;
        Ok(first)
    }

    #[inline]
    pub fn take(&mut self, n: usize) -> Read<&'a [u8]> {
        let (head, rest) = self.rest.split_at_checked(n).ok_or(Malformed)?;
        self.rest = rest;
        Ok(head)
    }

    /// A postcard varint: seven bits per byte, least significant first. Most values fit in one byte.
    #[inline]
    pub fn varint(&mut self) -> Read<u64> {
        match *self.rest {
            [] => Ok(0),
            [byte @ ..0x80, ref rest @ ..] => {
                self.rest = rest;
                Ok(byte.into())
            }
            _ => self.long_varint(),
        }
    }

    fn long_varint(&mut self) -> Read<u64> {
        if let [low, high @ ..0x80, ref rest @ ..] = *self.rest {
            self.rest = rest;
            return Ok(u64::from(low & 0x7f) | u64::from(high) << 7);
        }
        let mut value = 0u64;
        for (i, &byte) in self.rest.iter().enumerate() {
            // The tenth byte holds only the 64th bit.
            if i == 9 && byte > 1 {
                return Err(Malformed);
            }
            value |= u64::from(byte & 0x7f) << (7 * i);
            if byte < 0x80 {
                self.rest = &self.rest[i + 1..];
                return Ok(value);
            }
        }
        Err(Malformed)
    }

    /// A counter that peers increment, such as an epoch, an incarnation or a version. Values above 2^62 are rejected.
    #[inline(always)]
    pub fn counter(&mut self) -> Read<u64> {
        let value = self.varint()?;
        if value <= COUNTER_MAX { Ok(value) } else { Err(Malformed) }
    }

    #[inline]
    pub fn short(&mut self) -> Read<u32> {
        u32::try_from(self.varint()?).map_err(|_| Malformed)
    }

    /// A length-prefixed byte string.
    #[inline]
    pub fn bytes(&mut self) -> Read<&'a [u8]> {
        let len = usize::try_from(self.varint()?).map_err(|_| Malformed)?;
        self.take(len)
    }

    pub fn text(&mut self) -> Read<&'a str> {
        match self.bytes()? {
            [] => Ok(""),
            bytes => core::str::from_utf8(bytes).map_err(|_| Malformed),
        }
    }

    /// Eight bytes, little-endian, never zero. Run ids are random, so a varint would not be shorter.
    #[inline]
    pub fn run(&mut self) -> Read<RunId> {
        let bytes = self.take(8)?.try_into().map_err(|_| Malformed)?;
        RunId::new(u64::from_le_bytes(bytes)).ok_or(Malformed)
    }

    /// The byte 4 or 6, the IP address, the port (little-endian).
    pub fn addr(&mut self) -> Read<SocketAddr> {
        let ip = match self.byte()? {
            4 => IpAddr::V4(Ipv4Addr::from(<[u8; 4]>::try_from(self.take(4)?).map_err(|_| Malformed)?)),
            6 => IpAddr::V6(Ipv6Addr::from(<[u8; 16]>::try_from(self.take(16)?).map_err(|_| Malformed)?)),
            _ => return Err(Malformed),
        };
        let port = u16::from_le_bytes(self.take(2)?.try_into().map_err(|_| Malformed)?);
        if port == 0 { Err(Malformed) } else { Ok(SocketAddr::new(ip, port)) }
    }
}

/// Appends encoded values to the caller's buffer.
#[derive(Debug)]
pub struct Writer<'a>(pub &'a mut Vec<u8>);

impl Writer<'_> {
    #[inline]
    pub fn byte(&mut self, byte: u8) {
        self.0.push(byte);
    }

    #[inline]
    pub fn varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.0.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.0.push(value as u8);
    }

    #[inline]
    pub fn bytes(&mut self, bytes: &[u8]) {
        self.varint(bytes.len() as u64);
        // Many fields are empty, and this avoids a memcpy call for them.
        if !bytes.is_empty() {
            self.0.extend_from_slice(bytes);
        }
    }

    /// Any serde value, in postcard.
    pub fn value(&mut self, value: &impl Serialize) {
        postcard::to_extend(value, self.0).expect("a vector takes any number of bytes");
    }

    pub fn text(&mut self, text: &str) {
        self.bytes(text.as_bytes());
    }

    #[inline]
    pub fn run(&mut self, run: RunId) {
        self.0.extend_from_slice(&run.get().to_le_bytes());
    }

    pub fn addr(&mut self, addr: SocketAddr) {
        match addr.ip() {
            IpAddr::V4(ip) => {
                self.0.push(4);
                self.0.extend_from_slice(&ip.octets());
            }
            IpAddr::V6(ip) => {
                self.0.push(6);
                self.0.extend_from_slice(&ip.octets());
            }
        }
        self.0.extend_from_slice(&addr.port().to_le_bytes());
    }

    /// Appends `body` with a length prefix. The prefix nearly always fits in the one reserved byte, so only a longer
    /// body is moved.
    #[inline]
    pub fn prefixed(&mut self, body: impl FnOnce(&mut Writer<'_>)) {
        let at = self.0.len();
        self.0.push(0);
        body(&mut Writer(self.0));
        let len = self.0.len() - at - 1;
        if len < 0x80 {
            self.0[at] = len as u8;
        } else {
            self.widen_prefix(at, len);
        }
    }

    #[inline(never)]
    fn widen_prefix(&mut self, at: usize, len: usize) {
        let width = len.ilog2() as usize / 7 + 1;
        self.0.resize(at + width + len, 0);
        self.0.copy_within(at + 1..at + 1 + len, at + width);
        for (i, byte) in self.0[at..at + width].iter_mut().enumerate() {
            let goes_on = if i + 1 < width { 0x80 } else { 0 };
            *byte = (len >> (7 * i)) as u8 & 0x7f | goes_on;
        }
    }
}

/// The longest prefix of `text` that fits in `max` bytes.
pub fn cut(text: &str, max: usize) -> &str {
    let mut end = text.len().min(max);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
}

/// Returns `bytes` followed by `value` in postcard.
pub fn with_value(mut bytes: Vec<u8>, value: &impl Serialize) -> Vec<u8> {
    Writer(&mut bytes).value(value);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_missing_at_the_end_is_the_default() {
        let mut buf = Vec::new();
        Writer(&mut buf).varint(300);
        let mut r = Reader::new(&buf);

        assert_eq!(r.varint(), Ok(300));
        assert_eq!(r.varint(), Ok(0));
        assert_eq!(r.text(), Ok(""));
        assert_eq!(r.value::<Option<u8>>(), Ok(None));
        assert_eq!(r.run(), Err(Malformed), "a run id has no default");
    }

    #[test]
    fn what_is_left_of_a_part_is_skipped_and_counted() {
        let mut buf = Vec::new();
        Writer(&mut buf).bytes(&[1, 2, 3]);
        Writer(&mut buf).bytes(&[4]);
        Writer(&mut buf).bytes(&[2, 5, 6, 1, 7]);
        let mut r = Reader::new(&buf);

        assert_eq!((r.part(|r| r.byte()), r.part(|r| r.byte())), (Ok(1), Ok(4)));
        assert_eq!(r.parts(|r| r.byte()), Ok((2, &[2, 5, 6, 1, 7][..])));
        assert_eq!((r.skipped(), r.is_empty()), (2, true));
    }

    #[test]
    fn varints_are_postcards() {
        for value in (0..64).flat_map(|bit| [1u64 << bit, (1 << bit) - 1, u64::MAX >> bit]) {
            let mut buf = Vec::new();
            Writer(&mut buf).varint(value);
            assert_eq!(buf, postcard::to_slice(&value, &mut [0; 10]).unwrap());
            assert_eq!(Reader::new(&buf).varint(), Ok(value));
            assert_eq!(
                Reader::new(&buf[..buf.len() - 1]).varint(),
                if buf.len() == 1 { Ok(0) } else { Err(Malformed) }
            );
        }
        assert_eq!(Reader::new(&[0xff; 10]).varint(), Err(Malformed));
    }

    #[test]
    fn a_long_body_makes_room_for_its_length() {
        for len in [0usize, 1, 127, 128, 300, 20_000] {
            let mut buf = Vec::from([9]);
            Writer(&mut buf).prefixed(|w| (0..len).for_each(|i| w.byte(i as u8)));
            let mut r = Reader::new(&buf[1..]);
            let body = r.bytes().unwrap();

            assert_eq!(body.len(), len);
            assert!(body.iter().enumerate().all(|(i, &b)| b == i as u8));
            assert!(r.is_empty());
        }
    }

    #[test]
    fn counters_nobody_can_reach_are_malformed() {
        let mut buf = Vec::new();
        Writer(&mut buf).varint(COUNTER_MAX + 1);
        assert_eq!(Reader::new(&buf).counter(), Err(Malformed));
    }
}
