//! Tests of the C and C++ interfaces: header, symbols, layout, behaviour and examples. They are compiled with $CC and
//! $CXX (cc, c++), and linked with the library of this build, or with that in $BRUIT_LIB_DIR (libbruit.so, libbruit.a).
//!
//! The tests themselves are in `tests/c`. They are one program, and each test here runs a part of it. If a tool that a
//! test needs is not installed, a line on stderr says so. In CI all tools are installed.

// This harness knows only ELF and GNU binutils. Elsewhere, tests/c/CMakeLists.txt builds and runs the same programs.
#![cfg(target_os = "linux")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use crate::support::c::{self, Process, compiler, library, root, run, say};

macro_rules! suite {
    ($($name:ident)*) => {
        $(#[test] fn $name() { silent(run(c::suite(), &[stringify!($name)])); })*

        const SUITE: &[&str] = &[$(stringify!($name)),*];
    };
}

suite! {
    null_pointers wrong_arguments tokens racing_free tables options option_files new_configurations adopted_sockets
    life join_and_edition rounds stopped_waits exit_while_running waiting statistics
    cluster_threads cluster_manual cluster_pull metadata watched_metadata snapshots rings groups shared_texts deaths keys new_keys core_dumps identities cuts refused unheard overflow
    settled silent_seeds joiners forgotten connections short_addresses seed_functions resolvers remembered
    calls_in_callbacks release_in_callback user_data subscriptions one_dispatcher logging shared_runtime
    messages broadcasts large_broadcasts late_listeners dealings random_members gossip_events neighbours validation requests pulled_messages queries streams
    maps sets_and_counters rates map_of_counters siblings batches refused_data data_limits saved_data forked_data closed_waits watches dispatched_watches
    logs log_handlers log_readers log_stores store_promises log_exchanges log_rules work_queues log_inspection vector_clocks hybrid_clocks
    cache_operations cache_batches cache_limits cache_errors cache_async cache_endings
    any_calls
    agreed_keys locks handed_over closed_claims elections candidates agreed_watches no_quorum stopped_holder forked_holder
    async_locks async_writes async_voters async_endings async_limit async_lifecycle canceled_calls hopeless_try_lock
    conditions guarded_writes lifetimes revision_watches stale_watches async_transactions async_cluster_calls
    forked_child daemons manners pid_namespaces faults_in_callbacks closed_descriptors no_descriptors foreign_files exit_flushes
    free_flushes
    free_reports_loss async_stop_sends_writes
    hot_restart hot_hand_over hot_only_copy exit_from_anywhere programs_in_callbacks address_space filtered_calls
    moving_hosts slow_disk queued_appends
}

#[test]
fn every_test_of_the_suite_is_run() {
    let listed = run(c::suite(), &["--list"]).passed();
    let listed: BTreeSet<&str> = listed.lines().collect();
    assert_eq!(listed, SUITE.iter().copied().collect());
}

/// A test that passes prints nothing itself, so any output would come from the library.
fn silent(done: c::Done) {
    assert!(done.ok && done.stdout.is_empty() && done.stderr.is_empty(), "{done:?}");
}

#[test]
#[ignore = "slow"]
fn the_header_compiles_in_every_dialect_without_a_warning() {
    for cc in c::compilers("CC", &["cc", "gcc", "clang"]) {
        let pointers = if cc.contains("clang") { "-Wstrict-prototypes" } else { "-Wc++-compat" };
        for standard in ["c99", "c11", "c17"] {
            compiles(&cc, &format!("-x c -std={standard} {pointers}"), "include/bruit.h");
        }
        compiles(&cc, "-std=c11", "tests/c/abi_layout.c");
    }
    let all_cxx = c::compilers("CXX", &["c++", "g++", "clang++"]);
    if all_cxx.is_empty() {
        say("there is no C++ compiler: the headers are not compiled as C++");
    }
    for cxx in all_cxx {
        for standard in ["c++11", "c++14", "c++17", "c++20"] {
            compiles(&cxx, &format!("-x c++ -std={standard}"), "include/bruit.h");
            compiles(&cxx, &format!("-x c++ -std={standard}"), "tests/c/abi_layout.c");
        }
        for standard in ["c++17", "c++20"] {
            compiles(&cxx, &format!("-x c++ -std={standard}"), "include/bruit.hpp");
        }
    }
}

fn compiles(compiler: &str, flags: &str, file: &str) {
    let strict = "-Wall -Wextra -Wpedantic -Wconversion -Wshadow -Werror -fsyntax-only";
    let (include, file) = (c::include(), root().join(file));
    let flags = flags.split(' ').chain(strict.split(' '));
    let args: Vec<&str> = flags.chain([&*include, file.to_str().unwrap()]).collect();
    run(compiler, &args).passed();
}

#[test]
fn the_headers_tolerate_common_macros() {
    if let Some(cxx) = compiler("CXX", &["c++", "g++"]) {
        compiles(&cxx, "-std=c++20", "tests/c/macros.cpp");
    }
}

#[test]
#[ignore = "slow"]
fn the_headers_compile_after_those_of_other_libraries() {
    let Some(cxx) = compiler("CXX", &["c++", "g++"]) else { return };
    let qt = if c::has("pkg-config") { run("pkg-config", &["--cflags", "Qt5Core"]).stdout } else { String::new() };
    let file = root().join("tests/c/macros.cpp");
    for (cxx, flags, headers) in [
        (&*cxx, &*format!("-fPIC {qt}"), &["QObject", "boost/foreach.hpp", "X11/Xlib.h", "X11/Xos.h"][..]),
        ("x86_64-w64-mingw32-g++-posix", "", &["windows.h"]),
    ] {
        if lacks(cxx, "the headers are not compiled with it") {
            continue;
        }
        let include = c::include();
        let mut args: Vec<&str> = flags.split_whitespace().chain(["-std=c++17", &include, "-xc++"]).collect();
        for header in headers {
            if run(cxx, &[&args[..], &["-M", "-include", header, "/dev/null"]].concat()).ok {
                args.extend(["-include", header]);
            } else {
                say(&format!("{header} is not here: the headers are not compiled after it"));
            }
        }
        args.extend(["-DREAL_HEADERS", "-fsyntax-only", file.to_str().unwrap()]);
        run(cxx, &args).passed();
    }
}

#[test]
fn an_unsupported_cxx_dialect_gets_one_error_that_names_the_c_header() {
    let program = root().join("examples/c/watch.cpp");
    for cxx in c::compilers("CXX", &["c++", "g++", "clang++"]) {
        for (flag, cause) in [("-std=c++98", "C++17"), ("-std=c++14", "C++17"), ("-fno-exceptions", "exceptions")] {
            let done = run(&cxx, &["-std=c++17", flag, "-fsyntax-only", &c::include(), program.to_str().unwrap()]);
            let errors: Vec<&str> = done.stderr.lines().filter(|line| line.contains("error:")).collect();
            assert!(matches!(errors[..], [one] if one.contains(cause) && one.contains("C header bruit.h")), "{done:?}");
        }
    }
}

#[test]
fn every_name_in_the_header_has_the_prefix() {
    let header = c::header(root());
    for line in header.lines().filter_map(|line| line.strip_prefix("#define ")) {
        assert!(line.starts_with("BRUIT_"), "#define {line}");
    }
    let header = header.replace("BRUIT_MUST_USE", "");
    let declared = declarations(&header);
    assert!(declared.len() > 60, "{declared:?}");
    for name in declared {
        assert!(name.starts_with("bruit_"), "{name}");
    }
}

/// True if a program that a test needs is not installed. Prints what is not tested then.
fn lacks(program: &str, untested: &str) -> bool {
    let lacks = !c::has(program);
    if lacks {
        say(&format!("{program} is not here: {untested}"));
    }
    lacks
}

/// `BRUIT_UPDATE=1` adds new functions to the last version in the list. Removing a function breaks the ABI: see
/// docs/reference/abi.md.
#[test]
fn exactly_the_listed_symbols_are_exported() {
    if lacks("nm", "the names that the library exports are not compared with ffi/bruit.map") {
        return;
    }
    let list = root().join("ffi/bruit.map");
    let table = run("nm", &["--dynamic", "--defined-only", library("libbruit.so").to_str().unwrap()]).passed();
    // If symbols have versions, nm lists the versions as symbols, too.
    let names = table.lines().filter_map(|line| line.split_whitespace().nth(2)?.split('@').next());
    let exported: BTreeSet<&str> = names.filter(|name| !name.starts_with("BRUIT_")).collect();
    let mut map = fs::read_to_string(&list).unwrap();
    if std::env::var_os("BRUIT_UPDATE").is_some() {
        let last = map.rfind("    global:\n").expect("a version has functions") + "    global:\n".len();
        let new = exported.iter().filter(|name| !names_in(&map).contains(*name));
        let new: String = new.map(|name| format!("        {name};\n")).collect();
        map.insert_str(last, &new);
        fs::write(&list, &map).unwrap();
    }
    assert_eq!(exported, names_in(&map));
    let header = c::header(root());
    let functions = functions(&header);
    assert_eq!(exported, functions.keys().copied().collect(), "the header and the library disagree");
}

/// The functions that a version script exports.
fn names_in(map: &str) -> BTreeSet<&str> {
    map.lines().filter_map(|line| line.trim().strip_suffix(';')).filter(|name| name.starts_with("bruit_")).collect()
}

#[test]
fn every_pointer_of_every_function_is_tested_with_null() {
    let header = c::header(root());
    let tests = fs::read_to_string(root().join("tests/c/null.c")).unwrap();
    let rows: Vec<(&str, Vec<&str>)> = tests.lines().filter_map(row).collect();
    for (name, parameters) in functions(&header) {
        for (at, parameter) in parameters.trim_end_matches(')').split(',').map(str::trim).enumerate() {
            // NULL is valid as user data and as the function that frees it, so neither needs a row.
            let is_pointer = parameter.contains('*') && !parameter.contains("*user");
            let is_callback = [
                "bruit_event_fn",
                "bruit_log_fn",
                "bruit_message_fn",
                "bruit_reply_fn",
                "bruit_stream_fn",
                "bruit_join_fn",
                "bruit_entry_fn",
                "bruit_meta_fn",
                "bruit_group_fn",
                "bruit_open_store_fn",
                "bruit_edit_fn",
                "bruit_search_fn",
                "bruit_done_fn",
                "bruit_read_fn",
                "bruit_keys_fn",
                "bruit_cache_fn",
                "bruit_open_fn",
                "bruit_periodic_fn",
            ]
            .iter()
            .any(|callback| parameter.contains(callback));
            let tried = rows.iter().any(|(call, arguments)| *call == name && arguments.get(at) == Some(&"NULL"));
            assert!(
                !(is_pointer || is_callback) || tried,
                "no row of tests/c/null.c has NULL for {parameter} of {name}"
            );
        }
    }
}

#[test]
fn an_error_about_a_null_pointer_names_it_and_says_what_is_expected() {
    let header = c::header(root());
    let functions = functions(&header);
    let texts = run(c::suite(), &["null_pointers", "--texts"]).passed();
    let mut seen = 0;
    for (call, text) in texts.lines().filter_map(|line| line.split_once('\t')) {
        let (name, arguments) = call_of(call).expect("null.c calls one function a row");
        let parameters = functions[name].trim_end_matches(')').split(',');
        let nulls: Vec<&str> = parameters
            .zip(arguments)
            .filter(|(parameter, argument)| *argument == "NULL" && !parameter.contains("free_fn"))
            .filter_map(|(parameter, _)| parameter.rsplit([' ', '*']).next())
            .collect();
        // In other rows NULL is allowed, and the call fails for another reason.
        if text.contains(" is NULL") || text.contains(" is empty") {
            seen += 1;
            // Or it names a field of a struct: "candidacy.tags is NULL".
            let is_field = text.split(" is ").next().is_some_and(|subject| subject.contains('.'));
            assert!(nulls.is_empty() || is_field || nulls.iter().any(|name| text.contains(name)), "{call}: {text}");
            assert!(text.contains(": expected "), "{call}: {text}");
        }
    }
    assert!(seen > 100, "{texts}");
}

/// Reads a row such as `    ROW(bruit_f(a, NULL), …);`, or a call alone: the function and its arguments.
fn row(line: &str) -> Option<(&str, Vec<&str>)> {
    let line = line.strip_prefix("    ")?;
    call_of(["ROW(", "NONE(", "OK(", "EQ(", "CHECK("].iter().find_map(|kind| line.strip_prefix(kind)).unwrap_or(line))
}

fn call_of(call: &str) -> Option<(&str, Vec<&str>)> {
    let (name, rest) = call.split_once('(').filter(|(name, _)| name.starts_with("bruit_"))?;
    let (arguments, _) = rest.split_once(')')?;
    Some((name, arguments.split(',').map(str::trim).collect()))
}

#[test]
fn the_shared_library_has_its_name_and_stays_loaded() {
    if lacks("readelf", "the shared library's own name and what it needs are not looked at") {
        return;
    }
    let dynamic = run("readelf", &["--dynamic", "--wide", library("libbruit.so").to_str().unwrap()]).passed();
    assert!(dynamic.contains("Library soname: [libbruit.so.0]"), "{dynamic}");
    assert!(dynamic.contains("NODELETE"), "{dynamic}");
    for needed in dynamic.lines().filter(|line| line.contains("(NEEDED)")) {
        let name = needed.split(['[', ']']).nth(1).unwrap();
        let common = ["libc.so", "libgcc_s.so", "libm.so", "ld-linux", "ld-musl", "libpthread.so"];
        assert!(common.iter().any(|prefix| name.starts_with(prefix)), "needs {name}");
    }
}

#[test]
fn a_plugin_can_load_and_close_it_while_it_runs() {
    let program = c::compile("unload", &["tests/c/unload.c"], c::Link::Not, &["-std=c11", "-ldl"]);
    silent(run(program, &[c::linked().join("libbruit.so.0").to_str().unwrap()]));
}

#[test]
fn edition_2_writes_warnings_to_standard_error_until_the_program_handles_them() {
    let program = c::compile("warnings", &["tests/c/programs/warnings.c"], c::Link::Shared, &["-std=c11"]);
    let done = run(&program, &[]);
    assert!(done.ok && done.stderr.starts_with("bruit: warning: ") && done.stderr.lines().count() == 1, "{done:?}");
    silent(run(&program, &["handled"]));
}

#[test]
fn callbacks_have_their_stack_in_a_program_with_large_thread_local_data() {
    silent(run(c::compile("large-tls", &["tests/c/programs/large_tls.c"], c::Link::Shared, &["-std=c11"]), &[]));
}

#[test]
#[cfg(target_env = "gnu")]
fn exit_in_a_signal_handler_that_has_interrupted_malloc_ends_and_saves_what_is_unlocked() {
    let program = c::compile("interrupted", &["tests/c/programs/interrupted.c"], c::Link::Shared, &["-std=c11"]);
    let directory = c::out().join("interrupted-data");
    let _ = std::fs::remove_dir_all(&directory);
    silent(run(program, &[directory.to_str().unwrap()]));
}

#[test]
fn the_static_library_links_and_works() {
    let program = c::compile_suite("suite-static", c::Link::Static, &[]);
    if !lacks("readelf", "that the static library is really used is not looked at") {
        let dynamic = run("readelf", &["--dynamic", program.to_str().unwrap()]).passed();
        assert!(!dynamic.contains("libbruit"), "{dynamic}");
    }
    for name in ["options", "cluster_manual", "forked_child"] {
        silent(run(&program, &[name]));
    }
}

const WRAPPER: &[&str] = &["tests/c/wrapper.cpp", "-xc++", "tests/c/system_unix.c"];

#[test]
fn the_cxx_wrapper_works() {
    wrapper_works("c++17");
}

#[test]
#[ignore = "slow"]
fn the_cxx_wrapper_works_in_cxx20() {
    wrapper_works("c++20");
}

fn wrapper_works(standard: &str) {
    if let Some(cxx) = compiler("CXX", &["c++", "g++"]) {
        let program = c::compile_with(&cxx, standard, WRAPPER, c::Link::Shared, &[&*format!("-std={standard}")]);
        silent(run(program, &[]));
    }
}

#[test]
fn the_cxx_wrapper_has_every_function() {
    let wrapper = fs::read_to_string(root().join("include/bruit.hpp")).unwrap();
    // C++ programs call these two directly.
    let alone = ["bruit_version", "bruit_abi_version"];
    for name in functions(&c::header(root())).keys().filter(|name| !alone.contains(name)) {
        assert!(wrapper.contains(&format!("{name}(")), "include/bruit.hpp has nothing for {name}");
    }
}

#[test]
#[ignore = "slow"]
fn valgrind_finds_nothing_in_one_half() {
    under_valgrind(0);
}

#[test]
#[ignore = "slow"]
fn valgrind_finds_nothing_in_the_other_half() {
    under_valgrind(1);
}

/// These tests check the memory, descriptors, limits or speed of the process, which would be valgrind's.
const NOT_UNDER_VALGRIND: &[&str] = &[
    "forked_child",
    "forked_data",
    "forked_holder",
    "stopped_holder",
    "daemons",
    "manners",
    "pid_namespaces",
    "closed_descriptors",
    "foreign_files",
    "exit_flushes",
    "free_flushes",
    "free_reports_loss",
    "async_stop_sends_writes",
    "no_descriptors",
    "exit_from_anywhere",
    "programs_in_callbacks",
    "filtered_calls",
    "moving_hosts",
    "slow_disk",
    "queued_appends",
    "core_dumps",
    "rounds",
    "unheard",
    // The members of a cache must renew leases of a fixed length. The sanitizers cover these.
    "cache_operations",
    "cache_batches",
    "cache_limits",
    "cache_errors",
    "cache_async",
    "cache_endings",
];

/// These tests need a fresh process, or leave nodes running.
const NEED_OWN_PROCESS: &[&str] = &["options", "exit_while_running", "shared_runtime", "faults_in_callbacks"];

/// Checks for definite leaks and invalid accesses, in the C tests and in the library. Valgrind uses one processor, so two halves run
/// at once. Tests share a process where they can, because valgrind spends most of its time on translating the library.
fn under_valgrind(half: usize) {
    if lacks("valgrind", "the C tests are not run under it") {
        return;
    }
    // Valgrind writes to a file, because the test itself must print nothing.
    let log = c::out().join(format!("valgrind-{half}.log"));
    let suite = c::suite();
    let names = SUITE.iter().filter(|name| !NOT_UNDER_VALGRIND.contains(name)).skip(half).step_by(2);
    let (alone, together): (Vec<&str>, Vec<&str>) = names.partition(|name| NEED_OWN_PROCESS.contains(name));
    for names in alone.chunks(1).chain([&together[..]]) {
        let log_file = format!("--log-file={}", log.display());
        let options = "--quiet --error-exitcode=9 --leak-check=full --errors-for-leak-kinds=definite \
                       --show-leak-kinds=definite --fair-sched=yes";
        let suppressions = concat!("--suppressions=", env!("CARGO_MANIFEST_DIR"), "/tests/c/valgrind.supp");
        let options = options.split(' ').chain([suppressions, &*log_file, suite.to_str().unwrap()]);
        let options = options.chain(names.iter().copied()).chain(["--few"]);
        let done = run("valgrind", &options.collect::<Vec<_>>());
        let complaints = fs::read_to_string(&log).unwrap();
        assert!(done.ok, "{complaints}\n{done:#?}");
        silent(done);
    }
}

/// The C tests are instrumented. The sanitizer also checks the library's calls of malloc and free, including leaks.
#[test]
#[ignore = "slow"]
fn address_and_undefined_behaviour_sanitizers_find_nothing() {
    if !c::has_sanitizers() {
        return say("this compiler has no sanitizers: the C tests are not run with them");
    }
    let suite = c::compile_suite("suite-asan", c::Link::Shared, c::SANITIZERS);
    let left_out = [
        // It limits the library's memory, and the sanitizer needs much more.
        "rounds",
        // They fork while the threads of a node run. If one of these is allocating just then, the sanitizer's lock stays
        // locked in the child, and the child's first allocation never returns.
        "forked_child",
        "forked_data",
        "forked_holder",
        "pid_namespaces",
        "programs_in_callbacks",
        // It exits while other threads hold memory.
        "exit_from_anywhere",
        // With a sanitizer there are no core dumps.
        "core_dumps",
    ];
    for name in SUITE.iter().filter(|name| !left_out.contains(name)) {
        silent(run(&suite, &[name]));
    }
}

#[test]
#[ignore = "slow"]
fn sanitizers_find_nothing_in_the_cxx_wrapper() {
    let Some(cxx) = compiler("CXX", &["c++", "g++"]) else { return };
    if !c::has_sanitizers() {
        return say("this compiler has no sanitizers: the C++ wrapper is not run with them");
    }
    let flags = [&["-std=c++17"], c::SANITIZERS].concat();
    silent(run(c::compile_with(&cxx, "asan", WRAPPER, c::Link::Shared, &flags), &[]));
}

#[test]
fn the_thread_sanitizer_suppressions_hide_false_races_and_keep_real_ones() {
    let Some(cxx) = compiler("CXX", &["c++", "g++"]) else { return };
    let probe = c::out().join("empty-tsan");
    let (source, probe) = (probe.with_extension("cpp"), probe.to_str().unwrap());
    fs::write(&source, "int main() {}\n").unwrap();
    if !run(&cxx, &["-fsanitize=thread", source.to_str().unwrap(), "-o", probe]).ok || !run(probe, &[]).ok {
        return say("ThreadSanitizer does not work here: packaging/tsan.supp is not tested");
    }
    let flags = ["-std=c++17", "-fsanitize=thread"];
    let program = c::compile_with(&cxx, "tsan", &["tests/c/races.cpp"], c::Link::Shared, &flags);
    let options = concat!("TSAN_OPTIONS=suppressions='", env!("CARGO_MANIFEST_DIR"), "/packaging/tsan.supp'");
    let with_race = |race| run("env", &[options, program.to_str().unwrap(), race]);
    silent(with_race("none"));
    for done in ["thread", "callback"].map(with_race) {
        assert!(done.stderr.contains("unprotected") && done.stderr.contains("reported 1 warning"), "{done:?}");
    }
}

#[test]
fn example_quickstart_is_the_short_program_of_the_readme() {
    let [program, readme] =
        ["examples/c/quickstart.c", "README.md"].map(|path| fs::read_to_string(root().join(path)).unwrap());
    assert!(program.lines().count() <= 25 && readme.contains(&program));
    assert!(run(c::example("quickstart.c"), &[]).passed().starts_with("fencing token "));
}

#[test]
fn example_hello() {
    let hello = c::example("hello.c");
    let mut first = Process::start(&hello, &["first", "127.0.0.1:0"]);
    let address = first.line_after("first is at ");
    let mut second = Process::start(&hello, &["second", "127.0.0.1:0", &address]);
    second.line_after("  first ");
    second.end_input();
    second.passed();
    first.end_input();
    first.passed();
    let failed = run(&hello, &["a", "not an address"]);
    assert!(!failed.ok && failed.stderr.contains("E_ADDRESS"), "{failed:?}");
}

#[test]
fn example_minimal() {
    let minimal = c::example("minimal.c");
    let mut full = Process::start(c::example("hello.c"), &["full", "127.0.0.1:0"]);
    let seed = full.line_after("full is at ");
    let [mut a, mut b] = ["a", "b"].map(|name| Process::start(&minimal, &[name, "127.0.0.1:0", &seed]));
    a.line_after("b is ALIVE");
    b.line_after("a is ALIVE");
    a.send("hello\n");
    b.line_after("a sent 5 bytes");
    a.end_input();
    a.passed();
    b.line_after("a is LEFT");
    for mut process in [b, full] {
        process.end_input();
        process.passed();
    }
}

#[test]
fn example_epoll_service() {
    let service = c::example("epoll_service.c");
    let file = |name: &str, seed: &str| {
        let path = c::out().join(format!("{name}.conf"));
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
    file("one", "meta.role = db\nmax_links = 99\n");
    first.signal(libc::SIGHUP);
    first.line_after("reloaded; needs a restart: max_links");
    third.line_after("UPDATE one");
    for process in [&mut first, &mut third] {
        process.terminate();
        process.passed();
    }
    // Not the second one: it may have left before the third learned of it.
    assert!(third.seen().contains("JOIN one"), "{}", third.seen());

    let broken = c::out().join("broken.conf");
    fs::write(&broken, "name = a\nprobe_interval = often\n").unwrap();
    let failed = run(&service, &[broken.to_str().unwrap()]);
    assert!(!failed.ok && failed.stderr.contains("line 2"), "{failed:?}");
}

#[test]
fn example_wait_loop() {
    let program = c::example("wait_loop.c");
    let path = c::out().join("wait_loop.conf");
    let write =
        |more: &str| fs::write(&path, format!("profile = local\nname = looped\nbind = 127.0.0.1:0\n{more}")).unwrap();
    write("");
    let mut looped = Process::start(&program, &[path.to_str().unwrap()]);
    let address = looped.line_after("at ");
    let mut hello = Process::start(c::example("hello.c"), &["guest", "127.0.0.1:0", &address]);
    looped.line_after("JOIN guest");
    write("probe_interval = often\n");
    looped.signal(libc::SIGHUP);
    looped.line_after("keeping the old configuration: ");
    write("gossip_fanout = 5\ndispatch = thread\n");
    looped.signal(libc::SIGHUP);
    looped.line_after("reloaded ");
    looped.terminate();
    looped.passed();
    hello.end_input();
    hello.passed();
}

#[test]
fn example_thread_callbacks() {
    let program = c::example("thread_callbacks.c");
    let mut first = Process::start(&program, &["first", "127.0.0.1:0"]);
    let address = first.line_after("first is at ");
    let mut second = Process::start(&program, &["second", "127.0.0.1:0", &address]);
    second.line_after("second is at ");
    first.send("wait 2\n");
    first.line_after("2 members are alive");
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
    let mut watch = Process::start(c::example("watch.cpp"), &["127.0.0.1:0"]);
    let address = watch.line_after(" is at ");
    let mut hello = Process::start(c::example("hello.c"), &["guest", "127.0.0.1:0", &address]);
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
    let program = c::example("chat.cpp");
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
    ben.line_after("* 1 of 1 members answered");
    ben.end_input();
    ben.passed();
    ann.line_after("* ben is gone");
    ann.end_input();
    ann.passed();
}

#[test]
fn example_request_reply() {
    let program = c::example("request_reply.c");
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

#[test]
fn example_rate_limit() {
    let served = run(c::example("rate_limit.c"), &["1"]).passed();
    let together = served.lines().find_map(|line| line.strip_prefix("total "));
    let numbers = together.expect("the last line").split(' ').filter_map(|word| word.parse().ok());
    let [count, seconds, ..] = numbers.collect::<Vec<f64>>()[..] else { panic!("{served}") };
    // How close the sum comes to the limit depends on the machine. If the replicas did not share their count, they
    // would serve 330 in the first second.
    assert!(count > 0.0 && count < 300.0 * seconds, "{served}");
}

#[test]
fn example_presence() {
    if compiler("CXX", &["c++", "g++"]).is_none() {
        return;
    }
    let program = c::example("presence.cpp");
    let mut ann = Process::start(&program, &["ann", "127.0.0.1:0"]);
    let address = ann.line_after("ann is at ");
    let mut ben = Process::start(&program, &["ben", "127.0.0.1:0", &address]);
    ben.line_after("ann is online");
    ann.line_after("ben is online");
    let mut carl = Process::start(&program, &["carl", "127.0.0.1:0", &address]);
    ann.line_after("carl is online");
    ben.line_after("carl is online");
    // One user logs out, and the program of another one crashes.
    carl.end_input();
    carl.passed();
    ann.line_after("carl is gone");
    drop(ben);
    ann.line_after("ben is gone");
    ann.send("\n");
    ann.line_after("online: ann");
    ann.end_input();
    ann.passed();
}

#[test]
fn example_primary() {
    let program = c::example("primary.c");
    let path = c::out().join("primary.log");
    let _ = fs::remove_file(&path);
    let mut store = Process::start(&program, &["store", "127.0.0.1:0", path.to_str().unwrap()]);
    let address = store.line_after("store is at ");
    let mut ann = Process::start(&program, &["ann", &address]);
    ann.line_after("ann is primary");
    let mut ben = Process::start(&program, &["ben", &address]);
    ben.line_after("ben is on standby");
    // A process that is stopped learns that another one has taken over.
    ann.signal(libc::SIGSTOP);
    ben.line_after("ben is primary");
    ben.line_after("ben wrote");
    ann.signal(libc::SIGCONT);
    ann.line_after("ann is no longer primary");
    // One that ends gives the lead back.
    ben.terminate();
    ben.passed();
    ann.line_after("ann is primary");
    ann.line_after("ann wrote");
    ann.terminate();
    ann.passed();
    store.terminate();
    store.passed();
    let log = fs::read_to_string(&path).unwrap();
    let lines: Vec<(u64, &str)> =
        log.lines().map(|l| l.split_once(' ').unwrap()).map(|(f, t)| (f.parse().unwrap(), t)).collect();
    assert!(lines.is_sorted_by_key(|(fence, _)| *fence), "{log}");
    let mut writers: Vec<&str> = lines.iter().map(|(_, text)| text.split(' ').next().unwrap()).collect();
    writers.dedup();
    assert!(writers.ends_with(&["ben", "ann"]), "{log}");
}

#[test]
fn example_worker() {
    let program = c::example("worker.c");
    let mut first = Process::start(&program, &["a", "127.0.0.1:0"]);
    let address = first.line_after("a is at ");
    first.send("nonsense\n600000\n");
    first.line_after("rejected a job");
    first.line_after("started 600000, attempt 1");
    // Its loop still runs, and the next job goes to the idle worker.
    first.send("5\n");
    let mut second = Process::start(&program, &["b", "127.0.0.1:0", &address]);
    second.line_after("finished 5");
    first.end_input();
    first.passed();
    second.line_after("started 600000, attempt 2");
    second.end_input();
    second.passed();
}

#[test]
fn example_page_cache() {
    let program = c::example("page_cache.c");
    let mut first = Process::start(&program, &["a", "127.0.0.1:0"]);
    let address = first.line_after("a is at ");
    first.send("/home\n");
    first.line_after("miss: /home, rendered by a");
    let mut second = Process::start(&program, &["b", "127.0.0.1:0", &address]);
    second.send("/home\n/home\n/home\n");
    second.line_after("hit: /home, rendered by a");
    second.line_after("too many requests");
    for mut process in [second, first] {
        process.end_input();
        process.passed();
    }
}

#[test]
fn example_orders() {
    let program = c::example("orders.c");
    let folder = |name: &str| {
        let path = c::out().join(format!("orders-{name}"));
        let _ = fs::remove_dir_all(&path);
        path.to_str().unwrap().to_owned()
    };
    let [of_shop, of_billing, of_stock] = ["shop", "billing", "stock"].map(folder);
    let mut shop = Process::start(&program, &["shop", "127.0.0.1:0", &of_shop]);
    let address = shop.line_after("shop is at ");
    let mut billing = Process::start(&program, &["billing", "127.0.0.1:0", &of_billing, &address]);
    let mut stock = Process::start(&program, &["stock", "127.0.0.1:0", &of_stock, &address]);
    shop.send("10 bolts\n20 nuts\n");
    billing.line_after("billing processed 10 bolts from shop");
    billing.line_after("billing processed 20 nuts from shop");
    billing.end_input();
    billing.passed();
    shop.send("30 washers\n");
    stock.line_after("stock processed 30 washers from shop");
    // It goes on after the last order that it handled.
    let mut billing = Process::start(&program, &["billing", "127.0.0.1:0", &of_billing, &address]);
    billing.line_after("billing processed 30 washers from shop");
    assert!(!billing.seen().contains("nuts"), "{}", billing.seen());
    for mut process in [billing, stock, shop] {
        process.end_input();
        process.passed();
    }
}

#[test]
fn example_sqlite_log() {
    let cc = compiler("CC", &["cc", "gcc", "clang"]).expect("a C compiler is needed");
    if !run(cc, &["-fsyntax-only", "-include", "sqlite3.h", "-x", "c", "/dev/null"]).ok {
        return say("sqlite3.h is not here: the store in SQLite is not tested");
    }
    let program = c::example("sqlite_log.c");
    let fresh = |name: &str| {
        let path = c::out().join(name).to_str().unwrap().to_owned();
        for end in ["", "-wal", "-shm"] {
            let _ = fs::remove_file(format!("{path}{end}"));
        }
        path
    };
    assert_eq!(run(&program, &["--check", &fresh("promises.db")]).passed(), "the store passed all checks\n");
    let path = &*fresh("events.db");
    assert_eq!(run(&program, &[path, "hello"]).passed(), "hello\n");
    assert_eq!(run(&program, &[path, "again"]).passed(), "again\n");
    let refused = run(&program, &["/nowhere/events.db", "hello"]);
    assert!(!refused.ok && refused.stderr.contains("unable to open database file"), "{refused:?}");
}

#[test]
fn in_memory_cuts_and_heals_a_cluster_without_a_network() {
    let done = run(c::example("in_memory.c"), &[]).passed();
    assert_eq!(done, "b has joined\nb is unreachable\nb is back\n");
}

#[test]
fn every_example_has_its_test() {
    let tests = include_str!("c.rs");
    for entry in fs::read_dir(root().join("examples/c")).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        if name.ends_with(".c") || name.ends_with(".cpp") {
            assert!(tests.contains(&format!("c::example({name:?})")), "{name}");
        }
    }
}

/// The names that the header declares: functions, types and tags.
fn declarations(header: &str) -> Vec<&str> {
    let code = header.lines().filter(|line| !line.starts_with('#'));
    let mut names = Vec::new();
    let mut depth = 0;
    let known =
        ["typedef", "struct", "const", "void", "int", "char", "uint32_t", "uint64_t", "size_t", "intptr_t", "unsigned"];
    for line in code {
        let mut start = None;
        for (at, byte) in line.bytes().chain(std::iter::once(b' ')).enumerate() {
            if byte.is_ascii_alphanumeric() || byte == b'_' {
                start.get_or_insert(at);
                continue;
            }
            if let Some(word) = start.take().map(|from| &line[from..at])
                && depth == 0
                && !known.contains(&word)
            {
                names.push(word);
            }
            match byte {
                b'(' | b'{' => depth += 1,
                b')' | b'}' => depth -= 1,
                _ => {}
            }
        }
    }
    names
}

/// The functions of the header, with their parameters.
fn functions(header: &str) -> BTreeMap<&str, &str> {
    let statements = header.split(';');
    statements
        .filter(|statement| !statement.contains("typedef") && !statement.contains('{'))
        .filter_map(|statement| {
            let (before, parameters) = statement.split_once('(')?;
            let name = before.rsplit([' ', '*', '\n']).next()?;
            name.starts_with("bruit_").then_some((name, parameters))
        })
        .collect()
}
