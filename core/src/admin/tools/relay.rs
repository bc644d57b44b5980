//! Forwards a tool's request to another member, and relays the response unparsed.
//!
//! A tool that reaches one member can therefore reach them all.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant as Clock;

use super::job::{Flow, Job, pin_route};
use super::request::Request;
use crate::admin::refusal::send_frame;
use crate::node::Node;
use crate::stats::Tally;
use bruit_os::lock::Mutex;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::RunId;
use bruit_proto::outbox::{Destination, Via};
use bruit_proto::sorted::SortedMap;
use bruit_proto::time::Duration;
use bruit_proto::view::MemberState;
use bruit_proto::wire::tools::{ASK_MAX, Tool, WINDOW};

/// A member begins to answer at once. One that does not is of a version without tools, is stalled, or cannot be
/// reached.
const FIRST_PART_TIMEOUT: Duration = Duration::from_secs(10);

/// How often to tell the other member that the tool is still reading, and to check that the member is alive.
const KEEPALIVE: Duration = Duration::from_secs(2);

/// The requests that this node has forwarded.
#[derive(Default)]
pub(super) struct Relays(Mutex<Table>);

#[derive(Default)]
struct Table {
    relayed: SortedMap<u64, Arc<Relayed>>,
    last_id: u64,
}

/// A request that another member answers.
struct Relayed {
    of: RunId,
    /// Wakes the thread that waits for parts.
    flow: Arc<Flow>,
    parts: Mutex<Parts>,
}

/// The received bytes that have not been forwarded yet. The other member sends at most `WINDOW` ahead.
#[derive(Default)]
struct Parts {
    bytes: Vec<u8>,
    /// The total number of bytes received.
    received: u64,
    has_begun: bool,
    is_over: bool,
    /// A part is missing, or was dropped.
    is_broken: bool,
}

impl Parts {
    /// Returns false if the part is dropped: an earlier one is missing, or the member has sent more than `WINDOW`.
    fn add(&mut self, (at, is_last): (u64, bool), bytes: &[u8]) -> bool {
        self.has_begun = true;
        self.is_over |= is_last;
        self.is_broken |= at != self.received || (self.bytes.len() + bytes.len()) as u64 > WINDOW;
        if !self.is_broken {
            self.received += bytes.len() as u64;
            self.bytes.extend_from_slice(bytes);
        }
        !self.is_broken
    }
}

impl Relays {
    /// Ends all forwarded requests.
    pub fn close(&self) {
        for relayed in self.0.lock().relayed.values() {
            relayed.parts.lock().is_over = true;
            relayed.flow.wake();
        }
    }

    pub fn relay(&self, node: &Node, job: &mut Job, member: &str, request: &Request, data: &[u8]) -> Result<()> {
        if matches!(request, Request::Relay { .. }) {
            return Err(Error::new(Code::Invalid, "a relayed request cannot be relayed again"));
        }
        job.caller.authorize_relay(node.shared(), request)?;
        let mut question = serde_json::json!(request);
        question["origin"] = serde_json::json!(job.caller.tool);
        let question = question.to_string();
        if question.len() + data.len() > ASK_MAX {
            return Err(Error::new(Code::TooBig, "the request is larger than 512 KiB"));
        }
        let to = Self::reach(node, member)?;
        let run = to.run.expect("it is listed with its run");
        let _pins = pin_route(node.shared(), to);
        job.begin()?;
        let relayed = Arc::new(Relayed { of: run, flow: job.flow(), parts: Mutex::default() });
        let id = {
            let mut table = self.0.lock();
            table.last_id += 1;
            let id = table.last_id;
            table.relayed.insert(id, relayed.clone());
            id
        };
        let passed = if send_frame(node.shared(), to, &Tool::Ask { id, question: &question, data }) {
            Self::pass_on(node, job, member, (to, id), &relayed)
        } else {
            Err(Error::new(Code::Busy, "the queues to other members are full; try again"))
        };
        self.0.lock().relayed.remove(&id);
        // The end of a lock says that its command has exited, and only the tool knows that.
        if passed.is_err() && (job.is_ended() || !matches!(request, Request::Lock { .. })) {
            send_frame(node.shared(), to, &Tool::End { id });
        }
        passed
    }

    fn reach(node: &Node, member: &str) -> Result<Destination> {
        let view = node.members()?;
        let Some(listed) = view.find(member) else {
            return Err(Error::new(Code::NotFound, format!("{} lists no member {member:?}", node.name())));
        };
        if listed.state >= MemberState::Dead {
            let text = format!("{member} cannot be asked, because it is {}", listed.state.name());
            return Err(Error::new(Code::Unreachable, text));
        }
        Ok(Destination { addr: listed.address, run: Some(listed.run), via: Via::Stream })
    }

    fn pass_on(
        node: &Node,
        job: &mut Job,
        member: &str,
        (to, id): (Destination, u64),
        relayed: &Relayed,
    ) -> Result<()> {
        let (begun, mut last_keepalive) = (Clock::now(), Clock::now());
        loop {
            let (bytes, upto, has_begun, is_over) = {
                let mut parts = relayed.parts.lock();
                if parts.is_broken {
                    return Err(Error::new(
                        Code::Unreachable,
                        format!("part of the response from {member} was lost; try again"),
                    ));
                }
                (std::mem::take(&mut parts.bytes), parts.received, parts.has_begun, parts.is_over)
            };
            if !bytes.is_empty() {
                job.pass_on(&bytes)?;
            }
            if is_over {
                return Ok(());
            }
            if !bytes.is_empty() || last_keepalive.elapsed() >= KEEPALIVE {
                send_frame(node.shared(), to, &Tool::Read { id, upto });
                last_keepalive = Clock::now();
                // The member may have died in the meantime.
                if Self::reach(node, member)?.run != to.run {
                    return Err(Error::new(Code::Unreachable, format!("{member} has restarted; try again")));
                }
            }
            if !has_begun && begun.elapsed() >= FIRST_PART_TIMEOUT {
                let text = format!("{member} does not answer: it is stalled, or its version does not support tools");
                return Err(Error::new(Code::Unsupported, text));
            }
            job.wait(Some(if has_begun { KEEPALIVE } else { FIRST_PART_TIMEOUT.saturating_sub(begun.elapsed()) }))?;
        }
    }

    pub fn on_part(&self, tally: &Tally, from: RunId, id: u64, place: (u64, bool), bytes: &[u8]) {
        let relayed = self.0.lock().relayed.get(&id).filter(|relayed| relayed.of == from).cloned();
        let Some(relayed) = relayed else { return };
        if !relayed.parts.lock().add(place, bytes) {
            tally.tools_refused.fetch_add(1, Relaxed);
        }
        relayed.flow.wake();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// While a tool read slowly, the node kept all that the other member sent.
    #[test]
    fn a_relayed_answer_beyond_the_window_is_dropped() {
        let (mut parts, half) = (Parts::default(), vec![7; WINDOW as usize / 2]);
        assert!(parts.add((0, false), &half) && parts.add((WINDOW / 2, false), &half));
        // The node passes these on, and so the window opens again.
        parts.bytes.clear();
        assert!(parts.add((WINDOW, false), &half) && parts.add((WINDOW + WINDOW / 2, false), &half));
        assert!(!parts.add((2 * WINDOW, false), b"x"));
        assert!(parts.is_broken && parts.bytes.len() as u64 == WINDOW);
    }
}
