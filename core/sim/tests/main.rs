//! Tests in virtual time. A busy machine does not change their results.

mod data;
mod engine;
mod mutants;
mod quorum;
#[path = "../../tests/samples/mod.rs"]
mod samples;
#[path = "../../tests/stage/mod.rs"]
mod stage;

/// The seeds of a randomized test: `count` of them, unless `BRUIT_SEEDS` and `BRUIT_FIRST_SEED` choose others.
fn seeds(count: u64) -> std::ops::Range<u64> {
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse().expect("a number"));
    let first = number("BRUIT_FIRST_SEED", 0);
    first..first + number("BRUIT_SEEDS", count)
}
