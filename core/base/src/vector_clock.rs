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
use serde::de::{self, Deserializer, MapAccess, Visitor};
use serde_json::error::Category;

use crate::error::{Code, Error, Result};
use crate::id::{COUNTER_MAX, NodeName};
use crate::wire::cursor::{Malformed, Read, Reader, Writer};

/// The format version: the first byte of an encoded clock.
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
            // The encoding is canonical, so this detects other formats, truncation, and unsorted names.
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
        let mut json = serde_json::Deserializer::from_str(text);
        let clock = json.deserialize_map(ClockVisitor).and_then(|clock| json.end().map(|()| clock));
        clock.map_err(|e| {
            let at = error_offset(text, &e);
            invalid(format!("vector clock: expected text such as {{\"a\":3,\"b\":1}}; wrong at byte {at}"))
        })
    }
}

fn invalid(text: impl Into<String>) -> Error {
    Error::new(Code::Invalid, text)
}

/// Builds a clock from a JSON object. Deserializing into a map would silently accept duplicate names.
struct ClockVisitor;

impl<'de> Visitor<'de> for ClockVisitor {
    type Value = VectorClock;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object of names and counts")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> core::result::Result<VectorClock, A::Error> {
        let mut clock = VectorClock::new();
        while let Some((name, count)) = map.next_entry::<String, u64>()? {
            if clock.get(&name) > 0 {
                return Err(de::Error::custom("duplicate name"));
            }
            clock.set(&name, count).map_err(|e| de::Error::custom(e.text))?;
        }
        Ok(clock)
    }
}

/// Converts an error's line and column to a byte offset. An unacceptable number is reported at its start.
fn error_offset(text: &str, error: &serde_json::Error) -> usize {
    let line_start: usize = text.split_inclusive('\n').take(error.line().saturating_sub(1)).map(str::len).sum();
    let read = &text.as_bytes()[..text.len().min(line_start + error.column())];
    match error.classify() {
        Category::Eof => text.len(),
        Category::Data => read.iter().rposition(|b| !b"0123456789+-.eE".contains(b)).map_or(0, |at| at + 1),
        Category::Syntax | Category::Io => read.len().saturating_sub(1),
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
    fn an_error_gives_the_offset_of_the_fault() {
        for (text, at) in
            [("{a}", 1), (r#"{"a":-1}"#, 5), ("{\n\"é\": 1.5}", 8), (r#"{"a":1"#, 6), ("{} x", 3), ("", 0)]
        {
            let error = text.parse::<VectorClock>().unwrap_err();
            assert!(error.text.ends_with(&format!("byte {at}")), "{text}: {error}");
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
