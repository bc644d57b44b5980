//! Windows programs do not close handles by the range, as Unix daemons do, so a handle needs no guard.

use std::fs::File;
use std::io;
use std::ops::Deref;

pub fn fill_standard() {}

pub type StoredFile = Owned<File>;

impl StoredFile {
    pub fn get(&self) -> io::Result<&File> {
        Ok(&self.0)
    }
}

#[derive(Debug)]
pub struct Owned<T>(T);

impl<T> Owned<T> {
    pub fn new(it: T) -> Owned<T> {
        Owned(it)
    }

    pub fn seems_ours(&self) -> bool {
        true
    }

    pub fn is_ours(&self) -> bool {
        true
    }
}

impl<T> Deref for Owned<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}
