//! The node as messages and streams see it ([`Host`]), and as the threads see it ([`Driven`]).

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use super::Shared;
use super::turn::Who;
use crate::delivery::carrier::Carrier;
use crate::delivery::host::{Host, StreamCall};
use crate::net::dial::{Attempt, Dialing};
use crate::net::driven::{Driven, IoState};
use crate::net::sockets::Sockets;
use crate::stats::Tally;
use bruit_os::udp::Called;
use bruit_proto::engine::{AnswerContent, Engine, Inbound};
use bruit_proto::error::{Error, Result};
use bruit_proto::id::{NodeName, RunId};
use bruit_proto::message::{Account, Delivery, Manner, StreamId, ValidationResult, Weight};
use bruit_proto::outbox::Outbox;
use bruit_proto::time::{Instant, Now};
use bruit_proto::wire::envelope::{Keyring, Reject, Replies};

impl Shared {
    pub(super) fn host(self: &Arc<Self>) -> Weak<dyn Host> {
        let own: Weak<Shared> = Arc::downgrade(self);
        own
    }
}

impl Host for Shared {
    fn tally(&self) -> &Tally {
        &self.tally
    }

    fn check_process(&self) -> Result<()> {
        self.check()
    }

    fn interruption(&self) -> Error {
        self.interrupted()
    }

    fn free(&self, weight: Weight, account: Account) {
        self.freed.add(weight, account);
    }

    fn answer(self: Arc<Self>, run: RunId, manner: Manner, said: AnswerContent<'_>) -> Result<()> {
        Shared::answer(&self, run, manner, said)
    }

    fn validated(self: Arc<Self>, broadcast: &Delivery, result: ValidationResult) -> Result<()> {
        Shared::validated(&self, broadcast, result)
    }

    fn name_of(self: Arc<Self>, run: RunId) -> Option<NodeName> {
        self.peek(|live| live.engine.name_of(run))?
    }

    fn use_stream(self: Arc<Self>, id: StreamId, call: StreamCall<'_>) -> Result<()> {
        Shared::use_stream(&self, id, call)
    }
}

impl Driven for Shared {
    fn io(&self) -> &IoState {
        &self.io
    }

    fn tally(&self) -> &Tally {
        &self.tally
    }

    fn turn(
        self: &Arc<Self>,
        out: &mut Outbox,
        now: Now,
        called: &[Called],
        replies: &mut Replies,
        f: impl FnOnce(&mut Engine, &mut Outbox),
    ) -> Option<Option<Instant>> {
        let mut tools = Vec::new();
        let turned = self.turn_as(Who::Driver, out, now, called, replies, |live, out| {
            f(&mut live.engine, out);
            tools = std::mem::take(&mut out.tools);
        });
        if !tools.is_empty() {
            self.on_tools(tools);
        }
        turned.map(|((), deadline)| deadline)
    }

    fn deadline(self: &Arc<Self>) -> Option<Instant> {
        self.peek_deadline()
    }

    fn dial(self: &Arc<Self>, attempt: Attempt) -> io::Result<Dialing> {
        Shared::dial(self, attempt)
    }

    fn begin_carrying(self: &Arc<Self>) -> io::Result<Option<Arc<Carrier>>> {
        Shared::begin_carrying(self)
    }

    fn dial_failed(self: &Arc<Self>, to: SocketAddr, why: &io::Error) {
        Shared::dial_failed(self, to, why);
    }

    fn measure(self: &Arc<Self>) {
        Shared::measure(self);
    }

    fn log_stats(self: &Arc<Self>) -> Option<Instant> {
        Shared::log_stats(self)
    }

    fn log_received(self: &Arc<Self>, packet: &Inbound<'_>) {
        self.note_url(packet);
        Shared::log_received(self, packet);
    }

    fn reject(self: &Arc<Self>, now: Instant, from: SocketAddr, reject: Reject) {
        Shared::reject(self, now, from, reject);
    }

    fn catch_up_keys(self: &Arc<Self>, sockets: &Sockets, keyring: Keyring) {
        Shared::catch_up_keys(self, sockets, keyring);
    }

    fn log(self: &Arc<Self>, level: i32, target: &'static str, text: impl FnOnce() -> String) {
        Shared::log(self, level, target, text);
    }

    fn warn(self: &Arc<Self>, text: String) {
        Shared::warn(self, text);
    }

    fn run_callbacks(self: &Arc<Self>, max: usize) -> bool {
        Shared::run_callbacks(self, max)
    }

    fn driver_failed(self: &Arc<Self>, text: &str) {
        Shared::driver_failed(self, text);
    }

    fn driver_is_done(&self) {
        Shared::driver_is_done(self);
    }
}
