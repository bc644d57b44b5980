//! Reads from a fuzzer's bytes what to do next.

/// After the end every number is 0, and every part is empty.
pub struct Script<'a>(&'a [u8]);

impl<'a> Script<'a> {
    pub fn new(bytes: &'a [u8]) -> Script<'a> {
        Script(bytes)
    }

    pub fn is_over(&self) -> bool {
        self.0.is_empty()
    }

    pub fn byte(&mut self) -> u8 {
        let Some((&first, rest)) = self.0.split_first() else { return 0 };
        self.0 = rest;
        first
    }

    /// A number below `end`, which is at most 256.
    pub fn below(&mut self, end: usize) -> usize {
        usize::from(self.byte()) % end
    }

    pub fn short(&mut self) -> usize {
        usize::from(self.byte()) | usize::from(self.byte()) << 8
    }

    /// Most often a small number, and sometimes one of 64 bits.
    pub fn number(&mut self) -> u64 {
        match self.byte() {
            255 => u64::from_le_bytes(std::array::from_fn(|_| self.byte())),
            254 => 1 << (self.byte() % 64),
            small => small.into(),
        }
    }

    /// The length is in front of the bytes. A length of 255 means all that is left.
    pub fn part(&mut self) -> &'a [u8] {
        let len = match self.byte() {
            255 => self.0.len(),
            len => usize::from(len).min(self.0.len()),
        };
        let (part, rest) = self.0.split_at(len);
        self.0 = rest;
        part
    }

    pub fn rest(&mut self) -> &'a [u8] {
        std::mem::take(&mut self.0)
    }

    pub fn text(&mut self) -> &'a str {
        let bytes = self.part();
        bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid())
    }

    /// Changes the bytes at up to three places. Returns whether they are others now.
    pub fn alter(&mut self, bytes: &mut Vec<u8>) -> bool {
        let before = bytes.clone();
        for _ in 0..self.below(4) {
            let at = self.short();
            match self.below(4) {
                _ if at >= bytes.len() => bytes.push(self.byte()),
                0 => bytes.truncate(at),
                1 => bytes.splice(at..at, self.part().iter().copied()).for_each(drop),
                _ => bytes[at] = self.byte(),
            }
        }
        *bytes != before
    }
}
