//! What sealing and opening a packet takes, beside what the kernel takes to send and receive it; and what identities take.

use std::hint::black_box;
use std::net::{SocketAddr, UdpSocket};
use std::time::Instant as Clock;

use bruit_core::id::RunId;
use bruit_core::time::Instant;
use bruit_core::wire::encryption::{Envelope, HEADER, Limits, OVERHEAD, run_key};
use bruit_core::wire::identity::{Claim, Identity};
use ring::signature::{ED25519, UnparsedPublicKey};

const SIZE: usize = 256;
const AT_ONCE: usize = 64;
const TIMES: usize = 2_000;

/// Nanoseconds to seal and open a packet of 256 bytes between two busy members.
pub fn ours(has_aes: bool) -> f64 {
    let now = Instant::from_nanos(1_000_000_000);
    let run = |number| RunId::new(number).expect("not 0");
    let [(a, mut at_a), (b, mut at_b)] = [(1, 2), (2, 1)].map(|(own, other)| {
        let limits = Limits { max_sessions: 8, derive_rate: 8 };
        let mut envelope = Envelope::new("", &[[9; 32]], run(own), [own as u8; 32], limits);
        if has_aes {
            envelope.use_aes(1400);
        }
        let mut sessions = envelope.sessions();
        sessions.set_member(now, run(other), true);
        (envelope, sessions)
    });
    let from: SocketAddr = "127.0.0.1:1".parse().expect("an address");
    let mut packets = vec![Vec::new(); AT_ONCE];
    fastest(|| {
        for packet in &mut packets {
            packet.resize(HEADER + SIZE, 7);
            a.seal(Some(run(2)), packet);
            let reply = b.open(&mut at_b, now, from, packet).expect("it is sealed for b").reply;
            if reply.matters() {
                packet.truncate(HEADER);
                b.seal_with(reply, Some(run(1)), packet);
                a.open(&mut at_a, now, from, packet).expect("it is sealed for a");
            }
            packet.clear();
        }
    })
}

/// Nanoseconds that one thread takes to send and receive such a packet.
pub fn kernels() -> f64 {
    let socket = || UdpSocket::bind("127.0.0.1:0").expect("loopback");
    let (here, there) = (socket(), socket());
    here.connect(there.local_addr().expect("bound")).expect("loopback");
    let mut data = [7; SIZE + OVERHEAD];
    fastest(|| {
        for _ in 0..AT_ONCE {
            here.send(&data).expect("loopback");
            there.recv(&mut data).expect("it was sent");
        }
    })
}

/// Nanoseconds for a signature, for checking one, and for the key of a pair.
pub fn identities() -> [f64; 3] {
    let [(own, _), (other, public)] = [1, 2].map(|secret| run_key(&[secret; 32]));
    let mut envelope = Envelope::new("", &[[9; 32]], own, [1; 32], Limits { max_sessions: 8, derive_rate: 8 });
    envelope.begin_pairs([1; 32]);
    let identity = Identity::new(&[3; 32], None);
    let sign = || identity.sign_claim("", "a", own, Claim::Left);
    let (key, signature) = (UnparsedPublicKey::new(&ED25519, identity.public()), sign());
    // A wrong signature takes as long as a right one.
    let works: [&dyn Fn(); 3] =
        [&|| _ = black_box(sign()), &|| _ = black_box(key.verify(b"another message", &signature)), &|| {
            _ = black_box(envelope.agree(other, &public))
        }];
    works.map(|work| fastest(work) * AT_ONCE as f64)
}

/// Of many short rounds the fastest one was not interrupted.
fn fastest(mut round: impl FnMut()) -> f64 {
    let times = (0..TIMES).map(|_| {
        let began = Clock::now();
        round();
        began.elapsed().as_nanos() as f64 / AT_ONCE as f64
    });
    times.fold(f64::MAX, f64::min)
}
