//! Reads the body of an HTTP/1 message (RFC 9112 §6, §7.1) as it arrives, without I/O.

use httparse::{Header, Status, parse_chunk_size};

/// The largest body. It is part of the tunnel's protocol, and a quarter of what nginx accepts by default.
pub(super) const BODY_MAX: usize = 256 << 10;

/// The most bytes of chunk sizes, extensions and trailers: enough for a full body in chunks of 32 bytes.
const FRAMING_MAX: usize = 64 << 10;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Body {
    expected: Part,
    data: Vec<u8>,
    /// The current line of the chunked coding, and the size of all lines so far.
    line: Vec<u8>,
    framing: usize,
    has_surplus: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    Bytes { left: usize, is_chunk: bool },
    ChunkSize,
    ChunkEnd,
    Trailer,
    UntilClose,
    Nothing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BodyError {
    TooLarge,
    Malformed,
}

impl Body {
    /// Rejects ambiguous framing, which would allow request smuggling (RFC 9112 §11.2).
    pub fn new(headers: &[Header<'_>]) -> Result<Body, BodyError> {
        let values = |name: &str| -> Vec<&[u8]> {
            headers.iter().filter(|it| it.name.eq_ignore_ascii_case(name)).map(|it| it.value.trim_ascii()).collect()
        };
        let expected = match (&values("Content-Length")[..], &values("Transfer-Encoding")[..]) {
            ([], []) => Part::UntilClose,
            ([], [coding]) if coding.eq_ignore_ascii_case(b"chunked") => Part::ChunkSize,
            ([digits], []) if !digits.is_empty() && digits.iter().all(u8::is_ascii_digit) => {
                match String::from_utf8_lossy(digits).parse() {
                    Ok(0) => Part::Nothing,
                    Ok(left @ ..=BODY_MAX) => Part::Bytes { left, is_chunk: false },
                    _ => return Err(BodyError::TooLarge),
                }
            }
            _ => return Err(BodyError::Malformed),
        };
        Ok(Body { expected, data: Vec::new(), line: Vec::new(), framing: 0, has_surplus: false })
    }

    pub fn is_complete(&self) -> bool {
        self.expected == Part::Nothing
    }

    /// Whether only the end of the connection marks the end of the body.
    pub fn ends_with_connection(&self) -> bool {
        self.expected == Part::UntilClose
    }

    /// Whether bytes followed the body. They are dropped, so the connection cannot be reused.
    pub fn has_surplus(&self) -> bool {
        self.has_surplus
    }

    pub fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.data)
    }

    pub fn feed(&mut self, mut input: &[u8]) -> Result<(), BodyError> {
        while let Some(&byte) = input.first() {
            let taken = match self.expected {
                Part::Nothing => {
                    self.has_surplus = true;
                    input.len()
                }
                Part::UntilClose => self.append(input)?,
                Part::Bytes { left, is_chunk } => {
                    let taken = self.append(&input[..left.min(input.len())])?;
                    self.expected = match left - taken {
                        0 if is_chunk => Part::ChunkEnd,
                        0 => Part::Nothing,
                        left => Part::Bytes { left, is_chunk },
                    };
                    taken
                }
                Part::ChunkSize | Part::ChunkEnd | Part::Trailer => self.extend_line(byte).map(|()| 1)?,
            };
            input = &input[taken..];
        }
        Ok(())
    }

    fn append(&mut self, bytes: &[u8]) -> Result<usize, BodyError> {
        if self.data.len() + bytes.len() > BODY_MAX {
            return Err(BodyError::TooLarge);
        }
        self.data.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn extend_line(&mut self, byte: u8) -> Result<(), BodyError> {
        self.framing += 1;
        if self.framing > FRAMING_MAX {
            return Err(BodyError::TooLarge);
        }
        self.line.push(byte);
        if byte != b'\n' {
            return Ok(());
        }
        self.expected = match (self.expected, &self.line[..]) {
            (Part::ChunkSize, line @ [first, ..]) if first.is_ascii_hexdigit() => match parse_chunk_size(line) {
                Ok(Status::Complete((_, 0))) => Part::Trailer,
                Ok(Status::Complete((_, size))) if size > BODY_MAX as u64 => return Err(BodyError::TooLarge),
                Ok(Status::Complete((_, size))) => Part::Bytes { left: size as usize, is_chunk: true },
                _ => return Err(BodyError::Malformed),
            },
            (Part::ChunkEnd, b"\r\n") => Part::ChunkSize,
            (Part::Trailer, b"\r\n") => Part::Nothing,
            (Part::Trailer, [.., b'\r', b'\n']) => Part::Trailer,
            _ => return Err(BodyError::Malformed),
        };
        self.line.clear();
        Ok(())
    }
}

/// For `fuzz/`: any bytes as a chunked body. The result must not depend on how they arrive.
#[cfg(feature = "testing")]
pub fn fuzz(bytes: &[u8]) {
    let read = |size| {
        let mut body = Body::new(&[Header { name: "Transfer-Encoding", value: b"chunked" }])?;
        bytes.chunks(size).try_for_each(|piece| body.feed(piece)).map(|()| body)
    };
    assert_eq!(read(3), read(usize::MAX));
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHUNKED: (&str, &str) = ("transfer-encoding", "Chunked");

    fn read(headers: &[(&str, &str)], input: &str, size: usize) -> Result<Body, BodyError> {
        let headers: Vec<_> = headers.iter().map(|(name, value)| Header { name, value: value.as_bytes() }).collect();
        let mut body = Body::new(&headers)?;
        input.as_bytes().chunks(size).try_for_each(|piece| body.feed(piece)).map(|()| body)
    }

    #[test]
    fn a_body_ends_at_its_last_byte_however_it_arrives() {
        for (header, input) in
            [(("Content-Length", "5"), "hello"), (CHUNKED, "2;x=y\r\nhe\r\n3\r\nllo\r\n0\r\nA: b\r\n\r\n")]
        {
            for size in 1..input.len() {
                assert!(!read(&[header], &input[..size], size).unwrap().is_complete());
                let mut body = read(&[header], input, size).unwrap();
                assert!(body.is_complete() && !body.has_surplus() && body.take() == b"hello");
                assert!(read(&[header], &format!("{input}G"), size).unwrap().has_surplus());
            }
        }
    }

    #[test]
    fn ambiguous_and_oversized_bodies_are_rejected() {
        let length = |value| ("Content-Length", value);
        for headers in
            [&[length("1"), CHUNKED][..], &[length("1"), length("2")], &[length("+1")], &[(CHUNKED.0, "gzip")]]
        {
            assert_eq!(read(headers, "", 1), Err(BodyError::Malformed));
        }
        for input in ["\r\n", "1\na", "1\r\nab\r\n", "x\r\n"] {
            assert_eq!(read(&[CHUNKED], input, 1), Err(BodyError::Malformed), "{input:?}");
        }
        let chunks = format!("1000\r\n{}\r\n", "x".repeat(0x1000)).repeat(65);
        for input in ["ffffffffffffffff\r\n", &chunks, &"0".repeat(FRAMING_MAX + 1)] {
            assert_eq!(read(&[CHUNKED], input, 1000), Err(BodyError::TooLarge));
        }
        assert_eq!(read(&[length("262145")], "", 1), Err(BodyError::TooLarge));
        assert_eq!(read(&[], &chunks, 1000), Err(BodyError::TooLarge));
    }
}
