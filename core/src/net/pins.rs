//! The links that carry tool requests. They are never evicted, and do not count towards `max_links`.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bruit_os::lock::Mutex;
use bruit_proto::id::RunId;
use bruit_proto::outbox::Destination;

/// Beyond this, the tool that has been quiet for longest loses its protection. Twice the requests that a node serves at
/// once.
const TOOLS_MAX: usize = 256;

/// As long as a relay waits for the beginning of a response.
const RELAY_GRACE: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct Pins(Mutex<State>);

#[derive(Default)]
struct State {
    /// Connected tools, also between their requests. The most recently heard is last.
    tools: VecDeque<Destination>,
    /// Members that have relayed a request, and when they last did. The most recent is last.
    relays: VecDeque<(Destination, Instant)>,
    /// One entry for each [`Pin`].
    requests: Vec<Destination>,
}

pub(crate) struct Pin<'a>(&'a Pins, Destination);

impl Pins {
    pub fn remove_tool(&self, run: RunId) {
        self.0.lock().tools.retain(|tool| tool.run != Some(run));
    }

    pub fn add_tool(&self, tool: Destination) {
        let tools = &mut self.0.lock().tools;
        tools.retain(|other| other.run != tool.run);
        tools.push_back(tool);
        if tools.len() > TOOLS_MAX {
            tools.pop_front();
        }
    }

    /// A newly accepted link is the first to be evicted until its handshake ends. A request's own [`Pin`] does not
    /// cover that time.
    pub fn add_relay(&self, member: Destination) {
        let relays = &mut self.0.lock().relays;
        relays.retain(|(other, _)| other.run != member.run);
        relays.push_back((member, Instant::now()));
        if relays.len() > TOOLS_MAX {
            relays.pop_front();
        }
    }

    pub fn pin(&self, to: Destination) -> Pin<'_> {
        self.0.lock().requests.push(to);
        Pin(self, to)
    }

    pub fn all(&self) -> Vec<Destination> {
        let mut state = self.0.lock();
        state.relays.retain(|(_, asked)| asked.elapsed() < RELAY_GRACE);
        state
            .tools
            .iter()
            .chain(&state.requests)
            .chain(state.relays.iter().map(|(member, _)| member))
            .copied()
            .collect()
    }
}

impl Drop for Pin<'_> {
    fn drop(&mut self) {
        let requests = &mut self.0.0.lock().requests;
        if let Some(at) = requests.iter().position(|&to| to == self.1) {
            requests.swap_remove(at);
        }
    }
}
