//! Dispatches the output of a turn. This is the only place that knows which service or pending operation gets what.

use std::sync::Arc;
use std::sync::atomic::Ordering::*;

use super::services::Work;
use super::{Live, Shared};
use crate::delivery::answer::{Progress, Reply};
use crate::delivery::host::downgrade;
use crate::delivery::logging::level;
use crate::net::handoff::Awaited;
use crate::net::key_rotation;
use crate::pending::membership::JoinResult;
use crate::pending::{Pending, Wake};
use crate::types::NodeState;
use bruit_proto::consensus::calls::errors::describe_rest;
use bruit_proto::engine::Engine;
use bruit_proto::id::RunId;
use bruit_proto::link::is_stand_in;
use bruit_proto::outbox::{Completion, Destination, Outbox, Packet, Via};
use bruit_proto::time::Now;
use bruit_proto::view::Event;

impl Shared {
    /// Runs under the engine's lock: refuses the messages and streams that have no subscriber, and completes pending
    /// operations. Returns whether there will be items for readers.
    pub(super) fn route_output(
        self: &Arc<Self>,
        live: &mut Live,
        now: Now,
        out: &mut Outbox,
        wakes: &mut Vec<Wake>,
    ) -> bool {
        let router = &self.delivery;
        router.accept_unvalidated(&mut live.engine, now, out);
        if key_rotation::answer_queries(self, &mut live.engine, &live.sockets, now, out) {
            wakes.push(Wake::Keyring);
        }
        router.refuse_unheard(&self.tally, &mut live.engine, now, out);
        router.refuse_unheard_streams(&self.tally, &mut live.engine, now, out);
        let answers = self.complete(live, out, wakes);
        if !out.joiners.is_empty() {
            router.joiners.add(out.joiners.drain(..));
            wakes.push(Wake::Admission);
        }
        if std::mem::take(&mut out.revocations) {
            wakes.push(Wake::Revocations(live.engine.revocations().copied().collect()));
        }
        let opened = live.pending.streams.deliver(self, &live.engine, router, out, wakes);
        answers || opened || !out.events.is_empty() || !out.messages.is_empty() || !out.questions.is_empty()
    }

    /// Passes each completion to its pending operation. Returns whether results were queued for handlers.
    fn complete(self: &Arc<Self>, live: &mut Live, out: &mut Outbox, wakes: &mut Vec<Wake>) -> bool {
        let Pending { membership, requests, queries, senders, agreements, caches, .. } = &mut live.pending;
        let (inbox, mut answers) = (&self.delivery.inbox, false);
        let mut completions = std::mem::take(&mut out.completions);
        for completion in completions.drain(..) {
            match completion {
                Completion::Joined { id, answered, refused } => {
                    membership.on_joined(id, JoinResult { count: answered, refused }, wakes);
                }
                Completion::LeaveDone { told } => {
                    self.set_state(NodeState::Left);
                    self.delivery.view_watches.on_new_view(|queue| wakes.push(Wake::Watch(queue)));
                    membership.on_left(told, wakes);
                }
                Completion::Replied { id, answer } => answers |= requests.on_reply(inbox, id, answer, wakes),
                Completion::Answered { id, answer } => {
                    answers |=
                        queries.on_progress(inbox, id, Progress::Answer(Reply::new(answer, downgrade(self))), wakes);
                }
                Completion::Heard { id, by } => answers |= queries.on_progress(inbox, id, Progress::Heard(by), wakes),
                Completion::Gathered { id, gathered } => {
                    answers |= queries.on_progress(inbox, id, Progress::End(gathered), wakes);
                }
                Completion::Stuck { by, topic, is_answer } => {
                    senders.on_stuck(&mut live.engine, &self.delivery, (&by, &topic), is_answer, out);
                }
                Completion::Cached { id, outcomes } => caches.on_finished(id, outcomes, wakes),
                Completion::Writable { to } => senders.on_writable(&to, wakes),
                // A RECEIPT event reports it.
                Completion::Received { .. } => {}
                Completion::Agreed(agreed) => agreements.on_agreed(agreed, wakes),
            }
        }
        // Keeps the allocation for the next turn.
        out.completions = completions;
        answers
    }

    /// Runs under the engine's lock: queues events and messages for their readers, and stream packets for the driver,
    /// each in order. Returns whether the driver has new work.
    pub(super) fn queue_output(self: &Arc<Self>, live: &Live, out: &mut Outbox) -> bool {
        // The driver keeps the sessions of members when it discards others, so it has to know which runs are members.
        let mut marks = Vec::new();
        for event in &out.events {
            self.delivery.queue_event(&self.tally, event);
            marks.extend(event.runs());
            if live.sockets.packing.is_on() {
                note_packing(event, live);
            }
        }
        self.delivery.queue_for_validation(self, out);
        self.delivery.queue_messages(self, out);
        if let Some(process) = self.process() {
            process.on_output(out);
            return false;
        }
        out.packets().iter_mut().filter(|p| is_stand_in(p.to.addr)).for_each(|p| p.to.via = Via::Stream);
        let relays = if live.engine.has_relays() { find_relays(&live.engine, out) } else { Vec::new() };
        self.services.dialer.urls.send_by_url(out.packets());
        let by_stream = |p: &Packet| p.to.via == Via::Stream || live.sockets.udp.is_none();
        if let Some(pairing) = &live.sockets.pairing {
            pairing.note(&live.engine, &marks);
        }
        if marks.is_empty() && !out.packets().iter().any(by_stream) {
            return false;
        }
        let mut outgoing = self.io.outgoing.lock();
        outgoing.marks.append(&mut marks);
        outgoing.relays.extend(relays);
        for packet in out.packets().iter_mut().filter(|p| by_stream(p)) {
            if !outgoing.add(packet) {
                self.tally.records_dropped.fetch_add(1, Relaxed);
            }
        }
        self.io.has_outgoing.store(true, Release);
        true
    }

    /// Does the work that was deferred until after the engine's lock.
    pub(super) fn wake(self: &Arc<Self>, wakes: Vec<Wake>) {
        for wake in wakes {
            // A channel's error means that its thread no longer waits.
            match wake {
                Wake::Joined(waiter, answered) => waiter.send(answered),
                Wake::Left(waiter, told) => {
                    self.services.replicas.cancel_waits();
                    waiter.send(told);
                }
                Wake::Settled(waiter, answer) => waiter.send(answer),
                Wake::Answered(waiter, answer) => waiter.send(answer),
                Wake::Admission => self.schedule_admission(),
                Wake::Replied(thread, waiter, answer) => {
                    self.call_waiter(Awaited::Answer(thread), || waiter.send(answer));
                }
                Wake::Cached(thread, waiter, outcomes) => {
                    self.call_waiter(Awaited::Answer(thread), || waiter.send(outcomes))
                }
                Wake::Writable(waiter) | Wake::Agreed(waiter) => waiter.send(()),
                Wake::Reader(inbox) => inbox.announce(),
                Wake::Gathered(gatherer) => drop(gatherer),
                Wake::Claim(notifier) => notifier.notify(),
                Wake::FirstLease(left) => {
                    let level = if self.delivery.warns_of_first_lease { level::WARNING } else { level::INFO };
                    self.log(level, "bruit::node", || format!("a lock or an election waits: {}", describe_rest(left)));
                }
                Wake::Watch(queue) => queue.announce(),
                Wake::Stream(pipe) => pipe.announce(),
                Wake::VoterStore => self.run(Work::VoterStore),
                Wake::Keyring => self.save_keys(),
                Wake::Witness(run, process) => self.witness(run, process),
                Wake::Revocations(all) => {
                    self.services.revocations.store_later(self, self.services.data_dir.share().ok(), all)
                }
                Wake::SetAside(generation, entries) => self.run(Work::SetAside(generation, entries)),
            }
        }
    }
}

/// Routes packets for members that accept no connections over links. Returns the relays that forward them.
#[cold]
fn find_relays(engine: &Engine, out: &mut Outbox) -> Vec<(RunId, Destination)> {
    let mut relays = Vec::new();
    for packet in out.packets() {
        let Some(run) = packet.to.run.filter(|&run| engine.goes_by_link(run)) else { continue };
        packet.to.via = Via::Stream;
        relays.extend(engine.relay_to(run).map(|relay| (run, relay)));
    }
    relays
}

/// Records which members accept compressed packets.
fn note_packing(event: &Event, live: &Live) {
    for member in event.before.iter().chain(&event.member) {
        live.sockets.packing.note(member.run, live.engine.unpacks(member.run));
    }
}
