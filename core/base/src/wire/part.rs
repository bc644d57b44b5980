//! A piece of a consensus frame that travels in datagrams, or its acknowledgement: `format (u8) · part (postcard)`.

use serde::{Deserialize, Serialize};

use super::cursor::{Malformed, Read, Reader, Writer};
use super::encryption::ENVELOPE_MAX;

const FORMAT: u8 = 1;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part<'a> {
    /// Grows with each frame of a sender.
    pub id: u64,
    /// The size of the whole frame.
    pub len: usize,
    pub offset: usize,
    /// An empty part acknowledges the bytes before `offset`.
    pub data: &'a [u8],
}

impl<'a> Part<'a> {
    pub fn write(&self, w: &mut Writer<'_>) {
        w.byte(FORMAT);
        w.value(self);
    }

    pub fn read(body: &'a [u8]) -> Read<Part<'a>> {
        let [FORMAT, rest @ ..] = body else { return Err(Malformed) };
        let part: Part<'a> = Reader::new(rest).value()?;
        let fits = part.offset.checked_add(part.data.len()).is_some_and(|end| end <= part.len);
        if fits && part.len <= ENVELOPE_MAX { Ok(part) } else { Err(Malformed) }
    }
}
