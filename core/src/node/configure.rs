//! Runtime reconfiguration: reads or changes one option, or applies a whole configuration.
//!
//! Some options constrain each other, such as `probe_timeout < probe_interval`, so changing them one at a time may be
//! invalid in every order. [`Node::configure`] validates them together, and the engine applies them atomically.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::Node;
use super::turn::{Concluded, Who};
use crate::types::{Adopt, NodeState};
use bruit_os::clock;
use bruit_proto::config::{self, Config};
use bruit_proto::error::Result;
use bruit_proto::key_memory::KeyVec;
use bruit_proto::wire::envelope::Replies;

impl Node {
    /// Changes a live option at runtime. Returns `E_STATE` for an option that the reference does not mark as live.
    pub fn set(&self, key: &str, value: &str) -> Result<()> {
        let shared = self.shared();
        shared.check()?;
        let mut config = shared.config.lock();
        let new = Arc::new(config.set_live(key, value)?);
        match shared.peek(|live| live.engine.reconfigure(clock::mono(), new.clone())) {
            // Not started yet: the node starts with the new value.
            None if shared.state() != NodeState::New => return Err(shared.why_not()),
            _ => {}
        }
        let keys = shared.keys.lock().clone();
        shared.configure_keys(&config, &new, keys);
        shared.io.log_changed.store(true, Relaxed);
        *config = new;
        drop(config);
        shared.poke_driver();
        Ok(())
    }

    /// Atomically applies a new configuration: all live options, the seeds, the keys and the metadata. Returns the
    /// names of changed options that need a restart; they keep their old values, in [`Node::get`] too.
    ///
    /// To rotate keys without downtime, finish each step on all members before the next: append the new key, move it to
    /// the front, then remove the old one. Changes made by [`Node::install_key`], [`Node::use_key`] or
    /// [`Node::remove_key`] persist until a configuration's keys differ from the previous configuration's.
    ///
    /// New seeds are contacted immediately. Peers get a single UPDATE event for all metadata changes. Metadata set only
    /// by [`Node::set_meta`] is kept.
    ///
    /// Fails like [`Config::validate`], including when a live option conflicts with an old value that needs a restart
    /// to change. Returns `E_STATE` if the node has left or stopped.
    pub fn configure(&self, config: &Config) -> Result<Vec<&'static str>> {
        self.shared().check()?;
        let mut config = config.clone();
        let keys = config.take_keys();
        self.reconfigure(config, keys)
    }

    /// `config` has only the fingerprints of `keys`, as the node's own configuration.
    pub(super) fn reconfigure(&self, mut config: Config, keys: KeyVec<[u8; 32]>) -> Result<Vec<&'static str>> {
        let shared = self.shared();
        let now = clock::now();
        let mut current = shared.config.lock();
        if shared.adopt != Adopt::default() && config.bind == Config::default().bind {
            config.bind.clone_from(&current.bind);
        }
        let (new, later) = current.reload(&config)?;
        let new = Arc::new(new);
        let mut out = shared.runtime.outbox(shared.datagram_max);
        let concluded =
            shared.conclude(Who::Application, &mut out, now, |live, out| live.engine.configure(now, new.clone(), out));
        let taken = match &concluded {
            Some(concluded) => concluded.value.clone(),
            // Not started yet: the node starts with the new values.
            None if shared.state() == NodeState::New => Ok(()),
            None => Err(shared.why_not()),
        };
        if taken.is_ok() {
            shared.configure_keys(&current, &new, keys);
            shared.io.log_changed.store(true, Relaxed);
            *current = new;
        }
        // The calls below may resolve seeds, which locks the configuration again.
        drop(current);
        if let Some(Concluded { after, .. }) = concluded {
            shared.carry_out(Who::Application, &mut out, now, after, &[], &mut Replies::default());
        }
        shared.runtime.put_back(out);
        shared.poke_driver();
        taken.map(|()| later)
    }

    /// Returns an option's value in the format of [`Config::get`], or `E_NOT_FOUND` for an unknown key.
    ///
    /// You can also read `seeds`, `meta` and `meta.KEY`. Metadata is returned as peers currently see it, and `http`
    /// with the port that was bound.
    pub fn get(&self, key: &str) -> Result<String> {
        let shared = self.shared();
        shared.check()?;
        #[cfg(feature = "http")]
        if let Some(at) = shared.http.address().filter(|_| key == "http") {
            return Ok(at.to_string());
        }
        let config = shared.config.lock().clone();
        if !config::is_about_meta(key) {
            return config.get(key);
        }
        let mut config = Config::clone(&config);
        if let Ok(view) = self.members() {
            config.meta = view.local().meta.iter().map(|(key, value)| (key.to_string(), value.to_vec())).collect();
        }
        config.get(key)
    }
}
