//! Proxy handshakes: SOCKS5 (RFC 1928, RFC 1929) and HTTP CONNECT (RFC 9110 §9.3.6). The proxy resolves host names.
//!
//! ```text
//! SOCKS5   ways to log in ─▶ ◀─ the chosen one [ login ─▶ ◀─ accepted ] CONNECT address ─▶ ◀─ done
//! HTTP     CONNECT address, login ─▶ ◀─ 200
//! ```
//!
//! A [`Greeting`] does no I/O: it says what to write, and gets what was read. An answer is at most [`ANSWER_MAX`] long.
//!
//! The kind of an error identifies the cause. `ConnectionRefused`, `HostUnreachable` and the like: the member is away,
//! as far as the proxy knows. All others: the proxy, or how it is configured here.

use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bruit_base::config::proxy::{Proxy, ProxyKind, place};

/// The longest answer. A longer one is no answer to CONNECT.
const ANSWER_MAX: usize = 16 << 10;

/// How much of a proxy's own words an error quotes.
const QUOTED_MAX: usize = 60;

pub struct Greeting {
    proxy: Arc<Proxy>,
    host: String,
    port: u16,
    stage: Stage,
    /// What is to be written.
    output: Vec<u8>,
    /// What was read of an incomplete answer.
    answer: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// SOCKS5: the proxy chooses how this node logs in.
    Method,
    Login,
    Connect,
    Http,
    Through,
}

impl Greeting {
    /// `host`: a name, or an IP address without brackets.
    pub fn new(proxy: Arc<Proxy>, host: &str, port: u16) -> Greeting {
        let (stage, output) = match proxy.kind {
            ProxyKind::Socks5 if proxy.login.is_some() => (Stage::Method, vec![5, 2, 0, 2]),
            ProxyKind::Socks5 => (Stage::Method, vec![5, 1, 0]),
            ProxyKind::Http => (Stage::Http, http_connect(&proxy, &place(host, port))),
        };
        Greeting { proxy, host: host.into(), port, stage, output, answer: Vec::new() }
    }

    /// What is to be written next.
    pub fn output(&self) -> &[u8] {
        &self.output
    }

    pub fn wrote(&mut self, n: usize) {
        self.output.drain(..n);
    }

    /// Takes what was read. True: the connection to the member stands, and the proxy says nothing more.
    pub fn read(&mut self, bytes: &[u8]) -> io::Result<bool> {
        if self.answer.len() + bytes.len() > ANSWER_MAX {
            return Err(self.fault("its answer is too long"));
        }
        self.answer.extend_from_slice(bytes);
        while let Some(used) = self.step()? {
            self.answer.drain(..used);
            if self.stage == Stage::Through {
                // The member waits for this node's first record.
                return if self.answer.is_empty() { Ok(true) } else { Err(self.page("more than an answer")) };
            }
        }
        Ok(false)
    }

    /// The proxy has closed the connection.
    pub fn closed(&self) -> io::Error {
        match self.stage {
            // Some proxies do so if they cannot reach the address.
            Stage::Connect => io::Error::new(ErrorKind::HostUnreachable, "the proxy has closed the connection"),
            _ => self.fault("it has closed the connection without an answer"),
        }
    }

    /// Nothing was connected to the proxy itself.
    pub fn unreachable(&self, why: &io::Error) -> io::Error {
        self.fault(&format!("cannot connect to it: {why}"))
    }

    /// Handles the next answer, if it is complete. Returns its length.
    fn step(&mut self) -> io::Result<Option<usize>> {
        let answer = &self.answer;
        match self.stage {
            Stage::Through => Ok(None),
            Stage::Http => self.http_answer(),
            _ if answer.first().is_some_and(|&version| version != if self.stage == Stage::Login { 1 } else { 5 }) => {
                let hint = if answer.starts_with(b"H") { "; does it expect http://?" } else { "" };
                Err(self.fault(&format!("it does not answer as a SOCKS5 proxy does{hint}")))
            }
            Stage::Method => {
                let [_, method, ..] = answer[..] else { return Ok(None) };
                match (method, &self.proxy.login) {
                    (0, _) => self.connect(),
                    (2, Some((user, password))) => {
                        self.output.extend([&[1, user.len() as u8], user.as_bytes(), &[password.len() as u8]].concat());
                        self.output.extend(password.as_bytes());
                        self.stage = Stage::Login;
                    }
                    (_, Some(_)) => return Err(self.fault("it does not support password authentication")),
                    (_, None) => {
                        return Err(self.fault("it requires a user name and a password (socks5://user:password@…)"));
                    }
                }
                Ok(Some(2))
            }
            Stage::Login => {
                let [_, status, ..] = answer[..] else { return Ok(None) };
                if status != 0 {
                    return Err(self.fault("it refuses this user name and password"));
                }
                self.connect();
                Ok(Some(2))
            }
            Stage::Connect => {
                let [_, status, _, kind, first, ..] = answer[..] else { return Ok(None) };
                let address = match kind {
                    1 => 4,
                    3 => 1 + usize::from(first),
                    4 => 16,
                    _ => return Err(self.fault("its answer has an unknown address type")),
                };
                self.check_status(status)?;
                let length = 4 + address + 2;
                if answer.len() < length {
                    return Ok(None);
                }
                self.stage = Stage::Through;
                Ok(Some(length))
            }
        }
    }

    fn connect(&mut self) {
        let address = match self.host.parse() {
            Ok(IpAddr::V4(ip)) => [&[1][..], &ip.octets()].concat(),
            Ok(IpAddr::V6(ip)) => [&[4][..], &ip.octets()].concat(),
            // Names have at most 255 bytes.
            Err(_) => [&[3, self.host.len() as u8][..], self.host.as_bytes()].concat(),
        };
        self.output.extend([&[5, 1, 0][..], &address, &self.port.to_be_bytes()].concat());
        self.stage = Stage::Connect;
    }

    /// RFC 1928 §6.
    fn check_status(&self, status: u8) -> io::Result<()> {
        let kind = match status {
            0 => return Ok(()),
            2 => return Err(self.fault(&format!("it does not allow connections to {}", place(&self.host, self.port)))),
            7 | 8 => return Err(self.fault("it cannot connect to such addresses")),
            3 => ErrorKind::NetworkUnreachable,
            5 => ErrorKind::ConnectionRefused,
            6 => ErrorKind::TimedOut,
            // Many proxies answer 1, a general failure, whatever has happened.
            _ => ErrorKind::HostUnreachable,
        };
        Err(io::Error::new(kind, format!("the proxy cannot connect to it (SOCKS5 status {status})")))
    }

    fn http_answer(&mut self) -> io::Result<Option<usize>> {
        let start = self.answer.len().min(5);
        if self.answer[..start] != b"HTTP/"[..start] {
            let hint = if self.answer.starts_with(&[5]) { "; does it expect socks5://?" } else { "" };
            return Err(self.fault(&format!("it does not answer as an HTTP proxy does{hint}")));
        }
        let Some(end) = self.answer.windows(4).position(|four| four == b"\r\n\r\n") else { return Ok(None) };
        let line = self.answer.split(|&b| b == b'\r').next().unwrap_or_default();
        let text: String = String::from_utf8_lossy(line).chars().filter(|c| !c.is_control()).take(QUOTED_MAX).collect();
        match status_code(&text).unwrap_or(0) {
            100..=199 => {}
            200..=299 => self.stage = Stage::Through,
            407 if self.proxy.login.is_some() => return Err(self.fault("it refuses this user name and password (407)")),
            407 => return Err(self.fault("it requires a user name and a password (http://user:password@…)")),
            403 => {
                return Err(
                    self.fault(&format!("it does not allow connections to {} (403)", place(&self.host, self.port)))
                );
            }
            500 | 502..=504 => {
                return Err(io::Error::new(
                    ErrorKind::HostUnreachable,
                    format!("the proxy cannot connect to it ({text})"),
                ));
            }
            _ => return Err(self.page(&text)),
        }
        Ok(Some(end + 4))
    }

    /// A web server, a portal that wants a login, or a proxy for other purposes.
    fn page(&self, text: &str) -> io::Error {
        self.fault(&format!("it answers with a page instead of a connection ({text})"))
    }

    fn fault(&self, text: &str) -> io::Error {
        io::Error::other(format!("the proxy {}: {text}", self.proxy.place()))
    }
}

fn http_connect(proxy: &Proxy, to: &str) -> Vec<u8> {
    let login = proxy.login.as_ref().map_or_else(String::new, |(user, password)| {
        format!("Proxy-Authorization: Basic {}\r\n", STANDARD.encode(format!("{user}:{password}")))
    });
    format!("CONNECT {to} HTTP/1.1\r\nHost: {to}\r\n{login}\r\n").into_bytes()
}

/// The code of an HTTP status line. The version is not checked, and the headers are never parsed, so that an unusual
/// proxy still works.
fn status_code(line: &str) -> Option<u16> {
    let (_version, rest) = line.split_once(' ')?;
    let line = format!("HTTP/1.1 {rest}\r\n");
    let mut response = httparse::Response::new(&mut []);
    response.parse(line.as_bytes()).ok()?;
    response.code
}

/// For `fuzz/`: any bytes as the answers of each kind of proxy, at once and in parts.
#[cfg(feature = "testing")]
pub fn fuzz(bytes: &[u8]) {
    for (url, part) in [("socks5://proxy:1", 3), ("socks5://a:b@proxy:1", ANSWER_MAX), ("http://a:b@proxy:1", 64)] {
        let mut greeting = Greeting::new(Arc::new(Proxy::parse(url).expect("it is valid")), "member", 7946);
        let end = bytes.chunks(part).map(|part| greeting.read(part)).find(|result| !matches!(result, Ok(false)));
        if let Some(Err(cause)) = end {
            assert!(!cause.to_string().contains(char::is_control));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn greeting(url: &str, host: &str) -> Greeting {
        Greeting::new(Arc::new(Proxy::parse(url).unwrap()), host, 7000)
    }

    fn said(greeting: &mut Greeting) -> Vec<u8> {
        std::mem::take(&mut greeting.output)
    }

    #[test]
    fn a_socks_proxy_gets_the_name_and_the_login() {
        let mut with = greeting("socks5://me:secret@p.test:1", "node.test");
        assert_eq!(said(&mut with), [5, 2, 0, 2]);
        assert!(!with.read(&[5, 2]).unwrap());
        assert_eq!(said(&mut with), b"\x01\x02me\x06secret");
        assert!(!with.read(&[1, 0]).unwrap());
        assert_eq!(said(&mut with), b"\x05\x01\x00\x03\x09node.test\x1b\x58");
        // Byte by byte, with the address as a name.
        let answer = b"\x05\x00\x00\x03\x02ab\x00\x01";
        let done: Vec<bool> = answer.iter().map(|&byte| with.read(&[byte]).unwrap()).collect();
        assert!(done[answer.len() - 1] && !done[..answer.len() - 1].contains(&true));

        let mut without = greeting("socks5://p.test:1", "fd00::7");
        assert_eq!(said(&mut without), [5, 1, 0]);
        assert!(!without.read(&[5, 0]).unwrap());
        assert_eq!(said(&mut without)[..5], [5, 1, 0, 4, 0xfd]);
        assert!(without.read(&[5, 0, 0, 1, 0, 0, 0, 0, 0, 0]).unwrap());
    }

    #[test]
    fn an_http_proxy_gets_the_name_and_the_login() {
        let mut http = greeting("http://me:secret@p.test:1", "fd00::7");
        let text = String::from_utf8(said(&mut http)).unwrap();
        let expected = "CONNECT [fd00::7]:7000 HTTP/1.1\r\nHost: [fd00::7]:7000\r\n\
                        Proxy-Authorization: Basic bWU6c2VjcmV0\r\n\r\n";
        assert_eq!(text, expected);
        assert!(!http.read(b"HTTP/1.1 100 Continue\r\n\r\nHT").unwrap());
        assert!(http.read(b"TP/1.0 200 OK\r\nVia: x\r\n\r\n").unwrap());
    }

    #[test]
    fn a_status_line_needs_only_a_code() {
        for line in ["HTTP/1.1 200", "HTTP/1.0 200 Connexion établie", "HTTP/2 200 "] {
            assert_eq!(status_code(line), Some(200), "{line}");
        }
        for line in ["HTTP/1.1", "HTTP/1.1 2000", "HTTP/1.1 200OK", "HTTP/1.1 OK"] {
            assert_eq!(status_code(line), None, "{line}");
        }
    }

    /// The kind and the text of the error after these answers.
    fn failure(url: &str, answers: &[&[u8]]) -> (ErrorKind, String) {
        let mut greeting = greeting(url, "node.test");
        let error = answers.iter().find_map(|answer| greeting.read(answer).err()).expect("one of them is an error");
        assert!(!error.to_string().contains("secret"), "{error}");
        (error.kind(), error.to_string())
    }

    #[test]
    fn an_error_says_what_is_wrong_and_who_is_at_fault() {
        let (plain, login) = ("socks5://p.test:1", "socks5://me:secret@p.test:1");
        let (web, web_login) = ("http://p.test:1", "http://me:secret@p.test:1");
        let ours: [(&str, &[&[u8]], &str); 13] = [
            (plain, &[&[5, 255]], "requires a user name"),
            (login, &[&[5, 255]], "does not support password"),
            (login, &[&[5, 2], &[1, 1]], "refuses this user name"),
            (plain, &[b"HTTP/1.1 400 Bad"], "expect http://"),
            (plain, &[&[4, 0]], "as a SOCKS5 proxy"),
            (plain, &[&[5, 0], &[5, 2, 0, 1, 0]], "does not allow connections to node.test:7000"),
            (web, &[&[5, 255]], "expect socks5://"),
            (web, &[b"HTTP/1.1 407 Who\r\n\r\n"], "requires a user name"),
            (web_login, &[b"HTTP/1.1 407 Who\r\n\r\n"], "refuses this user name"),
            (web, &[b"HTTP/1.1 403 No\r\n\r\n"], "does not allow connections"),
            (web, &[b"HTTP/1.1 302 Log in\r\n\r\n<html>"], "a page instead of a connection (HTTP/1.1 302 Log in)"),
            (web, &[b"HTTP/1.1 200 OK\r\n\r\n<html>"], "a page instead of a connection"),
            (web, &[b"HTTP/1.1 ", &[b'x'; ANSWER_MAX]], "too long"),
        ];
        for (url, answers, expected) in ours {
            let (kind, text) = failure(url, answers);
            assert!(kind == ErrorKind::Other && text.contains(expected), "{kind:?} {text}");
            assert!(text.contains("p.test:1"), "{text}");
        }
        let socks = |status| failure(plain, &[&[5, 0], &[5, status, 0, 1, 0, 0, 0, 0, 0, 0]]).0;
        assert_eq!(
            [socks(5), socks(1), socks(6)],
            [ErrorKind::ConnectionRefused, ErrorKind::HostUnreachable, ErrorKind::TimedOut]
        );
        assert_eq!(failure(web, &[b"HTTP/1.1 503 Down\r\n\r\n"]).0, ErrorKind::HostUnreachable);
    }

    #[test]
    fn no_answer_causes_a_panic() {
        for url in ["socks5://me:secret@p.test:1", "http://p.test:1"] {
            for seed in 0..20_000_u64 {
                let (mut rng, mut greeting) = (bruit_base::rng::Rng::new(seed), greeting(url, "node.test"));
                for _ in 0..8 {
                    let mut bytes: Vec<u8> = (0..rng.below(12)).map(|_| rng.below(256) as u8).collect();
                    if rng.below(2) == 0 {
                        bytes.splice(0..0, [5, rng.below(3) as u8]);
                    }
                    if greeting.read(&bytes).is_err() {
                        break;
                    }
                }
            }
        }
    }
}
