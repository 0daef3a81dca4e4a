//! How hushwire starts Alertmanager, and finds it among other processes.
//!
//! - [`launcher`]: `hushwire exec` always starts Alertmanager
//! - [`wrappers`]: other programs in front of Alertmanager; [`restart`]: the launcher's own restart
//! - [`handover`]: the launcher carries the state between pods with and without hushwire
//! - [`notify`]: the launcher relays Alertmanager's notifications to systemd
//! - [`run`]: `hushwire run` supervises the tunnel and the launcher
//! - [`neighbours`]: commands leave the Alertmanagers of other teams alone

mod handover;
mod launcher;
mod neighbours;
mod notify;
mod restart;
mod run;
mod wrappers;
