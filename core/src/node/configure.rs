//! Changes the configuration of a node, and checks sizes against it.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::Shared;
use super::turn::{Concluded, Origin};
use crate::net::key_rotation;
use crate::types::{Adopt, NodeState};
use bruit_os::clock;
use bruit_proto::config::{Config, SEED_FUNCTION, WipedConfig};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::key_memory::KeyVec;
use bruit_proto::wire::encryption::Replies;

impl Shared {
    /// Changes one live option.
    pub fn set_option(self: &Arc<Self>, key: &str, value: &str) -> Result<()> {
        self.check()?;
        self.optional.check_option(key)?;
        let mut config = self.config.lock();
        let new = Arc::new(config.set_live(key, value)?);
        self.optional.check(&new)?;
        match self.peek(|live| live.engine.reconfigure(clock::mono(), new.clone())) {
            // Not started yet: the node starts with the new value.
            None if self.state() != NodeState::New => return Err(self.state_error()),
            _ => {}
        }
        let keys = self.keys.lock().clone();
        self.configure_keys(&config, &new, keys);
        self.io.log_changed.store(true, Relaxed);
        *config = new;
        drop(config);
        self.poke_driver();
        Ok(())
    }

    /// Applies a whole configuration, which has only the fingerprints of `keys`. Returns the options that need a
    /// restart.
    pub fn reconfigure(self: &Arc<Self>, mut config: Config, keys: KeyVec<[u8; 32]>) -> Result<Vec<&'static str>> {
        self.optional.check(&config)?;
        let now = clock::now();
        let mut current = self.config.lock();
        if self.adopt != Adopt::default() && config.bind == Config::default().bind {
            config.bind.clone_from(&current.bind);
        }
        let (new, later) = current.reload(&config)?;
        let new = Arc::new(new);
        let mut out = self.runtime.outbox(self.datagram_max);
        let concluded =
            self.conclude(Origin::Application, &mut out, now, |live, out| live.engine.configure(now, new.clone(), out));
        let taken = match &concluded {
            Some(concluded) => concluded.value.clone(),
            // Not started yet: the node starts with the new values.
            None if self.state() == NodeState::New => Ok(()),
            None => Err(self.state_error()),
        };
        let mut warning = None;
        if taken.is_ok() {
            warning = self.configure_keys(&current, &new, keys);
            self.io.log_changed.store(true, Relaxed);
            *current = new;
        }
        // The calls below may resolve seeds, which locks the configuration again.
        drop(current);
        if let Some(Concluded { after, .. }) = concluded {
            self.carry_out(Origin::Application, &mut out, now, after, &[], &mut Replies::default());
        }
        self.runtime.put_back(out);
        self.poke_driver();
        warning.into_iter().for_each(|text| self.warn(text));
        taken.map(|()| later)
    }

    /// A copy of the configuration that has the keys, and only the application's seeds.
    pub fn full_config(&self) -> WipedConfig {
        let (mut config, current) = (WipedConfig::default(), self.config.lock());
        (*config).clone_from(&current);
        (config.keys, config.seeds) = (self.keys.lock().to_vec(), current.own_seeds());
        config
    }

    /// Call it only before the start.
    pub fn replace_config(&self, config: &Config) -> Result<()> {
        config.validate()?;
        let (mut config, mut current) = (config.clone(), self.config.lock());
        *self.keys.lock() = config.take_keys();
        *current = Arc::new(config);
        Ok(())
    }

    /// Adds the application's discovery callback to the seeds, or removes it.
    pub fn set_seed_callback(self: &Arc<Self>, is_set: bool) -> Result<()> {
        let mut config = Config::clone(&self.config.lock());
        config.seeds.retain(|seed| seed != SEED_FUNCTION);
        // A reload keeps the callback of the current configuration, so it is removed from that first.
        *self.config.lock() = Arc::new(config.clone());
        config.seeds.extend(is_set.then(|| SEED_FUNCTION.into()));
        let keys = self.keys.lock().clone();
        self.reconfigure(config, keys).map(drop)
    }

    /// If the keys differ, it may return a warning, to be reported without the configuration's lock.
    fn configure_keys(self: &Arc<Self>, old: &Config, new: &Config, keys: KeyVec<[u8; 32]>) -> Option<String> {
        let mut warning = None;
        self.keys.lock().clone_from(&keys);
        if (&old.keys, old.plaintext) != (&new.keys, new.plaintext)
            && let Some(sockets) = self.peek(|live| live.sockets.clone())
        {
            let replaces = old.keys != new.keys && self.services.keyring.on_configured(new, &keys, &mut warning);
            key_rotation::configure(&sockets, new, replaces.then_some(keys));
            self.save_keys();
        }
        warning
    }

    /// Whether a restart would lose one of the present keys.
    pub fn has_unsaved_keys(self: &Arc<Self>) -> bool {
        let (configured, sockets) = (self.keys.lock().clone(), self.peek(|live| live.sockets.clone()));
        (configured.is_empty() || !self.services.keyring.is_used())
            && sockets.is_some_and(|it| it.envelope().keyring().keys.iter().any(|key| !configured.contains(key)))
    }

    /// Begins to write `keyring_file` if it is out of date. Call it without the engine's lock.
    pub fn save_keys(self: &Arc<Self>) {
        if self.services.keyring.is_used()
            && let Some(sockets) = self.peek(|live| live.sockets.clone())
        {
            self.services.keyring.save_later(self, &sockets);
        }
    }

    /// Checks a message's size before it is copied. The engine checks it again.
    pub fn check_message(&self, data: &[u8]) -> Result<()> {
        let (len, max) = (data.len(), self.config.lock().max_message);
        self.check_size(len, max, || {
            format!("a message of {len} bytes: expected at most max_message = {max}; nothing was sent")
        })
    }

    /// Like [`Shared::check_message`], for broadcasts and queries.
    pub fn check_broadcast(&self, len: usize) -> Result<()> {
        let max = self.config.lock().max_broadcast;
        self.check_size(len, max, || {
            format!("topic and data of {len} bytes: expected at most max_broadcast = {max}; nothing was sent")
        })
    }

    fn check_size(&self, len: usize, max: usize, text: impl FnOnce() -> String) -> Result<()> {
        match self.state() {
            _ if len <= max => Ok(()),
            NodeState::Running => Err(Error::new(Code::TooBig, text())),
            _ => Err(self.state_error()),
        }
    }
}
