//! The functions of `process` with the names and signatures of versions 0.3 to 0.10.

use std::collections::BTreeSet;

use ipnet::IpNet;
use rustix::thread::CapabilitySet;

use super::config::Config;
use crate::overlay::Overlay;
use crate::process::{Error, LastKnownGood, parent};

pub fn declared_for_all(config: &Config) -> Overlay {
    parent::declared(&config.to_current(), None)
}

pub fn blocked_while_stopped(config: &Config, last_known_good: &LastKnownGood) -> BTreeSet<IpNet> {
    parent::blocked_while_stopped(&config.to_current(), last_known_good)
}

pub fn netns_capabilities(config: &Config, given: &[String]) -> Result<CapabilitySet, Error> {
    parent::netns_capabilities(&config.to_current(), given)
}

pub fn open_networks(config: &Config, interfaces: &[String]) -> Vec<String> {
    let warnings = parent::open_network_warnings(&config.to_current(), interfaces);
    warnings.into_iter().map(|warning| warning.text).collect()
}

#[doc(hidden)]
impl Error {
    pub fn is_of_file(&self) -> bool {
        self.is_caused_by_file()
    }

    pub fn takes_right(&self) -> bool {
        self.lacks_capability()
    }
}
