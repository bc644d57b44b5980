//! `docs/reference/configuration.md` is generated from the option table. `BRUIT_UPDATE=1` rewrites it.

use bruit_core::config::{Config, DEFAULT_PORT, META_KEY_MAX, OptionDesc, Profile, Resources};
use bruit_core::runtime::Stats;
use std::fmt::Write;
use std::path::PathBuf;

/// The options that the page leads with, and when to set each.
const DEPLOYMENT: [(&str, &str); 13] = [
    ("name", "on voters, and wherever others address the node. It must be unique; the default is generated"),
    ("bind", "to listen on another address than `0.0.0.0:18946`"),
    ("advertise", "behind NAT or a container's port mapping: the address that peers send to"),
    ("seed", "always: the addresses of a few members. All members can share one list"),
    ("key", "beyond loopback: the cluster's secret, from `openssl rand -base64 32`"),
    ("cluster", "to keep clusters with the same key apart"),
    ("quorum", "for locks, agreed keys and [stores](../guides/stores.md): the names of three or five voters"),
    ("data_dir", "on voters, and wherever else data must survive a restart"),
    ("profile", "to `wan` for distant members, or to `local` in tests"),
    ("http", "to serve [metrics, health checks and the status page](../operations/monitoring.md)"),
    ("readiness", "to `quorum` if the node is useless without the voters"),
    ("identity", "so that other holders of the key cannot [impersonate](../operations/security.md) the node"),
    ("edition", "to 2 in an agent, and in a node that does not come from `join`. See [Editions](editions.md)"),
];

/// Options that turn a feature on, or belong to one. A name that ends in `*` is a prefix.
const FEATURE: &str = "prefer_ipv6 membership transport reachable proxy insecure_plaintext keyring_file identity_* \
                       authorship* plaintext app_version* remember dns_server join_commands compress* stores open \
                       cache_* window keep_time keep_bytes keep_events keep_of_* keep_unacked one_order \
                       quorum_recovery websocket* dispatch log_stats tools http_*";

/// Options that exist because an earlier release behaves differently.
const COMPATIBILITY: &str = "exact_resume str_payloads proxy_from_env quorum_max_write";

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

#[test]
fn the_kinds_name_only_options() {
    let deployment = DEPLOYMENT.iter().map(|(key, _)| *key).filter(|key| !["seed", "key"].contains(key));
    for name in deployment.chain(FEATURE.split(' ')).chain(COMPATIBILITY.split(' ')) {
        assert!(Config::descs().iter().any(|desc| lists(name, desc.key)), "no option {name}");
    }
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

`resources` overrides these defaults in every profile. `high` moves bulk data faster and retains more broadcasts. `low` uses less
memory and idle traffic, but detects failures later. Members may differ. With `high`, raise Linux's `net.core.rmem_max` to 8 MiB
to get the full receive buffer.

| Option | `normal`, lan | `high` | `low` |
|---|---|---|---|
";

/// The page shows no real key, because readers would copy it.
const KEY: &str = "<output of openssl rand -base64 32>";

const HEAD: &str = "| Option | Kind | lan | wan | local | Values | Live | Description | Basis of the default |\n\
                    |---|---|---|---|---|---|---|---|---|\n";

fn row(desc: &OptionDesc) -> String {
    let OptionDesc { key, lan, wan, local, doc, source, .. } = desc;
    let live = if desc.live { "yes" } else { "" };
    format!(
        "| `{key}` | {} | {} | {} | {} | {} | {live} | {} | {} |\n",
        kind(key),
        value(lan),
        value(wan),
        value(local),
        accepted(desc),
        cell(doc),
        cell(source)
    )
}

fn kind(key: &str) -> &'static str {
    if DEPLOYMENT.iter().any(|(name, _)| *name == key) {
        "**deployment**"
    } else if lists(COMPATIBILITY, key) {
        "compatibility"
    } else if lists(FEATURE, key) {
        "feature"
    } else {
        "tuning"
    }
}

fn lists(names: &str, key: &str) -> bool {
    names.split(' ').any(|name| name.strip_suffix('*').map_or(name == key, |prefix| key.starts_with(prefix)))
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
    let deployment = DEPLOYMENT.map(|(key, when)| format!("| `{key}` | {when} |")).join("\n");
    format!(
        r#"# Configuration

<!-- Generated from core/base/src/config/options.rs by core/tests/source/configuration_doc.rs. Edit those files. -->

Most deployments set only some of these options:

| Option | Set it |
|---|---|
{deployment}

You can ignore the others at first. The tables below give each one's kind:

| Kind | Set it |
|---|---|
| feature | when you use that feature, as its guide describes |
| tuning | when a measurement or an error calls for it |
| compatibility | rarely: it exists because an earlier release behaves differently |

## Setting options

- C and C++: a line `profile = wan` in the text for `bruit_join`, or `bruit_config_set(config, "profile", "wan")`
- Python: `bruit.join(profile="wan")`
- Rust: the method of that name on `Config::builder`, or `config.set("profile", "wan")`
- File: `profile = wan`, read by `bruit_config_load`, `bruit.join(config_file=…)`, `Config::load_file` or `--config`

## Profiles and defaults

`profile` selects a column of defaults: `lan` for one data centre, `wan` for distant members or lossy links, and `local` for one
machine. [`resources`](#resources) overrides some of them. An option that you set always keeps its value.
The columns show edition 1; the last one says where [edition 2](editions.md) differs.

In the tables' last column, *tuned* refers to the parameter sweeps in [Tuning](../operations/tuning.md), and *heuristic* marks a
value that was not derived. Three values are another library's LAN, WAN and local defaults. SWIM is Das, Gupta and
Motivala (2002); Lifeguard is Dadgar, Phillips and Currey (2017).

## Value syntax

Any value that you read can be set again.

| Kind | Syntax |
|---|---|
| duration | `200ms`, `1.5s`, `5min`, `1h30m`, `7d`, `2 weeks`; also `us` and `ns`. Only `0` may omit the unit. There are no months or years |
| size | `1400B`, `64KiB`, `512Mi`, `1.2GiB`, `1TiB`, or a number of bytes. `KB` and `MB` are rejected as ambiguous |
| count | an integer |
| boolean | `true`, `yes`, `on`, `1`, or their opposites |
| list | `a, b`, `a b`, `a;b` or `[a, b]`, on one line; items may be quoted. If there is a comma, only commas separate |
| path | a leading `~` is the home directory |
| factor | up to three decimals: `3`, `1.5` |
| address | `host:port`, an IP address or a port: see [address syntax](../operations/network.md#address-syntax) |

A malformed or out-of-range value is rejected immediately and changes nothing. Creating a node also checks that
`probe_timeout_min` ≤ `probe_timeout` < `probe_interval`, `gossip_flush` ≤ `gossip_interval`, `seed_retry_min` ≤ `seed_retry_max`,
`app_version_min` ≤ `app_version` and `meta_inline` ≤ `max_datagram` / 2; that the metadata fits in `meta_max`; and that there is a
key, unless `bind` is a loopback address or `insecure_plaintext` is set.

## Live changes and reloading

Live options ({live} of {all}) can change at run time through `bruit_node_set` or `Node::set`; others return E_STATE.

To reload a whole configuration atomically, call `bruit_node_configure`, `node.configure` or `Node::configure`. Live options, seeds,
keys and metadata apply immediately, and the call returns the changed options that need a restart.

## Seeds, keys and metadata

These are repeatable, and have their own calls: `bruit_config_add_seed`, `_add_key` and `_set_meta`, or Python's `seeds`, `keys` and
`meta` arguments.

| In a file | Meaning |
|---|---|
| `seed = host[:port]` | One or more comma-separated members to join through. The node retries indefinitely, resolving names each time. One live seed is enough, and a node may list itself. `seeds =` without a value adds none |
| `key = …` | The cluster key: 32 random bytes as base64 (`openssl rand -base64 32`) or hex. The first key encrypts and all keys decrypt, which allows rotation without downtime |
| `meta.NAME = text` | Metadata that all members can read. NAME is 1 to {META_KEY_MAX} bytes, without `=` or control characters |

## Configuration files

<!-- not run: its seeds are other machines, and its key is a placeholder -->
```
# node1.conf: blank lines and comments are ignored. A later line overrides an earlier one.
edition        = 2
name           = node1
bind           = 0.0.0.0:{DEFAULT_PORT}
cluster        = "shop, north"          # quotes are optional
profile        = wan
probe_interval = 3s
seed           = node2.example
seed           = [fd00::7]:{DEFAULT_PORT}
key            = {KEY}
meta.role      = db
```

An error names the file and line, and leaves the configuration unchanged.

- The encoding is UTF-8, or UTF-16 with a byte-order mark. Lines end with LF, CR LF or CR.
- Quotes (`"…"`, `'…'`, `“…”`, `«…»` and similar) must be paired.
- An unquoted `#` starts a comment at the start of a line or after whitespace: write `meta.color = '#ff8800'`.
- Option names and keywords are case-insensitive, `:` may replace `=`, and a trailing comma is ignored.
- `${{NAME}}` and `${{NAME:-default}}` take a value from the environment. An unset or empty variable without a default is an error.
  Single quotes keep a value as it is; for metadata, any quotes do. Commands are left to their shell.
- Metadata is free text, and keeps its own quotes and commas.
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
