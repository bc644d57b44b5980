//! The private decoders of the runtime, for the targets in `fuzz/`. Each function takes any bytes, does no I/O, and panics
//! if its decoder breaks a promise.

pub use super::app::stream_compression::fuzz as compressed_part;
pub use super::app::stream_messages::fuzz as stream_messages;
#[cfg(feature = "http")]
pub use super::http::exchange::fuzz as http_request;
pub use super::node::{fuzz_identity as identity_file, fuzz_keys as keys_of_member, fuzz_seeds as seed_list};
pub use super::os::proxy::fuzz as proxy_answer;
#[cfg(feature = "discovery")]
pub use super::os::{dns::fuzz as service_records, mdns::fuzz as multicast_dns};
#[cfg(feature = "websocket")]
pub use super::websocket::http::fuzz as websocket_opening;
