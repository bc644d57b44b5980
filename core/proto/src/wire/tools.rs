//! What a TOOL says: a command-line tool asks a running program, and the program answers.
//!
//! | word | from | body |
//! |---|---|---|
//! | 0 ASK | the tool | number of the question · question, a JSON text · data |
//! | 1 PART | the program | the same number · place of this part in the answer · 1 if it is the last one · bytes |
//! | 2 READ | the tool | the same number · how much of the answer the tool has read. Repeated every few seconds, it says that the tool is still there |
//! | 3 END | the tool | the same number: the tool needs no more |
//!
//! An answer is a stream of [`Item`]s, each a JSON text with data. The program is never more than [`WINDOW`] ahead of what
//! the tool has read. A question that takes time is first answered by an empty part. So a tool that gets no part soon knows
//! that the program's version has no tools.
//!
//! The tool is no member. It dials the program's port, sends HELLO, and answers the challenge that comes with COOKIE. A
//! member can ask another one in the same way, for a tool that asks it to.

use alloc::vec::Vec;

use super::cursor::{Malformed, Read, Reader, Writer};

/// How many bytes of an answer may be on their way. Chosen: a link has room for at least twice as many.
pub const WINDOW: u64 = 64 << 10;

/// The longest question, with its data. It fits into one record.
pub const ASK_MAX: usize = 512 << 10;

/// The largest item of an answer. Chosen: above the largest message that members accept by default.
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

    /// `Malformed` also for a word of a later version.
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

/// One piece of an answer: a JSON text, and data that need not be text. Their lengths are in front (4 bytes each,
/// little-endian).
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

    /// The item at the beginning of an answer, and how many bytes it takes. `Ok(None)`: it is not complete yet.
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
