//! Locks on endpoints, in virtual time.

use super::Net;
use bruit_core::endpoint::EndpointEvent;
use bruit_core::engine::Claim;
use bruit_core::error::{Code, Result};

impl Net {
    fn lock(&mut self, i: usize, waits: bool) -> u64 {
        self.call(i, |e, now| e.lock(now, "job", Claim { waits, ..Claim::default() })).unwrap()
    }

    fn decision(&mut self, i: usize, id: u64) -> Result<u64> {
        let find = |net: &Net| {
            net.places[i].events.iter().find_map(|event| match event {
                EndpointEvent::Locked { lock, fence } if *lock == id => Some(fence.clone()),
                _ => None,
            })
        };
        self.until("the voters decide", |net| find(net).is_some());
        find(self).unwrap()
    }

    fn check(&mut self, i: usize, lock: u64) -> std::result::Result<u64, Code> {
        self.call(i, |e, now| e.check_lock(now, lock)).map_err(|error| error.code)
    }
}

#[test]
fn a_lock_has_one_holder_and_is_lost_without_a_quorum() {
    let mut net = Net::new(1, 0);
    let [a, b, c] = net.cluster(["a", "b", "c"], &[("quorum", "a,b,c"), ("quorum_lease", "1s")]);
    let first = net.lock(a, true);
    let fence = net.decision(a, first).unwrap();
    let (second, attempt) = (net.lock(b, true), net.lock(c, false));
    assert_eq!(net.decision(c, attempt).unwrap_err().code, Code::Busy);
    assert_eq!((net.check(a, first), net.check(b, second)), (Ok(fence), Err(Code::Busy)));

    net.call(a, |e, now| e.unlock(now, first)).unwrap();
    assert!(net.decision(b, second).unwrap() > fence);
    assert_eq!(net.check(a, first), Err(Code::State));
    net.kill(a);
    net.kill(c);
    net.until("the lease expires", |net| net.check(b, second) == Err(Code::Lost));
}

#[test]
fn the_only_voter_reports_its_own_grants() {
    let mut net = Net::new(2, 0);
    let [a] = net.cluster(["a"], &[("quorum", "a"), ("quorum_lease", "1s")]);
    for _ in 0..2 {
        let lock = net.lock(a, true);
        net.decision(a, lock).unwrap();
        net.call(a, |e, now| e.unlock(now, lock)).unwrap();
    }
}
