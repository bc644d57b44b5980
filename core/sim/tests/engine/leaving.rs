//! Leaving in the simulated world. It always ends, no member considers a leaving one dead, and its last broadcasts
//! arrive.

use core::time::Duration;

use bruit_proto::config::Config;
use bruit_proto::engine::Sending;
use bruit_proto::error::Code;
use bruit_proto::message::{Body, Chunk, Manner};
use bruit_proto::outbox::{Completion, Streamed};
use bruit_proto::view::{EventKind, MemberState};
use bruit_proto::wire::frame::Frame;
use bruit_sim::{Loss, Network, World};

fn secs(s: u64) -> Duration {
    Duration::from_secs(s)
}

fn formed(seed: u64, n: usize) -> (World, Vec<usize>) {
    let mut world = World::new(seed);
    let nodes = world.cluster(n, &Config::new());
    world.run_until(secs(20), |w| w.all_list(&nodes, n)).expect("they find each other");
    (world, nodes)
}

fn lossy(loss: f64) -> Network {
    Network { loss: Loss::Iid(loss), ..Network::default() }
}

fn leave(world: &mut World, i: usize) {
    world.call(i, |e, now, out| e.leave(now, secs(5), out)).unwrap();
}

/// This is enough if a fifth of all packets is lost, and links break and are opened again after seconds.
const PATIENCE: Duration = Duration::from_secs(20);

/// Whether the leave has ended, and whether it succeeded.
fn end(world: &World, i: usize) -> Option<bool> {
    world.completions(i).iter().find_map(|c| match c {
        Completion::LeaveDone { told } => Some(*told),
        _ => None,
    })
}

/// All nodes leave at the same moment, and each stops as soon as it has left. Returns how long the last one took.
fn all_leave(world: &mut World, leavers: &[usize]) -> Duration {
    leavers.iter().for_each(|&i| leave(world, i));
    let mut left = leavers.to_vec();
    world
        .run_until(secs(6), |w| {
            left.retain(|&i| match end(w, i) {
                Some(told) => {
                    assert!(told, "{i} reports a failure");
                    w.kill(i);
                    false
                }
                None => true,
            });
            left.is_empty()
        })
        .expect("leaving ends")
}

#[test]
#[ignore = "slow"]
fn members_that_leave_at_the_same_moment_all_succeed_within_a_second() {
    for n in [2, 3, 5, 10, 30] {
        for seed in 0..20 {
            let (mut world, nodes) = formed(seed, n);
            let took = all_leave(&mut world, &nodes);
            assert!(took < secs(1), "{n} members, seed {seed}: {took:?}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_member_that_leaves_is_reported_as_left_and_never_as_dead_even_if_many_leave() {
    for (loss, seeds) in [(0.0, 20), (0.2, 60)] {
        for leavers in [1, 5, 9] {
            for seed in 0..seeds {
                let (mut world, nodes) = formed(seed, 10);
                world.set_network(lossy(loss)).unwrap();
                all_leave(&mut world, &nodes[..leavers]);
                world.run_for(secs(10));
                for &by in &nodes[leavers..] {
                    for &of in &nodes[..leavers] {
                        let what = format!("{leavers} of 10 leave, loss {loss}, seed {seed}: {by} sees {of}");
                        assert_eq!(world.count(by, EventKind::Dead, of), 0, "{what}");
                        assert_eq!(world.state(by, of), Some(MemberState::Left), "{what}");
                    }
                }
            }
        }
    }
}

#[test]
fn an_ack_of_an_earlier_ping_does_not_confirm_a_leave() {
    let ack = Frame::Ack { seq: 0, beat: 0, fingerprint: 0 }.kind();
    for seed in 0..20 {
        let (mut world, nodes) = formed(seed, 2);
        let (a, b) = (nodes[0], nodes[1]);
        world.run_for(secs(10));
        let is_answered = |w: &mut World| w.pending_packets().iter().any(|p| p.from == b && p.kind == ack);
        world.run_until(secs(10), is_answered).expect("a probes b");
        world.pause(b);
        world.call(a, |e, now, out| e.leave(now, Duration::from_millis(50), out)).unwrap();
        world.run_for(Duration::from_millis(60));
        assert_eq!((end(&world, a), world.state(b, a)), (Some(false), Some(MemberState::Alive)), "seed {seed}");
    }
}

#[test]
fn a_node_whose_only_peer_has_just_stopped_leaves_at_once() {
    for seed in 0..20 {
        let (mut world, nodes) = formed(seed, 2);
        world.kill(nodes[1]);
        let took = all_leave(&mut world, &nodes[..1]);
        assert!(took < secs(1), "its port refuses: {took:?}");
        let (mut world, nodes) = formed(seed, 2);
        world.power_off(nodes[1]);
        let took = all_leave(&mut world, &nodes[..1]);
        assert!(took < secs(1), "it is silent: {took:?}");
    }
}

#[test]
fn a_leave_that_reaches_no_member_reports_an_error() {
    let (mut world, nodes) = formed(3, 10);
    world.part(&nodes[..1], &nodes[1..]);
    leave(&mut world, nodes[0]);
    let took = world.run_until(secs(6), |w| end(w, nodes[0]).is_some()).expect("leaving ends");
    assert_eq!((end(&world, nodes[0]), took >= secs(4)), (Some(false), true));
}

#[test]
#[ignore = "slow"]
fn a_broadcast_right_before_a_leave_reaches_all_other_members() {
    for broadcast in ["tree", "rumor"] {
        for loss in [0.0, 0.2] {
            for seed in 0..20 {
                let mut config = Config::new();
                config.set("broadcast", broadcast).unwrap();
                let mut world = World::new(seed);
                let nodes = world.cluster(8, &config);
                world.run_until(secs(20), |w| w.all_list(&nodes, 8)).expect("they find each other");
                world.set_network(lossy(loss)).unwrap();
                for data in [b"1", b"2", b"3"] {
                    world.broadcast(nodes[7], "t", data).unwrap();
                }
                all_leave(&mut world, &nodes[7..]);
                world.run_for(secs(5));
                for &i in &nodes[..7] {
                    let heard = world.messages(i).iter().filter(|(_, m)| matches!(m.manner, Manner::Broadcast { .. }));
                    assert_eq!(heard.count(), 3, "{broadcast}, loss {loss}, seed {seed}: {i}");
                }
            }
        }
    }
}

/// The node has no neighbours yet, and is held up between its broadcasts. Neighbours confirm the later ones only.
#[test]
fn broadcasts_of_a_node_that_was_held_up_before_it_left_reach_all_members() {
    for seed in 0..60 {
        let (mut world, nodes) = formed(seed, 3);
        world.run_for(secs(5));
        world.pause(nodes[2]);
        world.broadcast(nodes[2], "t", b"1").unwrap();
        world.run_for(Duration::from_millis(300 * (seed % 20)));
        world.resume(nodes[2]);
        world.run_for(Duration::from_micros(100 * (seed / 4)));
        world.broadcast(nodes[2], "t", b"2").unwrap();
        world.run_for(Duration::from_micros(50 * (seed / 4)));
        all_leave(&mut world, &nodes[2..]);
        world.run_for(secs(5));
        for &i in &nodes[..2] {
            let heard = world.messages(i).iter().filter(|(_, m)| matches!(m.manner, Manner::Broadcast { .. }));
            assert_eq!(heard.count(), 2, "seed {seed}: {i}");
        }
    }
}

fn body(data: &[u8]) -> Body {
    Body::new("t", data).unwrap()
}

/// Sends a message with a receipt, and returns the receipt's number.
fn send(world: &mut World, from: usize, to: usize, len: usize) -> u64 {
    let (name, body) = (world.name(to).clone(), body(&vec![7; len]));
    world.call(from, |e, now, out| e.send(now, &name, body, Sending::Receipt, out)).unwrap().expect("it was wanted")
}

/// The status of a receipt, if it has come.
fn receipt(world: &World, by: usize, wanted: u64) -> Option<i32> {
    world.completions(by).iter().find_map(|c| match c {
        Completion::Received { id, status } if *id == wanted => Some(*status),
        _ => None,
    })
}

fn ask(world: &mut World, from: usize, to: usize) -> u64 {
    let name = world.name(to).clone();
    world.call(from, |e, now, out| e.request(now, &name, body(b"?"), Some(secs(20)), out)).unwrap()
}

/// The result of a request, if it has ended.
fn reply(world: &World, by: usize, wanted: u64) -> Option<Result<Vec<u8>, (Code, String)>> {
    world.completions(by).iter().find_map(|c| match c {
        Completion::Replied { id, answer } if *id == wanted => {
            Some(answer.as_ref().map(|body| body.data().to_vec()).map_err(|e| (e.code, e.text.to_string())))
        }
        _ => None,
    })
}

fn answer(world: &mut World, by: usize, asker: usize, id: u64) {
    let run = world.run_id(asker);
    world.call(by, |e, now, out| e.reply(now, run, id, Ok(b"!"), out)).expect("there is time for the answer");
}

#[test]
#[ignore = "slow"]
fn messages_that_were_sent_before_a_leave_have_arrived_when_it_ends() {
    for loss in [0.0, 0.2] {
        for seed in 0..20 {
            let (mut world, nodes) = formed(seed, 5);
            world.set_network(lossy(loss)).unwrap();
            let sent: Vec<u64> =
                (0..20).map(|i| send(&mut world, nodes[0], nodes[1 + i % 4], [10, 100_000][i / 4 % 2])).collect();
            world.call(nodes[0], |e, now, out| e.leave(now, PATIENCE * 3, out)).unwrap();
            world.run_until(PATIENCE * 3, |w| end(w, nodes[0]).is_some()).expect("leaving ends");
            assert_eq!(end(&world, nodes[0]), Some(true), "loss {loss}, seed {seed}");
            assert!(nodes[1..].iter().all(|&i| world.messages(i).len() == 5), "loss {loss}, seed {seed}");
            assert!(sent.iter().all(|&id| receipt(&world, nodes[0], id) == Some(0)), "loss {loss}, seed {seed}");
        }
    }
}

#[test]
fn a_leave_does_not_wait_for_messages_to_members_that_are_gone_or_leave() {
    for seed in 0..20 {
        let (mut world, nodes) = formed(seed, 6);
        world.kill(nodes[1]);
        for to in [nodes[1], nodes[2]] {
            send(&mut world, nodes[0], to, 10);
            send(&mut world, nodes[0], to, 100_000);
        }
        send(&mut world, nodes[2], nodes[0], 10);
        let took = all_leave(&mut world, &[nodes[0], nodes[2]]);
        assert!(took < secs(1), "seed {seed}: {took:?}");
    }
}

#[test]
fn a_leave_counts_and_reports_the_messages_that_it_gives_up() {
    let (mut world, nodes) = formed(5, 4);
    world.pause(nodes[1]);
    send(&mut world, nodes[0], nodes[1], 10);
    world.call(nodes[0], |e, now, out| e.leave(now, secs(1), out)).unwrap();
    let took = world.run_until(secs(2), |w| end(w, nodes[0]).is_some()).expect("leaving ends");
    assert!(took <= secs(1), "{took:?}");
    assert_eq!(end(&world, nodes[0]), Some(false));
    assert_eq!(world.engine(nodes[0]).counters().leave_messages_lost, 1);
    world.run_for(secs(1));
    assert_eq!(world.state(nodes[2], nodes[0]), Some(MemberState::Left), "there was time for the farewell");
}

#[test]
fn the_farewell_does_not_overtake_the_refusal_of_an_unread_request() {
    for seed in 0..20 {
        let (mut world, nodes) = formed(seed, 3);
        world.set_network(lossy(0.2)).unwrap();
        world.keeps_requests = true;
        let (leaver, asker) = (nodes[0], nodes[1]);
        let (asked, run) = (ask(&mut world, asker, leaver), world.run_id(asker));
        world.run_until(PATIENCE, |w| w.messages(leaver).len() == 1).expect("it arrives");
        world.call(leaver, |e, now, out| e.leave(now, PATIENCE, out)).unwrap();
        world.call(leaver, |e, now, out| e.reply(now, run, asked, Err((Code::Unreachable, "unread")), out)).unwrap();
        world.run_until(PATIENCE, |w| reply(w, asker, asked).is_some()).expect("it fails");
        let (_, text) = reply(&world, asker, asked).unwrap().unwrap_err();
        assert!(text.contains("unread"), "seed {seed}: {text}");
    }
}

#[test]
fn during_a_leave_open_requests_get_their_replies_and_new_ones_are_refused() {
    for loss in [0.0, 0.2] {
        for seed in 0..20 {
            let (mut world, nodes) = formed(seed, 5);
            world.set_network(lossy(loss)).unwrap();
            world.keeps_requests = true;
            let (leaver, asker) = (nodes[0], nodes[1]);
            let asked = ask(&mut world, asker, leaver);
            world.run_until(PATIENCE, |w| w.messages(leaver).len() == 1).expect("it arrives");
            world.call(leaver, |e, now, out| e.leave(now, PATIENCE * 5, out)).unwrap();
            let late = ask(&mut world, nodes[2], leaver);
            world.run_until(PATIENCE, |w| reply(w, nodes[2], late).is_some()).expect("an answer at once");
            let (code, text) = reply(&world, nodes[2], late).unwrap().unwrap_err();
            assert!(code == Code::Unreachable && text.contains("is leaving"), "{code:?}: {text}");
            // The member that replies may need to ask others first.
            let name = world.name(nodes[3]).clone();
            let helped = world.call(leaver, |e, now, out| e.request(now, &name, body(b"?"), None, out)).unwrap();
            world.run_until(PATIENCE, |w| w.messages(nodes[3]).len() == 1).expect("it arrives");
            answer(&mut world, nodes[3], leaver, helped);
            world.run_until(PATIENCE, |w| reply(w, leaver, helped).is_some()).expect("it is answered");
            assert_eq!((end(&world, leaver), reply(&world, asker, asked)), (None, None));
            answer(&mut world, leaver, asker, asked);
            world.run_until(PATIENCE, |w| end(w, leaver).is_some()).expect("leaving ends");
            assert_eq!(end(&world, leaver), Some(true), "loss {loss}, seed {seed}");
            assert_eq!(reply(&world, asker, asked), Some(Ok(b"!".to_vec())), "loss {loss}, seed {seed}");
            assert_eq!(world.messages(leaver).len(), 1, "the late one went no further");
        }
    }
}

#[test]
fn a_request_that_is_never_answered_ends_with_the_leave() {
    let (mut world, nodes) = formed(5, 4);
    world.keeps_requests = true;
    let asked = ask(&mut world, nodes[1], nodes[0]);
    world.run_until(secs(1), |w| w.messages(nodes[0]).len() == 1).expect("it arrives");
    leave(&mut world, nodes[0]);
    world.run_until(secs(5), |w| end(w, nodes[0]).is_some()).expect("leaving ends");
    assert_eq!(world.engine(nodes[0]).counters().leave_requests_failed, 1);
    world.run_for(secs(1));
    assert_eq!(reply(&world, nodes[1], asked).unwrap().unwrap_err().0, Code::Unreachable);
}

/// The numbers of the streams that ended complete, and of those that failed.
fn ends_of_streams(world: &World, i: usize) -> (Vec<u64>, Vec<u64>) {
    let mut ends = (Vec::new(), Vec::new());
    for news in world.streams(i) {
        match news {
            Streamed::Finished { id } => ends.0.push(id.number),
            Streamed::Ended { id, .. } if !ends.0.contains(&id.number) => ends.1.push(id.number),
            _ => {}
        }
    }
    ends
}

/// Opens two streams, and writes only the first one to its end.
fn two_streams(world: &mut World, from: usize, to: usize) -> (u64, u64) {
    let name = world.name(to).clone();
    let part = [Chunk { body: Body::new("", &[7; 30_000]).unwrap(), is_packed: false }];
    let ids = [true, false].map(|is_whole| {
        let id = world.call(from, |e, now, out| e.open_stream(now, &name, body(&[]), false, out)).unwrap();
        world.call(from, |e, now, out| e.write_stream(now, id, &part, out)).unwrap();
        if is_whole {
            world.call(from, |e, now, out| e.finish_stream(now, id, out));
        }
        id.number
    });
    (ids[0], ids[1])
}

#[test]
fn a_leave_delivers_finished_streams_and_ends_the_others_with_an_error() {
    for loss in [0.0, 0.2] {
        for seed in 0..20 {
            let (mut world, nodes) = formed(seed, 4);
            world.set_network(lossy(loss)).unwrap();
            let (whole, half) = two_streams(&mut world, nodes[0], nodes[1]);
            all_leave(&mut world, &nodes[..1]);
            world.run_for(secs(2));
            assert_eq!(ends_of_streams(&world, nodes[1]), (vec![whole], vec![half]), "loss {loss}, seed {seed}");
        }
    }
}

#[test]
fn a_node_that_stops_without_leaving_ends_the_requests_of_others() {
    for seed in 0..20 {
        let (mut world, nodes) = formed(seed, 4);
        world.keeps_requests = true;
        let asked = ask(&mut world, nodes[1], nodes[0]);
        let (whole, half) = two_streams(&mut world, nodes[0], nodes[2]);
        world.run_for(secs(1));
        world.call(nodes[0], |e, now, out| e.abort(now, out));
        world.kill(nodes[0]);
        world.run_for(Duration::from_millis(100));
        let (code, text) = reply(&world, nodes[1], asked).expect("an answer at once").unwrap_err();
        assert!(code == Code::Unreachable && text.contains("was stopped"), "{code:?}: {text}");
        assert_eq!(ends_of_streams(&world, nodes[2]), (vec![whole], vec![half]), "seed {seed}");
    }
}
