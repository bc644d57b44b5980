//! Reports the agent's state to systemd with sd_notify(3) datagrams to NOTIFY_SOCKET.

use std::env;
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use bruit_core::runtime::{Node, NodeState};

/// Does nothing if no service manager has started the agent.
pub fn say(text: &str) {
    let Ok(path) = env::var("NOTIFY_SOCKET") else { return };
    // The agent keeps running if the service manager is not listening.
    let _ = UnixDatagram::unbound().and_then(|socket| send(&socket, text.as_bytes(), &path));
}

#[cfg(target_os = "linux")]
fn send(socket: &UnixDatagram, text: &[u8], path: &str) -> std::io::Result<usize> {
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::SocketAddr;
    match path.strip_prefix('@') {
        Some(name) => socket.send_to_addr(text, &SocketAddr::from_abstract_name(name)?),
        None => socket.send_to(text, path),
    }
}

#[cfg(not(target_os = "linux"))]
fn send(socket: &UnixDatagram, text: &[u8], path: &str) -> std::io::Result<usize> {
    socket.send_to(text, path)
}

/// Sends a watchdog keepalive twice per `WatchdogSec` until the node fails.
pub fn keep_saying(node: &Node) {
    let period = env::var("WATCHDOG_USEC").ok().and_then(|text| text.parse().ok()).filter(|&period| period > 0);
    let Some(period) = period.map(Duration::from_micros) else { return };
    let node = node.downgrade();
    std::thread::spawn(move || {
        while node.upgrade().is_some_and(|node| node.state() != NodeState::Failed) {
            say("WATCHDOG=1");
            std::thread::sleep(period / 2);
        }
    });
}
