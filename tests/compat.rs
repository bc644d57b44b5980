//! Tests that programs of earlier versions still work. Each directory in `tests/compat` has the headers, C tests and
//! examples of one release. They are compiled with the headers of that release, and run with the present library.
//! (`make test-compat` does the same with the Python tests.) If a test fails here, the library has broken its promise:
//! correct the library, and never the kept programs. See docs/reference/abi.md.

// The earlier releases ran only on Linux.
#![cfg(target_os = "linux")]

#[path = "compat/release_0d3d937.rs"]
mod release_0d3d937;
#[path = "compat/0.1/rust.rs"]
mod rust;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::{env, fs, thread};

use crate::support::c::{self, Link, Process, compiler, root, run, say};

const VERSION: &str = "0.1";

/// All frozen releases, for the checks that apply to each of them alike.
const RELEASES: [&str; 3] = [VERSION, release_0d3d937::RELEASE, "0.1.2"];

fn tree() -> PathBuf {
    c::of_version(VERSION)
}

fn example(file: &str) -> PathBuf {
    c::example_in(&tree(), file)
}

#[test]
fn the_c_tests_of_an_earlier_version_pass() {
    // One test expects the loaded library to report BRUIT_VERSION, so that macro alone gets today's value.
    let prelude = c::out().join("loaded-version.h");
    let version = env!("CARGO_PKG_VERSION");
    fs::write(&prelude, format!("#include <bruit.h>\n#undef BRUIT_VERSION\n#define BRUIT_VERSION {version:?}\n"))
        .unwrap();
    run_suite(&c::compile_suite_in(&tree(), VERSION, Link::Shared, &["-include", prelude.to_str().unwrap()]), &[]);
}

#[test]
fn the_cxx_tests_of_an_earlier_version_pass() {
    if let Some(cxx) = compiler("CXX", &["c++", "g++"]) {
        let wrapper = ["tests/c/wrapper.cpp"];
        run(c::compile_in(&tree(), &cxx, VERSION, &wrapper, Link::Shared, &["-std=c++17"]), &[]).passed();
    }
}

/// Programs must also compile with the present header. New compiler warnings are allowed.
#[test]
fn sources_of_an_earlier_version_compile_with_the_header_of_today() {
    let cc = compiler("CC", &["cc", "gcc", "clang"]).expect("a C compiler is needed");
    let cxx = compiler("CXX", &["c++", "g++"]);
    let folders = RELEASES.map(|release| ["tests/c", "examples/c"].map(|folder| c::of_version(release).join(folder)));
    for folder in folders.as_flattened() {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            let (compiler, standard) = match (path.extension().and_then(|end| end.to_str()), &cxx) {
                (Some("c"), _) => (&cc, "-std=c11"),
                (Some("cpp"), Some(cxx)) => (cxx, "-std=c++17"),
                _ => continue,
            };
            let flags = [standard, "-D_GNU_SOURCE", "-w", "-fsyntax-only", &c::include()];
            run(compiler, &[&flags[..], &[path.to_str().unwrap()]].concat()).passed();
        }
    }
}

/// Checks the offset of each field and the value of each constant.
#[test]
fn fields_and_constants_are_where_they_were() {
    for release in RELEASES {
        // Sizes may be larger, because structs may have grown at their ends.
        let layout = fs::read_to_string(c::of_version(release).join("tests/c/abi_layout.c")).unwrap();
        let grown = layout.replace("sizeof(type) == (size)", "sizeof(type) >= (size)");
        assert_ne!(layout, grown);
        let file = c::out().join(format!("layout-{release}.c"));
        fs::write(&file, grown).unwrap();
        let cc = compiler("CC", &["cc", "gcc", "clang"]).expect("a C compiler is needed");
        run(cc, &["-std=c11", "-fsyntax-only", &c::include(), file.to_str().unwrap()]).passed();
    }
}

#[test]
fn example_hello() {
    let hello = example("hello.c");
    let mut first = Process::start(&hello, &["first", "127.0.0.1:0"]);
    let address = first.line_after("first is at ");
    let mut second = Process::start(&hello, &["second", "127.0.0.1:0", &address]);
    second.line_after("1 of 1 answered");
    second.line_after("  first ");
    second.end_input();
    second.passed();
    first.end_input();
    first.passed();
    let failed = run(&hello, &["a", "not an address"]);
    assert!(!failed.ok && failed.stderr.contains("E_ADDRESS"), "{failed:?}");
}

#[test]
fn example_epoll_service() {
    let service = example("epoll_service.c");
    let file = |name: &str, seed: &str| {
        let path = c::out().join(format!("{name}-0.1.conf"));
        let key = "key = 000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f";
        fs::write(&path, format!("profile = local\nname = {name}\nbind = 127.0.0.1:0\n{key}\n{seed}")).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let mut first = Process::start(&service, &["--foreground", &file("one", "")]);
    let at = first.line_after("at ");
    let seed = format!("seed = {}\n", at.split(',').next().unwrap());

    // This program becomes a daemon: the process that was started exits at once, and the daemon's output continues.
    let mut daemon = Process::start(&service, &["--until", "3", &file("two", &seed)]);
    let pid = daemon.line_after(", process ");
    daemon.left_behind(pid.parse().unwrap());
    let mut third = Process::start(&service, &["--foreground", &file("three", &seed)]);
    daemon.passed();
    first.line_after("LEFT two");
    for process in [&mut first, &mut third] {
        process.terminate();
        process.passed();
    }
    // Not the second one: it may have left before the third learned of it.
    assert!(third.seen().contains("JOIN one"), "{}", third.seen());

    let broken = c::out().join("broken-0.1.conf");
    fs::write(&broken, "name = a\nprobe_interval = often\n").unwrap();
    let failed = run(&service, &[broken.to_str().unwrap()]);
    assert!(!failed.ok && failed.stderr.contains("line 2"), "{failed:?}");
}

#[test]
fn example_thread_callbacks() {
    let program = example("thread_callbacks.c");
    let mut first = Process::start(&program, &["first", "127.0.0.1:0"]);
    let address = first.line_after("first is at ");
    let mut second = Process::start(&program, &["second", "127.0.0.1:0", &address]);
    second.line_after("second is at ");
    first.send("wait 2\n");
    first.line_after("2 are here");
    second.send("set role db\n");
    first.line_after("UPDATE second db");
    first.send("with role=db\n");
    first.line_after("1 with role=db");
    second.send("quit\n");
    second.passed();
    first.line_after("LEFT second");
    first.end_input();
    first.passed();
}

#[test]
fn example_watch() {
    if compiler("CXX", &["c++", "g++"]).is_none() {
        return;
    }
    let mut watch = Process::start(example("watch.cpp"), &["127.0.0.1:0"]);
    let address = watch.line_after(" is at ");
    let mut hello = Process::start(example("hello.c"), &["guest", "127.0.0.1:0", &address]);
    watch.line_after("JOIN guest ");
    hello.end_input();
    hello.passed();
    watch.line_after("LEFT guest ");
    watch.end_input();
    watch.line_after("  guest LEFT");
    watch.passed();
}

#[test]
fn example_chat() {
    if compiler("CXX", &["c++", "g++"]).is_none() {
        return;
    }
    let program = example("chat.cpp");
    let mut ann = Process::start(&program, &["ann", "127.0.0.1:0"]);
    let address = ann.line_after("ann is at ");
    let mut ben = Process::start(&program, &["ben", "127.0.0.1:0", &address]);
    ben.line_after("* ann is here");
    ann.line_after("* ben is here");
    ben.send("good morning\n");
    ann.line_after("ben: good morning");
    ann.send("@ben hello\n");
    ben.line_after("ann: hello");
    ann.send("@carl hello\n");
    ann.line_after("* no member is called");
    ben.send("?\n");
    ben.line_after("* 1 of 1 say that they are here");
    ben.end_input();
    ben.passed();
    ann.line_after("* ben is gone");
    ann.end_input();
    ann.passed();
}

#[test]
fn example_request_reply() {
    let program = example("request_reply.c");
    let mut store = Process::start(&program, &["store", "127.0.0.1:0"]);
    let address = store.line_after("store is at ");
    let ask = |topic, text| run(&program, &["ask", &address, topic, text]);
    assert_eq!(ask("set", "color=blue").passed().trim(), "ok");
    assert_eq!(ask("get", "color").passed().trim(), "blue");
    for (topic, text, why) in [
        ("get", "size", "E_NOT_FOUND: no such key"),
        ("set", "nothing", "E_INVALID: expected key=value"),
        ("drop", "color", "E_NO_HANDLER"),
    ] {
        let refused = ask(topic, text);
        assert!(!refused.ok && refused.stderr.contains(why), "{refused:?}");
    }
    store.end_input();
    store.passed();
}

/// The last user logs out before the crash of the other is detected, and perhaps before the two have exchanged their metadata.
#[test]
fn example_presence_leaves_after_its_only_peer_has_crashed() {
    if compiler("CXX", &["c++", "g++"]).is_none() {
        return;
    }
    let program = c::example_in(&c::of_version(release_0d3d937::RELEASE), "presence.cpp");
    for _ in 0..10 {
        let mut ann = Process::start(&program, &["ann", "127.0.0.1:0"]);
        let address = ann.line_after("ann is at ");
        let ben = Process::start(&program, &["ben", "127.0.0.1:0", &address]);
        ann.line_after("ben is online");
        drop(ben);
        ann.end_input();
        ann.passed();
    }
}

#[test]
fn the_calls_that_release_0_1_2_added_work() {
    let tree = c::of_version("0.1.2");
    run(c::example_in(&tree, "added.c"), &[]).passed();
    if compiler("CXX", &["c++", "g++"]).is_some() {
        run(c::example_in(&tree, "added.cpp"), &[]).passed();
    }
}

#[test]
fn a_rust_program_of_an_earlier_version_compiles_and_runs() {
    rust::main().unwrap();
}

/// A new public field would break programs that construct the struct, and a new variant would break programs that match
/// all variants.
#[test]
fn rust_types_that_came_later_can_grow() {
    let known = fs::read_to_string(tree().join("types.txt")).unwrap();
    let runtime = fs::read_to_string(root().join("core/src/runtime.rs")).unwrap();
    let reexported: String = runtime.split("pub use ").skip(1).filter_map(|text| text.split(';').next()).collect();
    let words = |text: &str| text.split(|c: char| !c.is_alphanumeric()).map(str::to_owned).collect::<Vec<_>>();
    let (known, reexported) = (words(&known), words(&reexported));
    let mut checked = 0;
    for (file, text) in ["core/base/src", "core/src"].iter().flat_map(|source| rust_files(&root().join(source))) {
        let is_for_applications =
            ["config.rs", "error.rs", "id.rs", "message.rs", "view.rs"].iter().any(|name| file == *name);
        // From a blank line to the next one: an item with its attributes.
        for item in text.split("\n\n") {
            let Some(at) = item.find("\npub struct ").or(item.find("\npub enum ")) else { continue };
            let (attributes, item) = item.split_at(at + 1);
            let name = &words(item)[2];
            let is_of_runtime =
                ["api/", "node/", "delivery/", "types.rs", "stats.rs"].iter().any(|start| file.starts_with(start));
            if known.contains(name) || !(is_for_applications || is_of_runtime && reexported.contains(name)) {
                continue;
            }
            checked += 1;
            let is_private = |line: &str| !["pub ", "//", "#["].iter().any(|start| line.trim().starts_with(start));
            let has_private = match item.lines().next().unwrap().split_once('(') {
                Some((_, field)) => is_private(field),
                None => {
                    item.starts_with("pub struct")
                        && item.lines().skip(1).take_while(|line| *line != "}").any(is_private)
                }
            };
            let can_grow = has_private || attributes.contains("#[non_exhaustive]");
            assert!(can_grow, "{file}: {name} needs #[non_exhaustive], or a private field: see docs/reference/abi.md");
        }
    }
    assert!(checked > 1);
}

/// The paths of the files below `folder`, and their contents.
fn rust_files(folder: &Path) -> Vec<(String, String)> {
    let mut files = Vec::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(next) = folders.pop() {
        for path in fs::read_dir(next).unwrap().map(|entry| entry.unwrap().path()) {
            if path.is_dir() {
                folders.push(path);
            } else {
                let name = path.strip_prefix(folder).unwrap().display().to_string();
                files.push((name, fs::read_to_string(&path).unwrap()));
            }
        }
    }
    files
}

/// Plug-ins in one process may be built with different versions of `bruit.hpp`, and the linker merges symbols of the
/// same name.
#[test]
fn plugins_with_different_versions_of_the_cxx_wrapper_work_in_one_process() {
    let Some(cxx) = compiler("CXX", &["c++", "g++"]) else { return };
    let later = c::out().join("later-wrapper");
    fs::create_dir_all(later.join("include")).unwrap();
    change(
        &root().join("include/bruit.h"),
        &later.join("include/bruit.h"),
        &[("#define BRUIT_VERSION_PATCH ", "#define BRUIT_VERSION_PATCH 9")],
    );
    // In the other version the classes have other members.
    let added = "std::string added_ = \"a text that has to be allocated\";";
    change(
        &root().join("include/bruit.hpp"),
        &later.join("include/bruit.hpp"),
        &[
            ("struct sink {\n", &format!("struct sink {{\n    {added}\n")),
            ("    bruit_node *raw_ = nullptr;\n", &format!("    {added}\n    bruit_node *raw_ = nullptr;\n")),
        ],
    );
    let source = root().join("tests/compat/plugins.cpp");
    let build = |tree: &Path, name: &str, flags: &[&str]| {
        let flags = [&["-std=c++17"], flags].concat();
        c::compile_in(tree, &cxx, name, &[source.to_str().unwrap()], Link::Shared, &flags)
    };
    let plugin = ["-DPLUGIN", "-shared", "-fPIC"];
    let plugins = [(tree(), VERSION), (root().to_owned(), "now"), (later, "later")];
    let plugins = plugins.map(|(tree, name)| build(&tree, name, &plugin));
    let host = build(root(), "host", &["-ldl"]);
    run(host, &plugins.each_ref().map(|path| path.to_str().unwrap())).passed();
}

/// A program of a later version passes longer structs. The fields that it does not use are 0.
#[test]
fn programs_with_longer_structs_run_with_this_library() {
    let later = c::out().join("later-program");
    fs::create_dir_all(later.join("include")).unwrap();
    let _ = std::os::unix::fs::symlink(root().join("tests"), later.join("tests"));
    let grown = ["bruit_out", "bruit_query", "bruit_counter", "bruit_write", "bruit_store"].map(|name| {
        let end = format!("}} {name};");
        (end.clone(), format!("    uint64_t added[3];\n{end}"))
    });
    let grown: Vec<(&str, &str)> = grown.iter().map(|(from, to)| (&**from, &**to)).collect();
    change(&root().join("include/bruit.h"), &later.join("include/bruit.h"), &grown);
    run_suite(&c::compile_suite_in(&later, "later", Link::Shared, &["-Wno-missing-field-initializers"]), TAKE_LONG);
}

/// The reverse case: the library is of a later version, in which every struct that may grow has one more field.
#[test]
fn programs_with_shorter_structs_run_with_a_later_library() {
    let later = c::out().join("later-library");
    fs::create_dir_all(later.join("ffi")).unwrap();
    let _ = std::os::unix::fs::symlink(root().join("core"), later.join("core"));
    // Only the name differs from the library under test, and no header is made. So both share the build of the core.
    fs::write(later.join("build.rs"), "fn main() {}\n").unwrap();
    let manifest = fs::read_to_string(root().join("Cargo.toml")).unwrap();
    let line = |key: &str| manifest.lines().find(|line| line.starts_with(key)).expect("the workspace has members");
    let changes = [
        (line("members ="), "members = [\".\", \"core\"]"),
        (line("default-members ="), ""),
        ("name = \"bruit-c\"", "name = \"later\""),
        ("name = \"bruit\"", "name = \"later\""),
        (line("bruit-c = {"), ""),
        (line("crate-type ="), "crate-type = [\"cdylib\"]"),
    ];
    change(&root().join("Cargo.toml"), &later.join("Cargo.toml"), &changes);
    change(&root().join("Cargo.lock"), &later.join("Cargo.lock"), &[]);
    let mut grown = 0;
    for entry in fs::read_dir(root().join("ffi")).unwrap() {
        let from = entry.unwrap().path();
        let text = fs::read_to_string(&from).unwrap();
        let mut changes = Vec::new();
        for part in text.split("pub struct ").skip(1) {
            let (name, rest) = part.split_once([' ', ';']).unwrap();
            let fields = rest.split_once("\n}").map_or("", |(fields, _)| fields);
            if fields.contains("pub size: u32") && !fields.contains("never grows") && name != "bruit_stats" {
                let size = format!("size: size_of::<{name}>() as u32,");
                changes.push((fields.to_owned(), format!("{fields}\n    pub added: u64,")));
                changes.extend(text.contains(&size).then(|| (size.clone(), format!("added: u64::MAX, {size}"))));
                grown += 1;
            }
        }
        let changes: Vec<(&str, &str)> = changes.iter().map(|(from, to)| (&**from, &**to)).collect();
        change(&from, &later.join("ffi").join(from.file_name().unwrap()), &changes);
    }
    assert!(grown >= 22, "only {grown} structs that may grow were found");

    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).parent().unwrap();
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or("cargo".into()));
    // Cargo describes this package to its tests. Build scripts that watch these variables would run again.
    for (name, _) in env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_", "OUT_DIR"].iter().any(|start| name.to_string_lossy().starts_with(start)) {
            cargo.env_remove(name);
        }
    }
    let dir = env::current_exe().unwrap().ancestors().find(|dir| dir.parent() == Some(target)).unwrap().to_owned();
    let profile = dir.file_name().unwrap().to_str().unwrap().replace("debug", "dev");
    let words =
        format!("build --quiet --offline --profile {profile} --package later --features bruit-core/dev --target-dir");
    let built = cargo.current_dir(&later).args(words.split(' ')).arg(target).output().unwrap();
    assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
    let dir = dir.display();
    let flags = [&*format!("-L{dir}"), &*format!("-Wl,-rpath,{dir}"), "-llater", "-pthread"];
    run_suite(&c::compile_suite_in(root(), "with-later", Link::Not, &flags), TAKE_LONG);
}

/// Compares the types that functions take and return, including those behind pointers.
#[test]
fn abidiff_finds_no_change_but_additions() {
    if !c::has("abidiff") {
        return say("abidiff is not here: the types of functions are not compared with those of earlier versions");
    }
    // The functions have empty bodies: abidiff reads types from what the compiler saw, and C programs see only the
    // header.
    let described = |tree: &Path, name: &str| {
        let header = c::header(tree);
        let is_function =
            |text: &&str| text.contains('(') && !["typedef", "{", "(*"].iter().any(|no| text.contains(no));
        let functions = header.split(';').filter(is_function);
        let bodies: String = functions.map(|text| format!("{} {{ __builtin_trap(); }}\n", text.trim())).collect();
        let source = c::out().join(format!("types-{name}.c"));
        fs::write(&source, format!("#include <bruit.h>\n{}", bodies.replace("#endif", ""))).unwrap();
        let cc = compiler("CC", &["cc", "gcc", "clang"]).expect("a C compiler is needed");
        c::compile_in(tree, &cc, name, &[source.to_str().unwrap()], Link::Not, &["-w", "-shared", "-fPIC"])
    };
    let now = described(root(), "now");
    for release in RELEASES {
        let before = described(&c::of_version(release), release);
        let growth = c::of_version(if release == VERSION { "" } else { release }).join("growth.abignore");
        let growth = ["--no-added-syms", "--suppressions", growth.to_str().unwrap()];
        run("abidiff", &[&growth[..], &[before.to_str().unwrap(), now.to_str().unwrap()]].concat()).passed();
    }
}

/// These tests check memory and timing, not structs.
const TAKE_LONG: &[&str] = &[
    "rounds",
    "racing_free",
    "stopped_waits",
    "no_descriptors",
    "closed_descriptors",
    "slow_disk",
    "exit_from_anywhere",
];

/// Copies a file with changes. Each change has to apply. An equal file is not written again, so that cargo does not
/// rebuild.
#[track_caller]
fn change(from: &Path, to: &Path, changes: &[(&str, &str)]) {
    let mut text = fs::read_to_string(from).unwrap();
    for (old, new) in changes {
        assert!(text.contains(old), "{} has no {old:?}", from.display());
        text = text.replacen(old, new, 1);
    }
    if fs::read_to_string(to).ok().as_ref() != Some(&text) {
        fs::write(to, text).unwrap();
    }
}

/// Runs the tests of such a program, several at a time, because they wait most of the time.
#[track_caller]
fn run_suite(suite: &Path, without: &[&str]) {
    let list = run(suite, &["--list"]).passed();
    let waiting = Mutex::new(list.lines().filter(|name| !without.contains(name)).collect::<Vec<_>>());
    let failed = Mutex::new(Vec::new());
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                loop {
                    let Some(name) = waiting.lock().unwrap().pop() else { return };
                    let done = run(suite, &[name]);
                    if !done.ok {
                        failed.lock().unwrap().push(done);
                    }
                }
            });
        }
    });
    let failed = failed.into_inner().unwrap();
    assert!(failed.is_empty(), "{failed:#?}");
}
