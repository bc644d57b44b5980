//! Proof that a holder's process has exited, which ends its claims before its lease does.
//!
//! Each member publishes where its process can be found. A voter asks the driver for a handle on the process of every
//! run that has a session. The driver gets one only on the same machine, and only while that process is alive. When the
//! kernel reports the exit through that handle, the voter tells the leader.

use alloc::vec::Vec;
use core::net::SocketAddr;

use crate::engine::Engine;
use bruit_base::id::RunId;
use bruit_base::outbox::{Agreed, Outbox};
use bruit_base::time::Now;
use bruit_base::wire::announcement::Process;
use bruit_consensus::mutants::Mutant;

impl Engine {
    /// Sets how voters and replicas on this machine find this node's process. Without it, they notice a crash only when
    /// the lease expires.
    pub fn set_process(&mut self, process: Process) {
        (self.agreement.process, self.open.process) = (Some(process), Some(process));
    }

    /// Handles the exit of a process that an [`Agreed::Witness`] asked the driver to watch.
    pub fn on_exit(&mut self, now: Now, run: RunId, out: &mut Outbox) {
        if self.must_be_there().is_ok() {
            self.counters.exits_witnessed += 1;
            self.on_replica_exit(run);
            self.each_service(|service, engine| service.on_exit(engine, now, run, out));
            self.finish(now, out);
        }
    }

    /// Asks for handles on the processes behind new sessions.
    pub(super) fn witness_sessions(&mut self, events: &mut Vec<Agreed>) {
        let Some(group) = &self.agreement.group else { return };
        let versions = (group.sessions_version(), self.members.rosters_version());
        if core::mem::replace(&mut self.agreement.witnessed_versions, versions) == versions {
            return;
        }
        let (machine, me) = (group.machine(), self.members.local().run);
        let mut witnessed = core::mem::take(&mut self.agreement.witnessed);
        witnessed.retain(|&run| machine.session(run).is_some());
        for run in machine.sessions().map(|session| session.run).filter(|&run| run != me) {
            if !witnessed.contains(&run)
                && let Some(process) = self.published_status(run).and_then(|status| status.process)
            {
                witnessed.insert(run);
                events.push(Agreed::Witness { run, process });
            }
        }
        self.agreement.witnessed = witnessed;
    }

    /// A refused connection does not end a lease: a firewall, a proxy or a port forwarder can refuse it while the
    /// process is alive.
    pub(in crate::engine) fn on_refused_connection(&mut self, now: Now, addr: SocketAddr, out: &mut Outbox) {
        if self.agreement.rules.lack(Mutant::TrustsRefusals) {
            let runs: Vec<RunId> = self.members.live().filter(|(_, e)| e.is_at(addr)).map(|(_, e)| e.run).collect();
            runs.into_iter().for_each(|run| self.on_exit(now, run, out));
        }
    }
}
