//! The health checks that must run although nobody asks. The node's timer drives them.

use std::sync::Arc;

use super::expiry::{Reminders, tls_files};
use crate::context::Context;
use crate::node::Shared;
use bruit_os::clock;
use bruit_os::lock::Mutex;
use bruit_proto::config::{Config, Readiness};
use bruit_proto::time::{Duration, Instant};

/// The shortest time between two runs. Not derived.
const INTERVAL: Duration = Duration::from_millis(250);

/// How soon a replaced certificate file or a step of the clock is noticed.
const CERTIFICATES_INTERVAL: Duration = Duration::from_secs(3600);

#[derive(Default)]
pub(super) struct Watch {
    next: Mutex<Instant>,
    certificates_due: Mutex<Instant>,
    reminders: Mutex<Reminders>,
}

impl Watch {
    pub fn on_tick(self: &Arc<Self>, node: &Arc<Shared>) {
        let now = clock::mono();
        if !take_turn(&self.next, now, INTERVAL) {
            return;
        }
        let config = node.config();
        if config.readiness == Readiness::Quorum {
            quorum_silence(node, &config);
        }
        if take_turn(&self.certificates_due, now, CERTIFICATES_INTERVAL) {
            let (has_files, watch, own) = (tls_files(&config).next().is_some(), self.clone(), node.clone());
            let check = move || {
                let next = watch.reminders.lock().warn(&own, &config);
                *watch.certificates_due.lock() = clock::mono() + next.min(CERTIFICATES_INTERVAL);
            };
            // The network thread must not wait for a disk. Without a thread, the next turn tries again.
            if has_files { _ = node.callbacks().finders.run(check) } else { check() }
        }
    }
}

/// For how long no quorum has answered this node, which is [`Duration::MAX`] before the first answer.
///
/// Gossip shows only that the voters are up, and an idle client sends them nothing. So a node that does not vote asks
/// four times per lease, as if it held a lock. Returns `None` if the node votes or knows no voters.
pub(super) fn quorum_silence(node: &Arc<Shared>, config: &Config) -> Option<Duration> {
    let (asked, now) = (&node.services.vitals.quorum_asked, clock::mono());
    let heard = node.peek(|live| live.engine.is_quorum_client().then(|| live.engine.quorum_heard()))??;
    let waits_since = asked.lock().filter(|&at| heard < Some(at));
    if waits_since.is_none() && heard.is_none_or(|at| now.since(at) >= config.quorum_lease / 4) {
        *asked.lock() = Some(now);
        node.call_engine(|engine, out, now| engine.probe_quorum(now, out)).ok()?;
    }
    Some(heard.map_or(Duration::MAX, |_| waits_since.map_or(Duration::ZERO, |at| now.since(at))))
}

fn take_turn(due: &Mutex<Instant>, now: Instant, interval: Duration) -> bool {
    let mut due = due.lock();
    let is_due = *due <= now;
    if is_due {
        *due = now + interval;
    }
    is_due
}
