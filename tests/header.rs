//! `include/bruit.h` and `include/bruit.cdef` match the sources in `ffi`. `BRUIT_UPDATE=1 cargo test --test c header::` updates them.
//!
//! `tests/c.rs` compiles the header as C and C++, and checks the layout of its structs.

use std::{env, fs, path::Path};

#[test]
fn the_header_matches_the_sources() {
    matches_the_sources("bruit.h");
}

#[test]
fn the_declarations_for_other_languages_match_the_sources() {
    matches_the_sources("bruit.cdef");
}

#[test]
fn the_declarations_for_other_languages_use_no_macro() {
    let declarations = fs::read_to_string(Path::new(env!("OUT_DIR")).join("bruit.cdef")).expect("build.rs wrote it");
    let (_, declarations) = declarations.split_once("*/").expect("a comment comes first");
    for line in declarations.lines().filter(|line| line.contains("BRUIT_")) {
        assert!(line.starts_with("enum { BRUIT_"), "{line}");
    }
}

#[test]
fn the_declarations_for_other_languages_have_every_number() {
    let read = |name| fs::read_to_string(Path::new(env!("OUT_DIR")).join(name)).expect("build.rs wrote it");
    let (header, declarations) = (read("bruit.h"), read("bruit.cdef"));
    let names = header.lines().filter_map(|line| line.strip_prefix("#define ")?.split(' ').next());
    for name in names.filter(|name| !["BRUIT_H", "BRUIT_VERSION", "BRUIT_MUST_USE"].contains(name)) {
        assert!(declarations.contains(&format!("enum {{ {name} = ")), "{name}");
    }
}

fn matches_the_sources(name: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("include").join(name);
    let made = fs::read_to_string(Path::new(env!("OUT_DIR")).join(name)).expect("build.rs wrote it");
    if env::var_os("BRUIT_UPDATE").is_some() {
        fs::write(&path, &made).expect("include can be written");
    }
    let kept = fs::read_to_string(&path).unwrap_or_default();
    let difference = kept.lines().zip(made.lines()).position(|(a, b)| a != b);
    assert!(
        kept == made,
        "include/{name} differs from ffi/, first in line {}: run BRUIT_UPDATE=1 cargo test --test c header::",
        difference.map_or(kept.lines().count().min(made.lines().count()) + 1, |line| line + 1)
    );
}
