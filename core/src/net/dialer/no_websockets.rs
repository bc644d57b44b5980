//! Stubs for builds without the `websocket` feature, which reject configurations that need it.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant as Clock;

use super::DialHost;
use crate::net::dial::{Attempt, Dialing};
use bruit_proto::config::Config;
use bruit_proto::engine::Inbound;
use bruit_proto::error::Result;
use bruit_proto::link::stand_in;
use bruit_proto::outbox::Packet;

#[derive(Default)]
pub(crate) struct HttpLinks {}

pub(crate) enum Listener {}

impl HttpLinks {
    pub fn bind(&self, _: &Arc<impl DialHost>, _: &Config) -> Result<Option<Listener>> {
        Ok(None)
    }

    pub fn listen(&self, _: &Arc<impl DialHost>, listener: Listener) {
        match listener {}
    }

    pub fn close(&self) {}

    pub fn join(&self, _: Option<Clock>) -> bool {
        true
    }

    pub fn address_of_url(&self, _: &str) -> SocketAddr {
        stand_in(0)
    }

    #[cfg(feature = "discovery")]
    pub fn address_of_target(&self, _: &str, _: Option<&str>, _: Vec<std::net::IpAddr>) -> SocketAddr {
        stand_in(0)
    }

    pub fn url_at(&self, _: SocketAddr) -> Option<String> {
        None
    }

    pub fn note_url(&self, _: &Inbound<'_>) {}

    pub fn send_by_url(&self, _: &mut [Packet]) {}

    pub fn dial(_: &Arc<impl DialHost>, _: String, _: Attempt) -> io::Result<Dialing> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
