//! Rebuilds a log's state from its store.

use alloc::collections::VecDeque;
use alloc::format;
use alloc::vec::Vec;

use super::{Counts, Log, Own, Refused, Settings};
use crate::REPLICA_SET;
use crate::batch::Unfinished;
use crate::client::serving::Serving;
use crate::compaction::LastOnes;
use crate::consumer_groups::Groups;
use crate::fetch::Fetches;
use crate::index::Index;
use crate::loss_detection::{self, Census, Clocks, Uncounted};
use crate::mutants::{Mutant, Rules};
use crate::positions::Positions;
use crate::record::{stamp_of, write_skipped};
use crate::recovery::{self, CHECKPOINT, Mark, Rollback};
use crate::scrub::Scrub;
use crate::store::{Store, Stored};
use crate::total_order::Progress;
use bruit_base::rng::Rng;
use bruit_base::sorted::SortedMap;
use bruit_base::time::Wall;
use bruit_base::wire::cursor::Writer;
use bruit_data::replication::anti_entropy::AntiEntropy;
use bruit_data::replication::peers::Peers;

impl Log {
    /// Opens a store and rolls back uncommitted records. If the rollback fails, the log is read-only
    /// ([`Log::failure`]).
    ///
    /// `at` is random. It is the first position of an empty store, and seeds the position jump in any other. This
    /// detects a reader's position that comes from another store, or from one that was restored from a backup.
    pub fn open(settings: Settings, store: &dyn Store, at: u64, seed: u64) -> Stored<Log> {
        Log::open_under(Rules::default(), settings, store, at, seed)
    }

    /// Like `open`, for mutation tests.
    pub fn open_under(rules: Rules, settings: Settings, store: &dyn Store, at: u64, seed: u64) -> Stored<Log> {
        let mut index = Index::load(store)?;
        let checkpoint: Mark = recovery::load(store, CHECKPOINT).unwrap_or_default();
        let rollback = Rollback::find(store, checkpoint.position.max(index.end().unwrap_or(0)), rules)?;
        let end = store.range().end;
        let until = rollback.first().unwrap_or(end);
        let mut saved = Positions::load(store, &checkpoint, until)?;
        let is_all_cut = index.end().is_none() && !index.floor().is_empty() && checkpoint.lacking(index.floor()) == 0;
        saved.iter_mut().filter(|_| is_all_cut && store.range().is_empty()).for_each(|saved| saved.cut_all(end));
        // Corruption of the stored values can erase the floor or restore an older one, yet leave the checkpoint intact.
        let lacks_floor =
            saved.as_ref().is_none_or(|saved| !saved.is_compacted && saved.start() >= store.range().start)
                && loss_detection::lacks_head(store, index.floor(), until)?;
        // A cut can persist even though its checkpoint failed.
        let first_kept = if index.floor().is_empty() { 0 } else { index.first().unwrap_or(store.range().start) };
        let lacks_recent = match &saved {
            Some(saved) if checkpoint.position > 0 => {
                loss_detection::lacks_recent(store, saved, checkpoint.position.max(first_kept)..until)?
            }
            _ => false,
        };
        let known =
            index.complete(store, until, &checkpoint, saved.as_ref(), lacks_floor || lacks_recent, &settings)?;
        let mut positions = saved.map_or_else(|| Positions::rebuild(store, &index), Ok)?;
        positions.follow(&index);
        let census =
            recovery::load::<(Mark, Census)>(store, CHECKPOINT).map_or(Census::absent(end), |(_, census)| census);
        // A lost tail is fetched again, and `positions` accounts for it.
        let is_short = census.shortfall(store, &index, checkpoint.position)?
            > positions.count_beside_lost_tails(end..checkpoint.position);
        let mut failure = None;
        // A note turns the lost tail into a hole, so that all events return to their old positions. Without other
        // replicas none returns, and a sequencer can replace only an announcement that is lost with the tail.
        if end < checkpoint.position
            && !positions.has_lost_until(&checkpoint)
            && (!settings.is_ordered || has_had_peers(&settings, store)?)
            && store.can_refill()
            && !rules.lack(Mutant::MovesTailAfterHole)
            && recovery::may_need_tail(store, &index, &checkpoint, &known, is_short || !positions.is_compacted)?
        {
            let mut note = Vec::new();
            write_skipped(&mut Writer(&mut note), 0);
            match store.append(positions.jump(checkpoint.position, at), &[&note]) {
                Ok(()) => return Log::open_under(rules, settings, store, at, seed),
                Err(error) => failure = Some(format!("cannot prepare the repair of lost records: {error}")),
            }
        }
        let shows_lost_head = !settings.keep.removes_single() && positions.start() < store.range().start;
        let lacks_head =
            checkpoint.position == 0 && !shows_lost_head && loss_detection::lacks_head(store, index.floor(), until)?;
        let has_lost = (is_short || lacks_recent || lacks_head || lacks_floor && !shows_lost_head)
            && !rules.lack(Mutant::TakesNoCensus);
        let loss = if has_lost { Some(Mark::new(positions.end(), &known)) } else { census.loss };
        positions.is_changed |= has_lost;
        let mut peers = Peers::new(settings.id, settings.writer, settings.patience);
        let mut lost_at_end = 0;
        if end < checkpoint.position {
            let committed = index.with_stale(&checkpoint);
            if positions.lose_tail(end, &committed, &known) && !rules.lack(Mutant::AwaitsNoTail) {
                lost_at_end = committed.lacking(&known);
                peers.catch_up.expect_lost(committed.dots().filter(|&dot| !known.covers(dot)));
            }
        }
        positions.recount(&known);
        let failure = failure
            .or_else(|| rollback.run(store).err().map(|error| format!("cannot discard an unfinished batch: {error}")));
        let failure = failure
            .or_else(|| index.erase_stale(store).err().map(|error| format!("cannot discard a stale index: {error}")));
        if settings.keep.removes_single() {
            positions.compact();
        }
        let last_ones = LastOnes::load(store, (&settings, rules), positions.is_compacted, &mut index, until)?;
        let mut order = Progress::load(store, &mut index, checkpoint.position, until, settings.is_ordered)?;
        order.check_against(&known);
        let stamp = stamp_of(index.unsaved_times().map_or(0, |times| times.newest.saturating_add(1)));
        let own = Own { stamp: stamp.max(last_ones.clock.saturating_add(1)), ..Own::default() };
        let mut log = Log {
            rng: Rng::new(seed),
            peers,
            taken: known.clone(),
            stored: known,
            queue: VecDeque::new(),
            spare: None,
            queued_bytes: 0,
            unfinished: Unfinished::default(),
            next: positions.jump(end, at),
            positions,
            loss,
            caught_up_at: 0,
            is_caught_up: false,
            joined_at: (end > 0).then_some(census.joined_at),
            checkpoint: checkpoint.position,
            are_positions_unsaved: false,
            is_order_unsaved: false,
            order,
            order_stall: None,
            groups: if rules.lack(Mutant::ForgetsGroups) { Groups::default() } else { Groups::load(store)? },
            wall: Wall(0),
            first_live: u64::MAX,
            refused: Refused::default(),
            unremoved: Vec::new(),
            looked_at: 0,
            index,
            last_ones,
            own,
            outgoing: VecDeque::new(),
            outgoing_bytes: 0,
            is_outgoing_closed: false,
            waiting: SortedMap::new(),
            waiting_bytes: 0,
            repair: AntiEntropy::new(settings.id, settings.patience, settings.compare_every),
            fetches: Fetches::new(settings.writer),
            scrub: Scrub::new(settings.writer, store),
            counts: Counts { rolled_back: rollback.records(), lost_at_end, gaps: has_lost.into(), ..Counts::default() },
            failure,
            is_stuck: false,
            is_observed: false,
            access: None,
            holds_all: false,
            is_limited: false,
            client: None,
            serving: Serving::load(store)?,
            rules,
            settings,
        };
        log.restore_after_opening(store, has_lost || end < checkpoint.position)?;
        Ok(log)
    }

    /// Restores the saved timestamps, so that no writer's clock decides when the last events expire. Call it after
    /// opening.
    pub fn restore_times(&mut self, now: Wall, store: &dyn Store) {
        let saved = recovery::load::<(Mark, Census, Uncounted, Clocks)>(store, CHECKPOINT);
        let (times, stamp) = saved.map(|(.., clocks)| clocks).unwrap_or_default();
        self.index.correct_times(times, self.checkpoint, now);
        (self.wall, self.own.stamp) = (now, self.own.stamp.max(stamp.saturating_add(1)));
    }
}

fn has_had_peers(settings: &Settings, store: &dyn Store) -> Stored<bool> {
    let mut peers = Peers::new(settings.id, settings.writer, settings.patience);
    peers.resume(&store.get(REPLICA_SET)?.unwrap_or_default(), true, &settings.name);
    Ok(peers.acks.replicas.has_met_others())
}
