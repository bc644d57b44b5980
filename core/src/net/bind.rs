//! Binds a node's UDP and TCP sockets to one port, or adopts the application's.

use std::io;
use std::io::ErrorKind::{AddrInUse, InvalidInput, PermissionDenied};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant as Clock;

use crossbeam_channel::bounded;
use socket2::{Socket, Type};

use super::tcp::Lent;
use crate::context::Context;
use crate::types::Adopt;
use bruit_os::address::Target;
use bruit_os::descriptors::{self, RawDescriptor};
use bruit_os::fork::Listed;
use bruit_os::tcp;
use bruit_os::udp::{Udp, local};
use bruit_proto::config::Config;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::time::Duration;

/// With port 0, how many ports to try for one that is free for both UDP and TCP. Windows assigns ports in sequence, and
/// reserves them by the hundred.
const PORTS_TRIED: usize = 1024;

/// How long resolving `bind` and `advertise` may take, if they are host names.
const RESOLVE_TIME: Duration = Duration::from_secs(5);

pub(crate) struct Bound {
    pub udp: Option<Udp>,
    pub listener: Listed<Socket>,
    pub lent: Option<Lent>,
}

/// Binds UDP and TCP to one port.
pub(crate) fn bind_sockets(config: &Config, adopt: Adopt, bind: SocketAddr) -> Result<Bound> {
    let wants_udp = !config.has_streams_only();
    let adopted_udp = adopt.udp.filter(|_| wants_udp).map(|fd| adopted(fd, "UDP", Type::DGRAM)).transpose()?;
    let adopted_tcp = adopt.tcp.map(|fd| adopted(fd, "TCP", Type::STREAM)).transpose()?;
    if let (Some((_, udp)), Some((_, tcp))) = (&adopted_udp, &adopted_tcp)
        && udp.port() != tcp.port()
    {
        let text = format!(
            "the adopted UDP socket is bound to {udp} and the TCP socket to {tcp}: expected the same port, because members \
             advertise only one; both sockets are unchanged"
        );
        return Err(Error::new(Code::Invalid, text));
    }
    let lent = match &adopted_tcp {
        Some((socket, _)) => Lent::note(socket).map_err(|e| unusable("TCP", &e))?,
        None => None,
    };
    if adopted_udp.is_none() && adopted_tcp.is_none() && wants_udp {
        let (udp, listener) = bind_both(bind)?;
        return Ok(Bound { udp: Some(udp), listener, lent });
    }
    let at = adopted_udp.as_ref().or(adopted_tcp.as_ref()).map_or(bind, |(_, at)| *at);
    let udp = match adopted_udp {
        Some((socket, _)) => Some(Udp::adopt(socket).map_err(|e| unusable("UDP", &e))?),
        None if wants_udp => Some(Udp::bind(at).map_err(|e| cannot_bind("UDP", at, &e))?),
        None => None,
    };
    let listener = match adopted_tcp {
        Some((socket, _)) => tcp::adopt(socket).map_err(|e| unusable("TCP", &e))?,
        None => tcp::listen(at).map_err(|e| cannot_bind("TCP", at, &e))?,
    };
    Ok(Bound { udp, listener, lent })
}

fn bind_both(bind: SocketAddr) -> Result<(Udp, Listed<Socket>)> {
    let mut tries = 0;
    loop {
        let udp = Udp::bind(bind).map_err(|e| cannot_bind("UDP", bind, &e))?;
        let at = udp.local_addr().map_err(|e| cannot_bind("UDP", bind, &e))?;
        match tcp::listen(at) {
            Ok(tcp) => return Ok((udp, tcp)),
            // The system chose a port that is in use or reserved for TCP. It will choose another one next time.
            Err(e) if bind.port() == 0 && matches!(e.kind(), AddrInUse | PermissionDenied) && tries < PORTS_TRIED => {
                tries += 1;
            }
            Err(e) => return Err(cannot_bind("TCP", at, &e)),
        }
    }
}

fn cannot_bind(what: &str, at: SocketAddr, e: &io::Error) -> Error {
    Error::io(format!("cannot bind {what} to {at}"), e)
}

fn unusable(what: &str, e: &io::Error) -> Error {
    Error::io(format!("cannot use the {what} socket"), e)
}

/// Returns the address of the adopted sockets, or `None` if there is no usable one.
pub(crate) fn bound_at(adopt: Adopt) -> Option<SocketAddr> {
    let udp = adopt.udp.and_then(|fd| adopted(fd, "UDP", Type::DGRAM).ok());
    let either = udp.or_else(|| adopt.tcp.and_then(|fd| adopted(fd, "TCP", Type::STREAM).ok()));
    either.map(|(_, at)| at)
}

/// Duplicates the application's socket, and reads the address to which it is bound.
fn adopted(fd: RawDescriptor, what: &str, kind: Type) -> Result<(Socket, SocketAddr)> {
    let socket = descriptors::duplicate(fd).map_err(|e| unusable(what, &e))?;
    let (found, at) = (socket.r#type().map_err(|e| unusable(what, &e))?, local(&socket));
    let at = match at {
        // Windows has no address for an unbound socket.
        Err(e) if e.kind() == InvalidInput => SocketAddr::from(([0; 4], 0)),
        at => at.map_err(|e| unusable(what, &e))?,
    };
    let refused = |why: &str| {
        let text = format!("the adopted {what} socket (descriptor {fd}) {why}; it is unchanged");
        Err(Error::new(Code::Invalid, text))
    };
    match () {
        () if found != kind => refused("is of another type"),
        () if at.port() == 0 => refused("is not bound: expected one with an address and a port"),
        () => Ok((socket, at)),
    }
}

/// Returns the address in the option `what`, resolving a host name if necessary.
pub(crate) fn resolve_option(
    node: &Arc<impl Context>,
    text: &str,
    default_port: u16,
    what: &str,
    config: &Config,
) -> Result<SocketAddr> {
    match Target::parse(text, default_port)? {
        Target::Literal(addr) => Ok(addr),
        Target::Name { host, port } => {
            let (tx, rx) = bounded(1);
            node.look_up(host, port, Box::new(move |found| _ = tx.try_send(found)));
            let no = |why: String| Error::new(Code::Address, format!("{what} = {text:?} does not resolve: {why}"));
            match rx.recv_deadline(Clock::now() + RESOLVE_TIME) {
                Ok(Ok(found)) => {
                    let preferred = found.iter().find(|addr| addr.is_ipv6()).filter(|_| config.prefer_ipv6);
                    preferred.or(found.first()).copied().ok_or_else(|| no("no address".into()))
                }
                Ok(Err(e)) => Err(no(e.to_string())),
                Err(_) => Err(no(format!("no answer within {RESOLVE_TIME:?}"))),
            }
        }
    }
}
