//! Who votes about locks, elections and agreed keys, and how a running cluster changes that.

use std::time::Instant as Clock;

use crossbeam_channel::bounded;

use super::{Live, Node};
use crate::types::Wait;
use bruit_proto::engine::Engine;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::NodeName;
use bruit_proto::wire::agreement::Answer;
use bruit_proto::wire::quorum::Roster;

impl Node {
    /// Whether this node has a seat, and votes. After a restart it votes again when the other voters have agreed on that and
    /// have given it their state: wait for it before you restart the next one.
    pub fn is_ready_voter(&self) -> Result<bool> {
        let shared = self.shared();
        shared.check()?;
        shared.peek(|live| live.engine.is_ready_voter()).ok_or_else(|| shared.why_not())
    }

    /// The members that vote, as far as this node knows: those that the option `quorum` names, or those that
    /// [`Node::set_voters`] has put in their place.
    pub fn voters(&self) -> Result<Vec<NodeName>> {
        let shared = self.shared();
        shared.check()?;
        shared.peek(|live| live.engine.roster().seats.clone()).ok_or_else(|| shared.why_not())
    }

    /// Changes who votes: from now on these members, and no others. Locks and keys stay. It returns when the new voters have what the
    /// old ones know, and decide without them.
    ///
    /// Restarted members learn who votes from the others. Change the option `quorum` all the same, for the case that all members
    /// restart at once.
    ///
    /// `E_INVALID` unless there are 1 to 9 different names, `E_NOT_FOUND` if a new voter is no live member, `E_STATE` if nobody votes
    /// yet: nothing changed then. `E_NO_QUORUM`, `E_TIMEOUT`: it may be done later. `E_CHANGED`: the voters have lost their majority
    /// meanwhile, and the change with it.
    pub fn set_voters(&self, names: &[&str], wait: Wait) -> Result<()> {
        let until = wait.deadline();
        let answer = self.shared().act(wait, |engine, now, out| engine.set_voters(now, names, out).map(Some))?;
        let change = match answer {
            None => return Ok(()),
            Some(Answer::Written(change)) => change,
            Some(answer) => return Err(super::agreed::refused(answer)),
        };
        let before = change >> 32;
        self.await_roster(until, |engine| match engine.roster().change >= change {
            true => Some(Ok(())),
            false if u64::from(engine.roster().group.number) > before => {
                let text = "the voters have lost their majority meanwhile, and the change with it";
                Some(Err(Error::new(Code::Changed, text)))
            }
            false => None,
        })
    }

    /// Begins anew with these voters, this node among them, because a majority of the old ones is lost for good. Keys that one of
    /// them still has are kept and marked as old. All locks are lost, and for one lease no new ones are granted.
    ///
    /// Be sure that the old voters are off. If they are only cut off from this node, both groups grant locks until they meet. Only
    /// fences help then: those of the new group are higher.
    ///
    /// It also begins the first group where no option names voters.
    ///
    /// The old voters are asked first, for about two seconds. With `Wait::Now` a later refusal is a WARNING.
    ///
    /// `E_STATE`: a majority of the voters has answered, and [`Node::set_voters`] can change them; `E_INVALID`, `E_NOT_FOUND` as there, and
    /// `E_INVALID` if this node is not among them: nothing changed then. `E_TIMEOUT`, `E_NO_QUORUM`: not all of them have agreed.
    /// They may do so within a minute, unless a working majority shows up first.
    pub fn reset_voters(&self, names: &[&str], wait: Wait) -> Result<()> {
        let shared = self.shared();
        shared.check()?;
        let until = wait.deadline();
        let before = shared.call(|live, out, now| {
            let before = live.engine.roster().group;
            live.engine.reset_voters(now, names, out).map(|()| before)
        })??;
        if wait == Wait::Now {
            return Ok(());
        }
        let done = self.await_roster(until, |engine| {
            let Roster { group, seats, .. } = engine.roster();
            let is_done = *group != before && seats.len() == names.len() && seats.iter().all(|s| names.contains(&&**s));
            engine.reset_refusal().map(Err).or(is_done.then_some(Ok(())))
        });
        let refusal = |live: &mut Live| {
            live.engine.end_reset_wait();
            live.engine.reset_refusal()
        };
        done.map_err(|late| shared.peek(refusal).flatten().unwrap_or(late))
    }

    /// Waits until what is known of the voters gives a result.
    fn await_roster(&self, until: Option<Clock>, result: impl Fn(&Engine) -> Option<Result<()>>) -> Result<()> {
        let shared = self.shared();
        loop {
            let (tell, told) = bounded(1);
            let look = |live: &mut Live| {
                let done = result(&live.engine);
                if done.is_none() {
                    live.agreements.changers.push(tell.clone());
                }
                done
            };
            if let Some(done) = shared.peek(look).ok_or_else(|| shared.why_not())? {
                return done;
            }
            let changed = shared.await_agreement(&told, until);
            shared.peek(|live| live.agreements.changers.retain(|waiter| !waiter.same_channel(&tell)));
            changed?;
        }
    }
}
