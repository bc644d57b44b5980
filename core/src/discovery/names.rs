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

/// Makes an SRV target absolute (RFC 2782), so that the system's resolver does not apply its search list. The
/// application's resolver gets the name as it is, and so does the hosts file, which matches no name with a final dot.
#[cfg(any(feature = "discovery", feature = "websocket"))]
pub(crate) fn absolute(node: &impl crate::context::Context, host: &str) -> String {
    let hosts = bruit_os::interfaces::local_hosts();
    let mut local =
        hosts.lines().filter_map(|line| line.split('#').next()).flat_map(str::split_whitespace).chain(["localhost"]);
    let is_complete = host.ends_with('.')
        || host.parse::<std::net::IpAddr>().is_ok()
        || local.any(|name| name.eq_ignore_ascii_case(host));
    if is_complete || node.callbacks().finders.resolver().is_some() { host.into() } else { format!("{host}.") }
}
