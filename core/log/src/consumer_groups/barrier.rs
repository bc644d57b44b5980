//! A read barrier for an ordered group: before it runs a new writer's jobs, the coordinator's replica gets every event
//! that the other replicas have. That includes those confirmed before the writer opened the log.
//!
//! ```text
//! open ──the log has a new writer──▶ asking ──the replicas have answered, and their events are here──▶ open
//! ```

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::Cx;
use super::confirmation::{has_store_majority, majority};
use super::election::SILENCE;
use super::link::{HEARTBEAT, Link, Links};
use super::messages::Subject;
use crate::dot_set::DotSet;
use crate::mutants::Mutant;
use crate::replica::Log;
use bruit_base::time::Instant;
use bruit_data::replication::version_vector::{Dot, VersionVector, Writer};

#[derive(Debug, Default)]
pub struct Barrier {
    /// The events before this position need no further barrier.
    pub cleared: u64,
    /// Whatever must run before them is stored before this position.
    pub horizon: u64,
    /// The number of writers when the last barrier began.
    writers: usize,
    pending: Option<Pending>,
}

#[derive(Debug)]
struct Pending {
    number: u64,
    /// The log's end when it began.
    end: u64,
    since: Instant,
    /// The replicas that are not asked again before `ask_at`.
    asked: Vec<Writer>,
    ask_at: Instant,
    /// For each replica that has answered, its events that this one still lacks.
    answers: BTreeMap<Writer, Vec<Dot>>,
}

impl Barrier {
    pub fn step(&mut self, cx: &mut Cx<'_>, links: &Links) {
        let (now, end, writers) = (cx.now.mono, cx.log.range().end, cx.log.known().len());
        if self.pending.is_none() && core::mem::replace(&mut self.writers, writers) != writers {
            let number = cx.next_serial();
            self.pending =
                Some(Pending { number, end, since: now, asked: Vec::new(), ask_at: now, answers: BTreeMap::new() });
        }
        let Some(pending) = &mut self.pending else { return self.cleared = end };
        let is_asked = |link: &Link| link.is_live_replica() && !link.is_legacy && now.since(link.heard_at) < SILENCE;
        let asked = links.iter().filter(|(_, link)| is_asked(link) && !cx.log.rules.lack(Mutant::SkipsBarrier));
        let asked = Vec::from_iter(asked.map(|(&opening, link)| (opening, link.run)));
        pending.answers.retain(|opening, _| links.get(opening).is_some_and(is_asked));
        pending.answers.values_mut().for_each(|dots| dots.retain(|&dot| !cx.log.known().covers(dot)));
        let source = asked.iter().find(|(opening, _)| pending.answers.get(opening).is_some_and(|it| !it.is_empty()));
        let is_late = now.since(pending.since) >= HEARTBEAT;
        let needed = if is_late { asked.len().min(majority(cx.log)) } else { asked.len() };
        let has_majority = has_store_majority(cx.log, links, |opening, _| pending.answers.contains_key(&opening));
        if source.is_none() && pending.answers.len() >= needed && has_majority != Some(false) {
            (self.cleared, self.horizon, self.pending) = (pending.end, end, None);
            return self.step(cx, links);
        }
        if now.since(pending.since) > SILENCE * 2 {
            let text = "its ordered jobs wait until this member has the other replicas' events; check the network";
            cx.warning = Some(text.into());
        }
        if pending.ask_at <= now {
            (pending.asked, pending.ask_at) = (Vec::new(), now + HEARTBEAT);
            if let Some(&(_, run)) = source.filter(|_| cx.log.repair.is_idle()) {
                cx.log.fetch_from(cx.now, run, cx.out);
            }
        }
        // Only a replica's first status shows that it knows the question.
        for &(opening, run) in asked.iter().filter(|(opening, _)| links[opening].is_synced) {
            if !pending.answers.contains_key(&opening) && !pending.asked.contains(&opening) {
                let active = Vec::from_iter(cx.log.repair.outline(cx.log.known()).dots.iter().map(|dot| dot.writer));
                let rest = fingerprint_without(cx.log.known(), &active);
                cx.send((opening, run), Subject::Compare { number: pending.number, active, rest }, &[]);
                pending.asked.push(opening);
            }
        }
    }

    pub fn is_pending(&self) -> bool {
        self.pending.is_some()
    }

    pub fn on_answer(&mut self, from: Writer, number: u64, events: &DotSet) {
        if let Some(pending) = self.pending.as_mut().filter(|pending| pending.number == number) {
            pending.answers.insert(from, events.runs().map(|(first, seq)| Dot { seq, ..first }).collect());
        }
    }
}

/// A replica's events, without those of past writers if the coordinator has the same.
pub fn answer(log: &Log, active: &[Writer], rest: u64) -> DotSet {
    if fingerprint_without(log.known(), active) != rest {
        return DotSet::up_to(log.known());
    }
    active.iter().map(|&writer| (Dot { writer, seq: 1 }, log.known().get(writer))).collect()
}

fn fingerprint_without(known: &VersionVector, writers: &[Writer]) -> u64 {
    let dots = writers.iter().map(|&writer| Dot { writer, seq: known.get(writer) }).filter(|dot| dot.seq > 0);
    dots.map(Dot::mark).fold(known.fingerprint(), u64::wrapping_sub)
}
