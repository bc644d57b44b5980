//! The context of a protocol. Each protocol gets everything from outside through a [`Cx`], keeps its own deadlines, and returns its
//! conclusions as a small value. No protocol uses another: the `engine` connects them.

use crate::config::Config;
use crate::outbox::Outbox;
use crate::rng::Rng;
use crate::time::Now;

/// Everything that a protocol gets from outside, and the outbox for what it sends.
pub struct Cx<'a> {
    pub now: Now,
    pub rng: &'a mut Rng,
    pub config: &'a Config,
    pub out: &'a mut Outbox,
}
