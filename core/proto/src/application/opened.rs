//! The collections and logs that an [`App`](super::App) has opened, by name. Both of its drivers report the same
//! errors.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use bruit_base::error::{Code, Error, Result};

/// `C` and `L` are the driver's handles of a collection and of a log.
pub struct Opened<C, L> {
    pub collections: Vec<(String, C)>,
    pub logs: Vec<(String, L)>,
}

impl<C, L> Default for Opened<C, L> {
    fn default() -> Self {
        Opened { collections: Vec::new(), logs: Vec::new() }
    }
}

impl<C, L> Opened<C, L> {
    pub fn check_unused(&self, name: &str) -> Result<()> {
        if self.collection(name).is_ok() || self.log(name).is_ok() {
            return Err(Error::new(Code::State, format!("{name:?} is already open in this application")));
        }
        Ok(())
    }

    pub fn collection(&self, name: &str) -> Result<&C> {
        find(&self.collections, "collection", name)
    }

    pub fn log(&self, name: &str) -> Result<&L> {
        find(&self.logs, "log", name)
    }
}

fn find<'a, T>(all: &'a [(String, T)], what: &str, name: &str) -> Result<&'a T> {
    let found = all.iter().find(|(other, _)| other == name).map(|(_, open)| open);
    found.ok_or_else(|| Error::new(Code::State, format!("{what} {name:?} is not open: call open_{what} first")))
}
