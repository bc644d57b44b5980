//! Stubs for builds without the `discovery` feature, which reject `srv+…` and `mdns+…` seeds.

use std::sync::Arc;

use super::SeedHost;
use super::search::Search;

#[derive(Default)]
pub(super) struct Services {}

impl Services {
    pub fn query<N: SeedHost>(&self, _: &Arc<N>, _: &Arc<Search<N>>, _: &str) {}
}

#[derive(Default)]
pub(super) struct Links {}

impl Links {
    pub fn query<N: SeedHost>(&self, _: &Arc<N>, _: Arc<Search<N>>, _: &str) {}

    pub fn end(&self) {}
}
