//! Lists the digests of this member's unsigned data, for `bruit identity baseline`.

use std::sync::Arc;

use serde_json::json;

use super::job::Job;
use crate::node::Shared;
use crate::node::replicas::{Member, OpenCollection, OpenLog};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::executor::{Host, SessionLock};
use bruit_proto::log::signing::AuditedEvents;
use bruit_proto::replication::baseline::{Audit, Verdict};
use bruit_proto::replication::store_names::key_of_entry;

const ALTERED: &str = "do not match their signatures, so this replica has accepted forgeries; replace it";

pub(super) fn answer(node: &Arc<Shared>, job: &mut Job) -> Result<()> {
    let (config, notary) = (node.config.lock().clone(), node.peek(|live| live.engine.notary()).flatten());
    let Some(mut audit) = notary.and_then(|notary| notary.audit(&config.cluster, &config.authorities())) else {
        return Err(Error::new(Code::State, "it still writes unsigned data; restart it with authorship = sign first"));
    };
    job.begin()?;
    let mut audited = Vec::new();
    for collection in Member(node).collections() {
        audit_collection(&collection, &mut audit, job)?;
        audited.push(collection.session(|session| session.acks().replicas.store_key));
    }
    for log in Member(node).logs() {
        audit_log(&log, &mut audit, job)?;
        audited.push(log.session(|session| session.acks().replicas.store_key));
    }
    for entry in
        std::fs::read_dir(node.locate(&config.data_dir)).into_iter().flatten().flatten().map(|entry| entry.file_name())
    {
        if entry.to_str().and_then(key_of_entry).is_some_and(|key| !audited.contains(&key)) {
            job.item(&json!({ "problem": format!("{entry:?} in data_dir is not open; add it to the option `open`, or delete it") }))?;
        }
    }
    Ok(())
}

fn audit_collection(collection: &OpenCollection, audit: &mut Audit, job: &mut Job) -> Result<()> {
    let (mut part, mut altered) = (collection.read(|replica| replica.audited_values(None)), 0);
    loop {
        altered += send(job, part.0.iter().map(|item| audit.judge(collection.id(), item)))?;
        let Some(after) = part.1 else { break };
        part = collection.read(|replica| replica.audited_values(Some(&after)));
    }
    report(job, altered, &format!("values of the {} {:?} {ALTERED}", collection.kind.name(), collection.name))
}

fn audit_log(log: &OpenLog, audit: &mut Audit, job: &mut Job) -> Result<()> {
    let (mut range, access) = log.read(|log| (log.range(), log.access().cloned().unwrap_or_default()));
    let callers = Vec::from_iter(job.caller.principals().map(|one| one.name.clone()));
    let (mut altered, mut damaged, mut restricted) = (0, 0, 0);
    while !range.is_empty() {
        let part = AuditedEvents::read(&*log.storage.store, range.clone());
        let part = part.map_err(|e| Error::new(Code::Io, format!("log {:?}: {e}", log.name())))?;
        let verdicts = part.events.iter().filter_map(|(topic, item)| match audit.judge(log.id(), item) {
            // A digest would confirm a guess of the event's data.
            Verdict::Unsigned(_) if !callers.iter().all(|name| access.may_read(name, topic)) => {
                restricted += 1;
                None
            }
            verdict => Some(verdict),
        });
        altered += send(job, verdicts)?;
        (range.start, damaged) = (part.next.unwrap_or(range.end), damaged + part.damaged);
    }
    [
        (altered, ALTERED),
        (damaged, "are damaged; wait for their repair"),
        (restricted, "are in restricted topics; pass the --identity of one of their readers"),
    ]
    .iter()
    .try_for_each(|(count, problem)| report(job, *count, &format!("events of the log {:?} {problem}", log.name())))
}

/// Sends the digests, and returns the number of altered items.
fn send(job: &mut Job, verdicts: impl Iterator<Item = Verdict>) -> Result<u64> {
    let (mut digests, mut altered) = (Vec::new(), 0);
    for verdict in verdicts {
        match verdict {
            Verdict::Signed => {}
            Verdict::Unsigned(digest) => digests.extend(digest),
            Verdict::Altered => altered += 1,
        }
    }
    job.item_with(&json!({}), &digests).and_then(|()| job.flush()).map(|()| altered)
}

fn report(job: &mut Job, count: u64, problem: &str) -> Result<()> {
    if count == 0 { Ok(()) } else { job.item(&json!({ "problem": format!("{count} {problem}") })) }
}
