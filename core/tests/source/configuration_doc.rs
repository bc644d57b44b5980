//! `docs/reference/configuration.md` is made from the table of options. This test compares the two, and `BRUIT_UPDATE=1` rewrites the page.

use bruit_core::config::{Config, DEFAULT_PORT, META_KEY_MAX, OptionDesc, Profile, Resources};
use bruit_core::runtime::Stats;
use std::fmt::Write;
use std::path::PathBuf;

#[test]
fn the_page_shows_the_table() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/configuration.md");
    let page = page();
    if std::env::var_os("BRUIT_UPDATE").is_some_and(|v| v == "1") {
        std::fs::write(path, &page).unwrap();
    }
    let found = std::fs::read_to_string(path).unwrap_or_default();
    assert!(
        found == page,
        "docs/reference/configuration.md differs from the table of options: run this test with BRUIT_UPDATE=1"
    );
}

/// The tables in `docs/design/threat-model.md` name a limit, its default, its counters and its tests.
#[test]
fn the_page_about_hostile_peers_names_what_there_is() {
    let root = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
    let page = std::fs::read_to_string(format!("{root}/docs/design/threat-model.md")).unwrap();
    let sources = sources(&[format!("{root}/core").into()]);
    let mut rows = 0;
    for row in page.lines().filter(|line| line.starts_with("| ") && !line.starts_with("| what")) {
        let [_, limit, default, counters, tests] =
            row.trim_matches('|').split('|').map(str::trim).collect::<Vec<_>>()[..]
        else {
            panic!("expected five cells: {row}")
        };
        let named = |cell: &str| cell.split('`').skip(1).step_by(2).map(str::to_owned).collect::<Vec<_>>();
        let option = named(limit).into_iter().next();
        let desc = option.map(|key| Config::descs().iter().find(|desc| desc.key == key).expect("an option").lan);
        assert_eq!(desc.map(str::to_owned), named(default).pop(), "{row}");
        for counter in named(counters) {
            assert!(Stats::all().iter().any(|desc| desc.name == counter), "no counter {counter}");
        }
        assert!(!named(tests).is_empty(), "no test: {row}");
        for test in named(tests) {
            assert!(sources.contains(&format!("fn {test}(")), "no test {test}");
        }
        rows += 1;
    }
    assert!(rows > 20, "{rows}");
}

/// The text of all files in these folders.
fn sources(paths: &[PathBuf]) -> String {
    let mut all = String::new();
    for path in paths {
        match std::fs::read_dir(path) {
            Ok(folder) => all += &sources(&folder.map(|entry| entry.unwrap().path()).collect::<Vec<_>>()),
            Err(_) => all += &String::from_utf8_lossy(&std::fs::read(path).unwrap()),
        }
    }
    all
}

fn page() -> String {
    let mut page = introduction() + &resources();
    let mut group = "";
    for desc in Config::descs() {
        if desc.group != group {
            group = desc.group;
            write!(page, "\n## {group}\n\n{HEAD}").unwrap();
        }
        page += &row(desc);
    }
    page
}

/// The defaults that `resources` changes.
fn resources() -> String {
    let mut text = RESOURCES.to_owned();
    for desc in Config::descs() {
        let values = [Resources::High, Resources::Low].map(|given| match desc.default_with(Profile::Lan, given) {
            same if same == desc.lan => String::new(),
            value => format!("`{value}`"),
        });
        if values.iter().any(|value| !value.is_empty()) {
            writeln!(text, "| `{}` | `{}` | {} | {} |", desc.key, desc.lan, values[0], values[1]).unwrap();
        }
    }
    text
}

const RESOURCES: &str = "
## Resources

`resources` suits a node to what it may use: `high` for clusters that carry much data, `low` for small devices.

What changes with it, in the simulator ([core/tests/engine/resources.rs](../../core/tests/engine/resources.rs)):

| | `normal` | `high` | `low` |
|---|---:|---:|---:|
| 8 MB of messages to a member | 101 ms | 21 ms | |
| packets that one of 30 idle members sends in a minute | 122 | 122 | 24 |
| what a member keeps of 20 MB of broadcasts, for others | 16.7 MB | 20.0 MB | 0.5 MB |
| the death of one of 30 members is known after | 2.6 s | 2.6 s | 10.8 s |

Members of one cluster may differ. With `high`, Linux gives the whole receive buffer only if `net.core.rmem_max` is 8 MiB.

These options have other defaults then, whatever the profile is:

| option | `normal`, lan | `high` | `low` |
|---|---|---|---|
";

/// The page shows no real key, because readers would copy it.
const KEY: &str = "<what openssl rand -base64 32 printed>";

const HEAD: &str = "| option | lan | wan | local | accepted | live | what it does | where the default comes from |\n\
                    |---|---|---|---|---|---|---|---|\n";

fn row(desc: &OptionDesc) -> String {
    let OptionDesc { key, lan, wan, local, doc, source, .. } = desc;
    let live = if desc.live { "yes" } else { "" };
    format!(
        "| `{key}` | {} | {} | {} | {} | {live} | {} | {} |\n",
        value(lan),
        value(wan),
        value(local),
        accepted(desc),
        cell(doc),
        cell(source)
    )
}

fn value(text: &str) -> String {
    if text.is_empty() { "(empty)".into() } else { format!("`{text}`") }
}

fn accepted(desc: &OptionDesc) -> String {
    if !desc.choices.is_empty() {
        return desc.choices.iter().map(|choice| format!("`{choice}`")).collect::<Vec<_>>().join(", ");
    }
    // Durations and sizes show their unit in the numbers.
    let shown = match desc.unit {
        "time" | "bytes" => "",
        "bytes/s" => "per second",
        unit => unit,
    };
    format!("{} {shown}", cell(desc.bounds)).trim_end().into()
}

fn cell(text: &str) -> String {
    text.replace('|', "\\|")
}

fn introduction() -> String {
    let live = Config::descs().iter().filter(|desc| desc.live).count();
    format!(
        r#"# Configuration

<!-- Made from the table in core/src/config/options.rs by core/tests/engine/configuration_doc.rs. Change it there. -->

Every option has a key:

- C: `bruit_config_set(config, "probe_interval", "2s")`
- Python: `bruit.Node(probe_interval="2s")`
- Rust: `config.set("probe_interval", "2s")`, the typed field `config.probe_interval`, or `Config::builder(Profile::Lan).probe_interval(…)`
- a file: the line `probe_interval = 2s`

You need not set any of them. A node with a key and a seed runs on the defaults.

## How to read the tables

**Profiles.** `profile` picks a column of defaults: `lan` for one data centre, `wan` for members that are far apart or
behind lossy links, `local` for one machine (tests, worker processes). An option that you set keeps its value, whether
you choose the profile before or after it. [`resources`](#resources) changes some of
them for much data, and for small devices.

**Values** are text with their unit. A value that you read can be set again.

| kind | is written as |
|---|---|
| duration | `200ms`, `1.5s`, `2m`, `1h`; also `us` and `ns`. A plain number is refused, because it could mean seconds or milliseconds. Only `0` needs no unit |
| size | `1400B`, `64KiB`, `1MiB`, `1GiB`, or a plain number of bytes. `KB` and `MB` are refused, because they have two meanings |
| count | a whole number |
| factor | at most three decimals: `3`, `1.5` |
| choice | one of the words in the column *accepted* |
| address | `host:port`, an IP address alone, or a port alone: see [network.md](../operations/network.md#how-addresses-are-written) |

**Live** options ({live} of {all}) can also change while the node runs: `bruit_node_set` in C, `Node::set` in Rust.
For the other options these calls return E_STATE.

**A whole new configuration** can replace the old one, for example after a change of its file: `bruit_node_configure` in
C, `node.configure` in Python, `Node::configure` in Rust. The node checks and applies it as a whole, or changes nothing.
Changing the options one by one could fail half-way, because of the rules below. Live options, seeds, keys and metadata
change at once. The call returns the names of the other options that differ and need a restart.

**Errors.** A value that is malformed or out of bounds is refused at once, and nothing changes. Making a node checks that
the options fit together:
`probe_timeout_min` ≤ `probe_timeout` < `probe_interval`; `gossip_flush` ≤ `gossip_interval`;
`seed_retry_min` ≤ `seed_retry_max`; `app_version_min` ≤ `app_version`; `meta_inline` at most half of `max_datagram`;
the initial metadata within `meta_max`; and a key, unless `bind` is a loopback address or `insecure_plaintext` is set.

**Where a default comes from.** SWIM is Das, Gupta, Motivala (DSN 2002); Lifeguard is Dadgar, Phillips, Currey (2017);
memberlist and Serf are HashiCorp's libraries. If a source gives three numbers, they belong to their LAN, WAN and local
profiles.
"Chosen by feel" means that nobody derived the number, and a better reason may change it. A default that is less cautious
than its model is marked as a departure, or the model's value stands beside it.

## Seeds, keys and metadata

There may be any number of these, and they have their own calls (`bruit_config_add_seed`, `_add_key`, `_set_meta`; in Python the
arguments `seeds`, `keys` and `meta`).

| in a file | meaning |
|---|---|
| `seed = host[:port]` | A member to contact first, or several with commas between them. The node resolves names again at each attempt, and never stops trying. One live member is enough. A node may name itself |
| `key = …` | 32 random bytes, the same at all members, as base64 (44 characters: `openssl rand -base64 32`) or hex (64). The first key seals packets, and all keys open them, so that a cluster can change its key without an interruption |
| `meta.NAME = text` | Metadata of this node, which all members can read. NAME has 1 to {META_KEY_MAX} bytes, without `=` and control characters |

## A file

<!-- not run: its seeds are other machines, and its key is a placeholder -->
```
# node1.conf: blank lines and comments are ignored. A later line overrides an earlier one.
name           = node1
bind           = 0.0.0.0:{DEFAULT_PORT}
cluster        = "shop, north"          # a value in quotes is taken as it is
profile        = wan
probe_interval = 3s
seed           = node2.example
seed           = [fd00::7]:{DEFAULT_PORT}
key            = {KEY}
meta.role      = db
```

An error names the file and the line. A file with an error changes nothing.

Many notations are accepted:

- The text is UTF-8, or UTF-16 with a byte-order mark. Lines end with LF, CR LF or CR. Other encodings are refused.
- Quotes are `"…"`, `'…'`, `“…”`, `«…»` and similar ones. A quote without its partner is refused.
- A `#` begins a comment at the start of a line and after a blank, but not in quotes: `meta.color = '#ff8800'`.
- Keys, and words such as `wan` or `true`, may have capitals. A `:` may stand for the `=`. A comma at the end is ignored.

Metadata is free text, and keeps quotes and commas that belong to it.
"#,
        all = Config::descs().len(),
    )
}

#[test]
fn the_file_on_the_page_is_accepted() {
    let page = page();
    let file = page.split("```").nth(1).expect("the page has one block of code");
    let mut config = Config::new();
    config.load(&file.replace(KEY, &"07".repeat(32))).unwrap();
    config.validate().unwrap();
    assert_eq!((config.seeds.len(), config.keys.len(), config.meta.len()), (2, 1, 1));
}
