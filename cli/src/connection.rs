//! A connection to a node's cluster port, encrypted like any link between members.
//!
//! ```text
//! HELLO, with a challenge           ──►
//!                                   ◄──  COOKIE, with the answer and a challenge
//! TOOL question, with the answer    ──►
//!                                   ◄──  TOOL part, part, …
//! ```
//!
//! The CLI sends one HELLO per key, because the node may know only some of them, and uses the key of the first
//! response. A node that knows none of them stays silent.

mod login;

use std::collections::VecDeque;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::time::{Duration, Instant as Clock};

use bruit_core::Config;
use bruit_core::id::{Epoch, RunId};
use bruit_core::key_memory::KeyMemory;
use bruit_core::runtime::tools::Request;
use bruit_core::sorted::SortedMap;
use bruit_core::time::Instant;
use bruit_core::wire::cursor::Writer;
use bruit_core::wire::encryption::{Envelope, HEADER, Handshake, Keyring, Limits, Opened, Sessions, run_key};
use bruit_core::wire::frame::{Frame, Frames};
use bruit_core::wire::stream::{StreamReader, write_record};
use bruit_core::wire::tools::{ASK_MAX, Item, Tool};
use bruit_core::wire::{PROTOCOL_MAX, PROTOCOL_MIN};
use serde_json::Value;

use crate::output::diagnostic;
use crate::settings::Settings;
use crate::{Failure, NO, Result, UNREACHABLE};

/// The timeout for connecting, and for the response to HELLO.
const PATIENCE: Duration = Duration::from_secs(5);

/// The timeout for the start of a response. Only a stalled node, or one without CLI support, exceeds it.
const FIRST: Duration = Duration::from_secs(10);

/// The keepalive interval.
const SIGN: Duration = Duration::from_secs(2);

/// The node cancels the requests of a CLI that has been silent for this long.
const SILENCE: Duration = Duration::from_secs(30);

/// A node that has been silent for twice [`SIGN`] is probed, and is reported as frozen if that takes this long.
const FROZEN: Duration = Duration::from_secs(4);

/// Flow control: acknowledge a response after this many new bytes.
const READ: u64 = 16 << 10;

/// One item of a response.
#[derive(Debug)]
pub struct Piece {
    pub value: Value,
    pub data: Vec<u8>,
}

/// The result of [`Program::next`].
#[derive(Debug)]
pub enum Next {
    Piece(Piece),
    /// The response is complete.
    End,
    /// The wait timed out.
    Nothing,
}

/// A connection to a node, with its requests in flight.
pub struct Program {
    pub place: String,
    /// The address that accepted the connection.
    pub address: SocketAddr,
    /// The local address, and the same address as the node observes it.
    pub seen: (SocketAddr, SocketAddr),
    stream: TcpStream,
    reader: StreamReader,
    seal: Seal,
    run: RunId,
    answers: SortedMap<u64, Answer>,
    last: u64,
    signed: Clock,
    /// What the node has issued for this connection, if the CLI has authenticated.
    token: Option<String>,
    /// When the node last sent anything.
    heard: Clock,
    /// When an unanswered probe was sent, and whether the user has been told.
    probe: Option<(Clock, bool)>,
}

#[derive(Default)]
struct Answer {
    bytes: Vec<u8>,
    /// Bytes received, and bytes acknowledged to the node.
    come: u64,
    told: u64,
    pieces: VecDeque<Piece>,
    has_begun: bool,
    is_over: bool,
    since: Option<Clock>,
    /// When the CLI noticed that the node must have cancelled the request.
    lapsed: Option<Clock>,
}

/// Encrypts and decrypts packets with one key.
struct Seal {
    /// The CLI's own run, and its public key.
    run: (RunId, [u8; 32]),
    envelope: Envelope,
    sessions: Sessions,
    /// The challenge that the node must echo, and the handshake data that the CLI must echo.
    challenge: u64,
    owed: Handshake,
    begun: Clock,
}

impl Seal {
    /// `first` is the index of the encryption key.
    fn new(settings: &Settings, first: usize) -> Result<Seal> {
        let random = || {
            let mut bytes = [0; 32];
            let filled = getrandom::fill(&mut bytes);
            filled
                .map(|()| bytes)
                .map_err(|e| Failure::new(NO, format!("cannot read random bytes from the operating system: {e}")))
        };
        let (run_secret, secret) = (random()?, random()?);
        let (run, public) = run_key(&run_secret);
        let limits = Limits { max_sessions: 4, derive_rate: 64 };
        let mut envelope = Envelope::new(&settings.cluster, &[], run, secret, limits);
        envelope.begin_pairs(run_secret);
        let mut keys = KeyMemory::copied(&settings.keys);
        keys.rotate_left(first);
        envelope.set_keyring(Keyring { keys, ..envelope.keyring().clone() });
        let (sessions, challenge) = (envelope.sessions(), envelope.link_challenge());
        Ok(Seal { run: (run, public), envelope, sessions, challenge, owed: Handshake::default(), begun: Clock::now() })
    }

    /// Encrypts with the key that is this many places further on.
    fn rotate(&mut self, places: usize) {
        let mut ring = self.envelope.keyring().clone();
        let places = places.min(ring.keys.len());
        ring.keys.rotate_left(places);
        self.envelope.set_keyring(ring);
    }

    fn now(&self) -> Instant {
        // Start the envelope's clock at one hour, well away from zero.
        Instant::from_nanos(3_600_000_000_000 + self.begun.elapsed().as_nanos() as u64)
    }

    fn hello(&self) -> Vec<u8> {
        // The CLI does not speak the application's protocol, so it accepts any application version.
        let app = (u32::MAX, 0);
        let protocol = (PROTOCOL_MIN, PROTOCOL_MAX);
        let mut packet = vec![0; HEADER];
        Frame::Hello { protocol, app, name: "bruit", epoch: Epoch(1) }.write(&mut packet);
        packet
    }

    /// An encrypted HELLO padded to `size`, which must be at least 256 bytes.
    fn datagram(&mut self, size: usize) -> Vec<u8> {
        let padded = |more: usize| {
            let mut packet = self.hello();
            // Whatever follows the name in a HELLO counts as padding.
            pad(&mut packet, more);
            let hello = self.envelope.hello(self.now());
            self.envelope.seal_with(hello, None, &mut packet);
            packet
        };
        // Build a trial packet to measure the overhead.
        let added = padded(size).len() - size;
        padded(size.saturating_sub(added))
    }

    fn record(&mut self, to: Option<RunId>, mut packet: Vec<u8>, out: &mut Vec<u8>) {
        let owed = std::mem::take(&mut self.owed);
        let handshake = if to.is_none() { owed.with_challenge(self.challenge) } else { owed };
        self.envelope.seal_record_with(handshake, to, &mut packet);
        write_record(out, &packet);
    }

    fn open<'a>(&mut self, from: SocketAddr, record: &'a mut [u8]) -> Option<(RunId, &'a [u8])> {
        let now = self.now();
        let opened = self.envelope.open_record(&mut self.sessions, now, (from, self.challenge), record);
        let Opened { from: run, stranger, frames, reply, keyring, .. } = opened.ok()?;
        self.sessions.met.drain(..).for_each(|met| self.envelope.meet(&met));
        if let Some(keyring) = keyring {
            self.envelope.catch_up_keys(*keyring);
        }
        if !reply.is_empty() {
            self.owed = reply;
        }
        (!stranger).then_some((run, frames))
    }
}

fn seals(settings: &Settings) -> Result<Vec<Seal>> {
    (0..settings.keys.len().max(1)).map(|first| Seal::new(settings, first)).collect()
}

impl Program {
    /// Connects to the node and authenticates with the cluster key.
    pub fn reach(settings: &Settings) -> Result<Program> {
        let mut failed = None;
        for address in &settings.addresses {
            match bruit_os::socket::connect(*address, PATIENCE) {
                Ok(stream) => {
                    let mut program = Program::greet(settings, *address, stream)?;
                    return program.log_in(settings).map(|()| program);
                }
                Err(e) => failed = Some(e),
            }
        }
        let why = failed.map_or_else(String::new, |e| match e.kind() {
            ErrorKind::ConnectionRefused => "no program listens there; start the node, or set --address".into(),
            _ => e.to_string(),
        });
        Err(Failure::new(UNREACHABLE, format!("cannot connect to {}: {why}", settings.place)))
    }

    fn greet(settings: &Settings, address: SocketAddr, mut stream: TcpStream) -> Result<Program> {
        let place = settings.place.clone();
        let lost = |why: String| Failure::new(UNREACHABLE, format!("{place}: {why}"));
        let of_system = |e: std::io::Error| lost(e.to_string());
        stream.set_nodelay(true).map_err(of_system)?;
        let here = stream.local_addr().map_err(of_system)?;
        // A link has one run, so that run tries all keys.
        let (mut seal, mut hellos) = (Seal::new(settings, 0)?, Vec::new());
        for _ in 0..settings.keys.len().max(1) {
            seal.record(None, seal.hello(), &mut hellos);
            seal.rotate(1);
        }
        stream.write_all(&hellos).map_err(of_system)?;
        let (until, mut reader) = (Clock::now() + PATIENCE, StreamReader::new());
        let mut bytes = [0; 16 << 10];
        loop {
            let mut answer = None;
            let n = match read_until(&mut stream, &mut bytes, until) {
                Ok(n @ 1..) => n,
                // The node eventually closes a connection that has not authenticated.
                Ok(_) => return Err(lost(no_answer(settings))),
                Err(e) if is_late(&e) => return Err(lost(no_answer(settings))),
                Err(e) => return Err(of_system(e)),
            };
            let pushed = reader.push(&mut bytes[..n], |record| {
                let key = seal.envelope.key_of(record).unwrap_or(0);
                let Some((run, frames)) = seal.open(address, record) else { return false };
                answer = answer.take().or_else(|| greeting(frames).map(|greeting| (key, run, greeting)));
                true
            });
            pushed.map_err(|e| lost(format!("the service on this port is not a bruit node ({e}); check --address")))?;
            let Some((key, run, greeting)) = answer else { continue };
            seal.rotate(key);
            let observed =
                greeting.map_err(|text| lost(format!("the node rejects this version of the CLI: {text}")))?;
            return Ok(Program {
                address,
                seen: (here, observed),
                stream,
                reader,
                seal,
                run,
                answers: SortedMap::new(),
                last: 0,
                signed: Clock::now(),
                token: None,
                heard: Clock::now(),
                probe: None,
                place,
            });
        }
    }

    /// Sends a request and returns the complete response.
    pub fn ask(&mut self, request: &Request) -> Result<Vec<Piece>> {
        self.ask_with(request, &[])
    }

    pub fn ask_with(&mut self, request: &Request, data: &[u8]) -> Result<Vec<Piece>> {
        let question = self.begin(request, data)?;
        self.rest_of(question)
    }

    /// Sends a request whose response is a single item.
    pub fn ask_one(&mut self, request: &Request) -> Result<Value> {
        let first = self.ask(request)?.into_iter().next();
        first.map(|piece| piece.value).ok_or_else(|| Failure::new(NO, format!("{}: empty response", self.place)))
    }

    pub fn rest_of(&mut self, question: u64) -> Result<Vec<Piece>> {
        let mut pieces = Vec::new();
        loop {
            match self.next(question, None)? {
                Next::Piece(piece) => pieces.push(piece),
                Next::End => return Ok(pieces),
                Next::Nothing => {}
            }
        }
    }

    /// Starts a request; [`Program::next`] returns its response item by item. Several can be in flight.
    pub fn begin(&mut self, request: &Request, data: &[u8]) -> Result<u64> {
        let mut question = serde_json::json!(request);
        self.token.iter().for_each(|token| question["token"] = token.as_str().into());
        let question = question.to_string();
        if question.len() + data.len() > ASK_MAX {
            return Err(Failure::new(NO, "the request exceeds the CLI's limit of 512 KiB; send a smaller payload"));
        }
        self.last += 1;
        let id = self.last;
        self.answers.insert(id, Answer { since: Some(Clock::now()), ..Answer::default() });
        self.send(&Tool::Ask { id, question: &question, data })?;
        Ok(id)
    }

    /// Returns the next item of a response, waiting at most `wait`.
    pub fn next(&mut self, question: u64, wait: Option<Duration>) -> Result<Next> {
        let until = wait.and_then(|wait| Clock::now().checked_add(wait));
        // When the last read began. A deadline expires only after one more read, in case this process was stalled.
        let mut read_at = None;
        let is_over = |end: Option<Clock>, read_at: Option<Clock>| end.zip(read_at).is_some_and(|(end, at)| end <= at);
        loop {
            let answer = self.answers.get_mut(&question).expect("the caller began it");
            if let Some(piece) = answer.pieces.pop_front() {
                return match piece.value.get("error") {
                    None => Ok(Next::Piece(piece)),
                    Some(error) => Err(refused(error)),
                };
            }
            if answer.is_over {
                self.answers.remove(&question);
                return Ok(Next::End);
            }
            let first = answer.since.map(|since| since + FIRST).filter(|_| !answer.has_begun);
            if is_over(first, read_at) {
                return Err(self.lost("the node does not respond: it is stalled, or too old to support the CLI"));
            }
            // By then, everything that the node sent before it cancelled the request has been read.
            if is_over(answer.lapsed.map(|lapsed| lapsed + SIGN), read_at) {
                return Err(self.lost(format!(
                    "the response is incomplete because the CLI was blocked or stopped for {} s; redirect its output to a file",
                    SILENCE.as_secs()
                )));
            }
            if is_over(until, read_at) {
                return Ok(Next::Nothing);
            }
            if let Some(read_at) = read_at.filter(|_| wait.is_none() && first.is_none()) {
                self.check_pulse(read_at)?;
            }
            let now = Clock::now();
            let sign = self.signed + SIGN;
            if sign <= now {
                self.sign()?;
                continue;
            }
            read_at = Some(now);
            self.receive([Some(sign), until, first].into_iter().flatten().min().expect("there is one"))?;
        }
    }

    /// Whether any part of the answer has been read from the connection. This call reads nothing itself.
    pub fn has_answered(&self, question: u64) -> bool {
        self.answers.get(&question).is_some_and(|answer| answer.has_begun)
    }

    /// Whether [`Program::next`] has yet to return the end of the answer.
    pub fn is_open(&self, question: u64) -> bool {
        self.answers.contains_key(&question)
    }

    /// Cancels a request, and waits until the node has cleaned up or stops responding.
    pub fn end(&mut self, question: u64) -> Result<()> {
        self.send(&Tool::End { id: question })?;
        while matches!(self.next(question, Some(FIRST)), Ok(Next::Piece(_))) {}
        Ok(())
    }

    /// Cancels a request without waiting.
    pub fn abandon(&mut self, question: u64) -> Result<()> {
        self.answers.remove(&question);
        self.send(&Tool::End { id: question })
    }

    /// Tells an idle stream from a frozen node, whose kernel keeps the connection open.
    fn check_pulse(&mut self, read_at: Clock) -> Result<()> {
        match self.probe {
            None if self.heard + 2 * SIGN <= read_at => {
                // Every release answers this, if only with an error.
                let id = self.begin(&Request::Authenticate {}, &[])?;
                self.answers.remove(&id);
                self.probe = Some((Clock::now(), false));
            }
            Some((sent, _)) if sent + SILENCE <= read_at => {
                return Err(self.lost(format!("the node has not responded for {} s; giving up", SILENCE.as_secs())));
            }
            Some((sent, false)) if sent + FROZEN <= read_at => {
                diagnostic(&format!(
                    "bruit: {}: the node does not respond: it is frozen or cut off; waiting",
                    self.place
                ));
                self.probe = Some((sent, true));
            }
            _ => {}
        }
        Ok(())
    }

    fn sign(&mut self) -> Result<()> {
        let now = Clock::now();
        if std::mem::replace(&mut self.signed, now) + SILENCE <= now {
            let is_older = |answer: &&mut Answer| answer.since.is_some_and(|since| since + SILENCE <= now);
            self.answers.values_mut().filter(is_older).for_each(|answer| _ = answer.lapsed.get_or_insert(now));
        }
        let open: Vec<(u64, u64)> = self.answers.iter().map(|(&id, answer)| (id, answer.come)).collect();
        open.into_iter().try_for_each(|(id, upto)| self.send(&Tool::Read { id, upto }))
    }

    fn lost(&self, why: impl std::fmt::Display) -> Failure {
        Failure::new(UNREACHABLE, format!("{}: {why}", self.place))
    }

    fn send(&mut self, tool: &Tool<'_>) -> Result<()> {
        let (mut body, mut packet, mut out) = (Vec::new(), vec![0; HEADER], Vec::new());
        tool.write(&mut Writer(&mut body));
        if body.len() > 64 << 10 && self.seal.owed.matters() {
            // The node accepts a long record only after a short one has authenticated this end.
            self.seal.record(Some(self.run), packet.clone(), &mut out);
        }
        Frame::Tool { body: &body }.write(&mut packet);
        self.seal.record(Some(self.run), packet, &mut out);
        self.stream.write_all(&out).map_err(|e| self.lost(e))
    }

    /// Reads available data, waiting no later than `until`.
    fn receive(&mut self, until: Clock) -> Result<()> {
        let mut bytes = [0; 64 << 10];
        let n = match read_until(&mut self.stream, &mut bytes, until) {
            Ok(0) => return Err(self.lost("the node closed the connection")),
            Ok(n) => n,
            Err(e) if is_late(&e) => return Ok(()),
            Err(e) => return Err(self.lost(e)),
        };
        self.heard = Clock::now();
        if let Some((_, true)) = self.probe.take() {
            diagnostic(&format!("bruit: {}: the node responds again", self.place));
        }
        let (seal, answers, address, mut broken) = (&mut self.seal, &mut self.answers, self.address, None);
        let pushed = self.reader.push(&mut bytes[..n], |record| {
            let Some((_, frames)) = seal.open(address, record).filter(|(run, _)| *run == self.run) else {
                return false;
            };
            // The first packets under the pairwise key have waited for the answer to a challenge.
            let held =
                Vec::from_iter(std::iter::from_fn(|| seal.sessions.next_held()).filter(|held| held.run == self.run));
            for frame in held.iter().map(|held| &*held.frames).chain([frames]).flat_map(Frames::parse).flatten() {
                let Frame::Tool { body } = frame else { continue };
                if let Ok(Tool::Part { id, at, is_last, bytes }) = Tool::read(body)
                    && let Some(answer) = answers.get_mut(&id)
                {
                    broken = broken.take().or(answer.add(at, is_last, bytes).err());
                }
            }
            true
        });
        pushed.map_err(|e| self.lost(e))?;
        if let Some(why) = broken {
            return Err(self.lost(why));
        }
        if self.seal.owed.matters() {
            let mut out = Vec::new();
            self.seal.record(Some(self.run), vec![0; HEADER], &mut out);
            self.stream.write_all(&out).map_err(|e| self.lost(e))?;
        }
        let unread = self.answers.iter_mut().filter(|(_, answer)| answer.come - answer.told >= READ && !answer.is_over);
        let unread: Vec<(u64, u64)> = unread.map(|(&id, answer)| (id, answer.tell())).collect();
        unread.into_iter().try_for_each(|(id, upto)| self.send(&Tool::Read { id, upto }))
    }
}

impl Answer {
    fn add(&mut self, at: u64, is_last: bool, bytes: &[u8]) -> std::result::Result<(), &'static str> {
        self.has_begun = true;
        if at == 0 && is_last {
            // A refusal can cut a response short.
            (self.bytes, self.come, self.told) = Default::default();
        }
        if at != self.come {
            return Err("part of the response was lost");
        }
        self.come += bytes.len() as u64;
        self.is_over |= is_last;
        self.bytes.extend_from_slice(bytes);
        let mut read = 0;
        while let Some((Item { text, data }, len)) =
            Item::read(&self.bytes[read..]).map_err(|_| "malformed response")?
        {
            let value = serde_json::from_str(text).map_err(|_| "malformed response")?;
            self.pieces.push_back(Piece { value, data: data.to_vec() });
            read += len;
        }
        self.bytes.drain(..read);
        Ok(())
    }

    fn tell(&mut self) -> u64 {
        self.told = self.come;
        self.come
    }
}

/// Reads with a deadline.
fn read_until(stream: &mut TcpStream, bytes: &mut [u8], until: Clock) -> std::io::Result<usize> {
    let left = until.saturating_duration_since(Clock::now()).max(Duration::from_micros(1));
    stream.set_read_timeout(Some(left))?;
    loop {
        match stream.read(bytes) {
            Err(e) if e.kind() == ErrorKind::Interrupted => {}
            read => return read,
        }
    }
}

fn no_answer(settings: &Settings) -> String {
    let with = match settings.keys.len() {
        0 => "without a key".into(),
        1 => "with this key".into(),
        n => format!("with any of these {n} keys"),
    };
    let label = &settings.cluster;
    format!(
        "the port is open but does not answer {with} (cluster label {label:?}); check --key-file and --cluster, and that the node is not frozen"
    )
}

fn is_late(e: &std::io::Error) -> bool {
    matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut)
}

fn refused(error: &Value) -> Failure {
    let text = |name: &str| error.get(name).and_then(Value::as_str).map(str::to_owned);
    let (code, mut text) = (text("code"), text("text").unwrap_or_else(|| "the node refused the request".into()));
    // The node's own text is a parser's message that lists all requests.
    if code.as_deref() == Some("E_UNSUPPORTED") && text.contains(": unknown variant `") {
        text = "the node runs a release that lacks this command; upgrade it, or select another member with --address"
            .into();
    }
    Failure { exit: NO, code, text }
}

/// Parses the response to HELLO: our address as the node observes it, or the reason for a refusal.
fn greeting(frames: &[u8]) -> Option<std::result::Result<SocketAddr, String>> {
    Frames::parse(frames).ok()?.find_map(|frame| match frame {
        Frame::Cookie { observed, .. } => Some(Ok(observed)),
        Frame::Refused { text, .. } => Some(Err(text.into())),
        _ => None,
    })
}

/// Measures the UDP round-trip time with a datagram of `size` bytes. Returns `None` after `wait` without a response.
pub fn ping_by_datagram(settings: &Settings, to: SocketAddr, size: usize, wait: Duration) -> Result<Option<Duration>> {
    let any = if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    let any = if to.ip().is_loopback() { if to.is_ipv4() { "127.0.0.1:0" } else { "[::1]:0" } } else { any };
    let socket = UdpSocket::bind(any)?;
    socket.connect(to)?;
    let (mut seals, begun) = (seals(settings)?, Clock::now());
    for seal in &mut seals {
        let packet = seal.datagram(size);
        if socket.send(&packet).is_err() {
            return Ok(None);
        }
    }
    let mut bytes = [0; 2048];
    loop {
        let left = (begun + wait).saturating_duration_since(Clock::now());
        if left.is_zero() {
            return Ok(None);
        }
        socket.set_read_timeout(Some(left))?;
        let Ok(n) = socket.recv(&mut bytes) else { return Ok(None) };
        for seal in &mut seals {
            let (now, mut copy) = (seal.now(), bytes[..n].to_vec());
            if seal.envelope.open(&mut seal.sessions, now, to, &mut copy).is_ok() {
                return Ok(Some(begun.elapsed()));
            }
        }
    }
}

/// Pads the packet's HELLO with `more` zero bytes.
fn pad(packet: &mut Vec<u8>, more: usize) {
    let Some(Frame::Hello { .. }) = Frames::parse(&packet[HEADER..]).ok().and_then(|mut frames| frames.next()) else {
        return;
    };
    // The kind has one byte, and so has the length of a short HELLO.
    let mut body = packet.split_off(HEADER + 2);
    body.resize(body.len() + more, 0);
    packet.truncate(HEADER + 1);
    Writer(packet).bytes(&body);
}

/// The largest datagram that members send by default.
pub fn usual_datagram() -> usize {
    Config::new().max_datagram
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::Login;

    #[test]
    fn a_request_that_an_earlier_release_lacks_gets_a_remedy() {
        let text = "version 0.1.0 of bruit does not answer this: unknown variant `consensus`, expected one of `info`";
        let failure = refused(&serde_json::json!({ "code": "E_UNSUPPORTED", "text": text }));
        assert!(failure.text.contains("upgrade it"), "{failure}");
    }

    #[test]
    fn a_probe_datagram_has_the_requested_size() {
        for keys in [vec![], vec![[7; 32]]] {
            let settings = Settings {
                login: Login::new(None, &Config::new()),
                place: String::new(),
                addresses: Vec::new(),
                keys,
                cluster: String::new(),
            };
            let mut seal = Seal::new(&settings, 0).unwrap();
            assert_eq!([256, 1400, 8900].map(|size| seal.datagram(size).len()), [256, 1400, 8900]);
        }
    }
}
