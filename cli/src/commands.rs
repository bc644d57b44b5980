//! The command table. It drives dispatch, `--help`, the shell completions and the man page.

use crate::args::{Args, COMMON, Command, Opt, opt, place_of_command};
use crate::consensus::{agreed, claims, snapshot, voters};
use crate::output::{columns, line};
use crate::{Failure, Result, WELL, WRONG};
use crate::{agent, completion, doctor, keys, lock, manual, members, messages, report, shared, sim, store, top, why};

const TIMEOUT: Opt = opt("timeout", "TIME", "Fail after this time, such as 500ms or 1m (default: 10s)");
const QUORUM_TIMEOUT: Opt = opt("timeout", "TIME", "Wait at most this time for a quorum (default: 10s)");
const COUNT: Opt = opt("count", "N", "Exit after N results");

pub const COMMANDS: &[Command] = &[
    Command {
        name: "members",
        also: "",
        words: "",
        about: "List the members of the cluster",
        options: &[
            opt("expect-alive", "N", "Exit with 1 if fewer than N of the listed members are alive"),
            opt("wait", "TIME", "Retry for this long until the node answers and --expect-alive is met"),
            opt("status", "REGEX", "Filter by status: alive, suspect, failed or left"),
            opt("name", "REGEX", "Filter by name"),
            opt("tag", "KEY=REGEX", "Filter by tag (repeatable)"),
            opt("role", "REGEX", "Short for --tag role=REGEX"),
            opt("detailed", "", "Also show the protocol version, round-trip time and time in the current state"),
        ],
        example: "bruit members --status alive --tag role=db",
        run: members::members,
    },
    Command {
        name: "monitor",
        also: "",
        words: "",
        about: "Stream cluster events and messages",
        options: &[
            opt("event", "KIND", "Show events of this kind, such as JOIN or DEAD (repeatable)"),
            opt("topic", "TOPIC", "Show messages on this topic (repeatable)"),
            COUNT,
        ],
        example: "bruit monitor --event JOIN --event DEAD",
        run: members::monitor,
    },
    Command {
        name: "info",
        also: "",
        words: "[MEMBER]",
        about: "Show the status of the node or of another member",
        options: &[opt("stats", "", "Show counters instead")],
        example: "bruit info --stats",
        run: members::info,
    },
    Command {
        name: "rtt",
        also: "",
        words: "MEMBER [MEMBER]",
        about: "Measure the round-trip time to a member, or between two members",
        options: &[opt("timeout", "TIME", "Fail after this time, such as 500ms or 1m (default: 2s)")],
        example: "bruit rtt b",
        run: members::rtt,
    },
    Command {
        name: "send",
        also: "",
        words: "MEMBER TOPIC [PAYLOAD]",
        about: "Send a message to a member and wait for the delivery receipt",
        options: &[opt("no-receipt", "", "Do not wait for the receipt"), TIMEOUT],
        example: "bruit send b chat hello",
        run: messages::send,
    },
    Command {
        name: "request",
        also: "",
        words: "MEMBER TOPIC [PAYLOAD]",
        about: "Send a request to a member and print the reply",
        options: &[TIMEOUT],
        example: "bruit request b load",
        run: messages::request,
    },
    Command {
        name: "broadcast",
        also: "",
        words: "TOPIC [PAYLOAD]",
        about: "Broadcast a message to all members",
        options: &[TIMEOUT],
        example: "bruit broadcast chat 'hello, all'",
        run: messages::broadcast,
    },
    Command {
        name: "event",
        also: "",
        words: "NAME [PAYLOAD]",
        about: "Broadcast a Serf-style user event",
        options: &[opt("coalesce", "", "Ignored, for Serf compatibility: events are never coalesced"), TIMEOUT],
        example: "bruit event deploy v1",
        run: messages::event,
    },
    Command {
        name: "query",
        also: "",
        words: "TOPIC [PAYLOAD]",
        about: "Query all members and print their responses",
        options: &[
            opt("node", "NAME", "Query only this member (repeatable)"),
            opt("tag", "KEY=REGEX", "Filter by tag (repeatable)"),
            opt("no-ack", "", "Do not request or print acknowledgements"),
            opt("relay-factor", "N", "Also relay each response through N other members"),
            opt("timeout", "TIME", "Collect responses for at most this time, such as 500ms or 10s"),
        ],
        example: "bruit query load",
        run: messages::query,
    },
    Command {
        name: "tags",
        also: "",
        words: "",
        about: "Set or delete the node's tags",
        options: &[
            opt("set", "KEY=VALUE", "Set a tag (repeatable)"),
            opt("delete", "KEY", "Delete a tag (repeatable)"),
        ],
        example: "bruit tags --set role=db",
        run: messages::tags,
    },
    Command {
        name: "data",
        also: "",
        words: "list|read [NAME] [KEY]",
        about: "List or read shared data of any kind",
        options: &[
            opt("kind", "KIND", "Only map, set, counter, rate, text, log, cache or agreed"),
            opt("window", "TIME", "Only the rate with this window"),
            opt("node", "NAME", "Ask only this member"),
            COUNT,
        ],
        example: "bruit data list",
        run: crate::data::data,
    },
    Command {
        name: "kv",
        also: "",
        words: "get|put|delete|list|watch MAP [KEY] [VALUE]",
        about: "Read, write or watch a replicated map",
        options: &[opt("life", "TIME", "With put: expire the value after this time (TTL)"), COUNT],
        example: "bruit kv put prices apple 3",
        run: shared::kv,
    },
    Command {
        name: "log",
        also: "",
        words: "append|list|follow|get|stats|readers|purge LOG [DATA|ID]",
        about: "Append to, read, describe or purge an event log",
        options: &[
            opt("topic", "TOPIC", "With append: the event's topic. With list or follow: a topic prefix"),
            opt("new", "", "With follow: skip existing events"),
            opt("since", "TIME", "Only events from this time on: an age such as 10m, or a date in UTC"),
            opt("until", "TIME", "Only events before this time"),
            opt("member", "NAME", "Only events that this member wrote"),
            opt("writer", "ID", "Only events with this writer ID"),
            opt("after", "NUMBER", "Only events with a higher sequence number"),
            opt("last", "COUNT", "Start this many events before the end"),
            opt("idempotency-key", "KEY", "With append: add nothing if a recent event has this key"),
            COUNT,
        ],
        example: "bruit log append orders '7 apples'",
        run: crate::log::log,
    },
    Command {
        name: "lock",
        also: "",
        words: "LOCK -- COMMAND",
        about: "Run a command while holding a distributed lock",
        options: &[
            opt("timeout", "TIME", "Wait at most this time for the lock, such as 10s (default: no limit)"),
            opt("grace", "TIME", "Time between SIGTERM and SIGKILL for the command's process group (default: 5s)"),
        ],
        example: "bruit lock nightly -- echo 'running the backup'",
        run: lock::lock,
    },
    Command {
        name: "leader",
        also: "",
        words: "ELECTION [KEY]",
        about: "Print the leader of an election or the holder of a lock",
        options: &[],
        example: "bruit leader scheduler",
        run: shared::leader,
    },
    Command {
        name: "locks",
        also: "elections",
        words: "[NAME]",
        about: "List locks, semaphores and elections with their holders and waiters",
        options: &[TIMEOUT],
        example: "bruit locks",
        run: claims::locks,
    },
    Command {
        name: "agreed",
        also: "",
        words: "get|put|delete|list|watch NAMESPACE [KEY] [VALUE]",
        about: "Read, write or watch agreed keys, the linearizable key-value store",
        options: &[
            opt("if-version", "N", "With put or delete: fail unless the key has this version; 0 means absent"),
            opt("ttl", "TIME", "With put: delete the key after this time"),
            opt("after", "KEY", "With list: start after this key"),
            opt("since", "REVISION", "With watch: start after this revision (default: now)"),
            COUNT,
            QUORUM_TIMEOUT,
        ],
        example: "bruit agreed put config limit 100",
        run: agreed::agreed,
    },
    Command {
        name: "voters",
        also: "",
        words: "list|set|reset [MEMBER...]",
        about: "List or change the Raft voters",
        options: &[opt(
            "timeout",
            "TIME",
            "Wait at most this time for the voters (default: 5s for list, otherwise 1m)",
        )],
        example: "bruit voters list",
        run: voters::voters,
    },
    Command {
        name: "stores",
        also: "",
        words: "list|set|add|remove|reset|retain|delete [ARG...]",
        about: "List or change the stores and their data",
        options: &[opt("timeout", "TIME", "Give up after this time without progress (default: 1m)")],
        example: "bruit stores retain jobs keep_time=7d",
        run: crate::stores::stores,
    },
    Command {
        name: "snapshot",
        also: "",
        words: "save|verify|restore FILE",
        about: "Back up the agreed keys, or restore them into a stopped voter",
        options: &[
            opt("node", "NAME", "With restore: the voter's name (default: from --config)"),
            opt("data-dir", "DIRECTORY", "With restore: the voter's data_dir (default: from --config)"),
            QUORUM_TIMEOUT,
        ],
        example: "bruit snapshot save shop.snapshot",
        run: snapshot::snapshot,
    },
    Command {
        name: "store",
        also: "",
        words: "inspect|verify|backup|restore DIR [DEST]",
        about: "Inspect, verify, back up or restore a node's data_dir",
        options: &[opt(
            "with-raft",
            "",
            "With restore: also restore the Raft store, which is unsafe while another voter has one",
        )],
        example: "bruit store backup data shop.backup",
        run: store::store,
    },
    Command {
        name: "keygen",
        also: "",
        words: "",
        about: "Print a new cluster key",
        options: &[],
        example: "bruit keygen",
        run: keys::keygen,
    },
    Command {
        name: "keys",
        also: "",
        words: "list|install|use|remove|id [KEY|ID]",
        about: "List or rotate the cluster's encryption keys",
        options: &[
            opt("list", "", "List the key IDs of all members"),
            opt("install", "KEY", "Add a key on all members; - reads it from standard input"),
            opt("use", "KEY", "Make all members encrypt with an installed key"),
            opt("remove", "KEY", "Remove a key from all members"),
            opt("require-all", "", "With use or remove: change nothing if a member is down or cannot save its keys"),
            opt("force", "", "With remove: do not ask for confirmation on a terminal"),
        ],
        example: "bruit keys list",
        run: keys::keys,
    },
    Command {
        name: "identity",
        also: "",
        words: "new|show|certify|install|revoke|baseline [FILE|KEY] [CERTIFICATE]",
        about: "Create, show, certify or revoke an identity, or list unsigned data",
        options: &[
            opt("authority", "FILE", "With certify or revoke: the authority's identity file"),
            opt(
                "name",
                "NAME",
                "With certify: the holder's name. With revoke: a listed member, instead of its key. With baseline: ask only this member; repeatable",
            ),
            opt("role", "ROLE", "With certify: admin, voter, member or read-only (default: member)"),
            opt(
                "lifetime",
                "TIME",
                "With certify: how long the certificate is valid, such as 720h (default: no limit)",
            ),
        ],
        example: "bruit identity new authority.identity",
        run: crate::identity::identity,
    },
    Command {
        name: "join",
        also: "",
        words: "ADDRESS...",
        about: "Make the node join a cluster",
        options: &[TIMEOUT, opt("replay", "", "Ignored, for Serf compatibility")],
        example: "bruit join 127.0.0.2",
        run: members::join,
    },
    Command {
        name: "leave",
        also: "",
        words: "",
        about: "Make the node leave its cluster; an agent then exits",
        options: &[TIMEOUT],
        example: "bruit leave",
        run: members::leave,
    },
    Command {
        name: "forget",
        also: "force-leave",
        words: "MEMBER",
        about: "Remove a dead member from every member list",
        options: &[opt("prune", "", "Ignored, for Serf compatibility")],
        example: "bruit forget c",
        run: members::forget,
    },
    Command {
        name: "why",
        also: "",
        words: "MEMBER",
        about: "Explain why a member was suspected or declared dead",
        options: &[],
        example: "bruit why c",
        run: why::why,
    },
    Command {
        name: "health",
        also: "",
        words: "[MEMBER]",
        about: "Print one node's problems, and exit with 1 unless it is ready",
        options: &[
            opt("strict", "", "Exit with 1 if there is any problem"),
            opt("live", "", "Check liveness instead of readiness"),
            opt("wait", "TIME", "Retry for this long until the check passes"),
        ],
        example: "bruit health",
        run: crate::health::health,
    },
    Command {
        name: "doctor",
        also: "",
        words: "",
        about: "Check the health, connectivity, clocks, keys and versions of all live members",
        options: &[],
        example: "bruit doctor",
        run: doctor::doctor,
    },
    Command {
        name: "top",
        also: "",
        words: "",
        about: "Show a live table of the members",
        options: &[
            opt("interval", "TIME", "Refresh interval (default: 1s)"),
            opt("leader", "ELECTION", "Also show the leader of this election"),
            opt("count", "N", "Exit after N refreshes"),
        ],
        example: "bruit top --count 1",
        run: top::top,
    },
    Command {
        name: "report",
        also: "",
        words: "",
        about: "Collect diagnostics for a bug report, without secrets",
        options: &[opt(
            "output",
            "FILE",
            "Write to FILE, or to standard output for - (default: bruit-report-NODE-TIME.json)",
        )],
        example: "bruit report --output -",
        run: report::report,
    },
    Command {
        name: "agent",
        also: "",
        words: "",
        about: "Run a standalone node, with optional event handlers",
        options: &[
            opt("node", "NAME", "Node name, unique in the cluster"),
            opt("bind", "HOST:PORT", "Address to listen on"),
            opt("advertise", "HOST:PORT", "Address that other members connect to, if it differs from --bind"),
            opt("join", "HOST:PORT", "Seed to join through (repeatable)"),
            opt("tag", "KEY=VALUE", "Set a tag (repeatable)"),
            opt("event-handler", "[TYPE=]COMMAND", "Run a shell command on events (repeatable)"),
            opt("map", "NAME", "Replicate this map (repeatable)"),
            opt("log", "NAME", "Replicate this event log (repeatable)"),
            opt("cache", "NAME", "Hold a share of this cache (repeatable)"),
            opt("profile", "lan|wan|local", "Select the defaults for this kind of network"),
            opt("set", "OPTION=VALUE", "Set anything that a configuration file can (repeatable)"),
            opt("log-level", "LEVEL", "Log level: err, warn, info, debug or trace (default: info)"),
            opt("log-format", "text|json", "Log format (default: text)"),
            opt("keyring-file", "FILE", "Save changed keys here (default: keyring in data_dir)"),
            opt("tags-file", "FILE", "Load the tags from this JSON file, and save their changes"),
            opt("config-file", "FILE", "Serf: read this JSON configuration (repeatable)"),
            opt("config-dir", "DIRECTORY", "Serf: read its *.json files (repeatable)"),
            opt("encrypt", "KEY", "Serf: the cluster key. Other users can see it, so prefer --key-file"),
            opt("role", "ROLE", "Serf: short for --tag role=ROLE"),
            opt("retry-join", "HOST:PORT", "Serf: a seed (repeatable)"),
            opt("retry-interval", "TIME", "Serf: the longest pause between attempts to join"),
            opt("discover", "NAME", "Serf: find members by mDNS"),
            opt("snapshot", "FILE", "Serf: remember the members, in FILE.bruit"),
            opt("rejoin", "", "Serf: always on"),
            opt("retry-max", "N", "Serf: ignored"),
            opt("protocol", "N", "Serf: ignored"),
            opt("broadcast-timeout", "TIME", "Serf: ignored"),
            opt("disable-compression", "", "Serf: ignored"),
            opt("syslog", "", "Serf: ignored"),
        ],
        example: "bruit agent --bind 127.0.0.1:0 --event-handler member-failed=./alarm.sh",
        run: agent::agent,
    },
    Command {
        name: "config",
        also: "",
        words: "check [FILE]",
        about: "Check an agent's configuration file without starting it",
        options: &[],
        example: "bruit config check agent.conf",
        run: agent::check::config,
    },
    Command {
        name: "serf",
        also: "",
        words: "COMMAND",
        about: "Run a command with Serf's defaults, option syntax and output",
        options: &[],
        example: "bruit serf members",
        run: |args| crate::serf::run(&args.words),
    },
    Command {
        name: "sim",
        also: "",
        words: "FILE|OPTION=VALUE",
        about: "Simulate a cluster and print the results",
        options: &[],
        example: "bruit sim nodes=20 kill=1 trials=2",
        run: sim::sim,
    },
    Command {
        name: "completion",
        also: "",
        words: "bash|zsh|fish",
        about: "Print the completion script for a shell",
        options: &[],
        example: "bruit completion bash",
        run: completion::completion,
    },
    Command {
        name: "manual",
        also: "",
        words: "",
        about: "Print the man page",
        options: &[],
        example: "bruit manual",
        run: manual::manual,
    },
];

pub fn command(name: &str) -> Option<&'static Command> {
    COMMANDS.iter().find(|command| command.name == name || !name.is_empty() && command.also == name)
}

pub fn run(words: &[String]) -> Result<u8> {
    run_with(words, Args::parse)
}

pub fn run_with(words: &[String], parse: fn(&Command, &[String]) -> Result<Args>) -> Result<u8> {
    let (before, words) = words.split_at(place_of_command(words));
    let (name, rest) = match words.split_first() {
        Some((name, rest)) => (&**name, rest),
        None if before.is_empty() => return help(None),
        None => return Err(Failure::new(WRONG, "missing command; see bruit --help")),
    };
    match name {
        "help" | "--help" | "-h" | "-help" => return help(rest.first().map(|name| &**name)),
        "serf" if rest.first().is_some_and(|word| !matches!(&**word, "--help" | "-h")) => {
            return crate::serf::run(&[before, rest].concat());
        }
        "version" | "--version" | "-V" | "-v" => {
            line(&format!("bruit {}", env!("CARGO_PKG_VERSION")))?;
            return Ok(WELL);
        }
        _ => {}
    }
    let Some(command) = command(name) else {
        return Err(Failure::new(WRONG, format!("{name}: no such command; see bruit --help")));
    };
    let mut args = parse(command, &[before, rest].concat())?;
    args.add_defaults(std::env::var("BRUIT_CONFIG").ok().filter(|file| !file.is_empty()).map(|file| ("config", file)));
    if args.has("help") {
        return help(Some(name));
    }
    // Validate --format first, so that a usage error has no side effects.
    args.is_json().and_then(|_| (command.run)(&args)).map_err(|mut e| {
        if e.exit == WRONG && e.code.is_none() {
            e.text = format!("{}: {}; see bruit {} --help", command.name, e.text, command.name);
        }
        e
    })
}

fn help(name: Option<&str>) -> Result<u8> {
    let Some(name) = name else {
        let row = |command: &Command| vec![format!("  {}", command.name), command.about.into()];
        line("Inspect and control a bruit cluster through any running node.\n")?;
        line("Usage: bruit COMMAND [OPTIONS]\n\nCommands:")?;
        line(&columns(&COMMANDS.iter().map(row).collect::<Vec<_>>()))?;
        line("\nGlobal options:")?;
        line(&options(COMMON))?;
        line("\nExit codes: 0 success, 1 failure, 2 usage error, 3 node unreachable.")?;
        line("Run `bruit COMMAND --help` for a command's options.")?;
        return Ok(WELL);
    };
    let Some(command) = command(name) else {
        return Err(Failure::new(WRONG, format!("{name}: no such command; see bruit --help")));
    };
    line(&format!("{}.\n", command.about))?;
    line(format!("Usage: bruit {} [OPTIONS] {}", command.name, command.words).trim_end())?;
    line(&format!("\nExample: {}", command.example))?;
    if !command.options.is_empty() {
        line("\nOptions:")?;
        line(&options(command.options))?;
    }
    line("\nGlobal options:")?;
    line(&options(COMMON))?;
    Ok(WELL)
}

fn options(options: &[Opt]) -> String {
    let row = |opt: &Opt| vec![format!("  --{} {}", opt.name, opt.value).trim_end().into(), opt.about.into()];
    columns(&options.iter().map(row).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_name_is_used_twice() {
        for command in COMMANDS {
            let all = COMMANDS.iter().flat_map(|other| [other.name, other.also]).filter(|name| *name == command.name);
            assert_eq!(all.count(), 1, "{}", command.name);
            for opt in command.options {
                let all = command
                    .options
                    .iter()
                    .chain(COMMON)
                    .filter(|other| other.name == opt.name || other.also == opt.name);
                assert_eq!(all.count(), 1, "{} --{}", command.name, opt.name);
            }
        }
    }

    #[test]
    fn every_example_parses() {
        for command in COMMANDS {
            let words: Vec<String> = command.example.split(' ').skip(2).map(str::to_owned).collect();
            assert!(command.example.starts_with(&format!("bruit {}", command.name)));
            assert!(Args::parse(command, &words).is_ok(), "{}", command.example);
        }
    }
}
