//! Runs all targets on the inputs in fuzz/corpus, and on changed copies of them. It is the same in each run.
//!
//! `BRUIT_UPDATE=1` adds samples of messages to the corpus.

#[path = "../../core/tests/samples/mod.rs"]
mod samples;

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::{env, fs};

use bruit_core::Config;
use bruit_core::rng::Rng;
use bruit_core::wire::certificate::{Certificate, Credential, Role};
use bruit_core::wire::encryption::run_key;
use bruit_core::wire::frame::{Frame, Record, SIGNS_KEY, Traits};
use bruit_core::wire::identity::Identity;
use bruit_fuzz::decoders::{AUTHORITY, DECODERS};
use bruit_fuzz::{TARGETS, Target, corpus, member};
use samples::{Stock, encoded};

/// How many changed copies each target gets. BRUIT_ROUNDS=100 makes a hundred times as many.
const CHANGED: usize = 700;

/// What is kept for a target. There is always something to change.
fn kept(name: &str) -> Vec<Vec<u8>> {
    let bytes = fs::read(corpus::path(name)).unwrap_or_else(|e| panic!("{name} has no corpus: {e}"));
    let inputs = corpus::unpack(&bytes).into_iter().map(<[u8]>::to_vec).collect::<Vec<_>>();
    assert!(inputs.len() > 10, "{name} has {} inputs", inputs.len());
    inputs
}

/// Changes a few bytes, or replaces the end by that of another input.
fn change(rng: &mut Rng, input: &mut Vec<u8>, other: &[u8]) {
    if rng.chance(1, 4) && !other.is_empty() {
        input.truncate(rng.index(input.len() + 1));
        input.extend(&other[rng.index(other.len())..]);
    }
    for _ in 0..=rng.index(4) {
        let (at, byte) = (rng.index(input.len() + 1), rng.next_u64() as u8);
        match rng.index(4) {
            _ if at == input.len() => input.push(byte),
            0 => _ = input.remove(at),
            1 => input.insert(at, byte),
            2 => input[at] ^= 1 << (byte % 8),
            _ => input[at] = [byte, 0, 1, 0x7f, 0x80, 0xff][rng.index(6)],
        }
    }
}

/// Runs a target. An input that fails is written to a file.
fn run(name: &str, target: Target, input: &[u8]) {
    if let Err(panic) = catch_unwind(AssertUnwindSafe(|| target(input))) {
        let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}-failed"));
        fs::write(&path, input).expect("the folder of the test can be written");
        eprintln!("the input of {name} that has failed is in {}", path.display());
        std::panic::resume_unwind(panic);
    }
}

#[test]
#[ignore = "slow"]
fn no_kept_or_changed_input_breaks_a_promise() {
    let rounds = env::var("BRUIT_ROUNDS").map_or(1, |rounds| rounds.parse().expect("BRUIT_ROUNDS is a number"));
    std::thread::scope(|scope| {
        for (name, target) in TARGETS {
            scope.spawn(move || {
                let (inputs, mut rng) = (kept(name), Rng::new(rounds as u64));
                inputs.iter().for_each(|input| run(name, target, input));
                for _ in 0..rounds * CHANGED {
                    let [mut input, other] = [(); 2].map(|()| inputs[rng.index(inputs.len())].clone());
                    change(&mut rng, &mut input, &other);
                    run(name, target, &input);
                }
            });
        }
    });
}

#[test]
fn the_corpus_has_inputs_for_each_decoder() {
    let first: BTreeSet<usize> = kept("decoders").iter().filter(|input| input.len() > 1).map(|i| i[0].into()).collect();
    for (which, (name, _)) in DECODERS.iter().enumerate() {
        assert!(first.contains(&which), "{name}");
    }
}

/// Inputs from which a search can begin.
fn begun(name: &str) -> Vec<Vec<u8>> {
    let stock = Stock::new();
    let frames: Vec<Vec<u8>> = stock.frames().iter().map(|(_, frame)| encoded(frame)).collect();
    let of = |which: usize, bytes: &[u8]| [&[which as u8], bytes].concat();
    match name {
        "decoders" => {
            let others = [&stock.question, &stock.page, &stock.terms, &stock.raft, &stock.request, &stock.reply];
            let each = others.into_iter().flat_map(|bytes| (1..DECODERS.len()).map(|which| of(which, bytes)));
            let place = |name: &str| DECODERS.iter().position(|decoder| decoder.0 == name).expect("a decoder");
            let valid = valid_messages(&stock).into_iter().map(|(name, bytes)| of(place(name), &bytes));
            frames.iter().map(|frame| of(0, frame)).chain(each).chain(valid).collect()
        }
        // The default configuration, a packet from a member, and one frame without changes.
        "member" => frames
            .iter()
            .map(|frame| [&[0, 0, 0, 0, 0, frame.len().min(254) as u8], &frame[..], &[255; 3]].concat())
            .collect(),
        "tools" => valid_messages(&stock)
            .into_iter()
            .filter(|(name, _)| name.contains("tool"))
            .map(|(_, bytes)| bytes)
            .collect(),
        "signatures" => {
            let altered =
                (1..4).flat_map(|which| (0..=u8::MAX).step_by(8).map(move |at| of(which, &[at.min(1), at, 0, 2, 7])));
            <[_; 2]>::from(proofs()).iter().map(|proof| of(0, proof)).chain(altered).collect()
        }
        "config" => {
            let texts = [
                "name = a\nbind = 127.0.0.1:0\nseed = 127.0.0.1:1, [::1]:2\nmeta.role = \"db\" # a comment\n",
                "seed = srv+_a._tcp.a.invalid, mdns+a, wss://localhost:1/a, file:a, exec:true\nproxy = socks5://a:b%20@localhost:1",
                r#"{"version":1,"value":[1.5,{}]}"#,
                r#"{"view":7,"local":"a","members":[{"name":"a","state":"alive","address":"127.0.0.1:1","run":5,
                    "meta":{"role":"db","id":[255]},"rtt":1e-3,"state_age":12.5e10}]}"#,
            ];
            let texts = texts.iter().flat_map(|text| (0..8).map(|which| of(which, text.as_bytes())));
            let options = Config::descs().iter().map(|desc| of(0, format!("{} = {}", desc.key, desc.lan).as_bytes()));
            texts.chain(options).collect()
        }
        _ => {
            let mut rng = Rng::new(7);
            (0..32).map(|len| (0..len * 16).map(|_| (rng.next_u64() >> 56 >> rng.index(5)) as u8).collect()).collect()
        }
    }
}

/// Messages that a search would hardly find by itself, each with the name of its decoder.
fn valid_messages(stock: &Stock) -> Vec<(&'static str, Vec<u8>)> {
    let upgrade = "Upgrade: websocket\r\nConnection: Upgrade\r\n";
    let key = "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n";
    let opening = format!("GET /bruit HTTP/1.1\r\n{upgrade}{key}Authorization: Bearer token\r\n\r\n");
    let opened = format!("HTTP/1.1 101 Switching Protocols\r\n{upgrade}Sec-WebSocket-Accept: accept\r\n\r\n");
    let identity = format!("# a\nsecret = {}\nstart = 1\ncertificate = 0 {}\n", "a1".repeat(32), "b2".repeat(64));
    // One service record as the answer, and the two addresses of its target.
    let services = [
        &b"\0\0\x84\0\0\0\0\x01\0\0\0\x02\x01a\x05_shop\x04_udp\x05local\0"[..],
        b"\0\x21\0\x01\0\0\0\x3c\0\x08\0\0\0\0\x1b\x58\xc0\x0c",
        b"\xc0\x0c\0\x01\0\x01\0\0\0\x3c\0\x04\x7f\0\0\x01",
        b"\xc0\x0c\0\x1c\0\x01\0\0\0\x3c\0\x10\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01",
    ]
    .concat();
    let (record, credential) = proofs();
    let messages: &[(&str, &[u8])] = &[
        ("what a command-line tool says", &stock.tool),
        ("proofs of identities", &record),
        ("proofs of identities", &credential),
        ("a request to the web server", b"GET /metrics?a HTTP/1.1\r\nHost: [::1]:80\r\nHost: a.localhost\r\n\r\n"),
        ("the opening of a WebSocket", opening.as_bytes()),
        ("the opening of a WebSocket", opened.as_bytes()),
        ("the answer of a proxy", b"\x05\x02\x01\0\x05\0\0\x01\x7f\0\0\x01\0\x01"),
        ("the answer of a proxy", b"HTTP/1.1 200 OK\r\n\r\n"),
        ("service records", &services),
        ("multicast DNS", &services),
        ("multicast DNS", b"\0\0\0\0\0\x01\0\0\0\0\0\0\x05_shop\x04_udp\x05local\0\0\x0c\0\x01"),
        ("messages on a byte stream", b"\x02\0\0\0ab\0\0\0\0"),
        ("a list of seeds", b"127.0.0.1:1 # a\n\"[::1]:2\";\nsrv+_a._tcp.a.invalid\nmdns+a\nws://localhost/a\n"),
        ("the file with an identity", identity.as_bytes()),
        ("a vector clock", br#"{"a":3,"b\u00e9":1}"#),
        ("a vector clock", b"\x01\x01\x01a\x03"),
        ("a value of metadata", b"2026-12-20T06:03:42.123Z"),
    ];
    // A question ignores the fields of the others.
    let fields = r#""member":"a","timeout_ms":1,"map":"m","key":"k","log":"l","name":"n","to":"a","topic":"t",
        "change":"use","names":["a"],"set":{"a":"b"},"request":{"do":"info"}"#;
    let verbs = "info members stats options events ping suspicions keys map_get map_list map_put map_delete log_read \
                 log_append agreed lock send ask broadcast query tags change_keys forget relay revoke identity authenticate";
    let question = |verb| ("a question of a command-line tool", format!(r#"{{"do":"{verb}",{fields}}}"#).into_bytes());
    messages.iter().map(|(name, bytes)| (*name, bytes.to_vec())).chain(verbs.split(' ').map(question)).collect()
}

/// The record of a member whose identity the authority has certified, and its credential.
fn proofs() -> (Vec<u8>, Vec<u8>) {
    let (mut identity, (run, key)) = (Identity::new(&[1; 32], None), run_key(&[2; 32]));
    identity.certificate = Some(Certificate::issue(
        &Identity::new(&AUTHORITY, None),
        "label",
        "a",
        &identity.public(),
        Role::Member,
        None,
    ));
    let record = Record { run, traits: Traits { flags: SIGNS_KEY, ..Traits::default() }, ..member::record(1, "a") };
    let (extension, proof) = (&identity.state("label", &record, 1, 1), &identity.proof("label", "a", &key));
    let record = encoded(&Frame::Record(Record { traits: Traits { extension, proof, ..record.traits }, ..record }));
    (record, Credential::issue(&identity, "label", "a", &key, run))
}

#[test]
fn the_corpus_is_small_and_can_be_renewed() {
    if env::var_os("BRUIT_UPDATE").is_some() {
        for (name, _) in TARGETS {
            let before = fs::read(corpus::path(name)).unwrap_or_default();
            let mut inputs: BTreeSet<Vec<u8>> = corpus::unpack(&before).into_iter().map(<[u8]>::to_vec).collect();
            inputs.extend(begun(name));
            fs::write(corpus::path(name), corpus::pack(inputs.iter().map(Vec::as_slice))).unwrap();
        }
    }
    let sizes = TARGETS.map(|(name, _)| fs::metadata(corpus::path(name)).map_or(0, |about| about.len()));
    assert!(sizes.iter().sum::<u64>() < 2 << 20, "{sizes:?}");
}
