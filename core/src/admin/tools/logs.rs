//! Handles CLI requests about a log that this member has open.

use serde_json::json;

use super::job::Job;
use super::request::LogCall;
use crate::api::log::{EventLog, LogEvent, LogNews};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::log::access::Access;
use bruit_proto::log::selection::Selection;

/// Under an authority, the log's rules apply to the names of the tool and of its relay.
pub(super) struct Rights {
    access: Access,
    names: Vec<String>,
}

impl Rights {
    pub fn of(log: &EventLog, job: &Job) -> Rights {
        let names = job.caller.principals().filter(|_| job.caller.is_certified).map(|one| one.name.clone()).collect();
        Rights { access: log.access().unwrap_or_default(), names }
    }

    fn may_read(&self, event: &LogEvent) -> bool {
        self.names.iter().all(|name| self.access.may_read(name, &String::from_utf8_lossy(&event.topic)))
    }

    pub fn check_write(&self, topic: &str) -> Result<()> {
        let Some(name) = self.names.iter().find(|name| !self.access.may_write(name, topic)) else { return Ok(()) };
        Err(Error::new(
            Code::Refused,
            format!("the log's access rules do not let {name} write {topic:?}; nothing changed"),
        ))
    }
}

pub(super) fn answer(log: &EventLog, job: &mut Job, call: LogCall, data: &[u8]) -> Result<()> {
    job.begin()?;
    let rights = Rights::of(log, job);
    match call {
        LogCall::Select { selection, follow } => read(log, job, selection, follow, false),
        LogCall::Get { id } => match log.get(id)?.filter(|event| rights.may_read(event)) {
            Some(event) => send(job, &event),
            None => Err(Error::new(Code::NotFound, format!("the log {:?} does not retain that event", log.name()))),
        },
        LogCall::AppendOnce { topic, key } => {
            rights.check_write(&topic)?;
            let (number, is_duplicate) = log.append_once(key.as_bytes(), &[(&topic, data)])?;
            job.item(&json!({ "number": number, "duplicate": is_duplicate }))
        }
        LogCall::Stats {} => job.item(&json!(log.stats()?)),
        LogCall::Readers {} => log.readers()?.iter().try_for_each(|reader| job.item(&json!(reader))),
        LogCall::Purge {} => {
            rights.access.samples("").try_for_each(|topic| rights.check_write(topic)).and_then(|()| log.purge())
        }
    }
}

fn send(job: &mut Job, event: &LogEvent) -> Result<()> {
    let item = json!({
        "topic": String::from_utf8_lossy(&event.topic),
        "member": &*event.member,
        "created": event.created,
        "id": format!("{:016x}:{}", event.dot.writer.get(), event.dot.seq),
    });
    job.item_with(&item, &event.data)
}

pub(super) fn read(log: &EventLog, job: &mut Job, selection: Selection, follow: bool, new: bool) -> Result<()> {
    let (name, reader) = (log.name(), log.select(selection, None)?);
    reader.on_ready(job.waker());
    job.begin()?;
    let (rights, mut is_new) = (Rights::of(log, job), false);
    while !reader.is_closed() {
        while let Some(news) = reader.try_next()? {
            match news {
                LogNews::Event(event) if (is_new || !new) && rights.may_read(&event) => send(job, &event)?,
                LogNews::Gap(count) if is_new || !new => job.item(&json!({ "gap": count }))?,
                LogNews::Ready if !follow => return Ok(()),
                LogNews::Ready => {
                    is_new = true;
                    job.item(&json!({ "ready": true }))?;
                }
                _ => {}
            }
        }
        job.flush()?;
        job.wait(None)?;
    }
    if is_new {
        return Ok(());
    }
    let text = format!(
        "the log {name:?} was closed, or its member stopped, before all events were read; read it again at a member that has it open"
    );
    Err(Error::new(Code::State, text))
}
