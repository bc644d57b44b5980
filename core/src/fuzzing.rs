//! The private decoders of the runtime, for the targets in `fuzz/`. Each function takes any bytes, does no I/O, and
//! panics if its decoder breaks a promise.

pub use crate::api::keys::fuzz as keys_of_member;
pub use crate::delivery::stream_compression::fuzz as compressed_part;
pub use crate::delivery::stream_messages::fuzz as stream_messages;
pub use crate::discovery::seeds::lists::fuzz as seed_list;
pub use crate::files::identity::fuzz as identity_file;
#[cfg(feature = "discovery")]
pub use bruit_dns::mdns::fuzz as multicast_dns;
#[cfg(feature = "discovery")]
pub use bruit_dns::srv::fuzz as service_records;
pub use bruit_http::proxy::fuzz as proxy_answer;
#[cfg(feature = "http")]
pub use bruit_http::server::exchange::fuzz as http_request;
#[cfg(feature = "websocket")]
pub use bruit_http::websocket::http::fuzz as websocket_opening;
