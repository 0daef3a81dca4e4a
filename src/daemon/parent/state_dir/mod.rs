//! The files in the state directory, which survive a restart and a reboot.

pub(super) mod in_service;
pub(super) mod last_known_good;
pub(super) mod membership_file;
pub(super) mod outage_file;
pub(super) mod removed;
