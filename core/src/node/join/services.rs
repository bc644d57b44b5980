//! `srv+…` seeds: the targets of DNS SRV records.
//!
//! A response is cached for its TTL. Targets with the lowest priority value are contacted first, and those with the
//! next value only if the node is still alone.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use super::super::Shared;
use super::lists::some_of;
use super::search::Search;
use crate::discovery::dns::{self, Answer};
use bruit_os::lock::Mutex;
use bruit_proto::time::Duration;

/// The bounds of a lifetime. Records of some servers have 0, and a node that is alone should find a new cluster within minutes, whatever the
/// record says. Chosen.
const LIFETIME_MIN: Duration = Duration::from_secs(1);
const LIFETIME_MAX: Duration = Duration::from_secs(5 * 60);

/// How many services are remembered. A node has one or two.
const SERVICES_MAX: usize = 64;

/// How many targets with one priority are used.
const TARGETS_MAX: usize = 64;

/// How many priorities are told apart. The others count as one.
const PRIORITIES_MAX: usize = 8;

/// The last good answers, and until when they are valid.
#[derive(Default)]
pub(super) struct Services(Mutex<BTreeMap<String, (Instant, Answer)>>);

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
}

impl Shared {
    pub(super) fn ask_for_services(self: &Arc<Self>, search: &Arc<Search>, name: &str) {
        let services = &self.sources.services;
        let known = services.0.lock().get(name).cloned();
        let answer = match known {
            Some((until, answer)) if Instant::now() < until => answer,
            known => {
                let server = self.config.lock().name_server();
                match dns::look_up(name, server, || self.sources.has_ended()) {
                    Ok(answer) => {
                        services.store(name, &answer);
                        answer
                    }
                    Err(_) if self.sources.has_ended() => return,
                    Err(why) => {
                        let Some((_, old)) = known else { return search.failed(&why) };
                        search.failed(&format!("{why}; the node keeps using the last good answer"));
                        old
                    }
                }
            }
        };
        self.contact_by_priority(search, answer);
    }

    fn contact_by_priority(self: &Arc<Self>, search: &Arc<Search>, answer: Answer) {
        let is_alone = || self.peek(|live| live.engine.is_alone()).unwrap_or(false);
        // A node with members looks for lost parts of its cluster, which may be anywhere.
        let was_alone = is_alone();
        let mut groups: Vec<_> = answer.services.chunk_by(|a, b| a.priority == b.priority).map(<[_]>::to_vec).collect();
        while groups.len() > PRIORITIES_MAX {
            let last = groups.pop().unwrap_or_default();
            groups[PRIORITIES_MAX - 1].extend(last);
        }
        for (at, mut group) in groups.into_iter().enumerate() {
            if at > 0 && was_alone {
                // Shorter than the time after which a node that finds nobody settles alone.
                let time = self.config.lock().gossip_interval * 2;
                self.sources.pause(time);
                if !is_alone() {
                    return;
                }
            }
            some_of(&mut group, TARGETS_MAX);
            for service in group {
                match service.ips.is_empty() {
                    true => {
                        let text = format!("{}:{}", service.host, service.port);
                        self.resolve(search.clone(), &text, service.host, service.port);
                    }
                    false => search.found(service.ips.iter().map(|&ip| (ip, service.port).into()).collect()),
                }
            }
        }
    }
}
