//! Runs all targets on the inputs in fuzz/corpus, and on changed copies of them. It is the same in each run.
//!
//! `BRUIT_UPDATE=1` adds samples of messages to the corpus.

#[path = "../../core/tests/samples/mod.rs"]
mod samples;

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::{env, fs};

use bruit_core::rng::Rng;
use bruit_fuzz::decoders::DECODERS;
use bruit_fuzz::{TARGETS, Target, corpus};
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
        assert!(first.iter().any(|first| first % DECODERS.len() == which), "{name}");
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
            frames.iter().map(|frame| of(0, frame)).chain(each).collect()
        }
        // The default configuration, a packet from a member, and one frame without changes.
        "member" => frames
            .iter()
            .map(|frame| [&[0, 0, 0, 0, 0, frame.len().min(254) as u8], &frame[..], &[255; 3]].concat())
            .collect(),
        "config" => {
            let texts =
                ["name = a\nbind = 127.0.0.1:0\nseed = 127.0.0.1:1, [::1]:2\n", "{\"version\":1,\"value\":[1.5,{}]}"];
            texts.iter().flat_map(|text| (0..8).map(|which| of(which, text.as_bytes()))).collect()
        }
        _ => {
            let mut rng = Rng::new(7);
            (0..32).map(|len| (0..len * 16).map(|_| (rng.next_u64() >> 56 >> rng.index(5)) as u8).collect()).collect()
        }
    }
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
