//! How the simulator starts, drives and kills a [simulated](super::simulated) node.

use std::sync::Arc;
use std::sync::atomic::Ordering::Release;

use super::lifecycle::Phase;
use super::turn::Origin;
use super::{Live, Node, Shared, Started};
use crate::net::sockets::Sockets;
use crate::pending::Pending;
use crate::types::{NodeState, Wait};
use bruit_proto::engine::Engine;
use bruit_proto::error::Result;
use bruit_proto::guest::Guest;
use bruit_proto::outbox::Outbox;
use bruit_proto::time::{Duration, Instant, Now};
use bruit_proto::view::View;

/// How long the threads of a killed node get to end, on that node's own clock. Not derived.
const KILL_TIME: Duration = Duration::from_secs(60);

impl Shared {
    /// Takes the place of [`Shared::start`], with an engine that is already running.
    pub(crate) fn take_over(self: &Arc<Self>, engine: Box<Engine>) -> Result<()> {
        let (config, me) = (self.config.lock().clone(), engine.local());
        let sockets = Arc::new(Sockets::simulated(&config, me.run)?);
        self.version.store(engine.view_version(), Release);
        *self.live.lock() = Some(Live { engine, sockets, pending: Pending::default(), armed: None });
        self.born.here();
        let _ = self.started.set(Started { name: me.name, address: me.address });
        self.control.lock().phase = Phase::Live;
        self.set_state(NodeState::Running);
        Ok(())
    }
}

impl Guest for Node {
    fn turn(&self, call: &mut dyn FnMut(&mut Engine, Now, &mut Outbox)) {
        let node = self.shared();
        if node.call_as(Origin::Driver, |live, out, now| call(&mut live.engine, now, out)).is_ok() {
            node.services.throughput.measure(node);
        }
    }

    fn peek(&self, look: &mut dyn FnMut(&mut Engine)) {
        self.shared().peek(|live| look(&mut live.engine));
    }

    fn deadline(&self) -> Option<Instant> {
        self.shared().peek_deadline()
    }

    fn view(&self) -> Option<Arc<View>> {
        self.members().ok()
    }

    fn has_ended(&self) -> bool {
        matches!(self.state(), NodeState::Stopped | NodeState::Failed)
    }

    fn kill(&self) {
        self.release();
        // Its last flushes fail, as they should.
        let _ = self.stop(Wait::For(KILL_TIME));
    }
}
