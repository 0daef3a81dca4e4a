//! Finds a live cluster outside the overlay, whose gossip `strict` would block, and advises how to
//! migrate it.
//!
//! A cluster is live if a local Alertmanager currently lists another member. An open gossip port
//! does not prove a cluster, because a new Alertmanager has one too. Nor does `--cluster.peer`,
//! because the peers may be gone.
//!
//! The responses are untrusted, so only commands send these queries, never the daemon. The commands
//! query only an Alertmanager that may be this machine's member, or whose gossip `strict` would
//! block.
//!
//! [`verdict`] judges a member without I/O. [`advice`] words the next step, and [`split`] searches
//! for a cluster that `strict` would split.

pub(crate) mod advice;
pub(crate) mod split;
pub(crate) mod verdict;

use crate::alertmanager::local_member::{LocalMember, Trust};
use crate::alertmanager::observe::discover::Process;
use crate::config::model::Config;
use verdict::LiveCluster;

/// Returns the cluster of an Alertmanager; `None` if it is alone, `strict` cuts it off, or all
/// members have moved.
pub(crate) fn cluster_of(process: Process, config: &Config) -> Option<LiveCluster> {
    match LocalMember::of_process(process, Trust::Guess, Some(config)) {
        Some(local) => LiveCluster::of(&local, config),
        None => LiveCluster::inferred(&process.flags(), config),
    }
}
