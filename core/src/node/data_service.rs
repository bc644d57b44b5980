//! Connects collections, logs, caches and consensus to a full node.

use std::sync::Arc;
use std::time::{Duration, Instant as Clock};

use super::replicas::{Keeper, Member, last_writes};
use super::services::{DataService, Flush, Work};
use super::{Live, Services, Shared};
use crate::files::set_aside;
use crate::stats::RuntimeCounters;
use bruit_proto::engine::Engine;
use bruit_proto::error::Result;
use bruit_proto::executor::{self, closing};
use bruit_proto::id::NodeName;
use bruit_proto::outbox::Outbox;
use bruit_proto::session::appends::CATCH_UP;
use bruit_proto::time::Now;

pub(crate) struct Data;

impl DataService for Data {
    fn attach(&self, engine: &mut Engine, now: Now) {
        engine.attach_services(now);
    }

    fn load_voter(
        &self,
        node: &Shared,
        data_dir: &str,
        name: &NodeName,
        engine: &mut Engine,
    ) -> Result<Option<String>> {
        node.services.voter.open(&*node.services.data_dir.share()?, data_dir, name, engine)
    }

    fn load_store(&self, node: &Shared, has_directory: bool, engine: &mut Engine) -> Option<String> {
        Keeper::resume(node, has_directory, engine)
    }

    fn on_started(&self, node: &Arc<Shared>) -> Result<()> {
        node.services.replicas.open_configured(node)
    }

    fn on_turn(&self, node: &Shared, live: &Live, out: &mut Outbox) -> bool {
        node.services.replicas.note_turn(node, live, out)
    }

    fn run(&self, node: &Arc<Shared>, work: Work) {
        let Services { replicas, voter, data_dir, .. } = &node.services;
        match work {
            Work::Input => {
                replicas.keeper.wake(node);
                replicas.collections.work(node);
            }
            Work::Deferred => replicas.collections.resume(node),
            Work::VoterStore => match node.process() {
                Some(process) => process.flush_voter(),
                None => voter.wake(node, || data_dir.share()),
            },
            Work::SetAside(generation, entries) => {
                set_aside::save(node, |node| node.services.data_dir.share(), generation, entries);
            }
            Work::BeginHandOvers => replicas.hand_overs.begin(&Member(node)),
            Work::EndHandOvers => replicas.hand_overs.end(&Member(node)),
            Work::Stop => replicas.stop(node),
        }
    }

    fn await_appends(&self, node: &Arc<Shared>, deadline: Clock) -> bool {
        node.services.replicas.logs.await_appends(node, Some(deadline), CATCH_UP, |_| true)
    }

    fn drain(&self, node: &Arc<Shared>, timeout: Duration) -> bool {
        closing::drain_all(&Member(node), timeout)
    }

    fn flush(&self, node: &Arc<Shared>, flush: Flush<'_>) {
        last_writes::flush(node, flush);
    }

    fn end_voter(&self, node: &Shared, engine: &mut Engine) {
        node.services.voter.end(engine.take_voter_flush());
    }

    fn count(&self, node: &Arc<Shared>, counters: &mut RuntimeCounters) {
        node.services.replicas.count(node, counters);
    }

    fn forget(&self, node: &Arc<Shared>, name: &NodeName) -> bool {
        executor::forget(&Member(node), name)
    }
}
