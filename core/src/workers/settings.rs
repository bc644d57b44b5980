//! Derives the options of a worker and of its machine's voter from the configuration that the application passes.
//!
//! There, `name` is the machine, and a port in `bind` is that of its voter.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::conversion;
use super::directory::{self, failed};
use super::voter::{self, VoterOptions};
use crate::types::Wait;
use bruit_os::interfaces;
use bruit_proto::config::address::port_alone;
use bruit_proto::config::{Config, LATEST_EDITION, host_port};
use bruit_proto::error::{Code, Error, Result};

/// The metadata key that all workers have, and no voter. Its value is the machine.
pub(super) const TAG: &str = "worker";

/// The lease of the profile `local`. The first start grants no lock for this long.
const LOCAL_LEASE: &str = "5s";

/// What Python knows of a worker, beyond its configuration.
#[doc(hidden)]
#[derive(Clone, Default)]
pub struct WorkerOptions {
    /// How long a start waits for the running workers and the seeds.
    pub patience: Duration,
    /// Replaces the address that follows from `bind`.
    pub voter_address: Option<String>,
    /// The application has asked for a cluster without a key.
    pub is_plaintext: bool,
    /// The process runs no server and may be killed, so it keeps no cache entries while others can.
    pub is_command: bool,
    pub succession: Option<Arc<dyn Fn() -> Succession + Send + Sync>>,
}

/// Whether a server is going to replace a worker that leaves.
#[doc(hidden)]
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Succession {
    Unsupervised,
    Possible,
    Likely,
}

pub(super) struct Settings {
    pub directory: PathBuf,
    pub machine: String,
    /// The directory's workers are the whole cluster.
    pub is_alone: bool,
    pub needs_key: bool,
    pub is_standby: bool,
    pub voter: Option<VoterOptions>,
    pub options: WorkerOptions,
    /// Those that the application has not set.
    defaults: Vec<(&'static str, String)>,
    bind: String,
}

impl WorkerOptions {
    pub fn waiting(wait: Wait) -> WorkerOptions {
        let patience = match wait {
            Wait::Now => Duration::ZERO,
            Wait::For(time) => time,
            Wait::Forever => Duration::MAX,
        };
        WorkerOptions { patience, ..WorkerOptions::default() }
    }
}

impl Settings {
    pub fn new(directory: &Path, config: &Config, options: WorkerOptions) -> Result<Settings> {
        let directory = std::path::absolute(directory).map_err(failed("find", directory))?;
        directory::text(&directory)?;
        let is_alone = config.quorum.is_empty() && config.seeds.is_empty();
        let has_stores = config.behaviour().converts_workers || conversion::is_done(&directory);
        check(config, is_alone, has_stores)?;
        if has_stores && !directory.exists() && directory.iter().any(|part| part == "~") {
            return Err(invalid(format!("{}: only a shell expands ~; pass the full path", directory.display())));
        }
        let machine = match config.name.as_str() {
            "" if is_alone => "worker".into(),
            "" => interfaces::full_hostname(),
            name => name.into(),
        };
        let (bind, fixed) = split_bind(config)?;
        let mut defaults = vec![("keep_writer_ids", "true".into())];
        defaults.extend((!config.name.is_empty()).then(|| ("cache_machine", machine.clone())));
        let name = format!("{machine}-voter");
        let voter = match options.voter_address.clone().or(fixed) {
            None if is_alone => {
                let own =
                    [("quorum", voter::NAME), ("quorum_lease", LOCAL_LEASE), ("quorum_heartbeat", voter::HEARTBEAT)];
                defaults.extend(own.map(|(key, value)| (key, value.into())));
                Some(VoterOptions::new(voter::NAME, &bind))
            }
            None => None,
            Some(address) if config.seats().any(|seat| seat.as_str() == name) => {
                defaults.push(("quorum_recovery", "manual".into()));
                Some(VoterOptions::new(&name, &address))
            }
            Some(address) => {
                let remedy =
                    format!("use port 0, or name {name} in quorum to make it the port of this machine's voter");
                return Err(invalid(format!("bind = {address}: workers cannot share a port; {remedy}")));
            }
        };
        let needs_key = is_alone && config.keys.is_empty() && !options.is_plaintext;
        Ok(Settings {
            directory,
            machine,
            is_alone,
            needs_key,
            is_standby: config.cache_standby,
            voter,
            options,
            defaults,
            bind,
        })
    }

    /// Adds what all of the machine's workers have in common.
    pub fn apply(&self, config: &mut Config) -> Result<()> {
        for (key, value) in &self.defaults {
            if !config.is_set(key) {
                config.set(key, value)?;
            }
        }
        if conversion::is_done(&self.directory) {
            if config.is_set("edition") && !config.behaviour().converts_workers {
                let directory = self.directory.display();
                return Err(invalid(format!(
                    "{directory} has been converted to edition 2; omit edition, or set it to 2"
                )));
            }
            config.imply_edition(LATEST_EDITION);
        }
        config.set("bind", &self.bind)?;
        config.set_meta(TAG, Some(self.machine.as_bytes()))
    }

    pub fn member_name(&self, number: u32) -> String {
        format!("{}-{number}", self.machine)
    }

    pub fn succession(&self) -> Succession {
        self.options.succession.as_ref().map_or(Succession::Unsupervised, |ask| ask())
    }
}

fn check(config: &Config, is_alone: bool, has_stores: bool) -> Result<()> {
    if !config.data_dir.is_empty() {
        return Err(invalid("data_dir cannot be shared by several workers; omit it".into()));
    }
    if !is_alone && config.quorum.is_empty() && !has_stores {
        let remedy = "also pass machines or quorum, or edition 2 to use the voters of that cluster";
        return Err(invalid(format!("with seeds alone, each machine would grant its own locks; {remedy}")));
    }
    if is_alone && !config.identity_authority.is_empty() {
        return Err(invalid("identity_authority needs a cluster to join; also pass machines or seeds".into()));
    }
    Ok(())
}

/// Returns the workers' address, and the voter's if `bind` has a port.
fn split_bind(config: &Config) -> Result<(String, Option<String>)> {
    if !config.is_set("bind") {
        return Ok(("127.0.0.1:0".into(), None));
    }
    let (host, port) = port_alone(&config.bind).map_or_else(|| host_port(&config.bind), |port| Ok(("", port)))?;
    let any_port = if host.contains(':') { format!("[{host}]:0") } else { format!("{host}:0") };
    Ok((any_port, (port != 0).then(|| config.bind.clone())))
}

fn invalid(text: String) -> Error {
    Error::new(Code::Invalid, format!("worker: {text}"))
}
