//! The configuration builder. Its option setters are generated in `options.rs`.

use alloc::string::String;

use super::options::DESCS;
use super::{Config, Profile, Resources, text};
use crate::error::{Code, Error, Result};

/// Builds a [`Config`]. Each option has a setter, and [`ConfigBuilder::build`] validates the result.
#[derive(Clone, Debug)]
#[must_use = "`build` returns the configuration"]
pub struct ConfigBuilder {
    pub(super) config: Config,
    /// The profile and the resources whose defaults the options have.
    defaults: (Profile, Resources),
    has_bad_key: bool,
}

impl Config {
    /// Starts a builder with a profile's defaults.
    ///
    /// ```
    /// use bruit_base::config::{Config, Profile};
    /// use std::time::Duration;
    ///
    /// let config = Config::builder(Profile::Wan)
    ///     .name("a")
    ///     .bind("127.0.0.1:0")
    ///     .seed("127.0.0.1:18946")
    ///     .probe_interval(Duration::from_secs(3))
    ///     .meta("role", "db")
    ///     .build()?;
    /// assert_eq!(config.get("probe_timeout")?, "1500ms"); // the `wan` default
    /// # Ok::<(), bruit_base::error::Error>(())
    /// ```
    pub fn builder(profile: Profile) -> ConfigBuilder {
        let config = Config::new();
        let defaults = (config.profile, config.resources);
        let mut builder = ConfigBuilder { config, defaults, has_bad_key: false };
        builder.config.profile = profile;
        builder.written("profile")
    }
}

impl ConfigBuilder {
    /// Adds a seed; see [`Config::add_seed`]. One live seed is enough.
    pub fn seed(mut self, address: impl Into<String>) -> ConfigBuilder {
        let address = address.into();
        if !self.config.seeds.contains(&address) {
            self.config.seeds.push(address);
        }
        self
    }

    /// Adds several seeds; see [`ConfigBuilder::seed`].
    pub fn seeds(self, addresses: impl IntoIterator<Item = impl Into<String>>) -> ConfigBuilder {
        addresses.into_iter().fold(self, ConfigBuilder::seed)
    }

    /// Adds a cluster key. The first key encrypts, and all decrypt.
    pub fn key(mut self, key: [u8; 32]) -> ConfigBuilder {
        if !self.config.keys.contains(&key) {
            self.config.keys.push(key);
        }
        self
    }

    /// [`ConfigBuilder::key`] for a key in base64 (44 characters, as `openssl rand -base64 32` prints it) or hex (64 characters).
    pub fn key_text(mut self, text: &str) -> ConfigBuilder {
        match text::key_bytes(text.trim()) {
            Some(key) => self.key(*key),
            None => {
                self.has_bad_key = true;
                self
            }
        }
    }

    /// Sets a key of this node's metadata.
    pub fn meta(mut self, key: impl Into<String>, value: impl AsRef<[u8]>) -> ConfigBuilder {
        let key = key.into();
        self.config.meta.retain(|(other, _)| *other != key);
        self.config.meta.push((key, value.as_ref().into()));
        self
    }

    /// Returns the configuration, or an error from [`Config::validate`].
    pub fn build(self) -> Result<Config> {
        if self.has_bad_key {
            let text = "invalid key: expected 32 bytes as base64 (44 characters) or hex (64)";
            return Err(Error::new(Code::Invalid, text));
        }
        self.config.validate()?;
        Ok(self.config)
    }

    /// Marks an option as set, so that `profile` and `resources` leave it alone.
    pub(super) fn written(mut self, key: &str) -> ConfigBuilder {
        let row = DESCS.iter().position(|desc| desc.key == key).expect("the methods are made from the same table");
        self.config.explicit[row] = true;
        let before = core::mem::replace(&mut self.defaults, (self.config.profile, self.config.resources));
        if before != self.defaults {
            self.config.follow_profile(before);
        }
        self.config.follow_edition();
        self
    }
}
