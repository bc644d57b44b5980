//! Runtime reconfiguration: reads or changes one option, or applies a whole configuration.
//!
//! Some options constrain each other, such as `probe_timeout < probe_interval`, so changing them one at a time may be
//! invalid in every order. [`Node::configure`] validates them together, and the engine applies them atomically.

use crate::files::identity::IdentityFile;
use crate::node::Node;
use bruit_proto::config::{self, Config};
use bruit_proto::error::Result;

impl Node {
    /// The defaults of this node's edition, or of the one that a handle's `options` name.
    #[doc(hidden)]
    pub fn behaviour(&self, options: Option<&Config>) -> bruit_proto::config::Behaviour {
        self.shared().config.lock().behaviour_with(options)
    }

    /// Makes a node with a `data_dir` keep what it opens there, so that it can become a store without a restart.
    /// Otherwise that depends on whether it has heard of the stores yet. The option `stores` takes precedence.
    #[doc(hidden)]
    pub fn prefer_disk(&self) {
        let config = self.shared().config.lock();
        if config.stores.is_empty() && !config.data_dir.is_empty() {
            self.shared().services.replicas.prefer_disk();
        }
    }

    /// Changes a live option at runtime. Returns `E_STATE` for an option that the reference does not mark as live.
    pub fn set(&self, key: &str, value: &str) -> Result<()> {
        self.shared().set_option(key, value)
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
        self.shared().companion.get().map_or(Ok(()), |worker| worker.complete(&mut config))?;
        let keys = config.take_keys();
        let identity =
            IdentityFile::open_existing(&self.shared().locate(&config.identity)).ok().map(|file| file.identity());
        let mut later = self.shared().reconfigure(config, keys)?;
        let is_current = identity.and_then(|identity| self.shared().peek(|live| live.engine.has_identity(&identity)));
        if is_current == Some(false) && !later.contains(&"identity") {
            later.push("identity");
        }
        Ok(later)
    }

    /// Returns an option's value in the format of [`Config::get`], or `E_NOT_FOUND` for an unknown key.
    ///
    /// You can also read `seeds`, `meta` and `meta.KEY`. Metadata is returned as peers currently see it, and `http`
    /// with the port that was bound.
    pub fn get(&self, key: &str) -> Result<String> {
        let shared = self.shared();
        shared.check()?;
        if let Some(at) = shared.optional.admin.http_address().filter(|_| key == "http") {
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
