//! Vector clocks (Fidge 1988, Mattern 1989), for versioning an application's own data.
//!
//! Each participant counts its own events and attaches its clock to what it sends; the receiver merges it into its own.
//! One clock then precedes another exactly if its event happened before the other's.
//!
//! Event logs use dots instead.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::fmt::{self, Write};
use core::str::FromStr;

use ecow::EcoString;

use crate::error::{Code, Error, Result};
use crate::id::{COUNTER_MAX, NodeName};
use crate::wire::cursor::{Malformed, Read, Reader, Writer};

/// The first byte of every clock that was written as bytes.
const FORMAT: u8 = 1;

/// A vector clock: the number of known events per participant. A participant is any valid [`NodeName`].
///
/// A count of zero is the same as no entry. Equal clocks have identical byte and text encodings.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct VectorClock(BTreeMap<EcoString, u64>);

/// The result of [`VectorClock::compare`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Causality {
    /// This clock happened before the other.
    Before,
    /// This clock happened after the other.
    After,
    /// Each clock has events that the other lacks.
    Concurrent,
    Equal,
}

impl VectorClock {
    pub fn new() -> VectorClock {
        VectorClock::default()
    }

    /// Returns a participant's count.
    pub fn get(&self, name: &str) -> u64 {
        self.0.get(name).copied().unwrap_or(0)
    }

    /// Increments a participant's count and returns it, starting at 1.
    ///
    /// Returns `E_INVALID` for an invalid [`NodeName`], and `E_LIMIT` after 2^62 events. A failed call changes nothing.
    pub fn increment(&mut self, name: &str) -> Result<u64> {
        let next = self.get(name) + 1;
        self.set(name, next)?;
        Ok(next)
    }

    /// Sets a participant's count; 0 removes it. Fails like [`VectorClock::increment`].
    pub fn set(&mut self, name: &str, count: u64) -> Result<()> {
        if !NodeName::is_valid(name) {
            return Err(invalid(format!("name {name:?}: expected 1 to 255 bytes without control characters")));
        }
        if count > COUNTER_MAX {
            return Err(Error::new(Code::Limit, format!("{name}: expected a count of at most {COUNTER_MAX}")));
        }
        if count == 0 {
            self.0.remove(name);
        } else {
            self.0.insert(name.into(), count);
        }
        Ok(())
    }

    /// Merges `other` into this clock, taking the maximum of each count.
    pub fn merge(&mut self, other: &VectorClock) {
        for (name, &count) in &other.0 {
            let known = self.0.entry(name.clone()).or_default();
            *known = count.max(*known);
        }
    }

    /// Compares two clocks by the happened-before relation.
    pub fn compare(&self, other: &VectorClock) -> Causality {
        match (other.covers(self), self.covers(other)) {
            (true, true) => Causality::Equal,
            (true, false) => Causality::Before,
            (false, true) => Causality::After,
            (false, false) => Causality::Concurrent,
        }
    }

    fn covers(&self, other: &VectorClock) -> bool {
        other.0.iter().all(|(name, &count)| count <= self.get(name))
    }

    /// Iterates over the nonzero counts, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.iter().map(|(name, &count)| (name.as_str(), count))
    }

    /// Returns the number of participants with a nonzero count.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Encodes the clock compactly: the byte 1, the number of participants, then each name and count.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut w = Writer(&mut bytes);
        w.byte(FORMAT);
        w.varint(self.0.len() as u64);
        for (name, &count) in &self.0 {
            w.text(name);
            w.varint(count);
        }
        bytes
    }

    /// Decodes the output of [`VectorClock::to_bytes`]. Returns `E_INVALID` for anything else.
    pub fn from_bytes(bytes: &[u8]) -> Result<VectorClock> {
        let read = || -> Read<VectorClock> {
            let mut r = Reader::new(bytes);
            let (mut clock, _format, count) = (VectorClock::new(), r.byte()?, r.varint()?);
            for _ in 0..count {
                clock.set(r.text()?, r.varint()?).map_err(|_| Malformed)?;
            }
            // A clock has only one form. So this finds other formats, missing ends, and names in a wrong order.
            if clock.to_bytes() == bytes { Ok(clock) } else { Err(Malformed) }
        };
        read().map_err(|_| invalid("these bytes are not a vector clock"))
    }
}

/// `Less` means happened before, and `Greater` after. Concurrent clocks are unordered.
impl PartialOrd for VectorClock {
    fn partial_cmp(&self, other: &VectorClock) -> Option<Ordering> {
        match self.compare(other) {
            Causality::Before => Some(Ordering::Less),
            Causality::After => Some(Ordering::Greater),
            Causality::Equal => Some(Ordering::Equal),
            Causality::Concurrent => None,
        }
    }
}

/// Writes JSON: `{"a":3,"b":1}`.
impl fmt::Display for VectorClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_char('{')?;
        for (i, (name, count)) in self.iter().enumerate() {
            f.write_str(if i == 0 { "\"" } else { ",\"" })?;
            for c in name.chars() {
                // Names have no control characters, so nothing else has to be escaped.
                if matches!(c, '"' | '\\') {
                    f.write_char('\\')?;
                }
                f.write_char(c)?;
            }
            write!(f, "\":{count}")?;
        }
        f.write_char('}')
    }
}

impl fmt::Debug for VectorClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Parses a JSON object that maps names to integers. Returns `E_INVALID` for anything else, including duplicate names.
impl FromStr for VectorClock {
    type Err = Error;

    fn from_str(text: &str) -> Result<VectorClock> {
        let mut json = Json(text);
        let clock = json.clock();
        clock.filter(|_| json.next_is("")).ok_or_else(|| {
            let at = text.len() - json.0.len();
            invalid(format!("vector clock: expected text such as {{\"a\":3,\"b\":1}}; wrong at byte {at}"))
        })
    }
}

fn invalid(text: impl Into<String>) -> Error {
    Error::new(Code::Invalid, text)
}

/// The JSON text that is left to read.
struct Json<'a>(&'a str);

impl Json<'_> {
    fn clock(&mut self) -> Option<VectorClock> {
        let mut clock = VectorClock::new();
        if !self.take('{') {
            return None;
        }
        if self.take('}') {
            return Some(clock);
        }
        loop {
            let name = self.string()?;
            if !self.take(':') || clock.0.contains_key(&*name) {
                return None;
            }
            let count = self.number()?;
            clock.set(&name, count).ok()?;
            if self.take('}') {
                return Some(clock);
            }
            if !self.take(',') {
                return None;
            }
        }
    }

    fn skip_spaces(&mut self) {
        self.0 = self.0.trim_start_matches([' ', '\t', '\n', '\r']);
    }

    /// Is only `rest` left, besides spaces?
    fn next_is(&mut self, rest: &str) -> bool {
        self.skip_spaces();
        self.0 == rest
    }

    fn take(&mut self, c: char) -> bool {
        self.skip_spaces();
        let rest = self.0.strip_prefix(c);
        self.0 = rest.unwrap_or(self.0);
        rest.is_some()
    }

    fn number(&mut self) -> Option<u64> {
        self.skip_spaces();
        let end = self.0.find(|c: char| !c.is_ascii_digit()).unwrap_or(self.0.len());
        let (digits, rest) = self.0.split_at(end);
        // JSON has no numbers such as 007.
        if digits.len() > 1 && digits.starts_with('0') {
            return None;
        }
        let number = digits.parse().ok()?;
        self.0 = rest;
        Some(number)
    }

    fn string(&mut self) -> Option<String> {
        if !self.take('"') {
            return None;
        }
        let mut text = String::new();
        loop {
            let end = self.0.find(['"', '\\'])?;
            text.push_str(&self.0[..end]);
            let is_end = self.0[end..].starts_with('"');
            self.0 = &self.0[end + 1..];
            if is_end {
                return Some(text);
            }
            text.push(self.escaped()?);
        }
    }

    /// The character after a backslash. Those that stand for control characters are in no valid name.
    fn escaped(&mut self) -> Option<char> {
        let c = self.0.chars().next()?;
        if matches!(c, '"' | '\\' | '/') {
            self.0 = &self.0[1..];
            return Some(c);
        }
        let unit = self.unit()?;
        // Characters beyond 16 bits are written as two units.
        let both = if (0xd800..0xdc00).contains(&unit) {
            self.0 = self.0.strip_prefix('\\')?;
            [unit, self.unit()?]
        } else {
            [unit, 0]
        };
        let used = if both[1] == 0 { &both[..1] } else { &both[..] };
        char::decode_utf16(used.iter().copied()).next()?.ok()
    }

    /// The `u00e9` of `\u00e9`.
    fn unit(&mut self) -> Option<u16> {
        let digits = self.0.strip_prefix('u')?.get(..4)?;
        if !digits.bytes().all(|b| b.is_ascii_hexdigit()) {
            return None;
        }
        self.0 = &self.0[5..];
        u16::from_str_radix(digits, 16).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn clock(counts: &[(&str, u64)]) -> VectorClock {
        let mut clock = VectorClock::new();
        counts.iter().for_each(|&(name, count)| clock.set(name, count).unwrap());
        clock
    }

    #[test]
    fn a_clock_is_after_all_that_was_merged_into_it() {
        let (mut a, mut b) = (VectorClock::new(), VectorClock::new());
        assert_eq!(a.compare(&b), Causality::Equal);
        assert_eq!((a.increment("a"), b.increment("b")), (Ok(1), Ok(1)));
        assert_eq!((a.compare(&b), a.partial_cmp(&b)), (Causality::Concurrent, None));
        b.merge(&a);
        assert_eq!((b.compare(&a), a.compare(&b)), (Causality::After, Causality::Before));
        assert!(a < b && b.get("a") == 1 && b.get("c") == 0);
        a.merge(&b);
        assert_eq!((a.compare(&b), a.clone()), (Causality::Equal, b));
    }

    #[test]
    fn a_participant_without_events_is_the_same_as_none() {
        let mut there = clock(&[("a", 1), ("b", 2)]);
        there.set("b", 0).unwrap();
        assert_eq!((there.len(), &there), (1, &clock(&[("a", 1)])));
        assert_eq!("{\"a\":1,\"b\":0}".parse(), Ok(there));
    }

    #[test]
    fn wrong_names_and_counts_change_nothing() {
        let mut there = clock(&[("a", COUNTER_MAX)]);
        assert_eq!(there.increment("a").unwrap_err().code, Code::Limit);
        assert_eq!(there.increment("").unwrap_err().code, Code::Invalid);
        assert_eq!(there.increment("a\n").unwrap_err().code, Code::Invalid);
        assert_eq!(there, clock(&[("a", COUNTER_MAX)]));
    }

    #[test]
    fn bytes_and_text_are_read_as_they_were_written() {
        for there in [clock(&[]), clock(&[("b", 300), ("a \"\\/é😀", 1), (&"x".repeat(255), COUNTER_MAX)])] {
            let (bytes, text) = (there.to_bytes(), there.to_string());
            assert_eq!(VectorClock::from_bytes(&bytes).as_ref(), Ok(&there));
            assert_eq!(text.parse().as_ref(), Ok(&there));
            for end in 0..bytes.len() {
                assert!(VectorClock::from_bytes(&bytes[..end]).is_err(), "{end} bytes");
            }
            for end in (0..text.len()).filter(|&end| text.is_char_boundary(end)) {
                assert!(text[..end].parse::<VectorClock>().is_err(), "{end} bytes");
            }
        }
        assert_eq!(clock(&[("b", 1), ("a", 3)]).to_string(), "{\"a\":3,\"b\":1}");
    }

    #[test]
    fn text_of_other_programs_is_read() {
        let text = " { \"a\\u00e9\\ud83d\\ude00\" : 3 ,\n\t\"b\\/\\\"\":1}\r\n";
        assert_eq!(text.parse(), Ok(clock(&[("aé😀", 3), ("b/\"", 1)])));
        let wrong = r#"[] { {}} {"a"} {"a":} {"a":-1} {"a":1.5} {"a":1,} {"a":1,"a":2} {"a":01} {a:1} {"":1} {"a\n":1}
            {"\ud83d":1} {"\ud83dx":1} {"\u+0e9":1} {"\udc00":1} {"\u00é":1} {"a":99999999999999999999} {"a":4611686018427387905}
            null"#;
        for wrong in wrong.split_whitespace().chain([""]) {
            assert_eq!(wrong.parse::<VectorClock>().unwrap_err().code, Code::Invalid, "{wrong}");
        }
    }

    #[test]
    fn other_bytes_are_refused() {
        let good = clock(&[("a", 1), ("b", 2)]).to_bytes();
        assert_eq!(good, b"\x01\x02\x01a\x01\x01b\x02");
        let wrong: [&[u8]; 7] = [
            b"",
            b"\x02\x00",
            b"\x01\x02\x01b\x02\x01a\x01",
            b"\x01\x02\x01a\x01\x01a\x01",
            b"\x01\x01\x01a\x00",
            b"\x01\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01",
            b"\x01\x02\x01a\x01\x01b\x02\x00",
        ];
        for wrong in wrong {
            assert_eq!(VectorClock::from_bytes(wrong).unwrap_err().code, Code::Invalid, "{wrong:?}");
        }
    }
}
