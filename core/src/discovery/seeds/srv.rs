//! `srv+…` seeds: the targets of DNS SRV records.
//!
//! A response is cached for its TTL. Targets with the lowest priority value are contacted first, and those with the
//! next value only if the node is still alone. In a seed with a URL, each target replaces the URL's host and port.
//! That port is used only while the name has no records.

use std::sync::Arc;
use std::time::Instant;

use super::SeedHost;
use super::lists::some_of;
use super::search::Search;
use bruit_dns::srv::{self, Answer};
use bruit_os::lock::Mutex;
use bruit_proto::config::websocket::split;
use bruit_proto::sorted::SortedMap;
use bruit_proto::time::Duration;

/// The bounds of a cached TTL. Some servers send 0, and a node that is alone should find a new cluster within minutes,
/// whatever the record says. Not derived.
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

    /// `seed` is the name of the service, or a URL with that host.
    pub fn query<N: SeedHost>(&self, node: &Arc<N>, search: &Arc<Search<N>>, seed: &str) {
        let (name, url) = split(seed).map_or((seed, None), |url| (url.host, Some(seed)));
        let known = self.0.lock().get(name).cloned();
        let answer = match known {
            Some((until, answer)) if Instant::now() < until => answer,
            known => {
                let server = node.config().name_server();
                match srv::look_up(name, server, || node.seeds().has_ended()) {
                    Ok(mut answer) => {
                        if let Some(server) = server {
                            // The application's resolver and the hosts file take precedence.
                            let is_for_dns = |host: &str| node.absolute(host) != host;
                            srv::add_addresses(&mut answer, server, is_for_dns, || node.seeds().has_ended());
                        }
                        self.store(name, &answer);
                        answer
                    }
                    Err(_) if node.seeds().has_ended() => return,
                    Err(why) => {
                        let Some((_, old)) = known else {
                            return match url.filter(|url| is_also_plain(url)) {
                                Some(url) => search.found(vec![node.dialer().urls.address_of_url(url)]),
                                None => search.failed(&why),
                            };
                        };
                        search.failed(&format!("{why}; the node keeps using the last good answer"));
                        old
                    }
                }
            }
        };
        Self::contact_by_priority(node, search, answer, url);
    }

    fn contact_by_priority<N: SeedHost>(node: &Arc<N>, search: &Arc<Search<N>>, answer: Answer, url: Option<&str>) {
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
                match url.map(|url| target_url(url, &service.host, service.port)) {
                    Some(Some((url, name))) => {
                        search.found(vec![node.dialer().urls.address_of_target(&url, Some(name), service.ips)]);
                    }
                    Some(None) => search.failed(&format!("the target {:?} is not a host name", service.host)),
                    None if service.ips.is_empty() => {
                        let host = node.absolute(&service.host);
                        search.clone().resolve(node, &format!("{host}:{}", service.port), host, service.port);
                    }
                    None => search.found(service.ips.iter().map(|&ip| (ip, service.port).into()).collect()),
                }
            }
        }
    }
}

/// Whether a seed's URL names a host and a port, and so works without records.
fn is_also_plain(url: &str) -> bool {
    url.split('/').nth(2).is_some_and(|place| !place.starts_with('_') && place.contains(':'))
}

/// Returns the URL of a target and the name that its certificate must have, or `None` if `host` is not a host name.
///
/// DNS is not authenticated, so a record must not be able to name an arbitrary server as the recipient of the token. A
/// target outside the seed's domain must therefore have a certificate for that domain. A single label may be a
/// top-level domain, so no target counts as inside it. If the seed names a host instead of a service, every target
/// stands in for that host, as in paularlott/gossip.
fn target_url<'a>(seed: &'a str, host: &'a str, port: u16) -> Option<(String, &'a str)> {
    let (service, (scheme, _)) = (split(seed)?, seed.split_once("://")?);
    let host = host.trim_end_matches('.');
    let url = format!("{scheme}://{host}:{port}{}", service.path);
    split(&url).filter(|target| target.host == host)?;
    if !service.host.starts_with('_') {
        return Some((url, service.host.trim_end_matches('.')));
    }
    let domain = service.host.splitn(3, '.').nth(2)?.trim_end_matches('.');
    let suffix = format!(".{}", domain.to_ascii_lowercase());
    let is_inside = domain.contains('.') && host.to_ascii_lowercase().ends_with(&suffix);
    Some((url, if is_inside || !service.is_secure { host } else { domain }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_cannot_choose_a_certificate_outside_the_domain_of_the_seed() {
        for (seed, host, name) in [
            ("https://_a._tcp.shop.test./x", "web.Shop.test", Some("web.Shop.test")),
            ("https://_a._tcp.shop.test/x", "evilshop.test", Some("shop.test")),
            ("wss://_a._tcp.shop.test/x", "shop.test.evil.test", Some("shop.test")),
            ("https://_a._tcp.test/x", "evil.test", Some("test")),
            ("http://_a._tcp.shop.test/x", "other.test", Some("other.test")),
            ("https://a.shop.test:443/x", "web.a.shop.test", Some("a.shop.test")),
            ("http://shop./x", "other.test", Some("shop")),
            ("https://_a._tcp.shop.test/x", "evil.test/.shop.test", None),
        ] {
            assert_eq!(target_url(seed, host, 7).map(|(_, name)| name), name, "{host}");
        }
        assert_eq!(target_url("wss://_a._tcp.b/x?y", "c.", 7).unwrap().0, "wss://c:7/x?y");
    }
}
