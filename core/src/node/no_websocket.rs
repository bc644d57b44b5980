//! Stubs for builds without the `websocket` feature, which reject configurations that need it.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant as Clock;

use super::Shared;
use crate::net::dial::{Attempt, Dialing};
use bruit_proto::config::Config;
use bruit_proto::engine::Inbound;
use bruit_proto::error::Result;
use bruit_proto::link::stand_in;
use bruit_proto::outbox::Packet;

#[derive(Default)]
pub(super) struct HttpLinks {}

pub(super) enum Listener {}

impl Shared {
    pub(super) fn open_websockets(self: &Arc<Self>, _: &Config) -> Result<Option<Listener>> {
        Ok(None)
    }

    pub(super) fn listen_for_websockets(self: &Arc<Self>, listener: Listener) {
        match listener {}
    }

    pub(super) fn close_websockets(&self) {
        let HttpLinks {} = self.http_links;
    }

    pub(super) fn have_websockets_ended(&self, _: Option<Clock>) -> bool {
        true
    }

    pub(super) fn address_of_url(&self, _: &str) -> SocketAddr {
        stand_in(0)
    }

    pub(super) fn url_at(&self, _: SocketAddr) -> Option<String> {
        None
    }

    pub(super) fn note_url(&self, _: &Inbound<'_>) {}

    pub(super) fn send_by_url(&self, _: &mut [Packet]) {}

    pub(super) fn dial_url(self: &Arc<Self>, _: String, _: Attempt) -> io::Result<Dialing> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
