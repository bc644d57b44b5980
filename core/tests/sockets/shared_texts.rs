//! Texts that members edit together, between real nodes on real loopback sockets.

use std::sync::mpsc;

use crate::support::{LIMIT, Witness, calm, cluster, config, eventually, set};
use bruit_core::error::Code;
use bruit_core::replication::peers::Copies;
use bruit_core::runtime::{Change, CollectionKind, Edit, Position, SharedText, Wait, Watch};

const LONG: Wait = Wait::For(LIMIT);

fn share(count: usize) -> (Vec<Witness>, Vec<SharedText>) {
    let nodes = cluster(count, calm);
    let open = nodes.iter().map(|node| node.node.text("notes").unwrap()).collect();
    (nodes, open)
}

fn all(text: &SharedText) -> String {
    text.read(..).unwrap()
}

fn until_all_have(open: &[SharedText], expected: &str) {
    eventually(expected, || open.iter().all(|text| all(text) == expected), || format!("{:?}", all(&open[0])));
}

/// Reads a watch until its reader has this text.
fn follow(watch: &Watch, copy: &mut String, expected: &str) {
    while copy != expected {
        match watch.next(LONG).unwrap().expect("more comes") {
            Change::Edit(edit) => apply(copy, &edit),
            Change::Gap => copy.clear(),
            other => assert_eq!(other, Change::Ready),
        }
    }
}

fn one_edit(watch: &Watch) -> (usize, usize, String) {
    match watch.next(LONG).unwrap() {
        Some(Change::Edit(edit)) => (edit.at, edit.deleted, edit.inserted),
        other => panic!("{other:?}"),
    }
}

fn apply(copy: &mut String, edit: &Edit) {
    let mut chars: Vec<char> = copy.chars().collect();
    chars.splice(edit.at..edit.at + edit.deleted, edit.inserted.chars());
    *copy = chars.into_iter().collect();
}

#[test]
fn members_edit_a_text_together() {
    let (_nodes, open) = share(3);
    let write = open[0].insert(0, "grün ist die Heide").unwrap();
    open[0].wait(write, Copies::All, LONG).unwrap();
    until_all_have(&open, "grün ist die Heide");
    let place = open[1].anchor(4).unwrap();
    open[2].insert(18, "!").unwrap();
    open[1].delete(0..4).unwrap();
    until_all_have(&open, " ist die Heide!");
    open[1].insert(0, "Blau").unwrap();
    until_all_have(&open, "Blau ist die Heide!");
    assert_eq!((open[2].position(place).unwrap(), open[2].read(5..8).unwrap().as_str()), (Some(4), "ist"));
    assert_eq!((open[0].len().unwrap(), open[0].read(13..99).unwrap().as_str()), (19, "Heide!"));
}

#[test]
fn what_is_no_edit_of_a_text_is_refused_and_changes_nothing() {
    let (nodes, open) = share(1);
    open[0].insert(0, "short").unwrap();
    for refused in [open[0].insert(6, "x"), open[0].delete(2..6), open[0].delete(std::ops::Range { start: 3, end: 2 })]
    {
        assert_eq!(refused.unwrap_err().code, Code::Invalid);
    }
    assert_eq!(open[0].anchor(6).unwrap_err().code, Code::Invalid);
    let raw = open[0].collection();
    let refused = [raw.put(b"k", b"v", None).err(), raw.get(b"k").err(), raw.list(b"").err(), raw.delete(b"k").err()];
    assert!(refused.iter().all(|e| e.as_ref().is_some_and(|e| e.code == Code::Unsupported)), "{refused:?}");
    let map = nodes[0].node.collection(CollectionKind::Map, "a map").unwrap();
    assert_eq!(SharedText::try_from(map).err().unwrap().code, Code::Unsupported);
    assert_eq!(nodes[0].node.collection(CollectionKind::Map, "notes").err().unwrap().code, Code::State);
    assert_eq!(all(&open[0]), "short");
}

#[test]
fn a_reader_follows_all_edits_and_goes_on_where_it_was() {
    let (_nodes, open) = share(2);
    open[0].insert(0, "one").unwrap();
    until_all_have(&open, "one");
    let (first, mut copy) = (open[1].watch(None).unwrap(), String::new());
    follow(&first, &mut copy, "one");
    assert_eq!(first.next(LONG).unwrap(), Some(Change::Ready));
    open[0].insert(3, " two").unwrap();
    open[1].insert(0, "zero ").unwrap();
    follow(&first, &mut copy, "zero one two");
    until_all_have(&open, "zero one two");
    let position = first.position();
    drop(first);

    open[0].delete(0..1).unwrap();
    until_all_have(&open, "ero one two");
    let again = open[1].watch(Some(position)).unwrap();
    assert_eq!(one_edit(&again), (0, 1, String::new()));
    assert_eq!((again.next(LONG).unwrap(), again.try_next()), (Some(Change::Ready), None));

    let lost = open[1].watch(Some(Position::from(7))).unwrap();
    assert_eq!(lost.next(LONG).unwrap(), Some(Change::Gap));
    assert_eq!(one_edit(&lost), (0, 0, "ero one two".into()));
    assert_eq!(lost.next(LONG).unwrap(), Some(Change::Ready));

    // A reader that is too far behind gets the text anew.
    (0..5_000).for_each(|_| _ = open[1].insert(0, "x").unwrap());
    let expected = all(&open[1]);
    assert_eq!(lost.next(LONG).unwrap(), Some(Change::Gap));
    copy.clear();
    follow(&lost, &mut copy, &expected);
}

#[test]
fn a_handler_is_told_each_edit() {
    let (_nodes, open) = share(2);
    let (tell, told) = mpsc::channel();
    open[1].on_edit(None, Box::new(move |change, _| tell.send(change).unwrap())).unwrap();
    assert_eq!(told.recv_timeout(LIMIT), Ok(Change::Ready));
    let mut copy = String::new();
    for n in 0..50 {
        open[n % 2].insert(0, "ab").unwrap();
        open[n % 2].delete(1..2).unwrap();
    }
    // What is left depends on how the edits of the two meet.
    open.iter().for_each(|text| text.wait(0, Copies::All, LONG).unwrap());
    // Without this mark, the copy could match the final text before the handler has seen the last edits.
    open[0].insert(0, "!").unwrap();
    open[0].wait(0, Copies::All, LONG).unwrap();
    let left = all(&open[0]);
    assert_eq!(all(&open[1]), left);
    while copy != left {
        match told.recv_timeout(LIMIT).unwrap() {
            Change::Edit(edit) => apply(&mut copy, &edit),
            other => panic!("{other:?}"),
        }
    }
    open[1].close().unwrap();
    open[0].insert(0, "c").unwrap();
    assert_eq!(told.recv_timeout(LIMIT), Err(mpsc::RecvTimeoutError::Disconnected), "the handler is dropped");
}

#[test]
fn a_text_survives_a_restart_of_its_only_member() {
    let dir = std::env::temp_dir().join(format!("bruit-texts-{}", std::process::id()));
    let mut expected = String::new();
    for round in 0..3 {
        let mut config = config("a", &[]);
        calm(&mut config);
        set(&mut config, "data_dir", dir.to_str().unwrap());
        let node = Witness::start(&config);
        let text = node.node.text("notes").unwrap();
        assert_eq!(all(&text), expected);
        text.insert(round, &format!("round {round}, ")).unwrap();
        text.delete(0..1).unwrap();
        expected = all(&text);
        node.node.stop(LONG).unwrap();
    }
    assert_eq!(expected.len(), 3 * 9 - 3);
    crate::support::system::remove_dir(&dir);
}
