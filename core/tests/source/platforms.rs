//! Only the platform layer knows which operating system it runs on.

use std::fs;

use super::layers::{code, files, root};

const SHIPPED: [&str; 17] = [
    "src",
    "base/src",
    "cache/src",
    "consensus/src",
    "data/src",
    "dns/src",
    "gossip/src",
    "http/src",
    "log/src",
    "os/src",
    "proto/src",
    "sim/src",
    "store/src",
    "../cli/src",
    "../ffi",
    "../python/rust",
    "../rust/src",
];
const CONDITIONS: [&str; 7] =
    ["unix", "windows", "target_os", "target_family", "target_env", "target_vendor", "target_pointer_width"];
const PATHS: [&str; 4] = ["libc::", "std::os::", "windows_sys", "polling::"];

/// The first thing in this code that depends on the operating system.
fn dependence(code: &str) -> Option<&str> {
    let conditions = ["cfg(", "cfg!(", "cfg_attr("].into_iter().flat_map(|opening| code.split(opening).skip(1));
    let mut words = conditions.flat_map(|rest| {
        let condition = rest.split([']', '{', ';']).next().unwrap();
        condition.split(|c: char| !c.is_alphanumeric() && c != '_')
    });
    words.find(|word| CONDITIONS.contains(word)).or(PATHS.into_iter().find(|path| code.contains(path)))
}

#[test]
fn no_shipped_source_outside_the_platform_layer_names_a_platform() {
    let mut sources = Vec::new();
    SHIPPED.iter().for_each(|directory| files(&root().join(directory), &mut sources));
    sources
        .retain(|file| !file.with_extension("").starts_with(root().join("os/src/sys")) && !file.ends_with("tests.rs"));
    for file in sources {
        let code = code(&fs::read_to_string(&file).unwrap());
        assert_eq!(dependence(&code), None, "{}: move this to core/os/src/sys", file.display());
    }
}

#[test]
fn the_check_finds_conditions_and_imports() {
    assert_eq!(dependence(r#"#[cfg(all(feature = "std", not(windows)))] fn f() {}"#), Some("windows"));
    assert_eq!(dependence("if cfg!(unix) {}"), Some("unix"));
    assert_eq!(dependence("use std::os::fd::RawFd;"), Some("std::os::"));
    assert_eq!(dependence("#[cfg(test)] fn f() { bytes.windows(2); }"), None);
}
