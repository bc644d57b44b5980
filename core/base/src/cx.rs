//! A protocol's context. Each protocol takes its inputs from a [`Cx`], tracks its own deadlines, and returns its
//! conclusions as a small value. Protocols never call each other; the `engine` connects them.

use crate::config::Config;
use crate::outbox::Outbox;
use crate::rng::Rng;
use crate::time::Now;

/// A protocol's inputs, and the outbox for its output.
pub struct Cx<'a> {
    pub now: Now,
    pub rng: &'a mut Rng,
    pub config: &'a Config,
    pub out: &'a mut Outbox,
}
