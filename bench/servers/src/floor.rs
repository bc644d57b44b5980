//! The floor under bruit's figures: its pattern of datagrams and fsyncs, and nothing else.
//!
//! Threads of this process stand for the members, and block in `recv`. There is no encryption, no event loop and no state.

use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use crate::disk::Journal;
use crate::workloads::{Figures, LIMIT, Result, SIZE, latency, measure, ms, rate, worker};

/// A datagram starts with its kind and a number.
type Head = (u8, u64);
const REQUEST: u8 = 0;
const APPEND: u8 = 1;
const ACK: u8 = 2;
const REPLY: u8 = 3;

struct Member {
    socket: UdpSocket,
    addresses: [SocketAddr; 3],
    buffer: Vec<u8>,
}

impl Member {
    fn three(size: usize) -> Result<[Member; 3]> {
        let bind = || -> Result<(SocketAddr, UdpSocket)> {
            let socket = UdpSocket::bind("127.0.0.1:0")?;
            socket.set_read_timeout(Some(LIMIT))?;
            Ok((socket.local_addr()?, socket))
        };
        let bound = [bind()?, bind()?, bind()?];
        let addresses = bound.each_ref().map(|(address, _)| *address);
        Ok(bound.map(|(_, socket)| Member { socket, addresses, buffer: vec![0; size] }))
    }

    fn send(&mut self, to: &[usize], head: Head) -> Result<()> {
        postcard::to_slice(&head, &mut self.buffer)?;
        let bytes = if head.0 == APPEND { &self.buffer } else { &self.buffer[..SIZE] };
        Ok(to.iter().try_for_each(|&member| self.socket.send_to(bytes, self.addresses[member]).map(drop))?)
    }

    fn receive(&mut self) -> Result<Head> {
        self.socket.recv(&mut self.buffer)?;
        Ok(postcard::from_bytes(&self.buffer)?)
    }

    /// Handles datagrams on a thread until the process ends.
    fn serve(mut self, mut handle: impl FnMut(&mut Member, Head) -> Result<()> + Send + 'static) {
        thread::spawn(move || {
            while let Ok(head) = self.receive() {
                handle(&mut self, head).expect("a member failed");
            }
        });
    }
}

pub fn run(workload: &str, dir: &Path, time: Duration) -> Result<Figures> {
    match workload {
        "see" => see(time),
        "lock" => lock(time),
        "append" => append(1, dir, time),
        "append-100" => append(100, dir, time),
        _ => Err(format!("the workload {workload} has no floor").into()),
    }
}

fn see(time: Duration) -> Result<Figures> {
    let ([mut writer, readers @ ..], (report, seen)) = (Member::three(SIZE)?, mpsc::channel());
    for reader in readers {
        let report = report.clone();
        reader.serve(move |_, _| Ok(report.send(Instant::now())?));
    }
    let deliver = move |turn| {
        let began = Instant::now();
        writer.send(&[1, 2], (APPEND, turn))?;
        Ok(seen.recv_timeout(LIMIT)?.max(seen.recv_timeout(LIMIT)?) - began)
    };
    latency(time, Box::new(deliver))
}

/// A follower asks for two commits in a row.
fn lock(time: Duration) -> Result<Figures> {
    let ([leader, mut caller, follower], mut committed) = (Member::three(SIZE)?, 0);
    follower.serve(|follower, (_, index)| follower.send(&[0], (ACK, index)));
    leader.serve(move |leader, head| match head {
        (REQUEST, index) => leader.send(&[1, 2], (APPEND, index)),
        (_, index) if index > committed => leader.send(&[1], (REPLY, index)).map(|()| committed = index),
        _ => Ok(()),
    });
    let cycle = worker(move |turn| {
        for index in [2 * turn + 1, 2 * turn + 2] {
            caller.send(&[0], (REQUEST, index))?;
            while let (APPEND, index) = caller.receive()? {
                caller.send(&[0], (ACK, index))?;
            }
        }
        Ok(1)
    });
    Ok(vec![("p50_ms", ms(measure(time, vec![cycle])?[0].median))])
}

/// The writer fsyncs a batch before it sends it, and waits for the first replica's fsync.
fn append(batch: u64, dir: &Path, time: Duration) -> Result<Figures> {
    let [mut writer, replicas @ ..] = Member::three(batch as usize * SIZE)?;
    for (replica, name) in replicas.into_iter().zip(["b", "c"]) {
        let mut journal = Journal::create(&dir.join(name))?;
        replica.serve(move |replica, (_, turn)| {
            journal.append(&replica.buffer)?;
            replica.send(&[0], (ACK, turn))
        });
    }
    let mut journal = Journal::create(&dir.join("a"))?;
    let append = worker(move |turn| {
        journal.append(&writer.buffer)?;
        writer.send(&[1, 2], (APPEND, turn))?;
        while writer.receive()? != (ACK, turn) {}
        Ok(batch)
    });
    rate(time, vec![append])
}
