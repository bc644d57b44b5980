//! Writes the C header and its declarations for other languages to `OUT_DIR`, and names the shared library. It never
//! writes to the source tree: `tests/header.rs` compares the files with those in `include`, and updates these on
//! request.

use std::path::PathBuf;
use std::{env, fs};

/// The name of all versions that run programs compiled for 0.1: see `docs/reference/abi.md`.
const SONAME: &str = "libbruit.so.0";

fn main() {
    for path in ["build.rs", "ffi", "Cargo.toml"] {
        println!("cargo::rerun-if-changed={path}");
    }
    write_header();
    name_the_library();
}

fn write_header() {
    let root = PathBuf::from(env::var("CARGO_MANIFEST_DIR").expect("cargo sets it"));
    let out = PathBuf::from(env::var("OUT_DIR").expect("cargo sets it"));
    let mut config = cbindgen::Config::from_file(root.join("ffi/cbindgen.toml")).expect("ffi/cbindgen.toml is valid");
    let number = |part: &str| env::var(format!("CARGO_PKG_VERSION_{part}")).expect("cargo sets it");
    let (major, minor, patch) = (number("MAJOR"), number("MINOR"), number("PATCH"));
    config.after_includes = Some(format!(
        "\n/** The version of this header. bruit_version() returns the version of the library. */\n\
         #define BRUIT_VERSION_MAJOR {major}\n\
         #define BRUIT_VERSION_MINOR {minor}\n\
         #define BRUIT_VERSION_PATCH {patch}\n\
         #define BRUIT_VERSION \"{major}.{minor}.{patch}\"\n\
         /** For comparisons: `#if BRUIT_VERSION_NUM >= 0x000200` is \"0.2.0 or later\". */\n\
         #define BRUIT_VERSION_NUM ((BRUIT_VERSION_MAJOR << 16) | (BRUIT_VERSION_MINOR << 8) | BRUIT_VERSION_PATCH)\n\
         \n/** Compilers warn if the result of such a function is not used. */\n\
         #if defined(__GNUC__)\n\
         #define BRUIT_MUST_USE __attribute__((warn_unused_result))\n\
         #else\n\
         #define BRUIT_MUST_USE\n\
         #endif"
    ));
    // `with_src` follows `mod` lines and needs no `cargo metadata`, so it works from a packaged crate and offline.
    let bindings = cbindgen::Builder::new().with_config(config).with_src(root.join("ffi/lib.rs")).generate();
    let mut header = Vec::new();
    bindings.expect("the header can be generated from ffi/lib.rs").write(&mut header);
    let header = String::from_utf8(header).expect("cbindgen writes UTF-8");
    let header = tidy(&header);
    fs::write(out.join("bruit.h"), &header).expect("OUT_DIR can be written");
    fs::write(out.join("bruit.cdef"), declarations(&header)).expect("OUT_DIR can be written");
}

/// The declarations that `ffi.cdef()` of LuaJIT and of Python's cffi read: C without a preprocessor. Each constant is
/// an enum of its own, because some constants are negative and one needs 32 bits.
fn declarations(header: &str) -> String {
    let mut bare = String::new();
    let mut rest = header;
    while let Some((before, after)) = rest.split_once("/*") {
        bare += before;
        rest = after.split_once("*/").expect("comments end").1;
    }
    bare += rest;
    let mut text = String::from(
        "/* bruit.h for ffi.cdef() of LuaJIT and of Python's cffi: without comments, directives and texts.\n   \
         Generated from ffi/: `BRUIT_UPDATE=1 cargo test --test header` writes it anew. */\n",
    );
    let mut in_cxx = false;
    // cbindgen puts the macro on a line of its own, or in front of the declaration.
    let lines = bare.lines().map(|line| line.strip_prefix("BRUIT_MUST_USE").map_or(line, str::trim_start).trim_end());
    for line in lines.filter(|line| !line.is_empty()) {
        in_cxx |= line.starts_with("#ifdef __cplusplus");
        let constant = line.strip_prefix("#define ").and_then(|define| define.split_once(' '));
        let number =
            constant.filter(|(_, value)| value.trim_matches(['(', ')', '-']).bytes().all(|c| c.is_ascii_digit()));
        if let Some((name, value)) = number {
            text += &format!("enum {{ {name} = {} }};\n", value.trim_matches(['(', ')']));
        } else if !line.starts_with('#') && !in_cxx {
            text += &format!("{line}\n");
        }
        in_cxx &= !line.starts_with("#endif");
    }
    text
}

/// Makes three changes that cbindgen has no settings for: short comments take one line, negative numbers and casts get
/// parentheses, and types have the names that the comments use.
fn tidy(header: &str) -> String {
    let lines: Vec<&str> = header.lines().collect();
    let mut tidied = String::new();
    let mut at = 0;
    while at < lines.len() {
        let line = lines[at];
        let comment = match &lines[at..] {
            [open, text, close, ..] if open.trim() == "/**" && close.trim() == "*/" => text.trim().strip_prefix("* "),
            _ => None,
        };
        if let Some(text) = comment {
            let indent = &line[..line.len() - line.trim_start().len()];
            tidied += &format!("{indent}/** {text} */\n");
            at += 3;
            continue;
        }
        match line.strip_prefix("#define ").and_then(|define| define.split_once(" -")) {
            Some((name, number)) => tidied += &format!("#define {name} (-{number})\n"),
            None if line.starts_with("#define") && line.ends_with(" (size_t)-1") => {
                tidied += &line.replace(" (size_t)-1", " ((size_t)-1)\n");
            }
            None if line.starts_with("typedef struct") => tidied += &format!("{line}\n"),
            None => tidied += &format!("{}\n", line.replace("struct bruit_", "bruit_")),
        }
        at += 1;
    }
    tidied
}

fn name_the_library() {
    if env::var("CARGO_CFG_TARGET_OS").is_ok_and(|os| os == "linux" || os == "android") {
        // cargo-c names the library itself.
        if env::var_os("CARGO_FEATURE_CAPI").is_none() {
            println!("cargo::rustc-cdylib-link-arg=-Wl,-soname,{SONAME}");
        }
        // Threads and thread-local destructors run code of the library, so it must stay loaded while the process lives.
        println!("cargo::rustc-cdylib-link-arg=-Wl,-z,nodelete");
    }
}
