//! The health of the overlay as plain data: the status of this machine, the view of the cluster, diagnoses and history.

pub mod cluster;
pub mod correlate;
pub(crate) mod fallback;
pub mod history;
pub mod status;
pub mod wire;
