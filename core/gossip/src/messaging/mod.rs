//! Messages to one member: ordered [`lanes`], [`request`]s, [`query`] gathering, byte [`stream`]s, and
//! [`flow_control`].

pub mod flow_control;
pub mod lanes;
pub mod query;
pub mod request;
pub mod stream;
