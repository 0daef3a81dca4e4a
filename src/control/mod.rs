//! The servers that operators and monitoring talk to: the control socket and the Prometheus
//! endpoint.

pub mod listener;
pub mod metrics;
pub mod uapi;
