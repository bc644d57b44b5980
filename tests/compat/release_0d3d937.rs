//! Runs the C and C++ programs of release 0d3d937. `0d3d937/README.md` says what is frozen and what is left out.

use std::fs;
use std::path::PathBuf;

use super::c::{self, Link, Process, compiler, run, say};
use super::run_suite;

pub const RELEASE: &str = "0d3d937";

/// Tests that share a source file with frozen ones, but promise nothing. The README has the reasons.
const LEFT_OUT: &[&str] = &["saved_data", "core_dumps", "rings", "stopped_holder"];

fn tree() -> PathBuf {
    c::of_version(RELEASE)
}

fn example(file: &str) -> PathBuf {
    c::example_in(&tree(), file)
}

#[test]
fn the_c_tests_pass() {
    run_suite(&c::compile_suite_in(&tree(), RELEASE, Link::Shared, &[]), LEFT_OUT);
}

#[test]
fn the_cxx_tests_pass() {
    if let Some(cxx) = compiler("CXX", &["c++", "g++"]) {
        let program = c::compile_in(&tree(), &cxx, RELEASE, &["tests/c/wrapper.cpp"], Link::Shared, &["-std=c++17"]);
        // It reads tests/vectors below the working directory.
        run("sh", &["-c", r#"cd "$0" && exec "$1""#, tree().to_str().unwrap(), program.to_str().unwrap()]).passed();
    }
}

#[test]
fn example_in_memory() {
    assert_eq!(run(example("in_memory.c"), &[]).passed(), "b has joined\nb is out of reach\nb is back\n");
}

#[test]
fn example_primary() {
    let program = example("primary.c");
    let path = c::out().join("primary-0d3d937.log");
    let _ = fs::remove_file(&path);
    let mut store = Process::start(&program, &["store", "127.0.0.1:0", path.to_str().unwrap()]);
    let address = store.line_after("store is at ");
    let mut ann = Process::start(&program, &["ann", &address]);
    ann.line_after("ann leads");
    let mut ben = Process::start(&program, &["ben", &address]);
    ben.line_after("ben stands by");
    ann.terminate();
    ann.passed();
    ben.line_after("ben leads");
    ben.line_after("ben has written");
    for mut process in [ben, store] {
        process.terminate();
        process.passed();
    }
}

#[test]
fn example_orders() {
    let program = example("orders.c");
    let folder = |name: &str| {
        let path = c::out().join(format!("orders-{RELEASE}-{name}"));
        let _ = fs::remove_dir_all(&path);
        path.to_str().unwrap().to_owned()
    };
    let [of_shop, of_billing, of_stock] = ["shop", "billing", "stock"].map(folder);
    let mut shop = Process::start(&program, &["shop", "127.0.0.1:0", &of_shop]);
    let address = shop.line_after("shop is at ");
    let mut billing = Process::start(&program, &["billing", "127.0.0.1:0", &of_billing, &address]);
    let mut stock = Process::start(&program, &["stock", "127.0.0.1:0", &of_stock, &address]);
    shop.send("10 bolts\n20 nuts\n");
    billing.line_after("billing has handled 10 bolts of shop");
    billing.line_after("billing has handled 20 nuts of shop");
    billing.end_input();
    billing.passed();
    shop.send("30 washers\n");
    stock.line_after("stock has handled 30 washers of shop");
    // It goes on after the last order that it handled.
    let mut billing = Process::start(&program, &["billing", "127.0.0.1:0", &of_billing, &address]);
    billing.line_after("billing has handled 30 washers of shop");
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
    let program = example("sqlite_log.c");
    let fresh = |name: &str| {
        let path = c::out().join(format!("{RELEASE}-{name}")).to_str().unwrap().to_owned();
        for end in ["", "-wal", "-shm"] {
            let _ = fs::remove_file(format!("{path}{end}"));
        }
        path
    };
    assert_eq!(run(&program, &["--check", &fresh("promises.db")]).passed(), "the store keeps all promises\n");
    let path = &*fresh("events.db");
    assert_eq!(run(&program, &[path, "hello"]).passed(), "hello\n");
    assert_eq!(run(&program, &[path, "again"]).passed(), "again\n");
    let refused = run(&program, &["/nowhere/events.db", "hello"]);
    assert!(!refused.ok && refused.stderr.contains("unable to open database file"), "{refused:?}");
}
