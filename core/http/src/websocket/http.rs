//! The WebSocket opening handshake (RFC 6455 §4) and the admission of POST requests, without I/O.
//!
//! The listener may face the Internet directly, so the request head is bounded, and every request gets a short,
//! complete response.

use std::fmt::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use httparse::{EMPTY_HEADER, Header, Request, Response, Status};
use ring::digest;

use super::body::{Body, BodyError};
use crate::access::{Token, is_local, split_target};
use bruit_base::config::redact;
use bruit_base::config::websocket::WebSocketUrl;

/// The longest head of a request or an answer. Chosen: nginx accepts 8 KiB for each line.
pub(super) const HEAD_MAX: usize = 16 << 10;

pub(super) const HEADERS_MAX: usize = 100;

/// The content type of a tunnel's messages. A web page cannot send it without a CORS preflight, which the listener
/// refuses.
pub(super) const TUNNEL_TYPE: &str = "application/octet-stream";

/// How much of a text from the other side an error may show.
const SHOWN: usize = 100;

/// RFC 6455 §1.3.
const GUID: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

// --- the server's side ---

/// Decides which requests are accepted.
pub(super) struct Door {
    path: String,
    token: Option<Token>,
    /// The option `websocket_origins`.
    origins: String,
}

/// The answer to a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// The head of the request is not complete.
    Incomplete,
    /// The request came from a member. WebSocket frames follow after its first `head` bytes.
    Opened {
        text: String,
        head: usize,
    },
    /// The request belongs to a tunnel. `body` has what has arrived with the head.
    Post {
        body: Body,
        keeps_alive: bool,
        expects_continue: bool,
    },
    /// The request came from a browser or a health check.
    Page(String),
    Refused {
        text: String,
        why: &'static str,
    },
}

/// Why a POST request is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Refusal {
    pub status: &'static str,
    pub why: &'static str,
}

impl Door {
    pub(super) fn new(path: &str, token: &str) -> Door {
        Door { path: path.into(), token: Token::new(token), origins: String::new() }
    }

    /// Also admits the web pages of these comma-separated origins.
    pub(super) fn with_origins(self, origins: &str) -> Door {
        Door { origins: origins.into(), ..self }
    }

    /// Answers the request that begins with these bytes.
    pub(super) fn answer(&self, received: &[u8]) -> Answer {
        let mut headers = [EMPTY_HEADER; HEADERS_MAX];
        let mut request = Request::new(&mut headers);
        let head = match request.parse(received) {
            Ok(Status::Complete(head)) if head <= HEAD_MAX => head,
            Ok(Status::Partial) if received.len() < HEAD_MAX => return Answer::Incomplete,
            Ok(_) | Err(httparse::Error::TooManyHeaders) => {
                return refuse("431 Request Header Fields Too Large", "", "the request headers are too large");
            }
            Err(_) => return refuse("400 Bad Request", "", "this is not an HTTP request"),
        };
        let (method, headers) = (request.method.unwrap_or(""), &*request.headers);
        let (host, path) = request.path.and_then(split_target).unwrap_or_default();
        let is_post = method == "POST" && lists(headers, "Content-Type", TUNNEL_TYPE);
        if method != "GET" && method != "HEAD" && !is_post {
            return refuse("405 Method Not Allowed", "Allow: GET, HEAD\r\n", "only members may use other methods");
        }
        let wants_websocket = lists(headers, "Upgrade", "websocket") && lists(headers, "Connection", "upgrade");
        // nginx removes `Upgrade` from a member's request unless its configuration says otherwise.
        let is_from_member = is_post || wants_websocket || value(headers, "Sec-WebSocket-Key").is_some();
        if path == "/" && !is_from_member {
            let text = "This is a member of a bruit cluster. Other members connect here by WebSocket.\n";
            return Answer::Page(response("200 OK", "", text, method == "HEAD"));
        }
        if path != self.path {
            return refuse("404 Not Found", "", "there is nothing at this path");
        }
        if !wants_websocket && !is_post {
            return refuse("426 Upgrade Required", "Upgrade: websocket\r\n", "only WebSockets are supported");
        }
        if !self.allows_origin(headers, host.map(str::as_bytes).or_else(|| value(headers, "Host"))) {
            return refuse("403 Forbidden", "", "the Origin is not in websocket_origins");
        }
        if self.token.as_ref().is_some_and(|token| !token.is_in(headers)) {
            return refuse("401 Unauthorized", "WWW-Authenticate: Bearer\r\n", "the token is missing or invalid");
        }
        if is_post {
            return post(&request, &received[head..]).unwrap_or_else(|Refusal { status, why }| refuse(status, "", why));
        }
        if value(headers, "Sec-WebSocket-Version") != Some(b"13") {
            let version = "Sec-WebSocket-Version: 13\r\n";
            return refuse("426 Upgrade Required", version, "only version 13 of the WebSocket protocol is supported");
        }
        match value(headers, "Sec-WebSocket-Key").map(std::str::from_utf8) {
            Some(Ok(key)) if key.len() == 24 && method == "GET" => {
                let accept = accept_of(key);
                let text = format!(
                    "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
                     Sec-WebSocket-Accept: {accept}\r\n\r\n"
                );
                Answer::Opened { text, head }
            }
            _ => refuse("400 Bad Request", "", "the request has no valid Sec-WebSocket-Key"),
        }
    }

    /// RFC 6455 §10.2: a browser connects for any web page, even to loopback, and names the page in `Origin`. Members
    /// send none, and some client libraries send the listener's own address.
    fn allows_origin(&self, headers: &[Header<'_>], requested: Option<&[u8]>) -> bool {
        let is_own = |host: &str| is_local(host) && requested == Some(host.as_bytes());
        let is_allowed = |origin: &str| {
            let is_listed = self.origins.split(',').any(|listed| listed.trim().eq_ignore_ascii_case(origin));
            origin.split_once("://").is_some_and(|(_, host)| is_listed || is_own(host))
        };
        let mut origins = headers.iter().filter(|header| header.name.eq_ignore_ascii_case("Origin"));
        origins.all(|origin| std::str::from_utf8(origin.value).is_ok_and(is_allowed))
    }
}

impl Refusal {
    pub(super) fn response(self) -> String {
        response(self.status, "", &format!("{}\n", self.why), false)
    }
}

impl From<BodyError> for Refusal {
    fn from(e: BodyError) -> Refusal {
        match e {
            BodyError::TooLarge => Refusal { status: "413 Content Too Large", why: "the request body is too large" },
            BodyError::Malformed => Refusal { status: "400 Bad Request", why: "the request body is malformed" },
        }
    }
}

fn post(request: &Request<'_, '_>, received: &[u8]) -> Result<Answer, Refusal> {
    let mut body = Body::new(request.headers)?;
    if body.ends_with_connection() {
        return Err(Refusal { status: "411 Length Required", why: "the request has no Content-Length" });
    }
    body.feed(received)?;
    let expects_continue = request.version == Some(1) && lists(request.headers, "Expect", "100-continue");
    Ok(Answer::Post { body, keeps_alive: keeps_alive(request.version, request.headers), expects_continue })
}

fn refuse(status: &str, header: &str, why: &'static str) -> Answer {
    Answer::Refused { text: response(status, header, &format!("{why}\n"), false), why }
}

fn response(status: &str, header: &str, body: &str, is_head_alone: bool) -> String {
    let length = body.len();
    let body = if is_head_alone { "" } else { body };
    format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain\r\nContent-Length: {length}\r\n{header}Connection: close\r\n\r\n{body}"
    )
}

// --- the client's side ---

/// A request for a WebSocket.
pub(super) struct Asked {
    pub request: String,
    /// What the answer must have in `Sec-WebSocket-Accept`.
    accept: String,
}

impl Asked {
    /// `random` is this request's own, so that no cache can answer it.
    pub(super) fn new(url: &WebSocketUrl<'_>, token: &str, random: [u8; 16]) -> Asked {
        let key = STANDARD.encode(random);
        let request = format!(
            "{}Upgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {key}\r\n\r\n",
            request_head("GET", url, token)
        );
        Asked { request, accept: accept_of(&key) }
    }

    /// Reads the answer that begins with these bytes. Returns the length of its head, or `None` as long as that is not
    /// complete. The error is the cause in plain words.
    pub(super) fn check(&self, received: &[u8]) -> Result<Option<usize>, String> {
        let mut headers = [EMPTY_HEADER; HEADERS_MAX];
        let mut response = Response::new(&mut headers);
        let head = match response.parse(received) {
            Ok(Status::Complete(head)) => head,
            Ok(Status::Partial) if received.len() < HEAD_MAX => return Ok(None),
            Ok(Status::Partial) | Err(httparse::Error::TooManyHeaders) => {
                return Err("the response headers are too large".into());
            }
            // A TLS alert.
            Err(_) if received.first() == Some(&0x15) => return Err("the server expects TLS: write wss://".into()),
            Err(_) => return Err("the server does not speak HTTP".into()),
        };
        let (code, headers) = (response.code.unwrap_or(0), &*response.headers);
        if code != 101 {
            return Err(format!("{}: {}", status_of(&response), cause_of(code)));
        }
        if !lists(headers, "Upgrade", "websocket")
            || value(headers, "Sec-WebSocket-Accept") != Some(self.accept.as_bytes())
        {
            return Err(
                "the response belongs to another request: an intermediary is altering or replaying responses".into()
            );
        }
        Ok(Some(head))
    }
}

/// The request line, and the headers that every request of a member has.
pub(super) fn request_head(method: &str, url: &WebSocketUrl<'_>, token: &str) -> String {
    let host = if url.host.contains(':') { format!("[{}]", url.host) } else { url.host.into() };
    let port = match (url.is_secure, url.port) {
        (true, 443) | (false, 80) => String::new(),
        (_, port) => format!(":{port}"),
    };
    let mut head = format!("{method} {} HTTP/1.1\r\nHost: {host}{port}\r\nUser-Agent: bruit\r\n", url.path);
    if !token.is_empty() {
        let _ = write!(head, "Authorization: Bearer {token}\r\n");
    }
    head
}

/// The status of a response, for an error message.
pub(super) fn status_of(response: &Response<'_, '_>) -> String {
    let reason = shown(response.reason.unwrap_or("").as_bytes());
    // A redirect usually repeats the query of the request.
    let to = value(response.headers, "Location").map(|to| redact(&String::from_utf8_lossy(to)));
    let to = to.map(|to| format!(" to {}", shown(to.as_bytes()))).unwrap_or_default();
    format!("HTTP {} {reason}{to}", response.code.unwrap_or(0))
}

/// What a status usually means for a member that wants to connect.
pub(super) fn cause_of(code: u16) -> &'static str {
    match code {
        200..=299 => "a page came instead of a WebSocket, so another server or a proxy answers there",
        300..=399 => "the server redirects; use the address that it names",
        401 | 403 => "the server refuses this member; compare websocket_token on both sides",
        404 => "no member listens at this path; compare it with websocket_path there",
        407 => "an intermediate proxy requires a password",
        400 | 426 => "no WebSocket request arrived; a proxy in front of the member must forward the Upgrade header",
        502..=504 => "the reverse proxy cannot reach its member",
        _ => "the server did not open a WebSocket",
    }
}

// --- both sides ---

/// Whether the connection stays open after this message (RFC 9112 §9.3). `version` is the minor one.
pub(super) fn keeps_alive(version: Option<u8>, headers: &[Header<'_>]) -> bool {
    version == Some(1) && !lists(headers, "Connection", "close")
}

fn value<'a>(headers: &[Header<'a>], name: &str) -> Option<&'a [u8]> {
    headers.iter().find(|header| header.name.eq_ignore_ascii_case(name)).map(|header| header.value.trim_ascii())
}

/// Whether a header with this name has `word` in its list.
fn lists(headers: &[Header<'_>], name: &str, word: &str) -> bool {
    let named = headers.iter().filter(|header| header.name.eq_ignore_ascii_case(name));
    let mut words = named.flat_map(|header| header.value.split(|&b| b == b','));
    words.any(|found| found.trim_ascii().eq_ignore_ascii_case(word.as_bytes()))
}

/// Text from the other side, as a log line may have it.
fn shown(text: &[u8]) -> String {
    text.iter().take(SHOWN).map(|&b| if b.is_ascii_graphic() || b == b' ' { char::from(b) } else { '?' }).collect()
}

fn accept_of(key: &str) -> String {
    let sum = digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, format!("{key}{GUID}").as_bytes());
    STANDARD.encode(sum)
}

/// For `fuzz/`: any bytes as a request, as an answer, and as a body.
#[cfg(feature = "testing")]
pub fn fuzz(bytes: &[u8]) {
    let has_token = |head: &[u8]| head.windows(5).any(|word| word == b"token");
    match Door::new("/bruit", "token").answer(bytes) {
        Answer::Opened { head, .. } => assert!(has_token(&bytes[..head])),
        Answer::Post { .. } => assert!(has_token(bytes)),
        _ => {}
    }
    super::body::fuzz(bytes);
    super::tunnel::fuzz(bytes);
    let asked = Asked { request: String::new(), accept: "accept".into() };
    match asked.check(bytes) {
        Ok(head) => assert!(head.is_none_or(|head| head <= bytes.len())),
        Err(cause) => assert!(!cause.contains(char::is_control)),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use bruit_base::config::websocket::split;

    fn asked(url: &str, token: &str) -> Asked {
        Asked::new(&split(url).unwrap(), token, *b"the sample nonce")
    }

    fn status(answer: &Answer) -> &str {
        match answer {
            Answer::Incomplete | Answer::Post { .. } => "",
            Answer::Opened { text, .. } | Answer::Page(text) | Answer::Refused { text, .. } => &text[9..12],
        }
    }

    #[test]
    fn the_sample_of_rfc_6455_is_answered_as_there() {
        assert_eq!(accept_of("dGhlIHNhbXBsZSBub25jZQ=="), "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
    }

    #[test]
    fn a_member_with_the_path_and_the_token_is_let_in() {
        let door = Door::new("/bruit", "secret");
        let asked = asked("ws://a.example:8080/bruit?x=1", "secret");
        assert!(asked.request.contains("\r\nHost: a.example:8080\r\n"));
        let request = [asked.request.as_bytes(), b"frame"].concat();
        for end in 0..asked.request.len() {
            assert_eq!(door.answer(&request[..end]), Answer::Incomplete);
        }
        let Answer::Opened { text, head } = door.answer(&request) else { panic!("it is refused") };
        assert_eq!((&request[head..], asked.check(text.as_bytes())), (&b"frame"[..], Ok(Some(text.len()))));
        for end in 0..text.len() {
            assert_eq!(asked.check(&text.as_bytes()[..end]), Ok(None));
        }
    }

    #[test]
    fn others_get_the_cause_as_an_http_status() {
        let door = Door::new("/bruit", "secret");
        for (url, token, code, cause) in [
            ("ws://a/bruit", "", "401", "websocket_token"),
            ("ws://a/bruit", "secret2", "401", "websocket_token"),
            ("ws://a/bruit", "secre", "401", "websocket_token"),
            ("ws://a/", "secret", "404", "websocket_path"),
        ] {
            let asked = asked(url, token);
            let Answer::Refused { text, .. } = door.answer(asked.request.as_bytes()) else { panic!("{url} is let in") };
            assert_eq!(&text[9..12], code);
            let told = asked.check(text.as_bytes()).unwrap_err();
            assert!(told.contains(code) && told.contains(cause) && !told.contains("secret"), "{told}");
        }
        let mut request = asked("ws://a/bruit", "secret").request;
        request = request.replace("Version: 13", "Version: 8");
        assert_eq!(status(&door.answer(request.as_bytes())), "426");
        request = asked("ws://a/", "").request.replace("Connection: Upgrade", "Connection: close");
        assert_eq!(status(&Door::new("/", "").answer(request.as_bytes())), "426");
    }

    #[test]
    fn an_absolute_target_is_treated_like_its_path() {
        let (door, request) = (Door::new("/bruit", ""), asked("ws://localhost/bruit", "").request);
        let ask = |target: &str| status(&door.answer(request.replacen("/bruit", target, 1).as_bytes())).to_owned();
        let targets = ["http://a/bruit", "WSS://a:1/bruit?x=/", "http://a?/bruit", "http:///bruit", "ftp://a/bruit"];
        assert_eq!(targets.map(ask), ["101", "101", "404", "404", "404"]);
        // The target's host overrides the Host field.
        let from_page = request.replace("\r\n\r\n", "\r\nOrigin: http://localhost\r\n\r\n");
        assert_eq!(status(&door.answer(from_page.as_bytes())), "101");
        assert_eq!(status(&door.answer(from_page.replacen("/bruit", "http://a/bruit", 1).as_bytes())), "403");
    }

    #[test]
    fn browsers_and_health_checks_get_a_page() {
        let door = Door::new("/bruit", "secret");
        let ask = |head: &str| door.answer(format!("{head} HTTP/1.1\r\nHost: a\r\n\r\n").as_bytes());
        let Answer::Page(page) = ask("GET /") else { panic!("no page") };
        let (head, body) = page.split_once("\r\n\r\n").unwrap();
        assert!(head.contains(&format!("Content-Length: {}\r\n", body.len())) && body.ends_with('\n'));
        let Answer::Page(alone) = ask("HEAD /") else { panic!("no page") };
        assert_eq!(alone, format!("{head}\r\n\r\n"));
        let refused = ["GET /x", "POST /", "GET /bruit"].map(|head| status(&ask(head)).to_owned());
        assert_eq!(refused, ["404", "405", "426"]);
    }

    #[test]
    fn a_head_is_bounded() {
        let door = Door::new("/", "");
        let request = |header: &str| format!("GET / HTTP/1.1\r\nA: {header}");
        assert_eq!(door.answer(request(&"x".repeat(HEAD_MAX / 2)).as_bytes()), Answer::Incomplete);
        assert_eq!(status(&door.answer(request(&"x".repeat(HEAD_MAX)).as_bytes())), "431");
        assert_eq!(status(&door.answer(request(&"\r\nA: ".repeat(HEADERS_MAX + 1)).as_bytes())), "431");
        let answer = format!("HTTP/1.1 200 OK\r\nA: {}", "x".repeat(HEAD_MAX));
        assert!(asked("ws://a", "").check(answer.as_bytes()).unwrap_err().contains("too large"));
    }

    #[test]
    fn a_client_learns_what_answers_instead_of_a_member() {
        let asked = asked("ws://a", "");
        let cause = |answer: &[u8]| asked.check(answer).unwrap_err();
        assert!(cause(b"HTTP/1.1 200 OK\r\n\r\n<html>").contains("a page came"));
        assert!(cause(b"HTTP/1.1 502 Bad Gateway\r\n\r\n").contains("cannot reach its member"));
        let moved = cause(b"HTTP/1.1 301 Moved\r\nLocation: https://b.example/\r\n\r\n");
        assert!(moved.contains("to https://b.example/"), "{moved}");
        assert!(cause(&[0x15, 3, 3, 0, 2, 2, 40]).contains("wss://"));
        assert!(cause(b"SSH-2.0-x\r\n").contains("does not speak HTTP"));
        let stale =
            "HTTP/1.1 101 S\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOO=\r\n\r\n";
        assert!(cause(stale.as_bytes()).contains("another request"));
    }

    proptest! {
        #[test]
        fn any_bytes_get_an_answer(bytes: Vec<u8>, start in 0usize..40) {
            let head = &b"GET / HTTP/1.1\r\nUpgrade: websocket\r\n\r\n"[..start.min(38)];
            fuzz(&bytes);
            fuzz(&[&b"HTTP/1.1 200 OK\r\n\r\n\x01"[..], &bytes].concat());
            let _ = Door::new("/", "a").answer(&[head, &bytes].concat());
            let head = &b"HTTP/1.1 101 A\r\nUpgrade: websocket\r\n\r\n"[..start.min(38)];
            let _ = asked("ws://a", "").check(&[head, &bytes].concat());
        }
    }
}
