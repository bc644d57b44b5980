//! Adapts event logs to the generic `bruit_data_*` functions.

use std::str;

use bruit_core::error::{Code, Error, Result};
use bruit_core::runtime::{EventLog, LogEvent, LogNews, Place};

use crate::convert::invalid;
use crate::entry::{BRUIT_ENTRY_GAP, BRUIT_ENTRY_PUT, BRUIT_ENTRY_READY, BRUIT_IS_OWN, Entry, Parts};

/// The error for an operation that logs do not support.
pub fn unsupported(what: &str) -> Error {
    Error::new(Code::Unsupported, format!("BRUIT_DATA_LOG has no {what}; nothing changed"))
}

pub fn topic_text(key: &[u8]) -> Result<&str> {
    str::from_utf8(key).map_err(|e| {
        let valid = e.valid_up_to();
        invalid(format!("the topic is not UTF-8: expected a valid byte sequence at offset {valid}"))
    })
}

/// Reports each event with the position after it.
pub fn on_event(log: &EventLog, topic: &[u8], from: Option<Place>, report: Box<dyn Fn(Entry) + Send>) -> Result<u64> {
    log.on_event(topic_text(topic)?, from, Box::new(move |news, place| report(entry_of(&news, place))))
}

/// An event and the position after it.
pub fn event_entry(event: &LogEvent, position: u64) -> Entry {
    Entry::new(&event_parts(event, position))
}

pub fn event_parts(event: &LogEvent, position: u64) -> Parts<'_> {
    Parts {
        kind: BRUIT_ENTRY_PUT,
        flags: if event.is_own { BRUIT_IS_OWN } else { 0 },
        status: 0,
        key: &event.topic,
        value: Some(&event.data),
        member: &event.member,
        number: 0,
        version: event.dot.seq,
        position,
        writer: event.dot.writer.get(),
        created_ms: event.created,
    }
}

pub fn entry_of(news: &LogNews, place: Place) -> Entry {
    let position = place.into();
    match news {
        LogNews::Event(event) => event_entry(event, position),
        LogNews::Ready => Entry::bare(BRUIT_ENTRY_READY, &[], position),
        LogNews::Gap(count) => {
            let number = i64::try_from(count.unwrap_or(0)).unwrap_or(i64::MAX);
            Entry::new(&Parts { kind: BRUIT_ENTRY_GAP, number, position, ..Parts::default() })
        }
        // The core has no other variants. Treat a future one as a gap.
        _ => Entry::bare(BRUIT_ENTRY_GAP, &[], position),
    }
}
