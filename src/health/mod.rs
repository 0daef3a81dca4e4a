//! The health of the overlay as plain data: the status of this machine, the view of the cluster, diagnoses and history.

pub mod cluster;
pub mod correlate;
pub mod history;
pub(crate) mod state;
pub mod status;
pub(crate) mod warning;
pub mod wire;
