//! Finding addresses: host names, DNS service records, and multicast DNS.

#[cfg(feature = "discovery")]
pub(crate) mod dns;
#[cfg(feature = "discovery")]
pub(crate) mod mdns;
#[allow(unsafe_code)]
pub(crate) mod resolver;
