//! The private decoders of the runtime, for the targets in `fuzz/`. Each function takes any bytes, does no I/O, and
//! panics if its decoder breaks a promise.

#[cfg(feature = "http")]
pub use crate::admin::http::exchange::fuzz as http_request;
pub use crate::api::keys::fuzz as keys_of_member;
pub use crate::delivery::stream_compression::fuzz as compressed_part;
pub use crate::delivery::stream_messages::fuzz as stream_messages;
#[cfg(feature = "discovery")]
pub use crate::discovery::dns::fuzz as service_records;
#[cfg(feature = "discovery")]
pub use crate::discovery::mdns::fuzz as multicast_dns;
pub use crate::discovery::seeds::lists::fuzz as seed_list;
pub use crate::files::identity::fuzz as identity_file;
pub use crate::net::proxy::fuzz as proxy_answer;
#[cfg(feature = "websocket")]
pub use crate::net::websocket::http::fuzz as websocket_opening;
