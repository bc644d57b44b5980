//! Decodes configuration and scenario files.
//!
//! Only UTF-8, and UTF-16 with a byte-order mark, are accepted: guessing another encoding could silently alter names and
//! metadata.

use alloc::format;
use alloc::string::String;

use crate::error::{Code, Error, Result};

/// Decodes a file and normalises line endings to LF. `E_INVALID` names the first line that cannot be decoded.
pub fn decode(bytes: &[u8]) -> Result<String> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes)?,
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => utf8(rest)?,
    };
    match text.find('\0') {
        None if text.contains('\r') => Ok(text.replace("\r\n", "\n").replace('\r', "\n")),
        None => Ok(text),
        Some(at) => {
            Err(refused(&text[..at], "a NUL character: the file is not text, or is UTF-16 without a byte-order mark"))
        }
    }
}

fn utf8(bytes: &[u8]) -> Result<String> {
    core::str::from_utf8(bytes).map(String::from).map_err(|e| {
        let (good, bad) = bytes.split_at(e.valid_up_to());
        let good = core::str::from_utf8(good).expect("it is valid up to there");
        refused(good, &format!("the byte 0x{:02x} is not UTF-8: save the file as UTF-8", bad[0]))
    })
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(pairs.len());
    for char in char::decode_utf16(pairs.iter().map(|&pair| unit(pair))) {
        match char {
            Ok(char) => text.push(char),
            Err(e) => {
                let unit = e.unpaired_surrogate();
                return Err(refused(
                    &text,
                    &format!("0x{unit:04x} is an unpaired UTF-16 surrogate: the file is corrupt"),
                ));
            }
        }
    }
    match rest {
        [] => Ok(text),
        _ => Err(refused(&text, "the file ends in the middle of a UTF-16 character")),
    }
}

/// An error about the text after `before`.
fn refused(before: &str, why: &str) -> Error {
    Error::new(Code::Invalid, format!("line {}: {why}", super::line::lines(before).count()))
}

/// File access, which needs `std`.
#[cfg(feature = "std")]
mod disk {
    use std::fs::File;
    use std::io::Read;
    use std::path::Path;

    use super::{Code, Config, Error, Result, String, decode, format};

    /// The maximum file size, in bytes.
    const FILE_MAX: u64 = 1 << 20;

    /// Reads a configuration or scenario file. Fails, naming the file, with `E_IO`, `E_TOO_BIG` above 1 MiB, or `E_INVALID`
    /// from [`decode`].
    pub fn read(path: impl AsRef<Path>) -> Result<String> {
        let path = path.as_ref();
        let failed = |e: std::io::Error| Error::io(path.display(), &e);
        let file = File::open(path).map_err(failed)?;
        let mut bytes = Vec::new();
        file.take(FILE_MAX + 1).read_to_end(&mut bytes).map_err(failed)?;
        if bytes.len() as u64 > FILE_MAX {
            return Err(Error::new(Code::TooBig, format!("{}: larger than 1 MiB", path.display())));
        }
        decode(&bytes).map_err(|e| in_file(path, e))
    }

    /// Prefixes an error with the file's name.
    pub fn in_file(path: impl AsRef<Path>, e: Error) -> Error {
        Error { text: format!("{}: {}", path.as_ref().display(), e.text), ..e }
    }

    impl Config {
        /// Like [`Config::load`], for a file in UTF-8, or UTF-16 with a byte-order mark. An error names the file and line,
        /// and changes nothing.
        pub fn load_file(&mut self, path: impl AsRef<Path>) -> Result<()> {
            let path = path.as_ref();
            let text = read(path).map_err(super::super::unchanged)?;
            let keys = self.keys.len();
            self.load(&text).map_err(|e| in_file(path, e))?;
            if self.keys.len() > keys {
                self.note_key_file(path);
            }
            Ok(())
        }

        /// Records that a key came from this file, so that the node warns at startup if it is world-readable or
        /// world-writable. [`Config::load_file`] calls this.
        pub fn note_key_file(&mut self, path: impl AsRef<Path>) {
            self.exposure.0 = self.exposure.0.take().or_else(|| exposure(path));
        }

        #[doc(hidden)]
        pub fn exposed_key(&self) -> Option<&str> {
            self.exposure.0.as_deref()
        }
    }

    /// A warning if a key file is world-readable or world-writable.
    pub fn exposure(path: impl AsRef<Path>) -> Option<String> {
        let path = path.as_ref();
        // Opening a FIFO again would block.
        let file = path.is_file().then(|| File::open(path))?;
        let finding = file.and_then(|file| bruit_secrets::open_to_all(&file)).ok()??;
        Some(format!("{} contains a key and is open to all users {finding}", path.display()))
    }
}

/// The warning about a key file's permissions. It is ignored when comparing configurations.
#[derive(Clone, Default)]
pub(super) struct Exposure(#[cfg(feature = "std")] Option<String>);

impl PartialEq for Exposure {
    fn eq(&self, _: &Exposure) -> bool {
        true
    }
}

#[cfg(feature = "std")]
use super::Config;
#[cfg(feature = "std")]
pub use disk::{exposure, in_file, read};
