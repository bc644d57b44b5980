//! `srv+…` seeds: the targets of DNS SRV records.
//!
//! A response is cached for its TTL. Targets with the lowest priority value are contacted first, and those with the
//! next value only if the node is still alone.

use std::sync::Arc;
use std::time::Instant;

use super::SeedHost;
use super::lists::some_of;
use super::search::Search;
use crate::discovery::dns::{self, Answer};
use bruit_os::lock::Mutex;
use bruit_proto::sorted::SortedMap;
use bruit_proto::time::Duration;

/// The bounds of a cached TTL. Some servers send 0, and a node that is alone should find a new cluster within minutes, whatever
/// the record says. Not derived.
const LIFETIME_MIN: Duration = Duration::from_secs(1);
const LIFETIME_MAX: Duration = Duration::from_secs(5 * 60);

/// The maximum number of cached names. A node typically has one or two.
const SERVICES_MAX: usize = 64;

/// How many targets with one priority are used.
const TARGETS_MAX: usize = 64;

/// The maximum number of distinct priorities. The rest are merged into the last.
const PRIORITIES_MAX: usize = 8;

/// The last good responses, with their expiry times.
#[derive(Default)]
pub(super) struct Services(Mutex<SortedMap<String, (Instant, Answer)>>);

impl Services {
    fn store(&self, name: &str, answer: &Answer) {
        let mut known = self.0.lock();
        if known.len() == SERVICES_MAX && !known.contains_key(name) {
            let oldest = known.iter().min_by_key(|(_, (until, _))| *until).map(|(name, _)| name.clone());
            oldest.map(|name| known.remove(&name));
        }
        let lifetime = answer.lifetime.clamp(LIFETIME_MIN, LIFETIME_MAX);
        known.insert(name.into(), (Instant::now() + lifetime, answer.clone()));
    }

    pub fn query<N: SeedHost>(&self, node: &Arc<N>, search: &Arc<Search<N>>, name: &str) {
        let known = self.0.lock().get(name).cloned();
        let answer = match known {
            Some((until, answer)) if Instant::now() < until => answer,
            known => {
                let server = node.config().name_server();
                match dns::look_up(name, server, || node.seeds().has_ended()) {
                    Ok(answer) => {
                        self.store(name, &answer);
                        answer
                    }
                    Err(_) if node.seeds().has_ended() => return,
                    Err(why) => {
                        let Some((_, old)) = known else { return search.failed(&why) };
                        search.failed(&format!("{why}; the node keeps using the last good answer"));
                        old
                    }
                }
            }
        };
        Self::contact_by_priority(node, search, answer);
    }

    fn contact_by_priority<N: SeedHost>(node: &Arc<N>, search: &Arc<Search<N>>, answer: Answer) {
        let is_alone = || node.with_engine(|engine| engine.is_alone()).unwrap_or(false);
        // A node that has peers is healing partitions, so it contacts every priority.
        let was_alone = is_alone();
        let mut groups: Vec<_> = answer.services.chunk_by(|a, b| a.priority == b.priority).map(<[_]>::to_vec).collect();
        while groups.len() > PRIORITIES_MAX {
            let last = groups.pop().unwrap_or_default();
            groups[PRIORITIES_MAX - 1].extend(last);
        }
        for (at, mut group) in groups.into_iter().enumerate() {
            if at > 0 && was_alone {
                // Shorter than the time after which a node without contacts settles alone.
                let time = node.config().gossip_interval * 2;
                node.seeds().pause(time);
                if !is_alone() {
                    return;
                }
            }
            some_of(&mut group, TARGETS_MAX);
            for service in group {
                match service.ips.is_empty() {
                    true => {
                        let text = format!("{}:{}", service.host, service.port);
                        search.clone().resolve(node, &text, service.host, service.port);
                    }
                    false => search.found(service.ips.iter().map(|&ip| (ip, service.port).into()).collect()),
                }
            }
        }
    }
}
