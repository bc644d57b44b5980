//! The body of a tunnel's request or response.
//!
//! ```text
//! version (1) │ session ID (16) │ kind (1) │ offset (8, little-endian) │ bytes of the link
//! ```
//!
//! Nothing travels in the URL or in custom headers, which proxies log or drop.

use crate::websocket::body::BODY_MAX;

const VERSION: u8 = 1;

/// The most bytes of the link in one message.
pub(super) const DATA_MAX: usize = BODY_MAX - (1 + 16 + 1 + 8);

/// The client draws it from the system's randomness, so that it can repeat `Open` too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SessionId(pub [u8; 16]);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Request {
    Open,
    /// The client's bytes from `offset` follow.
    Send {
        offset: u64,
    },
    /// Acknowledges the server's bytes before `offset`, and asks for the next ones.
    Poll {
        offset: u64,
        may_wait: bool,
    },
    Close,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reply {
    Opened,
    /// Acknowledges the client's bytes before `offset`.
    Received {
        offset: u64,
    },
    /// The server's bytes from `offset` follow.
    Data {
        offset: u64,
    },
    /// The link has ended, or the server does not know the session.
    Ended,
}

/// Converts to and from the kind and the offset.
pub(super) trait Header: Sized {
    fn fields(self) -> (u8, u64);
    fn from_fields(kind: u8, offset: u64) -> Option<Self>;
}

pub(super) fn encode(session: SessionId, header: impl Header, data: &[u8]) -> Vec<u8> {
    let (kind, offset) = header.fields();
    [&[VERSION][..], &session.0, &[kind], &offset.to_le_bytes(), data].concat()
}

pub(super) fn decode<H: Header>(body: &[u8]) -> Option<(SessionId, H, &[u8])> {
    let (session, rest) = body.strip_prefix(&[VERSION])?.split_first_chunk()?;
    let (kind, rest) = rest.split_first()?;
    let (offset, data) = rest.split_first_chunk()?;
    Some((SessionId(*session), H::from_fields(*kind, u64::from_le_bytes(*offset))?, data))
}

impl Header for Request {
    fn fields(self) -> (u8, u64) {
        match self {
            Request::Open => (0, 0),
            Request::Send { offset } => (1, offset),
            Request::Poll { offset, may_wait } => (2 + u8::from(may_wait), offset),
            Request::Close => (4, 0),
        }
    }

    fn from_fields(kind: u8, offset: u64) -> Option<Request> {
        match kind {
            0 => Some(Request::Open),
            1 => Some(Request::Send { offset }),
            2 | 3 => Some(Request::Poll { offset, may_wait: kind == 3 }),
            4 => Some(Request::Close),
            _ => None,
        }
    }
}

impl Header for Reply {
    fn fields(self) -> (u8, u64) {
        match self {
            Reply::Opened => (128, 0),
            Reply::Received { offset } => (129, offset),
            Reply::Data { offset } => (130, offset),
            Reply::Ended => (131, 0),
        }
    }

    fn from_fields(kind: u8, offset: u64) -> Option<Reply> {
        match kind {
            128 => Some(Reply::Opened),
            129 => Some(Reply::Received { offset }),
            130 => Some(Reply::Data { offset }),
            131 => Some(Reply::Ended),
            _ => None,
        }
    }
}

/// For `fuzz/`: any bytes as a body.
#[cfg(feature = "testing")]
pub fn fuzz(body: &[u8]) {
    if let Some(read @ (session, header, data)) = decode::<Request>(body) {
        assert_eq!(decode(&encode(session, header, data)), Some(read));
    }
    if let Some(read @ (session, header, data)) = decode::<Reply>(body) {
        assert_eq!(decode(&encode(session, header, data)), Some(read));
    }
}
