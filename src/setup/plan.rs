//! Decides how `hushwire attach UNIT` moves a service to the overlay. Nothing here does I/O.

use crate::setup::attach::Restart;

/// The options of the command, and the state left by an earlier `attach`.
#[derive(Clone, Copy, Default)]
pub(crate) struct Request {
    pub(crate) force: bool,
    pub(crate) migrate: bool,
    pub(crate) no_restart: bool,
    /// True if an earlier `attach` has begun to move the service to the overlay. That command may
    /// have been killed before it checked the cluster.
    pub(crate) has_begun: bool,
}

/// The condition that must hold before anything is changed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Precondition {
    None,
    /// The configuration must let the member go on gossiping with its old cluster.
    OldClusterReachable,
    /// If the member is in a live cluster, it must be able to rejoin that cluster through the
    /// tunnel.
    Movable,
}

/// The state of this machine once the [`Precondition`] holds.
#[derive(Clone, Copy, Default)]
pub(crate) struct Facts {
    /// True if the service is attached already, with the same settings.
    pub(crate) is_applied: bool,
    /// True if [`Precondition::Movable`] has found the member in a live cluster.
    pub(crate) is_in_live_cluster: bool,
    pub(crate) tunnel_runs: bool,
    pub(crate) is_strict: bool,
    /// True if the running member has a `--cluster.peer`.
    pub(crate) has_peer_flags: bool,
}

/// How to restart the service, and how to verify the cluster afterwards.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) restart: Restart,
    pub(crate) cluster_check: ClusterCheck,
    /// True if the member may merge with a cluster that it was not part of, which needs a warning.
    pub(crate) may_merge: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClusterCheck {
    None,
    /// After the restart, the member must be in its cluster again, or the change is rolled back.
    Rejoined,
    /// After the restart, the members on the overlay must be one cluster, or the change is rolled
    /// back.
    NotSplit,
    /// The members on the overlay must be one cluster, whether or not this member was restarted. An
    /// earlier command has moved the member, so a failure causes no rollback.
    StillNotSplit,
}

impl Request {
    /// Returns true if this command must finish the work of an earlier one.
    pub(crate) fn is_repeated(self) -> bool {
        self.has_begun && !(self.force || self.no_restart || self.migrate)
    }

    pub(crate) fn precondition(self, is_applied: bool) -> Precondition {
        if self.force {
            Precondition::None
        } else if self.migrate {
            Precondition::OldClusterReachable
        } else if is_applied {
            Precondition::None
        } else {
            Precondition::Movable
        }
    }

    pub(crate) fn plan(self, facts: Facts) -> Plan {
        let restart = if self.no_restart {
            Restart::No
        } else if facts.is_in_live_cluster {
            Restart::IntoCluster
        } else if !self.force && (facts.tunnel_runs || self.migrate) {
            // With `--migrate`, the member must not start alone, which would split its cluster.
            Restart::OnOverlay
        } else {
            // Alertmanager may run alone for now.
            Restart::Yes
        };

        // A member with peer flags may be in a live cluster although it was alone just now. Under
        // `strict` it cannot be, because `strict` blocks the old cluster's gossip.
        let may_be_live = facts.has_peer_flags && !facts.is_strict;
        let cluster_check = if facts.is_in_live_cluster {
            ClusterCheck::Rejoined
        } else if self.is_repeated() {
            ClusterCheck::StillNotSplit
        } else if may_be_live && restart == Restart::OnOverlay && !self.migrate {
            ClusterCheck::NotSplit
        } else {
            ClusterCheck::None
        };

        let is_newcomer = !facts.is_applied && !facts.is_in_live_cluster && !self.migrate;
        Plan { restart, cluster_check, may_merge: is_newcomer && facts.tunnel_runs }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the request and the facts in which only these words hold.
    fn situation(words: &str) -> (Request, Facts) {
        let (mut request, mut facts) = (Request::default(), Facts::default());
        for word in words.split_whitespace() {
            *match word {
                "--force" => &mut request.force,
                "--migrate" => &mut request.migrate,
                "--no-restart" => &mut request.no_restart,
                "applied" => &mut facts.is_applied,
                "begun" => &mut request.has_begun,
                "live" => &mut facts.is_in_live_cluster,
                "tunnel" => &mut facts.tunnel_runs,
                "strict" => &mut facts.is_strict,
                "peers" => &mut facts.has_peer_flags,
                _ => panic!("unknown word {word}"),
            } = true;
        }
        (request, facts)
    }

    #[test]
    fn each_request_has_its_precondition() {
        for (words, expected) in [
            ("", Precondition::Movable),
            ("--no-restart", Precondition::Movable),
            ("begun", Precondition::Movable),
            ("applied begun", Precondition::None),
            ("--migrate", Precondition::OldClusterReachable),
            ("--migrate applied", Precondition::OldClusterReachable),
            ("--force", Precondition::None),
            ("--force --migrate", Precondition::None),
        ] {
            let (request, facts) = situation(words);
            assert_eq!(request.precondition(facts.is_applied), expected, "{words}");
        }
    }

    #[test]
    fn each_situation_has_its_plan() {
        use ClusterCheck::{None, NotSplit, Rejoined, StillNotSplit};
        use Restart::{IntoCluster, No, OnOverlay, Yes};

        for (words, restart, cluster_check, may_merge) in [
            // A new member.
            ("", Yes, None, false),
            ("tunnel", OnOverlay, None, true),
            ("tunnel --no-restart", No, None, true),
            // A live cluster, or what may be one.
            ("tunnel peers live", IntoCluster, Rejoined, false),
            ("tunnel peers live begun", IntoCluster, Rejoined, false),
            ("tunnel peers live --no-restart", No, Rejoined, false),
            ("tunnel peers", OnOverlay, NotSplit, true),
            ("tunnel peers strict", OnOverlay, None, true),
            ("peers", Yes, None, false),
            // The same command again.
            ("tunnel peers begun applied", OnOverlay, StillNotSplit, false),
            ("tunnel peers begun", OnOverlay, StillNotSplit, true),
            ("begun applied", Yes, StillNotSplit, false),
            ("tunnel begun applied --no-restart", No, None, false),
            // Options that skip the checks of the cluster.
            ("tunnel peers begun --force", Yes, None, true),
            ("tunnel peers begun --migrate", OnOverlay, None, false),
            ("--migrate", OnOverlay, None, false),
            ("--migrate --force", Yes, None, false),
        ] {
            let (request, facts) = situation(words);
            assert_eq!(request.plan(facts), Plan { restart, cluster_check, may_merge }, "{words}");
        }
    }
}
