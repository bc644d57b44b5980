//! The turns of an engine: when it has one, and what happens to its output.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::machine::{Machine, Node};
use super::packets::Unsent;
use super::{Entry, Happening, NodeIndex, World};
use bruit_proto::engine::{Engine, Input};
use bruit_proto::id::RunId;
use bruit_proto::message::{Delivery, Manner, Verdict};
use bruit_proto::outbox::{Agreed, Completion, Outbox};
use bruit_proto::rng::mix;
use bruit_proto::time::{Duration, Instant, Now};
use bruit_proto::view::Event;
use bruit_proto::wire::encryption;
use bruit_proto::wire::frame::{Frame, Frames};

impl World {
    /// Gives the engine a tick if its deadline has come. Returns whether it had.
    pub(super) fn on_time(&mut self, i: NodeIndex) -> bool {
        let node = &mut self.nodes[i];
        let Some(deadline) = node.deadline.filter(|_| node.up) else { return false };
        if deadline > self.now {
            self.set_timer(i, deadline);
            return false;
        }
        // Like the driver of a real node, which first informs the engine when it is late.
        let late = self.now.since(deadline);
        let stalled = self.candid && late > node.config.stall_threshold;
        if !node.service.is_zero() {
            node.busy = self.now + node.service;
        }
        let (held, stuck) = (node.unsent.len(), node.state == Machine::Hung { stuck: true });
        self.turn(i, |engine, now, out| {
            if stuck {
                return engine.tick_while_hung(now, out);
            }
            if stalled {
                engine.stalled(late);
            }
            engine.handle(now, Input::Tick, out);
        });
        if matches!(self.nodes[i].state, Machine::Hung { stuck: false }) {
            let probes = |u: &Unsent| {
                let frames =
                    Frames::parse(&self.parcels[u.parcel as usize].bytes[encryption::HEADER..]).expect("we wrote it");
                frames.into_iter().any(|f| matches!(f, Frame::Ping { .. } | Frame::PingReq { .. }))
            };
            if self.nodes[i].unsent[held..].iter().any(probes) {
                self.nodes[i].state = Machine::Hung { stuck: true };
                self.set_deadline(i);
            }
        }
        true
    }

    /// Makes one call into an engine, and handles its output.
    pub(super) fn turn(&mut self, i: NodeIndex, call: impl FnOnce(&mut Engine, Now, &mut Outbox)) {
        let mut call = Some(call);
        if self.nodes[i].hosted.is_some() {
            self.turn_of_guest(i, &mut |engine, now, out| {
                call.take().into_iter().for_each(|call| call(engine, now, out))
            });
        }
        if let Some(call) = call {
            self.turn_of_node(i, |node, now, out| call(&mut node.engine, now, out));
        }
    }

    /// Changes an engine without a turn, unless a guest has it.
    pub(super) fn with_engine<T>(&mut self, i: NodeIndex, change: impl FnOnce(&mut Engine) -> T) -> T {
        match self.nodes[i].hosted {
            Some(_) => self.call(i, |engine, _, _| change(engine)),
            None => change(&mut self.nodes[i].engine),
        }
    }

    pub(super) fn turn_of_node(&mut self, i: NodeIndex, call: impl FnOnce(&mut Node, Now, &mut Outbox)) {
        let now = self.nodes[i].clock.now(self.now);
        let mut out = self.out.take().unwrap_or_else(|| Box::new(Outbox::new(0)));
        out.clear();
        out.set_datagram_max(self.nodes[i].config.max_datagram);
        self.prefetcher.go_on();
        let members = (self.has_lazy_workers && self.is_stepping).then(|| self.nodes[i].engine.replicas_version());
        call(&mut self.nodes[i], now, &mut out);
        self.prefetcher.go_on();
        let Node { engine, replicas, .. } = &self.nodes[i];
        let is_idle = members.is_some_and(|before| before == engine.replicas_version())
            && !(engine.has_store_wake() || replicas.has_chores() || replicas.awaits_credit());
        if out.has_more_than_packets() || !out.hang_up.is_empty() || replicas.is_any_open() && !is_idle {
            self.hand_over(i, now, &mut out);
        }
        if let Node { claims: Some(claims), engine, .. } = &self.nodes[i] {
            claims.note_lease(engine.claims_valid_until());
        }
        for p in 0..out.len() {
            self.send(i, out.destination(p), &out.packets()[p].buf);
        }
        self.out = Some(out);
        self.prefetcher.go_on();
        self.set_deadline(i);
        self.prefetcher.go_on();
        if self.nodes[i].replicas.observer.has_lost_power() && self.nodes[i].up {
            self.power_off(i);
        }
    }

    /// Does what a driver and an application do with the output of a turn, except for sending the packets.
    #[inline(never)]
    fn hand_over(&mut self, i: NodeIndex, now: Now, out: &mut Outbox) {
        self.read_messages(i, now, out);
        let resolve = core::mem::take(&mut out.resolve);
        for seed in resolve {
            let name = &self.nodes[i].engine.seeds()[seed];
            let addrs: Vec<_> = self.names.get(name).cloned().unwrap_or_else(|| name.parse().into_iter().collect());
            self.nodes[i].engine.handle(now, Input::Resolved { seed, addrs: &addrs }, out);
        }
        if core::mem::take(&mut out.interfaces) {
            let here = [self.nodes[i].addr.ip()];
            self.nodes[i].engine.handle(now, Input::Interfaces { addrs: &here }, out);
        }
        self.park_requested(i, now, out);
        self.keep_stores(i, now, out);
        if self.nodes[i].replicas.is_any_open() {
            self.nodes[i].serve_replicas(now, out);
            if self.keep_stores(i, now, out) {
                self.nodes[i].serve_replicas(now, out);
            }
        } else {
            out.data.clear();
        }
        if let Some(unread) = &mut self.nodes[i].replicas.observer.unread {
            unread.is_any |= !(out.events.is_empty() && out.messages.is_empty() && out.completions.is_empty());
        }
        for event in out.events.drain(..) {
            self.record_event(i, event);
        }
        for message in out.messages.drain(..) {
            if let Manner::Broadcast { seq } = message.manner {
                self.on_broadcast(i, message.run, seq);
            }
            if let Manner::Query(query) = message.manner {
                self.trace = mix(self.trace ^ message.run.get() ^ !query.id ^ self.now.as_nanos());
            }
            if let Some(listener) = &mut self.listener {
                listener(self.now, i, &message);
            }
            if self.keep_events {
                self.nodes[i].messages.push((self.now, message));
            }
        }
        if out.completions.extract_if(.., |done| matches!(done, Completion::Agreed(Agreed::Flush))).count() > 0 {
            self.wake_voter_writer(i);
        }
        for completion in &out.completions {
            if let (Completion::Agreed(agreed), Some(claims)) = (completion, &mut self.nodes[i].claims) {
                claims.on_agreed(agreed);
            }
        }
        self.nodes[i].completions.append(&mut out.completions);
        self.nodes[i].streams.append(&mut out.streams);
        for question in out.questions.drain(..) {
            let verdict = self.judges.as_ref().and_then(|judges| (judges.verdict)(&question));
            if let (Some((verdict, after)), Manner::Broadcast { seq }) = (verdict, question.manner) {
                self.give_verdict(i, self.nodes[i].run, (question.run, seq), verdict, after);
            }
        }
        for joiner in out.joiners.drain(..) {
            if let Some((verdict, after)) = self.doorkeeper.and_then(|ask| ask(&joiner)) {
                self.admit(i, joiner.run, verdict, after);
            }
        }
        for run in out.hang_up.drain(..) {
            self.hang_up(i, run);
        }
    }

    pub(super) fn record_event(&mut self, i: NodeIndex, event: Event) {
        self.trace = mix(self.trace ^ event.kind as u64 ^ event.view.rotate_left(17) ^ self.now.as_nanos());
        if let Some(watcher) = &mut self.watcher {
            watcher(self.now, i, &event);
        }
        if let Some(log) = &mut self.log {
            log.push((self.now, Happening::Event(i, self.nodes[i].run, event.clone())));
        }
        let now = self.nodes[i].clock.mono(self.now);
        if let Some(sessions) = &mut self.nodes[i].sessions {
            // Like the driver of a real node, which keeps the sessions of members.
            event.runs().for_each(|(run, is_member)| sessions.set_member(now, run, is_member));
        }
        if self.keep_events {
            self.nodes[i].events.push((self.now, event));
        }
    }

    /// The application reads its messages at once. It answers requests and queries with their own data.
    fn read_messages(&mut self, i: NodeIndex, now: Now, out: &mut Outbox) {
        if out.messages.is_empty() && out.completions.is_empty() {
            return;
        }
        let mut messages = core::mem::take(&mut out.messages);
        let (mut read, mut answers_read) = (0, 0);
        loop {
            let Node { engine, unread, .. } = &mut self.nodes[i];
            if let Some(message) = messages.get(read) {
                read += 1;
                let is_direct = matches!(message.manner, Manner::Reliable | Manner::Request { .. });
                if let Some(unread) = unread.get_mut(message.body.topic()).filter(|_| is_direct) {
                    unread.push_back(message.clone());
                    continue;
                }
                engine.consumed(now, &message.into(), out);
                // The engine refuses a reply to a member that is gone.
                let _ = match message.manner {
                    Manner::Request { .. } if self.keeps_requests => Ok(()),
                    Manner::Request { id } => engine.reply(now, message.run, id, Ok(message.body.data()), out),
                    Manner::Query(query) if self.answers => {
                        engine.answer_query(now, message.run, query, Ok(message.body.data()), out)
                    }
                    _ => Ok(()),
                };
            } else if let Some(completion) = out.completions.get(answers_read) {
                answers_read += 1;
                if let Completion::Answered { answer, .. } = completion {
                    engine.consumed(now, &answer.weight().into(), out);
                }
            } else {
                break;
            }
            // Reading makes room for further messages.
            messages.append(&mut out.messages);
        }
        out.messages = messages;
    }

    /// From now on the application of `i` does not read messages and requests under that topic.
    pub fn stop_reading(&mut self, i: NodeIndex, topic: &str) {
        self.nodes[i].unread.entry(topic.into()).or_default();
    }

    pub fn has_stopped_reading(&self, i: NodeIndex, topic: &str) -> bool {
        self.nodes[i].unread.contains_key(topic)
    }

    /// The application reads at most `count` of the messages that it has not read, and replies to requests. Returns how
    /// many it read.
    pub fn read_on(&mut self, i: NodeIndex, topic: &str, count: usize) -> usize {
        let Some(unread) = self.nodes[i].unread.get_mut(topic) else { return 0 };
        let count = count.min(unread.len());
        let messages: Vec<Delivery> = unread.drain(..count).collect();
        for message in &messages {
            self.turn(i, |engine, now, out| {
                engine.consumed(now, &message.into(), out);
                if let Manner::Request { id } = message.manner {
                    // The engine refuses a reply to a member that is gone.
                    let _ = engine.reply(now, message.run, id, Ok(message.body.data()), out);
                }
            });
        }
        count
    }

    /// A paused application gives its verdict later.
    fn give_verdict(&mut self, i: NodeIndex, judge: RunId, id: (RunId, u64), verdict: Verdict, after: Duration) {
        self.after(after, move |world| {
            let node = &world.nodes[i];
            match node.state {
                _ if !node.up || node.run != judge => {}
                Machine::Running => world.turn(i, |e, now, out| e.validated(now, id.0, id.1, verdict, out)),
                _ => world.give_verdict(i, judge, id, verdict, Duration::from_millis(100)),
            }
        });
    }

    fn admit(&mut self, i: NodeIndex, joiner: RunId, verdict: Result<(), &'static str>, after: Duration) {
        let judge = self.nodes[i].run;
        self.after(after, move |world| {
            if world.nodes[i].up && world.nodes[i].run == judge {
                world.turn(i, |e, now, out| e.judged_joiner(now, joiner, verdict, out));
            }
        });
    }

    pub(super) fn set_deadline(&mut self, i: NodeIndex) {
        let node = &mut self.nodes[i];
        if let Some(hosted) = &node.hosted {
            let deadline = hosted.call(|guest| guest.deadline()).map(|at| hosted.process.world_time(at));
            return self.arm(i, deadline);
        }
        let deadline = match node.state {
            Machine::Hung { stuck: true } => node.engine.deadline_while_hung(),
            _ => node.engine.deadline(node.clock.mono(self.now)),
        };
        let deadline = deadline.map(|at| node.clock.world(at));
        self.arm(i, deadline);
    }

    fn arm(&mut self, i: NodeIndex, deadline: Option<Instant>) {
        let node = &mut self.nodes[i];
        // Like the driver of a real node: a deadline that has passed when it is set makes no tick late.
        let earliest = node.deadline.map_or(self.now, |before| before.min(self.now));
        node.deadline = deadline.map(|at| at.max(earliest));
        if let Some(at) = node.deadline {
            self.set_timer(i, at);
        }
    }

    /// An earlier timer is not replaced: when it fires, it sets the next one.
    pub(super) fn set_timer(&mut self, i: NodeIndex, at: Instant) {
        // Time must advance even if a tick does not change the deadline.
        let at = at.max(self.now + Duration::from_nanos(1));
        if self.nodes[i].timer.is_none_or(|timer| at < timer) {
            self.nodes[i].timer = Some(at);
            self.post(at, Entry::Timer(i as u32));
        }
    }
}
