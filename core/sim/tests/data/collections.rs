//! Anti-entropy, acknowledgements and expiry of collections, message by message.

use bruit_proto::blob::Blob;
use bruit_proto::crdt::clock::Stamp;
use bruit_proto::crdt::entries::Value;
use bruit_proto::crdt::exchange::Exchange;
use bruit_proto::crdt::messages::{self, Compare, Message, Outline, Raw, Wants};
use bruit_proto::crdt::replica::{Kind, Outcome, Replica, Settings};
use bruit_proto::replication::peers::Copies;
use bruit_proto::replication::version_vector::Writer;
use bruit_proto::time::{Duration, Now};

use crate::data::by_hand::*;

fn put(replica: &mut Replica, key: &[u8], value: &[u8]) -> u64 {
    replica.put(START, key, value, None).unwrap()
}

/// The request of a replica that has learned that `other` knows more.
fn pull(replica: &mut Replica, other: &Replica) -> Vec<u8> {
    let known = Outline::whole(other.known().common());
    let compare = Compare { known, entries: other.entries().fingerprint(), wants: Wants::Nothing };
    replica.on_message(START, other.id(), &messages::compare(ID, &compare));
    let mut messages = replica.on_time(after(100)).messages.into_iter();
    messages.find(|bytes| matches!(Message::read(bytes), Ok(Some(Message::Pull(_))))).expect("it asks")
}

/// Three replicas with the same few keys.
fn alphabet() -> [Replica; 3] {
    let [mut a, mut b, mut c] = [1, 2, 3].map(|id| replica(Kind::Map, id, SMALL_PAGE));
    (b'a'..=b'f').for_each(|key| _ = put(&mut a, &[key], b"first"));
    let first = deltas(START, &mut a);
    hand(START, 1, &mut b, &first);
    hand(START, 1, &mut c, &first);
    [a, b, c]
}

#[test]
fn a_replica_shows_no_page_while_it_has_unsent_writes() {
    let [mut a, mut b, _] = alphabet();
    put(&mut a, b"f", b"second");
    let _lost = deltas(START, &mut a);
    let pull = pull(&mut b, &a);
    put(&mut a, b"new", b"value");
    assert_eq!(a.on_message(START, 2, &pull).messages.len(), 0, "the value may still change before it is sent");
    deltas(START, &mut a);
    assert_eq!(a.on_message(START, 2, &pull).messages.len(), 1);
}

#[test]
fn a_range_that_changes_while_its_page_is_in_flight_is_pulled_again() {
    let [mut a, mut b, mut c] = alphabet();
    put(&mut c, b"aa", b"x");
    let write = deltas(START, &mut c);
    c.delete(START, b"aa").unwrap();
    let deletion = deltas(START, &mut c);
    put(&mut c, b"f", b"second");
    hand(START, 3, &mut a, &[write.clone(), deletion.clone(), deltas(START, &mut c)].concat());
    let pull = pull(&mut b, &a);
    let page = a.on_message(after(100), 2, &pull);
    // The value arrives before the page, which says that its range has not changed.
    hand(after(100), 3, &mut b, &write);
    converse(after(100), &mut a, &mut b, page);
    hand(after(100), 3, &mut b, &deletion);
    assert_eq!(b.get(after(100).mono, b"aa"), None);
    assert_eq!(b.get(after(100).mono, b"f").unwrap().value, Value::Bytes(Blob::new(b"second")));
}

/// Every opening numbered its pulls from 1. The old one had all entries, so its page had none, and the new one settled empty.
#[test]
fn a_late_page_for_the_previous_opening_does_not_complete_the_next_one() {
    let [mut source, mut old, _] = alphabet();
    let pull = old.on_peer(START, 1).messages;
    let late = hand(START, 2, &mut source, &pull).messages;
    let mut new = replica(Kind::Map, 9, SMALL_PAGE);
    let pull = new.on_peer(START, 1);
    hand(START, 1, &mut new, &late);
    assert_eq!((new.is_complete(), new.counts().pages_late), (false, 1));
    converse(START, &mut new, &mut source, pull);
    assert_eq!((new.is_complete(), new.len()), (true, 6));
}

#[test]
#[ignore = "slow"]
fn one_lost_write_among_many_keys_costs_one_range() {
    let [mut a, mut b] = [1, 2].map(|id| replica(Kind::Map, id, PAGE));
    (0..50_000).for_each(|n| _ = put(&mut a, format!("{n:06}").as_bytes(), b"first"));
    hand(START, 1, &mut b, &deltas(START, &mut a));
    put(&mut a, b"012345", b"second");
    let _lost = deltas(START, &mut a);
    let pull = Output { messages: vec![pull(&mut b, &a)], ..Output::default() };
    converse(after(100), &mut b, &mut a, pull);
    assert_eq!(b.get(after(100).mono, b"012345").unwrap().value, Value::Bytes(Blob::new(b"second")));
    assert!(b.counts().pages <= 5, "{:?}", b.counts());
}

/// A process that restarts each minute for a week opens the collection ten thousand times.
#[test]
#[ignore = "slow"]
fn ten_thousand_openings_cost_a_newcomer_one_vector() {
    let [mut first, mut late] = [1, 2].map(|id| replica(Kind::Counter, id, PAGE));
    for n in 1..=10_000u64 {
        let mut short = replica(Kind::Counter, n << 20, PAGE);
        short.add(START, format!("{}", n % 100).as_bytes(), 1).unwrap();
        hand(START, 3, &mut first, &deltas(START, &mut short));
    }
    let pull = late.on_peer(START, 1);
    converse(START, &mut late, &mut first, pull);
    assert_eq!(late.known().common().len(), 10_000);
    assert!((0..100).all(|n| late.get(START.mono, format!("{n}").as_bytes()).unwrap().value == Value::Number(100)));
    assert!(late.counts().pages <= 20, "{:?}", late.counts());
}

#[test]
fn an_exchange_makes_two_replicas_equal_and_counts_the_entries() {
    for kind in [Kind::Map, Kind::Set, Kind::Counter] {
        let [mut a, mut b] = [1, 2].map(|id| replica(kind, id, 400));
        settle(0, &mut a, &mut b);
        let now = after(30_000);
        for n in 0..70 {
            let (replica, key) = (if n < 30 { &mut b } else { &mut a }, format!("{n}"));
            let written = match kind {
                Kind::Map => replica.put(now, key.as_bytes(), b"value", None),
                Kind::Set => replica.insert(now, key.as_bytes(), None),
                _ => replica.add(now, key.as_bytes(), 1),
            };
            written.unwrap();
        }
        let _lost = [deltas(now, &mut a), deltas(now, &mut b)];
        let mut id = None;
        let pull = call(&mut a, |a, out| id = a.exchange(now, Some(member(2).name), out));
        converse(now, &mut a, &mut b, pull);
        let ended = settle(30_000, &mut a, &mut b).into_iter().find(|ended| ended.id == id).expect("it ends");
        let Exchange { member, received, sent, .. } = ended.result().unwrap();
        assert_eq!((&*member, received, sent), ("n2", 30, 40), "{kind:?}");
        assert_eq!((a.len(), a.known().common()), (70, b.known().common()));
    }
}

/// Returns how many questions a wait for both other replicas sends at once.
fn wait(replica: &mut Replica, now: Now, seq: u64) -> usize {
    call(replica, |replica, out| _ = replica.wait(now, seq, Copies::Others(2), out)).messages.len()
}

/// A replica with two peers that has waited for a write, so that its next delta carries a question.
fn after_a_wait() -> Replica {
    let mut replica = replica(Kind::Map, 1, PAGE);
    replica.set_peers(START, vec![member(2), member(3)], &mut Outcome::default());
    let seq = put(&mut replica, b"k", b"v");
    deltas(START, &mut replica);
    let id = replica.wait(START, seq, Copies::Others(2), &mut Outcome::default()).expect("nobody has answered");
    replica.stop_waiting(id);
    replica
}

/// Builds the next delta, as a node does before it broadcasts it. Returns how many questions go with it.
fn begin_broadcast(replica: &mut Replica) -> usize {
    let (_, last) = replica.next_delta(START.mono).expect("a write is unsent");
    replica.with_delta(START, last).len()
}

/// A node holds no lock while it broadcasts a delta, so another thread may begin to wait meanwhile. The delta then counted as
/// asked about, though it carried no question, and a wait for it asked nobody.
#[test]
fn a_wait_asks_about_a_delta_that_left_without_a_question() {
    let mut replica = after_a_wait();
    let first = put(&mut replica, b"k", b"v");
    assert_eq!(begin_broadcast(&mut replica), 2);
    replica.sent(first);

    let second = put(&mut replica, b"k", b"v");
    assert_eq!(begin_broadcast(&mut replica), 0);
    wait(&mut replica, START, first);
    replica.sent(second);
    assert_eq!(wait(&mut replica, START, second), 2);
}

/// The retry timer of the lost questions had expired while nobody waited, and the wait did not set it again.
#[test]
fn a_wait_repeats_the_questions_that_were_lost_with_its_write() {
    let mut replica = after_a_wait();
    let seq = put(&mut replica, b"k", b"v");
    assert_eq!(begin_broadcast(&mut replica), 2);
    replica.sent(seq);
    replica.on_time(after(2_000));

    assert_eq!(wait(&mut replica, after(2_000), seq), 0);
    let is_question =
        |bytes: &&Vec<u8>| matches!(Message::read(bytes), Ok(Some(Message::Ask(dot, _))) if dot.seq == seq);
    assert_eq!(replica.on_time(after(2_100)).messages.iter().filter(is_question).count(), 2);
}

#[test]
fn before_the_members_are_known_nobody_can_say_that_all_have_a_write() {
    let (mut replica, mut out) = (replica(Kind::Map, 1, PAGE), Outcome::default());
    let seq = put(&mut replica, b"k", b"v");
    let waits = [Copies::Majority, Copies::All].map(|copies| replica.wait(START, seq, copies, &mut out).unwrap());
    replica.set_peers(START, Vec::new(), &mut out);
    assert_eq!(out.confirmed, waits, "it is alone, and knows it now");
}

#[test]
fn no_part_counts_for_longer_than_the_window_whatever_its_writer_says() {
    let mut replica = Replica::new(Settings { window: 1_000 * MS, ..settings(Kind::Counter, 1, PAGE) }, 1);
    for (seq, left) in (1..).zip([None, Some(Duration::from_secs(3_600)), Some(100 * MS)]) {
        let mut delta = messages::DeltaWriter::new(ID, Writer::new(77).unwrap(), seq);
        let stored = messages::Stored { stamp: Stamp(1), left, value: Raw::Number(10), owner: None };
        delta.write(seq, b"api", std::iter::empty(), Some(stored));
        replica.on_message(START, 77, &delta.finish(seq));
    }
    let counts = [0, 1_000, 1_101].map(|millis| replica.get(after(millis).mono, b"api").map(|item| item.value));
    assert_eq!(counts, [Some(Value::Number(30)), Some(Value::Number(20)), None]);
}

#[test]
fn a_value_that_was_replaced_leaves_no_timer() {
    let mut replica = replica(Kind::Map, 1, PAGE);
    let put = |replica: &mut Replica, life| {
        replica.put(START, b"k", b"v", life).unwrap();
        replica.deadline()
    };
    for is_sent in [false, true] {
        let hour = Duration::from_secs(3_600);
        assert_eq!(put(&mut replica, Some(hour)), Some(START.mono + hour));
        if is_sent {
            deltas(START, &mut replica);
        }
        assert_eq!(put(&mut replica, Some(2 * hour)), Some(START.mono + 2 * hour));
        assert_eq!(put(&mut replica, None), None);
    }
}

/// A full last page was followed by an empty one. If its source died in between, a whole copy was reported as partial.
#[test]
fn the_page_with_the_last_entry_completes_a_copy() {
    let [mut source, mut other, mut copy] = [1, 2, 3].map(|id| replica(Kind::Map, id, SMALL_PAGE));
    (0..3).for_each(|key| _ = source.put(START, &[key], &[0; SMALL_PAGE], None).unwrap());
    settle(0, &mut source, &mut other);
    let now = after(30_000);
    let mut requests = copy.on_peer(now, 1).messages;
    while copy.len() < 3 {
        assert!(!requests.is_empty() && !copy.is_complete());
        requests = hand(now, 1, &mut copy, &hand(now, 3, &mut source, &requests).messages).messages;
    }
    assert!(copy.is_complete());
}
