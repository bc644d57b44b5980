//! The machine's name and identity, the resolver's settings, and the addresses and indices of the network interfaces.

use crate::sys::host;
pub use crate::sys::host::{addresses, local_hosts, number_at, resolver_settings};

/// The number of an interface, from its name or from that number as text.
pub fn number_of(name: &str) -> Option<u32> {
    host::number_of(name).or_else(|| name.parse().ok().filter(|&number| number > 0))
}

/// The machine's name, which generated node names begin with.
pub fn hostname() -> String {
    full_hostname().chars().take(48).collect()
}

pub fn full_hostname() -> String {
    let name: String = host::hostname().chars().filter(|c| !c.is_control()).collect();
    if name.is_empty() { "node".into() } else { name }
}

/// Identifies this process's network namespace. Only Linux has them.
pub fn network_namespace() -> Option<u64> {
    std::fs::read_link("/proc/self/ns/net").ok()?.to_str()?.strip_prefix("net:[")?.strip_suffix(']')?.parse().ok()
}

/// A text that the processes of one machine share. On Linux, those in different containers share it too.
pub fn machine_id() -> String {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_else(|_| hostname())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_machine_has_a_loopback_interface() {
        assert!(addresses().iter().any(|&ip| ip.is_loopback() && number_at(ip).is_some()));
        assert_eq!(number_of("no such interface"), None);
        assert_eq!(number_of("7"), Some(7));
        assert_eq!(number_of("0"), None);
    }
}
