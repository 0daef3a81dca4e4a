//! The health of the overlay as plain data: the status of this machine, the view of the cluster,
//! diagnoses and outages.

pub mod cluster;
pub mod correlate;
pub(crate) mod outages;
pub(crate) mod state;
pub mod status;
pub(crate) mod warning;
pub mod wire;

// The public path that the outage records had in versions 0.4 to 0.10.
#[doc(hidden)]
pub use crate::compat::history::in_health as history;
