//! What operators see of a node. This layer is a client of the public API, and serves requests on its own threads.
//!
//! | file | |
//! |---|---|
//! | `health` | the health model |
//! | `expiry`, `watch` | the expiry of certificates; the checks that the node's timer runs |
//! | `catalog` | lists and reads shared data of every kind |
//! | `background` | HTTP responses that may wait for the disk or the voters |
//! | `metrics` | the Prometheus text format |
//! | `site`, `status` | the endpoints of the HTTP server; the data of the status page |
//! | `refusal` | error responses to the CLI, which are all that a minimal member has of this layer |
//! | `tools` | the command server, which answers the CLI |

#[cfg(feature = "http")]
mod background;
mod catalog;
mod expiry;
mod health;
pub(crate) mod metrics;
pub(crate) mod refusal;
#[cfg(feature = "http")]
mod site;
#[cfg(feature = "http")]
mod status;
pub mod tools;
mod watch;

use std::sync::Arc;
use std::time::Instant as Clock;

use self::tools::CommandServer;
use crate::node::Shared;
use crate::node::services::Admin;
use bruit_proto::outbox::ToolNews;

#[derive(Default)]
pub(crate) struct AdminService {
    tools: Arc<CommandServer>,
    watch: Arc<watch::Watch>,
    #[cfg(feature = "http")]
    http: bruit_http::server::Server,
}

impl Admin for AdminService {
    #[cfg(feature = "http")]
    fn start(&self, node: &Arc<Shared>, start: &dyn Fn() -> bruit_proto::Result<()>) -> bruit_proto::Result<()> {
        site::start(&self.http, node, start)
    }

    fn on_tool_input(&self, node: &Arc<Shared>, input: Vec<ToolNews>) {
        self.tools.on_input(node, input);
    }

    fn on_tick(&self, node: &Arc<Shared>) {
        self.watch.on_tick(node);
    }

    fn close(&self) {
        #[cfg(feature = "http")]
        self.http.end();
        self.tools.close();
    }

    fn join_tools(&self, deadline: Option<Clock>) -> bool {
        self.tools.join(deadline)
    }

    #[cfg(feature = "http")]
    fn join_http(&self, deadline: Option<Clock>) -> bool {
        self.http.join(deadline)
    }

    #[cfg(feature = "http")]
    fn http_address(&self) -> Option<std::net::SocketAddr> {
        self.http.address()
    }

    #[cfg(feature = "http")]
    fn count(&self, counters: &mut crate::stats::RuntimeCounters) {
        (counters.http_requests, counters.http_refused) = self.http.counts();
    }
}
