//! An in-memory store. Its records are lost when the process exits.

use std::ops::Range;

use bruit_log::memory::{self, Records};
use bruit_log::store::{Found, Store, Stored};
use bruit_os::lock::Mutex;

#[derive(Default)]
pub struct Memory(Mutex<Records>);

impl Store for Memory {
    fn range(&self) -> Range<u64> {
        self.0.lock().range()
    }

    fn append(&self, at: u64, records: &[&[u8]]) -> Stored<()> {
        self.0.lock().append(at, records)
    }

    fn read(&self, from: u64, f: &mut dyn FnMut(u64, Found<'_>) -> bool) -> Stored<()> {
        memory::read(&|next| self.0.lock().block(next).cloned(), from, f);
        Ok(())
    }

    fn cut(&self, before: u64) -> Stored<()> {
        self.0.lock().cut(before);
        Ok(())
    }

    fn remove(&self, positions: &[u64]) -> Stored<()> {
        self.0.lock().remove(positions);
        Ok(())
    }

    fn set(&self, name: &str, value: &[u8]) -> Stored<()> {
        self.0.lock().set(name, value);
        Ok(())
    }

    fn get(&self, name: &str) -> Stored<Option<Vec<u8>>> {
        Ok(self.0.lock().get(name))
    }
}
