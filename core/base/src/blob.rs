//! An immutable byte string that is cheap to clone.

use alloc::sync::Arc;
use core::borrow::Borrow;
use core::cmp::Ordering;
use core::hash::{Hash, Hasher};
use core::ops::Deref;
use core::{fmt, iter};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The inline capacity of a [`Blob`]. Most keys fit, and so do many values.
const SHORT: usize = 21;

/// A key or a value. Clones of a long blob share its bytes. A NUL byte follows the data and is not counted in the
/// length, so C programs can read a string in place.
#[derive(Clone)]
pub struct Blob(Bytes);

#[derive(Clone)]
enum Bytes {
    Short { len: u8, all: [u8; SHORT + 1] },
    Long(Arc<[u8]>),
}

impl Blob {
    #[inline]
    pub fn new(bytes: &[u8]) -> Blob {
        if bytes.len() <= SHORT {
            let mut all = [0; SHORT + 1];
            all[..bytes.len()].copy_from_slice(bytes);
            return Blob(Bytes::Short { len: bytes.len() as u8, all });
        }
        // A single allocation; going through a vector would add a copy.
        let mut all: Arc<[u8]> = iter::repeat_n(0, bytes.len() + 1).collect();
        Arc::get_mut(&mut all).expect("no other copy exists yet")[..bytes.len()].copy_from_slice(bytes);
        Blob(Bytes::Long(all))
    }
}

impl Default for Blob {
    fn default() -> Blob {
        Blob::new(&[])
    }
}

impl Deref for Blob {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            Bytes::Short { len, all } => &all[..usize::from(*len)],
            Bytes::Long(all) => &all[..all.len() - 1],
        }
    }
}

impl Borrow<[u8]> for Blob {
    fn borrow(&self) -> &[u8] {
        self
    }
}

impl PartialEq for Blob {
    fn eq(&self, other: &Blob) -> bool {
        match (&self.0, &other.0) {
            (Bytes::Short { len, all }, Bytes::Short { len: its_len, all: its }) => len == its_len && all == its,
            (Bytes::Long(all), Bytes::Long(its)) => Arc::ptr_eq(all, its) || all == its,
            _ => false,
        }
    }
}

impl Eq for Blob {}

impl Hash for Blob {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (**self).hash(state);
    }
}

impl Serialize for Blob {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self)
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Blob, D::Error> {
        <&[u8]>::deserialize(deserializer).map(Blob::new)
    }
}

impl PartialOrd for Blob {
    fn partial_cmp(&self, other: &Blob) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Blob {
    fn cmp(&self, other: &Blob) -> Ordering {
        (**self).cmp(&**other)
    }
}

impl fmt::Debug for Blob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", alloc::string::String::from_utf8_lossy(self))
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    #[test]
    fn short_and_long_ones_keep_their_bytes_and_their_order() {
        let blobs: Vec<Blob> = (0..2 * SHORT).map(|len| Blob::new(&vec![0; len])).collect();
        for (len, blob) in blobs.iter().enumerate() {
            assert_eq!(**blob, *vec![0; len]);
            assert_eq!(blobs.iter().position(|other| other == blob), Some(len));
        }
        assert!(blobs.is_sorted());
        assert_eq!(size_of::<Blob>(), 24);
    }
}
