//! Waits for the exits of processes on this machine that hold claims, and reports them to the engine.

use super::super::channel::Key;
use super::super::driven::Driven;
use super::Driver;
use bruit_os::clock;
use bruit_os::process::ExitHandle;
use bruit_proto::id::RunId;

/// How many processes one voter watches. Each takes a descriptor. The claims of further ones end with their leases.
/// Chosen: a quarter of the usual limit of descriptors.
const WATCHED_MAX: usize = 256;

impl<N: Driven> Driver<N> {
    pub(super) fn watch_exit(&mut self, slot: usize, run: RunId, handle: ExitHandle) {
        let Some(io) = self.nodes[slot].as_mut() else { return };
        // A process may outlive many runs.
        let mut gone: Vec<RunId> = io.exits.iter().map(|&(run, _)| run).collect();
        self.turn(slot, clock::now(), |engine, _| gone.retain(|&run| !engine.is_member(run)));
        self.unwatch_exits(slot, |watched, _| watched == run || gone.contains(&watched));
        let Some(io) = self.nodes[slot].as_mut().filter(|io| io.exits.len() < WATCHED_MAX) else { return };
        if handle.watch(&self.channel.poller, Key::Exit(slot).interest(true, false)).is_ok() {
            io.exits.push((run, handle));
        }
    }

    /// A handle of that node is readable.
    pub(super) fn exits(&mut self, slot: usize) {
        for (run, handle) in self.unwatch_exits(slot, |_, handle| handle.is_ready()) {
            if handle.has_exited() {
                self.turn(slot, clock::now(), |engine, out| engine.on_exit(clock::now(), run, out));
            }
        }
    }

    pub(super) fn unwatch_exits(
        &mut self,
        slot: usize,
        is_over: impl Fn(RunId, &ExitHandle) -> bool,
    ) -> Vec<(RunId, ExitHandle)> {
        let Some(io) = self.nodes.get_mut(slot).and_then(Option::as_mut) else { return Vec::new() };
        let over: Vec<_> = io.exits.extract_if(.., |(run, handle)| is_over(*run, handle)).collect();
        // An error means that the program has closed the descriptor.
        over.iter().for_each(|(_, handle)| _ = handle.unwatch(&self.channel.poller));
        over
    }
}
