//! The replication messages that a read-only member may send.

use alloc::vec::Vec;

use bruit_data::crdt::messages::{Compare, Message, Outline, PULL, Wants, collection, compare};
use bruit_data::replication::ack_messages;
use bruit_data::replication::messages::{CANCEL, CATALOG, LIST, LISTED};
use bruit_data::replication::survey::SURVEY;
use bruit_data::replication::version_vector::VersionVector;
use bruit_log::client::messages::Request;
use bruit_log::messages::{CALL, FETCH, SEEK};

/// Reduces a message to a form that cannot change its receiver's data, or returns `None`.
pub fn as_read_only(bytes: &[u8]) -> Option<Vec<u8>> {
    if let PULL | CANCEL | LIST | LISTED | FETCH | SEEK = *bytes.get(8)? {
        return Some(bytes.into());
    }
    let is_harmless = match bytes[8] {
        SURVEY => true,
        CATALOG => crate::engine::stores::is_request(bytes),
        CALL => ack_messages::read::<(u64, Request)>(&bytes[9..]).ok()?.is_some_and(|(_, call)| !call.changes_log()),
        _ => false,
    };
    if is_harmless {
        return Some(bytes.into());
    }
    match Message::read(bytes).ok()?? {
        Message::Fragment(fragment) if fragment.is_request() => Some(bytes.into()),
        // Send an empty vector: the receiver would adopt the original, or pull the writes that it lacks.
        Message::Compare(Compare { wants: Wants::Recent | Wants::Whole, .. }) => {
            let known = Outline::whole(&VersionVector::default());
            Some(compare(collection(bytes)?, &Compare { known, entries: 0, wants: Wants::Whole }))
        }
        _ => None,
    }
}
