//! WebSockets between two handles on the loopback interface, and strangers at the listener.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

use super::connection::{KEEPALIVE, MESSAGE_MAX};
use super::*;

pub(super) struct Node {
    counters: [AtomicU64; 4],
    links: Mutex<Sender<Socket>>,
    lines: Mutex<Vec<String>>,
}

impl Host for Node {
    fn accepted(self: Arc<Self>, link: Socket, _: SocketAddr) {
        self.links.lock().send(link).unwrap();
    }

    fn count(&self, counter: Counter, by: u64) {
        self.counters[counter as usize].fetch_add(by, Relaxed);
    }

    fn log(self: Arc<Self>, _: i32, text: String) {
        self.lines.lock().push(text);
    }

    fn warn(self: Arc<Self>, text: String) {
        self.lines.lock().push(text);
    }
}

/// The WebSockets of a node, with the links that it has accepted.
pub(super) struct Side {
    sockets: WebSockets,
    pub node: Arc<Node>,
    config: Config,
    links: Receiver<Socket>,
}

impl Side {
    pub fn new(change: impl FnOnce(&mut Config)) -> Side {
        let (links, accepted) = channel();
        let node = Node { counters: Default::default(), links: Mutex::new(links), lines: Mutex::default() };
        let mut config = Config::new();
        change(&mut config);
        Side { sockets: WebSockets::default(), node: Arc::new(node), config, links: accepted }
    }

    pub fn listen(&self) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let at = listener.local_addr().unwrap();
        let files = (&*self.config.websocket_cert, &*self.config.websocket_key);
        let certificate = (!files.0.is_empty()).then(|| Certificate::read("websocket", files.0, files.1).unwrap());
        let host: Arc<dyn Host> = self.node.clone();
        self.sockets
            .listen(&host, &self.config, Listener { socket: Listed::new(listener.into()), certificate })
            .unwrap();
        at
    }

    pub fn dial(&self, url: &str, to: SocketAddr) -> Result<Socket, String> {
        let socket = TcpStream::connect(to).unwrap();
        socket.set_nonblocking(true).unwrap();
        let (tell, told) = channel();
        let done: Done = Box::new(move |result| tell.send(result).unwrap());
        let until = clock::mono() + Duration::from_secs(20);
        let host: Arc<dyn Host> = self.node.clone();
        self.sockets
            .dial(
                &host,
                &self.config,
                Dial { url: url.into(), name: None, greet: None, socket: socket.into(), until, done },
            )
            .unwrap();
        told.recv().unwrap().inspect(|link| link.set_nonblocking(false).unwrap())
    }

    pub fn accept(&self) -> Socket {
        let link = self.links.recv().unwrap();
        link.set_nonblocking(false).unwrap();
        link
    }

    pub fn count(&self, counter: Counter) -> u64 {
        self.node.counters[counter as usize].load(Relaxed)
    }

    /// Waits until a counter has this value.
    pub fn wait_for(&self, count: u64, counter: Counter) {
        let until = clock::mono() + Duration::from_secs(60);
        while self.count(counter) < count && clock::mono() < until {
            thread::yield_now();
        }
        assert_eq!(self.count(counter), count);
    }
}

impl Drop for Side {
    fn drop(&mut self) {
        self.sockets.close();
        assert!(self.sockets.wait(None));
    }
}

/// A file of `tests/samples/certificates`.
fn file(name: &str) -> String {
    format!("{}/../tests/samples/certificates/{name}.pem", env!("CARGO_MANIFEST_DIR"))
}

fn with_certificate(config: &mut Config) {
    (config.websocket_cert, config.websocket_key) = (file("cert"), file("key"));
}

/// Sends numbered words in pieces of many sizes, and reads those of the other side.
pub(super) fn exchange(a: &Socket, b: &Socket) {
    const WORDS: u32 = 1 << 20;
    let send = |mut to: &Socket| {
        let bytes: Vec<u8> = (0..WORDS).flat_map(u32::to_le_bytes).collect();
        let (mut rest, mut size) = (&bytes[..], 1);
        while !rest.is_empty() {
            let (piece, after) = rest.split_at(size.min(rest.len()));
            to.write_all(piece).unwrap();
            (rest, size) = (after, size * 3 % (3 * MESSAGE_MAX) + 1);
        }
    };
    let read = |mut from: &Socket| {
        let mut bytes = vec![0; 4 * WORDS as usize];
        from.read_exact(&mut bytes).unwrap();
        let words = bytes.as_chunks().0.iter().map(|&word| u32::from_le_bytes(word));
        assert!(words.eq(0..WORDS));
    };
    thread::scope(|scope| {
        for (from, to) in [(a, b), (b, a)] {
            scope.spawn(move || send(from));
            scope.spawn(move || read(to));
        }
    });
}

#[test]
fn all_bytes_arrive_in_order_with_and_without_tls() {
    for is_secure in [false, true] {
        let server = Side::new(|config| {
            config.websocket_path = "/bruit".into();
            config.websocket_token = "secret".into();
            if is_secure {
                with_certificate(config);
            }
        });
        let at = server.listen();
        let client = Side::new(|config| {
            (config.websocket_token, config.websocket_ca) = ("secret".into(), file("ca"));
        });
        let scheme = if is_secure { "wss" } else { "ws" };
        let near = client.dial(&format!("{scheme}://localhost:{}/bruit", at.port()), at).unwrap();
        let far = server.accept();
        exchange(&near, &far);
        // The last bytes of a link arrive before its end.
        (&near).write_all(b"bye").unwrap();
        drop(near);
        let mut last = Vec::new();
        (&far).read_to_end(&mut last).unwrap();
        assert_eq!(last, b"bye");
        assert_eq!(server.count(Counter::Accepted), 1);
    }
}

#[test]
fn the_last_bytes_leave_although_the_node_has_stopped() {
    let (server, client) = (Side::new(|_| {}), Side::new(|_| {}));
    let near = client.dial("ws://localhost/", server.listen()).unwrap();
    let far = server.accept();
    let bytes = vec![7; 100_000];
    (&near).write_all(&bytes).unwrap();
    drop(near);
    drop(client);
    let mut read = Vec::new();
    (&far).read_to_end(&mut read).unwrap();
    assert!(read == bytes);
}

#[test]
fn a_client_learns_why_it_is_refused_and_the_server_counts_it() {
    let refused = |server: &Side, url: &str, ca: &str| {
        let at = server.listen();
        let client = Side::new(|config| (config.websocket_ca, config.websocket_token) = (ca.into(), "wrong".into()));
        let why = client.dial(url, at).unwrap_err();
        assert!(!why.contains("wrong"), "{why}");
        why
    };
    let plain = Side::new(|config| (config.websocket_path, config.websocket_token) = ("/a".into(), "b".into()));
    assert!(refused(&plain, "ws://localhost/a", "").contains("websocket_token"));
    assert!(refused(&plain, "ws://localhost/b", "").contains("websocket_path"));
    plain.wait_for(2, Counter::Refused);
    let ca = file("ca");
    assert!(refused(&plain, "wss://localhost/a", &ca).contains("does not speak TLS"));

    let secure = Side::new(with_certificate);
    assert!(refused(&secure, "wss://localhost/", &file("other-ca")).contains("unknown authority"));
    secure.wait_for(1, Counter::Failed);
    let name = refused(&secure, "wss://127.0.0.1/", &ca);
    assert!(name.contains("localhost"), "{name}");
    secure.wait_for(2, Counter::Failed);
    let plain = refused(&secure, "ws://localhost/", "");
    assert!(plain.contains("wss://"), "{plain}");
    secure.wait_for(3, Counter::Failed);
    assert!(refused(&secure, "wss://localhost/", "/no such file").contains("websocket_ca"));
}

#[test]
fn files_of_certificates_are_checked_and_read_again_after_a_change() {
    let error = |cert: &str, key: &str| Certificate::read("websocket", cert, key).err().unwrap();
    assert!(error("/no such file", &file("key")).contains("websocket_cert"));
    assert!(error(&file("key"), &file("key")).contains("PEM"));
    assert!(error(&file("cert"), &file("cert")).contains("websocket_key"));
    assert!(error(&file("cert"), &file("other-key")).contains("does not match"));

    let copy = std::env::temp_dir().join(format!("bruit-key-{}.pem", std::process::id()));
    std::fs::copy(file("key"), &copy).unwrap();
    let mut certificate = Certificate::read("websocket", &file("cert"), copy.to_str().unwrap()).unwrap();
    assert_eq!(certificate.refresh(), Ok(()));
    std::fs::remove_file(copy).unwrap();
    assert!(certificate.refresh().is_err());
    assert_eq!(certificate.refresh(), Ok(()), "it is reported once");
}

#[test]
fn a_browser_gets_a_page_and_the_connection_ends() {
    let server = Side::new(|_| {});
    let mut browser = TcpStream::connect(server.listen()).unwrap();
    browser.write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").unwrap();
    let mut page = String::new();
    browser.read_to_string(&mut page).unwrap();
    assert!(page.starts_with("HTTP/1.1 200 OK\r\n") && page.ends_with("by WebSocket.\n"), "{page}");
    assert_eq!(server.count(Counter::Refused), 0);
}

#[test]
fn silent_strangers_are_closed_in_time_and_beyond_a_number() {
    let failed = Counter::Failed;
    let closed = |mut stranger: TcpStream| stranger.read(&mut [0]).map_or(true, |n| n == 0);
    let server = Side::new(|config| config.link_timeout = Duration::from_millis(10));
    let mut slow = TcpStream::connect(server.listen()).unwrap();
    slow.write_all(b"GET / HTTP/1.1\r\nHost: ").unwrap();
    assert!(closed(slow));
    server.wait_for(1, failed);

    let server = Side::new(|_| {});
    let at = server.listen();
    let mut strangers: Vec<_> = (0..STRANGERS_MAX + 3).map(|_| TcpStream::connect(at).unwrap()).collect();
    server.wait_for(3, failed);
    assert!(strangers.drain(..3).all(closed));
    // A member still finds a place.
    let client = Side::new(|_| {});
    client.dial("ws://localhost/", at).unwrap();
}

#[test]
fn a_silent_connection_is_pinged_and_then_closed() {
    let (links, _accepted) = channel();
    let node = Node { counters: Default::default(), links: Mutex::new(links), lines: Mutex::default() };
    let host: Arc<dyn Host> = Arc::new(node);
    let (poller, door) = (Arc::new(Poller::new().unwrap()), Door::new("/", ""));
    let step = |connection: Connection, now, f: fn(Connection, &mut Context<'_>) -> Option<Connection>| {
        let scratch = &mut vec![0; MESSAGE_MAX];
        let (sessions, next) = (&mut Sessions::new(host.clone(), poller.clone(), 0), &mut 2);
        f(connection, &mut Context { now, door: &door, host: &host, poller: &poller, scratch, sessions, next })
    };

    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut peer = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let asked = Asked::new(&split("ws://a/").unwrap(), "", [1; 16]);
    peer.write_all(asked.request.as_bytes()).unwrap();
    let (socket, from) = listener.accept().unwrap();
    socket.set_nonblocking(true).unwrap();
    let start = Instant::ZERO + KEEPALIVE;
    let wire = tls::Wire::plain(Watched::new(Listed::new(socket.into()), &poller, 2));
    let mut connection = Connection::accepted(1, wire, from, start);
    while !connection.is_open() {
        connection = step(connection, start, Connection::advance).unwrap();
    }
    let mut answer = Vec::new();
    while asked.check(&answer) == Ok(None) {
        let mut byte = [0];
        peer.read_exact(&mut byte).unwrap();
        answer.push(byte[0]);
    }
    for round in 1..=2 {
        assert_eq!(connection.deadline, start + KEEPALIVE * round);
        let now = connection.deadline;
        connection = step(connection, now, Connection::expire).unwrap();
        let mut ping = [0; 2];
        peer.read_exact(&mut ping).unwrap();
        assert_eq!(ping, [0x89, 0]);
    }
    let now = connection.deadline;
    assert!(step(connection, now, Connection::expire).is_none());
    assert_eq!(peer.read(&mut [0]).unwrap(), 0);
}
