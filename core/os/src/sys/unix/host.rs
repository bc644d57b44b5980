//! The host's name, interfaces and resolver settings.

use std::ffi::CString;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ptr;

/// The addresses of all interfaces that are up. Empty if the system does not tell them.
pub fn addresses() -> Vec<IpAddr> {
    let mut found = Vec::new();
    each(|_, ip| found.push(ip));
    found
}

/// Calls `f` with each address of an interface that is up, and with its entry in the system's list.
fn each(mut f: impl FnMut(&libc::ifaddrs, IpAddr)) {
    let mut first: *mut libc::ifaddrs = ptr::null_mut();
    // SAFETY: getifaddrs writes the head of a list that it has allocated, or fails.
    if unsafe { libc::getifaddrs(&raw mut first) } != 0 {
        return;
    }
    let mut next = first;
    // SAFETY: null, or an entry of the list, which lives until freeifaddrs.
    while let Some(entry) = unsafe { next.as_ref() } {
        next = entry.ifa_next;
        if entry.ifa_flags & libc::IFF_UP as libc::c_uint != 0 {
            // SAFETY: null, or the address of that entry.
            unsafe { read(entry.ifa_addr) }.into_iter().for_each(|ip| f(entry, ip));
        }
    }
    // SAFETY: the list came from getifaddrs, and nothing refers to it any more.
    unsafe { libc::freeifaddrs(first) };
}

/// # Safety
/// `addr` is null or a complete socket address with the length of its family.
unsafe fn read(addr: *const libc::sockaddr) -> Option<IpAddr> {
    // SAFETY: as promised.
    let family = unsafe { addr.as_ref() }?.sa_family;
    match libc::c_int::from(family) {
        libc::AF_INET => {
            // SAFETY: the family gives the type of the address.
            let v4 = unsafe { addr.cast::<libc::sockaddr_in>().read_unaligned() };
            Some(Ipv4Addr::from(u32::from_be(v4.sin_addr.s_addr)).into())
        }
        libc::AF_INET6 => {
            // SAFETY: as above.
            let v6 = unsafe { addr.cast::<libc::sockaddr_in6>().read_unaligned() };
            Some(Ipv6Addr::from(v6.sin6_addr.s6_addr).into())
        }
        _ => None,
    }
}

/// The number of the interface that has this address. The name in the list is the only thing that leads to it.
pub fn number_at(ip: IpAddr) -> Option<u32> {
    let mut number = None;
    each(|entry, at| {
        if at == ip && number.is_none() {
            // SAFETY: the system gives every entry a name that ends with a NUL.
            number = Some(unsafe { libc::if_nametoindex(entry.ifa_name) }).filter(|&number| number > 0);
        }
    });
    number
}

pub fn number_of(name: &str) -> Option<u32> {
    let text = CString::new(name).ok()?;
    // SAFETY: a C string that outlives the call.
    Some(unsafe { libc::if_nametoindex(text.as_ptr()) }).filter(|&number| number > 0)
}

pub fn hostname() -> String {
    let mut buf = [0u8; 256];
    // SAFETY: gethostname writes at most the given length into `buf`.
    unsafe { libc::gethostname(buf.as_mut_ptr().cast(), buf.len() - 1) };
    let len = buf.iter().position(|&b| b == 0).unwrap_or(0);
    String::from_utf8_lossy(&buf[..len]).into()
}

/// The name servers and search domains, as in resolv.conf(5).
pub fn resolver_settings() -> Vec<u8> {
    std::fs::read("/etc/resolv.conf").unwrap_or_default()
}

/// A table as in hosts(5) with the addresses of `localhost`.
pub fn local_hosts() -> String {
    std::fs::read_to_string("/etc/hosts").unwrap_or_default()
}

pub fn find_symbol(name: &std::ffi::CStr) -> Option<std::ptr::NonNull<libc::c_void>> {
    // SAFETY: the name ends with a NUL.
    let found = std::ptr::NonNull::new(unsafe { libc::dlsym(libc::RTLD_DEFAULT, name.as_ptr()) });
    // SAFETY: no arguments. It clears a failure, which the program would take for its own.
    unsafe { libc::dlerror() };
    found
}
