//! Durations and sizes, as files, flags and every binding write them.

use alloc::format;
use alloc::string::{String, ToString};

use crate::time::{Duration, nanos};

const SECOND: u64 = 1_000_000_000;

/// In nanoseconds. Months and years are left out, because their lengths vary.
const TIMES: &[(&[&str], u64)] = &[
    (&["w", "week", "weeks"], 7 * 86_400 * SECOND),
    (&["d", "day", "days"], 86_400 * SECOND),
    (&["h", "hr", "hrs", "hour", "hours"], 3600 * SECOND),
    (&["m", "min", "mins", "minute", "minutes"], 60 * SECOND),
    (&["s", "sec", "secs", "second", "seconds"], SECOND),
    (&["ms", "msec", "millisecond", "milliseconds"], 1_000_000),
    (&["us", "µs", "μs", "usec", "microsecond", "microseconds"], 1_000),
    (&["ns", "nsec", "nanosecond", "nanoseconds"], 1),
];

const SIZES: [(&str, u64); 4] = [("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("B", 1)];

/// Reads a sum of terms, such as `1.5s`, `1h30m` or `7 days`.
pub fn duration(text: &str) -> Option<Duration> {
    let (mut rest, mut sum) = (text.trim(), 0u128);
    if rest == "0" {
        return Some(Duration::ZERO);
    }
    loop {
        let (number, unit);
        (number, unit, rest) = term(rest)?;
        // `M` means months in some programs.
        let is_unit = |name: &&str| name.eq_ignore_ascii_case(unit) && unit != "M";
        let &(_, scale) = TIMES.iter().find(|(names, _)| names.iter().any(is_unit))?;
        sum = sum.checked_add(times(number, scale.into())?)?;
        if rest.is_empty() {
            let second = u128::from(SECOND);
            return Some(Duration::new((sum / second).try_into().ok()?, (sum % second) as u32));
        }
    }
}

/// Reads a number of bytes, or a size with a binary unit, which is rounded to whole bytes.
pub fn size(text: &str) -> Option<u64> {
    let (number, unit, "") = term(text.trim())? else { return None };
    match unit.as_bytes() {
        b"" | b"B" | b"bytes" => {
            number.parse().ok().or_else(|| number.trim_end_matches('0').strip_suffix('.')?.parse().ok())
        }
        [_, b'i' | b'I', ..] => parse_size::parse_size(format!("0{number}{unit}")).ok(),
        _ => None,
    }
}

/// The binary spelling of a size such as `10MB` or `10M`, which programs read in two ways.
pub fn unambiguous_size(text: &str) -> Option<String> {
    let (number, unit, "") = term(text.trim())? else { return None };
    let binary = format!("{number}{}iB", unit.to_ascii_uppercase().trim_end_matches('B'));
    size(&binary).map(|_| binary)
}

/// Uses at most hours, which every release reads.
pub fn print_duration(value: Duration) -> String {
    in_largest_unit(nanos(value), TIMES[2..].iter().map(|&(names, scale)| (names[0], scale)))
}

pub fn print_size(value: u64) -> String {
    in_largest_unit(value, SIZES.into_iter())
}

/// Splits off a number and its unit.
fn term(text: &str) -> Option<(&str, &str, &str)> {
    let after = text.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    let (number, after) = (&text[..text.len() - after.len()], after.trim_start());
    let rest = after.trim_start_matches(char::is_alphabetic);
    (!matches!(number, "" | ".")).then(|| (number, &after[..after.len() - rest.len()], rest.trim_start()))
}

/// Multiplies a decimal number, and rounds up, because 0 often disables an option.
fn times(number: &str, scale: u128) -> Option<u128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let mut digits = whole.chars().chain(fraction.chars());
    let all = digits.try_fold(0u128, |sum, c| sum.checked_mul(10)?.checked_add(c.to_digit(10)?.into()))?;
    Some(all.checked_mul(scale)?.div_ceil(10u128.checked_pow(fraction.len().try_into().ok()?)?))
}

fn in_largest_unit(value: u64, mut units: impl Iterator<Item = (&'static str, u64)>) -> String {
    match units.find(|(_, scale)| value.is_multiple_of(*scale)) {
        Some((name, scale)) if value > 0 => format!("{}{name}", value / scale),
        _ => value.to_string(),
    }
}
