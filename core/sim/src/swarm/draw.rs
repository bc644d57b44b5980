//! Draws a plan from a seed.
//!
//! Swarm testing (Groce et al., ISSTA 2012): each seed takes few kinds of faults out of many, because a run with a
//! little of everything never goes deep into anything.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::actions::{Action, Who};
use super::broadcasts::BroadcastKind;
use super::faults::{Fault, Scheduler};
use super::plan::{Clocks, Heal, LastingFault, Plan, Sealing};
use bruit_proto::rng::Rng;
use bruit_proto::sorted::sort_by_key;
use bruit_proto::time::Duration;

impl Plan {
    pub fn draw(seed: u64) -> Plan {
        let rng = &mut Rng::new(seed ^ 0x6272_7569_7420_7377);
        let n = match rng.index(20) {
            0..3 => 2 + rng.index(2),
            3..15 => 4 + rng.index(9),
            _ => 13 + rng.index(28),
        };
        let mut faults = draw_faults(rng);
        let sealing = match rng.index(10) {
            // The world without an envelope would not refuse all that these faults send.
            _ if [Fault::Replays, Fault::Damage, Fault::OtherCluster].iter().any(|fault| faults.contains(fault)) => {
                if rng.chance(1, 3) {
                    Sealing::Checksum
                } else {
                    Sealing::Key
                }
            }
            0 => Sealing::Checksum,
            1 => Sealing::Key,
            _ => Sealing::None,
        };
        let clocks = if rng.chance(1, 4) { Clocks::Wrong } else { Clocks::Right };
        let sleeps = faults.contains(&Fault::Sleep);
        let least = if sleeps { 30_000 } else { 5_000 };
        let chaos = Duration::from_millis(least + rng.below(45_000 - least));
        let mut exceptions = if rng.chance(1, 4) { draw_exceptions(rng, n) } else { Vec::new() };
        let (more_seeds, has_host_name) = (rng.index(3), rng.chance(1, 4));
        let mut actions = Vec::new();
        for &fault in &faults {
            Scheduler { rng, n, chaos, actions: &mut actions }.schedule(fault);
        }
        // Each of the following kinds has a random generator of its own. So a new kind does not change what else a seed
        // draws.
        let mut for_messages = Rng::new(seed ^ 0x6d61_696c);
        if for_messages.chance(1, 3) {
            faults.push(Fault::Messages);
            Scheduler { rng: &mut for_messages, n, chaos, actions: &mut actions }.schedule(Fault::Messages);
        }
        let mut for_queries = Rng::new(seed ^ 0x0071_7565_7279);
        if for_queries.chance(1, 3) {
            faults.push(Fault::Queries);
            Scheduler { rng: &mut for_queries, n, chaos, actions: &mut actions }.schedule(Fault::Queries);
        }
        let mut for_streams = Rng::new(seed ^ 0x0066_6c6f_7773);
        if for_streams.chance(1, 4) {
            faults.push(Fault::Streams);
            Scheduler { rng: &mut for_streams, n, chaos, actions: &mut actions }.schedule(Fault::Streams);
        }
        let mut for_applications = Rng::new(seed ^ 0x756e_7265_6164);
        for (fault, one_in) in [(Fault::Unread, 4), (Fault::Forget, 8), (Fault::Admission, 8)] {
            if for_applications.chance(1, one_in) {
                faults.push(fault);
                Scheduler { rng: &mut for_applications, n, chaos, actions: &mut actions }.schedule(fault);
            }
        }
        let mut for_collections = Rng::new(seed ^ 0x7368_6172_6564);
        if for_collections.chance(1, 4) {
            faults.push(Fault::Collections);
            Scheduler { rng: &mut for_collections, n, chaos, actions: &mut actions }.schedule(Fault::Collections);
        }
        // Two processes with the name of a voter would both vote.
        let has_namesakes = faults.contains(&Fault::Namesake);
        let mut for_claims = Rng::new(seed ^ 0x006c_6f63_6b73);
        let claims = for_claims.chance(1, 4) && !has_namesakes;
        if claims {
            faults.push(Fault::Claims);
            Scheduler { rng: &mut for_claims, n, chaos, actions: &mut actions }.schedule(Fault::Claims);
        }
        // The sort is stable: actions of one time stay in the order in which they were drawn.
        sort_by_key(&mut actions, |(at, _)| *at);
        let heal = draw_heal(rng, n);
        let newcomers = actions.iter().map(|(_, action)| match action {
            Action::Join(size) => *size,
            // The name counts once more if the first holder gets another name.
            Action::AddNamesake(_) => 1,
            _ => 0,
        });
        let names = n + newcomers.sum::<usize>();
        let tight =
            rng.chance(1, if faults.contains(&Fault::Rename) || faults.contains(&Fault::Joiners) { 2 } else { 8 });
        let mut options = draw_options(rng, names, tight, sleeps);
        if claims {
            let voters = if n < 3 { "n0" } else { "n0,n1,n2" };
            options.push(("quorum", voters.to_string()));
            options.push(("quorum_lease", format!("{}s", 2 + for_claims.below(8))));
        }
        if faults.contains(&Fault::Messages) && for_messages.chance(1, 3) {
            options.extend(["send_queue", "lane_window", "inbox_bytes"].map(|key| (key, "64KiB".to_string())));
        }
        if faults.contains(&Fault::Unread) && for_applications.chance(2, 3) {
            options.extend(["send_queue", "lane_window", "inbox_bytes"].map(|key| (key, "64KiB".to_string())));
        }
        if faults.contains(&Fault::Queries) && for_queries.chance(1, 3) {
            // A few large answers fill this queue.
            options.push(("send_queue", "64KiB".to_string()));
        }
        if faults.contains(&Fault::Streams) && for_streams.chance(1, 2) {
            options.extend(["stream_window", "lane_window"].map(|key| (key, "64KiB".to_string())));
            options.push(("max_member_streams", (1 + for_streams.index(4)).to_string()));
            options.push(("max_streams", (1 + for_streams.index(8)).to_string()));
        }
        if options.iter().any(|(key, _)| *key == "detector") && rng.chance(1, 2) {
            exceptions.extend((0..n).filter(|i| i % 3 > 0).map(|i| (i, "detector", "swim".to_string())));
        }
        // Drawn last, so that seeds without broadcasts do not depend on it.
        if rng.chance(1, 2) {
            draw_broadcasts(rng, n, chaos, &mut actions, &mut options);
            draw_broadcast_kinds(&mut Rng::new(seed ^ 0x746f_6e65), &mut actions, &mut options);
        }
        let mut plan = Plan {
            seed,
            n,
            options,
            exceptions,
            sealing,
            more_seeds,
            has_host_name,
            clocks,
            chaos,
            faults,
            actions,
            heal,
        };
        let mut for_membership = Rng::new(seed ^ 0x0070_6172_7469_616c);
        if for_membership.chance(1, 5) {
            plan.use_partial_membership(&mut for_membership);
        }
        let mut for_rumors = Rng::new(seed ^ 0x0072_756d_6f72);
        if for_rumors.chance(1, 4) {
            plan.broadcast_by_rumor(&mut for_rumors);
        }
        if Rng::new(seed ^ 0x7369_676e).chance(1, 4) && plan.suits_identities() {
            plan.options.push(("identity", "identity".into()));
        }
        plan
    }

    /// Identities need a key, and room for signatures in a datagram. Checking those takes long, so the cluster is small.
    fn suits_identities(&self) -> bool {
        let options = self.options.iter().map(|(key, value)| (key, value));
        let mut all = options.chain(self.exceptions.iter().map(|(_, key, value)| (key, value)));
        self.sealing == Sealing::Key
            && self.n <= 12
            && !all.any(|(key, value)| *key == "max_datagram" && value == "576B")
    }

    /// `broadcast = rumor`, for all members or for some.
    fn broadcast_by_rumor(&mut self, rng: &mut Rng) {
        let rumor = || "rumor".to_string();
        match rng.chance(1, 4) {
            true => self.exceptions.extend((0..self.n).filter(|_| rng.chance(1, 2)).map(|i| (i, "broadcast", rumor()))),
            false => self.options.push(("broadcast", rumor())),
        }
        for (key, least, most) in [("rumor_fanout", 1, 5), ("rumor_mult", 1, 6)] {
            if rng.chance(1, 3) {
                self.options.push((key, (least + rng.below(most + 1 - least)).to_string()));
            }
        }
        if rng.chance(1, 3) {
            self.options.push(("rumor_batch", ["1KiB", "4KiB"][rng.index(2)].into()));
        }
    }

    /// `membership = partial`. Two things need members that list all others, and are left out: detecting two nodes with
    /// one name, and agreeing on who belongs to a core.
    fn use_partial_membership(&mut self, rng: &mut Rng) {
        let keys = ["active_view", "passive_view", "shuffle_interval", "max_members", "detector"];
        self.options.retain(|(key, _)| !keys.contains(key) && !key.starts_with("phi_"));
        self.exceptions.retain(|(_, key, _)| *key != "detector");
        self.faults.retain(|&fault| fault != Fault::Namesake);
        self.actions.retain(|(_, action)| !matches!(action, Action::AddNamesake(_)));
        if let Heal::Core { .. } = self.heal {
            self.heal = Heal::All { restart: rng.chance(3, 4) };
        }
        self.options.push(("membership", "partial".into()));
        self.options.push(("active_view", ["3", "4", "5", "5", "6"][rng.index(5)].into()));
        self.options.push(("passive_view", ["4", "10", "30"][rng.index(3)].into()));
        self.options.push(("shuffle_interval", format!("{}ms", 500 + rng.below(10_000))));
        if rng.chance(1, 2) {
            draw_broadcasts(rng, self.n, self.chaos, &mut self.actions, &mut Vec::new());
        }
    }
}

/// Usually up to 5 kinds of faults, and in one of ten seeds up to 20.
fn draw_faults(rng: &mut Rng) -> Vec<Fault> {
    let most = if rng.chance(1, 10) { 20 } else { 5 };
    let mut all: Vec<Fault> = Fault::ALL.iter().copied().filter(|&fault| fault < Fault::Messages).collect();
    rng.shuffle(&mut all);
    all.truncate(1 + rng.index(most));
    all
}

/// `names`: how many members there will be at once, at most. `tight`: `max_members` has room for exactly these.
/// `sleeps`: a member sleeps for long, and the others forget the dead meanwhile.
fn draw_options(rng: &mut Rng, names: usize, tight: bool, sleeps: bool) -> Vec<(&'static str, String)> {
    let mut options: Vec<(&'static str, String)> = Vec::new();
    let profile = ["lan", "lan", "lan", "local", "wan"][rng.index(5)];
    options.push(("profile", profile.to_string()));
    // About one seed in three changes each option.
    let mut maybe = |rng: &mut Rng, key: &'static str, value: String| {
        if rng.chance(1, 3) {
            options.push((key, value));
        }
    };
    let ms = |ms: u64| format!("{ms}ms");
    let coin = |rng: &mut Rng| rng.chance(1, 2).to_string();
    let value = coin(rng);
    maybe(rng, "probe_adaptive", value);
    let value = if rng.chance(1, 2) { "robin" } else { "permutation" };
    maybe(rng, "probe_order", value.into());
    for key in ["stream_ping", "nacks", "buddy", "sync_on_mismatch"] {
        let value = coin(rng);
        maybe(rng, key, value);
    }
    for (key, most) in [
        ("indirect_checks", 5),
        ("suspicion_confirmations", 7),
        ("suspicion_probes", 8),
        ("local_health_max", 8),
        ("max_remembered", 3),
    ] {
        let value = rng.below(most + 1).to_string();
        maybe(rng, key, value);
    }
    for (key, least, most) in
        [("gossip_fanout", 1, 6), ("retransmit_mult", 2, 6), ("leave_fanout", 1, 5), ("sync_packets", 1, 8)]
    {
        let value = (least + rng.below(most + 1 - least)).to_string();
        maybe(rng, key, value);
    }
    for (key, least, most) in [("suspicion_mult", 5, 40), ("suspicion_max_mult", 10, 60)] {
        let tenths = least + rng.below(most + 1 - least);
        maybe(rng, key, format!("{}.{}", tenths / 10, tenths % 10));
    }
    for (key, least, most) in [
        ("gossip_flush", 0, 20),
        ("gossip_interval", 20, 300),
        ("gossip_to_dead", 0, 30_000),
        ("flap_half_life", 0, 20_000),
        ("forget_dead", 1_000, 30_000),
        ("forget_left", 1_000, 30_000),
        ("seed_retry_max", 2_000, 15_000),
    ] {
        let value = ms(least + rng.below(most + 1 - least));
        maybe(rng, key, value);
    }
    for (key, values) in [
        ("gossip_budget", ["16KiB", "32KiB", "128KiB"]),
        ("meta_inline", ["0", "64B", "4KiB"]),
        ("max_datagram", ["576B", "1200B", "8900B"]),
        ("max_sessions", ["16", "16", "64"]),
        ("derive_rate", ["10", "20", "100"]),
    ] {
        let value = values[rng.index(3)].to_string();
        maybe(rng, key, value);
    }
    if rng.chance(1, 10) {
        options.push(("transport", "tcp".into()));
    }
    // With φ each member detects failures for itself. A member that forgets a dead one early would learn of it again
    // from the others.
    if rng.chance(1, 4) && !options.iter().any(|(key, _)| *key == "forget_dead") && !sleeps {
        options.push(("detector", "phi".into()));
        options.push(("phi_threshold", format!("{}.0", 8 + rng.below(5))));
        // `normal` is for heartbeats that come directly from their sender.
        let direct = names <= 3 && !options.contains(&("gossip_fanout", "1".into()));
        options.push(("phi_model", if direct { "normal" } else { "exponential" }.into()));
    }
    if sleeps {
        options.push(("forget_dead", "3s".into()));
    }
    if tight {
        options.push(("max_members", names.to_string()));
    }
    // Short intervals, because each run waits until the cluster has healed.
    options.push(("heal_interval", ms(1_000 + rng.below(9_000))));
    options.push(("sync_interval", ms(2_000 + rng.below(18_000))));
    options.push(("app_version", "2".into()));
    options.push(("app_version_min", "2".into()));
    options
}

/// Which members broadcast, when, and how much.
fn draw_broadcasts(
    rng: &mut Rng,
    n: usize,
    chaos: Duration,
    actions: &mut Vec<(Duration, Action)>,
    options: &mut Vec<(&'static str, String)>,
) {
    let (senders, many) = (1 + rng.index(n), rng.chance(1, 4));
    for _ in 0..1 + rng.index(40) {
        let at = Duration::from_millis(rng.below(chaos.as_millis() as u64));
        let len = if rng.chance(1, 5) { 1_000 + rng.index(20_000) } else { rng.index(300) };
        let times = if many { 1 + rng.index(60) } else { 1 + rng.index(4) };
        actions.push((at, Action::Broadcast { by: rng.index(senders), len, times, kind: BroadcastKind::Plain }));
    }
    sort_by_key(actions, |(at, _)| *at);
    for (key, values) in [
        ("active_view", ["3", "4", "6"]),
        ("passive_view", ["0", "3", "10"]),
        ("broadcast_window", ["64KiB", "64KiB", "256KiB"]),
        ("broadcast_keep", ["2s", "10s", "40s"]),
        ("link_queue", ["128KiB", "128KiB", "1MiB"]),
    ] {
        if rng.chance(1, 3) {
            options.push((key, values[rng.index(3)].to_string()));
        }
    }
    options.push(("shuffle_interval", format!("{}ms", 500 + rng.below(10_000))));
}

/// Which broadcasts are ordered or validated.
fn draw_broadcast_kinds(rng: &mut Rng, actions: &mut [(Duration, Action)], options: &mut Vec<(&'static str, String)>) {
    let (ordered, validated) = (rng.chance(1, 3), rng.chance(1, 3));
    for (_, action) in actions {
        let Action::Broadcast { kind, .. } = action else { continue };
        *kind = match rng.index(6) {
            0..3 if ordered => BroadcastKind::Ordered(rng.index(2)),
            3 if validated => BroadcastKind::Validated,
            4 if validated => BroadcastKind::ValidatedInOrder,
            _ => BroadcastKind::Plain,
        };
    }
    if validated {
        options.push(("validation_timeout", ["10ms", "500ms", "5s"][rng.index(3)].to_string()));
        options.push(("validation_bytes", ["64KiB", "64KiB", "1MiB"][rng.index(3)].to_string()));
    }
}

/// Options in which single members differ from the others.
fn draw_exceptions(rng: &mut Rng, n: usize) -> Vec<(Who, &'static str, String)> {
    let choices: [(&'static str, &[&str]); 8] = [
        ("probe_order", &["robin"]),
        ("nacks", &["false"]),
        ("buddy", &["false"]),
        ("stream_ping", &["false"]),
        ("sync_on_mismatch", &["false"]),
        ("indirect_checks", &["0", "1", "5"]),
        ("suspicion_confirmations", &["0", "5"]),
        ("meta_inline", &["0", "1KiB"]),
    ];
    let one = |rng: &mut Rng| {
        let (key, values) = choices[rng.index(choices.len())];
        (rng.index(n), key, values[rng.index(values.len())].to_string())
    };
    (0..1 + rng.index(n)).map(|_| one(rng)).collect()
}

fn draw_heal(rng: &mut Rng, n: usize) -> Heal {
    if n < 5 || rng.chance(2, 3) {
        return Heal::All { restart: rng.chance(3, 4) };
    }
    // The first member is the seed of all others, so it is well. At most a fifth of the members keep a fault: if more
    // of them had half a link, the others could not agree on which members are well.
    let mut members = (1u64 << n) - 1;
    for _ in 0..1 + rng.index(n / 5) {
        members &= !(1 << (1 + rng.index(n - 1)));
    }
    let all = [
        LastingFault::Down,
        LastingFault::Paused,
        LastingFault::Blocked,
        LastingFault::Mute,
        LastingFault::Deaf,
        LastingFault::HalfCut,
        LastingFault::LosesIn,
        LastingFault::LosesOut,
        LastingFault::Slow,
    ];
    // Up to three kinds at a time.
    let kinds: Vec<LastingFault> = (0..1 + rng.index(3)).map(|_| all[rng.index(all.len())]).collect();
    Heal::Core { members, lasting_faults: (0..n).map(|_| kinds[rng.index(kinds.len())]).collect() }
}
