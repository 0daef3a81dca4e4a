//! Detects host firewalls that drop gossip before it enters the tunnel or after it leaves it.

pub(super) mod ingress;
pub(super) mod syn_tracker;
