//! A running node gets a whole new configuration. All options that can change at once do so, or nothing changes.

use std::time::Duration;

use crate::support::{LIMIT, Witness, all_list, config, set};
use bruit_core::config::{Config, Detector};
use bruit_core::error::Code;
use bruit_core::runtime::{Node, Wait};
#[cfg(feature = "sim")]
use bruit_core::sim::World;
use bruit_core::view::{Event, EventKind, MemberState, changed};

const FOR: Wait = Wait::For(LIMIT);

fn with_profile(profile: &str) -> Config {
    let mut config = Config::new();
    set(&mut config, "bind", "127.0.0.1:0");
    set(&mut config, "profile", profile);
    config
}

fn metadata(witness: &Witness, of: &str) -> Vec<(String, String)> {
    let view = witness.view();
    let Some(member) = view.find(of) else { return Vec::new() };
    member.meta.iter().map(|(k, v)| (k.to_string(), String::from_utf8_lossy(v).into_owned())).collect()
}

/// Changing one option after the other would break the rules between options on the way from one profile to another.
#[test]
fn every_profile_can_follow_every_other() {
    let node = Node::new(&with_profile("lan"), None).unwrap();
    node.start().unwrap();
    for profile in ["wan", "lan", "local", "wan", "local", "lan"] {
        let new = with_profile(profile);
        let later = node.configure(&new).unwrap();
        for desc in Config::descs().iter().filter(|desc| desc.live) {
            assert_eq!(node.get(desc.key), new.get(desc.key), "{profile}");
        }
        // The node keeps the old values of the options that it names, and has the new values of all others.
        for desc in Config::descs() {
            assert_eq!(later.contains(&desc.key), node.get(desc.key) != new.get(desc.key), "{profile}: {}", desc.key);
        }
        assert_eq!(later.is_empty(), profile == "lan", "{later:?}");
    }
    assert_eq!(node.configure(&with_profile("lan")), Ok(vec![]), "again: nothing to do");
}

#[test]
fn options_that_need_a_restart_are_named_each_time() {
    let node = Node::new(&with_profile("lan"), None).unwrap();
    node.start().unwrap();
    let mut new = with_profile("lan");
    set(&mut new, "bind", "127.0.0.2:0");
    set(&mut new, "max_links", "65");
    for _ in 0..2 {
        assert_eq!(node.configure(&new), Ok(vec!["bind", "max_links"]));
    }
    assert_eq!(node.get("bind").unwrap(), "127.0.0.1:0");
}

#[test]
fn a_refused_configuration_changes_nothing() {
    let mut old = with_profile("lan");
    set(&mut old, "detector", "phi");
    old.set_meta("role", Some(b"db")).unwrap();
    let node = Node::new(&old, None).unwrap();
    node.start().unwrap();
    let refused = |change: fn(&mut Config), code, words: &str| {
        let mut new = old.clone();
        set(&mut new, "gossip_interval", "222ms");
        new.set_meta("role", Some(b"web")).unwrap();
        new.add_seed("127.0.0.1:1").unwrap();
        change(&mut new);
        let e = node.configure(&new).unwrap_err();
        assert_eq!(e.code, code, "{e}");
        assert!(e.text.contains(words) && e.text.ends_with("; nothing changed"), "{e}");
        for desc in Config::descs() {
            assert_eq!(node.get(desc.key), old.get(desc.key));
        }
        assert_eq!((node.get("seeds"), node.get("meta.role")), (Ok(String::new()), Ok("db".into())));
    };
    refused(|c| c.probe_timeout = c.probe_interval, Code::Invalid, "less than probe_interval");
    refused(|c| c.bind = "0.0.0.0:0".into(), Code::Auth, "there is no key");
    // The configuration is valid by itself. But the heartbeats continue until a restart, and these two options do not
    // fit them.
    let short = |c: &mut Config| (c.detector, c.phi_max_interval) = (Detector::Swim, Duration::from_millis(900));
    refused(short, Code::Invalid, "until a restart the node keeps its old detector");
    // Only the node knows the metadata that it got meanwhile, which leaves no room.
    node.set_meta(&[("big", Some(&[b'x'; 60_000]))]).unwrap();
    refused(|c| c.set_meta("more", Some(&[b'x'; 6_000])).unwrap(), Code::TooBig, "metadata would take");
}

#[test]
fn changes_of_metadata_are_one_update_for_peers() {
    let a = Witness::start(&config("a", &[]));
    let mut settings = config("b", &[&a.address()]);
    for (key, value) in [("role", "db"), ("zone", "north"), ("shard", "1")] {
        settings.set_meta(key, Some(value.as_bytes())).unwrap();
    }
    let b = Witness::start(&settings);
    b.node.set_meta(&[("load", Some(b"7"))]).unwrap();
    a.until("b's metadata is known", |w| metadata(w, "b").len() == 4);
    a.forget_events();
    settings.set_meta("role", Some(b"web")).unwrap();
    settings.set_meta("zone", None).unwrap();
    settings.set_meta("rack", Some(b"9")).unwrap();
    assert_eq!(b.node.configure(&settings), Ok(vec![]));
    let expected = [("load", "7"), ("rack", "9"), ("role", "web"), ("shard", "1")];
    let expected = expected.map(|(k, v)| (k.to_owned(), v.to_owned()));
    a.until("all changes are there", |w| metadata(w, "b") == expected);
    let updates = |w: &Witness| {
        let of_metadata = |e: &Event| e.kind == EventKind::Update && e.changed & changed::META != 0;
        w.events().into_iter().filter(of_metadata).count()
    };
    a.until("it is reported", |w| updates(w) > 0);
    assert_eq!(updates(&a), 1);
    assert_eq!((b.node.get("meta.load"), b.node.get("meta")), (Ok("7".into()), Ok("load, rack, role, shard".into())));
}

#[test]
fn new_seeds_are_contacted_by_a_node_that_is_alone_and_by_one_that_is_not() {
    let [a, b, c] = ["a", "b", "c"].map(|name| {
        let mut settings = config(name, &[]);
        // Within this test nothing else makes the node call its seeds.
        for key in ["heal_interval", "seed_retry_min", "seed_retry_max"] {
            set(&mut settings, key, "1m");
        }
        (Witness::start(&settings), settings)
    });
    let adopt = |(node, settings): &(Witness, Config), seed: &Witness| {
        let mut new = settings.clone();
        let port = seed.node.address().unwrap().port();
        new.add_seed(&format!("localhost:{port}")).unwrap();
        assert_eq!(node.node.configure(&new), Ok(vec![]));
        assert_eq!(node.node.get("seeds"), Ok(format!("localhost:{port}")));
    };
    adopt(&b, &a.0);
    a.0.until("b is here", |w| w.state_of("b") == Some(MemberState::Alive));
    adopt(&b, &c.0);
    all_list(&[a.0, b.0, c.0], 3);
}

/// The engine and its driver refer to seeds by their number in the list, and these numbers change with the list.
#[cfg(feature = "sim")]
#[test]
fn seeds_that_change_during_a_lookup_are_still_called() {
    for seed in 0..20 {
        let mut world = World::new(seed);
        let [a, b] = ["a", "b"].map(|name| world.add(name, Config::new()));
        let mut config = Config::new();
        config.seeds = vec!["10.9.9.9:1".into(), "10.9.9.8:1".into()];
        let c = world.add("c", config.clone());
        world.run_for(Duration::from_millis(seed * 37));
        config.seeds = vec![world.address(a).to_string()];
        world.call(c, |e, now, out| e.configure(now, config.clone().into(), out)).unwrap();
        world.run_until(Duration::from_secs(2), |w| w.live(c) == 2).expect("a is called at once");
        config.seeds.insert(0, world.address(b).to_string());
        world.call(c, |e, now, out| e.configure(now, config.clone().into(), out)).unwrap();
        world.run_until(Duration::from_secs(2), |w| w.live(c) == 3).expect("b is called, though c is not alone");
    }
}

#[test]
fn a_node_that_was_not_started_starts_with_the_new_configuration() {
    let a = Witness::start(&config("a", &[]));
    let settings = config("b", &[]);
    let node = Node::new(&settings, None).unwrap();
    let mut new = config("b", &[&a.address()]);
    new.set_meta("role", Some(b"db")).unwrap();
    assert_eq!(node.configure(&new), Ok(vec![]));
    assert_eq!(node.get("meta.role"), Ok("db".into()));
    node.start().unwrap();
    a.until("b has come with its metadata", |w| metadata(w, "b").len() == 1);
    node.leave(FOR).unwrap();
    assert_eq!(node.configure(&settings).unwrap_err().code, Code::State);
    node.free().unwrap();
    assert_eq!(node.configure(&settings).unwrap_err().code, Code::State);
    assert_eq!(node.get("nmae").unwrap_err().code, Code::NotFound);
}
