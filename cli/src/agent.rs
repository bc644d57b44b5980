//! `agent`: a standalone node that holds shared data and runs commands on events. This file has its start, reload and exit.
//!
//! | file | |
//! |---|---|
//! | `config`, `check` | its configuration file and flags; `bruit config check` |
//! | `handlers` | the queues and threads of the event handlers |
//! | `script`, `process` | one handler's events, environment and input; its process group, time limit and output |
//! | `logging` | a log that never blocks |
//! | `notify` | reports its health to systemd |

pub mod check;
pub mod config;
mod handlers;
pub mod logging;
mod notify;
mod process;
mod script;

use std::any::Any;
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use bruit_core::runtime::tools::{Health, replace_private};
use bruit_core::runtime::{LogSink, Node, NodeState, Wait};
use bruit_core::view::Member;
use bruit_os::terminal;

use self::config::{AgentConfig, Data};
use self::handlers::Handlers;
use self::logging::{ERR, INFO, WARN, log};
use self::notify::Notifier;
use self::script::Trigger;
use crate::args::Args;
use crate::serf::{rpc, tags_file};
use crate::{Failure, NO, Result, WELL, WRONG};

/// The timeout for leaving, and for stopping. By default systemd kills a service after 90 s.
const LEAVING: Duration = Duration::from_secs(10);

/// How often the main thread looks at the node. Not derived.
const TICK: Duration = Duration::from_millis(250);

struct Agent {
    node: Node,
    /// As it was last read, which a reload compares with.
    config: AgentConfig,
    handlers: Handlers,
    /// The handles keep the data open.
    data: Vec<(Data, Box<dyn Any>)>,
    own: Arc<Member>,
}

pub fn agent(args: &Args) -> Result<u8> {
    args.expect([])?;
    // Block the signals before any thread starts, so that only `wait_for_reload` receives them.
    terminal::take_end_signals();
    terminal::survive_closed_pipes();
    let config = AgentConfig::read(args).map_err(|e| Failure { exit: WRONG, ..e })?;
    logging::start(config.log)?;
    let exit = Agent::start(config).and_then(|mut agent| agent.run(args).and(agent.stop()));
    let exit = exit.map_or_else(
        |e| {
            log(ERR, &e.to_string());
            e.exit
        },
        |()| WELL,
    );
    logging::flush();
    Ok(exit)
}

impl Agent {
    fn start(config: AgentConfig) -> Result<Agent> {
        if !config.ignored.is_empty() {
            log(WARN, &format!("these settings of Serf have no effect: {}", config.ignored.join(", ")));
        }
        let rpc = config.rpc_address.as_deref().map(rpc::bind).transpose()?;
        let sink = LogSink::new(config.log.of_node(), |level, _, text| log(level, text));
        let node = Node::new_with(&config.node, None, Default::default(), Some(sink))?;
        node.prefer_disk();
        let handlers = Handlers::new(&node, &config)?;
        node.start()?;
        if let Some(file) = config.name_file().filter(|_| config.node.name.is_empty())
            && let Err(e) = replace_private(&file, &format!("{}\n", node.name()))
        {
            log(WARN, &format!("cannot save the node's name in {}: {e}; set the option name", file.display()));
        }
        rpc.map(|listener| rpc::serve(listener, &node)).transpose()?;
        Ok(Agent { own: own_record(&node)?, node, config, handlers, data: Vec::new() })
    }

    /// Returns when the agent is asked to exit.
    fn run(&mut self, args: &Args) -> Result<()> {
        self.open_data()?;
        // As in Serf, the agent's own start is the first member-join.
        self.handlers.start(Trigger::Member("member-join", self.own.clone()))?;
        if !self.config.must_join.is_empty() {
            let contacts = Vec::from_iter(self.config.must_join.iter().map(String::as_str));
            let is_own = |contact: &&str| *contact == self.own.address.to_string();
            if !contacts.iter().any(is_own) {
                self.node.join(&contacts, Wait::For(self.config.node.join_timeout))?;
            }
        }
        let ((sender, reloads), mut notifier) = (channel(), Notifier::new());
        let signals = move || while terminal::wait_for_reload() && sender.send(()).is_ok() {};
        std::thread::Builder::new().name("signals".into()).spawn(signals)?;
        loop {
            // The state from before the wait, which gives `bruit leave` time to get its response.
            match (self.node.state(), reloads.recv_timeout(TICK)) {
                (NodeState::Failed, _) => return Err(Failure::new(NO, "the node has failed; restart the agent")),
                (NodeState::Left, _) | (_, Err(RecvTimeoutError::Disconnected)) => return Ok(()),
                (_, Ok(())) => notifier.reloading(|| self.reload(args)),
                (_, Err(RecvTimeoutError::Timeout)) => {}
            }
            self.notice_own_tags();
            Health::watch_script(&self.node, self.handlers.oldest_blocking());
            notifier.update(&self.node, self.config.node.readiness);
        }
    }

    fn stop(&mut self) -> Result<()> {
        terminal::notify_service_manager("STOPPING=1");
        self.notice_own_tags();
        self.handlers.begin_stop(self.config.handler_grace);
        // If leaving fails, other members see this one as failed. All that the agent can do is log it.
        if let Err(e) = self.node.leave(Wait::For(LEAVING)) {
            log(WARN, &e.to_string());
        }
        self.handlers.join();
        Ok(self.node.stop(Wait::For(LEAVING))?)
    }

    /// The node reports no event for these.
    fn notice_own_tags(&mut self) {
        let is_wanted = self.config.is_serf || self.config.tags_file.is_some();
        let Some(own) = is_wanted.then(|| own_record(&self.node).ok()).flatten() else { return };
        if own.meta != self.own.meta {
            self.config.tags_file.iter().for_each(|file| tags_file::save(file, &own));
            if self.config.is_serf {
                self.handlers.offer(Trigger::Member("member-update", own.clone()));
            }
            self.own = own;
        }
    }

    /// Opens and closes data to match the configuration.
    fn open_data(&mut self) -> Result<()> {
        self.data.retain(|(open, _)| self.config.data.iter().any(|wanted| wanted.is_same(open)));
        for wanted in &self.config.data {
            if !self.data.iter().any(|(open, _)| open.is_same(wanted)) {
                self.data.push((wanted.clone(), wanted.open(&self.node)?));
            }
        }
        Ok(())
    }

    fn reload(&mut self, args: &Args) {
        let file = args.all_of(&["config", "config-file", "config-dir"]).last().unwrap_or("command line");
        match AgentConfig::read(args).and_then(|new| self.apply(new)) {
            Ok(later) if later.is_empty() => log(INFO, &format!("{file}: configuration reloaded")),
            Ok(later) => {
                log(WARN, &format!("{file}: configuration reloaded; restart the agent to apply {}", later.join(", ")))
            }
            Err(e) => log(ERR, &format!("{file}: reload failed: {e}")),
        }
    }

    /// Applies the differences from the last configuration. Returns those that need a restart.
    fn apply(&mut self, mut new: AgentConfig) -> Result<Vec<String>> {
        if new.has_keys_from_keyring {
            new.node.keys.clone_from(&self.config.node.keys);
        }
        let (mut options, own) = (new.node.clone(), own_record(&self.node)?);
        if options.name == *own.name {
            // It is empty if this run has generated the name.
            options.name = self.node.get("name")?;
        }
        for (key, _) in new.node.meta.iter().filter(|tag| self.config.node.meta.contains(tag)) {
            options.set_meta(key, own.meta.get(key.as_str()).map(|value| &**value))?;
        }
        let mut later = Vec::from_iter(self.node.configure(&options)?.into_iter().map(String::from));
        later.extend((!logging::configure(new.log)).then(|| "log_level".into()));
        later.extend((new.rpc_address != self.config.rpc_address).then(|| "rpc_addr".into()));
        if new.node.keys.is_empty() && !self.config.node.keys.is_empty() {
            log(WARN, "no key is configured any more: anybody who can reach this node can join it and make changes");
        }
        self.config = new;
        self.handlers.configure(&self.config)?;
        self.open_data()?;
        let changed = self.data.iter().filter(|(open, _)| !self.config.data.contains(open));
        later.extend(changed.map(|(open, _)| format!("the options of {:?}", open.name)));
        Ok(later)
    }
}

fn own_record(node: &Node) -> Result<Arc<Member>> {
    let view = node.members()?;
    Ok(view.members[view.local].clone())
}
