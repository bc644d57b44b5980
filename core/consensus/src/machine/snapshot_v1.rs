//! Format 1 of snapshots, which voters of protocol 2 exchange. It is never stored.

use alloc::vec::Vec;
use core::cmp::Reverse;

use super::keyspace::Item;
use super::{Client, Machine};
use bruit_base::id::NodeName;
use bruit_base::sorted::{CowMap, SortedMap};
use bruit_base::time::Duration;
use bruit_base::wire::agreement::{Answer, Bytes};
use bruit_base::wire::cursor::{Malformed, Read, Reader, Writer};

pub const FORMAT: u8 = 1;

pub fn write(machine: &Machine) -> Vec<u8> {
    let mut buf = Vec::new();
    let w = &mut Writer(&mut buf);
    w.byte(FORMAT);
    w.byte(machine.is_resting.into());
    let lease = machine.lease.as_millis() as u64;
    [machine.last, lease, machine.ended, machine.keys.horizon, machine.clients.len() as u64]
        .iter()
        .for_each(|&n| w.varint(n));
    for (&run, client) in &machine.clients {
        w.run(run);
        w.text(&client.name);
        [client.ticket, client.settled, client.answers.len() as u64].iter().for_each(|&n| w.varint(n));
        for (&number, answer) in &client.answers {
            w.varint(number);
            answer.write(w);
        }
    }
    w.varint(machine.keys.iter_from(&[]).count() as u64);
    for (key, item) in machine.keys.iter_from(&[]) {
        w.bytes(key);
        w.varint(item.version);
        w.byte(u8::from(item.value.is_some()) | u8::from(item.is_old) << 1);
        if let Some((name, value)) = &item.value {
            w.text(name);
            w.bytes(value);
        }
        [item.permits.into(), item.holders().count() as u64].iter().for_each(|&n| w.varint(n));
        for ((run, number), fence) in item.holders() {
            w.run(run);
            w.varint(number);
            w.varint(fence);
        }
        w.varint(item.queue().count() as u64);
        for ((Reverse(priority), since), (run, number)) in item.queue() {
            w.varint(priority.into());
            w.varint(since);
            w.run(run);
            w.varint(number);
        }
    }
    buf
}

/// Reads what follows the format byte. Accepts only the exact bytes that [`write()`] would produce.
pub fn read(bytes: &[u8]) -> Read<Machine> {
    let r = &mut Reader::new(bytes);
    let mut machine = Machine { is_resting: r.byte()? != 0, last: r.counter()?, ..Machine::default() };
    machine.lease = Duration::from_millis(r.short()?.into());
    (machine.ended, machine.keys.horizon) = (r.counter()?, r.counter()?);
    for _ in 0..r.varint()? {
        let (run, name) = (r.run()?, NodeName::new(r.text()?).map_err(|_| Malformed)?.into());
        let (ticket, settled, count) = (r.counter()?, r.counter()?, r.varint()?);
        let mut answers = SortedMap::new();
        for _ in 0..count {
            answers.insert(r.counter()?, Answer::read(r)?);
        }
        machine.load_session(
            run,
            Client { ticket, name, lease: machine.lease, settled, answers, claims: CowMap::default() },
        )?;
    }
    for _ in 0..r.varint()? {
        let key: Bytes = r.bytes()?.into();
        let (version, flags) = (r.counter()?, r.byte()?);
        let mut item = Item { version, is_old: flags & 2 != 0, ..Item::default() };
        if flags & 1 != 0 {
            item.value = Some((NodeName::new(r.text()?).map_err(|_| Malformed)?.into(), r.bytes()?.into()));
        }
        item.permits = r.short()?;
        for _ in 0..r.varint()? {
            let claim = (r.run()?, r.counter()?);
            item.claims_mut().holders.insert(claim, r.counter()?);
        }
        for _ in 0..r.varint()? {
            let place = (Reverse(r.short()?), r.counter()?);
            item.claims_mut().queue.insert(place, (r.run()?, r.counter()?));
        }
        machine.load_key(&key, item)?;
    }
    if write(&machine)[1..] == *bytes { Ok(machine) } else { Err(Malformed) }
}
