//! Signs local events before they are stored, and verifies those of other members.
//!
//! A signed record is an event with its whole trailer, then the [proof](bruit_base::wire::authorship) over those bytes,
//! then the proof's length (2 B). Members that do not verify store and forward it unchanged.

use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;

use super::batch::Batch;
use super::messages::{self, Message};
use super::mutants::Mutant;
use super::record::Record;
use super::replica::Log;
use super::store::{Found, Store, Stored};
use bruit_base::id::RunId;
use bruit_base::wire::authorship::Subject;
use bruit_data::replication::baseline::Item;
use bruit_data::replication::notary::Notary;

impl Log {
    /// Concurrent appends share a signature, as they share an fsync.
    pub(super) fn sign_own_events(&mut self, batch: &mut Batch) {
        let Some(signer) = self.peers.signer() else { return };
        let own = Vec::from_iter(batch.events().filter(|(_, from)| from.is_none()).map(|(record, _)| record));
        // A proof contains the hashes of its neighbours, which would let a member guess events that it may not read.
        let audience = |record: &[u8]| match (self.access.as_ref()?, Record::read(record)) {
            (access, Ok(Record::Event(event))) => access.audience(event.topic),
            _ => None,
        };
        let (mut scratch, mut suffixes) = (Vec::new(), Vec::with_capacity(own.len()));
        for records in own.chunk_by(|a, b| audience(a) == audience(b)) {
            let leaf =
                |record: &&[u8]| Subject::Data(self.id().0).leaf(&mut scratch, |w| w.0.extend_from_slice(record));
            signer.sign(&Vec::from_iter(records.iter().map(leaf)), |_, proof| {
                suffixes.push([proof, &(proof.len() as u16).to_le_bytes()].concat());
            });
        }
        self.queued_bytes += batch.extend_own_events(&suffixes);
    }

    /// Whether all events in a message carry their author's signature, if required. Records without a payload need
    /// none: they can only withhold events.
    pub(super) fn accepts(&mut self, from: RunId, message: &Message<'_>) -> bool {
        let id = self.id();
        let are_signed = |records, notary: &mut Notary| {
            messages::records(records).flatten().all(|record| {
                let Ok(Record::Event(event)) = Record::read(record) else { return true };
                split_proof(record).is_some_and(|(signed, proof)| {
                    notary.verify(id, event.author, proof, |w| w.0.extend_from_slice(signed))
                }) || notary.is_in_baseline(id, event.author, |w| w.0.extend_from_slice(record))
            })
        };
        match message {
            Message::Events(records) => self.peers.accepts(from, |notary| are_signed(records, notary)),
            _ if self.rules.lack(Mutant::TrustsFetchedEvents) => true,
            Message::Page(messages::Page { records, .. }) | Message::Found(_, records) => {
                self.peers.accepts(from, |notary| are_signed(records, notary))
            }
            _ => true,
        }
    }
}

/// A part of a log, copied for an audit.
#[derive(Debug, Default)]
pub struct AuditedEvents {
    /// Each event with its topic.
    pub events: Vec<(String, Item)>,
    pub damaged: u64,
    /// The position at which to continue.
    pub next: Option<u64>,
}

impl AuditedEvents {
    /// Target size of one part. Not derived.
    const BYTES: usize = 256 << 10;

    pub fn read(store: &dyn Store, range: Range<u64>) -> Stored<AuditedEvents> {
        let (mut part, mut size) = (AuditedEvents::default(), 0);
        store.read(range.start, &mut |position, found| {
            match found {
                _ if position >= range.end => return false,
                _ if size >= Self::BYTES => part.next = Some(position),
                Found::Damaged => part.damaged += 1,
                Found::Record(record) => {
                    let Ok(Record::Event(event)) = Record::read(record) else { return true };
                    let (signed, proof) = split_proof(record).unwrap_or_default();
                    let item = Item {
                        author: event.author.into(),
                        content: record.into(),
                        signed_len: signed.len(),
                        proof: proof.into(),
                    };
                    part.events.push((event.topic.into(), item));
                    size += record.len();
                }
            }
            part.next.is_none()
        })?;
        Ok(part)
    }
}

fn split_proof(record: &[u8]) -> Option<(&[u8], &[u8])> {
    let (rest, len) = record.split_last_chunk()?;
    rest.split_at_checked(rest.len().checked_sub(u16::from_le_bytes(*len).into())?)
}
