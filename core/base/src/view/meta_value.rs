//! Typed metadata values: numbers, booleans and timestamps.
//!
//! Metadata is text on the wire, and each type has one canonical form in all languages. Tags can therefore match such
//! values (`weight=5`), setting an equal value sends nothing, and untyped readers see plain text.
//!
//! | type | text |
//! |---|---|
//! | `i64` | `-7` |
//! | `f64` | the shortest decimal that gives the same number: `0.7`, `7.0`, `1e16` |
//! | `bool` | `true`, `false` |
//! | [`Wall`] | ISO 8601 in UTC, with milliseconds: `2026-12-20T06:03:42.123Z` |
//!
//! JSON has a text form already. `tests/vectors/metadata.txt` has examples, for all languages.

use alloc::format;
use alloc::string::{String, ToString};

use super::Member;
use crate::error::{Code, Error, Result};
use crate::time::Wall;

/// A type that can be stored in metadata. Each has one canonical text form: `-7`, `0.7`, `true`,
/// `2026-12-20T06:03:42.123Z`.
pub trait MetaValue: Sized {
    /// Describes the type in error messages, as in "a whole number".
    const EXPECTED: &'static str;

    fn to_meta(&self) -> String;

    /// Parses the text form, or returns `None` if it is not of this type.
    fn from_meta(text: &str) -> Option<Self>;
}

impl Member {
    /// Parses a metadata value, as in `member.value::<f64>("load")`. Returns `None` if the key is absent, and
    /// `E_INVALID` if the value has another type.
    pub fn value<T: MetaValue>(&self, key: &str) -> Result<Option<T>> {
        self.meta.get(key).map(|value| read(value)).transpose()
    }
}

/// Parses a metadata value. Returns `E_INVALID` if it has another type.
pub fn read<T: MetaValue>(value: &[u8]) -> Result<T> {
    let text = core::str::from_utf8(value).ok();
    text.and_then(T::from_meta).ok_or_else(|| {
        let shown: String = String::from_utf8_lossy(value).chars().take(40).collect();
        Error::new(Code::Invalid, format!("the value is {shown:?}: expected {}", T::EXPECTED))
    })
}

impl MetaValue for i64 {
    const EXPECTED: &'static str = "a whole number such as -7";

    fn to_meta(&self) -> String {
        self.to_string()
    }

    fn from_meta(text: &str) -> Option<i64> {
        text.parse().ok()
    }
}

impl MetaValue for f64 {
    const EXPECTED: &'static str = "a number such as 0.7";

    fn to_meta(&self) -> String {
        format!("{self:?}")
    }

    fn from_meta(text: &str) -> Option<f64> {
        text.parse().ok()
    }
}

impl MetaValue for bool {
    const EXPECTED: &'static str = "true or false";

    fn to_meta(&self) -> String {
        self.to_string()
    }

    fn from_meta(text: &str) -> Option<bool> {
        text.parse().ok()
    }
}

const DAY: u64 = 86_400_000;

/// The last millisecond of the year 9999. Later times are written as this one.
const LAST: u64 = 253_402_300_799_999;

impl MetaValue for Wall {
    const EXPECTED: &'static str = "a time in UTC such as 2026-12-20T06:03:42.123Z";

    fn to_meta(&self) -> String {
        let at = self.0.min(LAST);
        let (year, month, day) = date(at / DAY);
        let (seconds, ms) = (at % DAY / 1000, at % 1000);
        let (hour, minute, second) = (seconds / 3600, seconds / 60 % 60, seconds % 60);
        format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{ms:03}Z")
    }

    /// Accepts any number of decimals, and truncates to milliseconds.
    fn from_meta(text: &str) -> Option<Wall> {
        let (whole, decimals) = match text.strip_suffix('Z')?.split_once('.') {
            Some((whole, decimals)) if (1..=9).contains(&decimals.len()) => (whole, decimals),
            Some(_) => return None,
            None => (text.strip_suffix('Z')?, "0"),
        };
        let shape = whole.bytes().map(|byte| if byte.is_ascii_digit() { b'0' } else { byte });
        if !shape.eq(*b"0000-00-00T00:00:00") || !decimals.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let number = |from: usize, to: usize| whole[from..to].parse::<u64>().ok();
        let (year, month, day) = (number(0, 4)?, number(5, 7)?, number(8, 10)?);
        let (hour, minute, second) = (number(11, 13)?, number(14, 16)?, number(17, 19)?);
        let days = days(year, month, day)?;
        if hour > 23 || minute > 59 || second > 59 {
            return None;
        }
        let ms = format!("{decimals:0<3}")[..3].parse::<u64>().ok()?;
        Some(Wall(days * DAY + (hour * 3600 + minute * 60 + second) * 1000 + ms))
    }
}

/// Converts days since 1970 to a Gregorian year, month and day. Years are counted from March, so that the leap day
/// comes last. 400 years have 146,097 days.
fn date(day: u64) -> (u64, u64, u64) {
    let day = day + 719_468;
    let (era, day) = (day / 146_097, day % 146_097);
    let year = (day - day / 1_460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let day_of_month = day - (153 * month + 2) / 5 + 1;
    let (month, later) = if month < 10 { (month + 3, 0) } else { (month - 9, 1) };
    (400 * era + year + later, month, day_of_month)
}

/// The inverse of `date`. `None` if the date is invalid or before 1970.
fn days(year: u64, month: u64, day: u64) -> Option<u64> {
    if !(1..=12).contains(&month) || day == 0 {
        return None;
    }
    let (year_from_march, month_from_march) =
        if month > 2 { (year, month - 3) } else { (year.checked_sub(1)?, month + 9) };
    let (era, of_era) = (year_from_march / 400, year_from_march % 400);
    let of_year = (153 * month_from_march + 2) / 5 + day - 1;
    let days = (era * 146_097 + of_era * 365 + of_era / 4 - of_era / 100 + of_year).checked_sub(719_468)?;
    (date(days) == (year, month, day)).then_some(days)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check<T: MetaValue>(value: T, text: &str) {
        assert_eq!(value.to_meta(), text);
        assert_eq!(read::<T>(text.as_bytes()).unwrap().to_meta(), text);
    }

    /// Python reads the same file.
    #[test]
    fn every_type_has_the_same_text_in_every_language() {
        let lines = include_str!("../../../../tests/vectors/metadata.txt").lines();
        for line in lines.filter(|line| !line.starts_with('#')) {
            let [kind, value, text] = line.split_whitespace().collect::<Vec<_>>()[..] else { panic!("{line}") };
            match kind {
                "int" => check::<i64>(value.parse().unwrap(), text),
                "float" => check(f64::from_bits(u64::from_str_radix(value, 16).unwrap()), text),
                "bool" => check(value == "1", text),
                "time" => check(Wall(value.parse().unwrap()), text),
                _ => panic!("{line}"),
            }
        }
    }

    #[test]
    fn every_day_has_a_date_and_every_date_a_day() {
        let mut last = (1969, 12, 31);
        for day in 0..=LAST / DAY {
            let next = date(day);
            assert!(next > last && days(next.0, next.1, next.2) == Some(day), "{next:?}");
            last = next;
        }
        assert_eq!(last, (9999, 12, 31));
    }

    #[test]
    fn text_of_another_type_is_an_error_that_names_both() {
        let error = read::<i64>(b"0.7").unwrap_err();
        assert_eq!(
            (error.code, &*error.text),
            (Code::Invalid, "the value is \"0.7\": expected a whole number such as -7")
        );
        assert!(read::<bool>(b"True").is_err() && read::<f64>(b"").is_err() && read::<i64>(b"\xff").is_err());
        assert_eq!(read::<f64>(b"7").unwrap(), 7.0);
        let second = Wall(1_000);
        for same in ["1970-01-01T00:00:01Z", "1970-01-01T00:00:01.0Z", "1970-01-01T00:00:01.000999999Z"] {
            assert_eq!(Wall::from_meta(same), Some(second), "{same}");
        }
        for wrong in ["1970-01-01T00:00:01", "1970-1-01T00:00:01Z", "2026-02-29T00:00:00Z", "2026-01-01T24:00:00Z"] {
            assert_eq!(Wall::from_meta(wrong), None, "{wrong}");
        }
        for wrong in
            ["1969-12-31T23:59:59Z", "1970-01-01T00:00:01.Z", "1970-01-01T00:00:01.+1Z", "Z", "1970-01-01T00:00:0éZ"]
        {
            assert_eq!(Wall::from_meta(wrong), None, "{wrong}");
        }
    }
}
