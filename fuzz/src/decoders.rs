//! One message for one function that reads messages. What can be read can be written, and read again as the same.

use std::fmt::Debug;
use std::sync::LazyLock;

use bruit_core::consensus::machine::snapshot::{Decoder, Encoder};
use bruit_core::crdt::messages::{self as replicas, CollectionId};
use bruit_core::crdt::text::span::{Content, Head};
use bruit_core::id::RunId;
use bruit_core::log::messages as logs;
use bruit_core::log::record::Record;
use bruit_core::log::total_order::Cut;
use bruit_core::runtime::{fuzzing, tools, unpack};
use bruit_core::time::Wall;
use bruit_core::vector_clock::VectorClock;
use bruit_core::view::{MetaValue, meta_value};
use bruit_core::wire::agreement::{Command, Entry, Reply, Request};
use bruit_core::wire::certificate::{Credential, Revocation, Role};
use bruit_core::wire::cursor::{Read, Reader, Writer};
use bruit_core::wire::encryption::run_key;
use bruit_core::wire::encryption::{ENVELOPE_MAX, Keyring, sender_of};
use bruit_core::wire::fragments::Fragment;
use bruit_core::wire::frame::{Frame, Frames, StateEntry, SummaryEntry};
use bruit_core::wire::history::{Kept, broadcasts};
use bruit_core::wire::identity::{Identity, Verifier};
use bruit_core::wire::query_terms::{Confirm, Except, Relayed, Terms};
use bruit_core::wire::quorum::{Message, Roster, read_seats};
use bruit_core::wire::tools::{Item, Tool};

use crate::Target;

/// The secret of the authority that certifies identities.
pub const AUTHORITY: [u8; 32] = [7; 32];

/// The first byte of an input chooses one of them, so new ones belong at the end.
pub const DECODERS: &[(&str, Target)] = &[
    ("frames", frames),
    ("kept broadcasts", kept),
    ("pieces of a broadcast", pieces),
    ("extensions of a broadcast", extensions),
    ("a relayed answer", relayed),
    ("a request to voters", requests),
    ("a reply of voters", replies),
    ("a command of voters", commands),
    ("a key of voters", entries),
    ("a message among voters", votes),
    ("the list of voters", rosters),
    ("the state of voters", machines),
    ("a message of a collection", collections),
    ("a span of a text", spans),
    ("a message of a log", log_messages),
    ("a record of a log", records),
    ("the order of a log", cuts),
    ("keys of the cluster", keys),
    ("a compressed packet", packed),
    ("what a command-line tool says", tools),
    ("proofs of identities", proofs),
    ("a question of a command-line tool", questions),
    ("a compressed part of a byte stream", fuzzing::compressed_part),
    ("a request to the web server", fuzzing::http_request),
    ("the opening of a WebSocket", fuzzing::websocket_opening),
    ("the answer of a proxy", fuzzing::proxy_answer),
    ("service records", fuzzing::service_records),
    ("multicast DNS", fuzzing::multicast_dns),
    ("messages on a byte stream", fuzzing::stream_messages),
    ("the answer of a member about its keys", fuzzing::keys_of_member),
    ("a list of seeds", fuzzing::seed_list),
    ("the file with an identity", fuzzing::identity_file),
    ("a vector clock", clocks),
    ("a value of metadata", values),
];

pub fn run(data: &[u8]) {
    if let Some((&which, bytes)) = data.split_first()
        && let Some((_, decoder)) = DECODERS.get(usize::from(which))
    {
        decoder(bytes);
    }
}

/// Writes a value and reads it again.
#[track_caller]
fn again<T: PartialEq + Debug>(value: &T, write: impl FnOnce(&T, &mut Vec<u8>), read: impl FnOnce(&[u8]) -> Read<T>) {
    let mut bytes = Vec::new();
    write(value, &mut bytes);
    assert_eq!(read(&bytes).as_ref(), Ok(value), "read from {bytes:?}");
}

fn frames(bytes: &[u8]) {
    let Ok(frames) = Frames::parse(bytes) else { return };
    let mut written = Vec::new();
    for frame in frames {
        assert!(visit(&frame) <= bytes.len());
        assert!(!frame.to_string().is_empty());
        frame.write(&mut written);
    }
    assert!(Frames::parse(&written).expect("what is written can be read").eq(frames));
}

/// Reads all lists in a frame to their ends. Returns how many entries there are.
pub fn visit(frame: &Frame<'_>) -> usize {
    match frame {
        Frame::Record(record)
        | Frame::Join { record, .. }
        | Frame::Neighbor { record: Some(record), .. }
        | Frame::NeighborReply { record: Some(record), .. } => record.state.iter::<StateEntry<'_>>().count(),
        Frame::State { entries, .. } => entries.iter::<StateEntry<'_>>().count(),
        Frame::Summary { entries, .. } => entries.iter::<SummaryEntry>().count(),
        Frame::Heartbeats { beats, .. } => beats.iter().count(),
        Frame::Suspect { accusers: runs, .. } | Frame::Want { runs } => runs.iter().count(),
        Frame::Shuffle { contacts, .. } | Frame::ShuffleReply { contacts } => contacts.iter().count(),
        Frame::Graft(graft) => graft.spans.iter().count(),
        Frame::Vector { marks, .. } => marks.iter().count(),
        Frame::Gossip(gossip) => {
            Terms::read(gossip.terms).map_or(0, |terms| terms.names.iter().count() + terms.tags.iter().count())
        }
        _ => 0,
    }
}

fn kept(bytes: &[u8]) {
    let Ok(kept) = Kept::read(bytes) else { return };
    if let Kept::Page { broadcasts: page, .. } = kept {
        broadcasts(page).for_each(drop);
    }
    let mut written = Vec::new();
    kept.write(&mut Writer(&mut written));
    assert_eq!(Kept::read(&written), Ok(kept));
}

fn pieces(bytes: &[u8]) {
    let Ok(piece) = Fragment::read(bytes) else { return };
    let mut written = Vec::new();
    piece.write(&mut Writer(&mut written));
    assert_eq!(Fragment::read(&written), Ok(piece));
}

fn extensions(bytes: &[u8]) {
    if let Ok(terms) = Terms::read(bytes) {
        let mut written = Vec::new();
        terms.write(&mut written);
        assert_eq!(Terms::read(&written), Ok(terms));
    }
    if let Ok(confirm) = Confirm::read(bytes) {
        again(&confirm, |confirm, w| confirm.write(w), Confirm::read);
    }
    if let Ok(Except(names)) = Except::read(bytes) {
        assert!(names.iter().all(|name| Except::has(bytes, name)));
    }
}

fn relayed(bytes: &[u8]) {
    let Ok(relayed) = Relayed::read(bytes) else { return };
    let mut written = Vec::new();
    relayed.write(&mut written);
    assert_eq!(Relayed::read(&written), Ok(relayed));
}

fn requests(bytes: &[u8]) {
    if let Ok(request) = Request::read(&mut Reader::new(bytes)) {
        again(&request, |request, w| request.write(&mut Writer(w)), |bytes| Request::read(&mut Reader::new(bytes)));
    }
}

fn replies(bytes: &[u8]) {
    if let Ok(reply) = Reply::read(&mut Reader::new(bytes)) {
        again(&reply, |reply, w| reply.write(&mut Writer(w)), |bytes| Reply::read(&mut Reader::new(bytes)));
    }
}

fn commands(bytes: &[u8]) {
    if let Ok(command) = Command::read(bytes) {
        again(&command, |command, w| command.write(w), Command::read);
    }
}

fn entries(bytes: &[u8]) {
    if let Ok(entry) = Entry::read(&mut Reader::new(bytes)) {
        again(&entry, |entry, w| entry.write(&mut Writer(w)), |bytes| Entry::read(&mut Reader::new(bytes)));
    }
}

fn votes(bytes: &[u8]) {
    if let Ok(Some(message)) = Message::read(&mut Reader::new(bytes)) {
        let read = |bytes: &[u8]| Message::read(&mut Reader::new(bytes)).map(|message| message.expect("a known kind"));
        again(&message, |message, w| message.write(&mut Writer(w)), read);
    }
}

fn rosters(bytes: &[u8]) {
    if let Ok(roster) = Roster::read(&mut Reader::new(bytes)) {
        again(&roster, |roster, w| roster.write(&mut Writer(w)), |bytes| Roster::read(&mut Reader::new(bytes)));
    }
    let _ = read_seats(&mut Reader::new(bytes));
}

fn machines(bytes: &[u8]) {
    let decode = |bytes: &[u8]| {
        let mut decoder = Decoder::default();
        decoder.push(bytes).and_then(|()| decoder.finish())
    };
    if let Ok(machine) = decode(bytes) {
        let written: Vec<u8> = Encoder::new(machine.clone()).flatten().collect();
        assert_eq!(decode(&written), Ok(machine));
    }
}

fn collections(bytes: &[u8]) {
    let _ = replicas::Message::read(bytes);
    let _: Option<CollectionId> = replicas::collection(bytes);
    let _ = (replicas::is_delta(bytes), replicas::is_comparison(bytes));
}

fn spans(bytes: &[u8]) {
    if let Ok(head) = Head::read(bytes) {
        assert_eq!(head.to_key(), bytes);
    }
    let Ok(mut content) = Content::read(bytes) else { return };
    again(&content, Content::write, Content::read);
    let (had, left) = (content.had(), content.left());
    assert!(left <= had);
    (0..had.min(64)).for_each(|offset| assert!(content.left_before(offset) <= left));
    (0..left.min(64)).for_each(|nth| assert!(content.offset(nth) < had));
    content.join(content.clone());
    content.delete(0..had.min(3));
    again(&content, Content::write, Content::read);
}

fn log_messages(bytes: &[u8]) {
    let records = match logs::Message::read(bytes) {
        Ok(Some(logs::Message::Events(records) | logs::Message::Found(_, records))) => records,
        Ok(Some(logs::Message::Page(page))) => page.records,
        _ => return,
    };
    logs::records(records).flatten().for_each(|record| drop(Record::read(record)));
}

fn records(bytes: &[u8]) {
    let Ok(record) = Record::read(bytes) else { return };
    let mut written = Vec::new();
    match &record {
        Record::Event(event) => event.write(&mut Writer(&mut written)),
        Record::Withheld(event) if event.payload.is_empty() => event.write_withheld(&mut Writer(&mut written)),
        _ => return,
    }
    assert_eq!(Record::dot(bytes), Record::dot(&written));
    assert_eq!(Record::read(&written), Ok(record));
}

fn cuts(bytes: &[u8]) {
    if let Ok(cut) = Cut::read(bytes) {
        again(&cut, |cut, w| w.extend(cut.bytes()), Cut::read);
        cut.next(cut.covered.clone(), &Default::default());
    }
}

fn keys(bytes: &[u8]) {
    let _ = (Keyring::in_query(bytes), sender_of(bytes));
}

fn packed(bytes: &[u8]) {
    if let Some(frames) = unpack(bytes) {
        assert!(frames.len() <= ENVELOPE_MAX);
        let _ = Frames::parse(&frames);
    }
}

/// The two decoders of the tool protocol, as a target of their own.
pub fn tool_protocol(bytes: &[u8]) {
    tools(bytes);
    questions(bytes);
}

fn tools(bytes: &[u8]) {
    if let Ok(tool) = Tool::read(bytes) {
        let mut written = Vec::new();
        tool.write(&mut Writer(&mut written));
        assert_eq!(Tool::read(&written), Ok(tool));
    }
    if let Ok(Some((_, len))) = Item::read(bytes) {
        assert!((1..=bytes.len()).contains(&len));
    }
}

fn questions(bytes: &[u8]) {
    if let Ok(request) = serde_json::from_slice::<tools::Request>(bytes) {
        let written = serde_json::to_vec(&request).expect("it came from JSON");
        assert_eq!(serde_json::from_slice(&written).ok(), Some(request));
    }
}

pub(crate) fn proofs(bytes: &[u8]) {
    static PUBLIC: LazyLock<[u8; 32]> = LazyLock::new(|| Identity::new(&AUTHORITY, None).public());
    let (mut verifier, mut first, mut second) = (Verifier::new("label", &[*PUBLIC], true), Vec::new(), Vec::new());
    // Each signature takes long, and two records reach all code.
    let bytes = &bytes[..bytes.len().min(700)];
    verifier.find_unproven(bytes, &mut first);
    verifier.find_unproven(bytes, &mut second);
    assert_eq!(first, second, "what the verifier remembers changes no verdict");
    static RUN: LazyLock<RunId> = LazyLock::new(|| run_key(&[2; 32]).0);
    if let Some(credential) = Credential::verify(bytes, "label", *RUN, *RUN) {
        assert!(credential.certified(&[*PUBLIC], "label").is_none_or(|certificate| certificate.role() == Role::Member));
    }
    assert!(bytes.first_chunk().is_none_or(|bytes| !Revocation(*bytes).is_from(&[*PUBLIC], "label")));
}

fn clocks(bytes: &[u8]) {
    let as_text = str::from_utf8(bytes).ok().and_then(|text| text.parse().ok());
    for clock in VectorClock::from_bytes(bytes).ok().into_iter().chain(as_text) {
        assert_eq!(VectorClock::from_bytes(&clock.to_bytes()).ok().as_ref(), Some(&clock));
        assert_eq!(clock.to_string().parse().ok(), Some(clock));
    }
}

fn values(bytes: &[u8]) {
    fn has_one_form<T: MetaValue>(bytes: &[u8]) {
        if let Ok(text) = meta_value::read::<T>(bytes).map(|value| value.to_meta()) {
            assert_eq!(T::from_meta(&text).map(|value| value.to_meta()), Some(text));
        }
    }
    has_one_form::<i64>(bytes);
    has_one_form::<f64>(bytes);
    has_one_form::<bool>(bytes);
    has_one_form::<Wall>(bytes);
}
