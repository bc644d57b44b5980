//! How results look as JSON. Times are milliseconds, with their unit in the key.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use bruit_proto::time::Duration;

/// Three hundred years, in nanoseconds less than 2^63.
const MILLIS_MAX: f64 = 9e12;

fn to_millis(duration: Duration) -> f64 {
    duration.as_nanos() as f64 / 1e6
}

fn from_millis<E: Error>(ms: f64) -> Result<Duration, E> {
    if !(0.0..=MILLIS_MAX).contains(&ms) {
        return Err(E::custom(format!("{ms}: expected a time in milliseconds, from 0 to {MILLIS_MAX}")));
    }
    Ok(Duration::from_nanos(libm::round(ms * 1e6) as u64))
}

/// A duration.
pub(super) mod millis {
    use super::*;

    pub fn serialize<S: Serializer>(duration: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
        to_millis(*duration).serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
        from_millis(f64::deserialize(deserializer)?)
    }
}

/// A duration, or `null` for what never happened.
pub(super) mod maybe_millis {
    use super::*;

    pub fn serialize<S: Serializer>(duration: &Option<Duration>, serializer: S) -> Result<S::Ok, S::Error> {
        duration.map(to_millis).serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
        Option::deserialize(deserializer)?.map(from_millis).transpose()
    }
}

/// Seconds, written as milliseconds.
pub(super) mod seconds_as_millis {
    use super::*;

    pub fn serialize<S: Serializer>(seconds: &f64, serializer: S) -> Result<S::Ok, S::Error> {
        (1000.0 * seconds).serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<f64, D::Error> {
        let ms = f64::deserialize(deserializer)?;
        let near = ms / 1000.0;
        // Division does not always undo a multiplication. The value that is written again must be the same.
        let same = [near, near.next_up(), near.next_down()].into_iter().find(|seconds| 1000.0 * seconds == ms);
        Ok(same.unwrap_or(near))
    }
}

/// Names with durations, in their order.
pub(super) mod named_millis {
    use super::*;

    pub fn serialize<S: Serializer>(named: &[(String, Duration)], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(named.iter().map(|(name, duration)| (name, to_millis(*duration))))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<(String, Duration)>, D::Error> {
        struct Named;

        impl<'de> Visitor<'de> for Named {
            type Value = Vec<(String, Duration)>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("names with milliseconds")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let mut named = Vec::new();
                while let Some((name, ms)) = map.next_entry()? {
                    named.push((name, from_millis(ms)?));
                }
                Ok(named)
            }
        }
        deserializer.deserialize_map(Named)
    }
}

/// A hash, as 16 hexadecimal digits: not every reader has integers of 64 bits.
pub(super) mod hash {
    use super::*;

    pub fn serialize<S: Serializer>(hash: &u64, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&format_args!("{hash:016x}"))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
        let text = String::deserialize(deserializer)?;
        u64::from_str_radix(&text, 16).map_err(|_| D::Error::custom(format!("{text:?}: expected hexadecimal digits")))
    }
}

/// One of a few words that the simulator uses, such as a unit. (With the type itself, serde would borrow it from the text.)
pub(super) type Word = &'static str;

pub(super) fn word<'de, D: Deserializer<'de>>(deserializer: D, words: &[Word]) -> Result<Word, D::Error> {
    let text = String::deserialize(deserializer)?;
    let known = words.iter().find(|word| **word == text);
    known.copied().ok_or_else(|| D::Error::custom(format!("{text:?}: expected one of {}", words.join(", "))))
}

#[cfg(test)]
mod tests {
    use alloc::borrow::ToOwned;

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct All {
        #[serde(with = "millis")]
        a: Duration,
        #[serde(with = "maybe_millis")]
        b: Option<Duration>,
        #[serde(with = "seconds_as_millis")]
        c: f64,
        #[serde(with = "named_millis")]
        d: Vec<(String, Duration)>,
        #[serde(with = "hash")]
        e: u64,
    }

    #[test]
    fn what_is_read_is_what_was_written() {
        let mut rng = bruit_proto::rng::Rng::new(1);
        for _ in 0..1000 {
            let mut time = || Duration::from_nanos(rng.below(1 << 50));
            let d = alloc::vec![("z".to_owned(), time()), ("a".to_owned(), time())];
            let all = All { a: time(), b: Some(time()), c: 0.0, d, e: rng.next_u64() };
            let c = rng.next_u64() as f64 / 1e19;
            let text = serde_json::to_string(&All { c, ..all }).unwrap();
            let read: All = serde_json::from_str(&text).unwrap();
            assert_eq!(serde_json::to_string(&read).unwrap(), text);
            assert!((read.c - c).abs() < 1e-15);
        }
        let text = r#"{"a":0.0,"b":null,"c":0.0,"d":{"z":1.5,"a":0.000001},"e":"00000000000000ff"}"#;
        let read: All = serde_json::from_str(text).unwrap();
        let d = [("z", 1_500_000), ("a", 1)].map(|(name, ns)| (name.to_owned(), Duration::from_nanos(ns))).to_vec();
        assert_eq!(read, All { a: Duration::ZERO, b: None, c: 0.0, d, e: 255 });
        assert_eq!(serde_json::to_string(&read).unwrap(), text.replace("0.000001", "1e-6"));
        for wrong in ["-1", "1e300", "\"1\""] {
            assert!(serde_json::from_str::<All>(&text.replace("0.0,\"b\"", &format!("{wrong},\"b\""))).is_err());
        }
    }
}
