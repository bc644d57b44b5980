//! Network namespaces, which are like machines with their own addresses, routes and firewalls.
//!
//! A node that [`Place::at`] starts lives in that namespace with all its threads. Nothing of it exists after the test,
//! and no packet leaves the namespaces. This needs root and the `ip` command. If they are missing, the test says so and
//! is skipped.

use std::process::Command;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

type Task = Box<dyn FnOnce() + Send>;

pub struct Place {
    tasks: Option<Sender<Task>>,
    thread: Option<thread::JoinHandle<()>>,
    /// The name of the namespace for `ip`.
    path: String,
}

impl Place {
    /// Returns `None` and prints why if this machine cannot do it.
    pub fn new() -> Option<Place> {
        let (tasks, queue): (Sender<Task>, Receiver<Task>) = channel();
        let (tell, told) = channel();
        let thread = thread::spawn(move || {
            let is_moved = unshare_network();
            tell.send(is_moved.then(super::system::thread_id)).expect("it is waited for");
            if is_moved {
                queue.into_iter().for_each(|task| task());
            }
        });
        let id = told.recv().expect("the thread says it");
        let has_ip = id.is_some() && Command::new("ip").arg("-V").output().is_ok_and(|run| run.status.success());
        let (Some(id), true) = (id, has_ip) else {
            crate::support::skipped("it needs Linux, root, and the ip command");
            return None;
        };
        let path = format!("/proc/{}/task/{id}/ns/net", std::process::id());
        let place = Place { tasks: Some(tasks), thread: Some(thread), path };
        place.ip("link set lo up");
        Some(place)
    }

    /// Runs a task in the namespace, and waits for its result.
    pub fn at<T: Send + 'static>(&self, task: impl FnOnce() -> T + Send + 'static) -> T {
        let (tell, told) = channel();
        let task = Box::new(move || _ = tell.send(task()));
        self.tasks.as_ref().expect("taken in drop only").send(task).expect("the thread waits for tasks");
        told.recv().expect("the task did not panic")
    }

    /// Runs `ip` with these arguments.
    pub fn ip(&self, arguments: &str) {
        let words: Vec<String> = arguments.split_whitespace().map(str::to_owned).collect();
        let run = self.at(move || Command::new("ip").args(words).output().expect("it is there"));
        assert!(run.status.success(), "ip {arguments}: {}", String::from_utf8_lossy(&run.stderr));
    }

    /// Sets a network option of the kernel in the namespace.
    pub fn option(&self, name: &str, value: &'static str) {
        let path = format!("/proc/sys/net/{name}");
        self.at(move || std::fs::write(&path, value).unwrap_or_else(|e| panic!("{path}: {e}")));
    }

    /// Connects two namespaces with a virtual cable. Both ends are switched off.
    pub fn connect(&self, end: &str, other: &Place, other_end: &str) {
        self.ip(&format!("link add {end} type veth peer name {other_end} netns {}", other.path));
    }

    /// Gives an interface an address and switches it on.
    pub fn settle(&self, end: &str, address: &str) {
        let at_once = if address.contains(':') { "nodad" } else { "" };
        self.ip(&format!("address add {address} dev {end} {at_once}"));
        self.ip(&format!("link set {end} up"));
    }
}

/// Moves only this thread, and those that it starts, into a new network namespace.
pub fn unshare_network() -> bool {
    // SAFETY: no pointers.
    #[cfg(target_os = "linux")]
    return unsafe { libc::unshare(libc::CLONE_NEWNET) } == 0;
    #[cfg(not(target_os = "linux"))]
    false
}

impl Drop for Place {
    fn drop(&mut self) {
        drop(self.tasks.take());
        let _ = self.thread.take().map(thread::JoinHandle::join);
    }
}
