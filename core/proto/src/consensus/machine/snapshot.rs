//! Snapshots of the state machine, for voters that are new or too far behind.

use alloc::vec::Vec;
use core::cmp::Reverse;

use super::{Client, GONE_MAX, Item, Machine, SESSIONS_MAX};
use crate::id::NodeName;
use crate::sorted::SortedMap;
use crate::time::Duration;
use crate::wire::agreement::{Answer, Bytes, KEY_MAX, WRITE_MAX};
use crate::wire::cursor::{Malformed, Read, Reader, Writer};

/// The format version. A voter rejects any other.
const FORMAT: u8 = 1;

impl Machine {
    pub fn write(&self) -> Vec<u8> {
        let mut buf = Vec::new();
        let w = &mut Writer(&mut buf);
        w.byte(FORMAT);
        w.byte(self.is_resting.into());
        let lease = self.lease.as_millis() as u64;
        [self.last, lease, self.ended, self.horizon, self.clients.len() as u64].iter().for_each(|&n| w.varint(n));
        for (&run, client) in &self.clients {
            w.run(run);
            w.text(&client.name);
            [client.ticket, client.settled, client.answers.len() as u64].iter().for_each(|&n| w.varint(n));
            for (&number, answer) in &client.answers {
                w.varint(number);
                answer.write(w);
            }
        }
        w.varint(self.keys.len() as u64);
        for (key, item) in &self.keys {
            w.bytes(key);
            w.varint(item.version);
            w.byte(u8::from(item.value.is_some()) | u8::from(item.is_old) << 1);
            if let Some((name, value)) = &item.value {
                w.text(name);
                w.bytes(value);
            }
            [item.permits.into(), item.holders.len() as u64].iter().for_each(|&n| w.varint(n));
            for (&(run, number), &fence) in &item.holders {
                w.run(run);
                w.varint(number);
                w.varint(fence);
            }
            w.varint(item.queue.len() as u64);
            for (&(Reverse(priority), since), &(run, number)) in &item.queue {
                w.varint(priority.into());
                w.varint(since);
                w.run(run);
                w.varint(number);
            }
        }
        buf
    }

    /// Accepts only the exact bytes that [`Machine::write`] would produce, because a voter with partial state is worse
    /// than none.
    pub fn read(bytes: &[u8]) -> Read<Machine> {
        let r = &mut Reader::new(bytes);
        if r.byte()? != FORMAT {
            return Err(Malformed);
        }
        let mut machine = Machine { is_resting: r.byte()? != 0, last: r.counter()?, ..Machine::default() };
        machine.lease = Duration::from_millis(r.short()?.into());
        (machine.ended, machine.horizon) = (r.counter()?, r.counter()?);
        let sessions = r.varint()?;
        if sessions > SESSIONS_MAX as u64 {
            return Err(Malformed);
        }
        for _ in 0..sessions {
            let (run, name) = (r.run()?, NodeName::new(r.text()?).map_err(|_| Malformed)?);
            let (ticket, settled, count) = (r.counter()?, r.counter()?, r.varint()?);
            let mut answers = SortedMap::new();
            for _ in 0..count {
                answers.insert(r.counter()?, Answer::read(r)?);
            }
            machine.clients.insert(run, Client { ticket, name, settled, answers, claims: SortedMap::new() });
        }
        for _ in 0..r.varint()? {
            let key: Bytes = r.bytes()?.into();
            let (version, flags) = (r.counter()?, r.byte()?);
            let mut item = Item { version, is_old: flags & 2 != 0, ..Item::default() };
            if flags & 1 != 0 {
                item.value = Some((NodeName::new(r.text()?).map_err(|_| Malformed)?, r.bytes()?.into()));
            }
            item.permits = r.short()?;
            for _ in 0..r.varint()? {
                let claim = (r.run()?, r.counter()?);
                item.holders.insert(claim, r.counter()?);
            }
            for _ in 0..r.varint()? {
                let place = (Reverse(r.short()?), r.counter()?);
                item.queue.insert(place, (r.run()?, r.counter()?));
            }
            machine.take(key, item)?;
        }
        if machine.gone.len() <= GONE_MAX && machine.write() == bytes { Ok(machine) } else { Err(Malformed) }
    }

    fn take(&mut self, key: Bytes, item: Item) -> Read<()> {
        let value = item.value.as_ref().map_or(0, |(_, value)| value.len());
        let is_sound = key.len() <= KEY_MAX && value <= WRITE_MAX && (1..=self.last).contains(&item.version);
        if !is_sound || self.changes.insert(item.version, key.clone()).is_some() {
            return Err(Malformed);
        }
        for &(run, number) in item.holders.keys().chain(item.queue.values()) {
            let client = self.clients.get_mut(&run).ok_or(Malformed)?;
            if client.claims.insert(number, key.clone()).is_some() {
                return Err(Malformed);
            }
        }
        if item.is_gone() {
            self.gone.insert(item.version);
        }
        self.weight += item.weight(&key);
        if self.keys.insert(key, item).is_some() { Err(Malformed) } else { Ok(()) }
    }
}
