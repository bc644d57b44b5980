//! Reads a page of events for a group, without the log's lock.

use alloc::vec::Vec;
use core::ops::Range;

use super::options::GroupKey;
use crate::access::Recipient;
use crate::dot_set::DotSet;
use crate::messages;
use crate::pages::Done;
use crate::record::Record;
use crate::store::{Found, Store, Stored};
use bruit_data::replication::peers::Outgoing;

#[derive(Debug)]
pub struct Scan {
    pub range: Range<u64>,
    pub purpose: Purpose,
}

#[derive(Debug)]
pub enum Purpose {
    /// For this member's replica of the group.
    Local(GroupKey, Use),
    /// The wanted records are added to the reply.
    Answer { wanted: DotSet, recipient: Option<Recipient>, reply: Outgoing },
}

#[derive(Debug, Default)]
pub enum Use {
    #[default]
    Backlog,
    Redrive,
    /// Only the first of these events.
    Oldest(DotSet),
}

#[derive(Debug, Default)]
pub struct Scanned {
    pub purpose: Use,
    pub range: Range<u64>,
    pub records: Vec<Vec<u8>>,
    pub has_damage: bool,
}

impl Scan {
    pub fn run(self, page: usize, store: &dyn Store, done: &mut Done) -> Stored<()> {
        let (mut scanned, mut bytes) = (Scanned { range: self.range, ..Scanned::default() }, 0);
        let page = if matches!(self.purpose, Purpose::Local(_, Use::Oldest(_))) { 1 } else { page };
        store.read(scanned.range.start, &mut |position, found| {
            if position >= scanned.range.end || bytes >= page {
                scanned.range.end = scanned.range.end.min(position);
                return false;
            }
            match found {
                Found::Record(record) if self.purpose.wants(record) => {
                    bytes += record.len();
                    scanned.records.push(record.into());
                }
                Found::Record(_) => {}
                Found::Damaged => (scanned.has_damage, done.damaged) = (true, done.damaged.or(Some(position))),
            }
            true
        })?;
        match self.purpose {
            Purpose::Local(key, purpose) => done.scanned = Some((key, Scanned { purpose, ..scanned })),
            Purpose::Answer { mut reply, .. } => {
                scanned.records.iter().for_each(|record| messages::add(&mut reply.bytes, record));
                done.reply = Some(reply);
            }
        }
        Ok(())
    }
}

impl Purpose {
    fn wants(&self, record: &[u8]) -> bool {
        Record::dot(record).is_some_and(|dot| match self {
            Purpose::Local(_, Use::Oldest(wanted)) => wanted.contains(dot),
            Purpose::Local(..) => true,
            Purpose::Answer { wanted, recipient, .. } => {
                let seen = recipient.as_ref().map(|recipient| recipient.see(record));
                wanted.contains(dot) && Record::has_data(seen.as_deref().unwrap_or(record))
            }
        })
    }
}
