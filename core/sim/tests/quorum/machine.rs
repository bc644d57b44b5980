//! The replicated state machine alone: what each command does.

use std::collections::BTreeMap;

use bruit_proto::consensus::machine::snapshot::{Decoder, Encoder};
use bruit_proto::consensus::machine::{Effects, Machine, write_voters};
use bruit_proto::id::{NodeName, RunId};
use bruit_proto::rng::Rng;
use bruit_proto::time::Duration;
use bruit_proto::wire::agreement::{
    Act, Answer, Bytes, Command, Expiry, Found, Lookup, Refusal, Session, Settings, Standing, Watch, Write,
};
use bruit_proto::wire::cursor::Read;

struct Group {
    machine: Machine,
    sessions: BTreeMap<u64, Session>,
    numbers: u64,
    /// Claims that were granted after they had waited.
    granted: Vec<(u64, u64)>,
}

fn name(run: u64) -> NodeName {
    NodeName::new(&format!("m{run}")).unwrap()
}

fn bytes(text: &str) -> Bytes {
    text.as_bytes().into()
}

impl Group {
    /// A generation that grants, with sessions of the runs 1 to `runs`.
    fn new(runs: u64) -> Group {
        let mut group =
            Group { machine: Machine::default(), sessions: BTreeMap::new(), numbers: 0, granted: Vec::new() };
        group.machine.begin(7, Duration::from_secs(10));
        group.apply(&Command::Resume);
        (1..=runs).for_each(|run| group.open(run));
        group
    }

    /// Through the bytes of the log.
    fn apply(&mut self, command: &Command) {
        let mut bytes = Vec::new();
        command.write(&mut bytes);
        assert_eq!(Command::read(&bytes).as_ref(), Ok(command));
        let mut effects = Effects::default();
        self.machine.apply(command, &mut effects);
        self.granted = effects.granted.iter().map(|(run, number)| (run.get(), *number)).collect();
    }

    fn open(&mut self, run: u64) {
        let session = Session { run: RunId::new(run).unwrap(), ticket: self.machine.last() };
        self.apply(&Command::Open { session, name: name(run) });
        assert!(self.machine.has(session));
        self.sessions.insert(run, session);
    }

    /// The number and the answer of an act.
    fn act(&mut self, run: u64, act: Act) -> (u64, Answer) {
        self.numbers += 1;
        let number = self.numbers;
        (number, self.repeat(run, number, act))
    }

    fn repeat(&mut self, run: u64, number: u64, act: Act) -> Answer {
        let session = self.sessions[&run];
        self.apply(&Command::Act { session, number, settled: number.saturating_sub(9), act });
        self.machine.answers(session.run, number).find(|&(n, _)| n == number).expect("it was answered").1
    }

    fn lock(&mut self, run: u64, key: &str) -> (u64, Answer) {
        self.act(run, Act::Claim { key: bytes(key), permits: 1, priority: 0, waits: true, delay_ms: 0 })
    }

    fn standing(&self, run: u64, claim: u64) -> Standing {
        self.machine.standing((RunId::new(run).unwrap(), claim))
    }

    fn fence(&self, run: u64, claim: u64) -> u64 {
        match self.standing(run, claim) {
            Standing::Holds(fence) => fence,
            other => panic!("{run} does not hold {claim}: {other:?}"),
        }
    }
}

fn put(key: &str, value: &str, expected: Option<u64>) -> Write {
    Write { key: bytes(key), value: Some(bytes(value)), expected, expiry: None }
}

#[test]
fn a_lock_goes_to_those_that_wait_in_their_order_and_its_fence_grows() {
    let mut group = Group::new(4);
    let claims: Vec<u64> = (1..=4).map(|run| group.lock(run, "a").0).collect();
    let mut last = 7 << 32;
    for run in 1..=4 {
        let claim = claims[run as usize - 1];
        let fence = group.fence(run, claim);
        assert!(fence > last);
        last = fence;
        assert!((run + 1..=4).all(|later| group.standing(later, claims[later as usize - 1]) == Standing::Waits));
        assert_eq!(group.act(run, Act::Release { claim, fence }).1, Answer::Ended);
        let next: Vec<_> = (run < 4).then(|| (run + 1, claims[run as usize])).into_iter().collect();
        assert_eq!(group.granted, next, "one is woken");
    }
    assert_eq!(group.machine.get(b"a"), None);
}

#[test]
fn a_release_names_its_grant() {
    let mut group = Group::new(2);
    let (claim, answer) = group.lock(1, "a");
    let fence = group.fence(1, claim);
    assert_eq!(answer, Answer::Granted(fence));
    for other in [0, fence - 1, fence + 1] {
        assert_eq!(group.act(1, Act::Release { claim, fence: other }).1, Answer::Lost);
    }
    assert_eq!(group.act(2, Act::Release { claim, fence }).1, Answer::Lost, "somebody else's");
    assert_eq!(group.standing(1, claim), Standing::Holds(fence));
}

#[test]
fn a_repeated_act_changes_nothing_and_gets_the_same_answer() {
    let mut group = Group::new(2);
    let (number, answer) = group.act(1, Act::Write { conditions: vec![], writes: vec![put("a", "1", Some(0))] });
    let before = group.machine.clone();
    assert_eq!(
        group.repeat(1, number, Act::Write { conditions: vec![], writes: vec![put("a", "1", Some(0))] }),
        answer
    );
    assert_eq!(group.machine, before);
    // Not even after its answer was forgotten, or its session has ended.
    let session = group.sessions[&1];
    let late = |settled| Command::Act {
        session,
        number,
        settled,
        act: Act::Write { conditions: vec![], writes: vec![put("a", "2", None)] },
    };
    group.apply(&late(number + 1));
    group.apply(&late(0));
    group.apply(&Command::End { session });
    group.apply(&Command::Open { session, name: name(1) });
    group.apply(&late(0));
    assert_eq!(group.machine.get(b"a").unwrap().value, Some((name(1), bytes("1"))));
    assert!(!group.machine.has(session), "its ticket is older than its end");
}

#[test]
fn a_session_ends_with_all_its_claims() {
    let mut group = Group::new(2);
    let held = group.lock(1, "a").0;
    group.lock(1, "a");
    let (waits, _) = group.lock(2, "a");
    let fence = group.fence(1, held);
    group.apply(&Command::End { session: group.sessions[&1] });
    assert_eq!(group.granted, [(2, waits)], "not for a moment to the other claim of the session that ends");
    assert!(group.fence(2, waits) > fence);
}

#[test]
fn claims_that_a_renewal_does_not_list_end() {
    let mut group = Group::new(2);
    let claims: Vec<u64> = ["a", "b", "c"].iter().map(|key| group.lock(1, key).0).collect();
    let (waits, _) = group.lock(2, "b");
    let session = group.sessions[&1];
    assert!(group.machine.has_others(session.run, claims[1], &claims[..1]));
    assert!(!group.machine.has_others(session.run, claims[0], &claims[..1]));
    group.apply(&Command::Keep { session, upto: claims[1], claims: claims[..1].to_vec() });
    assert_eq!(group.granted, [(2, waits)]);
    let standing = claims.iter().map(|&claim| group.standing(1, claim) != Standing::Over).collect::<Vec<_>>();
    assert_eq!(standing, [true, false, true], "the last one is newer than the renewal");
}

#[test]
fn a_semaphore_has_as_many_holders_as_permits() {
    let mut group = Group::new(4);
    let claim = |waits, permits| Act::Claim { key: bytes("s"), permits, priority: 0, waits, delay_ms: 0 };
    let answers: Vec<_> = (1..=3).map(|run| group.act(run, claim(true, 2))).collect();
    assert!(matches!(answers[..], [(_, Answer::Granted(a)), (_, Answer::Granted(b)), (_, Answer::Waits)] if a < b));
    assert_eq!(group.act(4, claim(false, 2)).1, Answer::Taken);
    assert_eq!(group.act(4, claim(true, 3)).1, Answer::Refused(Refusal::Permits));
    let fence = group.fence(2, answers[1].0);
    group.act(2, Act::Release { claim: answers[1].0, fence });
    assert_eq!(group.granted, [(3, answers[2].0)]);
}

#[test]
fn an_election_goes_by_priority_and_can_be_handed_over() {
    let mut group = Group::new(4);
    let stand = |priority| Act::Claim { key: bytes("e"), permits: 1, priority, waits: true, delay_ms: 0 };
    let claims = [(1, 0), (2, 1), (3, 5), (4, 5)].map(|(run, priority)| group.act(run, stand(priority)).0);
    let fence = group.fence(1, claims[0]);
    let to = |name| Act::HandOver { claim: claims[0], fence, to: name };
    assert_eq!(group.act(1, to(name(9))).1, Answer::Refused(Refusal::NoCandidate));
    assert_eq!(group.act(1, to(name(2))).1, Answer::Ended);
    assert_eq!(group.granted, [(2, claims[1])]);
    assert_eq!(group.act(1, to(name(3))).1, Answer::Lost);
    let fence = group.fence(2, claims[1]);
    group.act(2, Act::Release { claim: claims[1], fence });
    assert_eq!(group.granted, [(3, claims[2])], "the highest priority, and of those the first");
}

#[test]
fn writes_are_all_done_or_none() {
    let mut group = Group::new(1);
    let write = |writes| Act::Write { conditions: vec![], writes };
    let Answer::Written(a) = group.act(1, write(vec![put("a", "1", Some(0))])).1 else { panic!() };
    let (_, answer) = group.act(1, write(vec![put("b", "1", None), put("a", "2", Some(a - 1))]));
    assert_eq!(answer, Answer::Changed { at: 1, version: a });
    assert_eq!(group.machine.get(b"b"), None);
    let delete = Write { key: bytes("a"), value: None, expected: Some(a), expiry: None };
    let Answer::Written(_) = group.act(1, write(vec![delete, put("b", "1", Some(0))])).1 else { panic!() };
    assert_eq!(group.machine.get(b"a"), None);
    assert_eq!(group.act(1, write(vec![put("a", "3", Some(a))])).1, Answer::Changed { at: 0, version: 0 });
}

/// A holder that was paused writes with its fence, and is refused.
#[test]
fn a_grant_changes_the_version_of_its_key() {
    let mut group = Group::new(2);
    let (claim, _) = group.lock(1, "a");
    let old = group.fence(1, claim);
    let (next, _) = group.lock(2, "a");
    group.apply(&Command::End { session: group.sessions[&1] });
    let fence = group.fence(2, next);
    group.open(1);
    let write = |version| Act::Write { conditions: vec![], writes: vec![put("a", "mine", Some(version))] };
    assert!(matches!(group.act(1, write(old)).1, Answer::Changed { .. }));
    assert!(matches!(group.act(2, write(fence)).1, Answer::Written(_)));
}

#[test]
fn a_new_generation_keeps_keys_and_ends_claims() {
    let mut group = Group::new(2);
    group.act(1, Act::Write { conditions: vec![], writes: vec![put("a", "1", None)] });
    let claim = group.lock(1, "l").0;
    let fence = group.fence(1, claim);
    group.machine.begin(9, Duration::from_secs(10));
    assert_eq!((group.standing(1, claim), group.machine.get(b"l")), (Standing::Over, None));
    assert!(group.machine.get(b"a").unwrap().is_old);
    group.open(2);
    let (claim, answer) = group.lock(2, "l");
    assert_eq!(answer, Answer::Waits, "a holder may not know yet that it has lost");
    group.apply(&Command::Resume);
    assert_eq!(group.granted, [(2, claim)]);
    assert!(group.fence(2, claim) > fence && group.fence(2, claim) >> 32 == 9);
}

/// Random acts; a client that learns only news has the same keys, and a voter that gets a snapshot the same state.
#[test]
#[ignore = "slow"]
fn news_and_snapshots_say_everything() {
    for seed in 0..100 {
        let (mut rng, mut group) = (Rng::new(seed), Group::new(4));
        let mut watch = Watch { prefix: bytes("k"), version: 0, gone: 0 };
        let mut known = BTreeMap::new();
        for _ in 0..rng.below(400) {
            let (run, key) = (1 + rng.below(4), format!("{}{}", ["k", "x"][rng.index(2)], rng.below(40)));
            let act = match rng.below(6) {
                0 | 1 => Act::Claim { key: bytes(&key), permits: 1, priority: 0, waits: rng.chance(1, 2), delay_ms: 0 },
                2 => Act::Write {
                    conditions: vec![],
                    writes: vec![Write { key: bytes(&key), value: None, expected: None, expiry: None }],
                },
                _ => Act::Write { conditions: vec![], writes: vec![put(&key, &"v".repeat(rng.index(3000)), None)] },
            };
            group.act(run, act);
            if rng.chance(1, 30) {
                let session = group.sessions[&run];
                group.apply(&Command::End { session });
                group.open(run);
            }
            if rng.chance(1, 10) {
                learn(&group, &mut watch, &mut known);
            }
        }
        while watch.version < group.machine.last() {
            learn(&group, &mut watch, &mut known);
        }
        let keys = (0..40).filter_map(|n| group.machine.get(format!("k{n}").as_bytes()));
        let is_seen = |entry: &bruit_proto::wire::agreement::Entry| !entry.is_gone();
        let truth: BTreeMap<_, _> = keys.filter(is_seen).map(|entry| (entry.key.clone(), entry)).collect();
        assert_eq!(known, truth, "seed {seed}");
        for bytes in snapshots(&group.machine) {
            assert_eq!(decode(&bytes).as_ref(), Ok(&group.machine), "seed {seed}");
        }
    }
}

/// In both formats.
fn snapshots(machine: &Machine) -> [Vec<u8>; 2] {
    [Encoder::for_protocol_2(machine).unwrap(), Encoder::new(machine.clone())].map(|parts| parts.flatten().collect())
}

fn decode(bytes: &[u8]) -> Read<Machine> {
    let mut decoder = Decoder::default();
    bytes.chunks(1000).try_for_each(|part| decoder.push(part))?;
    decoder.finish()
}

fn learn(group: &Group, watch: &mut Watch, known: &mut BTreeMap<Bytes, bruit_proto::wire::agreement::Entry>) {
    let news = group.machine.news(watch, &mut 16_000);
    if news.from == 0 {
        known.clear();
    }
    for entry in news.entries {
        known.remove(&entry.key);
        if !entry.is_gone() {
            known.insert(entry.key.clone(), entry);
        }
    }
    (watch.version, watch.gone) = (news.upto, news.gone);
}

#[test]
fn a_damaged_snapshot_is_read_or_refused() {
    let mut group = Group::new(3);
    (1..=3).for_each(|run| _ = group.lock(run, "a"));
    group.act(1, Act::Write { conditions: vec![], writes: vec![put("a", "1", None), put("b", "2", None)] });
    for (bytes, at) in snapshots(&group.machine).iter().flat_map(|bytes| (0..bytes.len()).map(move |at| (bytes, at))) {
        assert!(decode(&bytes[..at]).is_err());
        for change in [1, 0x80, 0xff] {
            let mut other = bytes.clone();
            other[at] ^= change;
            let _ = decode(&other);
        }
    }
}

#[test]
fn a_full_store_refuses_only_growth() {
    let mut group = Group::new(1);
    let limits = |max_keys, max_bytes| {
        Command::Configure(Some(Settings { lease_ms: 10_000, max_keys, max_bytes, max_history: 4096 }))
    };
    let fits = |group: &mut Group, writes| {
        group.act(1, Act::Write { conditions: vec![], writes }).1 != Answer::Refused(Refusal::Full)
    };
    let delete = |key| Write { key: bytes(key), value: None, expected: None, expiry: None };
    group.apply(&limits(2, 10));
    assert!(fits(&mut group, vec![put("a", "1234", None), put("b", "12", None)]));
    assert!(!fits(&mut group, vec![put("c", "", None)]), "too many keys");
    assert!(!fits(&mut group, vec![put("b", "12345", None)]), "too many bytes");
    assert!(!fits(&mut group, vec![delete("a"), delete("a"), put("c", "", None), put("d", "", None)]));
    assert!(fits(&mut group, vec![put("c", "1234", None), delete("a")]));
    group.apply(&limits(1, 1));
    assert!(fits(&mut group, vec![put("c", "4321", None)]) && fits(&mut group, vec![put("c", "1", None)]));
    assert!(fits(&mut group, vec![write_voters(&[name(1)])]) && fits(&mut group, vec![delete("b")]));
    assert!(matches!(group.lock(1, "lock").1, Answer::Granted(_)));
}

#[test]
fn a_machine_returns_to_protocol_2_only_if_its_state_fits() {
    let mut group = Group::new(1);
    group.apply(&Command::Configure(Some(Settings {
        lease_ms: 10_000,
        max_keys: 9,
        max_bytes: 1 << 30,
        max_history: 4096,
    })));
    for (size, fits) in [(20_000, false), (10_000, true)] {
        group.act(1, Act::Write { conditions: vec![], writes: vec![put("a", &"v".repeat(size), None)] });
        group.apply(&Command::Configure(None));
        assert_eq!(Encoder::for_protocol_2(&group.machine).is_some(), fits);
    }
}

#[test]
#[ignore = "slow"]
fn a_snapshot_has_timers_lock_delays_and_the_history() {
    let mut group = Group::new(2);
    let settings = Settings { lease_ms: 10_000, max_keys: 1 << 20, max_bytes: 1 << 30, max_history: 1 << 18 };
    group.apply(&Command::Configure(Some(settings)));
    for n in 0..3_000 {
        let (run, key) = (1 + n % 2, format!("{n:099}"));
        let expiry = Some(if n % 3 == 0 { Expiry::Session } else { Expiry::AfterMs(n) });
        group.act(run, Act::Write { conditions: vec![], writes: vec![Write { expiry, ..put(&key, "v", None) }] });
        group.act(run, Act::Claim { key: bytes(&key), permits: 1, priority: 0, waits: true, delay_ms: n });
        group.apply(&Command::Tick { clock: n });
    }
    group.apply(&Command::End { session: group.sessions[&1] });
    group.apply(&Command::Raise { above: 9 << 32 });
    assert!(decode(&Encoder::new(group.machine.clone()).flatten().collect::<Vec<_>>()).as_ref() == Ok(&group.machine));
    let foreign = Lookup::Changes { prefix: bytes(""), after: 9 << 32 };
    assert!(matches!(group.machine.look_up(&foreign, &mut 1), Some(Found::Gap(_))));
}

#[test]
fn a_raise_in_the_highest_generation_does_not_lower_the_tokens() {
    let (mut machine, raise) = (Machine::default(), Command::Raise { above: u64::MAX >> 2 });
    machine.apply(&raise, &mut Effects::default());
    let session = Session { run: RunId::new(1).unwrap(), ticket: machine.last() };
    machine.apply(&Command::Open { session, name: NodeName::new("a").unwrap() }, &mut Effects::default());
    machine.apply(&raise, &mut Effects::default());
    assert_eq!(machine.last(), session.ticket + 1);
}
