//! The body of TOOL: the request-response protocol between the CLI and a running program.
//!
//! | code | from | body |
//! |---|---|---|
//! | 0 ASK | the tool | request id · request, as JSON · data |
//! | 1 PART | the program | the same id · offset in the response · 1 if it is the last part · bytes |
//! | 2 READ | the tool | the same id · the number of bytes read. Repeated every few seconds as a keepalive |
//! | 3 END | the tool | the same id: cancels the rest |
//!
//! A response is a stream of [`Item`]s, each a JSON text with data. The program never runs more than [`WINDOW`] ahead
//! of the tool. A slow request is first answered with an empty part, so a tool that gets no prompt reply knows that the
//! program's version lacks this protocol.
//!
//! The tool is not a member. It dials the program's port, sends HELLO, and answers the challenge in COOKIE. A member
//! can query another in the same way on a tool's behalf.

use alloc::vec::Vec;

use super::cursor::{Malformed, Read, Reader, Writer};

/// The maximum number of response bytes in flight. Not derived: a link's queue holds at least twice as much.
pub const WINDOW: u64 = 64 << 10;

/// The maximum size of a request with its data. It fits in one record.
pub const ASK_MAX: usize = 512 << 10;

/// The maximum size of a response item. Not derived: larger than the default maximum message.
pub const ITEM_MAX: usize = 16 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tool<'a> {
    Ask { id: u64, question: &'a str, data: &'a [u8] },
    Part { id: u64, at: u64, is_last: bool, bytes: &'a [u8] },
    Read { id: u64, upto: u64 },
    End { id: u64 },
}

impl<'a> Tool<'a> {
    pub fn write(&self, w: &mut Writer<'_>) {
        match *self {
            Tool::Ask { id, question, data } => {
                w.byte(0);
                w.varint(id);
                w.text(question);
                w.bytes(data);
            }
            Tool::Part { id, at, is_last, bytes } => {
                w.byte(1);
                w.varint(id);
                w.varint(at);
                w.byte(is_last.into());
                w.bytes(bytes);
            }
            Tool::Read { id, upto } => {
                w.byte(2);
                w.varint(id);
                w.varint(upto);
            }
            Tool::End { id } => {
                w.byte(3);
                w.varint(id);
            }
        }
    }

    /// Also fails for a code from a later version.
    pub fn read(body: &'a [u8]) -> Read<Tool<'a>> {
        let r = &mut Reader::new(body);
        match (r.byte()?, r.varint()?) {
            (0, id) => Ok(Tool::Ask { id, question: r.text()?, data: r.bytes()? }),
            (1, id) => Ok(Tool::Part { id, at: r.varint()?, is_last: r.byte()? != 0, bytes: r.bytes()? }),
            (2, id) => Ok(Tool::Read { id, upto: r.varint()? }),
            (3, id) => Ok(Tool::End { id }),
            _ => Err(Malformed),
        }
    }
}

/// One item of a response: a JSON text and binary data, preceded by both lengths (4 bytes each, little-endian).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Item<'a> {
    pub text: &'a str,
    pub data: &'a [u8],
}

impl<'a> Item<'a> {
    /// # Panics
    /// Above [`ITEM_MAX`].
    pub fn write(&self, buf: &mut Vec<u8>) {
        assert!(self.text.len() + self.data.len() <= ITEM_MAX, "the caller bounds its items");
        for len in [self.text.len(), self.data.len()] {
            buf.extend_from_slice(&(len as u32).to_le_bytes());
        }
        buf.extend_from_slice(self.text.as_bytes());
        buf.extend_from_slice(self.data);
    }

    /// The first item of a response and its encoded size, or `Ok(None)` if it is incomplete.
    pub fn read(bytes: &'a [u8]) -> Read<Option<(Item<'a>, usize)>> {
        let Some(([text, data], rest)) = bytes.split_first_chunk::<8>().map(|(lens, rest)| {
            let len = |at: usize| u32::from_le_bytes([lens[at], lens[at + 1], lens[at + 2], lens[at + 3]]) as usize;
            ([len(0), len(4)], rest)
        }) else {
            return Ok(None);
        };
        let len = text.checked_add(data).filter(|&len| len <= ITEM_MAX).ok_or(Malformed)?;
        let Some(item) = rest.get(..len) else { return Ok(None) };
        let (text, data) = item.split_at(text);
        let text = core::str::from_utf8(text).map_err(|_| Malformed)?;
        Ok(Some((Item { text, data }, 8 + len)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn questions_and_parts_are_read_as_they_were_written() {
        for tool in [
            Tool::Ask { id: 1, question: "{}", data: b"" },
            Tool::Ask { id: 300, question: "{\"do\":\"send\"}", data: &[7; 300] },
            Tool::Part { id: 1, at: 1 << 40, is_last: true, bytes: b"part" },
            Tool::Part { id: 1, at: 0, is_last: false, bytes: b"" },
            Tool::Read { id: 2, upto: 70_000 },
            Tool::End { id: u64::MAX },
        ] {
            let mut body = Vec::new();
            tool.write(&mut Writer(&mut body));
            assert_eq!(Tool::read(&body), Ok(tool));
        }
        assert_eq!(Tool::read(&[9, 1]), Err(Malformed));
        assert_eq!(Tool::read(&[]), Err(Malformed));
    }

    #[test]
    fn items_follow_each_other_and_may_be_cut_off_anywhere() {
        let (first, second) = (Item { text: "{\"a\":1}", data: &[0xff, 0] }, Item { text: "", data: b"" });
        let mut answer = Vec::new();
        first.write(&mut answer);
        let len = answer.len();
        second.write(&mut answer);
        assert_eq!(Item::read(&answer), Ok(Some((first, len))));
        assert_eq!(Item::read(&answer[len..]), Ok(Some((second, 8))));
        assert!((0..len).all(|cut| Item::read(&answer[..cut]) == Ok(None)));
    }

    #[test]
    fn impossible_items_are_malformed() {
        assert_eq!(Item::read(&[0xff; 8]), Err(Malformed));
        assert_eq!(Item::read(&[1, 0, 0, 0, 0, 0, 0, 0, 0xff]), Err(Malformed));
    }
}
