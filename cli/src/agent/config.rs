//! The agent's configuration: a node's options, plus handlers, shared data and logging. Flags override the file.

use std::any::Any;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bruit_core::config::line::{self, Habits};
use bruit_core::config::{self, values};
use bruit_core::executor::opening::check_name;
use bruit_core::runtime::tools::SavedKeys;
use bruit_core::runtime::{CollectionKind, Node};
use bruit_core::{Code, Config, Error};

use super::logging::{LEVELS, LogSettings};
use super::script::Script;
use crate::args::Args;
use crate::{Failure, Result, WRONG, serf, settings};

/// The keys that a node does not know.
const OWN_KEYS: [&str; 9] = [
    "handler",
    "handler_timeout",
    "handler_grace",
    "parallel_handlers",
    "map",
    "log",
    "cache",
    "log_level",
    "log_format",
];

/// The flags that set one key each.
const FLAGS: [(&str, &str); 11] = [
    ("node", "name"),
    ("advertise", "advertise"),
    ("cluster", "cluster"),
    ("profile", "profile"),
    ("identity", "identity"),
    ("keyring-file", "keyring_file"),
    ("map", "map"),
    ("log", "log"),
    ("cache", "cache"),
    ("log-level", "log_level"),
    ("log-format", "log_format"),
];

/// The time limit of a `handler`. Not derived.
const HANDLER_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Default)]
pub struct AgentConfig {
    pub node: Config,
    pub(super) scripts: Vec<Script>,
    handler_timeout: Option<Duration>,
    parallel_handlers: Option<bool>,
    pub handler_grace: Option<Duration>,
    pub data: Vec<Data>,
    pub log: LogSettings,
    pub tags_file: Option<String>,
    pub has_keys_from_keyring: bool,
    pub is_serf: bool,
    pub rpc_address: Option<String>,
    /// Serf's `-join`: the agent exits unless one of these answers.
    pub must_join: Vec<String>,
    /// Serf's settings that have no effect.
    pub ignored: Vec<String>,
}

/// A map, log or cache that the agent keeps open: `NAME [OPTION=VALUE…]`.
#[derive(Clone, PartialEq)]
pub struct Data {
    kind: String,
    pub name: String,
    options: Option<Config>,
}

impl AgentConfig {
    pub fn read(args: &Args) -> Result<AgentConfig> {
        if args.get("address").is_some() && !args.is_serf {
            let text = "--address does not apply to the agent; use --bind to listen and --join to name a seed, or `bruit serf agent` for -rpc-addr";
            return Err(Failure::new(WRONG, text));
        }
        let (args, ignored) = serf::config::expand(args)?;
        let mut config = AgentConfig { ignored, is_serf: args.is_serf, ..AgentConfig::default() };
        args.get("config").map(|file| config.load_file(file)).transpose()?;
        // The other commands use this label too, and could not reach an agent that ignored it.
        if let Some(label) = std::env::var("BRUIT_CLUSTER").ok().filter(|label| !label.is_empty()) {
            config.set("cluster", &label)?;
        }
        config.apply_flags(&args)?;
        config.load_keys(&args)?;
        if let Some(file) = config.name_file().filter(|file| config.node.name.is_empty() && file.exists()) {
            config.set("name", config::read(&file)?.trim()).map_err(|e| config::in_file(&file, e))?;
        }
        for script in &mut config.scripts {
            script.timeout = config.handler_timeout.or(script.timeout).filter(|limit| !limit.is_zero());
            script.has_own_queue = config.parallel_handlers.unwrap_or(script.has_own_queue);
            script.replies_with_stderr = args.is_serf;
        }
        Ok(config)
    }

    pub fn load_file(&mut self, file: &str) -> bruit_core::Result<()> {
        // The agent's lines stay empty here, so that the node's errors have the right line numbers.
        let (text, mut of_node) = (config::read(file)?, String::new());
        for (line, number) in line::lines(&text).zip(1..) {
            let (key, value) = line.split_once(['=', ':']).unwrap_or_default();
            let key = line::trim(key).to_ascii_lowercase();
            let applied = match &*key {
                // The shell interprets its quotes, variables and comments.
                "handler" => self.set(&key, unquoted(line::trim(value))),
                // Double quotes may enclose the value, or that of an OPTION=VALUE.
                key if OWN_KEYS.contains(&key) => Habits::default()
                    .setting(&line.replace('"', ""))
                    .and_then(|found| self.set_from_file(key, &found.unwrap_or_default().1)),
                _ => {
                    of_node += line;
                    Ok(())
                }
            };
            applied.map_err(|e| Error::new(e.code, format!("{file}: line {number}: {}", e.text)))?;
            of_node.push('\n');
        }
        self.node.load(&of_node).map_err(|e| config::in_file(file, e))?;
        if !self.node.keys.is_empty() {
            self.node.note_key_file(file);
        }
        Ok(())
    }

    /// Where the agent keeps a generated name.
    pub fn name_file(&self) -> Option<PathBuf> {
        match (&*self.node.data_dir, &*self.node.remember) {
            ("", "") => None,
            ("", remember) => Some(format!("{remember}.name").into()),
            (data_dir, _) => Some(Path::new(data_dir).join("name")),
        }
    }

    fn apply_flags(&mut self, args: &Args) -> Result<()> {
        // As `--key-file` does, these replace the file's keys: the first one encrypts.
        let sets_keys = |setting: &str| {
            setting.split_once('=').is_some_and(|(key, _)| matches!(&*key.trim().to_ascii_lowercase(), "key" | "keys"))
        };
        if args.all("set").any(sets_keys) {
            self.node.keys.clear();
        }
        for setting in args.all("set") {
            let (key, value) =
                setting.split_once('=').ok_or_else(|| Failure::new(WRONG, "--set: expected option=value"))?;
            self.set(key.trim(), value)?;
        }
        FLAGS.iter().try_for_each(|(flag, key)| args.all(flag).try_for_each(|value| self.set(key, value)))?;
        args.get("bind").map(|bind| self.set("bind", &serf::with_port(args, bind))).transpose()?;
        args.all_of(&["join", "retry-join"]).try_for_each(|seed| self.node.add_seed(&serf::with_port(args, seed)))?;
        self.must_join = args.all("join").filter(|_| args.is_serf).map(|seed| serf::with_port(args, seed)).collect();
        for tag in args.all("tag") {
            let (key, value) =
                tag.split_once('=').ok_or_else(|| Failure::new(WRONG, format!("--tag {tag}: expected key=value")))?;
            self.node.set_meta(key, Some(value.as_bytes()))?;
        }
        for text in args.all("event-handler") {
            self.scripts.push(Script::parse(text)?);
        }
        (self.tags_file, self.rpc_address) =
            (args.get("tags-file").map(String::from), args.get("address").map(String::from));
        self.tags_file.iter().try_for_each(|file| serf::tags_file::load(file, &mut self.node))
    }

    fn load_keys(&mut self, args: &Args) -> Result<()> {
        let key_file = args.get("key-file").map(str::to_owned).or_else(|| std::env::var("BRUIT_KEY_FILE").ok());
        if let Some(key) = args.get("encrypt").filter(|key| !key.is_empty()) {
            self.node.keys.clear();
            self.node.add_key_text(key)?;
        } else if let Some(file) = key_file.filter(|file| !file.is_empty()) {
            settings::read_keys(&file, &mut self.node)?;
        }
        let file = &self.node.keyring_file;
        if self.node.keys.is_empty() && !file.is_empty() {
            let saved = SavedKeys::read(file.as_ref())?.filter(|saved| !saved.ring.keys.is_empty());
            // The edition names this file even in a cluster without keys.
            let is_default =
                self.node.edition >= 2 && Path::new(file) == Path::new(&self.node.data_dir).join("keyring");
            if let Some(saved) = saved {
                (self.node.keys, self.has_keys_from_keyring) = (saved.ring.keys.to_vec(), true);
            } else if !is_default {
                let text = format!("keyring_file {file} is missing or empty, and no key is configured");
                return Err(Failure::new(WRONG, text));
            }
        }
        self.node.keyring_file = keyring_file(&self.node);
        Ok(())
    }

    /// A name may contain commas and spaces, but in a file they are more likely meant as a list.
    fn set_from_file(&mut self, key: &str, value: &str) -> bruit_core::Result<()> {
        self.set(key, value)?;
        match self.data.last() {
            Some(data) if data.name.contains([',', ' ', '[']) => Err(Error::new(
                Code::Invalid,
                format!("{key}: expected one name per line, followed by any OPTION=VALUE"),
            )),
            _ => Ok(()),
        }
    }

    pub fn set(&mut self, key: &str, value: &str) -> bruit_core::Result<()> {
        let expected = |what: &str| Error::new(Code::Invalid, format!("{key} = {value:?}: expected {what}"));
        match key {
            "handler" => self.scripts.push(Script {
                timeout: Some(HANDLER_TIMEOUT),
                has_own_queue: true,
                ..Script::parse(value)?
            }),
            "handler_timeout" => self.handler_timeout = Some(values::duration(key, value)?),
            "handler_grace" => self.handler_grace = Some(values::duration(key, value)?),
            "parallel_handlers" => self.parallel_handlers = Some(values::flag(key, value)?),
            "map" | "log" | "cache" => self.data.push(Data::parse(key, value)?),
            "log_level" => {
                let level = LEVELS.iter().find(|(name, _)| name.eq_ignore_ascii_case(value));
                self.log.level = level.ok_or_else(|| expected("err, warn, info, debug or trace"))?.1;
            }
            "log_format" if matches!(value, "text" | "json") => self.log.is_json = value == "json",
            "log_format" => return Err(expected("text or json")),
            _ if is_listed_in_files(key) => self.node.load_value(key, value)?,
            _ => self.node.set(key, value)?,
        }
        Ok(())
    }
}

impl Data {
    fn parse(kind: &str, mut name: &str) -> bruit_core::Result<Data> {
        let mut options = None;
        while let Some((rest, last)) = name.rsplit_once(' ')
            && let Some((key, value)) = last.split_once('=')
        {
            options.get_or_insert_with(Config::new).set(key, value)?;
            let prefixes: &[&str] = match kind {
                "map" => &["collection_"],
                "log" => &["keep_", "one_order"],
                _ => &["cache_bytes", "cache_copies"],
            };
            if !prefixes.iter().any(|prefix| key.to_ascii_lowercase().starts_with(prefix)) {
                return Err(Error::new(
                    Code::Invalid,
                    format!("{key} is not an option of a {kind}; remove it, or give it its own line"),
                ));
            }
            name = rest.trim_end();
        }
        check_name(kind, name).map(|()| Data { kind: kind.into(), name: name.into(), options })
    }

    pub fn is_same(&self, other: &Data) -> bool {
        (&self.kind, &self.name) == (&other.kind, &other.name)
    }

    pub fn open(&self, node: &Node) -> Result<Box<dyn Any>> {
        Ok(match (&*self.kind, self.options.as_ref()) {
            ("map", options) => Box::new(node.begin_collection(CollectionKind::Map, &self.name, options)?),
            ("log", options) => Box::new(node.begin_log(&self.name, Default::default(), options, None)?),
            (_, options) => Box::new(node.cache_with(&self.name, options)?),
        })
    }
}

/// The keys that a file accepts although they are not options.
fn is_listed_in_files(key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    matches!(&*key, "seed" | "seeds" | "key" | "keys") || key.starts_with("meta.")
}

/// The option, with the agent's default.
pub fn keyring_file(config: &Config) -> String {
    match config.keyring_file.is_empty() && !config.data_dir.is_empty() {
        true => Path::new(&config.data_dir).join("keyring").display().to_string(),
        false => config.keyring_file.clone(),
    }
}

/// Removes quotes that enclose the events as well as the command.
fn unquoted(text: &str) -> &str {
    let inside = |quote| {
        text.strip_prefix(quote)?.strip_suffix(quote).filter(|it: &&str| !it.contains(quote) && it.contains('='))
    };
    ['"', '\''].into_iter().find_map(inside).unwrap_or(text)
}
