//! A tunnel's HTTP requests and responses, without I/O. The listener's `Door` reads the requests' heads.

use httparse::{EMPTY_HEADER, Response, Status};

use crate::websocket::body::{Body, BodyError};
use crate::websocket::http::{HEAD_MAX, HEADERS_MAX, TUNNEL_TYPE, cause_of, keeps_alive, status_of};

/// Why a request has failed.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::websocket) enum Failure {
    /// A retry may succeed.
    Transient(String),
    Permanent(String),
}

/// The response to a POST request, as far as it has arrived.
#[derive(Default)]
pub(super) struct PostResponse {
    head: Vec<u8>,
    /// The length of the interim (1xx) responses at the start of `head`.
    interim: usize,
    body: Option<Body>,
    keeps_alive: bool,
}

/// `head` has the request line and the common headers.
pub(super) fn tunnel_request(head: &str, body: &[u8]) -> Vec<u8> {
    with_body(&format!("{head}Accept-Encoding: identity\r\n"), body)
}

pub(super) fn tunnel_response(body: &[u8], keeps_alive: bool) -> Vec<u8> {
    with_body(if keeps_alive { "HTTP/1.1 200 OK\r\n" } else { "HTTP/1.1 200 OK\r\nConnection: close\r\n" }, body)
}

fn with_body(head: &str, body: &[u8]) -> Vec<u8> {
    let length = body.len();
    let head = format!(
        "{head}Cache-Control: no-store, no-transform\r\nContent-Type: {TUNNEL_TYPE}\r\nContent-Length: {length}\r\n\r\n"
    );
    [head.as_bytes(), body].concat()
}

impl PostResponse {
    /// Returns the body once it is complete.
    pub fn feed(&mut self, input: &[u8]) -> Result<Option<Vec<u8>>, Failure> {
        match &mut self.body {
            Some(body) => body.feed(input)?,
            None => {
                self.head.extend_from_slice(input);
                self.body = self.read_head()?;
            }
        }
        Ok(self.body.as_mut().filter(|body| body.is_complete()).map(Body::take))
    }

    /// The connection has ended. If that has truncated the data, the next poll asks for the rest.
    pub fn end(&mut self) -> Result<Vec<u8>, Failure> {
        let body = self.body.take().filter(Body::ends_with_connection).map(|mut body| body.take());
        body.ok_or_else(|| Failure::Transient("closed by the other side before the end of the response".into()))
    }

    pub fn keeps_alive(&self) -> bool {
        self.keeps_alive && self.body.as_ref().is_some_and(|body| !body.has_surplus())
    }

    fn read_head(&mut self) -> Result<Option<Body>, Failure> {
        let fail = |why: &str| Err(Failure::Permanent(why.into()));
        loop {
            let mut headers = [EMPTY_HEADER; HEADERS_MAX];
            let mut response = Response::new(&mut headers);
            let end = match response.parse(&self.head[self.interim..]) {
                Ok(Status::Complete(length)) => self.interim + length,
                Ok(Status::Partial) if self.head.len() < HEAD_MAX => return Ok(None),
                Ok(Status::Partial) | Err(httparse::Error::TooManyHeaders) => {
                    return fail("the response headers are too large");
                }
                // A TLS alert.
                Err(_) if self.head.first() == Some(&0x15) => return fail("the server expects TLS: write https://"),
                Err(_) => return fail("the server does not speak HTTP"),
            };
            match response.code.unwrap_or(0) {
                100..=199 => self.interim = end,
                200 => {
                    self.keeps_alive = keeps_alive(response.version, response.headers);
                    let mut body = Body::new(response.headers)?;
                    body.feed(&self.head[end..])?;
                    return Ok(Some(body));
                }
                code => {
                    let why = format!("{}: {}", status_of(&response), cause_for_post(code));
                    let is_transient = matches!(code, 408 | 429 | 500..);
                    return Err(if is_transient { Failure::Transient(why) } else { Failure::Permanent(why) });
                }
            }
        }
    }
}

fn cause_for_post(code: u16) -> &'static str {
    match code {
        400 => "the server rejects the request; write https:// if it expects TLS",
        405 | 426 | 501 => {
            "neither a WebSocket nor POST is accepted; update bruit on that member, or have the proxy forward POST or the \
             Upgrade header"
        }
        413 => "a proxy limits the size of requests; allow bodies of 256 KiB",
        429 => {
            "the member has too many tunnels, or a proxy limits the request rate; raise max_links there, or that limit"
        }
        300..=399 | 401 | 403 | 404 | 407 | 502..=504 => cause_of(code),
        _ => "the server did not accept the POST request; see its log",
    }
}

impl From<BodyError> for Failure {
    fn from(e: BodyError) -> Failure {
        let fault = if e == BodyError::TooLarge { "too large" } else { "malformed" };
        Failure::Permanent(format!("the body of the response is {fault}, so another server or a proxy answers there"))
    }
}

/// For `fuzz/`: any bytes as a response, and as its body.
#[cfg(feature = "testing")]
pub fn fuzz(bytes: &[u8]) {
    super::message::fuzz(bytes);
    let mut response = PostResponse::default();
    match bytes.chunks(61).find_map(|piece| response.feed(piece).transpose()).unwrap_or_else(|| response.end()) {
        Ok(body) => super::message::fuzz(&body),
        Err(Failure::Transient(why) | Failure::Permanent(why)) => assert!(!why.contains(char::is_control)),
    }
}
