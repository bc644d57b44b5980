//! What a service may ask of its node.
//!
//! The services in `net`, `discovery` and `files` own their state and locks, and reach the node only through this
//! trait. It has one implementation and is never used as `dyn`, so calls through it are static.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use crate::delivery::callbacks::Callbacks;
use crate::stats::Tally;
use bruit_proto::config::Config;
use bruit_proto::engine::Engine;
use bruit_proto::error::Result;
use bruit_proto::outbox::Outbox;
use bruit_proto::time::Now;

/// Receives the addresses of a host name.
pub(crate) type ResolvedFn = Box<dyn FnOnce(io::Result<Vec<SocketAddr>>) + Send>;

pub(crate) trait Context: Send + Sync + Sized + 'static {
    /// Returns the current configuration, which has fingerprints in place of the keys.
    fn config(&self) -> Arc<Config>;

    /// Interprets a configured path as at the start.
    fn locate(&self, path: &str) -> PathBuf;

    fn tally(&self) -> &Tally;

    fn callbacks(&self) -> &Callbacks;

    /// Returns the version of the current view, without locking the engine.
    fn view_version(&self) -> u64;

    /// Returns whether the application wants log lines of this level.
    fn logs(&self, level: i32) -> bool;

    fn log(self: &Arc<Self>, level: i32, target: &'static str, text: impl FnOnce() -> String);

    /// Reports a WARNING event and logs it. This takes the engine's lock.
    fn warn(self: &Arc<Self>, text: String);

    /// Runs `f` under the engine's lock. Returns `None` if the node is not running.
    fn with_engine<T>(self: &Arc<Self>, f: impl FnOnce(&mut Engine) -> T) -> Option<T>;

    /// Like [`Context::with_engine`], but then sends and delivers the engine's output.
    fn call_engine<T>(self: &Arc<Self>, f: impl FnOnce(&mut Engine, &mut Outbox, Now) -> T) -> Result<T>;

    /// Resolves a host name, and calls `done` on this thread or another.
    fn look_up(self: &Arc<Self>, host: String, port: u16, done: ResolvedFn);

    /// The name under which to look up the target of an SRV record.
    #[cfg(any(feature = "discovery", feature = "websocket"))]
    fn absolute(&self, host: &str) -> String;
}
