//! Simulated runs as text, in tests/transcripts. A change of the protocol shows there as a readable difference.
//!
//! `BRUIT_UPDATE=1 cargo test --test simulated transcripts::` rewrites them.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use bruit_proto::config::Config;
use bruit_proto::view::{EventKind, MemberState};
use bruit_sim::transcript::Transcript;
use bruit_sim::{Duration, Network, World, world};

/// A cluster of `a`, `b`, …, and its transcript.
struct Scene {
    world: World,
    script: Transcript,
    nodes: Vec<usize>,
    /// Whether the text has packets that only probe, too.
    all: bool,
}

impl Scene {
    /// `n` members that have listed each other for some time.
    fn of(n: usize) -> Scene {
        let mut world = World::new(1);
        let nodes: Vec<usize> = (0..n).map(|i| world.add(NAMES[i], config(i > 0))).collect();
        world.run_until(secs(20), |w| w.all_list(&nodes, n)).expect("they find each other");
        world.run_for(secs(5));
        let script = Transcript::of(&mut world);
        Scene { world, script, nodes, all: false }
    }

    fn note(&mut self, text: &str) {
        self.script.note(&mut self.world, text);
    }

    fn run(&mut self, ms: u64) {
        self.world.run_for(Duration::from_millis(ms));
    }

    fn until(&mut self, done: impl FnMut(&mut World) -> bool) {
        self.world.run_until(secs(60), done).expect("it comes to that");
    }

    /// Runs until all of these nodes list `of` in that state.
    fn until_all(&mut self, who: &[usize], of: usize, state: MemberState) {
        let who: Vec<usize> = who.iter().map(|&i| self.nodes[i]).collect();
        let of = self.nodes[of];
        self.until(|w| who.iter().all(|&i| w.state(i, of) == Some(state)));
    }

    fn set(&mut self, who: usize, key: &str, value: &[u8]) {
        self.world.call(self.nodes[who], |e, now, out| e.set_meta(now, &[(key, Some(value))], out)).expect("it fits");
    }
}

const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

/// With the first node as seed, or without one.
fn config(seeded: bool) -> Config {
    let mut config = Config::new();
    config.seeds = if seeded { vec![world::address(0).to_string()] } else { Vec::new() };
    config
}

/// The name of the file, an explanation for the reader, and the run.
type Row = (&'static str, &'static str, fn() -> Scene);

const SCENES: &[Row] = &[
    ("join", JOIN, join),
    ("join-third", JOIN_THIRD, join_third),
    ("relay", RELAY, relay),
    ("refute", REFUTE, refute),
    ("death", DEATH, death),
    ("frozen", FROZEN, frozen),
    ("leave", LEAVE, leave),
    ("restart", RESTART, restart),
    ("new-address", NEW_ADDRESS, new_address),
    ("name-in-use", NAME_IN_USE, name_in_use),
    ("partition", PARTITION, partition),
    ("metadata", METADATA, metadata),
    ("missed", MISSED, missed),
    ("udp-blocked", UDP_BLOCKED, udp_blocked),
];

const JOIN: &str = "\
The first two members find each other. b knows only the address of a. The answer to HELLO is a COOKIE. It costs a no
memory, and it proves that b has the address that it claims. JOIN returns the cookie and brings the record of b. The
answer is WELCOME. Then b pulls the table of a in parts, and reports SETTLED when it has all of it. ALIVE and RECORD
are news that rides on other packets.";

fn join() -> Scene {
    let mut world = World::new(1);
    let mut nodes = vec![world.add("a", config(false))];
    world.run_for(secs(5));
    let mut script = Transcript::of(&mut world);
    script.note(&mut world, "b starts");
    nodes.push(world.add("b", config(true)));
    world.run_for(Duration::from_millis(900));
    Scene { world, script, nodes, all: false }
}

const JOIN_THIRD: &str = "\
c joins through a. b learns of c by gossip within milliseconds: see RECORD c on its way from a to b. c learns of b
from the table that it pulls, and lists both as alive at once. A member that gets news for the first time forwards it
at once (0.004, 0.005, 0.014), and later several times with its PINGs and ACKs, for members that missed it.";

fn join_third() -> Scene {
    let mut scene = Scene::of(2);
    scene.note("c starts");
    let c = scene.world.add("c", config(true));
    scene.nodes.push(c);
    scene.run(700);
    scene
}

const RELAY: &str = "\
The indirect probe of SWIM. Nothing passes between b and c any more, but both reach all others. If a PING gets no ACK
in time, its sender asks others with PING_REQ. They ping the target and forward its ACK with the number of the first
PING. So no member is suspected. (A relay that gets no answer either sends a NACK: see death.txt.)";

fn relay() -> Scene {
    let mut scene = Scene::of(4);
    scene.all = true;
    scene.note("b and c are cut off from each other");
    let (b, c) = (scene.nodes[1], scene.nodes[2]);
    scene.world.cut(b, c);
    scene.world.cut(c, b);
    // Until a relay is asked, and a little longer.
    let asked = |w: &World| w.traffic().packets[10];
    let before = asked(&scene.world);
    scene.until(|w| asked(w) > before);
    scene.run(200);
    scene
}

const REFUTE: &str = "\
c is paused for longer than a probe and the repeated pings after it take, and is suspected. The member that suspects
it says so at once, and asks others to probe it as well. When c runs again, the next PING to it has the suspicion
(Lifeguard's buddy system). c raises its incarnation, which only c may do: ALIVE c 1 overrides every SUSPECT c 0. c
also answers the packets that have waited.";

fn refute() -> Scene {
    let mut scene = Scene::of(3);
    let c = scene.nodes[2];
    scene.note("c is paused (SIGSTOP)");
    scene.world.pause(c);
    scene.until_all(&[0, 1], 2, MemberState::Suspect);
    scene.run(300);
    scene.note("c runs again");
    scene.world.resume(c);
    scene.until_all(&[0, 1], 2, MemberState::Alive);
    scene.run(150);
    scene
}

const DEATH: &str = "\
The machine of c loses power. Its prober asks the only other member for an indirect ping, repeats its own pings, and
then suspects c. The other member pings c itself and suspects it, too. The more members suspect it (\"by 2\"), the
less time c has to refute. That time began when c became silent. Then c is DEAD, and gossip spreads that. c is
informed as well, in case it is alive.";

fn death() -> Scene {
    let mut scene = Scene::of(3);
    scene.note("c loses power");
    scene.world.power_off(scene.nodes[2]);
    scene.until_all(&[0, 1], 2, MemberState::Dead);
    scene.run(50);
    scene
}

const FROZEN: &str = "\
The machine of c was suspended until the others had declared c dead and no longer sent news about it. Now it wakes up,
and knows nothing of that. c says that it is alive in incarnation 0, which is old news. If the others ignored it, c
would stay dead for ever (issue 345 of memberlist). So a member that c pings answers DEAD together with the ACK. c
refutes with a higher incarnation, and is alive again.";

fn frozen() -> Scene {
    let mut scene = Scene::of(3);
    let [a, b, c] = scene.nodes[..] else { panic!("three") };
    scene.world.pause(c);
    // A suspended machine keeps no queue of packets.
    scene.world.cut(a, c);
    scene.world.cut(b, c);
    scene.until_all(&[0, 1], 2, MemberState::Dead);
    scene.run(40_000);
    scene.world.heal();
    scene.script = Transcript::of(&mut scene.world);
    scene.all = true;
    scene.note("c wakes up");
    scene.world.resume(c);
    scene.until_all(&[0, 1], 2, MemberState::Alive);
    scene.run(20);
    scene
}

const LEAVE: &str = "\
c leaves. It informs a few members and pings them until enough of them have answered. Then it knows that the news will
spread, reports LEAVE_DONE and sends nothing more. LEFT is final for this run. No member suspects c because it is
silent.";

fn leave() -> Scene {
    let mut scene = Scene::of(4);
    scene.all = true;
    scene.note("c's application leaves");
    let c = scene.nodes[2];
    scene.world.call(c, |e, now, out| e.leave(now, secs(5), out)).expect("it is a member");
    scene.until(|w| w.events(c).iter().any(|(_, e)| e.kind == EventKind::LeaveDone));
    scene.run(100);
    scene
}

const RESTART: &str = "\
b crashes and restarts at once with the same name and address. This is another run (b/2) with a higher epoch, and it
remembers nothing. No member has noticed the crash. A higher epoch always wins, so the JOIN of b/2 replaces the old
run: the event is ALIVE, \"other epoch\".";

fn restart() -> Scene {
    let mut scene = Scene::of(3);
    scene.note("b crashes and is started again");
    scene.world.restart(scene.nodes[1], None);
    scene.run(300);
    scene
}

const NEW_ADDRESS: &str = "\
b crashes and restarts at another address, while the others still list the old run as alive. The new node could be an
impostor. So a first probes the old run: by datagram, by stream, and through c. Meanwhile b/2 calls again, and has to
wait. When the old run has not answered for the time of a probe, the next JOIN of b/2 is accepted: \"other address,
other epoch\".";

fn new_address() -> Scene {
    let mut scene = Scene::of(3);
    scene.note("b crashes, and is started on another machine");
    scene.all = true;
    scene.world.kill(scene.nodes[1]);
    scene.world.restart(scene.nodes[1], Some(world::address(100)));
    scene.run(1_300);
    scene
}

const NAME_IN_USE: &str = "\
A second node has the name b. The first one answers when a probes it, so the second is refused, and a WARNING event
informs its application. The second node keeps trying. The holder of the name gets only a few PINGs, by datagram and
by stream.";

fn name_in_use() -> Scene {
    let mut scene = Scene::of(3);
    scene.note("another b starts");
    scene.all = true;
    let other = scene.world.add("b", config(true));
    scene.nodes.push(other);
    scene.until(|w| w.events(other).iter().any(|(_, e)| e.kind == EventKind::Warning));
    scene.run(50);
    scene
}

const PARTITION: &str = "\
c was cut off from a and b until each side had declared the other dead, and now the cut has ended. From time to time
each member calls the address of a lost one with a HELLO, like a new node. From the COOKIE c learns that a lists it as
dead, and refutes. The JOIN of c informs a in the same way, and a refutes. b learns of it as all dead members do, and
refutes. No node restarts, and c loses no data.";

fn partition() -> Scene {
    let mut scene = Scene::of(3);
    let (left, right) = scene.nodes.split_at(2);
    scene.world.part(left, right);
    scene.until_all(&[0, 1], 2, MemberState::Dead);
    scene.until_all(&[2], 0, MemberState::Dead);
    scene.until_all(&[2], 1, MemberState::Dead);
    scene.run(40_000);
    scene.world.heal();
    scene.script = Transcript::of(&mut scene.world);
    scene.note("the partition ends");
    scene.until(|w| w.all_list(&[0, 1, 2], 3));
    scene.run(50);
    scene
}

const METADATA: &str = "\
b changes a small key, and gossip carries the change itself (STATE 0..1: from version 0 to 1). Then b sets a key with
five thousand bytes, which is too much for a rumor. So gossip only announces it (STATE_NEWS), and a member that lacks
it pulls it from the sender of the announcement (STATE_PULL). The answer is too large for a datagram and goes by
stream.";

fn metadata() -> Scene {
    let mut scene = Scene::of(3);
    scene.note("b sets a small key");
    scene.set(1, "zone", b"eu");
    scene.run(400);
    scene.note("b sets a large one");
    scene.set(1, "routes", &[7; 5_000]);
    scene.run(400);
    scene
}

const MISSED: &str = "\
While nothing reaches c, b changes its metadata. The rumor is sent a limited number of times, and that is over before
c receives packets again. But the fingerprints in every PING and ACK differ now. A member that notices this sends a
DIGEST with the sums of its buckets. SUMMARY lists a bucket that differs, WANT asks for newer records, and RECORD
brings them.";

fn missed() -> Scene {
    let mut scene = Scene::of(3);
    let [a, b, c] = scene.nodes[..] else { panic!("three") };
    scene.world.cut(a, c);
    scene.world.cut(b, c);
    scene.note("nothing reaches c, and b sets a key");
    scene.set(1, "zone", b"eu");
    scene.run(400);
    scene.note("packets reach c again");
    scene.world.heal();
    scene.until(|w| w.view(c).find("b").is_some_and(|m| m.meta.contains_key("zone")));
    scene.run(100);
    scene
}

const UDP_BLOCKED: &str = "\
A firewall drops all datagrams. PING and PING_REQ are lost, but there is also a PING by stream (⇒). Its answer shows
that the member is alive, so no member is suspected. When this has happened twice, the application gets a warning,
once a minute for each member.";

fn udp_blocked() -> Scene {
    let mut scene = Scene::of(3);
    scene.all = true;
    scene.note("a firewall drops datagrams");
    scene.world.set_network(Network { udp_blocked: true, ..Network::default() }).expect("valid");
    scene.run(2_500);
    scene
}

/// The file of that transcript.
fn file(name: &str) -> PathBuf {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/transcripts");
    PathBuf::from(folder).join(format!("{name}.txt"))
}

fn written(&(_, about, scene): &Row) -> String {
    let mut scene = scene();
    let mut text: String = about.lines().map(|line| format!("# {line}\n")).collect();
    if !scene.all {
        text.push_str("# Packets that only probe are counted instead of shown, if they arrive.\n");
    }
    text.push('\n');
    text + &scene.script.text(&mut scene.world, scene.all)
}

/// Lines that only one of the two texts has, with the lines around them.
fn difference(kept: &str, now: &str) -> String {
    let (kept, now): (Vec<&str>, Vec<&str>) = (kept.lines().collect(), now.lines().collect());
    let same = kept.iter().zip(&now).take_while(|(a, b)| a == b).count();
    let tail = kept[same..].iter().rev().zip(now[same..].iter().rev()).take_while(|(a, b)| a == b).count();
    let lines = |sign: char, lines: &[&str]| lines.iter().map(|l| format!("{sign} {l}\n")).collect::<String>();
    lines(' ', &kept[same.saturating_sub(2)..same])
        + &lines('-', &kept[same..kept.len() - tail])
        + &lines('+', &now[same..now.len() - tail])
}

#[test]
fn the_runs_match_their_transcripts() {
    let mut changed = String::new();
    for row in SCENES {
        let (path, now) = (file(row.0), written(row));
        if std::env::var_os("BRUIT_UPDATE").is_some() {
            fs::create_dir_all(path.parent().expect("a folder")).expect("the folder can be made");
            fs::write(&path, &now).expect("the transcript can be written");
        }
        let kept = fs::read_to_string(&path).unwrap_or_default();
        if kept != now {
            changed += &format!("--- {}\n{}\n", path.display(), difference(&kept, &now));
        }
    }
    assert!(changed.is_empty(), "\n{changed}If this difference is intended, run the test with BRUIT_UPDATE=1.");

    let folder = fs::read_dir(file("x").parent().expect("a folder")).expect("it is there");
    let files: BTreeSet<PathBuf> = folder.map(|entry| entry.expect("readable").path()).collect();
    let scenes: BTreeSet<PathBuf> = SCENES.iter().map(|row| file(row.0)).collect();
    assert_eq!(files.len(), scenes.len(), "there are transcripts that no scene writes");
}

#[test]
fn every_transcript_is_short_and_explained() {
    for row in SCENES {
        let text = written(row);
        let (about, run): (Vec<&str>, Vec<&str>) = text.lines().partition(|line| line.starts_with('#'));
        assert!((2..=5).contains(&about.len()), "{}: {} lines of explanation", row.0, about.len());
        assert!((10..=80).contains(&run.len()), "{}: {} lines", row.0, run.len());
        assert!(text.lines().all(|line| line.chars().count() <= 160), "{}: a line that is too long", row.0);
    }
}
