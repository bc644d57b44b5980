//! What a request says, and how an answer begins (RFC 9112).

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use httparse::Header;

use crate::access::{Token, credentials, is_authority, is_local, split_target};

/// The largest head of a request. Chosen: twice what browsers send.
pub(super) const HEAD_MAX: usize = 8 << 10;

const FIELDS_MAX: usize = 64;

/// What the server requires of a request.
pub(super) struct Policy {
    /// The server listens on a loopback address. Then a name that is not this machine's own was made to lead here by an
    /// attacker, so that a page of theirs can read the answer (DNS rebinding).
    pub only_local: bool,
    pub token: Option<Token>,
}

/// What is known of a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Request {
    /// More of it has to come.
    Partial,
    Get {
        path: String,
        /// HEAD: only the head of the answer is wanted.
        is_head: bool,
        /// It has the token, or none is required.
        is_authorized: bool,
    },
    /// It is answered with this status and text.
    Wrong(u16, &'static str),
}

impl Request {
    pub(super) fn read(head: &[u8], policy: &Policy) -> Request {
        let mut fields = [httparse::EMPTY_HEADER; FIELDS_MAX];
        let mut request = httparse::Request::new(&mut fields);
        match request.parse(head) {
            Ok(httparse::Status::Complete(_)) => {}
            Ok(httparse::Status::Partial) if head.len() < HEAD_MAX => return Request::Partial,
            Ok(httparse::Status::Partial) | Err(httparse::Error::TooManyHeaders) => {
                return Request::Wrong(431, "the request headers are too large");
            }
            Err(_) => return Request::Wrong(400, "malformed HTTP request"),
        }
        let is_head = match request.method {
            Some("GET") => false,
            Some("HEAD") => true,
            _ => return Request::Wrong(405, "this server is read-only; use GET or HEAD"),
        };
        let (host, path) = match locate(&request) {
            Ok(found) => found,
            Err(text) => return Request::Wrong(400, text),
        };
        if policy.only_local && !host.is_none_or(is_local) {
            let text = "this server listens on loopback, so the Host header must be localhost or an IP address";
            return Request::Wrong(421, text);
        }
        let has = |token: &Token| {
            token.is_in(request.headers) || password(request.headers).is_some_and(|password| token.matches(&password))
        };
        Request::Get { path: path.into(), is_head, is_authorized: policy.token.as_ref().is_none_or(has) }
    }
}

/// The host and the path that a request names (RFC 9112 §3.2). Only HTTP/1.0 may omit the host.
fn locate<'a>(request: &httparse::Request<'_, 'a>) -> Result<(Option<&'a str>, &'a str), &'static str> {
    let mut hosts = request.headers.iter().filter(|field| field.name.eq_ignore_ascii_case("host"));
    let host = match (hosts.next().map(|field| std::str::from_utf8(field.value)), hosts.next()) {
        (None, _) if request.version == Some(0) => None,
        (Some(Ok(host)), None) if is_authority(host) => Some(host),
        _ => return Err("the request needs exactly one valid Host header"),
    };
    let (named, path) =
        request.path.and_then(split_target).ok_or("the request target must be a path or an http URL")?;
    Ok((named.or(host), path))
}

/// The password of Basic authentication (RFC 7617), which is how a browser's user supplies the token.
fn password(headers: &[Header<'_>]) -> Option<Vec<u8>> {
    let login = STANDARD.decode(credentials(headers, "Basic")?).ok()?;
    login.splitn(2, |&byte| byte == b':').nth(1).map(<[u8]>::to_vec)
}

/// The head of an answer. Without a length the body ends with the connection.
pub(super) fn head(status: u16, kind: &str, fields: &str, length: Option<usize>) -> String {
    let reason = match status {
        200 => "OK",
        400 => "Bad Request",
        401 => "Unauthorized",
        403 => "Forbidden",
        404 => "Not Found",
        405 => "Method Not Allowed",
        421 => "Misdirected Request",
        431 => "Request Header Fields Too Large",
        _ => "Service Unavailable",
    };
    let length = length.map_or_else(String::new, |length| format!("Content-Length: {length}\r\n"));
    let required = match status {
        401 => "WWW-Authenticate: Bearer\r\nWWW-Authenticate: Basic realm=\"bruit\"\r\n",
        405 => "Allow: GET, HEAD\r\n",
        _ => "",
    };
    format!(
        "HTTP/1.1 {status} {reason}\r\nContent-Type: {kind}\r\n{length}{required}{fields}Cache-Control: no-store\r\n\
         X-Content-Type-Options: nosniff\r\nCross-Origin-Resource-Policy: same-origin\r\nConnection: close\r\n\r\n"
    )
}

/// For `fuzz/`: any bytes as a request.
#[cfg(feature = "testing")]
pub fn fuzz(bytes: &[u8]) {
    if let Request::Get { path, .. } = Request::read(bytes, &Policy { only_local: true, token: Token::new("token") }) {
        assert!(!path.contains(['?', '#', '\r', '\n']));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOCAL: &Policy = &Policy { only_local: true, token: None };

    fn get(path: &str) -> Request {
        Request::Get { path: path.into(), is_head: false, is_authorized: true }
    }

    #[test]
    fn a_request_is_read_when_its_head_is_complete() {
        let whole = b"GET /metrics?x=1 HTTP/1.1\r\nHost: localhost:9100\r\n\r\n";
        for len in 0..whole.len() {
            assert_eq!(Request::read(&whole[..len], LOCAL), Request::Partial, "{len}");
        }
        assert_eq!(Request::read(whole, LOCAL), get("/metrics"));
        let status = |head: &[u8]| match Request::read(head, LOCAL) {
            Request::Wrong(status, _) => status,
            other => panic!("{other:?}"),
        };
        assert_eq!(status(b"POST / HTTP/1.1\r\n\r\n"), 405);
        assert_eq!(status(b"\x16\x03\x01\x02\x00"), 400);
        assert_eq!(status(&[b"GET / HTTP/1.1\r\nA: ", &[b'a'; HEAD_MAX][..]].concat()), 431);
        assert_eq!(status(&[b"GET / HTTP/1.1\r\n", &b"A: 1\r\n".repeat(65)[..], b"\r\n"].concat()), 431);
    }

    #[test]
    fn a_foreign_name_does_not_lead_to_a_loopback_address() {
        let read = |host: &str, only_local| {
            Request::read(
                format!("GET / HTTP/1.1\r\nHost: {host}\r\n\r\n").as_bytes(),
                &Policy { only_local, token: None },
            )
        };
        for host in ["127.0.0.1:9100", "[::1]:9100", "::1", "LocalHost", "a.localhost:1", "10.0.0.7"] {
            assert_eq!(read(host, true), get("/"), "{host}");
        }
        for host in ["evil.example:9100", "localhost.evil.example", "127.0.0.1.evil.example", ""] {
            assert!(matches!(read(host, true), Request::Wrong(421, _)), "{host}");
            assert_eq!(read(host, false), get("/"), "{host}");
        }
    }
}
