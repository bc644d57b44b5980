//! Scores how reliably each member answers pings, from 0 to 100.
//!
//! A member starts at 100. A timeout subtracts 5 and an answer adds 1, so a member that misses one ping in six holds
//! its score, and one that misses more drifts towards 0. Only scores below 100 are stored, so a healthy cluster stores
//! none.

use bruit_base::id::RunId;
use bruit_base::sorted::SortedMap;

const BEST: u32 = 100;
const SILENCE: u32 = 5;

#[derive(Debug, Default)]
pub struct Reliability {
    /// At most one entry per listed member.
    below_best: SortedMap<RunId, u32>,
}

impl Reliability {
    pub fn score(&self, run: RunId) -> u32 {
        self.below_best.get(&run).copied().unwrap_or(BEST)
    }

    pub fn on_silence(&mut self, run: RunId) {
        let score = self.below_best.entry(run).or_insert(BEST);
        *score = score.saturating_sub(SILENCE);
    }

    #[inline]
    pub fn on_answer(&mut self, run: RunId) {
        if self.below_best.is_empty() {
            return;
        }
        if let Some(score) = self.below_best.get_mut(&run) {
            *score += 1;
            if *score == BEST {
                self.below_best.remove(&run);
            }
        }
    }

    /// Drops the score of a run that is no longer listed.
    pub fn forget(&mut self, run: RunId) {
        self.below_best.remove(&run);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_score_falls_faster_than_it_rises_and_stays_within_its_bounds() {
        let (mut reliability, run) = (Reliability::default(), RunId::new(7).unwrap());
        reliability.on_answer(run);
        assert_eq!(reliability.score(run), 100);
        reliability.on_silence(run);
        reliability.on_answer(run);
        assert_eq!(reliability.score(run), 96);
        (0..30).for_each(|_| reliability.on_silence(run));
        assert_eq!(reliability.score(run), 0);
        (0..200).for_each(|_| reliability.on_answer(run));
        assert_eq!((reliability.score(run), reliability.below_best.len()), (100, 0));
        reliability.on_silence(run);
        reliability.forget(run);
        assert_eq!(reliability.score(run), 100, "its next run begins anew");
    }
}
