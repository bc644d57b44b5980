//! Checks identities in a cluster of its own, in which one certified member alters everything that it relays or serves.
//!
//! Nobody may accept altered data, and everybody must get the original under its author's name: live, and after that author is gone. A
//! node without a certificate must get nothing.

use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;

use super::{CONVERGENCE, Checked, NAME, Plan};
use crate::world::address;
use crate::world::identities::{GENUINE, certify};
use crate::{Network, NodeIndex, World};
use bruit_proto::config::{Authorship, Config};
use bruit_proto::crdt::entries::Value;
use bruit_proto::crdt::replica::Kind;
use bruit_proto::error::Result;
use bruit_proto::executor::opening::{collection_id, log_id};
use bruit_proto::log::reader::{LogNews, Reader};
use bruit_proto::rng::Rng;
use bruit_proto::time::Duration;
use bruit_proto::wire::certificate::Role;

const FORGER: NodeIndex = 0;
const AUTHOR: NodeIndex = 1;
const WRITES: usize = 12;

pub(super) fn check(plan: &Plan) -> Checked {
    let (world, rng) = (&mut World::new(plan.seed), &mut Rng::new(plan.seed));
    let members = (0..plan.members).map(|i| start(world, plan, i, Some(Role::Member))).collect::<Checked<Vec<_>>>()?;
    let intruder = start(world, plan, members.len(), None)?;
    world
        .run_until(CONVERGENCE, |world| world.all_list(&members, members.len()))
        .ok_or("the certified members do not meet")?;
    world.set_forger(Some(FORGER));
    world.set_network(Network::lossy(0.05)).map_err(|error| error.text)?;
    for key in 0..WRITES {
        write(world, key as u8).map_err(|error| error.text)?;
        world.run_for(Duration::from_millis(rng.below(3) * 40));
    }
    members.iter().try_for_each(|&i| await_originals(world, i, if i == AUTHOR { 0 } else { WRITES }))?;

    // At first the newcomer can reach only the forger.
    world.kill(AUTHOR);
    let newcomer =
        start(world, plan, intruder + 1, Some(if rng.chance(1, 2) { Role::ReadOnly } else { Role::Member }))?;
    world.part(&[newcomer], &members[AUTHOR..]);
    world.run_for(Duration::from_secs(20));
    world.heal();
    await_originals(world, newcomer, 0)?;
    if originals(world, intruder)? != [0; 3] || world.live(intruder) > 1 {
        return Err("a node without a certificate has got data or a member list".into());
    }
    Ok(())
}

fn start(world: &mut World, plan: &Plan, i: NodeIndex, role: Option<Role>) -> Checked<NodeIndex> {
    let mut config = Config::new();
    certify(&mut config, role.unwrap_or(Role::Member), Authorship::Require);
    if role.is_none() {
        (config.identity_authority, config.authorship) = (Default::default(), Authorship::Off);
    }
    (config.seeds, config.sync_interval) = ([address(FORGER).to_string()].into(), Duration::from_secs(5));
    world.add(&format!("n{i}"), config);
    world.call(i, |engine, _, _| engine.offer_replica_lists());
    let map = world.open_named_collection(i, (Kind::Map, Duration::ZERO, NAME), plan.tuning(), |_| {});
    let log = world.open_log(i, (NAME, &Config::new(), Default::default()), plan.tuning(), |_, _| {});
    map.and(log).map(|_| i).map_err(|error| error.text)
}

fn write(world: &mut World, key: u8) -> Result<()> {
    let map = collection_id(Kind::Map, NAME, Duration::ZERO);
    world.use_replica(AUTHOR, map, |replica, now| replica.put(now, &[key], GENUINE, None)).transpose()?;
    world.append(AUTHOR, log_id(NAME), &[&[("", GENUINE)]]).remove(0)?;
    world.broadcast(AUTHOR, "", GENUINE).map(drop)
}

fn await_originals(world: &mut World, i: NodeIndex, broadcasts: usize) -> Checked {
    let end = world.now().mono + CONVERGENCE;
    loop {
        match originals(world, i)? {
            [WRITES, WRITES, count] if count >= broadcasts => return Ok(()),
            counts if world.now().mono >= end => {
                return Err(format!("beside a forger, n{i} has only {counts:?} values, events and broadcasts"));
            }
            _ => world.run_for(Duration::from_millis(500)),
        }
    }
}

/// The numbers of values, events and broadcasts at a member, if all are authentic.
fn originals(world: &mut World, i: NodeIndex) -> Checked<[usize; 3]> {
    let author = world.name(AUTHOR).clone();
    let map = world.replica(i, collection_id(Kind::Map, NAME, Duration::ZERO)).ok_or("the map is closed")?;
    let values = Vec::from_iter(map.list(world.now().mono, &[]).map(|item| {
        matches!(&item.value, Value::Bytes(value) if **value == *GENUINE) && map.name(item.dot) == Some(&author)
    }));
    let mut reader = Reader::new(world.event_log(i, log_id(NAME)).ok_or("the log is closed")?, "", None, false);
    world.fill(i, log_id(NAME), &mut reader).map_err(|error| error.text)?;
    let events = Vec::from_iter(core::iter::from_fn(|| reader.pop()).filter_map(|(news, _)| match news {
        LogNews::Event(event) => Some(*event.data == *GENUINE),
        _ => None,
    }));
    let broadcasts =
        Vec::from_iter(world.messages(i).iter().map(|(_, got)| got.body.data() == GENUINE && got.from == author));
    let all = [("value", values), ("event", events), ("broadcast", broadcasts)];
    match all.iter().find(|(_, are_authentic)| are_authentic.contains(&false)) {
        Some((kind, _)) => Err(format!("n{i} has accepted a forged {kind}")),
        None => Ok(all.map(|(_, are_authentic)| are_authentic.len())),
    }
}
