extern crate std;

use alloc::boxed::Box;
use alloc::vec;

use proptest::prelude::*;

use super::*;
use crate::rng::Rng;
use crate::time::{Duration, Now, Wall};
use crate::wire::certificate::Role;

const KEY: [u8; 32] = [3; 32];
const OLD_KEY: [u8; 32] = [4; 32];
const LIMITS: Limits = Limits { max_sessions: 8, derive_rate: 1000 };
const T0: Instant = Instant::from_nanos(1_000_000_000);

struct Node {
    envelope: Envelope,
    sessions: Sessions,
}

impl Node {
    fn of(label: &str, keys: &[[u8; 32]], id: u64, limits: Limits) -> Node {
        let envelope = Envelope::new(label, keys, run(id), [9; 32], limits);
        let sessions = envelope.sessions();
        Node { envelope, sessions }
    }

    /// Lists the runs 1 to 9.
    fn member(label: &str, keys: &[[u8; 32]], id: u64) -> Node {
        let mut node = Node::of(label, keys, id, LIMITS);
        (1..10).for_each(|other| node.sessions.set_member(T0, run(other), true));
        node
    }

    fn new(id: u64) -> Node {
        Node::member("test", &[KEY], id)
    }

    fn plain(id: u64) -> Node {
        Node::member("test", &[], id)
    }

    fn seal(&self, to: u64, frames: &[u8]) -> Vec<u8> {
        self.seal_with(Handshake::default(), to, frames)
    }

    fn seal_with(&self, handshake: Handshake, to: u64, frames: &[u8]) -> Vec<u8> {
        let mut buf = room(frames);
        self.envelope.seal_with(handshake, RunId::new(to), &mut buf);
        buf
    }

    fn seal_record(&self, to: u64, frames: &[u8]) -> Vec<u8> {
        let mut buf = room(frames);
        self.envelope.seal_record(RunId::new(to), &mut buf);
        buf
    }

    fn open_from(&mut self, now: Instant, from: &str, packet: &[u8]) -> Result<(RunId, bool, Vec<u8>), Reject> {
        let (mut bytes, from) = (packet.to_vec(), from.parse().unwrap());
        let opened = self.envelope.open(&mut self.sessions, now, from, &mut bytes);
        opened.map(|o| (o.from, o.stranger, o.frames.to_vec()))
    }

    fn open_at(&mut self, now: Instant, packet: &[u8]) -> Result<(RunId, bool, Vec<u8>), Reject> {
        self.open_from(now, FROM, packet)
    }

    fn open(&mut self, packet: &[u8]) -> Result<(RunId, bool, Vec<u8>), Reject> {
        self.open_at(T0, packet)
    }

    fn open_record(&mut self, packet: &[u8]) -> Result<(RunId, bool, Vec<u8>), Reject> {
        let (mut bytes, from) = (packet.to_vec(), FROM.parse().unwrap());
        let opened = self.envelope.open_record(&mut self.sessions, T0, (from, 0), &mut bytes);
        opened.map(|o| (o.from, o.stranger, o.frames.to_vec()))
    }

    /// The handshake that the datagram's sender gets in reply.
    fn reply(&mut self, now: Instant, packet: &[u8]) -> Handshake {
        let (mut bytes, from) = (packet.to_vec(), FROM.parse().unwrap());
        self.envelope.open(&mut self.sessions, now, from, &mut bytes).unwrap().reply
    }

    /// Makes `other` answer this node's challenge, if it has to.
    fn meet(&mut self, now: Instant, other: &Node) {
        let id = self.envelope.run.get();
        let reply = self.reply(now, &other.seal(id, b""));
        if reply.challenge != 0 {
            let answer = Handshake::new(0, reply.challenge);
            self.open_at(now, &other.seal_with(answer, id, b"")).unwrap();
        }
    }

    fn next_held(&mut self) -> Option<Vec<u8>> {
        self.sessions.next_held().map(|held| held.frames)
    }
}

const FROM: &str = "192.0.2.1:7";

fn run(id: u64) -> RunId {
    RunId::new(id).unwrap()
}

fn room(frames: &[u8]) -> Vec<u8> {
    [&[0; HEADER], frames].concat()
}

fn hex(text: &str) -> Vec<u8> {
    (0..text.len()).step_by(2).map(|i| u8::from_str_radix(&text[i..i + 2], 16).unwrap()).collect()
}

/// The bytes were computed independently of this code, with Python's `cryptography` (ChaCha20Poly1305, HKDFExpand),
/// `hmac` and `zlib.crc32`, from the table at the top of `encryption.rs`.
#[test]
fn the_bytes_are_those_of_the_table() {
    let key: [u8; 32] = core::array::from_fn(|i| i as u8);
    let (me, to) = (0x0123_4567_89ab_cdef, 0xfedc_ba98_7654_3210);
    let keyed = Node::of("golden", &[key], me, LIMITS);
    let datagram = "0200f53aefcdab896745230101000000000032544c3ae7af906f1372bff4fdc0c66a2f6bc67d87";
    let record = "0200f53aefcdab8967452301010000000000b07d06b2e9ae5174025333a53cd625e0e177f1dfa9";
    let to_stranger = "0201f53aefcdab89674523010200000000002f342b40826db05106c38ae25455dafefa7907b1c0";
    let answer = "0204f53aefcdab8967452301030000000000733aa23d60943c7a22e36806df615a9c13826565b4706b065fa3bdd83b4552c0c231bf1bd5f76039a5ee6dfe338eadd5434d775b30";
    assert_eq!(keyed.seal(to, b"bruit"), hex(datagram));
    assert_eq!(keyed.seal_record(to, b"bruit"), hex(record));
    assert_eq!(keyed.seal(0, b"bruit"), hex(to_stranger));
    assert_eq!(keyed.seal_with(Handshake::new(7, 9), to, b"bruit"), hex(answer));

    let plain = Node::of("golden", &[], me, LIMITS);
    let in_clear = "02020000efcdab89674523010100000000006272756974b469e51c000000000000000000000000";
    assert_eq!(plain.seal(to, b"bruit"), hex(in_clear));

    let now = Now { mono: T0 + Duration::from_secs(38), wall: Wall(0) };
    let cookie = CookieJar::new([7; 32]).cookie(now, "192.0.2.1:18946".parse().unwrap(), run(me));
    assert_eq!(cookie[..], hex("836e1eeb2bdb7371f28ef9922a588b4e"));
}

#[test]
fn what_is_sealed_for_a_run_opens_there_and_names_its_sender() {
    let (a, mut b) = (Node::new(1), Node::new(2));
    assert_eq!(b.open(&a.seal(2, b"news")), Ok((run(1), false, b"news".to_vec())));
    assert_eq!(b.open_record(&a.seal_record(2, b"more")), Ok((run(1), false, b"more".to_vec())));
    assert_eq!(b.open(&a.seal(2, b"")), Ok((run(1), false, vec![])));
    assert_eq!(b.sessions.len(), 1);
}

#[test]
fn frames_are_not_readable_in_a_sealed_packet() {
    let packet = Node::new(1).seal(2, b"top secret frames");
    assert!(!packet.windows(4).any(|w| b"top secret frames".windows(4).any(|v| v == w)));
}

#[test]
fn sealing_into_reserved_room_does_not_reallocate() {
    let node = Node::new(1);
    let mut buf = Vec::with_capacity(OVERHEAD + 5);
    buf.extend_from_slice(&room(b"bruit"));
    let place = buf.as_ptr();
    node.envelope.seal(Some(run(2)), &mut buf);
    assert_eq!((buf.as_ptr(), buf.len()), (place, OVERHEAD + 5));
}

#[test]
fn every_flipped_bit_is_refused() {
    for (a, mut b) in [(Node::new(1), Node::new(2)), (Node::plain(1), Node::plain(2))] {
        for packet in [a.seal(2, b"frames"), a.seal(0, b"frames"), a.seal_with(Handshake::new(1, 2), 2, b"")] {
            for bit in 0..packet.len() * 8 {
                let mut bent = packet.clone();
                bent[bit / 8] ^= 1 << (bit % 8);
                assert!(b.open(&bent).is_err(), "bit {bit}");
            }
            assert!(b.sessions.len() <= 1);
            b.open(&packet).unwrap();
        }
    }
}

#[test]
fn every_truncation_and_every_extension_is_refused() {
    for (a, mut b) in [(Node::new(1), Node::new(2)), (Node::plain(1), Node::plain(2))] {
        let packet = a.seal(2, b"some frames");
        for len in 0..packet.len() {
            let refused = b.open(&packet[..len]).unwrap_err();
            assert_eq!(refused == Reject::Short, len < OVERHEAD, "{len}");
        }
        assert!(b.open(&[&packet[..], &[0]].concat()).is_err());
        b.open(&packet).unwrap();
    }
}

#[test]
fn a_refused_packet_tells_nothing() {
    let (a, mut b) = (Node::new(1), Node::new(2));
    let mut packet = a.seal(3, b"for somebody else");
    let before = packet.clone();
    assert_eq!(b.envelope.open(&mut b.sessions, T0, FROM.parse().unwrap(), &mut packet), Err(Reject::Tag));
    let frames = HEADER..packet.len() - TAG;
    assert!(packet[frames.clone()] == before[frames.clone()] || packet[frames].iter().all(|&byte| byte == 0));
}

#[test]
fn a_recorded_packet_is_worthless_at_the_same_node_at_another_and_after_a_restart() {
    for (keys, wrong) in [(&[KEY][..], Reject::Tag), (&[], Reject::Checksum)] {
        let [a, mut b, mut other, mut restarted] = [1, 2, 3, 4].map(|id| Node::member("test", keys, id));
        for (packet, open) in [
            (a.seal(2, b"once"), Node::open as fn(&mut Node, &[u8]) -> _),
            (a.seal_record(2, b"once"), Node::open_record),
        ] {
            open(&mut b, &packet).unwrap();
            assert_eq!(open(&mut b, &packet), Err(Reject::Replay));
            assert_eq!(open(&mut other, &packet), Err(wrong));
            assert_eq!(open(&mut restarted, &packet), Err(wrong));
        }
    }
}

/// For example, a datagram that was lost in transit and is replayed on a stream.
#[test]
fn a_packet_that_was_sealed_for_one_lane_is_refused_in_the_other() {
    for (keys, wrong) in [(&[KEY][..], Reject::Tag), (&[], Reject::Checksum)] {
        let (a, mut b) = (Node::member("test", keys, 1), Node::member("test", keys, 2));
        assert_eq!(b.open_record(&a.seal(2, b"lost")), Err(wrong));
        assert_eq!(b.open(&a.seal_record(2, b"lost")), Err(wrong));
        assert!(b.sessions.is_empty());
    }
}

#[test]
fn another_label_is_refused() {
    let mut b = Node::member("blue", &[KEY], 2);
    assert_eq!(b.open(&Node::member("green", &[KEY], 1).seal(2, b"x")), Err(Reject::Key));
    let mut b = Node::member("blue", &[], 2);
    assert_eq!(b.open(&Node::member("green", &[], 1).seal(2, b"x")), Err(Reject::Checksum));
    assert!(b.sessions.is_empty());
}

#[test]
fn a_key_that_shares_its_id_with_ours_is_refused_by_the_tag() {
    let mut b = Node::new(2);
    let mut packet = Node::of("test", &[OLD_KEY], 1, LIMITS).seal(2, b"x");
    packet[2..4].copy_from_slice(&b.envelope.ring.keys[0].id.to_le_bytes()[..2]);
    assert_eq!(b.open(&packet), Err(Reject::Tag));
    assert!(b.sessions.is_empty());
}

#[test]
fn keys_that_share_an_id_are_both_tried() {
    let mut b = Node::member("test", &[OLD_KEY, KEY], 2);
    let keys = &mut b.envelope.ring.keys;
    keys[0].id = keys[0].id & !0xffff | keys[1].id & 0xffff;
    let a = Node::new(1);
    b.open(&a.seal(2, b"x")).unwrap();
    b.open(&a.seal(2, b"y")).unwrap();
    assert_eq!(b.sessions.len(), 1);
}

#[test]
fn the_first_key_seals_and_all_open() {
    let (old, mut both) = (Node::member("test", &[OLD_KEY], 1), Node::member("test", &[KEY, OLD_KEY], 2));
    let mut new = Node::new(3);
    both.open(&old.seal(2, b"under the old key")).unwrap();
    new.open(&both.seal(3, b"under the new key")).unwrap();
    assert_eq!(new.open(&old.seal(3, b"x")), Err(Reject::Key));
}

#[test]
fn plain_and_keyed_nodes_refuse_each_other() {
    assert_eq!(Node::new(2).open(&Node::plain(1).seal(2, b"x")), Err(Reject::Mode));
    assert_eq!(Node::plain(2).open(&Node::new(1).seal(2, b"x")), Err(Reject::Mode));
}

#[test]
fn a_packet_of_our_own_is_refused() {
    let mut a = Node::new(1);
    assert_eq!(a.open(&a.seal(1, b"x")), Err(Reject::Loopback));
    assert_eq!(a.open(&a.seal(0, b"x")), Err(Reject::Loopback));
}

#[test]
fn foreign_versions_unknown_flags_and_run_zero_are_named() {
    let (a, mut b) = (Node::new(1), Node::new(2));
    for (at, value, refused) in [(0, 1, Reject::Version), (1, 8, Reject::Flags), (4, 0, Reject::Session)] {
        let mut packet = a.seal(2, b"x");
        packet[at] = value;
        assert_eq!(b.open(&packet), Err(refused));
    }
}

#[test]
fn packets_to_strangers_open_no_session_and_may_come_twice() {
    for (a, mut b) in [(Node::new(1), Node::new(2)), (Node::plain(1), Node::plain(2))] {
        let hello = a.seal(0, b"hello");
        for _ in 0..2 {
            assert_eq!(b.open(&hello), Ok((run(1), true, b"hello".to_vec())));
            assert!(b.sessions.is_empty());
        }
    }
}

#[test]
fn reordering_within_the_window_is_accepted_and_beyond_it_refused() {
    let (a, mut b) = (Node::new(1), Node::new(2));
    let datagrams: Vec<_> = (0..12 * 64).map(|_| a.seal(2, b"d")).collect();
    let records: Vec<_> = (0..4 * 64).map(|_| a.seal_record(2, b"r")).collect();
    for (packets, open) in [(datagrams, Node::open as fn(&mut Node, &[u8]) -> _), (records, Node::open_record)] {
        // Counters start at 1, so the last one falls in a new block, which evicts the first block.
        let (old, within) = packets.split_at(63);
        for packet in within.iter().rev() {
            open(&mut b, packet).unwrap();
        }
        assert!(packets.iter().all(|packet| open(&mut b, packet) == Err(Reject::Replay)));
        assert!(!old.is_empty());
    }
}

/// The sender has one counter for all its receivers.
#[test]
fn packets_may_change_places_although_their_sender_sent_many_to_others_in_between() {
    let (a, mut b) = (Node::new(1), Node::new(2));
    let early = a.seal(2, b"first");
    (0..100_000).for_each(|_| _ = a.envelope.counters.next[0].fetch_add(1, Ordering::Relaxed));
    b.open(&a.seal(2, b"second")).unwrap();
    b.open(&early).unwrap();
    assert_eq!(b.open(&early), Err(Reject::Replay));
}

#[test]
fn datagrams_that_overtake_a_record_do_not_push_it_out_of_the_window() {
    let (a, mut b) = (Node::new(1), Node::new(2));
    let slow = a.seal_record(2, b"was waiting for a connect");
    for _ in 0..1000 {
        b.open(&a.seal(2, b"d")).unwrap();
    }
    b.open_record(&slow).unwrap();
}

#[test]
fn derivations_are_capped_for_each_network_and_known_senders_go_on() {
    let mut b = Node::of("test", &[KEY], 2, Limits { derive_rate: 5, ..LIMITS });
    b.sessions.set_member(T0, run(1), true);
    let known = Node::new(1);
    b.open(&known.seal(2, b"x")).unwrap();
    let forged = |id| {
        let mut packet = known.seal(2, b"x");
        packet[4..12].copy_from_slice(&u64::to_le_bytes(id));
        packet
    };
    let mut refused: Vec<_> = (100..110).map(|id| b.open(&forged(id)).unwrap_err()).collect();
    assert_eq!(refused.split_off(5), [Reject::DeriveLimit; 5]);
    assert_eq!(refused, [Reject::Tag; 5]);
    b.open(&known.seal(2, b"y")).unwrap();

    let newcomer = Node::new(3);
    assert_eq!(b.open(&newcomer.seal(2, b"z")), Err(Reject::DeriveLimit), "a neighbour of the flood");
    b.open_from(T0, "198.51.100.7:7", &newcomer.seal(2, b"z")).expect("from elsewhere");
    let next = Node::new(4);
    assert_eq!(b.open_at(T0 + Duration::from_millis(199), &next.seal(2, b"z")), Err(Reject::DeriveLimit));
    b.open_at(T0 + Duration::from_millis(200), &next.seal(2, b"z")).unwrap();
}

#[test]
fn a_flood_of_invented_ids_does_not_keep_a_member_at_the_same_address_out() {
    let mut b = Node::of("test", &[KEY], 2, Limits { derive_rate: 5, ..LIMITS });
    for id in 100..110 {
        let _ = b.open(&Node::new(id).seal(3, b"not for us"));
    }
    b.sessions.set_member(T0, run(1), true);
    b.open(&Node::new(1).seal(2, b"x")).unwrap();
    assert_eq!(b.open(&Node::new(4).seal(2, b"x")), Err(Reject::DeriveLimit));
}

/// Found by the swarm: a restarted seed could not hear joiners, because members went on sending to its earlier run.
#[test]
fn packets_for_another_run_use_up_one_derivation() {
    let mut b = Node::of("test", &[KEY], 2, Limits { derive_rate: 2, ..LIMITS });
    let neighbour = Node::new(1);
    for _ in 0..100 {
        assert_eq!(b.open(&neighbour.seal(3, b"for the run that had this port before")), Err(Reject::Tag));
    }
    b.open(&Node::new(4).seal(2, b"a joiner")).unwrap();
    assert_eq!(b.open(&Node::new(5).seal(2, b"one more")), Err(Reject::DeriveLimit));
}

// ---- keys that change

fn rekey(node: &mut Node, keys: &[[u8; 32]], plaintext: Plaintext) {
    node.envelope.set_keyring(Keyring { keys: KeyMemory::copied(keys), plaintext, changed: 0, is_private: false });
}

#[test]
fn a_cluster_changes_its_key_and_no_packet_is_refused_on_the_way() {
    let mut nodes = [1, 2].map(|id| Node::member("test", &[OLD_KEY], id));
    let each_hears_the_other = |nodes: &mut [Node; 2]| {
        let [a, b] = nodes;
        b.open(&a.seal(2, b"x")).unwrap();
        a.open(&b.seal(1, b"x")).unwrap();
    };
    for keys in [&[OLD_KEY, KEY][..], &[KEY, OLD_KEY], &[KEY]] {
        for i in [0, 1] {
            rekey(&mut nodes[i], keys, Plaintext::Refused);
            each_hears_the_other(&mut nodes);
        }
    }
    assert_eq!(nodes[0].open(&Node::member("test", &[OLD_KEY], 3).seal(1, b"x")), Err(Reject::Key));
}

#[test]
fn a_cluster_in_clear_gets_its_first_key_and_no_packet_is_refused_on_the_way() {
    let mut nodes = [1, 2].map(Node::plain);
    for plaintext in [Plaintext::Sent, Plaintext::Opened, Plaintext::Refused] {
        for i in [0, 1] {
            rekey(&mut nodes[i], &[KEY], plaintext);
            let [a, b] = &mut nodes;
            b.open(&a.seal(2, b"x")).unwrap();
            a.open(&b.seal(1, b"x")).unwrap();
        }
    }
    assert_eq!(nodes[0].open(&Node::plain(3).seal(1, b"x")), Err(Reject::Mode));
}

/// The node was offline during a key rotation, and has only the old key.
#[test]
fn a_packet_under_an_old_key_is_answered_under_it_with_the_new_keys() {
    let (a, mut b) = (Node::member("test", &[OLD_KEY], 1), Node::new(2));
    let new = Keyring {
        keys: KeyMemory::copied(&[KEY, OLD_KEY]),
        plaintext: Plaintext::Refused,
        changed: 5,
        is_private: false,
    };
    b.envelope.set_keyring(new.clone());
    let reply = b.reply(T0, &a.seal(2, b"x"));
    let (mut a, from) = (a, FROM.parse().unwrap());
    assert_eq!(a.open(&b.seal(1, b"under the new one")), Err(Reject::Key));
    let mut packet = b.seal_with(reply, 1, b"under the old one");
    let opened = a.envelope.open(&mut a.sessions, T0, from, &mut packet).unwrap();
    assert_eq!((opened.frames, opened.keyring), (&b"under the old one"[..], Some(Box::new(new.clone()))));
    assert!(!opened.reply.matters(), "and that is all");
    a.envelope.set_keyring(new);
    a.open(&b.seal(1, b"y")).unwrap();
    assert!(b.reply(T0, &a.seal(2, b"z")).is_empty());
}

/// A node with the old key may be one that must not get the new one.
#[test]
fn keys_from_a_configuration_are_sent_to_nobody() {
    let (a, mut b) = (Node::member("test", &[OLD_KEY], 1), Node::new(2));
    b.envelope.set_keyring(Keyring {
        keys: KeyMemory::copied(&[KEY, OLD_KEY]),
        plaintext: Plaintext::Refused,
        changed: 5,
        is_private: true,
    });
    for packet in [a.seal(2, b"x"), a.seal_with(Handshake::new(1, 0), 2, b"x")] {
        let reply = b.reply(T0, &packet);
        assert!(!b.seal_with(reply, 1, b"").windows(32).any(|bytes| bytes == KEY) && !reply.sends_keys);
    }
}

/// The node missed a change, and its key still opens all packets.
#[test]
fn a_node_requests_newer_keys() {
    let (mut a, mut b) = (Node::new(1), Node::new(2));
    b.envelope.set_keyring(Keyring {
        keys: KeyMemory::copied(&[KEY, OLD_KEY]),
        plaintext: Plaintext::Refused,
        changed: 5,
        is_private: false,
    });
    let question = a.reply(T0, &b.seal_with(Handshake::new(1, 0), 1, b""));
    assert!(question.matters());
    let answer = b.reply(T0, &a.seal_with(question, 2, b""));
    let (from, mut packet) = (FROM.parse().unwrap(), b.seal_with(answer, 1, b""));
    let opened = a.envelope.open(&mut a.sessions, T0, from, &mut packet).unwrap();
    assert_eq!(opened.keyring.map(|ring| ring.keys.to_vec()), Some(vec![KEY, OLD_KEY]));
    assert!(!opened.reply.matters());
}

#[test]
fn a_key_that_was_removed_and_comes_back_finds_its_window_and_its_counter() {
    let (mut a, mut b) = (Node::new(1), Node::new(2));
    let packet = a.seal(2, b"once");
    b.open(&packet).unwrap();
    for keys in [&[OLD_KEY][..], &[KEY]] {
        [&mut a, &mut b].into_iter().for_each(|node| rekey(node, keys, Plaintext::Refused));
        let next = a.seal(2, b"more");
        assert!(next[12..18] > packet[12..18], "no nonce comes twice");
        b.open(&next).unwrap();
    }
    assert_eq!(b.open(&packet), Err(Reject::Replay));
}

// ---- unknown runs

#[test]
fn an_unknown_run_answers_a_challenge_before_any_of_its_frames_count() {
    let (a, mut b) = (Node::new(1), Node::of("test", &[KEY], 2, LIMITS));
    let first = a.seal(2, b"first");
    assert_eq!(b.open(&first), Ok((run(1), false, vec![])));
    let Handshake { challenge, answer, .. } = b.reply(T0, &first);
    assert!(challenge != 0 && answer == 0 && b.next_held().is_none() && b.sessions.is_empty());
    let wrong = Handshake::new(0, challenge ^ 1);
    assert_eq!(b.open(&a.seal_with(wrong, 2, b"second")), Ok((run(1), false, vec![])));
    assert_eq!(b.next_held(), None);
    let right = Handshake::new(0, challenge);
    assert_eq!(b.open(&a.seal_with(right, 2, b"third")), Ok((run(1), false, b"third".to_vec())));
    // The earlier packets were held, and are released exactly once.
    assert_eq!(
        [b.next_held(), b.next_held(), b.next_held()],
        [Some(b"first".to_vec()), Some(b"second".to_vec()), None]
    );
    assert_eq!(b.open(&first), Err(Reject::Replay));
    assert_eq!(b.open(&a.seal(2, b"fourth")), Ok((run(1), false, b"fourth".to_vec())));
}

/// The run has answered by datagram before its first record could be released.
#[test]
fn records_that_wait_are_not_overtaken_and_not_forgotten() {
    let (a, mut b) = (Node::new(1), Node::of("test", &[KEY], 2, LIMITS));
    assert_eq!(b.open_record(&a.seal_record(2, b"first")).unwrap().2, b"");
    b.meet(T0, &a);
    let from = (FROM.parse().unwrap(), 0);
    let mut second = a.seal_record(2, b"second");
    let opened = b.envelope.open_record(&mut b.sessions, T0, from, &mut second).unwrap();
    assert!(opened.frames.is_empty() && opened.reply.challenge != 0, "it is asked once more");
    let (answer, mut third) = (Handshake::new(0, opened.reply.challenge), room(b"third"));
    a.envelope.seal_record_with(answer, Some(run(2)), &mut third);
    assert_eq!(b.open_record(&third).unwrap().2, b"third");
    assert_eq!([b.next_held(), b.next_held()], [Some(b"first".to_vec()), Some(b"second".to_vec())]);
    assert_eq!(b.open_record(&a.seal_record(2, b"fourth")).unwrap().2, b"fourth");
}

/// HELLO, COOKIE and JOIN carry the challenge, so no packet is held.
#[test]
fn the_answer_to_a_hello_and_the_join_after_it_count_at_once() {
    let (mut a, mut b) = (Node::of("test", &[KEY], 1, LIMITS), Node::of("test", &[KEY], 2, LIMITS));
    let reply = b.reply(T0, &a.seal_with(a.envelope.hello(T0), 0, b"hello"));
    let cookie = b.seal_with(reply, 1, b"cookie");
    let mut bytes = cookie.clone();
    let opened = a.envelope.open(&mut a.sessions, T0, FROM.parse().unwrap(), &mut bytes).unwrap();
    assert_eq!(opened.frames, b"cookie");
    let join = a.seal_with(opened.reply, 2, b"join");
    assert_eq!(b.open(&join), Ok((run(1), false, b"join".to_vec())));
    assert_eq!(a.open(&cookie), Err(Reject::Replay));
}

#[test]
fn a_late_answer_opens_nothing() {
    let (a, mut b) = (Node::new(1), Node::of("test", &[KEY], 2, LIMITS));
    let answer = Handshake::new(0, b.reply(T0, &a.seal(2, b"")).challenge);
    let late = a.seal_with(answer, 2, b"x");
    assert_eq!(b.open_at(T0 + Duration::from_secs(20), &late), Ok((run(1), false, vec![])));
    assert!(b.sessions.is_empty());
}

/// Covers every packet accepted before the session was evicted, including the answer that opened the session.
#[test]
fn recorded_packets_of_a_run_whose_session_was_dropped_stay_worthless() {
    let mut b = Node::of("test", &[KEY], 99, Limits { max_sessions: 1, ..LIMITS });
    let (a, other) = (Node::new(1), Node::new(2));
    let challenge = b.reply(T0, &a.seal(99, b"")).challenge;
    let answer = a.seal_with(Handshake::new(0, challenge), 99, b"answer");
    let news = a.seal(99, b"news");
    for packet in [&answer, &news] {
        assert_ne!(b.open(packet).unwrap().2, b"");
    }
    b.meet(T0, &other);
    assert_eq!(b.sessions.find(run(1)), None);
    for listed in [false, true] {
        b.sessions.set_member(T0, run(1), listed);
        for packet in [&answer, &news] {
            assert_eq!(b.open(packet), Ok((run(1), false, vec![])), "listed: {listed}");
        }
    }
    // The run is accepted again after one answer, but its old packets are not.
    b.meet(T0, &a);
    assert_eq!(b.next_held(), None);
    assert_eq!([b.open(&answer), b.open(&news)], [const { Err(Reject::Replay) }; 2]);
    assert_eq!(b.open(&a.seal(99, b"more")).unwrap().2, b"more");
}

#[test]
fn only_a_young_run_that_was_not_evicted_is_new_after_many_evictions() {
    let mut b = Node::of("test", &[KEY], 99, Limits { max_sessions: 1, derive_rate: 100_000 });
    let mut is_taken_as_new = |a: &mut Node, id, now| {
        a.open_at(now, &b.seal(id, b"")).unwrap();
        let answer = Handshake::new(0, b.sessions.challenge(now, run(id)));
        b.open_at(now, &a.seal_with(answer, 99, b"")).unwrap();
        b.open_record(&a.seal_record(99, b"first")).unwrap().2 == b"first"
    };
    let (mut first, mut second) = (Node::new(1), Node::new(2));
    assert!(is_taken_as_new(&mut first, 1, T0) && is_taken_as_new(&mut second, 2, T0));
    assert!(!is_taken_as_new(&mut first, 1, T0), "it was just evicted");
    let later = T0 + Duration::from_secs(600);
    assert!((100..1100).all(|id| is_taken_as_new(&mut Node::new(id), id, later)));
    assert!(!is_taken_as_new(&mut second, 2, later), "it is old");
}

#[test]
fn records_that_are_dropped_after_an_eviction_are_reported_once() {
    let (a, mut b) = (Node::new(1), Node::of("test", &[KEY], 99, Limits { max_sessions: 1, ..LIMITS }));
    [&a, &Node::new(2)].into_iter().for_each(|other| b.meet(T0, other));
    b.sessions.set_member(T0, run(1), true);
    assert_eq!(b.open_record(&a.seal_record(99, b"first")).unwrap().2, b"");
    let mut answer = room(b"");
    a.envelope.seal_record_with(Handshake::new(0, b.sessions.challenge(T0, run(1))), Some(run(99)), &mut answer);
    b.open_record(&answer).unwrap();
    assert_eq!((b.next_held(), b.sessions.take_record_loss(), b.sessions.take_record_loss()), (None, true, false));
}

#[test]
fn eviction_takes_the_least_recently_used_and_never_a_member() {
    let mut b = Node::of("test", &[KEY], 99, Limits { max_sessions: 3, ..LIMITS });
    b.sessions.set_member(T0, run(1), true);
    let nodes: Vec<_> = (1..=5).map(Node::new).collect();
    nodes[..4].iter().for_each(|node| b.meet(T0, node));
    b.open(&nodes[1].seal(99, b"2 is used again, so 3 is the oldest")).unwrap();
    b.meet(T0, &nodes[4]);
    assert_eq!(b.sessions.len(), 4);
    let kept = [1, 2, 3, 4, 5].map(|id| b.sessions.find(run(id)).is_some());
    assert_eq!(kept, [true, true, false, true, true]);
}

#[test]
fn a_forgotten_member_keeps_its_window_until_room_is_needed_and_then_goes_first() {
    let mut b = Node::of("test", &[KEY], 99, Limits { max_sessions: 2, ..LIMITS });
    b.sessions.set_member(T0, run(1), true);
    let nodes = [1, 2, 3].map(Node::new);
    let packet = nodes[0].seal(99, b"x");
    b.meet(T0, &nodes[1]);
    b.open(&packet).unwrap();
    b.sessions.forget(T0, run(1));
    assert_eq!(b.open(&packet), Err(Reject::Replay));
    b.meet(T0, &nodes[2]);
    assert!(b.sessions.find(run(1)).is_none());
    assert!(b.sessions.find(run(2)).is_some());
}

#[test]
fn a_run_falls_silent_before_its_counter_repeats() {
    let (a, mut b) = (Node::new(1), Node::new(2));
    a.envelope.counters.next[0].store(COUNTER_END - 1, Ordering::Relaxed);
    b.open(&a.seal(2, b"the last")).unwrap();
    assert!(a.seal(2, b"one more").is_empty());
    assert!(a.seal(2, b"and another").is_empty());
    b.open_record(&a.seal_record(2, b"the other lane goes on")).unwrap();
}

#[test]
fn threads_never_share_a_counter() {
    let node = Node::new(1);
    let seal = || (0..1000).map(|_| node.seal(2, b"")[12..18].to_vec()).collect::<Vec<_>>();
    let mut counters = std::thread::scope(|scope| {
        let other = scope.spawn(seal);
        [seal(), other.join().unwrap()].concat()
    });
    counters.sort();
    counters.dedup();
    assert_eq!(counters.len(), 2000);
}

#[test]
fn random_datagrams_are_refused_without_harm() {
    let mut rng = Rng::new(7);
    let limits = Limits { derive_rate: usize::MAX, ..LIMITS };
    for keys in [&[KEY][..], &[]] {
        let (a, mut b) = (Node::of("test", keys, 1, limits), Node::of("test", keys, 2, limits));
        b.sessions.set_member(T0, run(1), true);
        let sample = a.seal(2, &[0; 40]);
        for _ in 0..50_000 {
            let mut bytes: Vec<u8> = (0..rng.index(100)).map(|_| rng.next_u64() as u8).collect();
            // Half of them pass the first checks: their header is valid, or begins like a valid one.
            let copied = rng.index(2 * HEADER).min(bytes.len());
            bytes[..copied].copy_from_slice(&sample[..copied]);
            assert!(b.open(&bytes).is_err());
        }
        assert!(b.sessions.is_empty());
    }
}

#[test]
fn reasons_are_indexed_by_their_own_number_and_named_apart() {
    for (i, reject) in Reject::ALL.iter().enumerate() {
        assert_eq!(*reject as usize, i);
        assert!(Reject::ALL[..i].iter().all(|other| other.name() != reject.name()));
    }
}

proptest! {
    #[test]
    fn whatever_is_sealed_opens(
        label in ".{0,40}",
        key: Option<[u8; 32]>,
        from in 1..u64::MAX / 2,
        to in u64::MAX / 2..,
        frames in proptest::collection::vec(any::<u8>(), 0..3000),
        record: bool,
        stranger: bool,
    ) {
        let keys = Vec::from_iter(key);
        let a = Node::of(&label, &keys, from, LIMITS);
        let mut b = Node::of(&label, &keys, to, LIMITS);
        b.sessions.set_member(T0, run(from), true);
        let receiver = if stranger { 0 } else { to };
        let packet = if record { a.seal_record(receiver, &frames) } else { a.seal(receiver, &frames) };
        prop_assert_eq!(packet.len(), frames.len() + OVERHEAD);
        let opened = if record { b.open_record(&packet) } else { b.open(&packet) };
        prop_assert_eq!(opened, Ok((run(from), stranger, frames)));
    }
}

/// Found by the target `packets` of `make fuzz`. A challenge stayed the same if the session was evicted twice within
/// ten seconds. The recorded answer then opened the next session, and was accepted again.
#[test]
fn a_recorded_answer_opens_no_second_session() {
    let mut b = Node::of("test", &[KEY], 2, Limits { max_sessions: 1, ..LIMITS });
    let (a, other) = (Node::new(1), Node::new(3));
    for _ in 0..3 {
        let challenge = b.reply(T0, &a.seal(2, b"")).challenge;
        let answer = a.seal_with(Handshake::new(0, challenge), 2, b"once");
        assert_eq!(b.open(&answer).unwrap().2, b"once");
        b.meet(T0, &other);
        assert_eq!(b.open(&answer).unwrap().2, b"");
        assert_eq!(b.next_held(), None);
    }
}

// ---- AES

const ENOUGH: [u8; AES_MIN] = [7; AES_MIN];

fn with_aes(id: u64) -> Node {
    let mut node = Node::new(id);
    node.envelope.use_aes(1400);
    node
}

/// A node that has an offer from run 2.
fn offered(id: u64) -> Node {
    let node = with_aes(id);
    node.envelope.aes_offers.note(run(2));
    node
}

fn is_aes(packet: &[u8]) -> bool {
    Header::read(Lane::Datagram, packet).unwrap().more & AES != 0
}

/// The tags were computed from the table at the top of `encryption.rs`, with Python's `cryptography` and `hmac`.
#[test]
fn the_key_of_aes_changes_within_a_run_and_every_node_opens_it() {
    let (a, mut b) = (offered(1), Node::new(2));
    a.envelope.counters.next[0].store(aes::PACKETS_PER_KEY - 1, Ordering::Relaxed);
    let (early, late) = (a.seal(2, &ENOUGH), a.seal(2, &ENOUGH));
    for (sealed, tag) in [(late, "1aed3061efc07d26304cb9fff55d7012"), (early, "21c29f8d540108eb1df0035c83cc974f")] {
        assert_eq!(sealed[HEADER + AES_MIN..], [hex(tag), vec![AES]].concat());
        for bit in 0..sealed.len() * 8 {
            let mut bent = sealed.clone();
            bent[bit / 8] ^= 1 << (bit % 8);
            assert!(b.open(&bent).is_err(), "bit {bit}");
        }
        assert!(b.open_record(&sealed).is_err());
        assert_eq!(b.open(&sealed), Ok((run(1), false, ENOUGH.into())));
        assert_eq!(b.open(&sealed), Err(Reject::Replay));
    }
}

#[test]
fn a_busy_sender_changes_to_aes_if_both_processors_have_it() {
    for (sender_has, receiver_has) in [(true, true), (true, false), (false, true)] {
        let node = |id, has| if has { with_aes(id) } else { Node::new(id) };
        let (mut a, mut b) = (node(1, sender_has), node(2, receiver_has));
        for sent in 0..2 * aes::OFFER_EVERY {
            let packet = a.seal(2, &ENOUGH);
            assert_eq!(is_aes(&packet), sender_has && receiver_has && sent >= aes::OFFER_EVERY, "{sent}");
            let reply = b.reply(T0, &packet);
            if reply.matters() {
                a.open(&b.seal_with(reply, 1, b"")).unwrap();
            }
        }
    }
}

#[test]
fn the_first_record_of_a_link_offers_aes() {
    for (b, has_aes) in [(Node::new(2), false), (with_aes(2), true)] {
        let (mut a, mut record) = (with_aes(1), room(b"x"));
        b.envelope.seal_record_with(Handshake::new(5, 0), RunId::new(1), &mut record);
        a.open_record(&record).unwrap();
        assert_eq!(is_aes(&a.seal_record(2, &ENOUGH)), has_aes);
        assert!(!is_aes(&a.seal_record(3, &ENOUGH)));
    }
}

#[test]
fn aes_makes_no_probe_and_no_full_packet_longer() {
    let a = offered(1);
    assert_eq!(a.seal(2, b"ping").len(), OVERHEAD + 4);
    for spare in [0, 1] {
        assert_eq!(a.seal(2, &vec![7; 1400 - OVERHEAD - spare]).len(), 1400);
        assert_eq!(a.seal_record(2, &vec![7; ENVELOPE_MAX - OVERHEAD - spare]).len(), ENVELOPE_MAX);
    }
}

#[test]
fn more_senders_than_prepared_keys_are_all_understood() {
    let mut b = with_aes(2);
    let senders: Vec<Node> = (3..3 * aes::KEPT as u64).map(offered).collect();
    for sender in senders.iter().cycle().take(3 * senders.len()) {
        b.sessions.set_member(T0, sender.envelope.run, true);
        assert_eq!(b.open(&sender.seal(2, &ENOUGH)).unwrap().2, ENOUGH);
        assert_eq!(b.open_record(&sender.seal_record(2, &ENOUGH)).unwrap().2, ENOUGH);
    }
}

/// No version sends that counter. It caused a subtraction to overflow.
#[test]
fn a_first_packet_with_the_number_zero_does_no_harm() {
    let (a, mut b) = (Node::new(1), Node::new(2));
    a.envelope.counters.next[0].store(0, Ordering::Relaxed);
    let zero = a.seal(2, b"zero");
    b.open(&zero).unwrap();
    assert_eq!(b.open(&zero), Err(Reject::Replay));
    assert_eq!(b.open(&a.seal(2, b"one")).unwrap().2, b"one");
}

// ---- pairs

/// A node with an identity. Each number has the same keys every time.
fn proven(number: u8) -> (Node, RunId, [u8; 32]) {
    let secret = [number; 32];
    let (run, public) = run_key(&secret);
    let mut node = Node::of("test", &[KEY], run.get(), LIMITS);
    node.envelope.begin_pairs(secret);
    (node, run, public)
}

fn lists(node: &mut Node, run: RunId, public: &[u8; 32]) {
    let met = node.envelope.agree(run, public).unwrap();
    node.envelope.meet(&met);
    node.envelope.set_role(met.run, Some(Role::Admin));
    node.sessions.set_member(T0, run, true);
}

fn refuses_each_flipped_bit(node: &mut Node, packet: &[u8]) {
    for bit in 0..packet.len() * 8 {
        let mut bent = packet.to_vec();
        bent[bit / 8] ^= 1 << (bit % 8);
        assert!(node.open(&bent).is_err(), "bit {bit}");
    }
}

#[test]
fn a_pair_has_keys_of_its_own_and_others_cannot_speak_for_it() {
    let ((mut a, run_a, key_a), (mut b, run_b, key_b)) = (proven(1), proven(2));
    lists(&mut a, run_b, &key_b);
    lists(&mut b, run_a, &key_a);
    let first = a.seal(run_b.get(), b"hello");
    assert_eq!(first.len(), OVERHEAD + 5 + PAIR_MORE, "it introduces a");
    refuses_each_flipped_bit(&mut b, &first);
    b.open(&first).unwrap();
    a.open(&b.seal(run_a.get(), b"hello")).unwrap();
    let next = a.seal(run_b.get(), b"news");
    assert_eq!(next.len(), OVERHEAD + 4 + 1);
    refuses_each_flipped_bit(&mut b, &next);
    assert_eq!(b.open(&next).unwrap().2, b"news");
    assert_eq!(b.open(&next), Err(Reject::Replay));

    // An attacker has the cluster key and uses a's run id, including with the highest possible counter.
    let forger = Node::of("test", &[KEY], run_a.get(), LIMITS);
    for counter in [1, 100, COUNTER_END - 1] {
        forger.envelope.counters.next[0].store(counter, Ordering::Relaxed);
        assert_eq!(b.open(&forger.seal(run_b.get(), b"forged")).unwrap().2, b"");
    }
    assert_eq!(b.sessions.unproven, 3);
    assert_eq!(b.open(&a.seal(run_b.get(), b"still there")).unwrap().2, b"still there");
    assert!(b.envelope.agree(run_a, &key_b).is_none(), "the run id belongs to another key");
}

#[test]
fn a_run_that_is_not_listed_introduces_itself() {
    let ((mut a, run_a, _), (mut b, run_b, key_b)) = (proven(1), proven(2));
    lists(&mut a, run_b, &key_b);
    b.sessions.set_member(T0, run_a, true);
    assert_eq!(b.open(&a.seal(run_b.get(), b"x")).unwrap().2, b"x");
    let met = b.sessions.met.pop().unwrap();
    assert_eq!(met.run, run_a);
    b.envelope.meet(&met);
    assert_eq!(a.open(&b.seal(run_a.get(), b"y")).unwrap().2, b"y");
    // A rotation of the cluster's keys also rotates the pairwise keys.
    for keys in [&[KEY, OLD_KEY][..], &[OLD_KEY, KEY], &[OLD_KEY]] {
        for node in [&mut a, &mut b] {
            rekey(node, keys, Plaintext::Refused);
        }
        assert_eq!(b.open(&a.seal(run_b.get(), b"x")).unwrap().2, b"x");
        assert_eq!(a.open(&b.seal(run_a.get(), b"y")).unwrap().2, b"y");
    }
}

#[test]
fn a_node_without_an_identity_refuses_packets_of_pairs() {
    let ((mut a, run_a, _), (b, run_b, key_b)) = (proven(1), proven(2));
    lists(&mut a, run_b, &key_b);
    let mut plain = Node::of("test", &[KEY], run_b.get(), LIMITS);
    assert_eq!(plain.open(&a.seal(run_b.get(), b"x")), Err(Reject::Key));
    // A node without an identity still accepts packets from a node that has one.
    let mut c = Node::new(3);
    c.sessions.set_member(T0, run_a, true);
    assert_eq!(c.open(&a.seal(3, b"x")).unwrap().2, b"x");
    drop(b);
}

/// Found by fuzzing: the sender became a member while its packet was held, and the packet was delivered twice.
#[test]
fn a_packet_that_waits_counts_once_if_a_copy_arrives() {
    let (a, mut b) = (Node::new(1), Node::of("test", &[KEY], 2, LIMITS));
    let packet = a.seal(2, b"once");
    assert_eq!(b.open(&packet).unwrap().2, b"");
    b.sessions.set_member(T0, run(1), true);
    assert_eq!(b.open(&packet).unwrap().2, b"once");
    assert_eq!(b.next_held(), None);
    assert_eq!(b.open(&packet), Err(Reject::Replay));
}

/// Found by fuzzing: in a plaintext packet with the PAIR flag, a handshake longer than the packet caused a panic.
#[test]
fn a_packet_in_clear_with_a_broken_handshake_is_refused_whatever_its_flags() {
    let (a, mut b) = (Node::plain(1), Node::plain(2));
    let has_handshake = 16;
    for (counter, more) in [(1, 0), (2, PAIR), (3, PAIR | INTRODUCES)] {
        for body in [&b""[..], &[200]] {
            let packet = a.envelope.seal_anything(false, run(2), has_handshake | more, counter, body);
            assert_eq!(b.open(&packet), Err(Reject::Tag));
        }
    }
}

#[test]
fn the_option_cipher_overrides_offers() {
    for (cipher, mut b) in [(Cipher::Aes256Gcm, Node::new(2)), (Cipher::ChaCha20Poly1305, with_aes(2))] {
        let (mut a, mut config) = (Node::new(1), Config::new());
        config.cipher = cipher;
        a.envelope.select_cipher(&config, true);
        a.envelope.aes_offers.note(b.envelope.run);
        for frames in [&[7][..], &ENOUGH] {
            let mut sealed = a.seal_record(2, frames);
            assert_eq!(is_aes(&sealed), cipher == Cipher::Aes256Gcm);
            let from = ("127.0.0.1:1".parse().unwrap(), 0);
            assert!(b.envelope.open_record(&mut b.sessions, Instant::ZERO, from, &mut sealed).is_ok());
        }
    }
}
