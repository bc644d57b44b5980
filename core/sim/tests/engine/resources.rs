//! The option `resources` does what it promises, in the simulated world.

use bruit_proto::config::Config;
use bruit_proto::engine::Sending;
use bruit_proto::message::Body;
use bruit_proto::time::Duration;
use bruit_proto::view::MemberState;
use bruit_sim::World;

fn secs(s: u64) -> Duration {
    Duration::from_secs(s)
}

fn cluster(resources: &str, size: usize) -> (World, Vec<usize>) {
    let mut config = Config::new();
    config.set("resources", resources).unwrap();
    let mut world = World::new(1);
    let nodes = world.cluster(size, &config);
    world.run_for(secs(120));
    (world, nodes)
}

/// How many packets a node of thirty sends in a minute while nothing happens.
fn idle_packets(resources: &str) -> f64 {
    let (mut world, nodes) = cluster(resources, 30);
    let before = world.traffic().all_packets();
    world.run_for(secs(600));
    (world.traffic().all_packets() - before) as f64 / nodes.len() as f64 / 10.0
}

/// How many bytes of broadcasts a node keeps after it has received 20 MB.
fn kept_bytes(resources: &str) -> u64 {
    let (mut world, nodes) = cluster(resources, 3);
    for _ in 0..400 {
        world.broadcast(nodes[0], "t", &[7; 50_000]).unwrap();
        world.run_for(Duration::from_millis(50));
    }
    world.engine(nodes[1]).counters().broadcast_window_bytes
}

/// How long 8 MB take to a member.
fn transfer(resources: &str) -> Duration {
    let (mut world, nodes) = cluster(resources, 2);
    let to = world.name(nodes[1]).clone();
    for _ in 0..8 {
        let body = Body::new("t", &vec![7; 1_000_000]).unwrap();
        world.call(nodes[0], |e, now, out| e.send(now, &to, body, Sending::Reliable, out)).unwrap();
    }
    world.run_until(secs(60), |world| world.messages(nodes[1]).len() == 8).unwrap()
}

#[test]
#[ignore = "slow"]
fn small_devices_send_few_packets_and_keep_little() {
    let (normal, low) = (idle_packets("normal"), idle_packets("low"));
    assert!(low < normal / 4.0, "{low} a minute, and {normal} normally");
    let (normal, low) = (kept_bytes("normal"), kept_bytes("low"));
    assert!(low <= 512 << 10 && normal > 15 << 20, "{low} bytes, and {normal} normally");
}

#[test]
fn small_devices_still_find_a_dead_member() {
    let (mut world, nodes) = cluster("low", 30);
    world.kill(nodes[7]);
    let found = |world: &mut World| world.state(nodes[0], nodes[7]) == Some(MemberState::Dead);
    let took = world.run_until(secs(120), found).unwrap();
    assert!(took < secs(60), "{took:?}");
}

#[test]
fn much_data_goes_faster_with_high_resources() {
    // The normal window has to grow first.
    let (normal, high) = (transfer("normal"), transfer("high"));
    assert!(high * 5 < normal * 4, "{high:?}, and {normal:?} normally");
}
