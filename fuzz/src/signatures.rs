//! Signed broadcasts, deltas and pages that a relay alters. Whatever passes verification is what its author has signed.

use std::sync::{Arc, LazyLock};

use bruit_core::Config;
use bruit_core::config::Authorship;
use bruit_core::crdt::replica::{Kind, Outcome, Replica, ReplicaPeer};
use bruit_core::key_memory::KeyMemory;
use bruit_core::replication::notary::Notary;
use bruit_core::session::Replicated;
use bruit_core::sim::world::identities::{certify, identity};
use bruit_core::time::{Duration, Instant, Now, Wall};
use bruit_core::wire::authorship::{ProofVerifier, Signer, broadcast_leaf};
use bruit_core::wire::certificate::Role;
use bruit_core::wire::extensions::{self, AUTHORSHIP};
use bruit_core::wire::frame::{Frame, Frames, Gossip, Way};
use bruit_core::wire::history::broadcasts_in;
use bruit_core::wire::identity::Verifier;

use crate::collections::{name, run_id, settings};
use crate::script::Script;

const NOW: Now = Now { mono: Instant::from_nanos(1_000_000_000), wall: Wall(1_700_000_000_000) };
const TEXTS: [&[u8]; 3] = [b"one", b"two", b"three"];

static CONFIG: LazyLock<Config> = LazyLock::new(|| {
    let mut config = Config::new();
    certify(&mut config, Role::Member, Authorship::Require);
    config
});

/// The author and the receiver.
static SIGNERS: LazyLock<[Arc<Signer>; 2]> = LazyLock::new(|| {
    [0, 1].map(|i| {
        Arc::new(Signer::new(Arc::new(KeyMemory::boxed(identity(&CONFIG, &name(i)))), &CONFIG.cluster, name(i)))
    })
});

pub fn run(data: &[u8]) {
    let script = &mut Script::new(data);
    match script.below(4) {
        0 => crate::decoders::proofs(script.rest()),
        1 => broadcasts(script),
        which => values(script, which == 2),
    }
}

fn broadcasts(script: &mut Script<'_>) {
    let (origin, way, mut packet) = (run_id(0), Way::default(), Vec::new());
    let gossip = |(seq, data)| Gossip {
        origin,
        seq,
        hops: 1,
        age: 0,
        way,
        topic: "t",
        data,
        after: seq - 1,
        terms: &[],
        by: None,
    };
    let sent = Vec::from_iter((1..).zip(TEXTS).map(gossip));
    SIGNERS[0].sign(&Vec::from_iter(sent.iter().map(|one| broadcast_leaf(&mut Vec::new(), one))), |at, proof| {
        let mut terms = Vec::new();
        extensions::push(&mut terms, AUTHORSHIP, |w| w.0.extend(proof));
        Frame::Gossip(Gossip { terms: &terms, ..sent[at] }).write(&mut packet);
    });
    let (is_altered, mut unproven) = (script.alter(&mut packet), Vec::new());
    Verifier::of(&CONFIG, &CONFIG.authorities()).find_unproven(&packet, &mut unproven);
    assert!(is_altered || unproven.is_empty());
    for got in Frames::parse(&packet).into_iter().flatten().flat_map(|frame| broadcasts_in(&frame)) {
        assert!(!unproven.is_empty() || sent.contains(&Gossip { hops: 1, age: 0, way, terms: &[], by: None, ..got }));
    }
}

fn values(script: &mut Script<'_>, by_page: bool) {
    let [mut author, mut receiver] = [0, 1].map(|i| {
        let mut replica = Replica::new(settings(Kind::Map, Duration::ZERO, i, 1 + i as u64), 0);
        let verifier = ProofVerifier::new(&CONFIG.cluster, &CONFIG.authorities());
        replica.peers_mut().notary =
            Some(Box::new(Notary::new(SIGNERS[i].clone(), Some(verifier), Default::default())));
        replica
    });
    TEXTS.iter().for_each(|text| _ = author.put(NOW, text, text, None));
    let (mut message, last) = author.next_delta(NOW.mono).expect("it has written");
    author.sent(last);
    if by_page {
        let (mut pull, mut page) = (Outcome::default(), Outcome::default());
        let peer = ReplicaPeer { name: name(0), run: run_id(0), writer: author.writer(), is_live: true };
        receiver.set_peers(NOW, vec![peer], &mut pull);
        pull.outgoing.iter().for_each(|one| author.receive(NOW, (run_id(1), &name(1)), &one.bytes, &mut page));
        message = page.outgoing.pop().expect("a pull is answered").bytes;
    }
    let is_altered = script.alter(&mut message);
    receiver.receive(NOW, (run_id(0), &name(0)), &message, &mut Outcome::default());
    assert!(is_altered || !receiver.is_empty());
    for item in receiver.list(NOW.mono, &[]) {
        assert_eq!(receiver.name(item.dot), Some(&name(0)));
        assert_eq!(author.get(NOW.mono, &item.key), Some(item));
    }
}
