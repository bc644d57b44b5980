//! Modules stand on floors. A module uses only floors below its own, and modules of one floor meet on the floor above.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Path prefixes and their floors. The longest matching prefix counts.
const FLOORS: &[(&str, u32)] = &[
    ("time", 0),
    ("rng", 0),
    ("id", 0),
    ("error", 0),
    ("key_memory", 0),
    ("config", 0),
    ("message", 0),
    ("mutation", 0),
    ("wire", 1),
    ("view", 2),
    ("outbox", 2),
    ("link", 2),
    ("members", 2),
    ("entry_frames", 2),
    ("gossip_schedule", 2),
    ("collection", 2),
    ("event_log", 2),
    ("vector_clock", 2),
    ("application", 2),
    // This is the context that every protocol gets. Each protocol is a module of its own below it.
    ("protocol", 3),
    ("engine", 4),
    ("endpoint", 5),
    ("runtime", 5),
    ("sim", 5),
];

/// The exceptions within a floor: which module may use which other one, and why.
const WITHIN: &[(&str, &str, &str)] = &[
    ("id", "error", "a name may be refused"),
    ("config", "error", "a value may be refused"),
    ("config", "time", "durations"),
    ("config", "id", "names have one rule"),
    ("config", "key_memory", "keys"),
    ("message", "error", "a topic may be refused"),
    ("message", "id", "who said it"),
    ("message", "time", "for how long answers are gathered"),
    ("outbox", "view", "events"),
    ("link", "outbox", "packets and destinations"),
    ("members", "view", "states, pictures"),
    ("members", "outbox", "destinations"),
    ("members", "collection", "the member's own state travels in the member table"),
    ("collection", "view", "metadata as applications see it"),
    ("event_log", "collection", "dots, vectors, and confirmations by other members"),
    ("application", "view", "events, and who is a member"),
    ("entry_frames", "members", "what it puts into frames"),
    ("entry_frames", "view", "states"),
];

/// What the runtime may use of the floors below: sockets and threads need no protocol. Replicas of collections have
/// locks of their own, so the runtime holds them beside the engine.
const RUNTIME: &[&str] = &[
    "time",
    "rng",
    "id",
    "error",
    "key_memory",
    "config",
    "message",
    "wire",
    "view",
    "application",
    "outbox",
    "link",
    "collection",
    "event_log",
    "engine",
];

/// The parts of runtime have floors of their own.
const RUNTIME_FLOORS: &[(&str, u32)] = &[
    ("types", 0),
    ("stats", 0),
    ("metrics", 1),
    ("os", 1),
    ("store", 2),
    ("app", 2),
    ("http", 2),
    ("websocket", 3),
    ("io", 3),
    ("node", 4),
    ("objects", 5),
    ("fuzzing", 5),
    ("applications", 5),
];

fn source() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src")
}

fn files(dir: &Path, found: &mut Vec<PathBuf>) {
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

/// `src/protocol/probe.rs` is `protocol::probe`.
fn module(file: &Path) -> Vec<String> {
    let relative = file.strip_prefix(source()).unwrap().with_extension("");
    let mut parts: Vec<String> = relative.iter().map(|p| p.to_str().unwrap().to_owned()).collect();
    if parts.last().is_some_and(|last| last == "mod" || last == "lib") {
        parts.pop();
    }
    parts
}

/// The code without comments, test modules and line breaks.
fn code(text: &str) -> String {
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

fn floor(module: &str) -> u32 {
    let found = FLOORS.iter().find(|(name, _)| *name == module);
    found.unwrap_or_else(|| panic!("{module} stands on no floor: add it to FLOORS")).1
}

/// Whether `used` is the same part of the runtime, or one on a lower floor. Items that the runtime re-exports belong to
/// no part, so they may come from above.
fn is_below_in_runtime(own: &str, used: Option<&String>) -> bool {
    let floor = |part: &str| RUNTIME_FLOORS.iter().find(|(name, _)| *name == part).map(|(_, floor)| *floor);
    let own_floor = floor(own).unwrap_or_else(|| panic!("runtime::{own} stands on no floor: add it to RUNTIME_FLOORS"));
    used.is_some_and(|used| used == own || floor(used).is_some_and(|floor| floor < own_floor))
}

/// Why `user` must not use `path`, or `None`.
fn violation(user: &[String], path: &[String]) -> Option<String> {
    let (from, to) = (user.first()?.as_str(), path.first()?.as_str());
    let says = |why: &str| Some(format!("{} uses {}: {why}", user.join("::"), path.join("::")));
    if !FLOORS.iter().any(|(name, _)| *name == to) {
        return None; // A re-export or a macro at the root.
    }
    if from == to {
        let siblings = from == "protocol" && user.len() > 1 && path.len() > 1;
        let is_module = path.get(1).is_some_and(|name| source().join("protocol").join(format!("{name}.rs")).exists());
        if siblings && is_module && user[1] != path[1] {
            return says("protocols do not name each other; the engine introduces them");
        }
        if from == "runtime" && user.len() > 1 && !is_below_in_runtime(&user[1], path.get(1)) {
            return says("a part of runtime uses those below it, by the name of its module");
        }
        return None;
    }
    if floor(to) > floor(from) {
        return says("upward");
    }
    if floor(to) == floor(from) && !WITHIN.iter().any(|&(a, b, _)| (a, b) == (from, to)) {
        return says("a sibling");
    }
    if from == "runtime" && !RUNTIME.contains(&to) {
        return says("the runtime knows no protocol");
    }
    None
}

#[test]
fn no_module_uses_a_floor_above_its_own() {
    let mut sources = Vec::new();
    files(&source(), &mut sources);
    let mut violations = Vec::new();
    let mut looked_at = 0;
    for file in sources {
        let user = module(&file);
        if user.is_empty() {
            continue; // lib.rs names them all.
        }
        let text = fs::read_to_string(&file).unwrap();
        let used = paths(&user, &code(&text));
        looked_at += used.len();
        violations.extend(used.iter().filter_map(|path| violation(&user, path)));
    }
    assert!(looked_at > 100, "{looked_at} paths");
    assert!(violations.is_empty(), "{violations:#?}");
}

#[test]
fn the_paths_of_imports_are_read_correctly() {
    let user = ["protocol".to_owned(), "probe".to_owned()];
    let code = code(
        "use super::Cx; // crate::engine\nuse crate::{time, wire::frame::{Frame,\n self}};\nlet x = crate::engine::Engine::new();",
    );
    let found: Vec<String> = paths(&user, &code).iter().map(|path| path.join("::")).collect();
    assert_eq!(found, ["engine::Engine::new", "protocol::Cx", "time", "wire::frame", "wire::frame::Frame"]);

    let path = |text: &str| text.split("::").map(str::to_owned).collect::<Vec<_>>();
    assert!(violation(&user, &path("engine::Engine")).is_some());
    assert!(violation(&user, &path("protocol::rumor::Rumors")).is_some());
    assert!(violation(&user, &path("protocol::Cx")).is_none());
    assert!(violation(&path("runtime::node"), &path("members::Members")).is_some());
    assert!(violation(&path("sim::world"), &path("runtime::Node")).is_some());
    assert!(violation(&path("runtime::os::udp"), &path("runtime::app::inbox::Inbox")).is_some());
    assert!(violation(&path("runtime::app::inbox"), &path("runtime::Node")).is_some());
    assert!(violation(&path("runtime::io::driver"), &path("runtime::node::Shared")).is_some());
    assert!(violation(&path("runtime::app::inbox"), &path("runtime::app::message::Message")).is_none());
    assert!(violation(&path("runtime::app::inbox"), &path("runtime::os::lock::Mutex")).is_none());
}

/// Folders whose files import each other in one direction only: each path with the prefix of its modules.
const WITHOUT_CIRCLES: &[(&str, &[&str])] = &[
    ("src/runtime/os", &["runtime", "os"]),
    ("src/runtime/app", &["runtime", "app"]),
    ("src/runtime/io", &["runtime", "io"]),
    ("src/runtime/node", &["runtime", "node"]),
    ("../ffi", &[]),
    ("../python/rust", &[]),
];

#[test]
fn the_files_of_these_folders_do_not_import_each_other_in_a_circle() {
    for (folder, prefix) in WITHOUT_CIRCLES {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder);
        let mut sources = Vec::new();
        files(&folder, &mut sources);
        // `driver/links.rs` counts as `driver`.
        let mut imports: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for file in &sources {
            let parts = file.strip_prefix(&folder).unwrap().with_extension("");
            let module: Vec<String> = prefix.iter().map(|part| (*part).to_owned()).chain(names(&parts)).collect();
            let own = module[prefix.len()].clone();
            let used = paths(&module, &code(&fs::read_to_string(file).unwrap()));
            let siblings = used.into_iter().filter(|path| path.iter().zip(*prefix).all(|(a, b)| a == b));
            let siblings = siblings.filter_map(|path| path.into_iter().nth(prefix.len())).filter(|name| *name != own);
            imports.entry(own.clone()).or_default().extend(siblings);
        }
        assert!(imports.values().any(|used| !used.is_empty()), "{} has imports", folder.display());
        imports.retain(|name, _| !["lib", "mod"].contains(&&**name));
        // Remove files that import no others, until none is left.
        while let Some(name) = imports.iter().find(|(_, used)| used.iter().all(|used| !imports.contains_key(used))) {
            let name = name.0.clone();
            imports.remove(&name);
        }
        assert!(imports.is_empty(), "{} has a circle in {imports:#?}", folder.display());
    }
}

fn names(path: &Path) -> impl Iterator<Item = String> {
    path.iter().map(|part| part.to_str().unwrap().to_owned())
}
