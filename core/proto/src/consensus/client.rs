//! A member's side: it asks voters, renews its session, and knows what it holds.
//!
//! ```text
//! no session ──Request──▶ a ticket ──Request(open)──▶ open ──each quarter of a lease──▶ renewed
//!      ▲                                               │ no confirmed reply for one lease: all claims are lost
//!      └───────────────────────────────────────────────┘
//! ```
//! **What it holds.** A claim is valid for one lease after the client *sent* the last request that was confirmed. Its clock runs on
//! while the process is stopped or the machine sleeps, so a client that was away learns of its loss before it does anything.
//!
//! **Acts** are numbered. One without an answer is sent again, with its number. If the session ends meanwhile, a claim is made anew
//! in the next session; whether a write was done is unknown.
//!
//! **Handing over.** From the call on, the claim may be another member's, and only the answer says whose it is. So it is not said to
//! hold its key until the voters have refused.
//!
//! **Delegation.** A claim can cover another process, which was told how long the lease lasts. Until then the claim is not released,
//! whatever becomes of it here: it *lingers*.
//!
//! **Rivals.** If another group has granted claims, this client accepts no grant until that group's leases have run out (the
//! *embargo*), has the voters raise their tokens above the rival's, and gives up claims for which the rival has issued higher ones.
//!
//! Nothing is sent while there is nothing to hold, to ask or to watch: the session then runs out by itself.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use super::group::{Cx, Say};
use super::machine::UNSETTLED_MAX;
use super::mutants::{Mutant, Rules};
use super::raft::bootstrap::NUMBER_MAX;
use crate::id::{NodeName, RunId};
use crate::outbox::Agreed;
use crate::time::{Duration, Instant};
use crate::wire::agreement::{
    Act, Answer, Bytes, Entry, LIST_MAX, News, Refusal, Reply, Request, Standing, Watch, Write,
};
use crate::wire::announcement::Grants;

/// Unanswered requests double the pause this often.
const DOUBLINGS: u32 = 3;

#[derive(Debug)]
pub struct Client {
    run: RunId,
    name: NodeName,
    rules: Rules,
    /// Voters that may be asked, and the one that is.
    voters: Vec<RunId>,
    gateway: Option<RunId>,
    /// Voters that have not answered, and until when others are asked instead, also if these lead.
    silent: BTreeMap<RunId, Instant>,
    session: Session,
    lease: Duration,
    /// The highest number that this member has heard of, in any generation.
    remembers: u64,
    /// The newest commands that the group takes.
    commands: u32,
    /// The last number that was given to an act.
    last: u64,
    acts: BTreeMap<u64, Pending>,
    claims: BTreeMap<u64, Holding>,
    /// Claims that are over for this member, and when the voters may learn that.
    lingering: BTreeMap<u64, Instant>,
    /// What other groups have granted, and until when no grant is accepted because of them.
    rivals: Grants,
    embargo: Instant,
    /// A grant came with a token that is too low. The claim has to be made again in a new session.
    needs_new_session: bool,
    /// The leader that confirmed the last request.
    leader: Option<RunId>,
    watches: BTreeMap<Bytes, Watching>,
    /// This member leaves. Its copies stay readable, but are no longer kept up to date.
    has_ended: bool,
    /// The last request.
    sent: Instant,
    /// The last request that was confirmed.
    heard: Option<Instant>,
    /// Since when a reply is missing, and how often there was none.
    asked: Option<Instant>,
    tries: u32,
    /// When something new is to be said.
    news: Option<Instant>,
    renewed: Instant,
    /// Since when there is something that the leader may not know yet: a claim was dropped, or the voters are new and have to hear
    /// what this member remembers. Requests since then are renewals.
    untold: Option<Instant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Session {
    /// With this ticket one may begin, if there is one.
    None {
        ticket: u64,
    },
    Open {
        ticket: u64,
        until: Instant,
    },
}

#[derive(Debug)]
struct Pending {
    act: Act,
    /// When it was sent last.
    sent: Option<Instant>,
    /// The session in which it was sent. 0: in none.
    session: u64,
}

#[derive(Debug)]
struct Holding {
    claim: Act,
    /// `None`: the act has no answer yet.
    standing: Option<Standing>,
    /// When the first answer came. A request from before may have overtaken the act, and then the leader did not know the claim.
    since: Instant,
    /// Until then another process may work under it.
    delegated: Instant,
}

impl Holding {
    fn fence(&self) -> Option<u64> {
        match self.standing {
            Some(Standing::Holds(fence)) => Some(fence),
            _ => None,
        }
    }

    fn is_exceeded_by(&self, rivals: &Grants, fence: u64) -> bool {
        matches!(&self.claim, Act::Claim { key, .. } if rivals.may_exceed(key, fence))
    }
}

/// A copy of all keys under a prefix.
#[derive(Debug, Default)]
struct Watching {
    version: u64,
    gone: u64,
    entries: BTreeMap<Bytes, Entry>,
    /// Keys that were known before the copy was begun anew, and may be deleted.
    doubtful: BTreeSet<Bytes>,
    /// The copy contains everything that was agreed on before this time.
    current: Option<Instant>,
}

impl Watching {
    /// Asks for all keys again. The copy stays readable meanwhile.
    fn restart(&mut self) {
        (self.version, self.gone) = (0, 0);
    }
}

impl Client {
    pub fn new(run: RunId, name: NodeName, rules: Rules) -> Client {
        Client {
            run,
            name,
            rules,
            voters: Vec::new(),
            gateway: None,
            silent: BTreeMap::new(),
            session: Session::None { ticket: 0 },
            lease: Duration::ZERO,
            remembers: 0,
            commands: 0,
            last: 0,
            acts: BTreeMap::new(),
            claims: BTreeMap::new(),
            lingering: BTreeMap::new(),
            rivals: Grants::default(),
            embargo: Instant::ZERO,
            needs_new_session: false,
            leader: None,
            watches: BTreeMap::new(),
            has_ended: false,
            sent: Instant::ZERO,
            heard: None,
            asked: None,
            tries: 0,
            news: None,
            renewed: Instant::ZERO,
            untold: None,
        }
    }

    /// The voters that this member knows. It asks any of them.
    pub fn on_voters(&mut self, now: Instant, voters: impl Iterator<Item = RunId>) {
        let old = core::mem::replace(&mut self.voters, voters.collect());
        if self.remembers > 0 && self.voters.iter().any(|run| !old.contains(run)) {
            (self.untold, self.news) = (Some(now), Some(now));
        }
        self.silent.retain(|run, _| self.voters.contains(run));
        self.gateway = self.gateway.filter(|run| self.voters.contains(run)).or(self.voters.first().copied());
    }

    /// This member follows an unrelated group from now on, whose tokens begin at `generation`. Call it after [`Client::on_voters`].
    pub fn on_other_group(&mut self, now: Instant, generation: u32, events: &mut Vec<Agreed>) {
        let is_led = self.leader.is_some_and(|leader| self.voters.contains(&leader));
        match self.session {
            // The voters have kept their names, and answered before gossip did.
            Session::Open { ticket, .. } if is_led && ticket >> 32 >= generation.into() => {}
            Session::Open { ticket, .. } => self.lose(now, ticket, events),
            Session::None { .. } => self.watches.values_mut().for_each(Watching::restart),
        }
    }

    /// Other groups have granted claims, whose leases may run for `rivals.lease_ms` from now.
    pub fn on_rivals(&mut self, now: Instant, rivals: Grants, events: &mut Vec<Agreed>) {
        if rivals.lease_ms > 0 {
            self.impose_embargo(now + rivals.lease());
        }
        if rivals.keys == 0 || self.rules.lack(Mutant::KeepsLowTokens) {
            return;
        }
        // The voters cannot raise their tokens above a higher number.
        let rivals = Grants { top: rivals.top.min(NUMBER_MAX - 1), ..rivals };
        self.rivals = self.rivals.merge(rivals);
        let highest = u64::from(rivals.top) << 32 | u64::from(u32::MAX);
        if highest > self.remembers {
            self.remembers = highest;
            self.probe(now);
        }
        let is_low = |holding: &Holding| holding.fence().is_some_and(|fence| holding.is_exceeded_by(&rivals, fence));
        let low: Vec<u64> =
            self.claims.iter().filter(|(_, holding)| is_low(holding)).map(|(&claim, _)| claim).collect();
        for claim in low {
            events.push(Agreed::Lost { claim });
            self.release(now, claim);
        }
    }

    fn impose_embargo(&mut self, until: Instant) {
        if !self.rules.lack(Mutant::NoEmbargo) {
            self.embargo = self.embargo.max(until);
        }
    }

    #[cfg(feature = "testing")]
    pub fn set_rules(&mut self, rules: Rules) {
        self.rules = rules;
    }

    // --- what the application wants. Everything returns the number of its act ---

    pub fn claim(&mut self, now: Instant, key: &Bytes, permits: u32, priority: u32, waits: bool) -> u64 {
        let claim = Act::Claim { key: key.clone(), permits, priority, waits };
        let number = self.act(now, claim.clone());
        self.claims.insert(number, Holding { claim, standing: None, since: Instant::ZERO, delegated: Instant::ZERO });
        number
    }

    /// Ends a claim. `Some`: an [`Agreed::Done`] with that number says when others can have the key. `None`: it held nothing.
    pub fn release(&mut self, now: Instant, claim: u64) -> Option<u64> {
        let holding = self.claims.remove(&claim)?;
        if now < holding.delegated {
            self.lingering.insert(claim, holding.delegated);
            return None;
        }
        if let Some(fence) = holding.fence() {
            return Some(self.act(now, Act::Release { claim, fence }));
        }
        // It may be granted at this moment. The leader ends what a renewal does not list.
        self.acts.remove(&claim);
        self.renew_soon(now);
        None
    }

    /// Another process may work under the claim until that time, so nothing releases it earlier. Delegate a claim of
    /// [`DELEGATION_KEY`](crate::wire::agreement::DELEGATION_KEY) with it. `Instant::ZERO`: that work has ended.
    pub fn delegate(&mut self, claim: u64, until: Instant) {
        if let Some(holding) = self.claims.get_mut(&claim).filter(|_| !self.rules.lack(Mutant::DropsDelegates)) {
            holding.delegated = until;
        }
    }

    fn renew_soon(&mut self, now: Instant) {
        if let Session::Open { .. } = self.session {
            self.probe(now);
        }
    }

    /// Asks the voters until a majority answers. [`Client::heard`] then reaches `now`.
    pub fn probe(&mut self, now: Instant) {
        (self.untold, self.news) = (Some(now), Some(now));
    }

    /// When the last request was sent that a majority has confirmed.
    pub fn heard(&self) -> Option<Instant> {
        self.heard
    }

    /// Whether any claim is granted.
    pub fn holds_any(&self) -> bool {
        self.claims.values().any(|holding| holding.fence().is_some())
    }

    /// How many claims it has.
    pub fn len(&self) -> usize {
        self.claims.len() + self.lingering.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// How many prefixes it watches.
    pub fn watches(&self) -> usize {
        self.watches.len()
    }

    pub fn run(&self) -> RunId {
        self.run
    }

    /// Ends all claims, because this member leaves. The events invalidate them before a message can release them. Without
    /// `releases` the voters are not told, and the lease runs out. It is done when [`Client::is_idle`].
    pub fn end_all(&mut self, now: Instant, releases: bool, events: &mut Vec<Agreed>) {
        let lease_end = self.valid_until().filter(|_| !releases);
        for (claim, holding) in core::mem::take(&mut self.claims) {
            events.push(Agreed::Withdrawn { claim });
            let until = lease_end.unwrap_or(holding.delegated);
            if holding.fence().is_some() && now < until {
                self.lingering.insert(claim, until);
            }
        }
        (self.acts, self.untold, self.has_ended) = (BTreeMap::new(), None, true);
        self.renew_soon(now);
    }

    /// Gives what the claim holds to a member that waits for it. `None`: it holds nothing. Until the answer comes, nobody knows who
    /// has the key, and [`Client::check`] does not say that this claim does.
    pub fn hand_over(&mut self, now: Instant, claim: u64, to: NodeName) -> Option<u64> {
        let fence = self.check(now, claim)?;
        Some(self.act(now, Act::HandOver { claim, fence, to }))
    }

    pub fn write(&mut self, now: Instant, writes: Vec<Write>) -> u64 {
        self.act(now, Act::Write { writes })
    }

    fn act(&mut self, now: Instant, act: Act) -> u64 {
        self.last += 1;
        self.acts.insert(self.last, Pending { act, sent: None, session: 0 });
        self.news = Some(now);
        self.last
    }

    /// Nobody waits for that act's answer any more. It may be done all the same. A claim that is being handed over needs the answer.
    pub fn forget(&mut self, number: u64) {
        if self.acts.get(&number).is_some_and(|pending| !matches!(pending.act, Act::HandOver { .. })) {
            self.acts.remove(&number);
        }
    }

    /// Keeps a copy of all keys under that prefix.
    pub fn watch(&mut self, now: Instant, prefix: &Bytes) {
        self.watches.entry(prefix.clone()).or_default();
        self.news = Some(now);
    }

    pub fn unwatch(&mut self, prefix: &Bytes) {
        self.watches.remove(prefix);
    }

    // --- what it knows ---

    /// The fence of a claim that is not known to be lost.
    pub fn check(&self, now: Instant, claim: u64) -> Option<u64> {
        match (self.session, self.claims.get(&claim)?.standing) {
            (Session::Open { until, .. }, Some(Standing::Holds(fence))) => {
                let is_current = now < until || self.rules.lack(Mutant::Timeless);
                (is_current && !self.is_moving(claim)).then_some(fence)
            }
            _ => None,
        }
    }

    /// The claim is being handed over, and the voters have not answered yet.
    pub fn is_moving(&self, claim: u64) -> bool {
        let moves = |pending: &Pending| matches!(pending.act, Act::HandOver { claim: moved, .. } if moved == claim);
        self.acts.values().any(moves) && !self.rules.lack(Mutant::HoldsOn)
    }

    /// Until when its claims are valid, if nothing more is heard.
    pub fn valid_until(&self) -> Option<Instant> {
        match self.session {
            Session::Open { until, .. } => Some(until),
            Session::None { .. } => None,
        }
    }

    /// The keys under a watched prefix, as they were at some time.
    pub fn entries(&self, prefix: &Bytes) -> impl Iterator<Item = &Entry> {
        self.watches.get(prefix).into_iter().flat_map(|watching| watching.entries.values())
    }

    /// [`Client::entries`] contains everything that was agreed on before this time.
    pub fn current(&self, prefix: &Bytes) -> Option<Instant> {
        self.watches.get(prefix)?.current
    }

    /// Asks at once, so that [`Client::current`] reaches `now`.
    pub fn refresh(&mut self, now: Instant) {
        self.news = Some(now);
    }

    /// Within twice the time in which sessions are renewed.
    pub fn reaches_quorum(&self, now: Instant) -> bool {
        self.heard.is_some_and(|at| now < at + self.lease / 2)
    }

    /// The newest commands that the group takes; 0: it was not heard yet.
    pub fn commands(&self) -> u32 {
        self.commands
    }

    /// There is nothing to hold, to ask or to watch.
    pub fn is_idle(&self) -> bool {
        let watches = !self.watches.is_empty() && !self.has_ended;
        self.acts.is_empty() && self.claims.is_empty() && !watches && self.untold.is_none()
    }

    // --- what comes ---

    pub fn on_reply(&mut self, now: Instant, reply: Reply, events: &mut Vec<Agreed>) {
        let stamp = Instant::from_nanos(reply.stamp);
        if reply.client != self.run || stamp > now {
            return;
        }
        let last_lease = core::mem::replace(&mut self.lease, Duration::from_millis(reply.lease.into()));
        if last_lease > self.lease {
            // A new generation rests for its own lease, and the holders of the last one have a longer one.
            self.impose_embargo(now + last_lease);
        }
        self.remembers = self.remembers.max(reply.ticket);
        self.commands = reply.commands;
        if reply.stamp > 0 {
            // One hop less, if this member can reach it.
            if self.silent.get(&reply.leader).is_none_or(|&until| until <= now) {
                self.gateway = Some(reply.leader);
            }
            (self.heard, self.leader) = (self.heard.max(Some(stamp)), Some(reply.leader));
            // Later requests may still be answered.
            (self.asked, self.tries) = ((stamp < self.sent).then_some(now), 0);
            self.untold = self.untold.filter(|&since| stamp < since);
        }
        let confirmed = if self.rules.lack(Mutant::CountsFromReceipt) { now } else { stamp };
        let until = confirmed + self.lease;
        match self.session {
            Session::None { ticket } if reply.session == ticket && ticket > 0 && reply.is_open && now < until => {
                self.session = Session::Open { ticket, until };
                // Acts have waited for the session.
                self.news = self.news.or((!self.acts.is_empty()).then_some(now));
            }
            // Only the answer to a request without a session, or to one that was refused, has a ticket for the next.
            Session::None { ticket } if reply.session == ticket && !reply.is_open && reply.stamp > 0 => {
                self.session = Session::None { ticket: reply.ticket };
                self.news = Some(now);
            }
            Session::Open { ticket, until: known } if reply.session == ticket && reply.is_open && reply.stamp > 0 => {
                self.session = Session::Open { ticket, until: known.max(until) };
            }
            Session::Open { ticket, .. } if reply.session == ticket && !reply.is_open => {
                self.lose(now, ticket, events);
            }
            _ => {}
        }
        if matches!(self.session, Session::Open { ticket, .. } if ticket == reply.session) {
            reply.answers.into_iter().for_each(|(number, answer)| self.on_answer(now, number, answer, events));
            for (claim, standing) in reply.claims {
                self.on_standing((now, stamp), claim, standing, events);
            }
        }
        for news in reply.news {
            self.on_news(now, stamp, reply.ticket, news, events);
        }
    }

    fn on_answer(&mut self, now: Instant, number: u64, answer: Answer, events: &mut Vec<Agreed>) {
        let Some(Pending { act, .. }) = self.acts.remove(&number) else { return };
        if let Act::HandOver { claim, .. } = act {
            let is_kept = matches!(answer, Answer::Refused(_));
            if is_kept && self.claims.contains_key(&claim) {
                events.push(Agreed::Kept { claim });
            } else if !is_kept && self.claims.remove(&claim).is_some() {
                events.push(Agreed::Lost { claim });
            }
        }
        let Some(holding) = self.claims.get_mut(&number) else {
            events.push(Agreed::Done { number, answer: Some(answer) });
            return;
        };
        if holding.standing.is_none() {
            holding.since = now;
        }
        match answer {
            Answer::Granted(fence) => self.on_grant(now, number, fence, events),
            // It may have been granted since, and we may know that already.
            Answer::Waits => _ = holding.standing.get_or_insert(Standing::Waits),
            _ => {
                self.claims.remove(&number);
                events.push(Agreed::Refused { claim: number, answer });
            }
        }
    }

    fn on_standing(
        &mut self,
        (now, stamp): (Instant, Instant),
        claim: u64,
        standing: Standing,
        events: &mut Vec<Agreed>,
    ) {
        let Some(holding) = self.claims.get_mut(&claim) else { return };
        match (standing, holding.standing) {
            (Standing::Holds(fence), None | Some(Standing::Waits)) => {
                if holding.standing.is_none() {
                    holding.since = now;
                }
                self.on_grant(now, claim, fence, events);
                if self.claims.get(&claim).is_some_and(|holding| holding.fence().is_some()) {
                    self.acknowledge(now);
                }
            }
            (Standing::Over, Some(Standing::Holds(_) | Standing::Waits))
                if stamp == Instant::ZERO || stamp >= holding.since =>
            {
                self.claims.remove(&claim);
                events.push(Agreed::Lost { claim });
            }
            _ => {}
        }
    }

    /// A grant that cannot be accepted yet counts as waiting, so the leader keeps reporting it.
    fn on_grant(&mut self, now: Instant, claim: u64, fence: u64, events: &mut Vec<Agreed>) {
        let Some(holding) = self.claims.get_mut(&claim).filter(|holding| holding.fence().is_none()) else { return };
        let is_low = holding.is_exceeded_by(&self.rivals, fence);
        if self.embargo <= now && !is_low {
            holding.standing = Some(Standing::Holds(fence));
            events.push(Agreed::Granted { claim, fence });
        } else if let Act::Claim { waits: true, .. } = holding.claim {
            holding.standing = Some(Standing::Waits);
            self.needs_new_session |= is_low;
        } else {
            self.release(now, claim);
            events.push(Agreed::Refused { claim, answer: Answer::Refused(Refusal::Resting) });
        }
    }

    /// Soon, and not at once: what is said next may take it along.
    fn acknowledge(&mut self, now: Instant) {
        self.news.get_or_insert(now + Duration::from_millis(10));
    }

    fn on_news(&mut self, now: Instant, stamp: Instant, last: u64, news: News, events: &mut Vec<Agreed>) {
        let Some(watching) = self.watches.get_mut(&news.prefix) else { return };
        // Either changes between are missing, or all of these are known already.
        if news.from > watching.version || news.upto < watching.version {
            return;
        }
        if news.from == 0 {
            watching.doubtful = watching.entries.keys().cloned().collect();
        }
        let is_news = !news.entries.is_empty();
        (watching.version, watching.gone) = (news.upto, news.gone);
        for entry in news.entries {
            watching.doubtful.remove(&entry.key);
            let old = match entry.is_gone() {
                true => watching.entries.remove(&entry.key),
                false => watching.entries.insert(entry.key.clone(), entry.clone()),
            };
            if old.as_ref().map_or(!entry.is_gone(), |old| *old != entry) {
                events.push(Agreed::Changed(entry));
            }
        }
        if news.upto >= last {
            for key in core::mem::take(&mut watching.doubtful) {
                watching.entries.remove(&key);
                events.push(Agreed::Changed(Entry {
                    key,
                    version: last,
                    value: None,
                    is_old: false,
                    holders: Vec::new(),
                }));
            }
            if stamp > Instant::ZERO && watching.current < Some(stamp) {
                watching.current = Some(stamp);
                events.push(Agreed::Current { prefix: news.prefix, since: stamp });
            }
        }
        if is_news {
            self.acknowledge(now);
        }
    }

    /// The session is over.
    fn lose(&mut self, now: Instant, old: u64, events: &mut Vec<Agreed>) {
        (self.session, self.needs_new_session) = (Session::None { ticket: 0 }, false);
        self.lingering.clear();
        // The next session may be with another group, whose versions mean something else.
        self.watches.values_mut().for_each(Watching::restart);
        let claims = core::mem::take(&mut self.claims);
        for (number, holding) in claims {
            match holding.standing {
                Some(Standing::Holds(_)) => events.push(Agreed::Lost { claim: number }),
                // It had not been granted anything, and wants to be in the next session.
                _ => {
                    self.acts.insert(number, Pending { act: holding.claim.clone(), sent: None, session: 0 });
                    self.claims.insert(number, Holding { standing: None, ..holding });
                }
            }
        }
        if self.rules.lack(Mutant::Repeats) {
            self.acts.values_mut().for_each(|pending| (pending.sent, pending.session) = (None, 0));
        }
        let is_unknown = |pending: &Pending| pending.sent.is_some() && pending.session == old;
        let unknown: Vec<u64> = self.acts.iter().filter(|(_, pending)| is_unknown(pending)).map(|(&n, _)| n).collect();
        for number in unknown {
            self.acts.remove(&number);
            events.push(Agreed::Done { number, answer: None });
        }
        self.news = Some(now);
    }

    // --- what goes ---

    /// Acts on time, and sends what is due. Call it at the end of every turn.
    pub fn flush(&mut self, cx: &mut Cx<'_>, events: &mut Vec<Agreed>) {
        if let Session::Open { ticket, until } = self.session
            && (until <= cx.now || self.needs_new_session && !self.is_delegating(cx.now))
        {
            self.lose(cx.now, ticket, events);
        }
        if self.lingering.values().any(|&until| until <= cx.now) {
            self.lingering.retain(|_, until| cx.now < *until);
            self.renew_soon(cx.now);
        }
        if self.asked.is_some_and(|at| at + self.patience(cx.timing.heartbeat) <= cx.now) {
            // Another voter may have more luck.
            let until = cx.now + self.lease.max(cx.timing.heartbeat * 10);
            self.silent.extend(self.gateway.filter(|run| self.voters.contains(run)).map(|run| (run, until)));
            let at = self.voters.iter().position(|&run| Some(run) == self.gateway).map_or(0, |at| at + 1);
            let mut next = self.voters.iter().cycle().skip(at).take(self.voters.len());
            let answers = |run: &&RunId| self.silent.get(run).is_none_or(|&until| until <= cx.now);
            self.gateway = next.clone().find(answers).or(next.next()).copied();
            self.tries = (self.tries + 1).min(DOUBLINGS);
            self.asked = None;
            self.news = Some(cx.now);
        }
        if let Some(gateway) = self.gateway
            && !self.is_idle()
            && self.deadline(cx.timing.heartbeat).is_some_and(|at| at <= cx.now)
        {
            let request = self.request(cx.now, cx.timing.heartbeat);
            cx.out.push((gateway, Say::Request(request)));
        }
    }

    /// A new session would end claims under which other processes work.
    fn is_delegating(&self, now: Instant) -> bool {
        !self.lingering.is_empty() || self.claims.values().any(|holding| now < holding.delegated)
    }

    fn patience(&self, heartbeat: Duration) -> Duration {
        heartbeat * (1 << self.tries)
    }

    fn request(&mut self, now: Instant, heartbeat: Duration) -> Request {
        let patience = self.patience(heartbeat);
        let (session, is_open) = match self.session {
            Session::None { ticket } => (ticket, false),
            Session::Open { ticket, .. } => (ticket, true),
        };
        let settled = self.acts.first_key_value().map_or(self.last + 1, |(&number, _)| number);
        let mut acts = Vec::new();
        // An act that was sent while it is unsure whether there is a session could be done twice.
        if is_open {
            for (&number, pending) in self.acts.range_mut(..settled + UNSETTLED_MAX) {
                if pending.sent.is_none_or(|at| at + patience <= now) {
                    (pending.sent, pending.session) = (Some(now), session);
                    acts.push((number, pending.act.clone()));
                }
            }
        }
        let is_renewal = self.untold.is_some() || self.renewed + self.pause(heartbeat) <= now;
        if is_renewal {
            self.renewed = now;
        }
        (self.sent, self.asked, self.news) = (now, self.asked.or(Some(now)), None);
        let waits =
            |(&number, holding): (&u64, &Holding)| (holding.standing == Some(Standing::Waits)).then_some(number);
        Request {
            client: self.run,
            stamp: now.as_nanos(),
            session,
            open: (!is_open && session > 0).then(|| self.name.clone()),
            remembers: self.remembers,
            settled,
            upto: self.last,
            claims: (is_renewal && is_open).then(|| self.wanted()),
            waiting: self.claims.iter().filter_map(waits).take(LIST_MAX).collect(),
            acts,
            watches: self
                .watches
                .iter()
                .map(|(prefix, w)| Watch { prefix: prefix.clone(), version: w.version, gone: w.gone })
                .collect(),
        }
    }

    /// The claims that the leader must not end. A release wants to end its claim itself, and to know whether it did.
    fn wanted(&self) -> Vec<u64> {
        let released = self.acts.values().filter_map(|pending| match pending.act {
            Act::Release { claim, .. } => Some(claim),
            _ => None,
        });
        self.claims.keys().chain(self.lingering.keys()).copied().chain(released).take(LIST_MAX).collect()
    }

    /// How often the session is renewed. One that waits asks more often: a leader that is new does not know whom to tell.
    fn pause(&self, heartbeat: Duration) -> Duration {
        let waits = self.claims.values().any(|holding| holding.standing == Some(Standing::Waits));
        let pause = self.lease / 4;
        if waits { pause.min(heartbeat * 5) } else { pause }
    }

    /// When to call [`Client::flush`].
    pub fn deadline(&self, heartbeat: Duration) -> Option<Instant> {
        let ends = self.lingering.values().copied().chain(self.valid_until()).min();
        if self.is_idle() || self.gateway.is_none() {
            return ends;
        }
        let unanswered = self.asked.map(|at| at + self.patience(heartbeat));
        let unsent =
            self.acts.values().filter_map(|pending| pending.sent).map(|at| at + self.patience(heartbeat)).min();
        let renewal = self.asked.is_none().then_some(self.renewed + self.pause(heartbeat));
        [self.news, unanswered, unsent, renewal, ends].into_iter().flatten().min()
    }
}
