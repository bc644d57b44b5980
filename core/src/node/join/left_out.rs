//! Stubs for builds without the `discovery` feature, which reject `srv+…` and `mdns+…` seeds.

use std::sync::Arc;

use super::super::Shared;
use super::search::Search;

#[derive(Default)]
pub(super) struct Services;

#[derive(Default)]
pub(super) struct Links;

impl Links {
    pub(super) fn end(&self) {}
}

impl Shared {
    pub(super) fn ask_for_services(self: &Arc<Self>, _: &Arc<Search>, _: &str) {}

    pub(super) fn ask_on_link(self: &Arc<Self>, _: Arc<Search>, _: &str) {}
}
