//! The leader's record of one client's watches, and the pages that it sends for them.

use alloc::vec::Vec;

use super::machine::Machine;
use bruit_base::time::{Duration, Instant};
use bruit_base::wire::agreement::{Bytes, News, Request, Watch};

/// No further watch update is added to a page beyond this size. With the largest entry it still fits in an envelope.
const PAGE_MAX: usize = 96 << 10;

/// The most that a route carries if the client is likely to abandon it.
const DETOUR_MAX: usize = 16 << 10;

/// The most pages in one reply, and the most watches of a client that gets several. An envelope then has no room for
/// the results of reads.
const PAGES_MAX: usize = 7;
const PAGED_WATCHES_MAX: usize = 64;

#[derive(Debug, Default)]
pub struct Subscriptions {
    /// Each with whether the client has all its changes up to `checked`.
    watches: Vec<(Watch, bool)>,
    checked: u64,
    /// The stamp of the last request that listed all watches.
    listed: Option<u64>,
    /// The number of pages that follow the first in a reply.
    extra_pages: usize,
    /// The last request was the first through its relay. Its reply names the leader, whom the client then tries directly.
    pub is_detour: bool,
    /// The last reply had empty pages for that reason, so the client asks again.
    withholds: bool,
    /// The unfinished transfer: its prefix, the version at which its last reply ended, and when that was first sent.
    transfer: Option<(Bytes, u64, Instant)>,
}

impl Subscriptions {
    pub fn is_empty(&self) -> bool {
        self.watches.is_empty()
    }

    /// Returns `false` if the request omits watches that this leader does not know. Replies grow while the client
    /// acknowledges them within `patience`.
    pub fn on_request(&mut self, now: Instant, patience: Duration, request: &Request) -> bool {
        let has_passed = |(prefix, upto, _): &mut (Bytes, u64, Instant)| {
            request.watches.iter().any(|watch| watch.prefix == *prefix && watch.version >= *upto)
        };
        if let Some((.., sent)) = self.transfer.take_if(has_passed) {
            self.extra_pages = if now < sent + patience { (2 * self.extra_pages + 2).min(PAGES_MAX - 1) } else { 0 };
        }
        if !request.omits_watches && self.listed <= Some(request.stamp) {
            self.watches.clear();
            self.watches.extend(request.watches.iter().map(|watch| (watch.clone(), false)));
            self.listed = Some(request.stamp);
        } else if request.omits_watches {
            for watch in &request.watches {
                if let Ok(at) = self.watches.binary_search_by(|(known, _)| known.prefix.cmp(&watch.prefix)) {
                    self.watches[at] = (watch.clone(), false);
                }
            }
        }
        self.listed.is_some()
    }

    /// The pages for the reply to a request. Each listed watch gets one, which also tells the client that it is current.
    pub fn answer(&mut self, now: Instant, machine: &Machine, request: &Request) -> Vec<News> {
        self.withholds = false;
        if request.omits_watches {
            return self.updates(machine);
        }
        let first_pages =
            |mut budget| Vec::from_iter(request.watches.iter().map(|watch| machine.news(watch, &mut budget)));
        let mut pages = first_pages(PAGE_MAX);
        self.withholds = self.is_detour && pages.iter().map(weight).sum::<usize>() > DETOUR_MAX;
        if self.withholds {
            return first_pages(0);
        }
        let Some(mut at) = pages.iter().position(|page| page.upto < machine.last()) else {
            self.extra_pages = 0;
            return pages;
        };
        let has_room = request.lookups.is_empty() && pages.len() <= PAGED_WATCHES_MAX;
        // Whole pages begin at the same versions in every reply, so that a repeated one is recognized.
        for _ in 0..if has_room { self.extra_pages } else { 0 } {
            let News { prefix, upto, gone, .. } = &pages[at];
            if *upto == machine.last() || pages.iter().map(weight).sum::<usize>() > (PAGES_MAX - 1) * PAGE_MAX {
                break;
            }
            let next = machine.news(&Watch { prefix: prefix.clone(), version: *upto, gone: *gone }, &mut { PAGE_MAX });
            at += 1;
            pages.insert(at, next);
        }
        self.transfer.take_if(|(prefix, ..)| *prefix != pages[at].prefix);
        self.transfer.get_or_insert((pages[at].prefix.clone(), pages[at].upto, now));
        pages
    }

    /// The pages of the watches that have unacknowledged changes.
    pub fn updates(&mut self, machine: &Machine) -> Vec<News> {
        if self.withholds {
            return Vec::new();
        }
        let checked = core::mem::replace(&mut self.checked, machine.last());
        let (recent, mut budget, mut pages) = (machine.recent_changes(checked), PAGE_MAX, Vec::new());
        for (watch, is_current) in &mut self.watches {
            let is_untouched = |keys: &Vec<&[u8]>| !keys.iter().any(|key| key.starts_with(&watch.prefix));
            if *is_current && recent.as_ref().is_some_and(is_untouched) {
                continue;
            }
            if !machine.knows(watch) {
                pages.push(machine.news(watch, &mut budget));
                *is_current = false;
                continue;
            }
            let version = if *is_current { watch.version.max(checked) } else { watch.version };
            let page = machine.news(&Watch { version, ..watch.clone() }, &mut budget);
            *is_current = page.entries.is_empty() && page.upto == machine.last();
            if !page.entries.is_empty() {
                pages.push(News { from: watch.version, ..page });
            }
        }
        pages
    }
}

fn weight(page: &News) -> usize {
    page.entries.iter().map(|entry| entry.weight()).sum()
}
