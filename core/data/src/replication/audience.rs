//! A set of members, given by names and prefixes. Only the audience of a write can hold a copy of it.

use alloc::borrow::ToOwned;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use bruit_base::error::{Code, Error, Result};
use bruit_base::id::NodeName;
use bruit_base::sorted::sort;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Audience(Vec<String>);

impl Audience {
    /// Parses a comma-separated list of names. A name that ends with `*` is a prefix. Returns `E_INVALID` for an
    /// invalid name.
    pub fn parse(what: &str, text: &str) -> Result<Audience> {
        let names = text.split(',').map(str::trim).filter(|name| !name.is_empty()).map(ToOwned::to_owned);
        let mut names: Vec<String> = names.collect();
        sort(&mut names);
        names.dedup();
        if let Some(wrong) = names.iter().find(|name| !NodeName::is_valid(name)) {
            let text = format!("{what}: {wrong:?} is not a valid member name; no rule was added");
            return Err(Error::new(Code::Invalid, text));
        }
        Ok(Audience(names))
    }

    pub fn names(&self) -> &[String] {
        &self.0
    }

    pub fn has(&self, member: &str) -> bool {
        self.0.iter().any(|name| name.strip_suffix('*').map_or(name == member, |start| member.starts_with(start)))
    }

    pub fn has_all(&self) -> bool {
        self.0.iter().any(|name| name == "*")
    }
}
