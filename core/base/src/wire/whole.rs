//! For `#[serde(with)]`: copies a byte string in one piece, where serde would process it byte by byte. The encoding is
//! the same.

use alloc::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

pub fn deserialize<'a, D: Deserializer<'a>>(deserializer: D) -> Result<Arc<[u8]>, D::Error> {
    <&[u8]>::deserialize(deserializer).map(Arc::from)
}

/// The same for a value with its writer.
pub mod written {
    use super::{Arc, Deserialize, Deserializer, Serialize, Serializer};
    use crate::id::NodeName;

    type Written<B> = Option<(NodeName, B)>;

    #[derive(Serialize)]
    struct Whole<'a>(#[serde(serialize_with = "super::serialize")] &'a [u8]);

    pub fn serialize<S: Serializer>(value: &Written<impl AsRef<[u8]>>, serializer: S) -> Result<S::Ok, S::Error> {
        value.as_ref().map(|(writer, bytes)| (writer, Whole(bytes.as_ref()))).serialize(serializer)
    }

    pub fn deserialize<'a, D: Deserializer<'a>>(deserializer: D) -> Result<Written<Arc<[u8]>>, D::Error> {
        Ok(Written::<&[u8]>::deserialize(deserializer)?.map(|(writer, bytes)| (writer, bytes.into())))
    }
}
