//! Acknowledgements and graceful exits in simulated clusters. A node's stored replica set survives its restarts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;
use std::time::Duration;

use bruit_proto::config::Config;
use bruit_proto::crdt::messages::CollectionId;
use bruit_proto::crdt::replica::{Kind, Replica};
use bruit_proto::executor::opening::{Tuning, collection_id};
use bruit_proto::id::NodeName;
use bruit_proto::replication::ack_messages::StoreKey;
use bruit_proto::replication::acks::Goal;
use bruit_proto::replication::enrollment::{Mutant, Rules};
use bruit_proto::replication::hand_over::Verdict;
use bruit_proto::replication::peers::{Copies, Demand};
use bruit_proto::replication::version_vector::{Dot, VersionVector};
use bruit_proto::rng::Rng;
use bruit_sim::disk::Disk;
use bruit_sim::world::address;
use bruit_sim::{Late, Network, NodeIndex, World};

const NAME: &str = "map";
static MAP: LazyLock<CollectionId> = LazyLock::new(|| collection_id(Kind::Map, NAME, Duration::ZERO));
const SECOND: Duration = Duration::from_secs(1);
const FORGET_DEAD: Duration = Duration::from_secs(200);

/// Long enough for joins to fail, and for deaths to be detected.
const A_WHILE: Duration = Duration::from_secs(30);

struct Cluster {
    world: World,
    mutant: Option<Mutant>,
    /// What the earlier runs of each node knew.
    knew: BTreeMap<NodeIndex, VersionVector>,
    size: usize,
}

impl Cluster {
    fn new(seed: u64, mutant: Option<Mutant>) -> Cluster {
        let mut world = World::new(seed);
        world.keep_events = false;
        Cluster { world, mutant, knew: BTreeMap::new(), size: 0 }
    }

    /// Nodes that have the map open. The first has no seeds, and is the seed of the others.
    fn of(replicas: usize) -> Cluster {
        let mut cluster = Cluster::new(1, None);
        cluster.replica(&[]);
        (1..replicas).for_each(|_| _ = cluster.replica(&[0]));
        cluster.world.run_for(SECOND * 5);
        cluster
    }

    fn member(&mut self, seeds: &[NodeIndex]) -> NodeIndex {
        let mut config = Config::new();
        config.seeds = seeds.iter().map(|&seed| address(seed).to_string()).collect();
        config.forget_dead = FORGET_DEAD;
        let i = self.world.add(&format!("n{}", self.size), config);
        self.size += 1;
        self.world.call(i, |engine, _, _| engine.offer_replica_lists());
        i
    }

    fn replica(&mut self, seeds: &[NodeIndex]) -> NodeIndex {
        let i = self.member(seeds);
        self.open(i, Vec::new());
        i
    }

    fn open(&mut self, i: NodeIndex, stored: Vec<u8>) {
        let load = |replica: &mut Replica| {
            replica.acks_mut().replicas.rules = Rules::without(self.mutant);
            replica.set_attachment(stored);
            assert!(replica.resume_replica_set());
        };
        self.world.open_collection_with(i, *MAP, Kind::Map, load).unwrap();
    }

    /// Opens the map as an application does, with or without a `data_dir`.
    fn open_on(&mut self, i: NodeIndex, disk: Option<&Disk>, mutant: Option<Mutant>) {
        disk.into_iter().for_each(|disk| self.world.attach_disk(i, disk));
        let tuning = Tuning { enrollment_rules: Rules::without(mutant), ..Tuning::default() };
        self.world.open_named_collection(i, (Kind::Map, Duration::ZERO, NAME), tuning, |_| {}).unwrap();
    }

    fn map(&self, i: NodeIndex) -> &Replica {
        self.world.replica(i, *MAP).expect("it is open")
    }

    /// Returns the stored replica set.
    fn restart_without_opening(&mut self, i: NodeIndex) -> Vec<u8> {
        let (stored, known) = (self.map(i).attachment().to_vec(), self.map(i).known().common().clone());
        self.knew.entry(i).or_default().join(&known);
        self.world.kill(i);
        self.world.restart(i, None);
        self.world.call(i, |engine, _, _| engine.offer_replica_lists());
        stored
    }

    fn restart(&mut self, i: NodeIndex) {
        let stored = self.restart_without_opening(i);
        self.open(i, stored);
    }

    fn put(&mut self, i: NodeIndex) -> Dot {
        let put = |map: &mut Replica, now| Dot { writer: map.writer(), seq: map.put(now, b"k", b"v", None).unwrap() };
        self.world.use_replica(i, *MAP, put).unwrap()
    }

    /// Whether the wait ends within that time. The simulation stops at the moment when it does.
    fn wait(&mut self, i: NodeIndex, dot: Dot, copies: impl Into<Demand>, time: Duration) -> bool {
        let Some(id) = self.world.begin_wait(i, *MAP, dot.seq, copies).unwrap() else { return true };
        let is_confirmed = self.world.run_until(time, |world| world.take_confirmed(i).contains(&id)).is_some();
        self.world.stop_waiting(i, *MAP, id);
        is_confirmed
    }

    fn confirms(&mut self, i: NodeIndex, copies: Copies) -> bool {
        let dot = self.put(i);
        self.wait(i, dot, copies, A_WHILE)
    }

    /// `dot` has the opening and the number of a write, whose member has not restarted since.
    fn has_had(&self, i: NodeIndex, dot: Dot) -> bool {
        let mut maps = (0..self.world.len()).filter_map(|any| self.world.replica(any, *MAP));
        let dot = maps.find(|map| map.writer() == dot.writer).map_or(dot, |map| map.tenure().dot(dot.seq));
        let has = self.world.replica(i, *MAP).is_some_and(|map| map.known().common().covers(dot));
        has || self.knew.get(&i).is_some_and(|knew| knew.covers(dot))
    }

    fn begin_leave(&mut self, i: NodeIndex) {
        self.begin_leave_within(i, SECOND * 5);
    }

    fn begin_leave_within(&mut self, i: NodeIndex, timeout: Duration) {
        self.world.leave_with_data(i, timeout).unwrap();
    }

    fn leave(&mut self, i: NodeIndex) -> Verdict {
        self.begin_leave(i);
        self.world.run_for(SECOND * 6);
        self.world.kill(i);
        self.map(i).acks().verdict().expect("the time is over")
    }

    fn missing(&self, i: NodeIndex) -> Vec<&str> {
        self.map(i).acks().replicas.missing().iter().map(|name| name.as_str()).collect()
    }
}

// --- the invariant ---

/// One random history of partitions, restarts, late joiners and departures. Returns the first write that was confirmed for a
/// majority without being on one.
///
/// The true set has every member that has opened the map and not left. Members that join during a partition are unknown to the
/// other side, so they count only for the writes that they have. After `forget_dead` the larger side is the whole set.
fn false_majority(seed: u64, mutant: Option<Mutant>) -> Option<String> {
    let (mut cluster, mut rng) = (Cluster::new(seed, mutant), Rng::new(seed));
    let mut set = BTreeSet::from([cluster.replica(&[])]);
    set.extend((0..2 + rng.index(3)).map(|_| cluster.replica(&[0])));
    let pick = |rng: &mut Rng, of: &[NodeIndex]| of[rng.index(of.len())];
    for episode in 0..3 {
        cluster.world.run_for(A_WHILE * 3);
        let all: Vec<NodeIndex> = set.iter().copied().collect();
        let writer = pick(&mut rng, &all);
        if !cluster.confirms(writer, Copies::All) {
            let why = cluster.map(writer).acks().shortfall(Goal::new(
                0,
                cluster.map(writer).last_write(),
                Copies::All.into(),
            ));
            assert!(mutant.is_some(), "seed {seed}, episode {episode}: n{writer} stalls in a healthy cluster: {why}");
            return None;
        }
        let mut sides = [Vec::new(), Vec::new()];
        all.iter().for_each(|&i| sides[rng.index(2)].push(i));
        cluster.world.part(&sides[0], &sides[1]);
        let is_long = rng.chance(1, 3);
        if is_long {
            cluster.world.run_for(FORGET_DEAD + A_WHILE * 2);
        }
        let mut joiners = Vec::new();
        for _ in 0..6 {
            let at = rng.index(2);
            let writer = if sides[at].is_empty() || rng.chance(1, 4) {
                let seeds = [pick(&mut rng, &all), pick(&mut rng, &all)];
                let joiner = cluster.replica(&seeds);
                cluster.world.part(&[joiner], &sides[1 - at]);
                sides[at].push(joiner);
                joiners.push(joiner);
                joiner
            } else {
                let old = pick(&mut rng, &sides[at]);
                if rng.chance(1, 3) {
                    cluster.restart(old);
                }
                old
            };
            let dot = cluster.put(writer);
            if cluster.wait(writer, dot, Copies::Majority, SECOND * 8) {
                let holders = (0..cluster.size).filter(|&i| cluster.has_had(i, dot)).count();
                let cut_off = set.iter().filter(|i| !sides[at].contains(i)).count();
                let has_expired = |i: &NodeIndex| is_long && sides[at].len() > cut_off && !sides[at].contains(i);
                let lacking = set.iter().filter(|&i| !has_expired(i) && !cluster.has_had(*i, dot)).count();
                if holders <= lacking {
                    return Some(format!(
                        "episode {episode}: n{writer} confirmed with {holders} copies, {lacking} lack it"
                    ));
                }
            }
        }
        cluster.world.heal();
        // A node whose seeds have left would not find the others by itself.
        set.extend(joiners);
        let addresses: Vec<_> = set.iter().map(|&i| vec![address(i)]).collect();
        for &i in &set {
            cluster.world.call(i, |engine, now, out| engine.join(now, &addresses, out)).unwrap();
        }
        cluster.world.run_for(A_WHILE);
        while set.len() > 3 && rng.chance(2, 3) {
            let leaver = pick(&mut rng, &set.iter().copied().collect::<Vec<_>>());
            assert_eq!(cluster.leave(leaver), Verdict::Done, "seed {seed}");
            set.remove(&leaver);
        }
    }
    None
}

#[test]
#[ignore = "slow"]
fn a_confirmed_write_is_on_a_majority_of_the_true_replica_set() {
    for seed in crate::seeds(6) {
        assert_eq!(false_majority(seed, None), None, "seed {seed}");
    }
}

#[test]
#[ignore = "slow"]
fn the_invariant_catches_its_mutants() {
    for mutant in [Mutant::FoundsBlindly, Mutant::ForgetsStoredSet, Mutant::ExpiresInMinority] {
        crate::mutants::assert_caught("replicas", mutant, |seed| false_majority(seed, Some(mutant)).is_some());
    }
}

/// The first node crashes as soon as a write of either replica is confirmed. Returns whether it restarts as a majority by itself.
fn forgets_its_peer(seed: u64, mutant: Option<Mutant>) -> bool {
    let (mut cluster, mut rng, disk) = (Cluster::new(seed, None), Rng::new(seed), Disk::new(seed));
    [&[][..], &[0]].into_iter().for_each(|seeds| _ = cluster.member(seeds));
    cluster.open_on(0, Some(&disk), mutant);
    cluster.world.run_for(SECOND * 5);
    cluster.open_on(1, None, mutant);
    let (writer, copies) = (rng.index(2), [Copies::Others(1), Copies::Majority, Copies::All][rng.index(3)]);
    cluster.world.run_until(SECOND, |world| world.replica(0, *MAP).unwrap().acks().replicas.live().count() == 1);
    let dot = cluster.put(writer);
    assert!(cluster.wait(writer, dot, copies, A_WHILE), "seed {seed}");
    cluster.world.part(&[0], &[1]);
    cluster.restart_without_opening(0);
    cluster.open_on(0, Some(&disk), mutant);
    cluster.confirms(0, Copies::Majority)
}

#[test]
fn a_replica_remembers_every_peer_of_an_acknowledgement_after_a_crash() {
    assert_eq!((0..8).find(|&seed| forgets_its_peer(seed, None)), None);
    crate::mutants::assert_caught("replicas", Mutant::AcksBeforeStoring, |seed| {
        forgets_its_peer(seed, Some(Mutant::AcksBeforeStoring))
    });
}

// --- learning the set ---

#[test]
fn a_newcomer_is_neither_complete_nor_a_majority_until_a_seed_answers() {
    let mut cluster = Cluster::of(2);
    let newcomer = cluster.replica(&[0, 1]);
    cluster.world.part(&[newcomer], &[0, 1]);
    assert!(!cluster.confirms(newcomer, Copies::Majority));
    assert!(!cluster.map(newcomer).is_complete());
    assert!(
        cluster.map(newcomer).acks().shortfall(Goal::new(1, 1, Copies::All.into())).contains("no seed has answered")
    );
    cluster.world.heal();
    cluster.world.run_for(A_WHILE * 2);
    assert!(cluster.confirms(newcomer, Copies::All) && cluster.map(newcomer).is_complete());
}

#[test]
fn newcomers_that_reach_only_each_other_found_no_set() {
    for seeds in [&[0, 1, 2, 3][..], &[2]] {
        let mut cluster = Cluster::of(2);
        let newcomers = [cluster.replica(&[0, 1, 3]), cluster.replica(seeds)];
        cluster.world.part(&newcomers, &[0, 1]);
        assert!(newcomers.iter().all(|&i| !cluster.confirms(i, Copies::Majority)), "seeds {seeds:?}");
    }
}

#[test]
fn a_majority_of_the_seeds_founds_a_set_and_a_node_that_is_its_own_seed_is_alone_by_intent() {
    let mut cluster = Cluster::new(1, None);
    let first = cluster.replica(&[0, 1, 9]);
    assert!(!cluster.confirms(first, Copies::Majority));
    let second = cluster.replica(&[0, 1, 9]);
    assert!(cluster.confirms(first, Copies::All) && cluster.confirms(second, Copies::All));
    let alone = cluster.replica(&[2]);
    assert!(cluster.confirms(alone, Copies::All));
}

#[test]
fn a_member_without_the_collection_tells_a_newcomer_of_dead_replicas() {
    let mut cluster = Cluster::of(2);
    let bystander = cluster.member(&[0]);
    cluster.world.run_for(SECOND * 5);
    [0, 1].into_iter().for_each(|i| cluster.world.power_off(i));
    cluster.world.run_for(A_WHILE * 2);
    let newcomer = cluster.replica(&[bystander]);
    assert!(!cluster.confirms(newcomer, Copies::Majority));
    assert_eq!(cluster.missing(newcomer), ["n0", "n1"]);
}

#[test]
fn a_seed_with_a_closed_store_lets_no_newcomer_found_a_set() {
    for mutant in [None, Some(Mutant::IgnoresClosedStores)] {
        let mut cluster = Cluster::of(3);
        cluster.mutant = mutant;
        cluster.world.part(&[0], &[1, 2]);
        let stored = cluster.restart_without_opening(0);
        cluster.world.call(0, |engine, _, _| engine.set_stored(StoreKey::default(), true));
        let newcomer = cluster.replica(&[0]);
        cluster.world.part(&[newcomer], &[1, 2]);
        assert_eq!(cluster.confirms(newcomer, Copies::All), mutant.is_some());
        if mutant.is_none() {
            assert!(
                cluster.map(newcomer).acks().shortfall(Goal::new(1, 1, Copies::All.into())).contains("data_dir of n0")
            );
            cluster.open(0, stored);
            cluster.world.run_for(SECOND * 10);
            assert_eq!(cluster.missing(newcomer), ["n1", "n2"]);
        }
    }
}

/// A newcomer wrote and restarted before it had learned the replica set. Because it had data, it then ignored that its seed had a
/// stored copy, and confirmed a majority by itself.
#[test]
fn a_restarted_newcomer_founds_no_set_while_its_seed_has_a_closed_store() {
    let (mut cluster, [of_seed, of_newcomer]) = (Cluster::new(1, None), [1, 2].map(Disk::new));
    let seed = cluster.member(&[]);
    cluster.open_on(seed, Some(&of_seed), None);
    cluster.put(seed);
    cluster.world.run_for(SECOND);
    cluster.restart_without_opening(seed);
    cluster.world.attach_disk(seed, &of_seed);
    let newcomer = cluster.member(&[seed]);
    for _ in 0..2 {
        cluster.open_on(newcomer, Some(&of_newcomer), None);
        assert!(!cluster.confirms(newcomer, Copies::Majority));
        cluster.restart_without_opening(newcomer);
    }
}

#[test]
fn forgetting_a_dead_seed_with_a_closed_store_lets_a_newcomer_found_a_set() {
    let mut cluster = Cluster::new(1, None);
    let seed = cluster.member(&[]);
    cluster.world.call(seed, |engine, _, _| engine.set_stored(StoreKey::default(), true));
    let newcomer = cluster.replica(&[seed]);
    cluster.world.run_for(SECOND * 5);
    cluster.world.power_off(seed);
    assert!(!cluster.confirms(newcomer, Copies::Majority));
    cluster.world.forget_replica(newcomer, &NodeName::new("n0").unwrap());
    assert!(cluster.confirms(newcomer, Copies::Majority));
}

/// The seed died between the join and the newcomer's question. With no witness left, the newcomer founded a set of one.
#[test]
fn a_newcomer_founds_no_set_if_its_only_seed_dies_before_it_answers() {
    let (mut cluster, disk) = (Cluster::new(1, None), Disk::new(1));
    let seed = cluster.member(&[]);
    let newcomer = cluster.member(&[seed]);
    cluster.world.run_for(SECOND * 5);
    cluster.world.power_off(seed);
    cluster.open_on(newcomer, Some(&disk), None);
    assert!(!cluster.confirms(newcomer, Copies::Majority));
    cluster.world.restart(seed, None);
    cluster.world.call(seed, |engine, _, _| engine.offer_replica_lists());
    cluster.world.run_for(A_WHILE * 2);
    assert!(cluster.confirms(newcomer, Copies::Majority));
}

/// The second newcomer's seed had reached its own, and so seemed well connected, although that one had never answered it.
#[test]
fn a_newcomer_founds_no_set_if_its_only_seed_cannot() {
    let mut cluster = Cluster::new(1, None);
    let root = cluster.member(&[]);
    let seed = cluster.member(&[root]);
    cluster.world.run_for(SECOND * 5);
    cluster.world.power_off(root);
    cluster.open(seed, Vec::new());
    cluster.world.run_for(A_WHILE);
    let newcomer = cluster.replica(&[seed]);
    assert!(!cluster.confirms(newcomer, Copies::Majority));
    assert!(cluster.map(newcomer).acks().replicas.obstacle().unwrap().0.contains("the seed n1 does not know it"));
    cluster.world.forget_replica(seed, &NodeName::new("n0").unwrap());
    assert!(cluster.confirms(newcomer, Copies::Majority));
}

#[test]
fn a_seed_that_dies_before_it_has_sent_its_member_table_is_not_reached() {
    let mut cluster = Cluster::of(2);
    let newcomer = cluster.replica(&[0]);
    cluster.world.part(&[newcomer], &[1]);
    cluster.world.run_until(SECOND, |world| world.live(newcomer) > 1).expect("it is admitted");
    cluster.world.power_off(0);
    cluster.world.run_for(A_WHILE);
    assert_eq!(cluster.map(newcomer).acks().replicas.others(), None);
}

#[test]
fn newcomers_wait_for_a_silent_seed_until_an_operator_forgets_it() {
    let mut cluster = Cluster::new(1, None);
    let seed = cluster.member(&[]);
    let newcomers = [cluster.member(&[seed]), cluster.member(&[seed])];
    cluster.world.run_for(SECOND * 5);
    cluster.world.power_off(seed);
    newcomers.into_iter().for_each(|i| cluster.open(i, Vec::new()));
    cluster.world.run_for(FORGET_DEAD * 2);
    assert!(newcomers.iter().all(|&i| !cluster.confirms(i, Copies::Majority)));
    cluster.world.forget_replica(newcomers[0], &NodeName::new("n0").unwrap());
    assert!(newcomers.iter().all(|&i| cluster.confirms(i, Copies::Majority)));
}

#[test]
fn an_empty_newcomer_does_not_end_the_wait_for_news() {
    let mut cluster = Cluster::new(1, None);
    let reader = cluster.member(&[]);
    let writer = cluster.member(&[reader]);
    cluster.world.run_for(SECOND * 5);
    for i in [reader, writer] {
        cluster.open(i, Vec::new());
        cluster.world.run_for(SECOND / 20);
    }
    assert!(!cluster.map(reader).is_ready());
    cluster.put(writer);
    cluster.world.run_for(SECOND / 10);
    assert!(cluster.map(reader).is_ready() && cluster.map(reader).len() == 1);
}

#[test]
fn a_wait_ends_when_enough_replicas_have_the_write() {
    let mut cluster = Cluster::of(5);
    assert!([Copies::Others(1), Copies::Majority, Copies::All].into_iter().all(|copies| cluster.confirms(0, copies)));
    cluster.world.part(&[0, 1, 2], &[3, 4]);
    let dot = cluster.put(0);
    let all = cluster.world.begin_wait(0, *MAP, dot.seq, Copies::All).unwrap().expect("nobody has it yet");
    cluster.world.run_for(SECOND * 5);
    assert!(cluster.world.take_confirmed(0).is_empty());
    assert!(cluster.wait(0, dot, Copies::Majority, SECOND));
    cluster.world.heal();
    cluster.world.run_for(A_WHILE * 3);
    assert_eq!(cluster.world.take_confirmed(0), [all]);
}

#[test]
fn data_of_several_writers_without_a_set_confirms_nothing_until_another_such_replica_answers() {
    let mut cluster = Cluster::new(1, None);
    let upgraded = |cluster: &mut Cluster, seeds: &[NodeIndex]| {
        let i = cluster.member(seeds);
        let [me, other] = [format!("n{i}"), "script".into()].map(|name| NodeName::new(&name).unwrap());
        let load = |replica: &mut Replica| {
            let replicas = &mut replica.acks_mut().replicas;
            replicas.resume(&[], true, &me).unwrap();
            assert!(
                replicas.lacks_stored_set()
                    && replicas.infer_from_writers([me.clone(), other].into_iter().collect(), &me)
            );
        };
        cluster.world.open_collection_with(i, *MAP, Kind::Map, load).unwrap();
        i
    };
    let first = upgraded(&mut cluster, &[]);
    assert!(!cluster.confirms(first, Copies::Majority));
    let second = upgraded(&mut cluster, &[first]);
    assert!(cluster.confirms(first, Copies::All) && cluster.confirms(second, Copies::All));
}

// --- shrinking it ---

#[test]
fn a_member_that_restarts_stays_in_the_set_and_its_old_copy_does_not_count() {
    let mut cluster = Cluster::of(2);
    let dot = cluster.put(0);
    assert!(cluster.wait(0, dot, Copies::All, A_WHILE));
    let stored = cluster.restart_without_opening(1);
    cluster.world.run_for(SECOND * 5);
    assert!(!cluster.wait(0, dot, Copies::Majority, A_WHILE));
    assert_eq!(cluster.missing(0), ["n1"]);
    cluster.open(1, stored);
    assert!(cluster.wait(0, dot, Copies::All, A_WHILE));
}

#[test]
fn the_timer_shrinks_the_set_only_on_the_side_with_a_majority() {
    let mut cluster = Cluster::of(5);
    cluster.world.part(&[0, 1], &[2, 3, 4]);
    cluster.world.run_for(FORGET_DEAD * 2);
    assert_eq!(cluster.missing(0), ["n2", "n3", "n4"]);
    assert!(!cluster.confirms(0, Copies::Majority));
    assert!((2..5).all(|i| cluster.confirms(i, Copies::All)));
}

#[test]
fn an_operator_shrinks_the_set_of_a_minority_whether_or_not_the_member_is_listed() {
    let mut cluster = Cluster::of(4);
    [2, 3].into_iter().for_each(|i| cluster.world.power_off(i));
    cluster.world.run_for(A_WHILE * 2);
    cluster.world.call(0, |engine, now, out| engine.forget(now, "n3", out)).unwrap();
    cluster.world.run_for(SECOND * 5);
    assert_eq!([cluster.missing(0), cluster.missing(1)], [["n2"], ["n2"]]);
    cluster.world.run_for(FORGET_DEAD / 4);
    [0, 1].into_iter().for_each(|i| cluster.restart(i));
    assert!(!cluster.confirms(1, Copies::All));
    assert!(cluster.world.forget_replica(0, &NodeName::new("n2").unwrap()));
    assert!(cluster.confirms(1, Copies::All), "the other replica learns of it");
}

#[test]
fn a_member_that_returns_after_all_others_were_replaced_learns_that_they_left() {
    let mut cluster = Cluster::of(3);
    cluster.world.power_off(2);
    let mut seed = 0;
    for old in [1, 0] {
        seed = cluster.replica(&[seed]);
        cluster.world.run_for(SECOND * 20);
        assert_eq!(cluster.leave(old), Verdict::Done);
    }
    cluster.restart(2);
    cluster.world.call(2, |engine, now, out| engine.join(now, &[vec![address(seed)]], out)).unwrap();
    assert!([2, 3, 4].into_iter().all(|i| cluster.confirms(i, Copies::All)));
}

#[test]
fn members_that_stop_together_remember_each_other() {
    let mut cluster = Cluster::of(3);
    (0..3).for_each(|i| cluster.begin_leave(i));
    cluster.world.run_for(SECOND * 6);
    (0..3).for_each(|i| cluster.world.kill(i));
    cluster.restart(0);
    assert!(!cluster.confirms(0, Copies::Majority));
    cluster.restart(1);
    assert!(cluster.confirms(0, Copies::Majority));
}

// --- graceful exits ---

/// Several members write and leave at once, some before they have joined, and sometimes all. Returns the first whose hand-over
/// succeeded although no member that stays has its write.
fn false_hand_over(seed: u64, mutant: Option<Mutant>) -> Option<NodeIndex> {
    let (mut cluster, mut rng) = (Cluster::new(seed, mutant), Rng::new(seed));
    let mut all = vec![cluster.replica(&[]), cluster.replica(&[0])];
    cluster.world.run_for(SECOND * 5);
    all.extend((0..rng.index(4)).map(|_| cluster.replica(&[0, 1])));
    let (leavers, stayers): (Vec<NodeIndex>, Vec<NodeIndex>) = all.iter().partition(|&&i| i > 1 || rng.chance(2, 3));
    let dots: Vec<Dot> = leavers.iter().map(|&i| cluster.put(i)).collect();
    leavers.iter().for_each(|&i| cluster.begin_leave(i));
    cluster.world.run_for(SECOND * 6);
    for (&leaver, dot) in leavers.iter().zip(dots) {
        let is_kept = stayers.iter().any(|&i| cluster.has_had(i, dot));
        assert!(is_kept || stayers.is_empty() || mutant.is_some(), "seed {seed}: the write of n{leaver} is lost");
        if !is_kept && cluster.map(leaver).acks().verdict() == Some(Verdict::Done) {
            return Some(leaver);
        }
    }
    None
}

#[test]
#[ignore = "slow"]
fn a_hand_over_succeeds_only_if_a_member_that_stays_has_the_writes() {
    for seed in crate::seeds(30) {
        assert_eq!(false_hand_over(seed, None), None, "seed {seed}");
    }
    crate::mutants::assert_caught("replicas", Mutant::CountsWhileLeaving, |seed| {
        false_hand_over(seed, Some(Mutant::CountsWhileLeaving)).is_some()
    });
}

#[test]
fn a_hand_over_finds_a_replica_that_has_only_just_opened() {
    for is_own in [true, false] {
        let mut cluster = Cluster::of(2);
        let successor = cluster.member(&[0]);
        let dot = cluster.put(usize::from(!is_own));
        cluster.world.run_for(SECOND * 5);
        assert_eq!(cluster.leave(1), Verdict::Done);
        cluster.open(successor, Vec::new());
        assert_eq!(cluster.leave(0), Verdict::Done);
        assert!(cluster.has_had(successor, dot), "own write: {is_own}");
    }
}

#[test]
fn a_leaving_replica_passes_on_the_writes_of_members_that_left_before() {
    let mut cluster = Cluster::of(3);
    cluster.world.part(&[0, 1], &[2]);
    let dot = cluster.put(0);
    assert!(cluster.wait(0, dot, Copies::Others(1), SECOND));
    cluster.world.kill(0);
    cluster.world.heal();
    cluster.begin_leave(1);
    cluster.world.run_until(SECOND * 5, |world| world.replica(1, *MAP).unwrap().acks().verdict().is_some());
    assert!(cluster.has_had(2, dot));
}

#[test]
fn a_hand_over_outlasts_a_replica_that_is_declared_dead_and_a_failed_join() {
    for (has_joined, head_start) in [(true, Duration::ZERO), (true, A_WHILE), (false, Duration::ZERO)] {
        let mut cluster = Cluster::of(1);
        let leaver = cluster.replica(&[0]);
        if has_joined {
            cluster.world.run_for(SECOND * 5);
        }
        cluster.world.part(&[0], &[leaver]);
        cluster.world.run_for(head_start);
        let dot = cluster.put(leaver);
        cluster.begin_leave_within(leaver, A_WHILE * 4);
        cluster.world.run_for(A_WHILE);
        assert_eq!(cluster.map(leaver).acks().verdict(), None);
        cluster.world.heal();
        cluster.world.run_for(A_WHILE * 3);
        assert_eq!(cluster.map(leaver).acks().verdict(), Some(Verdict::Done));
        assert!(cluster.has_had(0, dot));
    }
}

#[test]
fn a_replica_without_writes_of_its_own_reports_dead_ones_after_one_call() {
    let mut cluster = Cluster::of(2);
    assert!(cluster.confirms(1, Copies::All));
    cluster.world.power_off(1);
    cluster.world.run_for(A_WHILE);
    cluster.begin_leave_within(0, A_WHILE);
    cluster.world.run_for(SECOND);
    assert_eq!(cluster.map(0).acks().verdict(), Some(Verdict::OthersDown));
}

#[test]
fn the_last_holder_of_another_members_write_outlasts_a_replica_that_is_declared_dead() {
    let mut cluster = Cluster::of(3);
    cluster.world.part(&[0, 1], &[2]);
    let dot = cluster.put(0);
    assert!(cluster.wait(0, dot, Copies::Majority, SECOND));
    cluster.world.kill(0);
    cluster.begin_leave_within(1, A_WHILE * 4);
    cluster.world.run_for(A_WHILE);
    assert_eq!(cluster.map(1).acks().verdict(), None);
    cluster.world.heal();
    cluster.world.run_for(A_WHILE * 3);
    assert!(cluster.map(1).acks().verdict() == Some(Verdict::Done) && cluster.has_had(2, dot));
}

#[test]
fn a_hand_over_says_why_nobody_took_the_writes() {
    let verdict = |replicas, fault: fn(&mut World)| {
        let mut cluster = Cluster::of(replicas);
        fault(&mut cluster.world);
        cluster.put(0);
        cluster.leave(0)
    };
    assert_eq!(verdict(1, |_| {}), Verdict::LastReplica);
    assert_eq!(verdict(2, |world| world.kill(1)), Verdict::OthersDown);
    assert_eq!(verdict(2, |world| world.power_off(1)), Verdict::TimedOut);
    let mut cluster = Cluster::of(1);
    cluster.world.power_off(0);
    let script = cluster.replica(&[0]);
    cluster.put(script);
    assert_eq!(cluster.leave(script), Verdict::SeedsSilent);
}

/// The survivor waited for the dead member's metadata, or for its answer as a witness, although it refused connections.
#[test]
fn a_leave_succeeds_whenever_the_only_other_replica_has_crashed() {
    let times_out = |survivor: NodeIndex, lifetime: Duration, delay: Duration| {
        let mut cluster = Cluster::new(1, None);
        for seeds in [&[][..], &[0]] {
            let i = cluster.member(seeds);
            cluster.open_on(i, None, None);
            cluster.put(i);
        }
        cluster.world.run_for(lifetime);
        cluster.world.kill(1 - survivor);
        cluster.world.run_for(delay);
        cluster.put(survivor);
        cluster.begin_leave_within(survivor, SECOND * 2);
        cluster.world.run_for(SECOND * 3);
        let verdict = cluster.map(survivor).acks().verdict();
        !matches!(verdict, Some(Verdict::OthersDown | Verdict::LastReplica))
            || cluster.world.call(survivor, |engine, _, _| engine.has_lost_writes())
    };
    let mut failed = Vec::new();
    for lifetime in (0..24).map(|step| Duration::from_micros(200).mul_f64(1.5f64.powi(step))) {
        for delay in [0, 50, 500, 3000].map(Duration::from_millis) {
            failed.extend((0..2).filter(|&i| times_out(i, lifetime, delay)).map(|i| (i, lifetime, delay)));
        }
    }
    assert_eq!(failed, []);
}

/// Each member's only seed is the next one, so they must not all defer to their seeds.
#[test]
fn a_ring_of_single_seeds_founds_a_set() {
    for seed in crate::seeds(12) {
        let (mut cluster, size) = (Cluster::new(seed, None), 2 + seed as usize % 6);
        for i in 0..size {
            cluster.replica(&[(i + 1) % size]);
            cluster.world.run_for(Duration::from_millis(seed % 5 * 100));
        }
        if seed % 12 >= 6 {
            cluster.restart(0);
        }
        cluster.world.run_for(A_WHILE);
        for i in 0..size {
            let others = cluster.world.session(i, *MAP).unwrap().acks().replicas.others();
            assert_eq!(others, Some(size - 1), "seed {seed}, member {i}");
        }
    }
}

/// A seat travels directly, so it can overtake the metadata that shows its opening. Its member then looked absent.
#[test]
fn members_that_open_together_on_a_jittery_network_do_not_warn_of_each_other() {
    let mut config = Config::new();
    config.set("profile", "local").and(config.set("suspicion_mult", "100")).unwrap();
    let failures = crate::seeds(200).filter_map(|seed| {
        let mut world = World::new(seed);
        let late = Late { share: 0.3, most: Duration::from_millis(1000) };
        world.cluster(2, &config);
        (0..2).for_each(|i| world.host(i));
        world.run_for(Duration::from_secs(5));
        world.set_network(Network { late, ..Network::default() }).unwrap();
        for i in 0..2 {
            world.host_log(i, "log", None, Default::default()).unwrap();
            world.host_collection(i, Kind::Map, "map").unwrap();
            world.run_for(Duration::from_millis(seed % 100));
        }
        world.run_for(Duration::from_secs(20));
        (0..2).flat_map(|i| world.take_told(i).reports).next().map(|report| (seed, report.text))
    });
    assert_eq!(Vec::from_iter(failures), []);
}

/// Whether every disk has a write that all replicas have confirmed, after a power cut at that moment. Each bit of `layout`
/// gives one of three replicas a disk.
fn disks_have_what_was_confirmed(layout: u64, edition: u32) -> bool {
    let mut cluster = Cluster::new(layout, None);
    let disks = [0, 1, 2].map(|i| (layout >> i & 1 == 1).then(|| Disk::new(i)));
    for (i, disk) in disks.iter().enumerate() {
        cluster.member(&[0][..i.min(1)]);
        cluster.open_on(i, disk.as_ref(), None);
    }
    cluster.world.run_for(A_WHILE);
    // It makes the writer ask for in-memory acknowledgements along with its next write.
    assert!(cluster.confirms(0, Copies::All));
    let mut config = Config::new();
    config.imply_edition(edition);
    let put = |map: &mut Replica, now| Dot { writer: map.writer(), seq: map.put(now, b"last", b"v", None).unwrap() };
    let dot = cluster.world.use_replica(0, *MAP, put).unwrap();
    assert!(cluster.wait(0, dot, Demand::new(Copies::All, false, config.behaviour()), A_WHILE), "layout {layout}");
    (0..3).for_each(|i| cluster.world.power_off(i));
    disks.iter().enumerate().filter(|(_, disk)| disk.is_some()).all(|(i, disk)| {
        cluster.world.restart(i, None);
        cluster.open_on(i, disk.as_ref(), None);
        cluster.map(i).entries().get(b"last").is_some()
    })
}

#[test]
fn a_wait_of_edition_2_is_fsynced_wherever_there_is_a_disk() {
    assert!((0..8).all(|layout| disks_have_what_was_confirmed(layout, 2)));
    assert!((1..8).all(|layout| !disks_have_what_was_confirmed(layout, 1)));
}
