//! When the node's certificates expire, and when to warn of that.

use std::sync::Arc;

use crate::node::Shared;
use bruit_os::clock;
use bruit_proto::config::Config;
use bruit_proto::time::{Duration, Wall};

const DAY: Duration = Duration::from_secs(86_400);

/// How long before its expiry a certificate becomes a finding. Not derived: time for a rolling restart, and a holiday.
const NOTICE_MAX: Duration = DAY.saturating_mul(14);

/// How often the warning is repeated.
const REMINDER: Duration = DAY;

pub(crate) struct Expiry {
    /// The option that names the certificate's file.
    pub option: &'static str,
    pub at: Wall,
    notice: Duration,
}

/// The last warning about each option: when it was given, and whether the certificate had expired.
#[derive(Default)]
pub(super) struct Reminders(Vec<(&'static str, Wall, bool)>);

impl Expiry {
    /// The certificates that have an expiry. This reads the TLS files, because the next connection would use them.
    pub fn all(node: &Arc<Shared>, config: &Config) -> Vec<Expiry> {
        // An identity's certificate does not state its lifetime.
        let identity = node.peek(|live| live.engine.certificate_expiry()).flatten();
        let identity = identity.map(|at| Expiry { option: "identity", at, notice: NOTICE_MAX });
        let files = tls_files(config).filter_map(|(option, file)| {
            let (from, at) = validity(&node.locate(file))?;
            // ACME clients renew when a third of the lifetime is left.
            Some(Expiry { option, at, notice: NOTICE_MAX.min(between(from, at) / 4) })
        });
        identity.into_iter().chain(files).collect()
    }

    /// The cause and the remedy, if the certificate expires soon or has expired.
    pub fn problem(&self, now: Wall) -> Option<(String, &'static str)> {
        let when = match between(now, self.at) {
            Duration::ZERO => format!("expired {} ago", rounded(between(self.at, now))),
            left if left <= self.notice => format!("expires in {}", rounded(left)),
            _ => return None,
        };
        let (effect, remedy) = match self.option {
            "identity" => (
                "the node cannot rejoin after a restart",
                "issue a new one with `bruit identity certify`, install it, and restart the node",
            ),
            _ => ("clients refuse the listener", "renew the file; the next connection uses it"),
        };
        Some((
            format!("the certificate in the option {} {when}, and without a valid one {effect}", self.option),
            remedy,
        ))
    }
}

impl Reminders {
    /// Gives the warnings that are due. Returns the time until the next one can be.
    pub fn warn(&mut self, node: &Arc<Shared>, config: &Config) -> Duration {
        let (all, now) = (Expiry::all(node, config), clock::wall());
        self.due(&all, now).into_iter().for_each(|text| node.warn(text));
        let left = all.iter().map(|expiry| (between(now, expiry.at), expiry.notice));
        let changes = left.flat_map(|(left, notice)| [left, left.saturating_sub(notice)]);
        changes.filter(|time| !time.is_zero()).min().unwrap_or(REMINDER)
    }

    fn due(&mut self, all: &[Expiry], now: Wall) -> Vec<String> {
        self.0.retain(|&(_, at, _)| between(at, now) < REMINDER);
        let mut texts = Vec::new();
        for expiry in all {
            let has_expired = expiry.at <= now;
            if let Some((cause, remedy)) = expiry.problem(now)
                && !self.0.iter().any(|&(option, _, had_expired)| (option, had_expired) == (expiry.option, has_expired))
            {
                self.0.push((expiry.option, now, has_expired));
                texts.push(format!("{cause}; {remedy}"));
            }
        }
        texts
    }
}

/// The options with the certificates of the listeners that run, and their files.
pub(super) fn tls_files(config: &Config) -> impl Iterator<Item = (&'static str, &str)> {
    [("websocket_cert", &config.websocket, &config.websocket_cert), ("http_cert", &config.http, &config.http_cert)]
        .into_iter()
        .filter(|(_, listener, file)| !listener.is_empty() && !file.is_empty())
        .map(|(option, _, file)| (option, &**file))
}

#[cfg(feature = "websocket")]
use bruit_http::tls::validity;

#[cfg(not(feature = "websocket"))]
fn validity(_: &std::path::Path) -> Option<(Wall, Wall)> {
    None
}

fn between(from: Wall, to: Wall) -> Duration {
    Duration::from_millis(to.0.saturating_sub(from.0))
}

fn rounded(time: Duration) -> String {
    let seconds = time.as_secs();
    let unit = [(86_400, "days"), (3600, "hours"), (60, "minutes")].into_iter().find(|(unit, _)| seconds >= 2 * unit);
    let (unit, name) = unit.unwrap_or((1, "s"));
    format!("{} {name}", seconds / unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_comes_daily_from_two_weeks_before_and_again_at_the_expiry() {
        let hour = |hours: u64| Wall(hours * 3_600_000);
        let all = [Expiry { option: "identity", at: hour(1000), notice: NOTICE_MAX }];
        let mut reminders = Reminders::default();
        for (now, expected) in [
            (600, None),
            (664, Some("expires in 14 days")),
            (687, None),
            (688, Some("expires in 13 days")),
            (997, Some("expires in 3 hours")),
            (1000, Some("expired 0 s ago")),
            (1001, None),
        ] {
            let texts = reminders.due(&all, hour(now));
            assert_eq!(texts.len(), usize::from(expected.is_some()), "{now}");
            assert!(expected.is_none_or(|part| texts[0].contains(part)), "{texts:?}");
        }
    }
}
