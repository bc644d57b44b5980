//! Tunnels through a proxy that misbehaves, and hand-made requests. python/tests/test_http_seeds.py uses nginx.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread;

use super::http::{Failure, PostResponse, tunnel_request, tunnel_response};
use super::message::{Reply, Request, SessionId, decode, encode};
use super::sessions::{Caller, IDLE, Sessions, Turn};
use crate::websocket::Counter;
use crate::websocket::http::{Answer, Door};
use crate::websocket::tests::{Side, exchange};
use bruit_base::time::Instant;
use bruit_os::poll::Poller;

const POST: &str = "POST / HTTP/1.1\r\nContent-Type: application/octet-stream\r\n";

fn call(to: SocketAddr, request: &[u8]) -> Result<Vec<u8>, Failure> {
    let mut stream = TcpStream::connect(to)?;
    stream.write_all(request)?;
    let (mut response, mut buffer) = (PostResponse::default(), vec![0; 1 << 16]);
    loop {
        let n = stream.read(&mut buffer)?;
        if n == 0 {
            return response.end();
        }
        if let Some(body) = response.feed(&buffer[..n])? {
            return Ok(body);
        }
    }
}

fn chunked(head: &str, body: &[u8]) -> Vec<u8> {
    let mut message = format!("{head}Transfer-Encoding: chunked\r\n\r\n").into_bytes();
    for chunk in body.chunks(5000).chain([&[][..]]) {
        message.extend([format!("{:x}\r\n", chunk.len()).as_bytes(), chunk, b"\r\n"].concat());
    }
    message
}

/// A proxy that closes each connection after one request, without notice, and never answers an upgrade. `respond` gets
/// the number and the body of each POST request.
fn proxy(respond: impl Fn(usize, &[u8]) -> Option<Vec<u8>> + Send + Sync + 'static) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (at, count) = (listener.local_addr().unwrap(), AtomicUsize::new(0));
    let serve = Arc::new(move |mut stream: TcpStream| {
        let (mut received, mut buffer) = (Vec::new(), vec![0; 1 << 16]);
        loop {
            let n = stream.read(&mut buffer).ok().filter(|n| *n > 0)?;
            received.extend_from_slice(&buffer[..n]);
            match Door::new("/", "").answer(&received) {
                Answer::Post { mut body, .. } if body.is_complete() => {
                    return stream.write_all(&respond(count.fetch_add(1, Relaxed), &body.take())?).ok();
                }
                Answer::Post { .. } | Answer::Incomplete => {}
                _ => return None,
            }
        }
    });
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let serve = serve.clone();
            thread::spawn(move || serve(stream));
        }
    });
    at
}

fn forward(to: SocketAddr, body: &[u8]) -> Option<Vec<u8>> {
    call(to, &tunnel_request("POST / HTTP/1.0\r\n", body)).ok()
}

#[test]
fn all_bytes_arrive_once_through_a_proxy_that_repeats_loses_and_reframes() {
    let (server, client) = (Side::new(|_| {}), Side::new(|_| {}));
    let member = server.listen();
    let at = proxy(move |number, body| {
        forward(member, body)?;
        let reply = call(member, &chunked(&format!("{POST}Expect: 100-continue\r\n"), body)).ok()?;
        let whole = tunnel_response(&reply, false);
        Some(match number % 7 {
            0 => chunked("HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 200 OK\r\n", &reply),
            1 => [&b"HTTP/1.0 200 OK\r\n\r\n"[..], &reply].concat(),
            2 => whole[..whole.len() - 1].to_vec(),
            4 => b"HTTP/1.1 504 Gateway Timeout\r\n\r\n".to_vec(),
            _ => whole,
        })
    });
    let near = client.dial("http://localhost/", at).unwrap();
    exchange(&near, &server.accept());
    assert_eq!(server.count(Counter::Accepted), 1);
}

#[test]
fn the_last_bytes_of_either_side_leave_although_its_node_has_stopped() {
    for server_stops in [false, true] {
        let (server, client) = (Side::new(|_| {}), Side::new(|_| {}));
        let member = server.listen();
        let at = proxy(move |_, body| Some(tunnel_response(&forward(member, body)?, false)));
        let (near, far) = ((client.dial("http://localhost/", at).unwrap(), client), (server.accept(), server));
        let (mut stopping, mut staying) = if server_stops { (far, near) } else { (near, far) };
        stopping.0.write_all(b"bye").unwrap();
        drop(stopping);
        let mut last = Vec::new();
        staying.0.read_to_end(&mut last).unwrap();
        assert_eq!(last, b"bye");
    }
}

#[test]
fn a_client_learns_why_no_tunnel_opens() {
    let client = Side::new(|_| {});
    for (response, cause) in [
        // A release without tunnels.
        ("HTTP/1.1 405 Method Not Allowed\r\nAllow: GET, HEAD\r\n\r\n", "update bruit on that member"),
        ("HTTP/1.1 200 OK\r\n\r\n<html>", "captive portal"),
        ("HTTP/1.1 502 Bad Gateway\r\n\r\n", "cannot reach its member"),
        ("\x15\x03\x03", "write https://"),
    ] {
        let why = client.dial("http://localhost/", proxy(move |_, _| Some(response.into()))).unwrap_err();
        assert!(why.contains(cause), "{why}");
    }
    let servers = [Side::new(|_| {}), Side::new(|_| {})];
    let members = servers.each_ref().map(Side::listen);
    let balancer = proxy(move |number, body| Some(tunnel_response(&forward(members[number % 2], body)?, false)));
    assert!(client.dial("http://localhost/", balancer).unwrap_err().contains("its own URL"));
}

#[test]
fn invalid_requests_are_refused_and_counted() {
    let server = Side::new(|config| config.websocket_token = "secret".into());
    let at = server.listen();
    for (token, rest, status) in [
        ("other", "Content-Length: 9\r\n\r\n", "401"),
        ("secret", "\r\n", "411"),
        ("secret", "Content-Length: 999999\r\n\r\n", "413"),
        ("secret", "Content-Length: 1\r\n\r\nx", "400"),
    ] {
        let failure = call(at, format!("{POST}Authorization: Bearer {token}\r\n{rest}").as_bytes()).unwrap_err();
        assert!(matches!(&failure, Failure::Permanent(why) if why.contains(status)), "{failure:?}");
    }
    server.wait_for(4, Counter::Refused);
    let truncated = format!("{POST}Authorization: Bearer secret\r\nContent-Length: 9\r\n\r\nx");
    TcpStream::connect(at).unwrap().write_all(truncated.as_bytes()).unwrap();
    server.wait_for(1, Counter::Failed);
}

#[test]
fn sessions_and_their_held_requests_are_bounded() {
    let side = Side::new(|_| {});
    let sessions = &mut Sessions::new(side.node.clone(), Arc::new(Poller::new().unwrap()), 1);
    let serve = |sessions: &mut Sessions, id, connection, turn, request: Request| {
        let caller = Caller { connection, from: ([127, 0, 0, 1], 1).into(), turn };
        let served = sessions.serve(Instant::ZERO, &mut 9, caller, &encode(SessionId([id; 16]), request, &[]));
        served.map(|body| body.map(|body| decode::<Reply>(&body).unwrap().1)).map_err(|refusal| &refusal.status[..3])
    };
    let poll = |offset| Request::Poll { offset, may_wait: true };
    let nothing = Ok(Some(Reply::Data { offset: 0 }));
    for (id, connection, turn, request, expected) in [
        (1, 1, Turn::Arrived, Request::Open, Ok(Some(Reply::Opened))),
        (2, 1, Turn::Arrived, Request::Open, Err("429")),
        (2, 1, Turn::Arrived, poll(0), Ok(Some(Reply::Ended))),
        (1, 1, Turn::Arrived, poll(u64::MAX), Err("400")),
        (1, 1, Turn::Arrived, Request::Send { offset: u64::MAX }, Err("400")),
        (1, 1, Turn::Arrived, poll(0), Ok(None)),
        (1, 2, Turn::Arrived, poll(0), Ok(None)),
        (1, 1, Turn::Woken, poll(0), nothing),
        (1, 2, Turn::Woken, poll(0), Ok(None)),
        (1, 2, Turn::Expired, poll(0), nothing),
    ] {
        assert_eq!(serve(sessions, id, connection, turn, request), expected, "{request:?} on {connection}");
    }
    assert_eq!(sessions.take_woken(), [1]);
    assert_eq!(sessions.expire(Instant::ZERO), Some(Instant::ZERO + IDLE));
    assert_eq!(sessions.expire(Instant::ZERO + IDLE), None);
    assert_eq!(side.accept().read(&mut [0]).unwrap(), 0);

    serve(sessions, 2, 1, Turn::Arrived, Request::Open).unwrap();
    drop(side.accept());
    sessions.advance(9);
    assert!(sessions.is_empty(), "a session ends with its link");
}
