//! The option `proxy`: `socks5://[user:password@]host:port` or `http://[user:password@]host:port`.
//!
//! The password is redacted from errors and `get`.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::address::{self, Parts};
use super::text::Codec;
use super::{Config, OptionKind, Seed, Transport, redact};
use crate::error::{Code, Error, Result};

/// The longest user name and password (RFC 1929).
const LOGIN_MAX: usize = 255;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub enum ProxyKind {
    /// RFC 1928.
    Socks5,
    /// The method CONNECT (RFC 9110 §9.3.6).
    Http,
}

/// No `Debug`, because it has the password.
#[derive(Clone, PartialEq, Eq)]
#[doc(hidden)]
pub struct Proxy {
    pub kind: ProxyKind,
    /// Without brackets.
    pub host: String,
    pub port: u16,
    /// User name and password.
    pub login: Option<(String, String)>,
}

impl Proxy {
    #[doc(hidden)]
    pub fn parse(text: &str) -> Option<Proxy> {
        let (scheme, rest) = text.split_once("://")?;
        let kind = match &*scheme.to_ascii_lowercase() {
            // curl's name for a proxy that resolves the names. Here it always does.
            "socks5" | "socks5h" => ProxyKind::Socks5,
            "http" => ProxyKind::Http,
            _ => return None,
        };
        let rest = rest.strip_suffix('/').unwrap_or(rest);
        let (login, place) = match rest.rsplit_once('@') {
            Some((login, place)) => (Some(login), place),
            None => (None, rest),
        };
        let Parts { host: Some(host), port: Some(port) } = address::split(place)? else { return None };
        let login = match login.map(|login| login.split_once(':').unwrap_or((login, ""))) {
            Some((user, password)) => Some((decoded(user)?, decoded(password)?)),
            None => None,
        };
        let is_usable = login.as_ref().is_none_or(|(user, password)| {
            !user.is_empty() && user.len() <= LOGIN_MAX && password.len() <= LOGIN_MAX && !user.contains(':')
        });
        (port > 0 && is_usable).then(|| Proxy { kind, host: host.into(), port, login })
    }

    /// `host:port`.
    #[cfg(feature = "std")]
    #[doc(hidden)]
    pub fn place(&self) -> String {
        place(&self.host, self.port)
    }
}

#[cfg(feature = "std")]
/// `host:port`, with brackets around an IPv6 address.
#[doc(hidden)]
pub fn place(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Decodes `%40` and the like, so that a password may have any character.
fn decoded(text: &str) -> Option<String> {
    let mut bytes = text.bytes();
    let mut found = Vec::new();
    while let Some(byte) = bytes.next() {
        found.push(match byte {
            b'%' => {
                let mut digit = || char::from(bytes.next()?).to_digit(16);
                (digit()? * 16 + digit()?) as u8
            }
            byte => byte,
        });
    }
    String::from_utf8(found).ok().filter(|text| !text.contains(|c: char| c.is_control()))
}

/// The `proxy` option's syntax. Empty means no proxy.
pub(super) struct ProxyUrl;

impl Codec for ProxyUrl {
    type Value = String;
    const KIND: OptionKind = OptionKind::Text;
    const EXPECTED: &'static str = "socks5://[user:password@]host:port or http://[user:password@]host:port";

    fn parse(text: &str) -> Option<String> {
        (text.is_empty() || Proxy::parse(text).is_some()).then(|| text.to_string())
    }

    /// Without the password.
    fn print(value: &String) -> String {
        let Some((login, place)) = value.rsplit_once('@') else { return value.clone() };
        let (scheme, login) = login.split_once("://").unwrap_or(("", ""));
        format!("{scheme}://{}:***@{place}", login.split(':').next().unwrap_or_default())
    }

    fn read(key: &str, text: &str, _range: Option<(&str, &str)>) -> Result<String> {
        // The text may have a password.
        let refusal = || Error::new(Code::Invalid, format!("{key}: expected {}", Self::EXPECTED));
        Self::parse(text.trim()).ok_or_else(refusal)
    }
}

impl Config {
    /// Whether the node sends no datagrams.
    #[doc(hidden)]
    pub fn has_streams_only(&self) -> bool {
        self.transport == Transport::Tcp || !self.proxy.is_empty()
    }

    /// Like [`Seed::parse`], but fails with `E_INVALID` if looking the seed up would bypass the proxy.
    #[doc(hidden)]
    pub fn parse_seed<'a>(&self, text: &'a str) -> Result<Seed<'a>> {
        let lookup = match Seed::parse(text)? {
            Seed::Link(_) if !self.proxy.is_empty() => "multicast DNS",
            Seed::Service(_) if !self.proxy.is_empty() => "an SRV lookup",
            seed => return Ok(seed),
        };
        let seed = redact(text);
        let text = format!(
            "proxy conflicts with seed {seed}: {lookup} cannot use a proxy; use a seed that the proxy can reach"
        );
        Err(Error::new(Code::Invalid, text))
    }

    /// Rejects options that would bypass the proxy and reveal the node's address.
    pub(super) fn check_proxy(&self) -> Result<()> {
        if self.proxy.is_empty() {
            return Ok(());
        }
        let refuse = |text: String| Err(Error::new(Code::Invalid, text));
        let Some(proxy) = Proxy::parse(&self.proxy) else {
            return refuse(format!("proxy: expected {}", ProxyUrl::EXPECTED));
        };
        if self.transport == Transport::Both && super::row("transport").is_ok_and(|row| self.explicit[row]) {
            return refuse(
                "proxy conflicts with transport = both: datagrams cannot use a proxy; set transport = tcp".into(),
            );
        }
        if let Some(Parts { host: Some(host), .. }) = address::split(&self.advertise) {
            if host.eq_ignore_ascii_case(&proxy.host) {
                return refuse(format!(
                    "advertise = {:?} is the proxy, not this node; omit advertise, or set an address at which members can reach this node",
                    self.advertise
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_has_a_kind_a_place_and_perhaps_a_login() {
        let proxy = Proxy::parse("socks5://me:p%40ss%3A1@proxy.test:1080").unwrap();
        assert_eq!((proxy.kind, &*proxy.place()), (ProxyKind::Socks5, "proxy.test:1080"));
        assert_eq!(proxy.login, Some(("me".into(), "p@ss:1".into())));
        let proxy = Proxy::parse("HTTP://[::1]:3128/").unwrap();
        assert_eq!((proxy.kind, &*proxy.place(), proxy.login.is_none()), (ProxyKind::Http, "[::1]:3128", true));
        for wrong in [
            "proxy.test:1080",
            "https://proxy.test:443",
            "socks4://proxy.test:1080",
            "socks5://proxy.test",
            "socks5://proxy.test:0",
            "socks5://:1080",
            "socks5://:secret@proxy.test:1080",
            "socks5://me:%4@proxy.test:1080",
            "socks5://me:%0d%0a@proxy.test:1080",
            "http://proxy.test:80/path",
        ] {
            assert!(Proxy::parse(wrong).is_none(), "{wrong}");
        }
    }

    #[test]
    fn neither_errors_nor_get_show_the_password() {
        let mut config = Config::new();
        let error = config.set("proxy", "socks4://me:secret@proxy.test:1080").unwrap_err();
        assert!(error.text.contains("socks5://") && !error.text.contains("secret"), "{error}");
        config.set("proxy", "socks5://me:se:cr%40et@proxy.test:1080").unwrap();
        assert_eq!(config.get("proxy").unwrap(), "socks5://me:***@proxy.test:1080");
        config.proxy = "socks5://me:secret@".into();
        assert!(!config.validate().unwrap_err().text.contains("secret"));
    }

    #[test]
    fn half_a_proxy_is_refused_with_the_way_out() {
        let refusal = |options: &[(&str, &str)], seed: &str| {
            let mut config = Config::new();
            options.iter().for_each(|(key, value)| config.set(key, value).unwrap());
            config.seeds.push(seed.into());
            config.keys.push([7; 32]);
            config.validate().err().map(|e| e.text).unwrap_or_default()
        };
        let proxy = ("proxy", "http://proxy.test:3128");
        assert!(refusal(&[proxy, ("transport", "both")], "a:1").contains("set transport = tcp"));
        assert!(refusal(&[proxy, ("advertise", "proxy.test:7000")], "a:1").contains("omit advertise"));
        assert_eq!(refusal(&[proxy], "a:1"), "");
        assert_eq!(refusal(&[proxy, ("transport", "tcp"), ("advertise", "10.0.0.7:7000")], "a:1"), "");
    }
}
