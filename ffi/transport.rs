//! Connections that the application makes and accepts, and packets that it carries.

use std::ffi::{CString, c_char, c_int, c_void};
use std::io;
use std::os::fd::{BorrowedFd, FromRawFd, OwnedFd, RawFd};

use bruit_core::error::{Code, Error};
use bruit_core::runtime::check_connection;

use crate::callback::{User, bruit_free_fn};
use crate::convert::{bytes, text};
use crate::error::{Running, guard};
use crate::node::{bruit_node, node_of};

/// Connects to a member. `address` is the one that the member advertises, such as "10.0.0.7:7000". Returns the descriptor
/// of a connected stream socket, which then belongs to bruit. Returns -1 if it cannot connect, with the reason in errno.
/// ECONNREFUSED says that no member listens there.
///
/// It may block, because it runs on a thread of its own, beside other callbacks. It may make the same calls as a
/// bruit_event_fn.
pub type bruit_dial_fn = Option<unsafe extern "C" fn(address: *const c_char, user: *mut c_void) -> c_int>;

/// Lets a callback connect to other members, instead of the node: by a Unix socket, vsock, a tunnel, or one end of a
/// socketpair(). bruit seals what it sends on such a connection as always. Datagrams still go by UDP, unless the option
/// "transport" is "tcp".
///
/// bruit waits for the option "link_timeout", and closes a connection that comes later. At most 16 calls run at a time.
/// bruit_node_stop() waits for calls that run. Errors that no dead member explains are reported as
/// BRUIT_EVENT_WARNING, also if the callback returns no connected stream socket. bruit does not close such a descriptor.
///
/// \param callback replaces the one that was set before. NULL: the node connects by TCP again.
/// \param user handed to the callback. May be NULL. Several threads may use it at a time.
/// \param free_fn frees `user`. May be NULL. See bruit_free_fn.
/// \return BRUIT_OK; BRUIT_E_STATE: the node is stopped.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_on_dial(
    node: *mut bruit_node,
    callback: bruit_dial_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        User::offer(user, free_fn, |user| {
            let Some(callback) = callback else { return node.on_dial(None) };
            node.on_dial(Some(Box::new(move |address| {
                let address = CString::new(address).map_err(io::Error::other)?;
                let theirs = Running::a_callback();
                // SAFETY: the caller vouches for the callback and its data, which lives as long as `user`.
                let fd = unsafe { callback(address.as_ptr(), user.data()) };
                let failure = io::Error::last_os_error();
                drop(theirs);
                if fd < 0 { Err(failure) } else { connection(fd) }
            })))
        })?;
        Ok(0)
    })
}

/// Passes a connection to a node that the application has accepted for it. At the other end is a member, or a node that
/// joins. Nothing was read from the connection yet. If the node has no room for it, it closes it.
///
/// \param connection a connected stream socket. It then belongs to bruit. After an error it is as it was.
/// \return BRUIT_OK; BRUIT_E_INVALID: it is no connected stream socket; BRUIT_E_STATE: the node does not run.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_accept(node: *mut bruit_node, connection: c_int) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        if connection < 0 {
            let text = format!("connection is {connection}: expected a descriptor");
            return Err(Error::new(Code::Invalid, text));
        }
        // SAFETY: borrowed for this call only. The caller promised that it is open; if it is not, dup fails.
        let own = unsafe { BorrowedFd::borrow_raw(connection) }.try_clone_to_owned();
        node.accept(own.map_err(|e| Error::io("connection: cannot use it", &e))?)?;
        // SAFETY: it belongs to bruit now, which uses its own duplicate.
        drop(unsafe { OwnedFd::from_raw_fd(connection) });
        Ok(0)
    })
}

/// Takes a descriptor from the application, if it can be used.
fn connection(fd: RawFd) -> io::Result<OwnedFd> {
    // SAFETY: borrowed for this call only. If it is not open, the system says so.
    check_connection(unsafe { BorrowedFd::borrow_raw(fd) })?;
    // SAFETY: the callback has passed it on, and it is a socket.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// Carries a packet of a node to the node that advertises `address`, such as "10.0.0.7:7000", where somebody passes it to
/// bruit_node_deliver(). `packet` is valid during the call. A packet may be lost, repeated or late, but not divided.
///
/// It may block, because it runs on a thread of its own, for one packet after another. It may make the same calls as a
/// bruit_event_fn.
pub type bruit_send_fn =
    Option<unsafe extern "C" fn(address: *const c_char, packet: *const c_void, len: usize, user: *mut c_void)>;

/// Lets a callback carry all packets of a node, instead of its sockets: over a serial line, a message bus, or to another
/// node of the same process. Most packets have at most the option "max_datagram" and one byte more; none has more than
/// 1 MiB and one byte. They are sealed. When more than 4 MiB wait for the callback, further packets are lost. The node
/// opens its port all the same.
///
/// \param callback replaces the one that was set before. NULL: the sockets carry the packets.
/// \param user handed to the callback. May be NULL.
/// \param free_fn frees `user`. May be NULL. See bruit_free_fn.
/// \return BRUIT_OK; BRUIT_E_STATE: the node was started.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_on_send(
    node: *mut bruit_node,
    callback: bruit_send_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        User::offer(user, free_fn, |user| {
            let Some(callback) = callback else { return node.on_send(None) };
            node.on_send(Some(Box::new(move |address, packet| {
                let Ok(address) = CString::new(address) else { return };
                let _theirs = Running::a_callback();
                // SAFETY: the caller vouches for the callback and its data, which lives as long as `user`.
                unsafe { callback(address.as_ptr(), packet.as_ptr().cast(), packet.len(), user.data()) };
            })))
        })?;
        Ok(0)
    })
}

/// Passes a packet on to a node that has a bruit_send_fn. The packet came from the bruit_send_fn of another node. If it is
/// damaged, it is counted, and nothing else happens.
///
/// \param from the address that the other node advertises.
/// \return BRUIT_OK; BRUIT_E_ADDRESS: `from` is no IP address with a port; BRUIT_E_BUSY: more than 4 MiB wait for the node,
///         and the packet is lost; BRUIT_E_TOO_BIG: no node sends such a packet; BRUIT_E_STATE: the node does not run, or
///         has no bruit_send_fn.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_deliver(
    node: *mut bruit_node,
    from: *const c_char,
    packet: *const c_void,
    len: usize,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        // SAFETY: NULL or a text, NULL or `len` bytes, as the caller promises.
        let (from, packet) = unsafe { (text("from", from)?, bytes("packet", packet, len)?) };
        node.deliver(from, packet)?;
        Ok(0)
    })
}
