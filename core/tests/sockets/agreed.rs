//! Locks, elections and agreed keys of nodes on real sockets.

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use crate::support::eventually;
use bruit_core::Node;
use bruit_core::config::Config;
use bruit_core::error::{Code, Result};
use bruit_core::runtime::{AgreedWrite, Claim, Compare, HistoryEvent, Leader, Lifetime, Transaction, Wait};
use bruit_core::view::{Filter, Member};

const SOON: Wait = Wait::For(Duration::from_secs(20));
const BRIEFLY: Wait = Wait::For(Duration::from_millis(50));

fn node(name: &str, seed: Option<&Node>) -> Node {
    node_with_lease(name, seed, "1s")
}

fn node_with_lease(name: &str, seed: Option<&Node>, lease: &str) -> Node {
    let mut config = Config::new();
    let options = [("name", name), ("bind", "127.0.0.1:0"), ("profile", "local"), ("quorum", "a,b,c")];
    for (key, value) in options.into_iter().chain([("quorum_lease", lease)]) {
        config.set(key, value).unwrap();
    }
    config.seeds = seed.iter().map(|seed| seed.address().unwrap().to_string()).collect();
    let node = Node::new(&config, None).unwrap();
    node.start().unwrap();
    node
}

/// Four members, of which three vote. The group grants claims.
fn cluster() -> [Node; 4] {
    let a = node("a", None);
    let [b, c, d] = ["b", "c", "d"].map(|name| node(name, Some(&a)));
    let nodes = [a, b, c, d];
    until("all seats vote", || nodes[..3].iter().all(|node| node.is_ready_voter().unwrap()));
    let keys = nodes[3].agreed("first").unwrap();
    // Claims that wait get through the rest of a new generation.
    keys.claim(b"", Claim::default()).unwrap().wait(SOON).unwrap();
    nodes
}

fn until(what: &str, is_so: impl FnMut() -> bool) {
    eventually(what, is_so, String::new);
}

fn code<T>(result: Result<T>) -> Code {
    result.err().expect("it is refused").code
}

#[test]
fn a_lock_is_held_by_one_and_goes_to_the_next() {
    let [a, _b, _c, d] = cluster();
    let (ours, theirs) = (a.agreed("jobs").unwrap(), d.agreed("jobs").unwrap());
    let lock = ours.lock(b"nightly", SOON).unwrap();
    let fence = lock.check().unwrap();
    assert_eq!(code(theirs.lock(b"nightly", Wait::Now)), Code::Busy);
    assert_eq!(code(theirs.lock(b"nightly", BRIEFLY)), Code::Timeout);
    // The same key under another name is another key.
    drop(d.agreed("other").unwrap().lock(b"nightly", Wait::Now).unwrap());
    thread::scope(|scope| {
        let waiter = scope.spawn(|| theirs.lock(b"nightly", SOON).unwrap().check().unwrap());
        lock.release(SOON).unwrap();
        assert!(waiter.join().unwrap() > fence);
    });
}

#[test]
fn threads_of_all_members_increment_without_losing_any() {
    // A pause of a lease would leave the outcome of a write unknown.
    let a = node_with_lease("a", None, "60s");
    let [b, c, d] = ["b", "c", "d"].map(|name| node_with_lease(name, Some(&a), "60s"));
    let nodes = [a, b, c, d];
    until("all seats vote", || nodes[..3].iter().all(|node| node.is_ready_voter().unwrap()));
    until("d knows the voters", || nodes[3].agreed("numbers").and_then(|keys| keys.refresh(SOON)).is_ok());
    thread::scope(|scope| {
        for node in &nodes {
            scope.spawn(move || {
                let keys = node.agreed("numbers").unwrap();
                for _ in 0..10 {
                    loop {
                        keys.refresh(SOON).unwrap();
                        let entry = keys.get(b"n").unwrap();
                        let (version, value) = entry.map_or((0, 0), |entry| (entry.version, entry.value.unwrap()[0]));
                        let next = [value + 1];
                        let write = AgreedWrite::new(b"n", Some(&next)).if_version(Some(version));
                        match keys.write(&[write], SOON) {
                            Ok(_) => break,
                            Err(e) => assert_eq!(e.code, Code::Changed, "{e}"),
                        }
                    }
                }
            });
        }
    });
    let keys = nodes[0].agreed("numbers").unwrap();
    keys.refresh(SOON).unwrap();
    assert_eq!(keys.get(b"n").unwrap().unwrap().value, Some(vec![40]));
}

#[test]
fn an_election_is_watched_and_handed_over() {
    let nodes = cluster();
    let keys = nodes.each_ref().map(|node| node.agreed("leaders").unwrap());
    let watch = keys[3].watch().unwrap();
    let first = keys[0].claim(b"scheduler", Claim::default()).unwrap();
    let fence = first.wait(SOON).unwrap();
    let others = [1, 2].map(|i| keys[i].claim(b"scheduler", Claim::default()).unwrap());
    let leader = || loop {
        let (_, entry) = watch.next(SOON).unwrap().expect("somebody is elected");
        if let Some((name, fence)) = entry.and_then(|entry| entry.holders.first().cloned()) {
            return (name.to_string(), fence);
        }
    };
    assert_eq!(leader(), ("a".to_owned(), fence));
    assert_eq!(code(others[0].check()), Code::Busy);
    assert_eq!(code(first.hand_over("d", SOON)), Code::NotFound, "it is no candidate");
    until("c is a candidate", || first.hand_over("c", SOON).is_ok());
    assert_eq!(leader(), ("c".to_owned(), others[1].wait(SOON).unwrap()));
    assert_eq!(code(first.check()), Code::Lost);
    // A node that stops gives back what it has.
    let began = Instant::now();
    nodes[2].leave(SOON).unwrap();
    assert_eq!(leader().0, "b");
    println!("handed over by a leave after {:?}", began.elapsed());
}

#[test]
fn the_candidate_with_the_highest_priority_leads_next() {
    let nodes = cluster();
    let (tell, told) = std::sync::mpsc::channel();
    let stand = |node: &Node, priority| {
        let (tell, me) = (tell.clone(), node.name());
        let report = move |leader| {
            if let Leader::Me(..) = leader {
                tell.send(me.to_string()).unwrap();
            }
        };
        node.agreed("leaders").unwrap().stand_with(b"scheduler", priority, Box::new(report)).unwrap()
    };
    let next = || told.recv_timeout(crate::support::LIMIT).unwrap();
    let first = stand(&nodes[0], 1);
    assert_eq!(next(), "a");
    for (i, priority) in [(1, 2), (2, 7), (3, 7)] {
        stand(&nodes[i], priority);
        // What a member asks for later is decided later, so its claim waits now.
        nodes[i].agreed("other").unwrap().put(b"", b"", SOON).unwrap();
    }
    nodes[0].unsubscribe(first).unwrap();
    assert_eq!(next(), "c", "the highest priority, and of those the first");
    assert!(nodes[2].stat("claims_granted").unwrap() > 0);
    assert!(nodes.iter().any(|node| node.stat("quorum_leads").unwrap() > 0));
    assert_eq!(nodes.iter().filter(|node| node.stat("quorum_term").unwrap() > 0).count(), 3);
}

#[test]
fn a_member_stands_only_while_its_metadata_says_so() {
    let nodes = cluster();
    let leads = nodes.each_ref().map(|_| Arc::new(Mutex::new(None)));
    for (node, leads) in nodes.iter().zip(&leads) {
        let (databases, seen) = (Filter::new(&["role=db"]).unwrap(), leads.clone());
        let report = move |leader| {
            *seen.lock().unwrap() = match leader {
                Leader::Me(claimed, fence) => Some(("me".to_owned(), fence, Some(claimed))),
                Leader::Other(name, fence) => Some((name.to_string(), fence, None)),
                _ => None,
            };
        };
        let may_lead = Box::new(move |me: &_| databases.matches(me));
        node.agreed("databases").unwrap().stand_if(b"", 0, may_lead, Box::new(report)).unwrap();
    }
    let role = |i: usize, role: &str| nodes[i].set_meta(&[("role", Some(role.as_bytes()))]).unwrap();
    // The fence of the leader, when all members agree who it is.
    let led_by = |i: usize| {
        let (name, mut fence) = (nodes[i].name().to_string(), 0);
        until(&format!("{name} leads"), || {
            let seen =
                leads.each_ref().map(|leads| leads.lock().unwrap().as_ref().map(|(name, f, _)| (name.clone(), *f)));
            fence = seen[i].as_ref().map_or(0, |(_, fence)| *fence);
            (0..4).all(|n| seen[n] == Some((if n == i { "me" } else { &*name }.to_owned(), fence)))
        });
        fence
    };
    let nobody_claims = |node: &Node| node.agreed("databases").unwrap().lock(b"", Wait::Now).map(drop);
    until("nobody stands", || nobody_claims(&nodes[1]).is_ok());
    // The lock of this test was a lead as well.
    until("nobody leads", || leads.iter().all(|leads| leads.lock().unwrap().is_none()));
    role(3, "db");
    let first = led_by(3);
    let lead = leads[3].lock().unwrap().as_ref().unwrap().2.clone().unwrap();
    assert_eq!(lead.check().unwrap(), first);
    // Another change of the metadata changes nothing.
    nodes[3].set_meta(&[("load", Some(b"7"))]).unwrap();
    role(1, "db");
    role(0, "web");
    nodes[1].agreed("other").unwrap().put(b"", b"", SOON).unwrap();
    assert_eq!(lead.check().unwrap(), first);
    // The leader gives the lead back, although the program still has the claim.
    role(3, "web");
    let second = led_by(1);
    assert!(second > first && lead.check().is_err());
    // It is a candidate again, and the next one.
    role(3, "db");
    nodes[3].agreed("other").unwrap().put(b"", b"", SOON).unwrap();
    nodes[1].set_meta(&[("role", None)]).unwrap();
    assert!(led_by(3) > second);
}

#[test]
fn a_leader_that_may_not_lead_any_more_stops_before_the_next_one_begins() {
    let nodes = cluster();
    let working = Arc::new(AtomicUsize::new(0));
    let (tell, told) = std::sync::mpsc::channel();
    for node in &nodes[..2] {
        let (working, tell, me, mut works) = (working.clone(), tell.clone(), node.name(), false);
        let report = move |leader| {
            if std::mem::take(&mut works) {
                // The end of the work takes a moment.
                thread::sleep(Duration::from_millis(50));
                working.fetch_sub(1, SeqCst);
            }
            if let Leader::Me(..) = leader {
                works = true;
                assert_eq!(working.fetch_add(1, SeqCst), 0, "two work at the same time");
                tell.send(me.to_string()).unwrap();
            }
        };
        let may_lead = |me: &Member| !me.has("tired");
        node.agreed("leaders").unwrap().stand_if(b"x", 0, Box::new(may_lead), Box::new(report)).unwrap();
    }
    for round in 0..6 {
        let leader = told.recv_timeout(crate::support::LIMIT).unwrap();
        let [of, other] = if leader == "a" { [0, 1] } else { [1, 0] };
        assert!(round == 0 || working.load(SeqCst) == 1);
        nodes[other].set_meta(&[("tired", None)]).unwrap();
        nodes[of].set_meta(&[("tired", Some(b""))]).unwrap();
    }
}

#[test]
fn a_leader_whose_condition_panics_gives_the_lead_back() {
    let nodes = cluster();
    let (tell, told) = std::sync::mpsc::channel();
    let may_lead = |me: &Member| !me.has("bad") || panic!("this member cannot say");
    let report = move |leader| tell.send(matches!(leader, Leader::Me(..))).unwrap();
    nodes[0].agreed("leaders").unwrap().stand_if(b"x", 0, Box::new(may_lead), Box::new(report)).unwrap();
    assert!(told.recv_timeout(crate::support::LIMIT).unwrap());
    nodes[0].set_meta(&[("bad", Some(b""))]).unwrap();
    assert!(!told.recv_timeout(crate::support::LIMIT).unwrap());
    nodes[1].agreed("leaders").unwrap().lock(b"x", SOON).unwrap();
}

#[test]
fn without_a_majority_nothing_is_decided_and_locks_are_lost() {
    let [a, b, c, d] = cluster();
    let keys = d.agreed("jobs").unwrap();
    let lock = keys.lock(b"x", SOON).unwrap();
    let fence = lock.check().unwrap();
    drop((b, c));
    // It may be the other member's, if the voters are only slow.
    assert!(lock.hand_over("a", BRIEFLY).is_err());
    assert!(matches!(code(lock.check()), Code::Busy | Code::Lost));
    until("the lease runs out", || code(lock.check()) == Code::Lost);
    assert_eq!(code(lock.check()), Code::Lost);
    assert_eq!(code(keys.lock(b"x", Wait::For(Duration::from_secs(1)))), Code::NoQuorum);
    assert!(d.stat("quorum_missing").unwrap() > 0 && d.stat("claims_lost") == Ok(1));
    assert_eq!(code(keys.put(b"x", b"", Wait::For(Duration::from_secs(1)))), Code::NoQuorum);
    assert_eq!(code(keys.refresh(Wait::For(Duration::from_secs(1)))), Code::NoQuorum);
    // Both processes are started again, and all seats begin anew.
    let _seats = ["b", "c"].map(|name| node(name, Some(&a)));
    assert!(keys.lock(b"x", SOON).unwrap().check().unwrap() > fence);
}

#[test]
fn the_voters_are_changed_and_replaced_when_most_are_lost() {
    let [a, b, c, d] = cluster();
    let keys = d.agreed("jobs").unwrap();
    let lock = keys.lock(b"x", SOON).unwrap();
    let fence = lock.check().unwrap();
    assert_eq!(code(d.set_voters(&["a", "nobody"], SOON)), Code::NotFound);
    assert_eq!(code(d.set_voters(&[], SOON)), Code::Invalid);
    assert_eq!(code(d.reset_voters(&["d"], SOON)), Code::State, "the voters can decide");
    d.set_voters(&["d", "b", "c"], SOON).unwrap();
    assert_eq!(d.voters().unwrap().iter().map(|name| &**name).collect::<Vec<_>>(), ["d", "b", "c"]);
    until("the old one knows it", || a.voters().unwrap() == d.voters().unwrap() && !a.is_ready_voter().unwrap());
    assert_eq!(lock.check().ok(), Some(fence));
    drop((b, c));
    until("the lock is lost", || lock.check().is_err());
    until("nobody leads any more", || d.reset_voters(&["a", "d"], Wait::Now).is_ok());
    until("the new ones vote", || [&a, &d].iter().all(|node| node.is_ready_voter().unwrap()));
    assert!(keys.lock(b"x", SOON).unwrap().check().unwrap() > fence);
}

#[test]
fn a_leave_releases_a_lock_when_the_running_handler_has_returned() {
    let [a, _b, _c, d] = cluster();
    let lock = Arc::new(d.agreed("jobs").unwrap().lock(b"x", SOON).unwrap());
    let ((begin, has_begun), (end, may_end)) = (std::sync::mpsc::channel(), std::sync::mpsc::channel::<()>());
    let handler = move |_: &_| {
        begin.send(()).unwrap();
        may_end.recv().unwrap();
    };
    d.on_message("work", Box::new(handler)).unwrap();
    a.send("d", "work", b"", bruit_core::engine::Sending::Reliable, SOON).unwrap();
    has_begun.recv_timeout(crate::support::LIMIT).unwrap();
    thread::scope(|scope| {
        let leave = scope.spawn(|| d.leave(Wait::For(Duration::from_secs(60))));
        until("it leaves", || d.state() == bruit_core::runtime::NodeState::Leaving);
        let next = a.agreed("jobs").unwrap().claim(b"x", Claim::default()).unwrap();
        // The voters have seen everything that the leave has sent so far.
        d.agreed("other").unwrap().put(b"", b"", SOON).unwrap();
        let is_next = next.check().is_ok();
        assert!(!is_next && lock.check().is_ok() || d.stat("claims_lost") == Ok(1), "only its lease may end it");
        end.send(()).unwrap();
        next.wait(SOON).unwrap();
        assert_eq!(code(lock.check()), Code::Lost);
        leave.join().unwrap().unwrap();
    });
}

#[test]
fn what_cannot_be_is_refused() {
    let mut config = Config::new();
    config.set("bind", "127.0.0.1:0").unwrap();
    for names in ["a,a", "a,\u{7}", "a,b,c,d,e,f,g,h,i,j"] {
        assert_eq!(code(config.set("quorum", names)), Code::Invalid);
    }
    let node = Node::new(&config, None).unwrap();
    assert_eq!(code(node.agreed("")), Code::Invalid);
    let keys = node.agreed("x").unwrap();
    assert_eq!(code(keys.lock(b"x", Wait::Now)), Code::State, "the node is not started");
    node.start().unwrap();
    assert_eq!(code(keys.lock(b"x", Wait::Now)), Code::State, "nobody has a seat");
    assert_eq!(code(keys.get(b"x")), Code::State);
}

#[test]
fn a_candidate_stands_again_after_its_claim_is_canceled() {
    let [a, _b, _c, _d] = cluster();
    let (tx, terms) = std::sync::mpsc::channel();
    let on_leader = move |leader| {
        if let Leader::Me(claim, fence) = leader {
            _ = tx.send((claim, fence));
        }
    };
    a.agreed("scheduler").unwrap().stand(b"", Box::new(on_leader)).unwrap();
    let next = || terms.recv_timeout(Duration::from_secs(20)).expect("it leads");
    let (claim, fence) = next();
    claim.cancel().unwrap();
    assert!(next().1 > fence);
}

#[test]
fn a_polled_candidate_retries_a_refused_claim() {
    let [a, b, _c, _d] = cluster();
    let semaphore = b.agreed("scheduler").unwrap().claim(b"", Claim { permits: 2, ..Claim::default() }).unwrap();
    semaphore.wait(SOON).unwrap();
    let candidacy = a.agreed("scheduler").unwrap().candidacy(b"", 0).unwrap();
    until("it is refused", || candidacy.check().is_err_and(|e| e.code == Code::Invalid));
    drop(semaphore);
    until("it leads", || candidacy.check().is_ok());
}

#[test]
fn a_watch_from_a_revision_yields_transactions_and_expiry() {
    let [a, _b, _c, d] = cluster();
    let (keys, reader) = (d.agreed("k").unwrap(), a.agreed("k").unwrap());
    let before = keys.revision(SOON).unwrap();
    let brief = AgreedWrite::new(b"brief", Some(b"")).lifetime(Lifetime::Ttl(Duration::from_millis(1)));
    let create = Transaction::new().when_value(b"kept", Compare::Equal, None).put(b"kept", b"1").write(brief);
    assert_eq!(code(keys.transact(create.clone().while_granted(&keys, b"lock", before), SOON)), Code::Lost);
    keys.transact(create.clone(), SOON).unwrap();
    assert_eq!(code(keys.transact(create, SOON)), Code::Changed);
    assert_eq!(reader.get_consistent(b"kept", SOON).unwrap().unwrap().value.unwrap(), b"1");

    let watch = reader.watch_since(b"", before).unwrap();
    for expected in [(&b"kept"[..], true, false), (b"brief", true, true), (b"brief", false, true)] {
        let Some(HistoryEvent::Change { entry, ends_transaction }) = watch.next(SOON).unwrap() else { panic!() };
        assert_eq!((&*entry.key, entry.value.is_some(), ends_transaction), expected);
    }
    drop(a);
    assert_eq!(code(watch.next(SOON)), Code::Canceled);
}
