//! Resolves host names, with the application's resolver or the system's.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use super::resolver;
use crate::context::{Context, ResolvedFn};
use bruit_os::lock::Mutex;

/// Calls `done` with the addresses of a host name, on another thread or on this one.
pub(crate) fn look_up(node: &Arc<impl Context>, host: String, port: u16, done: ResolvedFn) {
    let Some(f) = node.callbacks().finders.resolver().filter(|_| !resolver::is_localhost(&host)) else {
        return resolver::resolve(host, port, done);
    };
    // Either the thread calls `done`, or this function does if the thread cannot start.
    let done = Arc::new(Mutex::new(Some(done)));
    let finish = |done: &Mutex<Option<ResolvedFn>>, found| {
        let done = done.lock().take();
        if let Some(done) = done {
            done(found);
        }
    };
    let (own, pending) = (node.clone(), done.clone());
    let begun = node.callbacks().finders.run(move || {
        let found = match own.callbacks().beside(move || f(&host)) {
            Ok(Ok(found)) if found.is_empty() => Err(io::Error::other("no address")),
            Ok(Ok(found)) => Ok(found.into_iter().map(|ip| SocketAddr::new(ip, port)).collect()),
            Ok(Err(why)) => Err(io::Error::other(why)),
            Err(panic) => Err(io::Error::other(format!("the on_resolve callback panicked: {panic}"))),
        };
        finish(&pending, found);
    });
    if let Err(e) = begun {
        finish(&done, Err(e));
    }
}
