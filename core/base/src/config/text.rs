//! Option values as text: `"200ms"`, `"64KiB"`, `"1.5"`, `"lan"`. `parse` reads exactly what `print` writes.

use alloc::format;
use alloc::string::{String, ToString};
use core::net::{IpAddr, SocketAddr};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use zeroize::Zeroizing;

use super::{Milli, OptionKind, SEATS_MAX, address, expansion, list, redact, units};
use crate::error::{Code, Error, Result};
use crate::id::NodeName;
use crate::time::Duration;

/// The syntax of one kind of value, which the `range` of `read` also uses.
pub(super) trait Codec {
    type Value;
    const KIND: OptionKind;
    const UNIT: &'static str = "";
    /// The expected syntax, for error messages.
    const EXPECTED: &'static str;
    /// Shown if the row has no range.
    const BOUNDS: &'static str = Self::EXPECTED;
    const CHOICES: &'static [&'static str] = &[];
    const CODE: Code = Code::Invalid;

    fn parse(text: &str) -> Option<Self::Value>;
    fn print(value: &Self::Value) -> String;

    fn within(_value: &Self::Value, _low: &Self::Value, _high: &Self::Value) -> bool {
        true
    }

    /// The advice for a `text` that `parse` rejected.
    fn expected(_text: &str) -> String {
        Self::EXPECTED.into()
    }

    #[inline(never)]
    fn read(key: &str, text: &str, range: Option<(&str, &str)>) -> Result<Self::Value> {
        let refuse = |expected: &str| refusal(Self::CODE, Self::KIND, key, text, expected);
        let value = Self::parse(text).ok_or_else(|| refuse(&Self::expected(text)))?;
        if let Some((low, high)) = range
            && let (Some(least), Some(most)) = (Self::parse(low), Self::parse(high))
            && !Self::within(&value, &least, &most)
        {
            return Err(refuse(&format!("{low} to {high}")));
        }
        Ok(value)
    }
}

#[inline(never)]
fn refusal(code: Code, kind: OptionKind, key: &str, text: &str, expected: &str) -> Error {
    let shown = if kind == OptionKind::Text { redact(text) } else { text.into() };
    Error::new(code, format!("{key} = {shown:?}: expected {expected}"))
}

macro_rules! ordered {
    () => {
        fn within(value: &Self::Value, low: &Self::Value, high: &Self::Value) -> bool {
            (low..=high).contains(&value)
        }
    };
}

pub(super) struct Bool;

impl Codec for Bool {
    type Value = bool;
    const KIND: OptionKind = OptionKind::Bool;
    const EXPECTED: &'static str = "true or false";
    const CHOICES: &'static [&'static str] = &["true", "false"];

    fn parse(text: &str) -> Option<bool> {
        match &*text.to_ascii_lowercase() {
            "true" | "yes" | "on" | "1" => Some(true),
            "false" | "no" | "off" | "0" => Some(false),
            _ => None,
        }
    }

    fn print(value: &bool) -> String {
        value.to_string()
    }
}

pub(super) struct Count;

impl Codec for Count {
    type Value = usize;
    const KIND: OptionKind = OptionKind::Count;
    const EXPECTED: &'static str = "a whole number";

    fn parse(text: &str) -> Option<usize> {
        usize::try_from(digits(text)?).ok()
    }

    fn print(value: &usize) -> String {
        value.to_string()
    }

    ordered!();
}

/// A number that takes 32 bits in a packet.
pub(super) struct Number;

impl Codec for Number {
    type Value = u32;
    const KIND: OptionKind = OptionKind::Count;
    const EXPECTED: &'static str = "a whole number below 2^32";

    fn parse(text: &str) -> Option<u32> {
        u32::try_from(digits(text)?).ok()
    }

    fn print(value: &u32) -> String {
        value.to_string()
    }

    ordered!();
}

pub(super) struct Size;

impl Codec for Size {
    type Value = usize;
    const KIND: OptionKind = OptionKind::Size;
    const UNIT: &'static str = "bytes";
    const EXPECTED: &'static str = "a size such as 1400B, 64KiB or 1MiB";

    fn parse(text: &str) -> Option<usize> {
        units::size(text)?.try_into().ok()
    }

    fn expected(text: &str) -> String {
        let hint =
            units::unambiguous_size(text).map(|size| format!("; that unit can mean 1000 or 1024, so write {size}"));
        format!("{}{}", Self::EXPECTED, hint.unwrap_or_default())
    }

    fn print(value: &usize) -> String {
        units::print_size(*value as u64)
    }

    ordered!();
}

/// A duration. The unit is required, since a bare number could mean seconds or milliseconds.
pub(super) struct Time;

impl Codec for Time {
    type Value = Duration;
    const KIND: OptionKind = OptionKind::Duration;
    const UNIT: &'static str = "time";
    const EXPECTED: &'static str = "a duration with its unit, such as 200ms, 1.5s, 1h30m or 7d";

    fn parse(text: &str) -> Option<Duration> {
        units::duration(text).filter(|time| u64::try_from(time.as_nanos()).is_ok())
    }

    fn print(value: &Duration) -> String {
        units::print_duration(*value)
    }

    ordered!();
}

pub(super) struct Ratio;

impl Codec for Ratio {
    type Value = Milli;
    const KIND: OptionKind = OptionKind::Ratio;
    const EXPECTED: &'static str = "a factor with at most three decimals, such as 1.5";

    fn parse(text: &str) -> Option<Milli> {
        u32::try_from(decimal(text, 1000)?).ok().map(Milli)
    }

    fn print(value: &Milli) -> String {
        value.to_string()
    }

    ordered!();
}

/// A node name, or empty to generate one.
pub(super) struct Name;

impl Codec for Name {
    type Value = String;
    const KIND: OptionKind = OptionKind::Text;
    const EXPECTED: &'static str = "at most 255 bytes without control characters";

    fn parse(text: &str) -> Option<String> {
        (text.is_empty() || NodeName::is_valid(text)).then(|| text.into())
    }

    fn print(value: &String) -> String {
        value.clone()
    }
}

/// A list of member names.
pub(super) struct Names;

impl Codec for Names {
    type Value = String;
    const KIND: OptionKind = OptionKind::Text;
    const EXPECTED: &'static str = "at most 9 distinct member names separated by commas, or nothing";

    fn parse(text: &str) -> Option<String> {
        let names = list::items(text)?;
        let is_new =
            |(at, name): (usize, &&str)| NodeName::is_valid(name) && !name.contains(',') && !names[..at].contains(name);
        // The comma keeps a single name from being split when it is read again.
        let end = if matches!(names[..], [name] if name.contains([' ', ';'])) { "," } else { "" };
        (names.len() <= SEATS_MAX && names.iter().enumerate().all(is_new)).then(|| names.join(",") + end)
    }

    fn print(value: &String) -> String {
        value.clone()
    }
}

/// The names in a list.
pub(super) fn names(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|name| !name.is_empty())
}

/// A file or directory. If it is empty, there is none.
pub(super) struct Path;

impl Codec for Path {
    type Value = String;
    const KIND: OptionKind = OptionKind::Text;
    const EXPECTED: &'static str = "a path of at most 4000 bytes without control characters, or nothing";

    fn parse(text: &str) -> Option<String> {
        expansion::home(text).filter(|path| path.len() <= 4000 && !path.chars().any(char::is_control))
    }

    fn expected(text: &str) -> String {
        expansion::home(text).map_or("a full path, because that home directory is unknown", |_| Self::EXPECTED).into()
    }

    fn print(value: &String) -> String {
        value.clone()
    }
}

/// The address to listen on. Port 0 takes any free port.
pub(super) struct Listen;

impl Codec for Listen {
    type Value = String;
    const KIND: OptionKind = OptionKind::Text;
    const EXPECTED: &'static str = "host:port, such as 0.0.0.0:18946 or [::]:18946, or :18946";
    const CODE: Code = Code::Address;

    fn parse(text: &str) -> Option<String> {
        address::listen(text).map(|_| text.into())
    }

    fn expected(text: &str) -> String {
        address::expected(text, Self::EXPECTED)
    }

    fn print(value: &String) -> String {
        value.clone()
    }
}

/// The advertised address, or empty to derive it.
pub(super) struct Advertised;

impl Codec for Advertised {
    type Value = String;
    const KIND: OptionKind = OptionKind::Text;
    const EXPECTED: &'static str = "host:port with a port above 0, such as 203.0.113.7:18946, or nothing";
    const CODE: Code = Code::Address;

    fn parse(text: &str) -> Option<String> {
        (text.is_empty() || address::is_advertised(text)).then(|| text.into())
    }

    fn expected(text: &str) -> String {
        address::expected(text, Self::EXPECTED)
    }

    fn print(value: &String) -> String {
        value.clone()
    }
}

/// The monitoring server's address, or empty for none. A bare port binds to 127.0.0.1.
pub(super) struct HttpAddress;

impl Codec for HttpAddress {
    type Value = String;
    const KIND: OptionKind = OptionKind::Text;
    const EXPECTED: &'static str = match cfg!(feature = "http") {
        true => "a port, such as 9100, or address:port, such as 0.0.0.0:9100, or nothing",
        false => "nothing, because bruit was built without the `http` feature",
    };
    const BOUNDS: &'static str = "a port, such as 9100, or address:port, such as 0.0.0.0:9100, or nothing";
    const CODE: Code = Code::Address;

    fn parse(text: &str) -> Option<String> {
        let has_port = || address::split(text).is_some_and(|parts| parts.port.is_some());
        (text.is_empty() || cfg!(feature = "http") && has_port()).then(|| text.into())
    }

    fn expected(text: &str) -> String {
        address::expected(text, Self::EXPECTED)
    }

    fn print(value: &String) -> String {
        value.clone()
    }
}

/// A name server, or empty for the system's.
pub(super) struct NameServer;

impl Codec for NameServer {
    type Value = String;
    const KIND: OptionKind = OptionKind::Text;
    const EXPECTED: &'static str =
        "an IP address, with or without a port, such as 10.0.0.53 or [fd00::53]:5353, or nothing";
    const CODE: Code = Code::Address;

    fn parse(text: &str) -> Option<String> {
        (text.is_empty() || name_server(text).is_some()).then(|| text.into())
    }

    fn print(value: &String) -> String {
        value.clone()
    }
}

/// Parses a name server's address. The port defaults to 53.
pub(super) fn name_server(text: &str) -> Option<SocketAddr> {
    let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
    let with_port = text.parse().ok().filter(|addr: &SocketAddr| addr.port() > 0);
    with_port.or_else(|| Some(SocketAddr::new(bare.parse::<IpAddr>().ok()?, 53)))
}

/// Decodes a key from base64 (44 characters) or hex (64). It reports no reason, since a key must never reach an error
/// message.
pub(super) fn key_bytes(text: &str) -> Option<Zeroizing<[u8; 32]>> {
    let mut key = Zeroizing::new([0; 32]);
    match text.len() {
        64 => {
            for (byte, pair) in key.iter_mut().zip(text.as_bytes().as_chunks::<2>().0) {
                let digit = |b: u8| char::from(b).to_digit(16);
                *byte = (digit(pair[0])? << 4 | digit(pair[1])?) as u8;
            }
        }
        44 if STANDARD.decode_slice(text, &mut *key) == Ok(32) => {}
        _ => return None,
    }
    Some(key)
}

fn digits(text: &str) -> Option<u64> {
    match !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit()) {
        true => text.parse().ok(),
        false => None,
    }
}

/// Reads `12` or `1.5` as a multiple of `1 / scale`. `None` if the result is not whole or does not fit.
fn decimal(text: &str, scale: u64) -> Option<u64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let whole = digits(whole)?.checked_mul(scale)?;
    let tenths = 10u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    let part = u128::from(digits(fraction)?).checked_mul(u128::from(scale))?;
    if part % tenths != 0 {
        return None;
    }
    whole.checked_add(u64::try_from(part / tenths).ok()?)
}

/// The option that the user probably meant.
pub(super) fn nearest<'a>(wrong: &str, keys: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let wrong = wrong.to_ascii_lowercase().replace('-', "_");
    if wrong.len() > 40 {
        return None;
    }
    keys.map(|key| (edits(&wrong, key), key))
        .min()
        .filter(|(edits, key)| *edits <= key.len().min(wrong.len()) / 3 + 1)
        .map(|(_, key)| key)
}

/// The Levenshtein distance.
fn edits(a: &str, b: &str) -> usize {
    let mut row: alloc::vec::Vec<usize> = (0..=b.len()).collect();
    for (i, x) in a.bytes().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, y) in b.bytes().enumerate() {
            let change = diagonal + usize::from(x != y);
            diagonal = row[j + 1];
            row[j + 1] = change.min(row[j] + 1).min(diagonal + 1);
        }
    }
    row[b.len()]
}
