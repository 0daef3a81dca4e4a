//! Queries to the peers on behalf of clients of the control socket.

pub(super) mod cluster;
pub(super) mod history;
