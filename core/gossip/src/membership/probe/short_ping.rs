//! Short pings: a quiet cluster omits the beat and the fingerprint, which take 12 of the 17 bytes of a PING or an ACK.
//!
//! A round's ping carries a one-byte hash of both in the beat field. A receiver with the same table and nearly the same
//! beat computes the same hash, and replies with only the sequence number. Any other receiver replies with its beat and
//! fingerprint, as it would to a full ping. In 124 of 127 rounds, a mismatch therefore shows up as early as with full
//! pings.
//!
//! A member that predates short pings sees a very old beat, ignores it, and replies in full.

use bruit_base::config::Config;
use bruit_base::rng::mix;
use bruit_base::time::nanos;

/// The number of values of a one-byte varint.
pub(super) const ONE_BYTE: u64 = 128;

/// Beats match if they fall in the same or adjacent slices of a period. A slice is half a step of the ping grid.
const PARTS: u64 = 32;

/// Whether a PING with these fields is a short one.
#[inline]
pub fn is_short(beat: u64, fingerprint: u64) -> bool {
    fingerprint == 0 && (1..ONE_BYTE).contains(&beat)
}

/// The hash that stands for a beat and a fingerprint.
pub(super) fn check(config: &Config, beat: u64, fingerprint: u64) -> u64 {
    hash(part(config, beat), fingerprint)
}

/// Whether the sender of a short ping has this fingerprint, and nearly this beat.
pub(super) fn agrees(config: &Config, theirs: u64, beat: u64, fingerprint: u64) -> bool {
    let part = part(config, beat);
    [part, part.wrapping_sub(1), part + 1].into_iter().any(|part| hash(part, fingerprint) == theirs)
}

fn part(config: &Config, beat: u64) -> u64 {
    beat / (nanos(config.probe_interval) / 1_000_000 / PARTS).max(1)
}

/// `part` changes every round, so two tables whose hashes collide are told apart in the next round.
fn hash(part: u64, fingerprint: u64) -> u64 {
    1 + mix(part ^ fingerprint) % (ONE_BYTE - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In how many of 1,000 rounds the receiver agrees, if its beat is ahead by `skew` and it has that fingerprint.
    fn agreed(skew: u64, fingerprint: u64) -> usize {
        let config = Config::new();
        let agrees = |beat: &u64| agrees(&config, check(&config, *beat, mix(7)), beat + skew, fingerprint);
        (1..=1_000).map(|round| round * 1_000).filter(agrees).count()
    }

    #[test]
    fn the_same_table_agrees_although_the_ping_took_some_time() {
        assert_eq!([0, 1, 31].map(|skew| agreed(skew, mix(7))), [1_000; 3]);
    }

    #[test]
    fn another_table_or_another_beat_rarely_agrees() {
        for (skew, fingerprint) in [(0, mix(8)), (70, mix(7)), (127 * 31, mix(7)), (60_000, mix(7))] {
            assert!(agreed(skew, fingerprint) < 45, "{skew} ms");
        }
    }
}
