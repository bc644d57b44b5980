//! Applies changes of the cluster's keys to a node's envelope, and answers other members' queries about them.

use std::sync::Arc;

use super::sockets::Sockets;
use crate::context::Context;
use crate::delivery::logging::level;
use bruit_os::clock;
use bruit_proto::config::Config;
use bruit_proto::engine::Engine;
use bruit_proto::id::RunId;
use bruit_proto::key_memory::KeyVec;
use bruit_proto::message::{Manner, Read};
use bruit_proto::outbox::Outbox;
use bruit_proto::time::Now;
use bruit_proto::wire::encryption::{KEYS_TOPIC, Keyring};

/// Applies a cluster-wide change. The latest change wins.
pub(crate) fn adopt(node: &Arc<impl Context>, sockets: &Sockets, ring: Keyring) {
    let is_new = sockets.envelope_mut().adopt_keys(ring);
    log_change(node, sockets, is_new);
}

/// Applies the newer keys of another member.
pub(crate) fn catch_up(node: &Arc<impl Context>, sockets: &Sockets, from: RunId, ring: Keyring) {
    let is_new = sockets.envelope_mut().offer_keys(from, ring);
    log_change(node, sockets, is_new);
}

fn log_change(node: &Arc<impl Context>, sockets: &Sockets, is_new: bool) {
    if is_new {
        let count = sockets.envelope().keyring().keys.len();
        node.log(level::INFO, "bruit::node", || format!("the cluster has changed its keys: there are {count} now"));
    }
}

/// Applies a new configuration. Without `keys`, the present ones stay.
pub(crate) fn configure(sockets: &Sockets, new: &Config, keys: Option<KeyVec<[u8; 32]>>) {
    let mut envelope = sockets.envelope_mut();
    let mut ring = envelope.keyring().clone();
    ring.plaintext = new.plaintext;
    if let Some(keys) = keys {
        ring.keys = keys;
        if ring.changed > 0 {
            (ring.changed, ring.is_private) = (clock::wall().0.max(ring.changed + 1), true);
        }
    }
    envelope.set_keyring(ring);
}

/// Takes the key queries out of `out`, applies the keys that they carry, and answers them. Runs under the engine's
/// lock. Returns whether one carried keys.
#[inline]
pub(crate) fn answer_queries(
    node: &Arc<impl Context>,
    engine: &mut Engine,
    sockets: &Sockets,
    now: Now,
    out: &mut Outbox,
) -> bool {
    let mut has_keys = false;
    while let Some(place) = out.messages.iter().position(|message| message.body.is_under(KEYS_TOPIC)) {
        let message = out.messages.remove(place);
        engine.consumed(now, &Read::from(&message), out);
        let Manner::Query(query) = message.manner else { continue };
        if let Some(ring) = Keyring::in_query(message.body.data()).filter(|_| engine.permits_key_change(&message)) {
            adopt(node, sockets, ring);
            has_keys = true;
        }
        let answer = sockets.envelope().answer_about_keys();
        // An error means that the querying member is gone.
        let _ = engine.answer_query(now, message.run, query, Ok(&answer), out);
    }
    has_keys
}
