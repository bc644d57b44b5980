//! Reads the validity of an X.509 certificate (RFC 5280 §4.1), which rustls does not expose. It serves only warnings.

use bruit_base::time::Wall;

/// The tag of the optional field `version`.
const VERSION: u8 = 0xa0;
const UTC_TIME: u8 = 0x17;

/// Returns `notBefore` and `notAfter`.
pub fn validity(der: &[u8]) -> Option<(Wall, Wall)> {
    let (_, certificate) = elements(der).next()?;
    let (_, signed) = elements(certificate).next()?;
    // It follows the serial number, the signature's algorithm and the issuer.
    let (_, validity) = elements(signed).skip_while(|&(tag, _)| tag == VERSION).nth(3)?;
    let mut times = elements(validity).map(|(tag, text)| time(tag, text));
    Some((times.next()??, times.next()??))
}

/// The tags and contents of consecutive DER elements.
fn elements(mut rest: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (&[tag, first], after) = rest.split_first_chunk()?;
        let (digits, after) = after.split_at_checked(first.saturating_sub(0x80).into())?;
        let long = digits.iter().try_fold(0usize, |len, &digit| Some(len.checked_mul(256)? | usize::from(digit)))?;
        let content;
        (content, rest) = after.split_at_checked(if first < 0x80 { first.into() } else { long })?;
        Some((tag, content))
    })
}

/// `YYMMDDHHMMSSZ` or `YYYYMMDDHHMMSSZ`.
fn time(tag: u8, text: &[u8]) -> Option<Wall> {
    let number = |digits: &[u8]| str::from_utf8(digits).ok()?.parse::<u16>().ok().map(i64::from);
    let (year, rest) = text.strip_suffix(b"Z")?.split_at_checked(if tag == UTC_TIME { 2 } else { 4 })?;
    let year = number(year).map(|year| if tag == UTC_TIME { 1950 + (year + 50) % 100 } else { year })?;
    let [month, day, hour, minute, second] = *rest.chunks(2).map(number).collect::<Option<Vec<_>>>()? else {
        return None;
    };
    // Years begin in March here, so that the leap day comes last.
    let (year, month) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    let days = year * 365 + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day - 719_469;
    Some(Wall((((days * 24 + hour) * 60 + minute) * 60 + second).max(0).unsigned_abs() * 1000))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_around_a_leap_day_are_converted() {
        assert_eq!(time(UTC_TIME, b"700101000001Z"), Some(Wall(1000)));
        assert_eq!(time(UTC_TIME, b"280229000000Z"), Some(Wall(1_835_395_200_000)));
        assert_eq!(time(0x18, b"20280301000000Z"), Some(Wall(1_835_481_600_000)));
    }

    proptest::proptest! {
        #[test]
        fn no_certificate_panics(bytes: Vec<u8>) {
            let _ = (validity(&bytes), time(UTC_TIME, &bytes));
        }
    }
}
