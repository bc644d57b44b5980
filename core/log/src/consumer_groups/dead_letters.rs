//! Appends a copy of each failed job to the log. The job is finished only once that copy is stored.

use alloc::format;
use alloc::vec::Vec;

use super::Cx;
use super::consumers::Consumers;
use super::options::DEAD_LETTERS;
use super::progress::Ledger;
use crate::mutants::Mutant;
use crate::record::Tag;
use bruit_base::time::Duration;
use bruit_data::replication::version_vector::Dot;

/// The redelivery delay of a job whose dead letter could not be stored. Not derived.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// For each job, the sequence number of its dead letter, [`Log::refusals`](crate::replica::Log::refusals) before the
/// append, and whether the job was a dead letter itself.
#[derive(Debug, Default)]
pub struct DeadLetters(Vec<(Dot, u64, u64, bool)>);

impl DeadLetters {
    pub fn is_pending(&self) -> bool {
        !self.0.is_empty()
    }

    pub fn step(&mut self, cx: &mut Cx<'_>, consumers: &mut Consumers, ledger: &mut Ledger) {
        self.0.retain(|&(dot, seq, refusals, is_copy)| {
            if cx.log.refusals() != refusals || cx.log.failure().is_some() {
                consumers.release(cx.now, dot, RETRY_AFTER, ledger);
            } else if cx.log.last_safe() >= seq {
                ledger.finish((dot, dot.seq));
                if !is_copy {
                    ledger.add_dead_letter(Dot { writer: cx.log.writer(), seq });
                }
                consumers.held.remove(dot);
            }
            consumers.held.contains(dot)
        });
        for event in core::mem::take(&mut consumers.dead) {
            let topic = consumers.options.dead_letter_topic(&cx.key.name, &event.topic);
            let letter = [(&*topic, &*event.data)];
            if cx.log.rules.lack(Mutant::DropsDeadLetters) {
                ledger.finish((event.dot, event.dot.seq));
            }
            if ledger.is_done(event.dot) || cx.is_leaving {
                consumers.held.remove(event.dot);
            } else if let Err(error) = cx.log.check(&letter) {
                cx.warning = Some(format!("cannot append a dead letter, so the job returns: {}", error.text));
                consumers.release(cx.now, event.dot, RETRY_AFTER, ledger);
            } else {
                // No group receives the dead letter of a dead letter; otherwise two groups could feed each other
                // forever.
                let is_copy = event.topic.starts_with(DEAD_LETTERS.as_bytes()) || *event.topic == *topic.as_bytes();
                let seq = cx.log.append_tagged(
                    cx.now.wall,
                    &letter,
                    Tag::DeadLetter(if is_copy { "" } else { &cx.key.name }, str::from_utf8(&event.topic).ok()),
                );
                self.0.push((event.dot, seq, cx.log.refusals(), is_copy));
            }
        }
    }
}
