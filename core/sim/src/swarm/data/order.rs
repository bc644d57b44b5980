//! Checks that an event has one position in total order, at every member and for ever.

use alloc::format;
use alloc::vec::Vec;

use super::faults::remove_voter_store;
use super::{Checked, LOG, Trial};
use crate::NodeIndex;
use bruit_proto::replication::version_vector::Dot;
use bruit_proto::sorted::SortedMap;
use bruit_proto::time::Duration;

/// The position of each event, both ways.
#[derive(Default)]
pub(super) struct Order {
    events: SortedMap<u64, Dot>,
    positions: SortedMap<Dot, u64>,
}

impl Trial<'_> {
    pub(super) fn check_order(&mut self, i: NodeIndex, dot: Dot, position: u64) -> Checked {
        let other = *self.order.events.entry(position).or_insert(dot);
        let earlier = *self.order.positions.entry(dot).or_insert(position);
        if (other, earlier) != (dot, position) {
            return Err(format!("n{i} reads {dot:?} at {position}; others read it at {earlier}, and {other:?} there"));
        }
        self.count("event in total order");
        Ok(())
    }

    /// All machines lose power just as the sequencer's own reader has got an event, and the voters lose their state. The others go on
    /// without the sequencer's copy, and one of them has an older event that nobody has seen.
    pub(super) fn check_forgetful_voters(&mut self) -> Checked {
        let all = self.running();
        let Some(sequencer) = self.order_marker(0)? else { return Ok(()) };
        let loner = (sequencer + 1) % 3;
        self.world.part(&[loner], &all.iter().copied().filter(|&i| i != loner).collect::<Vec<_>>());
        self.append_marker(loner);
        self.observe(loner)?;
        self.pass(Duration::from_millis(10))?;
        let Some(sequencer) = self.order_marker(sequencer)? else { return Ok(()) };
        self.read_all(sequencer)?;
        all.iter().for_each(|&i| self.cut_power(i));
        self.machines.iter().filter_map(|machine| machine.disk.as_ref()).for_each(remove_voter_store);
        self.claims = super::Claims::new(false);
        self.pass(Duration::from_secs(5))?;
        self.world.heal();
        all.iter().for_each(|&i| self.restart(i));
        self.open_all(loner)?;
        self.pass(Duration::from_secs(5))?;
        all.iter().filter(|&&i| i != sequencer).try_for_each(|&i| self.open_all(i))?;
        self.pass(Duration::from_secs(10))?;
        self.open_all(sequencer)?;
        self.count("voters forgot the order");
        self.converge()
    }

    /// Appends an event, and stops the time when it has a position. Returns the member that has assigned it.
    fn order_marker(&mut self, writer: NodeIndex) -> Checked<Option<NodeIndex>> {
        let position =
            |trial: &Trial<'_>, i| trial.world.event_log(i, trial.ids[LOG]).map_or(0, |log| log.ordered_until());
        let before = self.running().into_iter().map(|i| position(self, i)).max().unwrap_or(0);
        let end = self.world.now().mono + Duration::from_secs(30);
        self.append_marker(writer);
        self.observe(writer)?;
        while let Some(step) = self.world.step(end) {
            let Some(i) = step.node else { continue };
            self.observe(i)?;
            if position(self, i) > before {
                return Ok(Some(i));
            }
        }
        // A damaged disk can fail at any write.
        if self.has_damage() { Ok(None) } else { Err(format!("an event of n{writer} gets no position")) }
    }
}
