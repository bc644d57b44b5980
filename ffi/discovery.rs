//! Application callbacks for seed discovery, name resolution and peer storage.

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};

use bruit_core::config;
use bruit_core::error::{Code, Error};
use bruit_core::runtime::PeerStore;

use crate::callback::{User, bruit_free_fn};
use crate::convert::{c_string, invalid, text};
use crate::error::{Running, bruit_err_name, guard};
use crate::node::{bruit_node, node_of};

/// A lookup request for a bruit_search_fn. It is valid only during its callback.
#[repr(C)]
pub struct bruit_search {
    /// The number of bytes of this struct that the library filled in.
    pub size: u32,
    /// Reserved; always 0.
    pub reserved: u32,
    /// The host name to resolve, or "" when listing seeds.
    pub host: *const c_char,
}

/// Looks up addresses and passes each to bruit_search_add(). It runs on its own thread, concurrently with other
/// callbacks, so it may block. It may make the same calls as a bruit_event_fn.
///
/// \return BRUIT_OK, or an error code. On error, bruit discards the addresses, logs the code and retries later.
pub type bruit_search_fn = Option<unsafe extern "C" fn(search: *const bruit_search, user: *mut c_void) -> c_int>;

type SearchFn = unsafe extern "C" fn(search: *const bruit_search, user: *mut c_void) -> c_int;

/// Sets a callback that supplies seeds in addition to the configured ones, for example from a service registry.
/// bruit calls it whenever it contacts seeds: at startup, repeatedly while the node is alone, and occasionally in a
/// healthy cluster to heal partitions.
///
/// Calls never overlap. The node contacts at most 64 of the addresses, and different ones next time. A result that
/// takes longer than the option "join_timeout" is still used, but bruit_node_settled() does not wait for it.
///
/// \param callback replaces the previous callback. NULL removes it.
/// \param user, free_fn as for bruit_node_on_event().
/// \return BRUIT_OK, or BRUIT_E_STATE if the node has left or is stopped.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_on_seeds(
    node: *mut bruit_node,
    callback: bruit_search_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        User::offer(user, free_fn, |user| {
            let Some(callback) = callback else { return node.on_seeds(None) };
            node.on_seeds(Some(Box::new(move || Search::ask(c"", callback, &user))))
        })?;
        Ok(0)
    })
}

/// Replaces the system resolver with a callback. bruit calls it, with the name in `search->host`, each time it needs
/// a host name from "bind", "advertise", a seed or bruit_node_join(). "localhost" and numeric addresses bypass it.
/// If the callback fails or adds no address, the name does not resolve.
///
/// Up to 16 calls run concurrently, so `user` must be thread-safe.
///
/// \param callback replaces the previous callback. NULL restores the system resolver.
/// \param user, free_fn as for bruit_node_on_event().
/// \return BRUIT_OK, or BRUIT_E_STATE if the node is stopped.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_on_resolve(
    node: *mut bruit_node,
    callback: bruit_search_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        User::offer(user, free_fn, |user| {
            let Some(callback) = callback else { return node.on_resolve(None) };
            node.on_resolve(Some(Box::new(move |host| {
                let host = CString::new(host).map_err(|e| e.to_string())?;
                let found = Search::ask(&host, callback, &user)?;
                Ok(found.iter().filter_map(|ip| ip.parse().ok()).collect())
            })))
        })?;
        Ok(0)
    })
}

/// Adds an address to the result of a bruit_search_fn.
///
/// \param search the pointer that the callback received.
/// \param address for seeds, as for bruit_config_add_seed(). For a host name, a bare IP address.
/// \return BRUIT_OK, or BRUIT_E_ADDRESS if it is malformed. Other addresses are still used.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_search_add(search: *const bruit_search, address: *const c_char) -> c_int {
    guard(|| {
        if search.is_null() {
            return Err(invalid("search is NULL: expected the pointer that the callback received"));
        }
        // SAFETY: made by bruit, as the caller promises, and so the first field of a `Search`. NULL or a string.
        let (search, address) = unsafe { (&*search.cast::<Search>(), text("address", address)?) };
        if search.is_for_seeds {
            config::contact(address)?;
        } else if address.parse::<IpAddr>().is_err() {
            let text = format!("address {address:?}: expected an IP address, such as 10.0.0.7 or fd00::7");
            return Err(Error::new(Code::Address, text));
        }
        // A panic elsewhere cannot leave the list half-written.
        search.found.lock().unwrap_or_else(PoisonError::into_inner).push(address.into());
        Ok(0)
    })
}

/// A lookup's C representation, and its results so far.
#[repr(C)]
struct Search {
    /// Must be first, so that a pointer to it is a pointer to the whole struct.
    shown: bruit_search,
    is_for_seeds: bool,
    found: Mutex<Vec<String>>,
}

impl Search {
    fn ask(host: &CStr, callback: SearchFn, user: &User) -> Result<Vec<String>, String> {
        let shown = bruit_search { size: size_of::<bruit_search>() as u32, reserved: 0, host: host.as_ptr() };
        let search = Search { shown, is_for_seeds: host.is_empty(), found: Mutex::default() };
        let theirs = Running::a_callback();
        // SAFETY: the caller vouches for the callback and its data, which lives as long as `user`.
        let code = unsafe { callback(&raw const search.shown, user.data()) };
        drop(theirs);
        checked(code)?;
        Ok(search.found.into_inner().unwrap_or_else(PoisonError::into_inner))
    }
}

fn checked(code: c_int) -> Result<(), String> {
    // SAFETY: the name is a static text.
    let name = || unsafe { CStr::from_ptr(bruit_err_name(code)) }.to_string_lossy();
    if code < 0 { Err(format!("the callback returned {code} ({})", name())) } else { Ok(()) }
}

/// Replaces the stored addresses with these 1 to 64 strings of the form "ip:port". It runs on its own thread, and may
/// block.
///
/// \return BRUIT_OK, or an error code. On error, bruit reports a warning and retries.
pub type bruit_save_peers_fn =
    Option<unsafe extern "C" fn(addresses: *const *const c_char, count: usize, user: *mut c_void) -> c_int>;

/// Keeps the addresses of known members in your own storage, so that a restarted node rejoins without seeds. It takes
/// the place of the option "remember".
///
/// \param load passes each stored address to bruit_search_add(). bruit_node_start() calls it, and continues with a
///         warning if it fails. Required.
/// \param save is called within two seconds of a change, and at the stop. Required.
/// \param user, free_fn as for bruit_node_on_event().
/// \return BRUIT_OK, or BRUIT_E_STATE if the node has started.
#[unsafe(no_mangle)]
pub extern "C" fn bruit_node_set_peer_store(
    node: *mut bruit_node,
    load: bruit_search_fn,
    save: bruit_save_peers_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
) -> c_int {
    guard(|| {
        let node = node_of(node)?;
        let load = load.ok_or_else(|| invalid("load is NULL: expected a function"))?;
        let save = save.ok_or_else(|| invalid("save is NULL: expected a function"))?;
        User::offer(user, free_fn, |user| node.set_peer_store(Arc::new(StoredPeers { load, save, user }))).map(|()| 0)
    })
}

struct StoredPeers {
    load: SearchFn,
    save: unsafe extern "C" fn(*const *const c_char, usize, *mut c_void) -> c_int,
    user: User,
}

impl PeerStore for StoredPeers {
    fn load(&self) -> Result<Vec<SocketAddr>, String> {
        let found = Search::ask(c"", self.load, &self.user)?;
        found.iter().map(|text| text.parse().map_err(|_| format!("{text:?}: expected ip:port"))).collect()
    }

    fn save(&self, addresses: &[SocketAddr]) -> Result<(), String> {
        let texts = Vec::from_iter(addresses.iter().map(|address| c_string(&address.to_string())));
        let pointers = Vec::from_iter(texts.iter().map(|text| text.as_ptr()));
        let _theirs = Running::a_callback();
        // SAFETY: the caller vouches for the callback and its data, which lives as long as `user`.
        checked(unsafe { (self.save)(pointers.as_ptr(), pointers.len(), self.user.data()) })
    }
}
