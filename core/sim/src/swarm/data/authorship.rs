//! Checks identities in a cluster of its own, in which one certified member alters everything that it relays or serves.
//!
//! Nobody may accept altered data, and everybody must get the original under its author's name: live, and after that author is gone. A
//! node without a certificate must get nothing, a read-only one must change nothing, and a revoked one must be cut off. In every other
//! run the author does not sign, and the newcomer has a baseline.

use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;

use super::{CONVERGENCE, Checked, NAME, Plan};
use crate::world::address;
use crate::world::identities::{GENUINE, certify, revocation};
use crate::{Network, NodeIndex, World};
use bruit_proto::config::{Authorship, Config};
use bruit_proto::crdt::entries::Value;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::crdt::replica::Kind;
use bruit_proto::engine::Engine;
use bruit_proto::error::Result;
use bruit_proto::executor::opening::{collection_id, log_id};
use bruit_proto::log::reader::{LogNews, Reader};
use bruit_proto::replication::baseline::{Baseline, Verdict};
use bruit_proto::rng::Rng;
use bruit_proto::time::Duration;
use bruit_proto::wire::certificate::Role;

const FORGER: NodeIndex = 0;
const AUTHOR: NodeIndex = 1;
const HONEST: NodeIndex = 2;
const WRITES: usize = 12;

/// Enough for several rounds of anti-entropy.
const SPREAD: Duration = Duration::from_secs(20);

pub(super) fn check(plan: &Plan) -> Checked {
    let (world, rng) = (&mut World::new(plan.seed), &mut Rng::new(plan.seed));
    let is_unsigned = rng.chance(1, 2);
    let authorship = |i| match (is_unsigned, i) {
        (false, _) => Authorship::Require,
        (true, AUTHOR) => Authorship::Off,
        (true, _) => Authorship::Sign,
    };
    let member = |i| start(world, plan, i, config(Role::Member, authorship(i)), |_| {});
    let members = (0..plan.members).map(member).collect::<Checked<Vec<_>>>()?;
    let mut uncertified = config(Role::Member, Authorship::Off);
    uncertified.identity_authority.clear();
    let intruder = start(world, plan, members.len(), uncertified, |_| {})?;
    world
        .run_until(CONVERGENCE, |world| world.all_list(&members, members.len()))
        .ok_or("the certified members do not meet")?;
    world.set_forger((!is_unsigned).then_some(FORGER));
    world.set_network(Network::lossy(0.05)).map_err(|error| error.text)?;
    for key in 0..WRITES {
        write(world, key as u8).map_err(|error| error.text)?;
        world.run_for(Duration::from_millis(rng.below(3) * 40));
    }
    members.iter().try_for_each(|&i| await_originals(world, i, if i == AUTHOR { 0 } else { WRITES }))?;

    // At first the newcomer can reach only the forger.
    world.kill(AUTHOR);
    world.set_forger(Some(FORGER));
    let (role, baseline) = (if rng.chance(1, 2) { Role::ReadOnly } else { Role::Member }, baseline(world, HONEST)?);
    let newcomer =
        start(world, plan, intruder + 1, config(role, Authorship::Require), |engine| engine.set_baseline(baseline))?;
    world.part(&[newcomer], &members[AUTHOR..]);
    world.run_for(Duration::from_secs(20));
    world.heal();
    await_originals(world, newcomer, 0)?;
    if originals(world, intruder)? != [0; 3] || world.live(intruder) > 1 {
        return Err("a node without a certificate has got data or a member list".into());
    }
    let others = [&members[HONEST..], &[newcomer]].concat();
    check_read_only(world, plan, newcomer + 1, &others).and_then(|()| check_revocation(world, &others))
}

/// A read-only member runs modified code, which ignores its role.
fn check_read_only(world: &mut World, plan: &Plan, rogue: NodeIndex, others: &[NodeIndex]) -> Checked {
    start(world, plan, rogue, config(Role::ReadOnly, Authorship::Sign), |engine| engine.trust(Vec::new()))?;
    world.run_for(SPREAD);
    write_marks(world, &[rogue]);
    world.kill(rogue);
    others
        .iter()
        .find(|&&i| has_mark(world, i, rogue))
        .map_or(Ok(()), |i| Err(format!("n{i} has accepted a write of a read-only member")))
}

fn check_revocation(world: &mut World, others: &[NodeIndex]) -> Checked {
    let name = world.name(FORGER).clone();
    let revocation = revocation(&config(Role::Member, Authorship::Off), &name);
    world.call(HONEST, |engine, now, out| engine.revoke(now, revocation, out)).map_err(|error| error.text)?;
    world.run_for(SPREAD);
    write_marks(world, &[HONEST, FORGER]);
    let is_in_touch = |&&i: &&NodeIndex| {
        world.view(i).find(&name).is_some() || has_mark(world, i, FORGER) || has_mark(world, FORGER, i)
    };
    others
        .iter()
        .find(is_in_touch)
        .map_or(Ok(()), |i| Err(format!("n{i} still lists a revoked member, or shares writes with it")))
}

fn write_marks(world: &mut World, writers: &[NodeIndex]) {
    for &i in writers {
        world.use_replica(i, map_id(), |replica, now| replica.put(now, &[b'x', i as u8], b"", None));
    }
    world.run_for(SPREAD);
}

fn has_mark(world: &World, i: NodeIndex, writer: NodeIndex) -> bool {
    world.replica(i, map_id()).is_some_and(|map| map.entries().get(&[b'x', writer as u8]).is_some())
}

fn baseline(world: &mut World, i: NodeIndex) -> Checked<Baseline> {
    let (config, map) = (config(Role::Member, Authorship::Sign), map_id());
    let notary = world.call(i, |engine, _, _| engine.notary());
    let mut audit = notary.and_then(|notary| notary.audit(&config.cluster, &config.authorities())).ok_or("no audit")?;
    let events = world.audited_events(i, log_id(NAME)).map_err(|error| error.text)?.events;
    let replica = world.replica(i, map).ok_or("the map is closed")?;
    let pages = core::iter::successors(Some(replica.audited_values(None)), |(_, after)| {
        Some(replica.audited_values(Some(after.as_ref()?)))
    });
    let items = pages
        .flat_map(|(values, _)| values)
        .map(|item| (map, item))
        .chain(events.into_iter().map(|(_, item)| (log_id(NAME), item)));
    let digests = items.filter_map(|(id, item)| match audit.judge(id, &item) {
        Verdict::Unsigned(digest) => Some(digest),
        _ => None,
    });
    Ok(Baseline::new(digests.collect()))
}

fn map_id() -> CollectionId {
    collection_id(Kind::Map, NAME, Duration::ZERO)
}

fn config(role: Role, authorship: Authorship) -> Config {
    let mut config = Config::new();
    certify(&mut config, role, authorship);
    config
}

fn start(
    world: &mut World,
    plan: &Plan,
    i: NodeIndex,
    mut config: Config,
    prepare: impl FnOnce(&mut Engine),
) -> Checked<NodeIndex> {
    (config.seeds, config.sync_interval) = ([address(FORGER).to_string()].into(), Duration::from_secs(5));
    world.add(&format!("n{i}"), config);
    world.call(i, |engine, _, _| {
        engine.offer_replica_lists();
        prepare(engine);
    });
    let map = world.open_named_collection(i, (Kind::Map, Duration::ZERO, NAME), plan.tuning(), |_| {});
    let log = world.open_log(i, (NAME, &Config::new(), Default::default()), plan.tuning(), |_, _| {});
    map.and(log).map(|_| i).map_err(|error| error.text)
}

fn write(world: &mut World, key: u8) -> Result<()> {
    let map = map_id();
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
    let map = world.replica(i, map_id()).ok_or("the map is closed")?;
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
