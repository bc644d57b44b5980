//! Random peer selection for applications.

use std::sync::Arc;

use super::Node;
use bruit_os::random::random;
use bruit_proto::error::Result;
use bruit_proto::rng::Rng;
use bruit_proto::view::{Filter, Member, View};

impl Node {
    /// Returns up to `count` distinct random members that match `filter`, excluding this node. Suspect members are
    /// chosen only if there are too few others.
    pub fn random_members(&self, count: usize, filter: &Filter) -> Result<Vec<Arc<Member>>> {
        let view = self.members()?;
        let drawn = Node::draw(&view, count, filter)?;
        Ok(drawn.into_iter().map(|at| view.members[at].clone()).collect())
    }

    /// Like [`Node::random_members`], but draws from `view` and returns indices into [`View::members`].
    pub fn draw(view: &View, count: usize, filter: &Filter) -> Result<Vec<usize>> {
        let seed = u64::from_le_bytes(random()?);
        Ok(view.draw(&mut Rng::new(seed), count, filter))
    }
}
