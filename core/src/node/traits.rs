//! The node as the layers below it see it. Each trait has only this implementation.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use super::Shared;
use super::turn::Origin;
use crate::context::{Context, ResolvedFn};
use crate::delivery::callbacks::Callbacks;
use crate::delivery::host::{Host, StreamCall};
use crate::discovery::names;
use crate::discovery::seeds::{DnsDiscovery, SeedHost, Seeds, own_address};
use crate::net::dial::{Attempt, Dialing};
use crate::net::dialer::{DialHost, Dialer, UrlTransport};
use crate::net::driven::{Driven, IoState};
use crate::net::sockets::Sockets;
use crate::net::threads::Command;
use crate::net::{key_rotation, trace};
use crate::stats::Tally;
use bruit_os::udp::Called;
use bruit_proto::config::Config;
use bruit_proto::engine::{AnswerContent, Engine, Inbound};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::{NodeName, RunId};
use bruit_proto::message::{Account, Delivery, Manner, StreamId, ValidationResult, Weight};
use bruit_proto::outbox::Outbox;
use bruit_proto::time::{Instant, Now};
use bruit_proto::wire::encryption::{Keyring, Reject, Replies};

impl Context for Shared {
    fn config(&self) -> Arc<Config> {
        self.config.lock().clone()
    }

    fn locate(&self, path: &str) -> std::path::PathBuf {
        Shared::locate(self, path)
    }

    fn tally(&self) -> &Tally {
        &self.tally
    }

    fn callbacks(&self) -> &Callbacks {
        &self.delivery.callbacks
    }

    fn view_version(&self) -> u64 {
        Shared::view_version(self)
    }

    fn logs(&self, level: i32) -> bool {
        self.delivery.log.wants(level)
    }

    fn log(self: &Arc<Self>, level: i32, target: &'static str, text: impl FnOnce() -> String) {
        Shared::log(self, level, target, text);
    }

    fn warn(self: &Arc<Self>, text: String) {
        Shared::warn(self, text);
    }

    fn with_engine<T>(self: &Arc<Self>, f: impl FnOnce(&mut Engine) -> T) -> Option<T> {
        self.peek(|live| f(&mut live.engine))
    }

    fn call_engine<T>(self: &Arc<Self>, f: impl FnOnce(&mut Engine, &mut Outbox, Now) -> T) -> Result<T> {
        self.call(|live, out, now| f(&mut live.engine, out, now))
    }

    #[cfg(any(feature = "discovery", feature = "websocket"))]
    fn absolute(&self, host: &str) -> String {
        names::absolute(self, host)
    }

    fn look_up(self: &Arc<Self>, host: String, port: u16, done: ResolvedFn) {
        names::look_up(self, host, port, done);
    }
}

impl DialHost for Shared {
    fn dialer(&self) -> &Dialer {
        &self.services.dialer
    }

    fn websockets(&self) -> Option<&dyn UrlTransport<Shared>> {
        self.optional.websockets.as_deref()
    }

    fn command(&self, command: Command<Shared>) {
        Shared::command(self, command);
    }
}

impl SeedHost for Shared {
    fn seeds(&self) -> &Seeds {
        &self.services.seeds
    }

    fn dns(&self) -> Option<&dyn DnsDiscovery<Shared>> {
        self.optional.dns.as_deref()
    }

    fn check_seed(&self, seed: &str) -> Result<()> {
        self.optional.check_seed(seed)
    }

    fn recognize_own(self: &Arc<Self>, seed: &str, addrs: &mut Vec<SocketAddr>) {
        if let Some((sockets, own)) = self.peek(|live| (live.sockets.clone(), live.engine.address()))
            && let Some(listening) = sockets.listening().filter(|at| addrs.iter().any(|addr| addr.port() == at.port()))
        {
            own_address::substitute(seed, addrs, own, listening, &sockets.addresses());
        }
    }

    #[cfg(feature = "discovery")]
    fn joinable_sockets(self: &Arc<Self>) -> Option<Arc<Sockets>> {
        use crate::types::NodeState::{Leaving, Left};
        if matches!(self.state(), Leaving | Left) {
            return None;
        }
        self.peek(|live| live.sockets.clone())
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
        self.delivery.freed.add(weight, account);
    }

    fn answer(self: Arc<Self>, run: RunId, manner: Manner, said: AnswerContent<'_>) -> Result<()> {
        self.check()?;
        if let (Ok(data), Manner::Request { .. }) = (said, manner) {
            self.check_message(data)?;
        }
        let origin = if matches!(manner, Manner::Request { .. }) { Origin::Sender } else { Origin::Application };
        self.call_as(origin, |live, out, now| match manner {
            Manner::Request { id } => live.engine.reply(now, run, id, said, out),
            Manner::Query(query) => live.engine.answer_query(now, run, query, said, out),
            _ => Err(Error::new(Code::State, "this message expects no answer: only requests and queries do")),
        })?
    }

    fn validated(self: Arc<Self>, broadcast: &Delivery, result: ValidationResult) -> Result<()> {
        let Manner::Broadcast { seq } = broadcast.manner else { return Ok(()) };
        self.call(|live, out, now| live.engine.end_validation(now, broadcast.run, seq, result, out))
    }

    fn name_of(self: Arc<Self>, run: RunId) -> Option<NodeName> {
        self.peek(|live| live.engine.name_of(run))?
    }

    fn use_stream(self: Arc<Self>, id: StreamId, call: StreamCall<'_>) -> Result<()> {
        self.check()?;
        let called = self.call(|live, out, now| live.pending.streams.call(&mut live.engine, now, id, call, out));
        // The node was running when the stream was opened, so it has ended since.
        called.map_err(|_| self.interrupted())?
    }
}

impl Driven for Shared {
    fn io(&self) -> &IoState {
        &self.io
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
        let turned = self.turn_as(Origin::Driver, out, now, called, replies, |live, out| {
            f(&mut live.engine, out);
            tools = std::mem::take(&mut out.tools);
        });
        if !tools.is_empty() {
            self.optional.admin.on_tool_input(self, tools);
        }
        turned.map(|((), deadline)| deadline)
    }

    fn deadline(self: &Arc<Self>) -> Option<Instant> {
        self.peek_deadline()
    }

    fn dial(self: &Arc<Self>, attempt: Attempt) -> io::Result<Dialing> {
        self.services.dialer.dial(self, attempt)
    }

    fn dial_failed(self: &Arc<Self>, to: SocketAddr, why: &io::Error) {
        self.services.dialer.on_failure(self, to, why);
    }

    fn measure(self: &Arc<Self>) {
        self.services.throughput.measure(self);
        self.services.vitals.on_tick(bruit_os::clock::mono);
        self.optional.admin.on_tick(self);
        self.save_keys();
    }

    fn log_stats(self: &Arc<Self>) -> Option<Instant> {
        self.services.throughput.log_stats(self)
    }

    fn log_received(self: &Arc<Self>, packet: &Inbound<'_>) {
        self.services.dialer.urls.note_member(packet);
        trace::log_received(self, packet);
    }

    fn reject(self: &Arc<Self>, now: Instant, from: SocketAddr, reject: Reject) {
        self.services.foreign.on_reject(self, now, from, reject);
    }

    fn catch_up_keys(self: &Arc<Self>, sockets: &Sockets, from: RunId, keyring: Keyring) {
        key_rotation::catch_up(self, sockets, from, keyring);
        self.save_keys();
    }

    fn run_callbacks(self: &Arc<Self>, max: usize) -> bool {
        Shared::run_callbacks(self, max)
    }

    fn driver_failed(self: &Arc<Self>, text: &str) {
        self.fail_with(text);
    }

    fn driver_is_done(&self) {
        Shared::driver_is_done(self);
    }
}
