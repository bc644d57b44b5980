//! The on-disk format of a record file. Integers are little-endian.
//!
//! A file is preallocated to its full length, and begins with a header. Records follow, each aligned to 8 bytes. The
//! rest of the file is zeros.
//!
//! | file header, 48 bytes | |
//! |---|---|
//! | 8 | `bruitlog` |
//! | 4 | version |
//! | 4 | salt: a random number per store, which seeds the checksum of every record header |
//! | 8 | position of the first record |
//! | 8 | position after the last record of the previous file |
//! | 4 | position deltas (3 bytes), as in a record |
//! | 4 | short checksum (2 bytes) of the previous record, as in a record |
//! | 4 | zeros |
//! | 4 | CRC-32 of the preceding fields |
//!
//! | record | |
//! |---|---|
//! | 4 | CRC-32 of the rest of the header |
//! | 1 | index within its append, capped at 126; the high bit marks a removed record |
//! | 3 | 12 bits: position delta from the previous record; 12 bits: the previous record's delta |
//! | 4 | length of the data |
//! | 4 | CRC-32 of the data |
//! | 8 | position |
//! | 2 | short checksum of the previous record's data: the upper 2 bytes of its CRC XOR the lower 2; 0 if unknown |
//! | 2 | short checksum of the 32nd preceding record in this file |
//! | … | data, zero-padded to a multiple of 8 |
//!
//! A removed record with no data and index 127 is a *mark*: its `position` is the one after the last record. A mark is
//! written when a file is closed, and before positions jump by 4094 or more. The delta is 0 after such a jump, and 4095
//! if unknown.
//!
//! Header and data have separate checksums, so that the header still identifies a record and its length when only the
//! data is damaged. The salt prevents resynchronization after damage from mistaking record bytes embedded in a payload
//! for a record. The checksums of earlier records identify the records of a lost sector.

pub(super) use bruit_log::store::short_sum;

pub(super) const VERSION: u32 = 1;
const MAGIC: &[u8; 8] = b"bruitlog";
const UNKNOWN: u64 = 0xfff;
const MARK: u64 = 0x7f;
const REMOVED: u8 = 0x80;

/// How many records back the second short checksum refers.
pub(super) const FAR: usize = 32;

/// The size of a file header.
pub(super) const FILE_HEAD: u64 = 48;

/// The size of a record header.
pub(super) const HEAD: usize = 28;

/// A record's size on disk, including its header and padding.
pub(super) fn footprint(data: usize) -> u64 {
    (HEAD + data).next_multiple_of(8) as u64
}

/// A position with back-references to the two preceding records: the delta to the last one, the delta from that to the
/// one before, and the last one's short checksum. They identify a damaged record from its successor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Link {
    pub position: u64,
    pub back: [u64; 2],
    pub sum: u16,
}

impl Link {
    pub const START: Link = Link { position: 0, back: [UNKNOWN; 2], sum: 0 };

    /// Whether the previous record's position is known.
    pub fn is_known(self) -> bool {
        self.back[0] != UNKNOWN
    }

    /// The link of a record at `position`. `self` is the link of the position after the last record.
    pub fn to(self, position: u64) -> Link {
        let back = match self.back[0] {
            UNKNOWN => UNKNOWN,
            _ if self.is_jump(position) => 0,
            back => back + position - self.position,
        };
        Link { position, back: [back, self.back[1]], ..self }
    }

    /// Whether a mark must precede a record at `position`.
    pub fn is_jump(self, position: u64) -> bool {
        self.is_known() && position - self.position >= UNKNOWN - 1
    }

    /// The link of the position after this record, given its data checksum.
    pub fn after(self, data_sum: u32) -> Link {
        Link { position: self.position + 1, back: [1, self.back[0]], sum: short_sum(data_sum) }
    }

    /// The link of the position after the previous record.
    pub fn end_before(self) -> Link {
        match self.back {
            [0 | UNKNOWN, _] => Link { position: self.position, ..Link::START },
            [gap, back] => Link { position: self.position.saturating_sub(gap) + 1, back: [1, back], ..self },
        }
    }

    /// The positions of the unreadable records before this one. `next` is the position after the last readable record,
    /// and `footprint` is the size of the hole in bytes. The result is exact unless the damage covers a jump.
    pub fn lost(self, next: u64, footprint: u64) -> Vec<u64> {
        if footprint < self::footprint(0) || next >= self.position {
            return Vec::new();
        }
        let last = match self.back[0] {
            // A mark accounts for one empty record.
            0 if footprint < 2 * self::footprint(0) => return Vec::new(),
            0 | UNKNOWN => next,
            back => self.position.saturating_sub(back),
        };
        if last < next {
            return Vec::new();
        }
        let before = if self.back[1] == UNKNOWN { last } else { last.saturating_sub(self.back[1]) };
        if before < next {
            return vec![last];
        }
        // Nothing is known about earlier records, but positions are usually consecutive.
        let is_dense = (before - next + 1).saturating_mul(self::footprint(0)) <= footprint;
        let from = if is_dense { next } else { before };
        (from..=before).chain((before < last).then_some(last)).collect()
    }

    fn pack(self) -> u32 {
        self.back[0] as u32 | (self.back[1] as u32) << 12
    }

    fn unpack(position: u64, back: u32, sum: u16) -> Link {
        Link { position, back: [u64::from(back) & UNKNOWN, u64::from(back >> 12) & UNKNOWN], sum }
    }

    /// The link of the previous record, which was lost at `position`. `earlier` lists the lost positions before it.
    pub fn before(self, position: u64, earlier: &[u64]) -> Link {
        let back = match *earlier {
            [.., first, second] => [position - second, second - first],
            [one] => [position - one, UNKNOWN],
            [] => [self.back[1], UNKNOWN],
        };
        Link { position, back: back.map(|gap| gap.min(UNKNOWN)), sum: 0 }
    }
}

/// A ring buffer of the last records' short checksums.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sums {
    last: [u16; FAR],
    count: usize,
}

impl Sums {
    /// Adds a record's checksum, and returns that of the 32nd preceding record.
    pub fn add(&mut self, sum: u16) -> u16 {
        self.count += 1;
        std::mem::replace(&mut self.last[self.count % FAR], sum)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FileHead {
    pub salt: u32,
    pub first: u64,
    /// The end of the previous file.
    pub before: Link,
}

pub(super) enum Opened {
    Head(FileHead),
    /// The file has a later format version.
    Later(u32),
    Damaged,
}

impl FileHead {
    pub fn bytes(self) -> Vec<u8> {
        let mut buf = Vec::with_capacity(FILE_HEAD as usize);
        buf.extend_from_slice(MAGIC);
        buf.extend_from_slice(&VERSION.to_le_bytes());
        buf.extend_from_slice(&self.salt.to_le_bytes());
        buf.extend_from_slice(&self.first.to_le_bytes());
        buf.extend_from_slice(&self.before.position.to_le_bytes());
        buf.extend_from_slice(&self.before.pack().to_le_bytes());
        buf.extend_from_slice(&u64::from(self.before.sum).to_le_bytes());
        buf.extend_from_slice(&crc32fast::hash(&buf).to_le_bytes());
        buf
    }

    pub fn read(bytes: &[u8]) -> Opened {
        let Some(bytes) = bytes.get(..FILE_HEAD as usize) else { return Opened::Damaged };
        if !bytes.starts_with(MAGIC) || crc32fast::hash(&bytes[..44]) != u32_at(bytes, 44) {
            return Opened::Damaged;
        }
        match u32_at(bytes, 8) {
            VERSION => Opened::Head(FileHead {
                salt: u32_at(bytes, 12),
                first: u64_at(bytes, 16),
                before: Link::unpack(u64_at(bytes, 24), u32_at(bytes, 32), u32_at(bytes, 36) as u16),
            }),
            version => Opened::Later(version),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RecordHead {
    pub link: Link,
    pub len: u32,
    pub data_sum: u32,
    /// The record's index within its append.
    pub index: u64,
    /// The short checksum of the 32nd preceding record.
    pub far: u16,
    pub is_removed: bool,
    /// A mark is not a record: it holds the position after the last one.
    pub is_mark: bool,
}

impl RecordHead {
    pub fn footprint(&self) -> u64 {
        footprint(self.len as usize)
    }

    /// The position after this record.
    pub fn next(&self) -> Link {
        if self.is_mark { self.link } else { self.link.after(self.data_sum) }
    }

    /// The first 8 bytes of the header with the removed bit set. The rest is unchanged, and a disk writes these 8
    /// atomically.
    pub fn removed(&self, salt: u32) -> Vec<u8> {
        let mut head = Vec::new();
        push_head(&mut head, salt, self.link, REMOVED | self.index as u8, (self.len as usize, self.data_sum), self.far);
        head.truncate(8);
        head
    }

    pub fn read(bytes: &[u8], salt: u32) -> Option<RecordHead> {
        let bytes = bytes.get(..HEAD)?;
        // Zeros are common, and never a valid header.
        if bytes.iter().all(|&byte| byte == 0) || head_sum(&bytes[4..], salt) != u32_at(bytes, 0) {
            return None;
        }
        let (is_removed, index) = (bytes[4] & REMOVED != 0, u64::from(bytes[4] & !REMOVED));
        let (len, sums) = (u32_at(bytes, 8), u32_at(bytes, 24));
        Some(RecordHead {
            link: Link::unpack(u64_at(bytes, 16), u32_at(bytes, 4) >> 8, sums as u16),
            len,
            data_sum: u32_at(bytes, 12),
            index,
            far: (sums >> 16) as u16,
            is_removed,
            is_mark: is_removed && len == 0 && index == MARK,
        })
    }
}

/// Encodes a record into a buffer, and returns the link of the position after it. `index` is its index within the
/// append.
pub(super) fn push(buf: &mut Vec<u8>, salt: u32, link: Link, index: u64, sums: &mut Sums, data: &[u8]) -> Link {
    let sum = crc32fast::hash(data);
    push_head(buf, salt, link, index.min(MARK - 1) as u8, (data.len(), sum), sums.add(short_sum(sum)));
    buf.extend_from_slice(data);
    buf.resize(buf.len().next_multiple_of(8), 0);
    link.after(sum)
}

/// Encodes a tombstone: a removed record without its data. Returns the link of the position after it.
pub(super) fn push_removed(buf: &mut Vec<u8>, salt: u32, link: Link) -> Link {
    push_head(buf, salt, link, REMOVED, (0, 0), 0);
    buf.resize(buf.len().next_multiple_of(8), 0);
    link.after(0)
}

/// The header of a tombstone that covers `footprint` bytes, whatever they hold.
pub(super) fn removed_head(salt: u32, link: Link, footprint: u64) -> Vec<u8> {
    let mut head = Vec::new();
    push_head(&mut head, salt, link, REMOVED, (footprint as usize - HEAD, 0), 0);
    head
}

/// `end` is the link of the position after the last record.
pub(super) fn push_mark(buf: &mut Vec<u8>, salt: u32, end: Link) {
    push_head(buf, salt, end, REMOVED | MARK as u8, (0, 0), 0);
    buf.resize(buf.len().next_multiple_of(8), 0);
}

fn push_head(buf: &mut Vec<u8>, salt: u32, link: Link, state: u8, (len, data_sum): (usize, u32), far: u16) {
    let at = buf.len();
    buf.extend_from_slice(&[0; 4]);
    buf.extend_from_slice(&(link.pack() << 8 | u32::from(state)).to_le_bytes());
    buf.extend_from_slice(&(len as u32).to_le_bytes());
    buf.extend_from_slice(&data_sum.to_le_bytes());
    buf.extend_from_slice(&link.position.to_le_bytes());
    buf.extend_from_slice(&link.sum.to_le_bytes());
    buf.extend_from_slice(&far.to_le_bytes());
    let sum = head_sum(&buf[at + 4..], salt);
    buf[at..at + 4].copy_from_slice(&sum.to_le_bytes());
}

fn head_sum(bytes: &[u8], salt: u32) -> u32 {
    let mut sum = crc32fast::Hasher::new_with_initial(salt);
    sum.update(bytes);
    sum.finalize()
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}
