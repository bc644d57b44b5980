//! All commands in one table. Help, completion, the manual and the tests of docs/reference/cli.md are made from it.

use crate::args::{Args, COMMON, Command, Opt, opt, place_of_command};
use crate::output::{columns, line};
use crate::{Failure, Result, WELL, WRONG};
use crate::{agent, completion, doctor, keys, lock, manual, members, messages, report, shared, sim, top, why};

const TIMEOUT: Opt = opt("timeout", "TIME", "how long to wait, such as 500ms or 10s");
const COUNT: Opt = opt("count", "N", "end after so many lines");

pub const COMMANDS: &[Command] = &[
    Command {
        name: "members",
        also: "",
        words: "",
        about: "lists the members of the cluster",
        options: &[
            opt("expect-alive", "N", "fail if fewer members are alive"),
            opt("wait", "TIME", "wait for the program, and for as many members"),
            opt("status", "REGEX", "only members that are alive, suspect, failed or left"),
            opt("name", "REGEX", "only members with such a name"),
            opt("tag", "KEY=REGEX", "only members with such a tag; may be repeated"),
            opt("role", "REGEX", "the same as --tag role=REGEX"),
            opt("detailed", "", "with protocol, round trip, age and suspicion"),
        ],
        example: "bruit members --status alive --tag role=db",
        run: members::members,
    },
    Command {
        name: "monitor",
        also: "",
        words: "",
        about: "shows events as they happen",
        options: &[
            opt("event", "KIND", "only such events: JOIN, DEAD, …; may be repeated"),
            opt("topic", "TOPIC", "messages under this topic; may be repeated"),
            COUNT,
        ],
        example: "bruit monitor --event JOIN --event DEAD",
        run: members::monitor,
    },
    Command {
        name: "info",
        also: "",
        words: "[MEMBER]",
        about: "says who the program is, or another member",
        options: &[opt("stats", "", "its counters instead")],
        example: "bruit info --stats",
        run: members::info,
    },
    Command {
        name: "rtt",
        also: "",
        words: "MEMBER [MEMBER]",
        about: "measures the round trip to a member, or between two",
        options: &[TIMEOUT],
        example: "bruit rtt b",
        run: members::rtt,
    },
    Command {
        name: "send",
        also: "",
        words: "MEMBER TOPIC [PAYLOAD]",
        about: "sends a message to a member, and waits until its application has it",
        options: &[opt("no-receipt", "", "do not wait for that"), TIMEOUT],
        example: "bruit send b chat hello",
        run: messages::send,
    },
    Command {
        name: "request",
        also: "",
        words: "MEMBER TOPIC [PAYLOAD]",
        about: "sends a request to a member, and prints the reply",
        options: &[TIMEOUT],
        example: "bruit request b load",
        run: messages::request,
    },
    Command {
        name: "broadcast",
        also: "",
        words: "TOPIC [PAYLOAD]",
        about: "sends a message to all members",
        options: &[TIMEOUT],
        example: "bruit broadcast chat 'hello, all'",
        run: messages::broadcast,
    },
    Command {
        name: "event",
        also: "",
        words: "NAME [PAYLOAD]",
        about: "the same, as Serf's scripts call it",
        options: &[opt("coalesce", "", "accepted, and without effect: each event is delivered"), TIMEOUT],
        example: "bruit event deploy v1",
        run: messages::event,
    },
    Command {
        name: "query",
        also: "",
        words: "TOPIC [PAYLOAD]",
        about: "asks all members, and prints their answers",
        options: &[
            opt("node", "NAME", "only this member; may be repeated"),
            opt("tag", "KEY=REGEX", "only members with such a tag; may be repeated"),
            opt("no-ack", "", "no line for each member that has the query"),
            opt("relay-factor", "N", "how many others pass on a copy of each answer"),
            TIMEOUT,
        ],
        example: "bruit query load",
        run: messages::query,
    },
    Command {
        name: "tags",
        also: "",
        words: "",
        about: "changes the tags of the program's node",
        options: &[
            opt("set", "KEY=VALUE", "sets a tag; may be repeated"),
            opt("delete", "KEY", "removes a tag; may be repeated"),
        ],
        example: "bruit tags --set role=db",
        run: messages::tags,
    },
    Command {
        name: "kv",
        also: "",
        words: "get|put|delete|list|watch MAP [KEY] [VALUE]",
        about: "reads, changes or watches a map that members share",
        options: &[opt("life", "TIME", "the value expires after this time"), COUNT],
        example: "bruit kv put prices apple 3",
        run: shared::kv,
    },
    Command {
        name: "log",
        also: "",
        words: "append|list|follow LOG [DATA]",
        about: "adds to an event log, or reads it",
        options: &[
            opt("topic", "TOPIC", "the topic of the event, or how topics begin that are read"),
            opt("new", "", "follow only events that are written from now on"),
            COUNT,
        ],
        example: "bruit log append orders '7 apples'",
        run: shared::log,
    },
    Command {
        name: "lock",
        also: "",
        words: "LOCK -- COMMAND",
        about: "runs a command while no other member has the lock",
        options: &[
            opt("timeout", "TIME", "how long to wait for the lock, such as 500ms or 10s; by default for ever"),
            opt("grace", "TIME", "time between SIGTERM and SIGKILL for the command's process group; by default 5s"),
        ],
        example: "bruit lock nightly -- echo 'nobody else does this now'",
        run: lock::lock,
    },
    Command {
        name: "leader",
        also: "",
        words: "ELECTION",
        about: "says who leads, or who holds a lock",
        options: &[],
        example: "bruit leader scheduler",
        run: shared::leader,
    },
    Command {
        name: "keys",
        also: "",
        words: "list|install|use|remove [KEY]",
        about: "shows the cluster's keys by their numbers, or changes them at all members",
        options: &[
            opt("list", "", "the same as `list`"),
            opt("install", "KEY", "the same as `install KEY`"),
            opt("use", "KEY", "the same as `use KEY`"),
            opt("remove", "KEY", "the same as `remove KEY`"),
        ],
        example: "bruit keys list",
        run: keys::keys,
    },
    Command {
        name: "forget",
        also: "force-leave",
        words: "MEMBER",
        about: "takes a dead member off the lists of all members",
        options: &[opt("prune", "", "accepted, and without effect")],
        example: "bruit forget c",
        run: members::forget,
    },
    Command {
        name: "why",
        also: "",
        words: "MEMBER",
        about: "says who suspected a member, when, and on what evidence",
        options: &[],
        example: "bruit why c",
        run: why::why,
    },
    Command {
        name: "doctor",
        also: "",
        words: "",
        about: "looks for what is wrong between here and every member",
        options: &[],
        example: "bruit doctor",
        run: doctor::doctor,
    },
    Command {
        name: "top",
        also: "",
        words: "",
        about: "shows the members as a table that renews itself",
        options: &[
            opt("interval", "TIME", "how often it looks"),
            opt("leader", "ELECTION", "also who leads there"),
            opt("count", "N", "end after so many looks"),
        ],
        example: "bruit top --count 1",
        run: top::top,
    },
    Command {
        name: "report",
        also: "",
        words: "",
        about: "writes what a bug report needs to a file, without secrets",
        options: &[opt("output", "FILE", "the file; - is standard output")],
        example: "bruit report --output -",
        run: report::report,
    },
    Command {
        name: "agent",
        also: "",
        words: "",
        about: "is a member itself, for hosts without a program that embeds bruit",
        options: &[
            opt("node", "NAME", "the name of the member"),
            opt("bind", "HOST:PORT", "where it listens"),
            opt("advertise", "HOST:PORT", "where others reach it, if that differs"),
            opt("join", "HOST:PORT", "a member to join through; may be repeated"),
            opt("tag", "KEY=VALUE", "a tag of the member; may be repeated"),
            opt("event-handler", "[TYPE=]COMMAND", "a command to run on events; may be repeated"),
            opt("map", "NAME", "a map to keep open; may be repeated"),
            opt("log", "NAME", "an event log to keep open; may be repeated"),
            opt("profile", "lan|wan|local", "the defaults of all options"),
            opt("set", "OPTION=VALUE", "any option of the library; may be repeated"),
            opt("log-level", "LEVEL", "err, warn, info, debug or trace"),
        ],
        example: "bruit agent --bind 127.0.0.1:0 --event-handler member-failed=./alarm.sh",
        run: agent::agent,
    },
    Command {
        name: "sim",
        also: "",
        words: "FILE|OPTION=VALUE",
        about: "simulates a cluster, and reports how it did",
        options: &[],
        example: "bruit sim nodes=20 kill=1 trials=2",
        run: sim::sim,
    },
    Command {
        name: "completion",
        also: "",
        words: "bash|zsh|fish",
        about: "prints the completion of a shell",
        options: &[],
        example: "bruit completion bash",
        run: completion::completion,
    },
    Command {
        name: "manual",
        also: "",
        words: "",
        about: "prints the page for man(1)",
        options: &[],
        example: "bruit manual",
        run: manual::manual,
    },
];

pub fn command(name: &str) -> Option<&'static Command> {
    COMMANDS.iter().find(|command| command.name == name || !name.is_empty() && command.also == name)
}

pub fn run(words: &[String]) -> Result<u8> {
    let (before, words) = words.split_at(place_of_command(words));
    let (name, rest) = match words.split_first() {
        Some((name, rest)) => (&**name, rest),
        None if before.is_empty() => return help(None),
        None => return Err(Failure::new(WRONG, "expected a command; `bruit help` lists all")),
    };
    match name {
        "help" | "--help" | "-h" | "-help" => return help(rest.first().map(|name| &**name)),
        "version" | "--version" | "-V" | "-v" => {
            line(&format!("bruit {}", env!("CARGO_PKG_VERSION")))?;
            return Ok(WELL);
        }
        _ => {}
    }
    let Some(command) = command(name) else {
        return Err(Failure::new(WRONG, format!("{name}: no such command; `bruit help` lists all")));
    };
    let args = Args::parse(command, &[before, rest].concat())?;
    if args.has("help") {
        return help(Some(name));
    }
    // Wrong arguments are reported before the command does anything.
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
        line("bruit asks a running program that embeds bruit, through its own port.\n\nCommands:")?;
        line(&columns(&COMMANDS.iter().map(row).collect::<Vec<_>>()))?;
        line("\nOptions of all commands:")?;
        line(&options(COMMON))?;
        line("\nbruit COMMAND --help says more. Exit codes: 0 well, 1 no, 2 wrong words, 3 no program there.")?;
        return Ok(WELL);
    };
    let Some(command) = command(name) else {
        return Err(Failure::new(WRONG, format!("{name}: no such command; `bruit help` lists all")));
    };
    line(&format!("bruit {} {}", command.name, command.words))?;
    line(&format!("  {}\n\nExample: {}", command.about, command.example))?;
    if !command.options.is_empty() {
        line("\nOptions:")?;
        line(&options(command.options))?;
    }
    line("\nOptions of all commands:")?;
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
    fn each_example_is_a_line_that_can_be_read() {
        for command in COMMANDS {
            let words: Vec<String> = command.example.split(' ').skip(2).map(str::to_owned).collect();
            assert!(command.example.starts_with(&format!("bruit {}", command.name)));
            assert!(Args::parse(command, &words).is_ok(), "{}", command.example);
        }
    }
}
