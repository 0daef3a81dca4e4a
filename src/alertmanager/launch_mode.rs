//! How the launcher has started an Alertmanager.
//!
//! The names of the modes are stored in Alertmanager's environment and in the records of `attach`.
//! Other versions and `launch.sh` read and write them too, so they must never change.

use crate::alertmanager::flags::Migration;

/// Which cluster flags the launcher has given an Alertmanager.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LaunchMode {
    Overlay,
    Migrating(Migration),
    /// Alertmanager runs without a cluster, and its gossip port is closed.
    Alone,
    /// Alertmanager keeps the cluster flags that the operator has given it.
    Unchanged,
}

impl LaunchMode {
    const ALL: [Self; 5] = [
        Self::Overlay,
        Self::Migrating(Migration::Listen),
        Self::Migrating(Migration::Advertise),
        Self::Alone,
        Self::Unchanged,
    ];

    /// Returns the mode for a value of `--migrate`.
    pub(crate) fn for_step(step: Option<Migration>) -> Self {
        step.map_or(Self::Overlay, Self::Migrating)
    }

    pub(crate) fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mode| mode.name() == name)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Overlay => "overlay",
            Self::Migrating(step) => step.name(),
            Self::Alone => "alone",
            Self::Unchanged => "unchanged",
        }
    }
}
