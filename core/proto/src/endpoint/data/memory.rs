//! The default store of an endpoint's logs.

use alloc::vec::Vec;
use core::ops::Range;

use try_lock::{Locked, TryLock};

use bruit_log::memory::{self, Records};
use bruit_log::store::{Found, Store, Stored};

#[derive(Default)]
pub(super) struct Memory(TryLock<Records>);

impl Memory {
    fn lock(&self) -> Locked<'_, Records> {
        self.0.try_lock().expect("only calls with `&mut Endpoint` use the store")
    }
}

impl Store for Memory {
    fn range(&self) -> Range<u64> {
        self.lock().range()
    }

    fn append(&self, at: u64, records: &[&[u8]]) -> Stored<()> {
        self.lock().append(at, records)
    }

    fn read(&self, from: u64, f: &mut dyn FnMut(u64, Found<'_>) -> bool) -> Stored<()> {
        memory::read(&|next| self.lock().block(next).cloned(), from, f);
        Ok(())
    }

    fn cut(&self, before: u64) -> Stored<()> {
        self.lock().cut(before);
        Ok(())
    }

    fn remove(&self, positions: &[u64]) -> Stored<()> {
        self.lock().remove(positions);
        Ok(())
    }

    fn set(&self, name: &str, value: &[u8]) -> Stored<()> {
        self.lock().set(name, value);
        Ok(())
    }

    fn get(&self, name: &str) -> Stored<Option<Vec<u8>>> {
        Ok(self.lock().get(name))
    }
}
