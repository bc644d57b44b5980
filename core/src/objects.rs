//! Typed JSON messages. Each type has a name, which is its topic, and a schema version.
//!
//! The encoding is `{"version":1,"value":{"article":"apple"}}`, compatible with Python's `bruit.typed` and C++'s
//! `bruit::codec`. For other encodings, send bytes.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::delivery::message::Message;
use crate::node::Node;
use bruit_proto::error::{Code, Error, Result};

/// A type that can be sent as a JSON message.
///
/// ```
/// use bruit_core::runtime::objects::{Object, from_message, to_message};
///
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Price {
///     article: String,
/// }
///
/// impl Object for Price {
///     const NAME: &str = "Price";
/// }
///
/// let data = to_message(&Price { article: "apple".into() })?;
/// assert_eq!(data, br#"{"version":1,"value":{"article":"apple"}}"#);
/// assert_eq!(from_message::<Price>(&data)?.article, "apple");
/// # Ok::<(), bruit_proto::Error>(())
/// ```
pub trait Object: Serialize + DeserializeOwned {
    /// The topic of its messages.
    const NAME: &'static str;
    /// Raise it when the fields change.
    const VERSION: u32 = 1;

    /// Reads a value of this version or of an earlier one.
    fn load(value: Value, version: u32) -> serde_json::Result<Self> {
        let _ = version;
        serde_json::from_value(value)
    }
}

/// Encodes a value as message or reply data. Returns `E_INVALID` if JSON cannot represent it.
pub fn to_message<T: Object>(value: &T) -> Result<Vec<u8>> {
    let wrong = |e| Error::new(Code::Invalid, format!("{}: cannot be encoded as JSON: {e}", T::NAME));
    let mut data = format!("{{\"version\":{},\"value\":", T::VERSION).into_bytes();
    serde_json::to_writer(&mut data, value).map_err(wrong)?;
    data.push(b'}');
    Ok(data)
}

/// Decodes a value. Returns `E_CORRUPT` for malformed data, and `E_UNSUPPORTED` for a newer schema version.
pub fn from_message<T: Object>(data: &[u8]) -> Result<T> {
    let corrupt = |why: &dyn std::fmt::Display| Error::new(Code::Corrupt, format!("not a valid {}: {why}", T::NAME));
    let mut all: Value = serde_json::from_slice(data).map_err(|e| corrupt(&e))?;
    let version = all.get("version").and_then(Value::as_u64).ok_or_else(|| corrupt(&"it has no version"))?;
    let value = all.get_mut("value").map(Value::take).ok_or_else(|| corrupt(&"it has no value"))?;
    let known = u32::try_from(version).ok().filter(|&version| version <= T::VERSION).ok_or_else(|| {
        let text =
            format!("{} has version {version}, but this program supports versions up to {}", T::NAME, T::VERSION);
        Error::new(Code::Unsupported, text)
    })?;
    T::load(value, known).map_err(|e| corrupt(&e))
}

impl Node {
    /// Registers a handler for the messages of one type, and returns its subscription ID. `on_error` receives the
    /// messages that [`from_message`] cannot decode.
    pub fn on_object<T: Object>(
        &self,
        mut f: impl FnMut(T, &Message) + Send + 'static,
        mut on_error: impl FnMut(&Message, Error) + Send + 'static,
    ) -> Result<u64> {
        let hear = move |message: &Message| match from_message(message.data()) {
            Ok(value) => f(value, message),
            Err(error) => on_error(message, error),
        };
        self.on_message(T::NAME, Box::new(hear))
    }
}
