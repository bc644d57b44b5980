//! Random members, for programs that choose whom to ask.

use std::sync::Arc;

use super::Node;
use bruit_os::random::random;
use bruit_proto::error::Result;
use bruit_proto::rng::Rng;
use bruit_proto::view::{Filter, Member, View};

impl Node {
    /// Up to `count` different random members that match, this node not among them. A suspected member comes only if
    /// there are too few others.
    pub fn random_members(&self, count: usize, filter: &Filter) -> Result<Vec<Arc<Member>>> {
        let view = self.members()?;
        let drawn = Node::draw(&view, count, filter)?;
        Ok(drawn.into_iter().map(|at| view.members[at].clone()).collect())
    }

    /// The same for a view: the positions in [`View::members`].
    pub fn draw(view: &View, count: usize, filter: &Filter) -> Result<Vec<usize>> {
        let seed = u64::from_le_bytes(random()?);
        Ok(view.draw(&mut Rng::new(seed), count, filter))
    }
}
