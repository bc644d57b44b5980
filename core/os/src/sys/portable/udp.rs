//! UDP with one system call per datagram. The kernel chooses source addresses, and does not count overflows.
//!
//! Windows has no error queue. An ICMP error for a sent datagram fails one later receive instead, with `WSAECONNRESET`
//! for a closed port, which is what every dead member causes. The socket is intact, and datagrams may wait behind the
//! error.

use std::ffi::c_int;
use std::io;
use std::net::{IpAddr, SocketAddr};

use socket2::Socket;

use crate::sys::datagram::{DATAGRAM_MAX, Failures, Got, NOWHERE, Report, Sent, send_one, unmapped};
use crate::sys::net;
use bruit_base::outbox::Packet;

/// The maximum number of ICMP errors in one batch, so that a flood of them cannot hold the driver. Not derived.
const ERRORS_MAX: usize = 64;

pub fn options(_bound: SocketAddr, _set: impl FnMut(c_int, c_int, c_int)) {}

pub fn send_batch(
    socket: &Socket,
    batch: &[&Packet],
    route: impl Fn(&Packet) -> (SocketAddr, Option<IpAddr>),
    retry: impl Fn(&io::Error, &mut Failures) -> bool,
    sent: &mut Sent,
) {
    batch.iter().for_each(|packet| send_one(socket, &packet.buf, route(packet).0, &retry, sent));
}

/// Reports come by [`Reader::receive`].
pub fn read_errors(_socket: &Socket, _each: impl FnMut(Report, bool)) {}

pub struct Reader;

impl Reader {
    pub fn new() -> Reader {
        Reader
    }

    pub fn receive(
        &mut self,
        socket: &Socket,
        data: &mut [u8],
        got: &mut [Got],
        _overflow: &mut u32,
        report: impl FnMut(Option<Report>),
    ) -> io::Result<usize> {
        fill(|buf| net::receive_from(socket, buf), data, got, report)
    }
}

fn fill(
    mut receive: impl FnMut(&mut [u8]) -> (io::Result<usize>, Option<SocketAddr>),
    data: &mut [u8],
    got: &mut [Got],
    mut report: impl FnMut(Option<Report>),
) -> io::Result<usize> {
    let (mut count, mut errors) = (0, 0);
    while count < got.len() && errors < ERRORS_MAX {
        let (received, peer) = receive(&mut data[count * DATAGRAM_MAX..][..DATAGRAM_MAX]);
        let peer = peer.map(unmapped).filter(|peer| peer.port() != 0);
        match received {
            Ok(len) => {
                got[count] = Got { from: peer.unwrap_or(NOWHERE), at: None, len: (len < DATAGRAM_MAX).then_some(len) };
                count += 1;
            }
            Err(e) => match e.raw_os_error() {
                Some(error @ (net::PORT_UNREACHABLE | net::TIME_EXCEEDED)) => {
                    report(peer.map(|to| Report { to, error }));
                    errors += 1;
                }
                _ if count == 0 => return Err(e),
                _ => break,
            },
        }
    }
    Ok(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `WSAECONNRESET` is injected, because only real Windows produces it.
    const RESET: i32 = if cfg!(windows) { 10054 } else { net::PORT_UNREACHABLE };

    fn receive(
        script: impl IntoIterator<Item = (Result<usize, i32>, Option<SocketAddr>)>,
    ) -> (Vec<Option<usize>>, Vec<Option<Report>>) {
        let mut script = script.into_iter().map(|(result, peer)| (result.map_err(io::Error::from_raw_os_error), peer));
        let next = |_: &mut [u8]| script.next().unwrap_or((Err(io::ErrorKind::WouldBlock.into()), None));
        let (mut got, mut reports) = ([Got { from: NOWHERE, at: None, len: None }; 4], Vec::new());
        let count = fill(next, &mut vec![0; 4 * DATAGRAM_MAX], &mut got, |report| reports.push(report)).unwrap();
        (got[..count].iter().map(|got| got.len).collect(), reports)
    }

    #[test]
    fn a_connection_reset_reports_the_closed_port_and_hides_no_datagram() {
        let [dead, mapped, live] = ["10.0.0.1:7", "[::ffff:10.0.0.1]:7", "10.0.0.2:7"].map(|addr| addr.parse().ok());
        let (lens, reports) = receive([(Err(RESET), mapped), (Ok(10), live), (Err(RESET), None), (Ok(20), live)]);
        assert_eq!(lens, [Some(10), Some(20)]);
        assert_eq!(reports, [dead.map(|to| Report { to, error: RESET }), None]);
        assert!(reports[0].unwrap().is_refusal());
    }

    #[test]
    fn a_flood_of_connection_resets_neither_fails_the_socket_nor_holds_the_driver() {
        assert_eq!(receive(std::iter::repeat((Err(RESET), None))), (vec![], vec![None; ERRORS_MAX]));
    }
}
