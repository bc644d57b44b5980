//! The errors of calls that the voters refuse or do not answer.

use alloc::borrow::ToOwned;
use alloc::format;
use alloc::string::String;

use super::split_key;
use bruit_base::error::{Code, Error};
use bruit_base::time::Duration;
use bruit_base::wire::agreement::{Answer, Refusal};

/// The error for a write, release or hand-over that has timed out.
pub fn operation_timed_out(has_quorum: bool) -> Error {
    if has_quorum {
        return Error::new(Code::Timeout, "the voters did not commit the operation in time; it may still commit");
    }
    Error::new(Code::NoQuorum, "no majority of the voters (quorum) has answered; the operation may still commit")
}

/// The error for a linearizable read or a read barrier that has timed out.
pub fn read_timed_out(has_quorum: bool) -> Error {
    if has_quorum {
        return Error::new(Code::Timeout, "the voters did not answer the read in time; try again");
    }
    Error::new(
        Code::NoQuorum,
        "no majority of the voters (quorum) has answered the read; start them, or run `bruit doctor`",
    )
}

/// The error for an operation whose session ended before the answer.
pub fn outcome_unknown() -> Error {
    Error::new(Code::Timeout, "this node was cut off from the voters during the call; the outcome is unknown")
}

/// The error for an ID that the application does not hold.
pub fn released() -> Error {
    Error::new(Code::State, "the claim has been released")
}

/// Converts a negative response from the voters to an error.
pub fn refused(answer: Answer) -> Error {
    let (code, text) = match answer {
        Answer::Taken => (Code::Busy, "others hold the key".to_owned()),
        Answer::Lost => (Code::Lost, "the claim had already ended; nothing changed".to_owned()),
        Answer::Changed { at, version } => (
            Code::Changed,
            format!("write {at}: the key has version {version}, not the expected one; nothing was written"),
        ),
        Answer::Refused(Refusal::Full) => {
            (Code::Limit, "the voters' store is full: delete keys, release claims, or raise quorum_max_keys or quorum_max_bytes; nothing changed".to_owned())
        }
        Answer::Refused(Refusal::Unsupported) => (Code::Unsupported, "a present or proposed voter runs a release that lacks this operation: upgrade it (`bruit doctor` names it); nothing changed".to_owned()),
        Answer::Refused(Refusal::Permits) => (
            Code::Invalid,
            "other claims of the key have a different number of permits; nothing was claimed".to_owned(),
        ),
        Answer::Refused(Refusal::NoCandidate) => {
            (Code::NotFound, "that member is not waiting for the key; nothing changed".to_owned())
        }
        Answer::Refused(Refusal::Resting) => (
            Code::Busy,
            "the voters grant nothing until the leases of an earlier Raft group have expired; try again".to_owned(),
        ),
        Answer::Granted(_) | Answer::Waits | Answer::Ended | Answer::Written(_) => {
            (Code::Remote, "the voters' response does not match the request; report this as a bug".to_owned())
        }
    };
    Error::new(code, text)
}

/// Says why a new group grants nothing, and for how long.
pub fn describe_rest(left: Duration) -> String {
    format!(
        "the voters have just started, and grant no lock for one quorum_lease, because older leases may still run; about \
         {:.1} s of this first lease remain",
        left.as_secs_f64().max(0.1)
    )
}

/// Names a lock in an error.
pub fn describe_lock(key: &[u8]) -> String {
    let (name, key) = split_key(key).unwrap_or_default();
    let path = if key.is_empty() { name.to_vec() } else { [name, b"/", key].concat() };
    format!("lock {:?}", String::from_utf8_lossy(&path))
}
