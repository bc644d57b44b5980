//! Checks queries: a run receives a query at most once, as it was sent, and only if the query is for it.
//!
//! An answer comes from a run that received the query, is the one that was given, and counts once. So does an
//! acknowledgement. A query ends once, with the right counts, and nothing follows its end. No query waits for ever.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use crate::{NodeIndex, World};
use bruit_proto::engine::Question;
use bruit_proto::id::{NodeName, RunId};
use bruit_proto::message::{Body, Gathered, Manner};
use bruit_proto::outbox::Completion;
use bruit_proto::sorted::{SortedMap, SortedSet};
use bruit_proto::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Query {
    pub len: usize,
    /// 0 is the default timeout.
    pub timeout_ms: u64,
    pub relay: usize,
    pub acks: bool,
    pub loopback: bool,
    pub to: Receivers,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Receivers {
    All,
    EveryThird,
    /// The members that have this key in their metadata.
    WithKey(usize),
}

#[derive(Default)]
pub(super) struct Queries {
    sent: SortedMap<(RunId, u64), Sent>,
    /// By node: its run, and how many of its messages and of its completions were read.
    read: Vec<(Option<RunId>, usize, usize)>,
}

struct Sent {
    body: Body,
    /// Empty: the query is for all.
    names: Vec<String>,
    delivered: SortedMap<RunId, NodeName>,
    answered: SortedSet<RunId>,
    /// The senders of acknowledgements. Two runs may have the same name for a while.
    acknowledged: Vec<NodeName>,
    ended: bool,
}

impl Queries {
    pub fn is_used(&self) -> bool {
        !self.sent.is_empty()
    }

    pub fn send(&mut self, world: &mut World, i: NodeIndex, query: Query) {
        let names: Vec<String> = match query.to {
            Receivers::EveryThird => (0..world.len()).step_by(3).map(|i| world.name(i).to_string()).collect(),
            Receivers::All | Receivers::WithKey(_) => Vec::new(),
        };
        let key = if let Receivers::WithKey(key) = query.to { format!("k{key}") } else { String::new() };
        let (borrowed_names, tags) = (names.iter().map(|n| &**n).collect::<Vec<_>>(), [&*key]);
        let data = alloc::vec![self.sent.len() as u8; query.len];
        let question = Question {
            topic: "poll",
            data: &data,
            names: &borrowed_names,
            tags: if key.is_empty() { &[] } else { &tags },
            timeout: (query.timeout_ms > 0).then(|| Duration::from_millis(query.timeout_ms)),
            relay: query.relay,
            acks: query.acks,
            loopback: query.loopback,
        };
        let body = Body::new("poll", &data).expect("a valid topic");
        if let Ok(id) = world.call(i, |engine, now, out| engine.query(now, &question, out)) {
            let (delivered, answered, acknowledged) = Default::default();
            let sent = Sent { body, names, delivered, answered, acknowledged, ended: false };
            self.sent.insert((world.run_id(i), id), sent);
        }
    }

    /// Reads which queries `i` received since the last call, and what came of its own queries.
    pub fn check(&mut self, world: &World, i: NodeIndex) -> Result<(), String> {
        let me = world.run_id(i);
        if self.read.len() <= i {
            self.read.resize(i + 1, (None, 0, 0));
        }
        if self.read[i].0 != Some(me) {
            (self.read[i].0, self.read[i].2) = (Some(me), 0);
        }
        let (_, messages, completions) = self.read[i];
        (self.read[i].1, self.read[i].2) = (world.messages(i).len(), world.completions(i).len());
        for (_, message) in &world.messages(i)[messages..] {
            let Manner::Query(query) = message.manner else { continue };
            let (id, from) = (query.id, &message.from);
            let sent = self
                .sent
                .get_mut(&(message.run, id))
                .filter(|sent| sent.body.data() == message.body.data() && sent.body.topic() == message.body.topic());
            let sent = sent.ok_or(format!("receives query {id} of {from}, which did not send that"))?;
            if !sent.names.is_empty() && !sent.names.iter().any(|name| **name == **world.name(i)) {
                return Err(format!("receives query {id} of {from}, which is for others"));
            }
            if sent.delivered.insert(me, world.name(i).clone()).is_some() {
                return Err(format!("receives query {id} of {from} twice"));
            }
        }
        for completion in &world.completions(i)[completions..] {
            self.check_completion(me, completion)?;
        }
        Ok(())
    }

    fn check_completion(&mut self, me: RunId, completion: &Completion) -> Result<(), String> {
        let (Completion::Answered { id, .. } | Completion::Heard { id, .. } | Completion::Gathered { id, .. }) =
            completion
        else {
            return Ok(());
        };
        let sent = self.sent.get_mut(&(me, *id)).filter(|sent| !sent.ended);
        let sent = sent.ok_or(format!("something came for query {id}, which has ended or was never sent"))?;
        match completion {
            Completion::Answered { answer, .. } => {
                let by = &answer.from;
                if !sent.delivered.contains_key(&answer.run) {
                    return Err(format!("{by} answers query {id} without having received it"));
                }
                if answer.said.as_ref().is_ok_and(|said| said.data() != sent.body.data()) {
                    return Err(format!("the answer of {by} to query {id} is not the one that was given"));
                }
                if !sent.answered.insert(answer.run) {
                    return Err(format!("{by} answers query {id} twice"));
                }
            }
            Completion::Heard { by, .. } => {
                sent.acknowledged.push(by.clone());
                let count = sent.acknowledged.iter().filter(|name| *name == by).count();
                if count > sent.delivered.values().filter(|name| *name == by).count() {
                    return Err(format!("{by} acknowledges query {id} twice, or without having received it"));
                }
            }
            Completion::Gathered { gathered, .. } => {
                sent.ended = true;
                let &Gathered { answered, heard, gone, why, asked } = gathered;
                if (answered, heard) != (sent.answered.len(), sent.acknowledged.len())
                    || why.is_none() && answered + gone < asked
                {
                    return Err(format!("query {id} ends with {gathered:?}, and {} answers came", sent.answered.len()));
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// A query of `i` that has not ended.
    pub fn pending(&self, world: &World, i: NodeIndex) -> Option<String> {
        let me = world.run_id(i);
        let mut open = self.sent.range((me, 0)..=(me, u64::MAX)).filter(|(_, sent)| !sent.ended);
        open.next().map(|((_, id), _)| format!("waits for answers to query {id}"))
    }
}
