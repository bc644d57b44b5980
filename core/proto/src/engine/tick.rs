//! Timer handling.

use super::application::view::Warning;
use super::faults::mutants::Mutant;
use super::{Engine, Life, cx};
use bruit_base::cx::Cx;
use bruit_base::outbox::{Destination, Outbox};
use bruit_base::time::Now;
use bruit_base::view::{Event, EventKind};
use bruit_base::wire::frame::{Frame, SHOWS_METADATA};
use bruit_base::wire::{PROTOCOL_MAX, PROTOCOL_MIN};
use bruit_gossip::membership::anti_entropy::Due;
use bruit_gossip::membership::join::CallFrame;
use bruit_gossip::membership::reprobe::Due as Reprobed;
use bruit_gossip::membership::suspicion::ExpiredSuspicion;

impl Engine {
    pub(super) fn tick(&mut self, now: Now, out: &mut Outbox) {
        let me = self.members.local().run;
        self.broadcasts.tree.note_tick(cx!(self, now, out), me);
        if matches!(self.life, Life::Leaving { .. }) {
            return self.farewell(now, out);
        }
        self.report_own_stall(now);
        self.stall.on_tick(now.mono, &self.config, self.paused.is_none() && self.members.live_len() > 1);
        while let Some(peer) = self.detection.probe.on_deadline(cx!(self, now, out), &self.members) {
            self.on_silence(now, peer, out);
        }
        if self.detection.probe.is_failing(now.mono, &self.config) {
            self.detection.damping.on_failing(now.mono, &self.config);
        }
        while let Some(peer) = self.detection.heartbeats.on_deadline(cx!(self, now, out), &self.members) {
            self.counters.silent += 1;
            self.members.get(peer).into_iter().for_each(|entry| self.detection.probe.reliability.on_silence(entry.run));
            self.suspect(now, peer, out);
            self.ping_suspect(now, peer, out);
        }
        if !self.is_paused() {
            self.watch_over_others(now, out);
        }
        self.broadcast_tick(now, out);
        self.membership_tick(now, out);
        self.introduce_joiners(now, out);
        self.relay_tick(now, out);
        self.contact_tick(now, out);
        self.direct_tick(now, out);
        self.query_tick(now, out);
        self.stream_tick(now, out);
        if !self.are_services_idle() {
            self.each_service(|service, engine| service.on_tick(engine, now, out));
        }
        self.report_tick(now, out);
        self.send_data_backlog(now, out);
        self.wake_if_due(now, out);
        self.expire_metadata(now);
        self.forget_the_gone(now, out);
        self.settle(now, out);
    }

    /// Runs the timers of reprobes, suspicions and anti-entropy.
    fn watch_over_others(&mut self, now: Now, out: &mut Outbox) {
        while let Some(due) = self.detection.reprobes.on_deadline(now.mono) {
            match due {
                Reprobed::Ping(peer) => self.send_ping(now, peer, out),
                Reprobed::Suspect(peer) => {
                    self.suspect(now, peer, out);
                    self.detection.reprobes.end(peer);
                }
            }
        }
        let pace = self.pace();
        let clock = self.detection.clock.tick(now.mono, pace);
        while let Some(ExpiredSuspicion { peer, declared }) = self.detection.suspicions.on_deadline(clock) {
            match self.watches() && !declared && self.detection.heartbeats.is_in_time(now.mono, peer) {
                // The member is alive, and does not know that it is suspected.
                true => self.restart_suspicion(now, peer, out),
                false => self.declare_dead(now, peer, out),
            }
        }
        match self.dissemination.anti_entropy.on_deadline(cx!(self, now, out), &self.members) {
            Some(Due::Compare) => self.compare(now, out),
            Some(Due::Exchange) => {
                let mut with = None;
                self.choose_partners(1, |partner| with = Some(partner));
                with.into_iter().for_each(|with| self.exchange(now, with, out));
            }
            None => {}
        }
    }

    /// Once gossip has died down, pings a random member to compare table fingerprints.
    fn compare(&mut self, now: Now, out: &mut Outbox) {
        if self.is(Mutant::Incurious) {
            return;
        }
        if let Some(to) = self.draw_one() {
            self.detection.probe.send_ping(cx!(self, now, out), &self.members, to);
        }
    }

    pub(super) fn draw_one(&mut self) -> Option<Destination> {
        let mut drawn = None;
        self.members.draw(&mut self.rng, 1, |_| false, |_, e| drawn = Some(e.to()));
        drawn
    }

    /// Sends the join frames that are due.
    pub(super) fn contact_tick(&mut self, now: Now, out: &mut Outbox) {
        let doubts = self.is_out_of_touch(now);
        self.joining.contacts.set_doubts(now.mono, &self.config, doubts);
        while let Some(frame) = self.joining.contacts.on_deadline(cx!(self, now, out), &self.members) {
            let seeks = self.broadcasts.seeks(&self.config, now);
            let record = self.entry_frames.record(now.mono, &self.config, self.members.local());
            if record.version.0 > 0 && record.state.0.is_empty() && record.traits.flags & SHOWS_METADATA == 0 {
                self.add_flags(SHOWS_METADATA);
            }
            let me = self.members.local();
            match frame {
                CallFrame::Hello { addr, via } => {
                    let app = (self.config.app_version, self.config.app_version_min);
                    let hello =
                        Frame::Hello { protocol: (PROTOCOL_MIN, PROTOCOL_MAX), app, name: &me.name, epoch: me.epoch };
                    out.send(Destination { addr, run: None, via }, &hello);
                }
                CallFrame::Join { addr, run, cookie, via } => {
                    let record = self.entry_frames.record(now.mono, &self.config, me);
                    out.send(Destination { addr, run: Some(run), via }, &Frame::Join { cookie, record, seeks });
                }
                CallFrame::TablePull { addr, run, cursor, via } => {
                    out.send(Destination { addr, run: Some(run), via }, &Frame::TablePull { cursor });
                }
            }
        }
        if let Some(text) = self.joining.contacts.seed_warning(now.mono, &self.members, &self.config.seeds) {
            self.views.warn(now, Warning::Alone, || text, out);
        }
    }

    fn settle(&mut self, now: Now, out: &mut Outbox) {
        if self.joining.settles_at(&self.config).is_some_and(|at| at <= now.mono) {
            self.joining.settled = true;
            out.events.push(Event::new(EventKind::Settled, self.views.version));
        }
    }
}
