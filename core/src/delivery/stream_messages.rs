//! Message framing on a byte stream: a 4-byte little-endian length, then the data.
//!
//! Both ends must agree to use it, per direction. The network sees ordinary stream bytes.

use std::time::Instant;

use crate::types::Wait;
use bruit_os::clock;
use bruit_os::lock::Mutex;
use bruit_proto::error::{Code, Error, Result};

const HEADER: usize = 4;

/// At most this many bytes are read or written at once. So the memory for a message grows with what has arrived, and
/// not with the length that the other side states.
const PART: usize = 60 << 10;

/// Cuts a stream into messages, and keeps what is left of a call that ended in the middle of one.
#[derive(Default)]
pub(super) struct Framing {
    read: Mutex<Incoming>,
    written: Mutex<Outgoing>,
}

#[derive(Default)]
struct Incoming {
    header: [u8; HEADER],
    has: usize,
    data: Vec<u8>,
}

#[derive(Default)]
struct Outgoing {
    len: usize,
    /// With the header.
    written: usize,
}

impl Framing {
    /// `write` writes at least one byte, and returns how many.
    pub fn write(&self, data: &[u8], wait: Wait, write: impl Fn(&[u8], Wait) -> Result<usize>) -> Result<()> {
        let Ok(stated) = u32::try_from(data.len()) else {
            let text = format!("a message of {} bytes: expected less than 4 GiB; nothing was written", data.len());
            return Err(Error::new(Code::TooBig, text));
        };
        let deadline = wait.deadline();
        let mut at = self.written.lock();
        if at.written > 0 && at.len != data.len() {
            let text = format!("a message of {} bytes is partly written: write it again, or fail the stream", at.len);
            return Err(Error::new(Code::State, text));
        }
        at.len = data.len();
        while at.written < HEADER + data.len() {
            at.written += match at.written.checked_sub(HEADER) {
                Some(written) => write(&data[written..], left(wait, deadline))?,
                None => {
                    let first = &data[..data.len().min(PART)];
                    let start = [&stated.to_le_bytes(), first].concat();
                    write(&start[at.written..], left(wait, deadline))?
                }
            };
        }
        at.written = 0;
        Ok(())
    }

    /// `read` reads at least one byte, or returns 0 at the end of the stream.
    pub fn read(
        &self,
        max: usize,
        wait: Wait,
        read: impl Fn(&mut [u8], Wait) -> Result<usize>,
    ) -> Result<Option<Vec<u8>>> {
        let deadline = wait.deadline();
        let Some(len) = self.next_len(wait, &read)? else { return Ok(None) };
        if len > max {
            let text = format!("the next message has {len} bytes: expected at most {max}; it was not read");
            return Err(Error::new(Code::TooBig, text));
        }
        let mut incoming = self.read.lock();
        while incoming.data.len() < len {
            let has = incoming.data.len();
            incoming.data.resize(len.min(has + PART), 0);
            let more = read(&mut incoming.data[has..], left(wait, deadline));
            incoming.data.truncate(has + *more.as_ref().unwrap_or(&0));
            if more? == 0 {
                let text = format!("the stream ended after {has} of {len} bytes of a message");
                return Err(Error::new(Code::Corrupt, text));
            }
        }
        incoming.has = 0;
        Ok(Some(std::mem::take(&mut incoming.data)))
    }

    pub fn next_len(&self, wait: Wait, read: impl Fn(&mut [u8], Wait) -> Result<usize>) -> Result<Option<usize>> {
        let deadline = wait.deadline();
        let mut incoming = self.read.lock();
        while incoming.has < HEADER {
            let has = incoming.has;
            match read(&mut incoming.header[has..], left(wait, deadline))? {
                0 if has == 0 => return Ok(None),
                0 => return Err(Error::new(Code::Corrupt, "the stream ended within the length of a message")),
                more => incoming.has += more,
            }
        }
        Ok(Some(u32::from_le_bytes(incoming.header) as usize))
    }
}

fn left(wait: Wait, deadline: Option<Instant>) -> Wait {
    match (wait, deadline) {
        (Wait::For(_), Some(at)) => Wait::For(clock::until(at)),
        _ => wait,
    }
}

/// For `fuzz/`: any bytes as a stream that arrives in small parts. Its messages are written as the same bytes.
#[cfg(feature = "testing")]
pub fn fuzz(bytes: &[u8]) {
    use std::cell::Cell;

    let (framing, unread, unwritten) = (Framing::default(), Cell::new(bytes), Cell::new(bytes));
    let read = |into: &mut [u8], _| {
        let (part, rest) = unread.get().split_at(unread.get().len().min(into.len()).min(3));
        into[..part.len()].copy_from_slice(part);
        unread.set(rest);
        Ok(part.len())
    };
    let write = |part: &[u8], _| {
        unwritten.set(unwritten.get().strip_prefix(part).expect("it was read from these bytes"));
        Ok(part.len())
    };
    while let Ok(Some(message)) = framing.read(1 << 10, Wait::Now, read) {
        framing.write(&message, Wait::Now, write).expect("nothing refuses it");
    }
}
