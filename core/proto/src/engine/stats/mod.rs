//! Statistics: the protocol `counters`, the `loads` of all bounded tables, figures per `member`, and an `overview` of
//! the cluster.

pub(super) mod counters;
pub(super) mod loads;
mod member;
mod overview;
