//! The access checks that the WebSocket listener and the monitoring server share.

use std::net::IpAddr;

use httparse::Header;
use ring::hmac;

/// Verifies a token without keeping it. The comparison takes the same time for every wrong one.
pub struct Token {
    key: hmac::Key,
    tag: hmac::Tag,
}

impl Token {
    /// Returns `None` if `token` is empty.
    pub fn new(token: &str) -> Option<Token> {
        let key = hmac::Key::new(hmac::HMAC_SHA256, b"bruit bearer token");
        (!token.is_empty()).then(|| Token { tag: hmac::sign(&key, token.as_bytes()), key })
    }

    /// Whether a request has it as its bearer token (RFC 6750 §2.1).
    pub fn is_in(&self, headers: &[Header<'_>]) -> bool {
        credentials(headers, "Bearer").is_some_and(|token| self.matches(token))
    }

    pub fn matches(&self, token: &[u8]) -> bool {
        hmac::verify(&self.key, token, self.tag.as_ref()).is_ok()
    }
}

/// The credentials in the `Authorization` header, if it uses this scheme.
pub fn credentials<'a>(headers: &[Header<'a>], scheme: &str) -> Option<&'a [u8]> {
    let header = headers.iter().find(|header| header.name.eq_ignore_ascii_case("Authorization"))?;
    let (used, rest) = header.value.trim_ascii().split_at_checked(scheme.len())?;
    rest.strip_prefix(b" ").filter(|_| used.eq_ignore_ascii_case(scheme.as_bytes()))
}

/// Splits a request target into its host, if it is in absolute form (RFC 9112 §3.2.2), and its path without the query.
/// That host overrides the Host field.
pub fn split_target(target: &str) -> Option<(Option<&str>, &str)> {
    let target = target.split(['?', '#']).next()?;
    if target.starts_with('/') {
        return Some((None, target));
    }
    let is_web = |scheme: &str| ["http", "https", "ws", "wss"].iter().any(|known| known.eq_ignore_ascii_case(scheme));
    let (_, rest) = target.split_once("://").filter(|(scheme, _)| is_web(scheme))?;
    let (host, path) = rest.find('/').map_or((rest, "/"), |at| rest.split_at(at));
    (!host.is_empty() && is_authority(host)).then_some((Some(host), path))
}

/// Whether it has only the characters of a host and a port (RFC 3986 §3.2).
pub fn is_authority(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~%!$&'()*+,;=:[]".contains(&byte))
}

/// Whether a Host field has an IP address, or a name that never leaves this machine (RFC 6761 §6.3).
/// DNS rebinding cannot produce such a field.
pub fn is_local(host: &str) -> bool {
    let without_port = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|b| b.is_ascii_digit()) => name,
        _ => host,
    };
    let bare = without_port.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(without_port);
    let name = bare.trim_end_matches('.').to_ascii_lowercase();
    let is_address = host.parse::<IpAddr>().is_ok() || bare.parse::<IpAddr>().is_ok();
    is_address || name == "localhost" || name.ends_with(".localhost")
}
