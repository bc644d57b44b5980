//! Checks of the source tree, and of the pages that are generated from it.

mod configuration_doc;
mod counts;
mod layers;
mod platforms;
