//! Alertmanagers form a cluster through the tunnel, and keep it through outages.
//!
//! - [`cluster`]: two and three Alertmanagers gossip, in every mix of address families and in every
//!   size
//! - [`join`]: unreachable peers do not delay Alertmanager's start; [`stall`]: or its gossip with
//!   the others
//! - [`leave`]: the peers learn at once that an Alertmanager has died; [`removal`]: or soon, that
//!   its machine was removed
//! - [`recovery`]: tunnels are killed, moved and started late, and the cluster loses no member
//! - [`outage`]: silences made in an outage arrive when it ends
//! - [`paging`]: each alert pages once

mod cluster;
mod join;
mod leave;
mod outage;
mod paging;
mod recovery;
mod removal;
mod stall;
