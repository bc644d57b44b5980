//! Edits of one or two replicas of a text, and the encoding of its spans.

use bruit_proto::crdt::clock::Stamp;
use bruit_proto::crdt::messages::{DeltaWriter, Raw, Stored};
use bruit_proto::crdt::replica::{Kind, Outcome, Replica, Settings};
use bruit_proto::crdt::text::order::Edit;
use bruit_proto::crdt::text::span::{Anchor, Content, Head, Side, SpanId};
use bruit_proto::error::Code;
use bruit_proto::id::{NodeName, RunId};
use bruit_proto::replication::version_vector::Writer;
use bruit_proto::rng::Rng;
use bruit_proto::time::Duration;

use crate::data::by_hand::{self, ID, PAGE, START};

fn replica(id: u64) -> Replica {
    by_hand::replica(Kind::Text, id, PAGE)
}

fn all(replica: &Replica) -> String {
    let text = replica.text().unwrap();
    text.read(0..text.len())
}

/// Hands all deltas of one replica to others. Returns their edits.
fn deliver(from: &mut Replica, to: &mut [&mut Replica]) -> Vec<Edit> {
    let (now, name, mut out) = (START, from.settings().name.clone(), Outcome::default());
    while let Some((delta, last)) = from.next_delta(now.mono) {
        from.sent(last);
        let run = RunId::new(from.writer().get()).unwrap();
        to.iter_mut().for_each(|to| to.receive(now, (run, &name), &delta, &mut out));
    }
    out.edits
}

fn insert(replica: &mut Replica, place: usize, text: &str) {
    replica.insert_text(START, place, text).unwrap();
}

#[test]
fn words_typed_at_the_same_place_at_the_same_time_are_not_mixed() {
    let [mut a, mut b] = [1, 2].map(replica);
    insert(&mut a, 0, "()");
    deliver(&mut a, &mut [&mut b]);
    for (replica, word) in [(&mut a, "from here to there"), (&mut b, "FROM THERE TO HERE")] {
        for (n, c) in word.chars().enumerate() {
            // With a slip of the finger that is corrected.
            insert(replica, n + 1, "?");
            replica.delete_text(START, n + 1..n + 2).unwrap();
            insert(replica, n + 1, c.encode_utf8(&mut [0; 4]));
            if n % 3 == 0 {
                // A write of its own for each.
                let (_, last) = replica.next_delta(START.mono).unwrap();
                assert!(replica.has_unsent() && last > 0);
            }
        }
    }
    deliver(&mut a, &mut [&mut b]);
    deliver(&mut b, &mut [&mut a]);
    assert_eq!(all(&a), all(&b));
    let expected = ["(from here to thereFROM THERE TO HERE)", "(FROM THERE TO HEREfrom here to there)"];
    assert!(expected.contains(&&*all(&a)), "{}", all(&a));
}

fn rewrite(replica: &mut Replica, text: &str) {
    replica.delete_text(START, 0..replica.text().unwrap().len()).unwrap();
    insert(replica, 0, text);
}

#[test]
fn a_text_that_members_rewrite_in_turn_stops_growing() {
    let ([mut a, mut b], mut sizes) = ([1, 2].map(replica), Vec::new());
    for turn in 0..40 {
        let text = format!("{turn:02}ö").repeat(if turn % 3 == 2 { 700 } else { 5_000 });
        rewrite(&mut a, &text);
        deliver(&mut a, &mut [&mut b]);
        assert!(all(&b) == text);
        sizes.push(b.len());
        std::mem::swap(&mut a, &mut b);
    }
    assert_eq!(sizes[1], sizes[39]);
}

#[test]
#[ignore = "slow"]
fn pasted_and_typed_insertions_at_one_place_do_not_interleave_in_refilled_spans() {
    for seed in 0..300 {
        let ([mut a, mut b], mut rng) = ([1, 2].map(replica), Rng::new(seed));
        for letters in ('a'..='z').zip('A'..='Z') {
            let len = a.text().unwrap().len();
            let at = if rng.chance(1, 3) { 0 } else { rng.index(len + 1) };
            let deleted = at..len.min(at + rng.index(3_000));
            let words = [letters.0, letters.1].map(|letter| letter.to_string().repeat([0, 3, 256, 900][rng.index(4)]));
            for (replica, word) in [&mut a, &mut b].into_iter().zip(&words) {
                let mut expected = all(replica);
                expected.replace_range(deleted.clone(), word);
                replica.delete_text(START, deleted.clone()).unwrap();
                if rng.chance(1, 4) {
                    (0..word.len()).for_each(|n| insert(replica, at + n, &word[..1]));
                } else {
                    insert(replica, at, word);
                }
                assert!(all(replica) == expected, "seed {seed}");
            }
            deliver(&mut a, &mut [&mut b]);
            deliver(&mut b, &mut [&mut a]);
            assert!(all(&a) == all(&b) && words.iter().all(|word| all(&a).contains(word)), "seed {seed}, {letters:?}");
        }
    }
}

#[test]
fn an_edit_outside_of_the_text_is_refused_and_changes_nothing() {
    let (mut a, now) = (replica(1), START);
    insert(&mut a, 0, "zwölf");
    assert_eq!(a.insert_text(now, 6, "!").unwrap_err().code, Code::Invalid);
    assert_eq!(a.delete_text(now, 3..6).unwrap_err().code, Code::Invalid);
    assert_eq!(a.put(now, b"key", b"value", None).unwrap_err().code, Code::Unsupported);
    assert_eq!(a.delete(now, b"key").unwrap_err().code, Code::Unsupported);
    assert_eq!((all(&a).as_str(), a.text().unwrap().len()), ("zwölf", 5));
    a.delete_text(now, 2..3).unwrap();
    insert(&mut a, 2, "oe");
    assert_eq!(all(&a), "zwoelf");
}

#[test]
fn a_full_collection_refuses_new_characters_and_still_deletes() {
    let (settings, now) = (replica(1).settings().clone(), START);
    let mut a = Replica::new(Settings { bytes_max: 3_000, ..settings }, 1);
    insert(&mut a, 0, &"ü".repeat(500));
    while a.next_delta(now.mono).is_some_and(|(_, last)| last > 0) {
        a.sent(a.last_write());
    }
    let refused = a.insert_text(now, 0, &"x".repeat(2_000)).unwrap_err();
    assert_eq!((refused.code, a.text().unwrap().len()), (Code::Limit, 500), "{refused}");
    a.delete_text(now, 0..499).unwrap();
    insert(&mut a, 1, "x");
    assert_eq!(all(&a), "üx");
}

#[test]
fn a_place_stays_with_its_character() {
    let [mut a, mut b] = [1, 2].map(replica);
    insert(&mut a, 0, "one two three");
    deliver(&mut a, &mut [&mut b]);
    let place = a.text().unwrap().anchor(7);
    assert_eq!(b.text().unwrap().position(place), Some(7));
    insert(&mut b, 0, "zero ");
    insert(&mut b, 12, " and a half");
    deliver(&mut b, &mut [&mut a]);
    assert_eq!(a.text().unwrap().position(place), Some(12));
    a.delete_text(START, 9..20).unwrap();
    assert_eq!((all(&a).as_str(), a.text().unwrap().position(place)), ("zero one alf three", Some(9)));
    let unknown = Anchor::from_numbers((9, 0, 0));
    assert_eq!(a.text().unwrap().position(unknown), None);
}

#[test]
fn a_text_that_is_written_anew_again_and_again_leaves_nothing_behind() {
    let [mut a, mut b] = [1, 2].map(replica);
    for n in 0..1_000 {
        let (writer, other) = if n % 2 == 0 { (&mut a, &mut b) } else { (&mut b, &mut a) };
        let len = writer.text().unwrap().len();
        writer.delete_text(START, 0..len).unwrap();
        insert(writer, 0, &format!("status {n}"));
        deliver(writer, &mut [other]);
    }
    assert_eq!((all(&a).as_str(), all(&b).as_str()), ("status 999", "status 999"));
    assert!(a.len() <= 2 && a.bytes() < 600, "{} entries, {} bytes", a.len(), a.bytes());
}

#[test]
#[ignore = "slow"]
fn damaged_entries_are_counted_and_are_no_part_of_the_text() {
    let (mut rng, mut a) = (Rng::new(7), replica(1));
    insert(&mut a, 0, "some text, ünïcode as well");
    a.delete_text(START, 3..8).unwrap();
    let (delta, _) = a.next_delta(START.mono).unwrap();
    let (name, run) = (NodeName::new("a").unwrap(), RunId::new(1).unwrap());
    let mut counted = 0;
    for _ in 0..20_000 {
        let mut damaged = delta.clone();
        for _ in 0..1 + rng.below(3) {
            let at = rng.index(damaged.len());
            damaged[at] = rng.next_u64() as u8;
        }
        let (mut b, mut out) = (replica(2), Outcome::default());
        b.receive(START, (run, &name), &damaged, &mut out);
        insert(&mut b, 0, "x");
        b.receive(START, (run, &name), &delta, &mut out);
        counted += b.counts().malformed;
        assert!(all(&b).chars().count() == b.text().unwrap().len());
    }
    assert!(counted > 1_000, "{counted}");
}

/// A member that lies begins a span in the name of another one, which begins one with the same key later.
#[test]
fn nobody_can_begin_a_span_for_another_member() {
    let (name, run, now) = (NodeName::new("b").unwrap(), RunId::new(2).unwrap(), START);
    let (mut a, mut out) = (replica(1), Outcome::default());
    let id = SpanId { writer: 1, number: 0 };
    let head = Head { id, beside: Anchor::new(SpanId::BEGINNING, 0), side: Side::After };
    let (mut content, mut value) = (Content::default(), Vec::new());
    content.push("made up", 7);
    content.write(&mut value);
    let mut delta = DeltaWriter::new(ID, Writer::new(2).unwrap(), 1);
    let stored = Stored { stamp: Stamp(1), left: None, value: Raw::Bytes(&value), owner: None };
    delta.write(1, &head.to_key(), [].into_iter(), Some(stored));
    a.receive(now, (run, &name), &delta.finish(1), &mut out);
    assert_eq!((all(&a), a.counts().malformed), (String::new(), 1));
    insert(&mut a, 0, "own");
    a.delete_text(now, 1..2).unwrap();
    assert!(a.next_delta(now.mono).is_some());
    assert_eq!(all(&a), "on");
}

#[test]
fn keys_and_values_are_read_as_they_were_written() {
    let id = SpanId { writer: 7, number: 300 };
    for span in [SpanId::BEGINNING, SpanId { writer: 7, number: 1 }, SpanId { writer: u64::MAX, number: u32::MAX }] {
        for side in [Side::Before, Side::After] {
            let head = Head { id, beside: Anchor::new(span, 77), side };
            let key = head.to_key();
            assert_eq!(Head::read(&key), Ok(head));
            (0..key.len()).for_each(|end| assert!(Head::read(&key[..end]).is_err()));
        }
    }
    let mut rng = Rng::new(1);
    for _ in 0..500 {
        let (mut content, mut plain) = (Content::default(), Vec::new());
        for _ in 0..1 + rng.below(8) {
            let c = ['a', 'ö', '€', '😀'][rng.index(4)];
            let text = String::from_iter((0..1 + rng.below(5)).map(|_| c));
            content.push(&text, text.chars().count() as u32);
            plain.extend(text.chars().map(Some));
            let (from, count) = (rng.index(plain.len()), rng.index(4));
            let to = plain.len().min(from + count);
            content.delete(from as u32..to as u32);
            plain[from..to].fill(None);
        }
        let mut value = Vec::new();
        content.write(&mut value);
        assert_eq!(Content::read(&value).as_ref(), Ok(&content));
        let len = plain.len() as u32;
        assert_eq!(content.text(0..len), plain.iter().flatten().collect::<String>());
        assert_eq!((content.had(), content.left()), (len, plain.iter().flatten().count() as u32));
        for (nth, (offset, _)) in plain.iter().enumerate().filter(|(_, c)| c.is_some()).enumerate() {
            assert_eq!((content.offset(nth as u32), content.left_before(offset as u32)), (offset as u32, nth as u32));
        }
    }
}

/// The memory of this process. Later rounds use again what earlier ones have freed.
fn resident_kib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    line.and_then(|line| line.split_whitespace().next()?.parse().ok()).unwrap_or(0)
}

/// The processor time of this thread, which other work of the machine does not lengthen.
fn busy() -> Duration {
    let times = std::fs::read_to_string("/proc/thread-self/schedstat").expect("Linux has it");
    Duration::from_nanos(times.split_whitespace().next().unwrap().parse().unwrap())
}

/// `cargo test --release -p bruit-sim --test simulated texts:: -- --ignored --nocapture`
#[test]
#[ignore = "it measures"]
fn speed() {
    type EditFn<'a> = &'a mut dyn FnMut(&mut Replica, usize, Option<char>);
    let session = |replica: &mut Replica, seed, count, edit: EditFn<'_>| {
        let (mut rng, mut place) = (Rng::new(seed), 0);
        for n in 0..count {
            let len = replica.text().unwrap().len();
            if n % 20 == 0 {
                place = rng.index(len + 1);
            }
            if n % 10 == 9 && place > 0 {
                place -= 1;
                edit(replica, place, None);
            } else {
                edit(replica, place, Some(char::from(b'a' + (n % 26) as u8)));
                place += 1;
            }
        }
    };
    let now = START;
    let apply = |replica: &mut Replica, place: usize, typed: Option<char>| match typed {
        Some(c) => drop(replica.insert_text(now, place, c.encode_utf8(&mut [0; 4])).unwrap()),
        None => drop(replica.delete_text(now, place..place + 1).unwrap()),
    };
    for _ in 0..5 {
        let before = resident_kib();
        let (mut a, start) = (replica(1), busy());
        session(&mut a, 1, 100_000, &mut |a, place, typed| apply(a, place, typed));
        let typed = busy() - start;
        while let Some((_, last)) = a.next_delta(now.mono) {
            a.sent(last);
        }
        println!("100,000 edits: {typed:?}, with all deltas {:?}", busy() - start);
        println!("{} characters in {} spans, {} KiB", all(&a).len(), a.len(), resident_kib().saturating_sub(before));

        let (mut a, start, mut bytes) = (replica(1), busy(), 0);
        session(&mut a, 1, 100_000, &mut |a, place, typed| {
            apply(a, place, typed);
            let (delta, last) = a.next_delta(now.mono).unwrap();
            bytes += delta.len();
            a.sent(last);
        });
        println!("100,000 edits, a delta each: {:?}, {bytes} bytes", busy() - start);

        let (mut a, mut b) = (replica(1), replica(2));
        session(&mut a, 3, 10_000, &mut |a, place, typed| apply(a, place, typed));
        session(&mut b, 4, 10_000, &mut |b, place, typed| apply(b, place, typed));
        let start = busy();
        let edits = deliver(&mut a, &mut [&mut b]).len();
        println!("10,000 edits merged with 10,000 others: {:?}, {edits} edits told", busy() - start);
    }
}
