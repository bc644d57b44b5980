//! The application's calls: their states, retries and errors.
//!
//! Real nodes, endpoints and the simulator all run this code. A driver submits each call to the engine, feeds the
//! engine's reports back, and wakes whoever waits.

pub mod candidacy;
pub mod claims;
pub mod errors;
pub mod periodic;

use alloc::format;

use bruit_base::error::{Code, Error, Result};
use bruit_base::id::NodeName;
use bruit_base::wire::agreement::Bytes;

/// Returns the prefix of a namespace's keys. It is also the key of the lock with this name.
pub fn prefix(name: &str) -> Result<Bytes> {
    if !NodeName::is_valid(name) {
        let text = format!("name {name:?}: expected 1 to 255 bytes without control characters");
        return Err(Error::new(Code::Invalid, text));
    }
    Ok([&[name.len() as u8], name.as_bytes()].concat().into())
}

/// Splits a key into its namespace and the rest.
pub fn split_key(key: &[u8]) -> Option<(&[u8], &[u8])> {
    key.split_first().and_then(|(&len, rest)| rest.split_at_checked(len.into()))
}

#[cfg(test)]
mod tests {
    use core::cell::Cell;

    use super::candidacy::{Candidacy, Step};
    use super::claims::{Claims, OnExpiry};
    use super::*;
    use bruit_base::outbox::Agreed;
    use bruit_base::time::{Duration, Instant};
    use bruit_base::wire::agreement::{Answer, Refusal};

    fn at(seconds: u64) -> Instant {
        Instant::ZERO + Duration::from_secs(seconds)
    }

    fn code(result: Result<u64>) -> Code {
        result.unwrap_err().code
    }

    #[test]
    fn a_late_renewal_revives_only_a_claim_that_may_recover() {
        let releases = Cell::new(0);
        let release = || releases.set(releases.get() + 1);
        for (on_expiry, revives) in
            [(OnExpiry::Recover, true), (OnExpiry::Remember, false), (OnExpiry::Forfeit(&release), false)]
        {
            let mut claims = Claims::default();
            let claim = claims.add(1, Bytes::default(), ());
            claims.on_agreed(&Agreed::Granted { claim: 1, fence: 7 });
            claims.note_lease(Some(at(2)));
            assert_eq!(claim.check(at(1), on_expiry), Ok(7));
            assert_eq!([2, 3].map(|now| code(claim.check(at(now), on_expiry))), [Code::Lost; 2]);
            claims.note_lease(Some(at(4)));
            assert_eq!(claim.check(at(3), on_expiry).is_ok(), revives);
        }
        assert_eq!(releases.get(), 1);
    }

    #[test]
    fn a_grant_is_pending_until_its_turn_has_published_the_lease() {
        for (lease, outcome) in [(at(2), Ok(7)), (at(1), Err(Code::Lost))] {
            let mut claims = Claims::default();
            let claim = claims.add(1, Bytes::default(), ());
            claims.note_lease(None);
            claims.on_agreed(&Agreed::Granted { claim: 1, fence: 7 });
            assert_eq!(code(claim.check(at(1), OnExpiry::Remember)), Code::Busy);
            claims.note_lease(Some(lease));
            assert_eq!(claim.check(at(1), OnExpiry::Remember).map_err(|error| error.code), outcome);
        }
    }

    #[test]
    fn a_candidate_claims_again_at_once_after_a_loss_and_later_after_a_refusal() {
        let mut claims = Claims::default();
        let mut candidacy = Candidacy::new(Some(claims.add(1, Bytes::default(), ())));
        claims.on_agreed(&Agreed::Lost { claim: 1 });
        assert_eq!(candidacy.poll(at(1)), Step::Claim);
        candidacy.on_claim(at(1), Ok(claims.add(2, Bytes::default(), ())));
        assert_eq!(code(candidacy.check(|claim| claim.check(at(1), OnExpiry::Recover))), Code::Lost);
        claims.on_agreed(&Agreed::Refused { claim: 2, answer: Answer::Refused(Refusal::Full) });
        assert_eq!([1, 2].map(|now| candidacy.poll(at(now))), [Step::Sleep(Duration::from_secs(1)), Step::Claim]);
    }
}
