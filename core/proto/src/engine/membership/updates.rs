//! Applies membership updates: changes the member table, starts rumors, and reports events.

use alloc::format;
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::iter;

use crate::engine::application::view::Warning;
use crate::engine::faults::mutants::Mutant;
use crate::engine::frames::Sender;
use crate::engine::{Engine, Life, cx};
use bruit_base::config::{Detector, Membership};
use bruit_base::cx::Cx;
use bruit_base::id::{Epoch, Incarnation, Peer, RunId, Version};
use bruit_base::outbox::{Destination, Outbox, Via};
use bruit_base::rng::mix;
use bruit_base::time::{Duration, Now};
use bruit_base::view::{EventKind, MemberState};
use bruit_base::wire::frame::{Entries, Frame, Record};
use bruit_gossip::membership::flap_damping::{Accusation, Response};
use bruit_gossip::membership::metadata::{ApplyResult, Metadata};
use bruit_gossip::membership::name_conflict::HolderStatus;
use bruit_gossip::membership::reprobe;
use bruit_gossip::membership::rumor::{Aspect, Rumor};
use bruit_gossip::membership::suspicion::{self, AccuseResult, DurationInputs};
use bruit_gossip::membership::table::{self, Ruling};

/// How many suspects are pinged immediately when this node's isolation ends. The others learn of the suspicion with
/// their next probe.
const REMINDED_MAX: usize = 4;

/// An update of a run's status.
#[derive(Clone, Copy, Debug)]
pub(in crate::engine) struct StatusNews {
    pub run: RunId,
    pub status: MemberState,
    pub incarnation: Incarnation,
    /// How long the run has had this status, in seconds. Known only for runs that are dead or have left.
    pub age: u64,
}

impl Engine {
    /// Applies the record of a member.
    pub(in crate::engine) fn apply_record(&mut self, now: Now, by: &Sender, record: Record<'_>, out: &mut Outbox) {
        let peer = self.members.find(record.run);
        if peer.and_then(|peer| self.members.get(peer)).is_some_and(|e| *e.name != *record.name) {
            self.counters.unexpected += 1;
            return;
        }
        self.apply_found_record(now, by, peer, record, out);
    }

    /// `peer` is the listed member of the record's run, and has the record's name.
    pub(in crate::engine) fn apply_found_record(
        &mut self,
        now: Now,
        by: &Sender,
        peer: Option<Peer>,
        record: Record<'_>,
        out: &mut Outbox,
    ) {
        if !record.traits.extension.is_empty() {
            self.relays.note(&record);
        }
        if record.run == self.members.local().run {
            let news =
                StatusNews { run: record.run, status: MemberState::Alive, incarnation: record.incarnation, age: 0 };
            if record.epoch > self.members.local().epoch {
                // Our WELCOME was lost: other members list this node with a higher epoch than its own.
                self.raise_epoch_above(now, Epoch(record.epoch.0 - 1));
            }
            return self.on_news_of_this_node(now, by, news, out);
        }
        if record.name == &*self.members.local().name {
            return self.on_namesake(now, by, record, out);
        }
        if let Some(peer) = peer {
            self.update_member(now, peer, by, record, out);
        } else if self.departed.is_forgotten(now, by, record.run, record.incarnation, out) {
            // An application has removed it, and its tombstone keeps it off the list.
        } else if let Some(peer) = self.members.find_name(record.name) {
            self.on_other_run(now, peer, by, record, out);
        } else if by.run != record.run && Duration::from_secs(record.age) > self.out_of_touch(now) {
            // The sender last confirmed this member longer ago than failure detection takes, so check directly whether
            // it is alive.
            self.counters.probed_first += 1;
            self.joining.contacts.call(cx!(self, now, out), record.addr, None);
            self.contact_tick(now, out);
        } else {
            self.add_member(now, by, record, out);
        }
    }

    fn add_member(&mut self, now: Now, by: &Sender, record: Record<'_>, out: &mut Outbox) {
        if self.members.is_full() && !self.evict_departed(out) {
            self.counters.members_full += 1;
            return;
        }
        let mut entry = table::entry(&record, Engine::name(&record), MemberState::Alive, now.mono);
        if self.is(Mutant::Dreamer) {
            entry.run = RunId::new(mix(entry.run.get())).expect("mixing keeps what is not zero so");
        }
        let Some(peer) = self.members.insert(entry) else { return };
        self.departed.forgotten.clear(record.run);
        self.joining.newcomer = now.mono;
        self.take_first_metadata(now, peer, by, &record, out);
        self.spread(now, peer, Aspect::Record);
        self.dissemination.rumors.on_new_member(now.mono, &self.config);
        self.report(EventKind::Join, peer, None, out);
        self.on_member_up(now, peer, false, out);
    }

    /// Applies the record of a listed run. Only the run itself changes its address or versions, and it raises its
    /// incarnation when it does.
    fn update_member(&mut self, now: Now, peer: Peer, by: &Sender, record: Record<'_>, out: &mut Outbox) {
        let Some(entry) = self.members.get(peer) else { return };
        // No signature covers the incarnation, so another member can attach a new one to an old record.
        let signed = self.identities.order_of_statements(&record, entry);
        let moved = signed.is_ge() && !entry.is_at(record.addr);
        let changed = moved || signed.is_ge() && !entry.traits().says(&record.traits);
        let older = entry.epoch < record.epoch;
        match self.rule((entry.status, entry.incarnation), (MemberState::Alive, record.incarnation)) {
            Ruling::News => {
                let refuted = record.incarnation.0.saturating_sub(entry.incarnation.0);
                let before = self.snapshot(peer);
                self.detection.damping.on_others(now.mono, &self.config, refuted);
                self.change(peer, |e| {
                    if signed.is_ge() {
                        e.adopt(&record);
                    }
                    e.epoch = e.epoch.max(record.epoch);
                    e.incarnation = record.incarnation;
                    e.note_alive(now.mono);
                });
                self.set_status(now, peer, MemberState::Alive, 0);
                self.take_metadata(now, by, &record, out);
                if changed {
                    // A status rumor would spread the new incarnation without the changed record.
                    self.dissemination.rumors.stop(Rumor { about: peer, aspect: Aspect::Status });
                }
                self.spread(now, peer, Aspect::Record);
                let kind = match before.as_ref().map(|b| b.state) {
                    Some(MemberState::Alive) if moved => Some(EventKind::Update),
                    Some(MemberState::Alive) | None => None,
                    Some(_) => Some(EventKind::Alive),
                };
                match kind {
                    Some(kind) => self.report(kind, peer, before, out),
                    None => self.views.invalidate(),
                }
                if kind == Some(EventKind::Alive) {
                    self.on_member_up(now, peer, false, out);
                }
            }
            Ruling::Known => {
                if Duration::from_secs(record.age) <= self.config.probe_interval * 2 {
                    self.members.note(peer).into_iter().for_each(|e| e.note_alive(now.mono));
                }
                if older {
                    // The member has raised its epoch above that of an earlier run (see `raise_epoch_above`).
                    self.change(peer, |e| e.epoch = record.epoch);
                    self.views.invalidate();
                    self.spread(now, peer, Aspect::Record);
                }
                if changed && (by.run == record.run || signed.is_gt()) {
                    // The incarnation arrived in a status update, without the rest of the record. The member itself is
                    // authoritative for that.
                    let before = self.snapshot(peer);
                    self.change(peer, |e| e.adopt(&record));
                    self.spread(now, peer, Aspect::Record);
                    match moved {
                        true => self.report(EventKind::Update, peer, before, out),
                        false => self.views.invalidate(),
                    }
                }
                self.take_metadata(now, by, &record, out);
            }
            Ruling::Stale => {
                self.send_its_status(now, peer, by, out);
            }
        }
    }

    /// Applies the record of another run with a listed name. The higher epoch wins, regardless of status.
    fn on_other_run(&mut self, now: Now, peer: Peer, by: &Sender, record: Record<'_>, out: &mut Outbox) {
        let Some(entry) = self.members.get(peer) else { return };
        let old = entry.run;
        if (record.epoch, record.run) < (entry.epoch, old) {
            if entry.is_live() || by.run == record.run {
                // The sender may be that run itself, unaware that it has lost its name.
                let news = self.entry_frames.record(now.mono, &self.config, entry);
                out.send(by.back, &Frame::Record(Record { state: Entries(&[]), ..news }));
            } else {
                // The run predates one that has ended, so it has ended too.
                out.send(by.back, &Frame::Dead { run: record.run, incarnation: record.incarnation, age: 0 });
            }
            return;
        }
        let before = self.snapshot(peer);
        self.detection.reprobes.end(peer);
        self.detection.suspicions.clear(peer);
        self.detection.probe.forget(old);
        self.on_run_gone(old, out);
        if before.as_ref().is_some_and(|member| member.state < MemberState::Dead) {
            self.note_departure(peer);
        }
        // Its receipts stay until they expire: the old run may be alive, and get its name back.
        self.messaging.lanes.forget(old);
        self.detection.probe.reliability.forget(old);
        self.dissemination.pulls.remove(&peer);
        self.change(peer, |e| e.begin(&record, now.mono));
        self.take_first_metadata(now, peer, by, &record, out);
        self.detection.stalls.forget(peer);
        for aspect in Aspect::ALL {
            self.dissemination.rumors.stop(Rumor { about: peer, aspect });
        }
        self.spread(now, peer, Aspect::Record);
        self.report(EventKind::Alive, peer, before, out);
        self.on_member_down(now, old, out);
        self.on_member_up(now, peer, false, out);
    }

    /// Applies an update of a run's status.
    pub(in crate::engine) fn apply_status(
        &mut self,
        now: Now,
        by: &Sender,
        news: StatusNews,
        accusers: impl Iterator<Item = RunId>,
        out: &mut Outbox,
    ) {
        if news.run == self.members.local().run {
            return self.on_news_of_this_node(now, by, news, out);
        }
        let Some(peer) = self.members.find(news.run) else {
            // An unknown run that is dead or has left does not matter. If it is alive, this node asks for its record.
            let asks = news.status == MemberState::Alive && (by.route.is_some() || by.run == news.run);
            if asks && !self.departed.is_forgotten(now, by, news.run, news.incarnation, out) {
                let runs = self.entry_frames.runs(iter::once(news.run));
                out.send(by.back, &Frame::Want { runs });
            }
            return;
        };
        let Some(entry) = self.members.get(peer) else { return };
        let hasty = self.is(Mutant::Hasty) || self.imitates_memberlist();
        match self.rule((entry.status, entry.incarnation), (news.status, news.incarnation)) {
            Ruling::News if news.status == MemberState::Dead && !hasty => {
                self.on_death_news(now, peer, by, news, out);
            }
            Ruling::News => self.change_status(now, peer, news, accusers, out),
            Ruling::Known if news.status == MemberState::Suspect => {
                self.accuse(now, peer, news.incarnation, accusers);
            }
            Ruling::Known => {}
            Ruling::Stale if news.status == MemberState::Alive => self.send_its_status(now, peer, by, out),
            Ruling::Stale => {}
        }
    }

    /// Handles a report of a death. Departure from SWIM §4.2, where Confirm overrides immediately: a member behind a
    /// bad link could get its verdict through but not its suspicion, and would then kill live members. So the death of
    /// a member that is not suspected here counts as a suspicion, which lasts long enough for a refutation to arrive,
    /// and at least as long as a stalled member's grace period. Nearly all members have received the suspicion long
    /// before, and see no delay.
    fn on_death_news(&mut self, now: Now, peer: Peer, by: &Sender, news: StatusNews, out: &mut Outbox) {
        if self.members.get(peer).is_some_and(|e| e.status == MemberState::Alive) {
            let suspect = StatusNews { status: MemberState::Suspect, ..news };
            self.change_status(now, peer, suspect, iter::once(by.run), out);
        }
        self.remember_declaration(news.run, by.run);
        // The member that reports the death may not know that the subject stalls.
        let patience = self.detection.stalls.patience(now.mono, &self.config, self.members.live_len(), peer);
        let (pace, grace) = (self.pace(), patience.max(self.config.probe_interval));
        if self.detection.suspicions.on_declared_dead(self.detection.clock.time(now.mono, pace), peer, grace) {
            self.change_status(now, peer, news, iter::empty(), out);
        }
    }

    pub(in crate::engine) fn change_status(
        &mut self,
        now: Now,
        peer: Peer,
        news: StatusNews,
        accusers: impl Iterator<Item = RunId>,
        out: &mut Outbox,
    ) {
        let before = self.snapshot(peer);
        let known = self.members.get(peer).map_or(news.incarnation, |e| e.incarnation);
        let died = u64::from(news.status == MemberState::Dead);
        self.detection.damping.on_others(now.mono, &self.config, news.incarnation.0.saturating_sub(known.0) + died);
        self.change(peer, |e| {
            e.incarnation = e.incarnation.max(news.incarnation);
            if news.status == MemberState::Alive {
                e.note_alive(now.mono);
            }
        });
        self.set_status(now, peer, news.status, news.age);
        if news.status >= MemberState::Dead {
            self.on_run_gone(news.run, out);
        }
        let kind = match news.status {
            MemberState::Alive => EventKind::Alive,
            MemberState::Suspect => EventKind::Suspect,
            MemberState::Dead => EventKind::Dead,
            MemberState::Left => EventKind::Left,
        };
        if news.status == MemberState::Suspect {
            self.counters.suspicions += 1;
            self.accuse(now, peer, news.incarnation, accusers);
            self.help_to_probe(now, peer, out);
        }
        self.dissemination.rumors.stop(Rumor { about: peer, aspect: Aspect::Record });
        self.spread(now, peer, Aspect::Status);
        let kept = self.is(Mutant::Secretive) && kind == EventKind::Suspect;
        match kept || before.as_ref().is_some_and(|b| b.state == news.status) {
            true => self.views.invalidate(),
            false => self.report(kind, peer, before, out),
        }
        match news.status {
            MemberState::Alive => self.on_member_up(now, peer, false, out),
            MemberState::Suspect => {}
            MemberState::Dead | MemberState::Left => self.on_member_down(now, news.run, out),
        }
    }

    /// Handles a probe that got neither a direct nor an indirect ACK. If few members could probe indirectly, the target
    /// is pinged again before it is suspected.
    pub(in crate::engine) fn reprobe(&mut self, now: Now, peer: Peer, out: &mut Outbox) {
        let (live, clock) = (self.members.live_len(), self.detection.clock.time(now.mono, self.pace()));
        let alive = self.members.get(peer).is_some_and(|e| e.status == MemberState::Alive);
        let shortest = suspicion::timeout(&self.config, live, usize::MAX);
        let span = reprobe::span(&self.config, live, shortest).filter(|_| alive && !self.imitates_memberlist());
        if !span.is_some_and(|span| self.detection.reprobes.begin(now.mono, clock, span, peer)) {
            self.suspect(now, peer, out);
        }
    }

    /// Suspects a member, unless flap damping holds this node back.
    pub(in crate::engine) fn suspect(&mut self, now: Now, peer: Peer, out: &mut Outbox) {
        if self.detection.damping.is_held(now.mono, &self.config) {
            return;
        }
        let me = self.members.local().run;
        let Some(entry) = self.members.get(peer) else { return };
        let incarnation = if self.is(Mutant::Usurper) { entry.incarnation.next() } else { entry.incarnation };
        let news = StatusNews { run: entry.run, status: MemberState::Suspect, incarnation, age: 0 };
        match entry.status {
            MemberState::Alive => self.change_status(now, peer, news, iter::once(me), out),
            MemberState::Suspect => self.accuse(now, peer, news.incarnation, iter::once(me)),
            MemberState::Dead | MemberState::Left => {}
        }
    }

    fn accuse(&mut self, now: Now, peer: Peer, incarnation: Incarnation, accusers: impl Iterator<Item = RunId>) {
        let (me, live) = (self.members.local().run, self.members.live_len());
        let clock = self.detection.clock.time(now.mono, self.pace());
        // If this node was reprobing the member, it counts as an accuser too, from the start of the reprobe.
        let doubted = self.detection.reprobes.end(peer);
        let accusers = accusers.chain(doubted.map(|_| me));
        let since = doubted.map_or(clock, |since| since.min(clock));
        let inputs =
            DurationInputs { live, patience: self.detection.stalls.patience(now.mono, &self.config, live, peer) };
        match self.detection.suspicions.accuse(since, &self.config, inputs, peer, incarnation, accusers) {
            // Lifeguard §IV-B: independent confirmations are gossiped on.
            AccuseResult::New | AccuseResult::Confirmed => {
                self.remember_accusers(now, peer, incarnation);
                self.spread(now, peer, Aspect::Status);
            }
            AccuseResult::Known => {}
        }
    }

    /// Sends a ping outside a probe, so a missing ACK has no effect.
    pub(in crate::engine) fn send_ping(&mut self, now: Now, peer: Peer, out: &mut Outbox) {
        if let Some(to) = self.members.get(peer).map(|e| e.to()) {
            self.detection.probe.send_ping(cx!(self, now, out), &self.members, to);
        }
    }

    /// Tells the other members if this process has stalled.
    pub(in crate::engine) fn report_own_stall(&mut self, now: Now) {
        let me = self.members.me();
        let heeded = self.config.membership == Membership::Full && self.config.stall_patience.0 > 0;
        if self.detection.stalls.on_tick(now.mono, me) && heeded && matches!(self.life, Life::Member) {
            self.counters.stalls_told += 1;
            self.spread(now, me, Aspect::Stall);
        }
    }

    /// Handles a report that a member has stalled, which gives it more time to refute.
    pub(in crate::engine) fn on_stall_news(&mut self, now: Now, run: RunId, left: Duration) {
        let Some(peer) = self.members.find(run).filter(|&peer| peer != self.members.me()) else { return };
        // This applies even to a dead member, which may be about to return.
        if self.detection.stalls.on_report(now.mono, peer, left) {
            self.spread(now, peer, Aspect::Stall);
        }
    }

    /// Probes a new suspect immediately if this node is selected. A hash of (this node, suspect) selects about
    /// `suspicion_probes` members.
    fn help_to_probe(&mut self, now: Now, peer: Peer, out: &mut Outbox) {
        let Some(entry) = self.members.get(peer) else { return };
        let me = self.members.local().run;
        let lot = mix(me.get() ^ mix(entry.run.get() ^ entry.incarnation.0));
        let share = (self.config.suspicion_probes as u128) << 64;
        if u128::from(lot) * (self.members.live_len() as u128) < share {
            match self.config.detector {
                Detector::Swim => self.detection.probe.start_probe(cx!(self, now, out), &self.members, peer, entry),
                // An ACK is a sign of life, but a missing one has no effect.
                Detector::Phi => self.detection.probe.send_ping(cx!(self, now, out), &self.members, entry.to()),
            }
        }
    }

    /// Pings a suspect, so that it can refute. With `stream_ping` it also pings by stream, in case the network drops
    /// only datagrams.
    pub(in crate::engine) fn ping_suspect(&mut self, now: Now, peer: Peer, out: &mut Outbox) {
        let Some(entry) = self.members.get(peer).filter(|e| e.status == MemberState::Suspect) else { return };
        let to = entry.to();
        self.detection.probe.send_ping(cx!(self, now, out), &self.members, to);
        if self.config.stream_ping {
            self.detection.probe.send_ping(cx!(self, now, out), &self.members, Destination { via: Via::Stream, ..to });
        }
    }

    /// Pings the suspects closest to their timeout, once this node receives packets again. Its earlier pings, or their
    /// answers, may have been lost.
    pub(in crate::engine) fn ping_next_suspects(&mut self, now: Now, out: &mut Outbox) {
        let suspects: Vec<Peer> = self.detection.suspicions.soonest().take(REMINDED_MAX).collect();
        for peer in suspects {
            self.send_ping(now, peer, out);
        }
    }

    /// Restarts a suspicion that has timed out although the suspect's heartbeats still arrive.
    pub(in crate::engine) fn restart_suspicion(&mut self, now: Now, peer: Peer, out: &mut Outbox) {
        let Some(entry) = self.members.get(peer).filter(|e| e.status == MemberState::Suspect) else { return };
        self.accuse(now, peer, entry.incarnation, iter::empty());
        self.ping_suspect(now, peer, out);
    }

    /// Declares a suspect dead after its timeout. With `buddy` the member is told too, so that it can refute if it is
    /// alive.
    pub(in crate::engine) fn declare_dead(&mut self, now: Now, peer: Peer, out: &mut Outbox) {
        let Some(entry) = self.members.get(peer).filter(|e| e.status == MemberState::Suspect) else { return };
        let (to, news) = (
            entry.to(),
            StatusNews { run: entry.run, status: MemberState::Dead, incarnation: entry.incarnation, age: 0 },
        );
        self.change_status(now, peer, news, iter::empty(), out);
        if let Some(entry) = self.members.get(peer).filter(|_| self.config.buddy) {
            out.send(to, &self.entry_frames.status(now.mono, entry, iter::empty()));
        }
    }

    pub(in crate::engine) fn set_status(&mut self, now: Now, peer: Peer, status: MemberState, age: u64) {
        if status >= MemberState::Dead && self.members.get(peer).is_some_and(|entry| entry.is_live()) {
            self.note_departure(peer);
        }
        self.change(peer, |e| {
            if e.status != status {
                e.status = status;
                e.since = now.mono - Duration::from_secs(age);
            }
        });
        if status != MemberState::Suspect {
            if let Some(run) = self.members.get(peer).map(|e| e.run) {
                self.detection.end_suspicion(now, run, status);
            }
            self.detection.reprobes.end(peer);
            self.detection.suspicions.clear(peer);
        }
        if status == MemberState::Alive {
            self.detection.heartbeats.on_life(now.mono, peer);
        }
        if status >= MemberState::Dead {
            if status == MemberState::Dead {
                self.counters.deaths += 1;
                self.dissemination.remember_death(now, peer);
            }
            if let Some(run) = self.members.get(peer).map(|e| e.run) {
                self.detection.probe.forget(run);
            }
            self.departed.schedule_sweep(now);
        }
    }

    /// Handles an update about this node. SWIM §4.2: only this node can raise its own incarnation, and it does so to
    /// refute.
    fn on_news_of_this_node(&mut self, now: Now, by: &Sender, news: StatusNews, out: &mut Outbox) {
        let ours = self.members.local().incarnation;
        let accused = matches!(news.status, MemberState::Suspect | MemberState::Dead);
        if accused && news.incarnation < ours && matches!(self.life, Life::Member) && !self.imitates_memberlist() {
            // The sender has missed an earlier refutation. No other member will tell it while it considers this node
            // dead.
            if self.joining.advertised_address.has_moved() {
                self.send_member(now, by.back, news.run, out);
            } else {
                out.send(by.back, &Frame::Alive { run: news.run, incarnation: ours });
            }
            return;
        }
        let refute = match news.status {
            MemberState::Suspect | MemberState::Dead => news.incarnation >= ours,
            // The sender reports an incarnation that this node never had. Take a higher one, or later refutations would
            // be ignored.
            MemberState::Alive => news.incarnation > ours,
            MemberState::Left => false,
        };
        if !refute || !matches!(self.life, Life::Member) || (accused && self.delays_refutation(now, news.status, out)) {
            return;
        }
        if self.is(Mutant::Resigned) {
            return;
        }
        if news.status != MemberState::Alive {
            self.counters.refutations += 1;
            // Lifeguard §IV-A: having to refute a suspicion worsens this node's local health.
            self.detection.probe.worsen_health(1, &self.config);
        }
        let (me, believes) = (self.members.me(), self.is(Mutant::Gullible));
        self.change(me, |e| {
            e.incarnation = news.incarnation.max(ours).next();
            e.status = if believes { news.status } else { e.status };
        });
        self.views.invalidate();
        // A changed address must travel with the new incarnation.
        self.spread(now, me, if self.joining.advertised_address.has_moved() { Aspect::Record } else { Aspect::Status });
    }

    /// Flap damping: whether to withhold the refutation, because this node's own link is unstable.
    fn delays_refutation(&mut self, now: Now, status: MemberState, out: &mut Outbox) -> bool {
        // Nobody can take a store's place, and a majority may need it.
        if self.is_named_store() {
            return false;
        }
        let accusation = if status == MemberState::Dead { Accusation::Dead } else { Accusation::Suspect };
        let (failing, live) = (self.detection.probe.is_failing(now.mono, &self.config), self.members.live_len());
        match self.detection.damping.on_accused(now.mono, &self.config, accusation, failing, live) {
            Response::Refute => return false,
            Response::Hold { first } if first => {
                let text = || "this node was declared dead repeatedly; it will rejoin once its probes succeed".into();
                self.views.warn(now, Warning::Held, text, out);
            }
            Response::Hold { .. } => {}
        }
        self.counters.held_back += 1;
        true
    }

    /// Handles the record of another run with this node's name. If that run has ended, this node takes a higher epoch.
    /// If it is alive with a higher epoch, or is a later start of this node's identity, this node loses the name.
    fn on_namesake(&mut self, now: Now, by: &Sender, record: Record<'_>, out: &mut Outbox) {
        let started = self.order_of_own_runs(&record);
        if started == Some(Ordering::Greater) {
            // A member that lists that run rejects all earlier ones, regardless of epoch, even if that run is dead.
            return self.lose_name(now, record, out);
        }
        let me = self.members.local();
        if (record.epoch, record.run) < (me.epoch, me.run) {
            return;
        }
        if me.is_at(record.addr) || started == Some(Ordering::Less) {
            // This node has the other run's address or identity, so that run has ended, unless the two overlap in a hot
            // restart.
            if self.is_closing() || self.joining.overlap.may_reclaim(now.mono, record.run, self.config.probe_interval) {
                self.raise_epoch_above(now, record.epoch);
                // The sender has ignored this run's messages. A leave has no time for gossip and retransmission
                // timeouts.
                self.send_member(now, by.back, self.run(), out);
                self.messaging.lanes.on_severed(cx!(self, now, out), by.run);
            }
            return;
        }
        let at = Destination { addr: record.addr, run: Some(record.run), via: Via::Datagram };
        // Other members list that run. If it is dead, they detect that within this time.
        let patience =
            self.detection.probe.longest(&self.config) + suspicion::timeout(&self.config, self.members.live_len(), 0);
        match self.dispute_name(now, record.run, at, patience, out) {
            HolderStatus::Ping | HolderStatus::Waiting => {}
            HolderStatus::Silent => self.raise_epoch_above(now, record.epoch),
            HolderStatus::Answered => self.lose_name(now, record, out),
        }
    }

    fn lose_name(&mut self, now: Now, record: Record<'_>, out: &mut Outbox) {
        self.end_farewell(out);
        self.joining.contacts.abandon(out);
        self.life = Life::Silent;
        let winner = table::entry(&record, Engine::name(&record), MemberState::Alive, now.mono);
        self.joining.refusal = Some(format!("name in use: {} runs at {}", winner.name, winner.addr()));
        self.views.conflict(&winner, out);
    }

    /// Applies the metadata in a new run's record, so that the JOIN or ALIVE event that follows includes it.
    fn take_first_metadata(&mut self, now: Now, peer: Peer, by: &Sender, record: &Record<'_>, out: &mut Outbox) {
        if record.state.0.is_empty() {
            return self.take_metadata(now, by, record, out);
        }
        self.views.snapshots.forget(peer);
        let applied = self.apply_signed(peer, |s| s.apply(now.mono, Version(0), record.version, true, record.state));
        self.counters.state_refused += u64::from(applied == Some(ApplyResult::TooBig));
    }

    /// Applies the metadata in a listed member's record.
    fn take_metadata(&mut self, now: Now, by: &Sender, record: &Record<'_>, out: &mut Outbox) {
        if record.version == Version(0) {
            return;
        }
        if record.state.0.is_empty() {
            return self.on_newer_metadata(now, by, record.run, record.version, out);
        }
        self.apply_metadata(now, by, record.run, record.version, out, |s| {
            s.apply(now.mono, Version(0), record.version, true, record.state)
        });
    }

    /// Applies a change of a member's metadata.
    pub(in crate::engine) fn apply_metadata(
        &mut self,
        now: Now,
        by: &Sender,
        run: RunId,
        to: Version,
        out: &mut Outbox,
        apply: impl FnOnce(&mut Metadata) -> ApplyResult,
    ) {
        let Some(peer) = self.members.find(run).filter(|&p| p != self.members.me()) else { return };
        let known = |e: &table::Entry| e.metadata.version() >= to || !e.is_live();
        if self.members.get(peer).is_none_or(known) {
            return;
        }
        let before = self.snapshot(peer);
        match self.apply_signed(peer, apply) {
            Some(ApplyResult::Changed) => {
                self.views.snapshots.forget(peer);
                self.dissemination.pulls.remove(&peer);
                self.spread(now, peer, Aspect::Metadata);
                // A change of only its open collections causes no event.
                let after = self.snapshot(peer);
                if before.as_ref().map(|member| &member.meta) != after.as_ref().map(|member| &member.meta) {
                    self.report(EventKind::Update, peer, before, out);
                }
            }
            Some(ApplyResult::Gap) => {
                self.pull_metadata(now, by, peer, out);
            }
            Some(ApplyResult::TooBig) => self.counters.state_refused += 1,
            Some(ApplyResult::Known | ApplyResult::Forged) | None => {}
        }
    }

    /// Pulls a member's metadata from the sender, if `version` is newer than the local copy.
    pub(in crate::engine) fn on_newer_metadata(
        &mut self,
        now: Now,
        by: &Sender,
        run: RunId,
        version: Version,
        out: &mut Outbox,
    ) {
        let Some(peer) = self.members.find(run).filter(|&p| p != self.members.me()) else { return };
        if self.members.get(peer).is_none_or(|e| e.metadata.version() >= version) {
            return;
        }
        self.pull_metadata(now, by, peer, out);
    }

    /// Whether no member has answered this node for longer than [`Engine::out_of_touch`].
    pub(in crate::engine) fn is_out_of_touch(&self, now: Now) -> bool {
        let quiet = self.entry_frames.quiet(now.mono);
        // Every ACK and every tick calls this, so skip the logarithms unless the silence could be long enough.
        quiet > self.config.probe_interval * 10 && quiet > self.out_of_touch(now)
    }

    /// The worst-case failure detection time. A node is out of touch if no member has answered it for longer.
    pub(in crate::engine) fn out_of_touch(&self, now: Now) -> Duration {
        let max = suspicion::timeout(&self.config, self.members.live_len().max(100), 0);
        max + self.detection.stalls.longest(now.mono, &self.config)
            + self.detection.heartbeats.patience(&self.config)
            + self.config.probe_interval * 10
    }
}
