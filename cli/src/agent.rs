//! `agent`: a member for hosts without a program that embeds bruit. It runs commands on events, as Serf's agent does.
//!
//! Events wait in a queue, and the commands run one after another. `notify` tells systemd how the agent is.

mod notify;
mod script;

use std::path::Path;
use std::time::Duration;

use bruit_core::runtime::{CollectionKind, Heard, LogSink, Node, Wait};
use bruit_core::{Config, EventKind};

use self::script::Script;
use crate::args::Args;
use crate::terminal::{self, EndSignal};
use crate::{Failure, Result, WELL, WRONG, settings};

/// How many events may wait for the commands.
const EVENTS_MAX: usize = 8192;

/// How long leaving may take. systemd kills a service after 90 s.
const LEAVING: Duration = Duration::from_secs(10);

/// The levels of syslog, by the names that Serf has for them.
const LEVELS: [(&str, i32); 6] = [("err", 3), ("error", 3), ("warn", 4), ("info", 6), ("debug", 7), ("trace", 8)];

pub fn agent(args: &Args) -> Result<u8> {
    args.expect([])?;
    // Before the first thread begins, so that only `wait_for_end` gets them.
    terminal::take_end_signals();
    terminal::survive_closed_pipes();
    let config = configuration(args).map_err(|e| Failure { exit: WRONG, ..e })?;
    let scripts = args.all("event-handler").map(Script::parse).collect::<Result<Vec<Vec<Script>>>>()?.concat();
    let level = match args.get("log-level") {
        None => 6,
        Some(name) => match LEVELS.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)) {
            Some((_, level)) => *level,
            None => {
                return Err(Failure::new(
                    WRONG,
                    format!("--log-level {name}: expected err, warn, info, debug or trace"),
                ));
            }
        },
    };
    let log = LogSink::new(level, |level, _, text| {
        let name = LEVELS.iter().rev().find(|(_, known)| *known <= level).map_or("err", |(name, _)| name);
        eprintln!("[{name}] {text}");
    });
    let node = Node::new_with(&config, None, Default::default(), Some(log))?;
    let queue = node.mixed_queue(script::mask(&scripts), EVENTS_MAX)?;
    script::topics(&scripts).iter().try_for_each(|topic| queue.listen(topic))?;
    node.start()?;
    // They stay open for tools and for other members, as long as the agent runs.
    let maps = args.all("map").map(|name| node.collection(CollectionKind::Map, name));
    let _maps = maps.collect::<std::result::Result<Vec<_>, _>>()?;
    let _logs = args.all("log").map(|name| node.log(name)).collect::<std::result::Result<Vec<_>, _>>()?;
    if !config.seeds.is_empty() {
        // The node goes on calling its seeds, so a seed that starts later is no error.
        let _ = node.settled(Wait::For(config.join_timeout));
    }
    notify::say(&format!("READY=1\nSTATUS={} at {}", node.name(), node.address()?));
    notify::keep_saying(&node);

    let (weak, handler) = (node.downgrade(), std::thread::Builder::new().name("handlers".into()));
    handler.spawn(move || {
        if let Some(node) = weak.upgrade() {
            scripts.iter().for_each(|script| script.run_at_start(&node));
        }
        while !queue.is_closed() {
            queue.wait(Wait::Forever);
            while let Some(heard) = queue.try_next() {
                let Some(node) = weak.upgrade() else { return };
                if let Heard::Event(event) = &heard
                    && event.kind == EventKind::Fatal
                {
                    std::process::exit(1);
                }
                scripts.iter().for_each(|script| script.run(&node, &heard));
            }
        }
    })?;
    while let EndSignal::Reload = terminal::wait_for_end() {
        reload(args, &node);
    }
    notify::say("STOPPING=1");
    // Others see the member as failed if this fails, and there is nothing more to do about it.
    if let Err(e) = node.leave(Wait::For(LEAVING)) {
        eprintln!("[warn] {e}");
    }
    node.stop(Wait::For(LEAVING))?;
    Ok(WELL)
}

fn configuration(args: &Args) -> Result<Config> {
    if args.get("address").is_some() {
        return Err(Failure::new(
            WRONG,
            "--address is for commands that ask a program; an agent takes --bind and --join",
        ));
    }
    let mut config = Config::new();
    if let Some(file) = args.get("config") {
        config.load_file(file)?;
    }
    // The other commands read it too, and would not reach an agent without the label.
    if let Some(label) = std::env::var("BRUIT_CLUSTER").ok().filter(|label| !label.is_empty()) {
        config.set("cluster", &label)?;
    }
    for setting in args.all("set") {
        let Some((key, value)) = setting.split_once('=') else {
            return Err(Failure::new(WRONG, format!("--set {setting}: expected option=value")));
        };
        config.set(key, value)?;
    }
    for (option, key) in
        [("node", "name"), ("bind", "bind"), ("advertise", "advertise"), ("cluster", "cluster"), ("profile", "profile")]
    {
        args.get(option).map(|value| config.set(key, value)).transpose()?;
    }
    let key_file = args.get("key-file").map(str::to_owned).or_else(|| std::env::var("BRUIT_KEY_FILE").ok());
    if let Some(file) = key_file.filter(|file| !file.is_empty()) {
        settings::read_keys(&file, &mut config)?;
    }
    args.all("join").try_for_each(|seed| config.add_seed(seed))?;
    for tag in args.all("tag") {
        let Some((key, value)) = tag.split_once('=') else {
            return Err(Failure::new(WRONG, format!("--tag {tag}: expected key=value")));
        };
        config.set_meta(key, Some(value.as_bytes()))?;
    }
    Ok(config)
}

/// SIGHUP: the configuration is read again, and what can change while the agent runs changes.
fn reload(args: &Args, node: &Node) {
    notify::say("RELOADING=1");
    let applied = configuration(args).and_then(|mut config| {
        // The name was chosen at the start, if the configuration has none.
        if config.name.is_empty() {
            config.name = node.name().to_string();
        }
        Ok(node.configure(&config)?)
    });
    let file = args.get("config").map_or("the command line".into(), |file| Path::new(file).display().to_string());
    match applied {
        Ok(later) if later.is_empty() => eprintln!("[info] {file}: read again"),
        Ok(later) => eprintln!("[warn] {file}: read again; {} change with the next start", later.join(", ")),
        Err(e) => eprintln!("[err] {file}: {e}"),
    }
    notify::say("READY=1");
}
