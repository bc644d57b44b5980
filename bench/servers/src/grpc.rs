//! A small gRPC client: HTTP/2 without TLS (RFC 9113), and many calls at a time on one connection.
//!
//! It leaves out what etcd's answers do not need. Headers of answers are not decoded, so a refused call has no reason here, but the
//! server's log has it. Messages are small and soon answered, so the windows for sending never fill.

use std::collections::HashMap;

use crate::pipeline::Pipeline;
use crate::protobuf::Message;
use crate::works::Result;

// Types of frames.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GO_AWAY: u8 = 7;
const WINDOW: u8 = 8;

// Flags. ACK and END_STREAM belong to different types.
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

/// The largest frame that every server takes.
const FRAME: usize = 16_384;

/// The receive window of the connection and of each call. A work receives less.
const ROOM: u32 = (1 << 31) - 1;

/// A call that has begun.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Call(u32);

pub struct Connection {
    stream: Pipeline,
    address: String,
    last: u32,
    /// The bytes received for each open call, and whether the call has ended.
    open: HashMap<Call, (Vec<u8>, bool)>,
}

impl Connection {
    pub fn new(address: &str) -> Result<Connection> {
        let (stream, address) = (Pipeline::connect(address)?, address.to_owned());
        let mut connection = Connection { stream, address, last: 0, open: HashMap::new() };
        let mut hello = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        // SETTINGS_INITIAL_WINDOW_SIZE is 4. The connection itself begins with 65,535.
        frame(&mut hello, SETTINGS, 0, 0, &[&[0, 4][..], &ROOM.to_be_bytes()].concat());
        frame(&mut hello, WINDOW, 0, 0, &(ROOM - 65_535).to_be_bytes());
        connection.stream.queue(&hello);
        Ok(connection)
    }

    /// Calls a method, and waits for the answer.
    pub fn call(&mut self, method: &str, message: &Message) -> Result<Vec<u8>> {
        let call = self.begin(method, message)?;
        self.end(call)
    }

    /// Begins a call with one message.
    pub fn begin(&mut self, method: &str, message: &Message) -> Result<Call> {
        self.request(method, message, END_STREAM)
    }

    /// Begins a call whose answers go on, until the connection closes.
    pub fn subscribe(&mut self, method: &str, message: &Message) -> Result<Call> {
        self.request(method, message, 0)
    }

    /// The answer to a call that has one.
    pub fn end(&mut self, call: Call) -> Result<Vec<u8>> {
        let answer = self.next(call)?;
        while !self.open[&call].1 {
            self.receive()?;
        }
        self.open.remove(&call);
        Ok(answer)
    }

    /// The next message of a call.
    pub fn next(&mut self, call: Call) -> Result<Vec<u8>> {
        loop {
            let (data, is_over) = self.open.get_mut(&call).ok_or("the call is over")?;
            // A byte says whether the message is compressed, four bytes have its length.
            if let Some(length) = data.get(1..5) {
                let end = 5 + u32::from_be_bytes(length.try_into()?) as usize;
                if data.len() >= end {
                    return Ok(data.drain(..end).skip(5).collect());
                }
            }
            if *is_over {
                return Err("etcd refused a call; its log has the reason".into());
            }
            self.receive()?;
        }
    }

    fn request(&mut self, method: &str, message: &Message, flags: u8) -> Result<Call> {
        let data = [&[0][..], &(message.0.len() as u32).to_be_bytes(), &message.0].concat();
        if data.len() > FRAME {
            return Err(format!("a message of {} bytes does not fit into a frame", message.0.len()).into());
        }
        // Calls of a client have odd numbers.
        let id = if self.last == 0 { 1 } else { self.last + 2 };
        self.last = id;
        // HPACK (RFC 7541): POST and http are entries 3 and 6 of its static table, and the names of :path and :authority are 4 and 1.
        let mut headers = vec![0x83, 0x86];
        for (name, value) in [(4, method), (1, &self.address)] {
            headers.push(name);
            text(&mut headers, value);
        }
        for (name, value) in [("content-type", "application/grpc"), ("te", "trailers")] {
            headers.push(0);
            text(&mut headers, name);
            text(&mut headers, value);
        }
        let mut frames = Vec::new();
        frame(&mut frames, HEADERS, END_HEADERS, id, &headers);
        frame(&mut frames, DATA, flags, id, &data);
        self.stream.queue(&frames);
        self.open.insert(Call(id), Default::default());
        Ok(Call(id))
    }

    /// Reads one frame, and does what it asks for.
    fn receive(&mut self) -> Result<()> {
        let mut head = [0; 9];
        self.stream.read_exact(&mut head)?;
        let [a, b, c, kind, flags, id @ ..] = head;
        let mut data = vec![0; u32::from_be_bytes([0, a, b, c]) as usize];
        self.stream.read_exact(&mut data)?;
        let id = Call(u32::from_be_bytes(id));
        match kind {
            SETTINGS | PING if flags & ACK == 0 => {
                let (mut answer, echo) = (Vec::new(), if kind == PING { &data[..] } else { &[] });
                frame(&mut answer, kind, ACK, 0, echo);
                self.stream.queue(&answer);
            }
            DATA | HEADERS => {
                if let Some((arrived, is_over)) = self.open.get_mut(&id) {
                    if kind == DATA {
                        arrived.extend(data);
                    }
                    *is_over |= flags & END_STREAM != 0;
                }
            }
            RESET | GO_AWAY => return Err("etcd ended a call or the connection; its log has the reason".into()),
            _ => {}
        }
        Ok(())
    }
}

/// A text of HPACK, not compressed. Those of this client are shorter than 127 bytes, so one byte has the length.
fn text(headers: &mut Vec<u8>, text: &str) {
    assert!(text.len() < 127);
    headers.push(text.len() as u8);
    headers.extend(text.bytes());
}

fn frame(out: &mut Vec<u8>, kind: u8, flags: u8, id: u32, data: &[u8]) {
    out.extend(&(data.len() as u32).to_be_bytes()[1..]);
    out.extend([kind, flags]);
    out.extend(id.to_be_bytes());
    out.extend(data);
}
