//! Pages that are too large for one message.
//!
//! A page holds all values of a key and a whole version vector, so its size is unbounded. The sender buffers an
//! oversized page, and the receiver fetches it in fragments.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::crdt::messages::{self, CollectionId};
use crate::replication::peers::Outgoing;
use bruit_base::id::RunId;
use bruit_base::time::Instant;

/// The maximum number of buffered pages. Further requests are dropped and retried. Not derived.
const KEPT_MAX: usize = 8;

/// The body of FRAGMENT. Without `data` it is a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fragment {
    /// The PULL's request number.
    pub number: u64,
    /// Distinguishes the pages that answer a retried PULL.
    serial: u64,
    offset: usize,
    is_last: bool,
    data: Option<Vec<u8>>,
}

#[derive(Debug)]
pub(super) struct Outbound {
    id: CollectionId,
    size: usize,
    serial: u64,
    /// The buffered pages, each with its serial and its expiry time.
    pages: BTreeMap<RunId, (u64, Vec<u8>, Instant)>,
}

#[derive(Debug, Default)]
pub(super) struct Inbound {
    serial: u64,
    page: Vec<u8>,
}

pub(super) enum Assembly {
    Ignored,
    Next(Fragment),
    Whole(Vec<u8>),
}

impl Fragment {
    pub fn is_request(&self) -> bool {
        self.data.is_none()
    }
}

impl Outbound {
    pub fn new(id: CollectionId, size: usize) -> Outbound {
        Outbound { id, size, serial: 0, pages: BTreeMap::new() }
    }

    pub fn fits(&self, page: &[u8]) -> bool {
        page.len() <= self.size
    }

    /// Returns the page, or its first fragment.
    pub fn send(&mut self, to: RunId, number: u64, page: Vec<u8>, until: Instant) -> Option<Outgoing> {
        self.pages.remove(&to);
        if self.fits(&page) {
            return Some(Outgoing { to, bytes: page, may_be_lost: false });
        }
        if self.pages.len() == KEPT_MAX {
            return None;
        }
        self.serial += 1;
        self.pages.insert(to, (self.serial, page, until));
        self.answer(to, Fragment { number, serial: self.serial, offset: 0, is_last: false, data: None }, until)
    }

    pub fn answer(&mut self, to: RunId, request: Fragment, until: Instant) -> Option<Outgoing> {
        let (_, page, kept_until) = self.pages.get_mut(&to).filter(|(serial, ..)| *serial == request.serial)?;
        *kept_until = until;
        let rest = page.get(request.offset..)?;
        let (data, is_last) = (Some(rest[..rest.len().min(self.size)].to_vec()), rest.len() <= self.size);
        if is_last {
            self.pages.remove(&to);
        }
        Some(Outgoing {
            to,
            bytes: messages::fragment(self.id, &Fragment { data, is_last, ..request }),
            may_be_lost: false,
        })
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.pages.values().map(|&(.., until)| until).min()
    }

    pub fn tick(&mut self, now: Instant) {
        self.pages.retain(|_, (.., until)| now < *until);
    }
}

impl Inbound {
    pub fn len(&self) -> usize {
        self.page.len()
    }

    pub fn add(&mut self, mut fragment: Fragment) -> Assembly {
        if fragment.offset == 0 {
            *self = Inbound { serial: fragment.serial, page: Vec::new() };
        }
        if (fragment.serial, fragment.offset) != (self.serial, self.page.len()) {
            return Assembly::Ignored;
        }
        self.page.extend(fragment.data.take().unwrap_or_default());
        match fragment.is_last {
            true => Assembly::Whole(core::mem::take(&mut self.page)),
            false => Assembly::Next(Fragment { offset: self.page.len(), ..fragment }),
        }
    }
}
