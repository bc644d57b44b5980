//! Resolves host names, with the application's resolver or the system's.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use super::super::{Node, Shared};
use crate::delivery::finders::ResolveFn;
use crate::discovery::resolver::{self, Done};
use crate::types::NodeState;
use bruit_os::lock::Mutex;
use bruit_proto::error::Result;

impl Node {
    /// Sets a custom host name resolver. `None` restores the system's.
    ///
    /// `f` resolves the names in `bind`, `advertise`, seeds and the contacts of [`Node::join`]; `localhost` and numeric
    /// addresses bypass it. It runs on dedicated threads, at most 16 at a time, and may block. An `Err`, a panic or an
    /// empty list means that the name does not resolve: the node counts it in `names_unresolved` and retries later.
    /// [`Node::stop`] waits for calls in progress.
    ///
    /// Returns `E_STATE` if the node has stopped.
    pub fn on_resolve(&self, f: Option<ResolveFn>) -> Result<()> {
        let shared = self.shared();
        shared.check()?;
        if matches!(shared.state(), NodeState::Stopped | NodeState::Failed) {
            return Err(shared.why_not());
        }
        let old = shared.callbacks.finders.set_resolver(f.map(Arc::new));
        // Dropping it runs code of the application.
        let _ = shared.callbacks.beside(|| drop(old));
        Ok(())
    }
}

impl Shared {
    /// Calls `done` with the addresses of a host name, on another thread or on this one.
    pub(in super::super) fn look_up(self: &Arc<Self>, host: String, port: u16, done: Done) {
        if let Some(addr) = self.found_by_proxy(&host, port) {
            return done(Ok(vec![addr]));
        }
        let Some(f) = self.callbacks.finders.resolver().filter(|_| !resolver::is_localhost(&host)) else {
            return resolver::resolve(host, port, done);
        };
        // The call takes it, or the error of a call that cannot begin.
        let done = Arc::new(Mutex::new(Some(done)));
        let tell = |done: &Mutex<Option<Done>>, found| {
            let done = done.lock().take();
            if let Some(done) = done {
                done(found);
            }
        };
        let (node, told) = (self.clone(), done.clone());
        let begun = self.callbacks.finders.run(move || {
            let found = match node.callbacks.beside(move || f(&host)) {
                Ok(Ok(found)) if found.is_empty() => Err(io::Error::other("no address")),
                Ok(Ok(found)) => Ok(found.into_iter().map(|ip| SocketAddr::new(ip, port)).collect()),
                Ok(Err(why)) => Err(io::Error::other(why)),
                Err(panic) => Err(io::Error::other(format!("the on_resolve callback panicked: {panic}"))),
            };
            tell(&told, found);
        });
        if let Err(e) = begun {
            tell(&done, Err(e));
        }
    }
}
