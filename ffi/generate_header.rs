//! Part of `build.rs`: generates `bruit.h` and `bruit.cdef` in `OUT_DIR` with cbindgen. It never writes to the source
//! tree: `tests/header.rs` compares the output with the files in `include`, and updates them on request.

use std::path::{Path, PathBuf};
use std::{env, fs};

pub fn run() {
    let root = PathBuf::from(env::var("CARGO_MANIFEST_DIR").expect("cargo sets it"));
    let out = PathBuf::from(env::var("OUT_DIR").expect("cargo sets it"));
    let mut config = cbindgen::Config::from_file(root.join("ffi/cbindgen.toml")).expect("ffi/cbindgen.toml is valid");
    let number = |part: &str| env::var(format!("CARGO_PKG_VERSION_{part}")).expect("cargo sets it");
    let (major, minor, patch) = (number("MAJOR"), number("MINOR"), number("PATCH"));
    let macros = format!(
        "\n/** The version of this header. bruit_version() returns the version of the loaded library. */\n\
         #define BRUIT_VERSION_MAJOR {major}\n\
         #define BRUIT_VERSION_MINOR {minor}\n\
         #define BRUIT_VERSION_PATCH {patch}\n\
         #define BRUIT_VERSION \"{major}.{minor}.{patch}\"\n\
         /** The version as a number: `#if BRUIT_VERSION_NUM >= 0x000200` tests for 0.2.0 or later. */\n\
         #define BRUIT_VERSION_NUM ((BRUIT_VERSION_MAJOR << 16) | (BRUIT_VERSION_MINOR << 8) | BRUIT_VERSION_PATCH)\n\
         \n/** Makes the compiler warn when a return value is ignored. */\n\
         #if defined(__GNUC__)\n\
         #define BRUIT_MUST_USE __attribute__((warn_unused_result))\n\
         #else\n\
         #define BRUIT_MUST_USE\n\
         #endif\n\
         \n/** A file descriptor, or on Windows a SOCKET for select() or WSAPoll(). Negative values are none, or errors. */\n\
         #ifdef _WIN32\n\
         typedef intptr_t bruit_fd;\n\
         #else\n\
         typedef int bruit_fd;\n\
         #endif"
    );
    config.after_includes = Some(macros.clone());
    // `with_src` follows `mod` lines and needs no `cargo metadata`, so it works from a packaged crate and offline.
    let bindings = cbindgen::Builder::new().with_config(config).with_src(root.join("ffi/lib.rs")).generate();
    let mut header = Vec::new();
    bindings.expect("the header can be generated from ffi/lib.rs").write(&mut header);
    let header = String::from_utf8(header).expect("cbindgen writes UTF-8");
    let header = arrange(&tidy(&header), &macros, sections(&root.join("ffi")));
    fs::write(out.join("bruit.h"), &header).expect("OUT_DIR can be written");
    fs::write(out.join("bruit.cdef"), declarations(&header)).expect("OUT_DIR can be written");
}

/// One section of the header, declared by a `// # Title` comment in `ffi/lib.rs`.
#[derive(Default)]
struct Section {
    title: String,
    /// The rest of that comment, as the lines of a C comment.
    introduction: String,
    /// The public items of the modules that follow the comment.
    names: Vec<String>,
    /// Their C declarations, each with its comment.
    items: Vec<String>,
}

fn sections(ffi: &Path) -> Vec<Section> {
    let read = |module: &str| fs::read_to_string(ffi.join(format!("{module}.rs"))).expect("a module is one file");
    let mut sections: Vec<Section> = Vec::new();
    for line in read("lib").lines() {
        if let Some(title) = line.strip_prefix("// # ") {
            sections.push(Section { title: title.into(), ..Section::default() });
        } else if let Some(section) = sections.last_mut() {
            if let Some(text) = line.strip_prefix("//") {
                section.introduction += &format!(" *{text}\n");
            } else if let Some(module) = line.strip_prefix("mod ") {
                section.names.extend(read(first_word(module)).lines().filter_map(rust_name).map(String::from));
            }
        }
    }
    sections
}

/// Regroups the declarations after `macros` by section, and adds the table of contents.
///
/// Each section keeps cbindgen's order: constants, types, functions. A section can therefore use only its own types
/// and those of earlier sections.
fn arrange(header: &str, macros: &str, mut sections: Vec<Section>) -> String {
    let (preamble, rest) = header.split_once("*/\n").expect("the header opens with a comment");
    let (includes, rest) = rest.split_once(macros).expect("cbindgen copies after_includes");
    let (items, _) = rest.rsplit_once("#endif").expect("the include guard ends the header");
    for item in items.trim().split("\n\n") {
        let name = c_name(item);
        let section = sections.iter_mut().find(|section| section.names.iter().any(|known| known == name));
        section.unwrap_or_else(|| panic!("{name} belongs to no section of ffi/lib.rs")).items.push(item.into());
    }
    let (mut contents, mut body, rule) = (String::new(), String::new(), "=".repeat(114));
    for (number, Section { title, introduction, items, .. }) in (1..).zip(&sections) {
        contents += &format!(" * {number:>2}. {title}\n");
        body += &format!("/* {rule}\n * {number}. {title}\n{introduction} * {rule} */\n\n{}\n\n", items.join("\n\n"));
    }
    format!(
        "{preamble}*/\n\n/*\n * Contents\n *\n{contents} */\n{includes}{macros}\n\n\
         #ifdef __cplusplus\nextern \"C\" {{\n#endif\n\n\
         {body}\
         #ifdef __cplusplus\n}}\n#endif\n\n\
         #endif /* BRUIT_H */\n"
    )
}

/// The name that a line of Rust exports, if any.
fn rust_name(line: &str) -> Option<&str> {
    let item = line.strip_prefix("pub ")?.trim_start_matches("unsafe ");
    ["const ", "struct ", "type ", "extern \"C\" fn "].iter().find_map(|kind| item.strip_prefix(kind)).map(first_word)
}

/// The name that a commented C declaration introduces.
fn c_name(item: &str) -> &str {
    let (_, code) = item.split_once("*/\n").unwrap_or_else(|| panic!("this declaration has no doc comment: {item}"));
    if let Some(rest) = code.strip_prefix("#define ").or(code.strip_prefix("typedef struct ")) {
        return first_word(rest);
    }
    let (before, after) = code.split_once('(').expect("what remains is a function or a function pointer type");
    match after.strip_prefix('*') {
        Some(pointer) => first_word(pointer),
        None => before.rsplit([' ', '*', '\n']).next().unwrap_or(before),
    }
}

fn first_word(text: &str) -> &str {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').next().unwrap_or(text)
}

/// The header as C without a preprocessor, for `ffi.cdef()` in LuaJIT and Python's cffi. Each constant becomes its own
/// enum, because some are negative and one needs all 32 bits.
fn declarations(header: &str) -> String {
    let mut bare = String::new();
    let mut rest = header;
    while let Some((before, after)) = rest.split_once("/*") {
        bare += before;
        rest = after.split_once("*/").expect("comments end").1;
    }
    bare += rest;
    let mut text = String::from(
        "/* bruit.h for ffi.cdef() in LuaJIT and Python's cffi: no comments, directives or string constants.\n   \
         Generated from ffi/. To regenerate: BRUIT_UPDATE=1 cargo test --test c header:: */\n",
    );
    let mut is_skipped = false;
    // cbindgen puts the macro on a line of its own, or in front of the declaration.
    let lines = bare.lines().map(|line| line.strip_prefix("BRUIT_MUST_USE").map_or(line, str::trim_start).trim_end());
    for line in lines.filter(|line| !line.is_empty()) {
        // Skips C++ and Windows. The library reads only 32 bits of a `bruit_fd`, so `int` works there too.
        is_skipped |= line.starts_with("#ifdef ");
        let constant = line.strip_prefix("#define ").and_then(|define| define.split_once(' '));
        if let Some((name, value)) = constant.and_then(|(name, value)| Some((name, number(name, value)?))) {
            text += &format!("enum {{ {name} = {value} }};\n");
        } else if !line.starts_with('#') && !is_skipped {
            text += &format!("{line}\n");
        }
        is_skipped &= !line.starts_with("#endif") && line != "#else";
    }
    text
}

/// A constant's value in a form that both parsers read.
fn number(name: &str, value: &str) -> Option<String> {
    let version = |part: &str| env::var(format!("CARGO_PKG_VERSION_{part}")).expect("cargo sets it");
    Some(match (name, value.trim_matches(['(', ')'])) {
        ("BRUIT_VERSION" | "BRUIT_MUST_USE", _) => return None,
        ("BRUIT_VERSION_NUM", _) => {
            format!("{} * 65536 + {} * 256 + {}", version("MAJOR"), version("MINOR"), version("PATCH"))
        }
        // Neither parser converts -1 to a size_t reliably. In LuaJIT the product wraps to 32 bits: see `convert::is_marker`.
        (_, "size_t)-1") => "65536u * 65536 * 65536 * 65536 - 1".into(),
        (_, number) if number.parse::<i64>().is_ok() => number.into(),
        _ => panic!("bruit.cdef cannot express {name}"),
    })
}

/// Applies three changes that cbindgen has no settings for: puts short comments on one line, parenthesizes negative
/// numbers and casts, and refers to structs by their typedef names.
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
