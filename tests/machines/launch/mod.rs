//! How hushwire starts Alertmanager, and finds it among other processes.
//!
//! - [`launcher`]: `hushwire exec` always starts Alertmanager
//! - [`wrappers`]: other programs in front of Alertmanager; [`restart`]: the launcher's own restart
//! - [`neighbours`]: commands leave the Alertmanagers of other teams alone

pub(crate) mod launcher;
pub(crate) mod neighbours;
pub(crate) mod restart;
pub(crate) mod wrappers;
