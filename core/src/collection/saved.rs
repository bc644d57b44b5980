//! A replica on disk: the pages and deltas that replicas send each other, one after another.
//!
//! First the whole replica, page by page, as another replica would get it. Each page says what was known about its keys at that
//! moment, so writes may go on meanwhile. Then every delta that this replica sends or receives. To load is to receive them
//! again. A delta that is read twice, or that the pages contain already, changes nothing.
//!
//! Writes that came with another replica's pages are not in the deltas. They are saved with the next whole one, and until then
//! a restarted replica gets them again from the others.

use alloc::vec::Vec;

use super::blob::Blob;
use super::entries::Sibling;
use super::messages::{Message, Outline, PageWriter};
use super::replica::{Kind, Outcome, Replica, stored};
use super::vector::{VersionVector, Writer};
use crate::id::NodeName;
use crate::time::{Duration, Now};

/// Where the next page begins, and what was known on the last one.
#[derive(Clone, Debug, Default)]
pub struct Place {
    after: Option<Blob>,
    known: VersionVector,
}

impl Place {
    /// The last key of the page before.
    pub fn after(&self) -> Option<&[u8]> {
        self.after.as_deref()
    }
}

impl Replica {
    /// The next page of the whole replica, and whether it is the last one. `None` while there are unsent writes: they have to
    /// leave first.
    pub fn save(&self, now: Now, place: &mut Place) -> Option<(Vec<u8>, bool)> {
        if self.has_unsent() {
            return None;
        }
        let (known, bound) = self.known.after(place.after.as_deref());
        let (mut page, mut end) = (PageWriter::default(), bound.cloned());
        let is_in = |key: &[u8]| bound.is_none_or(|bound| *key <= **bound);
        for entry in self.entries.after(place.after.as_deref()).take_while(|entry| is_in(&entry.key)) {
            let mut siblings: Vec<&Sibling> = entry.siblings().collect();
            siblings.sort_unstable_by_key(|sibling| sibling.dot);
            siblings.into_iter().for_each(|s| page.write(&entry.key, s.dot, &stored(s, now.mono)));
            if page.bytes() >= self.settings.page {
                end = Some(entry.key.clone());
                break;
            }
        }
        let outline = Outline::between(&place.known, known);
        let name = |writer: Writer| self.names.get(&writer).map_or("", |name| &**name);
        let bytes = page.finish((self.settings.id, 0), end.as_deref(), &outline, name);
        *place = Place { after: end, known: known.clone() };
        let is_last = place.after.is_none();
        Some((bytes, is_last))
    }

    /// Takes the next saved page. `age`: how long ago it was saved. `after`: the last key of the page before it. If that one could
    /// not be read, its keys count as unknown, and not as deleted. Returns whether the page could be used.
    pub fn load_page(
        &mut self,
        now: Now,
        age: Duration,
        after: Option<&[u8]>,
        bytes: &[u8],
        place: &mut Place,
    ) -> bool {
        let Ok(Some(Message::Page(mut page))) = Message::read(bytes) else { return false };
        let Some(known) = page.known.restore(&place.known) else { return false };
        let is_next = page.upto.is_none_or(|upto| after.is_none_or(|after| upto > after));
        if !is_next || !page.values.iter().all(|(.., stored)| self.settings.kind.takes(stored)) {
            return false;
        }
        page.values.iter_mut().for_each(|(.., stored)| stored.left = left(stored.left, age));
        self.learn_names(&page.names);
        self.take_range(now, (after, page.upto), &page.values, &known, &mut Outcome::default());
        self.known.learn(after, page.upto, &known);
        *place = Place { after: page.upto.map(Blob::new), known };
        true
    }

    /// Takes a saved delta. They come after all pages.
    pub fn load_delta(&mut self, now: Now, age: Duration, from: &NodeName, bytes: &[u8]) {
        let Ok(Some(Message::Delta(mut delta))) = Message::read(bytes) else { return };
        for stored in delta.writes.iter_mut().filter_map(|write| write.stored.as_mut()) {
            stored.left = left(stored.left, age);
        }
        if self.known.parts() > 0 {
            // What all pages know holds for all keys.
            self.known.settle();
        }
        self.on_delta(now, from, bytes, &delta, &mut Outcome::default());
    }

    /// After the last one.
    pub fn end_load(&mut self, now: Now) {
        self.known.settle();
        self.apply_all_waiting(now, &mut Outcome::default());
        if self.settings.kind == Kind::Text {
            self.load_text();
        }
    }
}

fn left(left: Option<Duration>, age: Duration) -> Option<Duration> {
    left.map(|left| left.saturating_sub(age))
}
