//! Imports go one way. Cargo enforces that between crates, and this test enforces it between the modules of a crate.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// The top-level modules of a crate, from the bottom up. A module may use only those before it.
type Layers = &'static [&'static str];

const BASE: Layers = &[
    "time",
    "rng",
    "footprint",
    "hex",
    "level",
    "blob",
    "sorted",
    "error",
    "key_memory",
    "mutation",
    "id",
    "config",
    "message",
    "wire",
    "view",
    "vector_clock",
    "outbox",
    "link",
    "cx",
    "pace",
    "storage",
];
const GOSSIP: Layers = &["membership", "messaging", "plumtree"];
const DATA: Layers = &["replication", "crdt", "rate_limit"];
const PROTO: Layers = &["session", "engine", "executor", "application", "guest", "endpoint"];

const RUNTIME: Layers = &[
    "until",
    "types",
    "stats",
    "delivery",
    "pending",
    "context",
    "net",
    "discovery",
    "files",
    "node",
    "api",
    "admin",
    "assembly",
    "workers",
    "objects",
    "fuzzing",
    "applications",
];

/// Protocols meet only in the engine. They may share only these modules.
const PROTOCOLS: &[&str] = GOSSIP;
const SHARED_BY_PROTOCOLS: &[&str] = &["table", "metadata", "entry_frames", "gossip_schedule"];

pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

pub fn files(dir: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).expect("the sources are there") {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files(&path, found);
        } else if path.extension().is_some_and(|e| e == "rs") {
            found.push(path);
        }
    }
    found.sort();
}

/// `membership/probe.rs` is `membership::probe`.
fn module(source: &Path, file: &Path) -> Vec<String> {
    let relative = file.strip_prefix(source).unwrap().with_extension("");
    let mut parts: Vec<String> = relative.iter().map(|p| p.to_str().unwrap().to_owned()).collect();
    if parts.last().is_some_and(|last| last == "mod" || last == "lib") {
        parts.pop();
    }
    parts
}

/// The code without comments, test modules and line breaks.
pub fn code(text: &str) -> String {
    let text = text.split("#[cfg(test)]\nmod tests").next().unwrap();
    let lines = text.lines().map(|line| line.split("//").next().unwrap().trim());
    lines.collect::<Vec<_>>().join(" ")
}

/// Every path that begins with `crate::` or `super::`, written in full: `a::{b, c::d}` is `a::b` and `a::c::d`.
fn paths(module: &[String], code: &str) -> BTreeSet<Vec<String>> {
    let mut found = BTreeSet::new();
    for (root, base) in [("crate::", &[][..]), ("super::", &module[..module.len().saturating_sub(1)])] {
        for (at, _) in code.match_indices(root) {
            let before = code[..at].chars().next_back().unwrap_or(' ');
            if !before.is_alphanumeric() && before != '_' && before != ':' {
                expand(base, &code[at + root.len()..], &mut found);
            }
        }
    }
    found
}

fn expand(base: &[String], rest: &str, found: &mut BTreeSet<Vec<String>>) {
    let mut path = base.to_vec();
    let mut rest = rest.trim_start();
    loop {
        if let Some(list) = rest.strip_prefix('{') {
            return split(list).for_each(|item| expand(&path, item, found));
        }
        let end = rest.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(rest.len());
        match &rest[..end] {
            "super" => drop(path.pop()),
            "" | "self" => {}
            word => path.push(word.to_owned()),
        }
        match rest[end..].strip_prefix("::") {
            Some(more) => rest = more,
            None => break,
        }
    }
    found.insert(path);
}

/// The items of a list up to its closing brace.
fn split(list: &str) -> impl Iterator<Item = &str> {
    let (mut depth, mut start, mut items) = (0, 0, Vec::new());
    for (at, c) in list.char_indices() {
        match c {
            '{' => depth += 1,
            '}' if depth == 0 => {
                items.push(&list[start..at]);
                break;
            }
            '}' => depth -= 1,
            ',' if depth == 0 => {
                items.push(&list[start..at]);
                start = at + 1;
            }
            _ => {}
        }
    }
    items.into_iter().map(str::trim).filter(|item| !item.is_empty())
}

/// Returns why `user` must not use `path`, if it must not.
fn violation(layers: Layers, user: &[String], path: &[String]) -> Option<String> {
    let (from, to) = (user.first()?.as_str(), path.first()?.as_str());
    let because = |why: &str| Some(format!("{} uses {}: {why}", user.join("::"), path.join("::")));
    let layer = |name: &str| layers.iter().position(|layer| *layer == name);
    let Some(own) = layer(from) else { return because("add the module to its crate's layers") };
    // Anything else is a re-export or a macro at the crate's root.
    if layer(to)? > own {
        return because("upward");
    }
    let is_shared = path.get(1).is_some_and(|module| SHARED_BY_PROTOCOLS.contains(&module.as_str()));
    let is_other =
        from != to || ["membership", "messaging"].contains(&from) && user.len() > 1 && user.get(1) != path.get(1);
    if PROTOCOLS.contains(&from) && PROTOCOLS.contains(&to) && is_other && !is_shared {
        return because("protocols meet only in the engine");
    }
    None
}

#[test]
fn no_module_uses_a_layer_above_its_own() {
    let crates =
        [("base/src", BASE), ("gossip/src", GOSSIP), ("data/src", DATA), ("proto/src", PROTO), ("src", RUNTIME)];
    for (source, layers) in crates {
        let source = root().join(source);
        let (mut sources, mut violations, mut looked_at) = (Vec::new(), Vec::new(), 0);
        files(&source, &mut sources);
        for file in sources {
            let user = module(&source, &file);
            // These two only re-export.
            if user.is_empty() || user == ["runtime"] {
                continue;
            }
            let used = paths(&user, &code(&fs::read_to_string(&file).unwrap()));
            looked_at += used.len();
            violations.extend(used.iter().filter_map(|path| violation(layers, &user, path)));
        }
        assert!(looked_at > 50, "{looked_at} paths");
        assert!(violations.is_empty(), "{violations:#?}");
    }
}

/// A feature that needs state gets a struct of its own, not more methods on the state that a node's threads share.
#[test]
fn only_the_node_module_implements_shared() {
    let (source, mut sources) = (root().join("src"), Vec::new());
    files(&source, &mut sources);
    sources.retain(|file| implements_shared(&fs::read_to_string(file).unwrap()));
    assert!(!sources.is_empty(), "the type has been renamed");
    sources.retain(|file| file.parent() != Some(&source.join("node")));
    assert!(sources.is_empty(), "{sources:#?}");
}

fn implements_shared(text: &str) -> bool {
    let mut headers = text.lines().map(str::trim).filter(|line| line.starts_with("impl"));
    headers.any(|header| header.contains(" Shared {") || header.contains("::Shared {"))
}

#[test]
fn the_paths_of_imports_are_read_correctly() {
    let path = |text: &str| text.split("::").map(str::to_owned).collect::<Vec<_>>();
    let user = path("membership::probe");
    let code = code(
        "use super::table; // crate::engine\nuse crate::{time, wire::frame::{Frame,\n self}};\nlet x = crate::engine::Engine::new();",
    );
    let found: Vec<String> = paths(&user, &code).iter().map(|path| path.join("::")).collect();
    assert_eq!(found, ["engine::Engine::new", "membership::table", "time", "wire::frame", "wire::frame::Frame"]);

    assert!(violation(GOSSIP, &user, &path("plumtree::Tree")).is_some());
    assert!(violation(GOSSIP, &user, &path("membership::rumor::Rumors")).is_some());
    assert!(violation(GOSSIP, &user, &path("membership::table::Members")).is_none());
    assert!(violation(GOSSIP, &path("plumtree::flow"), &path("messaging::lanes")).is_some());
    assert!(violation(RUNTIME, &path("net::driver"), &path("node::Shared")).is_some());
    assert!(violation(RUNTIME, &path("delivery::inbox"), &path("delivery::message::Message")).is_none());
}

/// The directories whose imports are acyclic, each with the path of its module.
const ACYCLIC: &[(&str, &[&str])] = &[
    ("os/src", &[]),
    ("src/delivery", &["delivery"]),
    ("src/net", &["net"]),
    ("src/node", &["node"]),
    ("src/discovery", &["discovery"]),
    ("src/api", &["api"]),
    ("../ffi", &[]),
    ("../python/rust", &[]),
];

#[test]
fn the_imports_within_these_directories_are_acyclic() {
    for (directory, prefix) in ACYCLIC {
        let directory = root().join(directory);
        let mut sources = Vec::new();
        files(&directory, &mut sources);
        // `driver/links.rs` counts as `driver`.
        let mut imports: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for file in &sources {
            let parts = file.strip_prefix(&directory).unwrap().with_extension("");
            let module: Vec<String> = prefix.iter().map(|part| (*part).to_owned()).chain(names(&parts)).collect();
            let own = module[prefix.len()].clone();
            let used = paths(&module, &code(&fs::read_to_string(file).unwrap()));
            let siblings = used.into_iter().filter(|path| path.iter().zip(*prefix).all(|(a, b)| a == b));
            let siblings = siblings.filter_map(|path| path.into_iter().nth(prefix.len())).filter(|name| *name != own);
            imports.entry(own.clone()).or_default().extend(siblings);
        }
        assert!(imports.values().any(|used| !used.is_empty()), "{} has imports", directory.display());
        imports.retain(|name, _| !["lib", "mod"].contains(&&**name));
        // Remove files that import no others, until none is left.
        while let Some(name) = imports.iter().find(|(_, used)| used.iter().all(|used| !imports.contains_key(used))) {
            let name = name.0.clone();
            imports.remove(&name);
        }
        assert!(imports.is_empty(), "{} has a cycle in {imports:#?}", directory.display());
    }
}

fn names(path: &Path) -> impl Iterator<Item = String> {
    path.iter().map(|part| part.to_str().unwrap().to_owned())
}
