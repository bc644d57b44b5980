//! The host's name, interfaces and resolver settings.

use std::iter::successors;
use std::net::IpAddr;
use std::ptr;

use windows_sys::Win32::Foundation::{ERROR_BUFFER_OVERFLOW, NO_ERROR};
use windows_sys::Win32::NetworkManagement::IpHelper::{
    GAA_FLAG_SKIP_ANYCAST, GAA_FLAG_SKIP_MULTICAST, GetAdaptersAddresses, IP_ADAPTER_ADDRESSES_LH,
};
use windows_sys::Win32::NetworkManagement::Ndis::IfOperStatusUp;
use windows_sys::Win32::Networking::WinSock::{
    AF_INET, AF_INET6, AF_UNSPEC, SOCKADDR_IN, SOCKADDR_IN6, SOCKET_ADDRESS,
};
use windows_sys::Win32::System::SystemInformation::{ComputerNamePhysicalDnsHostname, GetComputerNameExW};

use super::win32::{check, string};

struct Adapter {
    name: String,
    number: u32,
    addresses: Vec<IpAddr>,
    name_servers: Vec<IpAddr>,
    domain: String,
}

/// The addresses of all interfaces that are up. Empty if the system does not tell them.
pub fn addresses() -> Vec<IpAddr> {
    adapters().into_iter().flat_map(|adapter| adapter.addresses).collect()
}

/// The number of the interface that has this address.
pub fn number_at(ip: IpAddr) -> Option<u32> {
    adapters().iter().find(|adapter| adapter.addresses.contains(&ip)).map(|adapter| adapter.number)
}

pub fn number_of(name: &str) -> Option<u32> {
    adapters().iter().find(|adapter| adapter.name == name).map(|adapter| adapter.number)
}

pub fn hostname() -> String {
    let mut name = [0; 256];
    let mut len = name.len() as u32;
    // SAFETY: `name` has `len` units.
    let got = check(unsafe { GetComputerNameExW(ComputerNamePhysicalDnsHostname, name.as_mut_ptr(), &mut len) });
    got.map(|()| String::from_utf16_lossy(&name[..len as usize])).unwrap_or_default()
}

/// The adapters' name servers and domains, as in resolv.conf(5).
pub fn resolver_settings() -> Vec<u8> {
    let (mut text, mut domains) = (String::new(), Vec::new());
    for Adapter { number, name_servers, domain, .. } in adapters() {
        for server in name_servers {
            match server {
                // Placeholders of an adapter without a server.
                IpAddr::V6(ip) if ip.segments()[0] == 0xfec0 => {}
                IpAddr::V6(ip) if ip.is_unicast_link_local() => text += &format!("nameserver {ip}%{number}\n"),
                ip => text += &format!("nameserver {ip}\n"),
            }
        }
        domains.push(domain);
    }
    format!("{text}search {}\n", domains.join(" ")).into()
}

/// A table as in hosts(5) with the addresses of `localhost`, which are built into Windows' resolver.
pub fn local_hosts() -> String {
    "::1 localhost\n127.0.0.1 localhost\n".into()
}

/// The adapters that are up.
fn adapters() -> Vec<Adapter> {
    let (mut size, flags) = (16 << 10, GAA_FLAG_SKIP_ANYCAST | GAA_FLAG_SKIP_MULTICAST);
    // The list can grow between two calls.
    for _ in 0..4 {
        let mut buffer = vec![0u64; (size as usize).div_ceil(8)];
        let first = buffer.as_mut_ptr().cast::<IP_ADAPTER_ADDRESSES_LH>();
        // SAFETY: the buffer is aligned, and has `size` bytes. After a success it holds the list and all that it points
        // to.
        unsafe {
            match GetAdaptersAddresses(AF_UNSPEC.into(), flags, ptr::null(), first, &mut size) {
                NO_ERROR => {
                    let all = successors(first.as_ref(), |entry| entry.Next.as_ref());
                    return all
                        .filter(|entry| entry.OperStatus == IfOperStatusUp)
                        .map(|entry| adapter(entry))
                        .collect();
                }
                ERROR_BUFFER_OVERFLOW => {}
                _ => break,
            }
        }
    }
    Vec::new()
}

/// # Safety
/// `entry` is part of a list from `GetAdaptersAddresses`.
unsafe fn adapter(entry: &IP_ADAPTER_ADDRESSES_LH) -> Adapter {
    // SAFETY: its pointers are null or lead into the same list.
    unsafe {
        let own = successors(entry.FirstUnicastAddress.as_ref(), |it| it.Next.as_ref());
        let servers = successors(entry.FirstDnsServerAddress.as_ref(), |it| it.Next.as_ref());
        Adapter {
            name: string(entry.FriendlyName),
            number: if entry.Ipv6IfIndex == 0 { entry.Anonymous1.Anonymous.IfIndex } else { entry.Ipv6IfIndex },
            addresses: own.filter_map(|it| ip(it.Address)).collect(),
            name_servers: servers.filter_map(|it| ip(it.Address)).collect(),
            domain: string(entry.DnsSuffix),
        }
    }
}

/// # Safety
/// The address is null, or has the length of its family.
unsafe fn ip(SOCKET_ADDRESS { lpSockaddr: address, .. }: SOCKET_ADDRESS) -> Option<IpAddr> {
    // SAFETY: the family gives the type.
    unsafe {
        match address.as_ref()?.sa_family {
            AF_INET => Some(address.cast::<SOCKADDR_IN>().read_unaligned().sin_addr.S_un.S_addr.to_ne_bytes().into()),
            AF_INET6 => Some(address.cast::<SOCKADDR_IN6>().read_unaligned().sin6_addr.u.Byte.into()),
            _ => None,
        }
    }
}

pub fn find_symbol(_name: &std::ffi::CStr) -> Option<std::ptr::NonNull<std::ffi::c_void>> {
    None
}
