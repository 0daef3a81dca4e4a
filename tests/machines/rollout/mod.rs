//! A live cluster moves to hushwire, and restarts. [`old_cluster`] has its setups before the move.
//!
//! - [`tunnels`]: what `wait --tunnels` says before it moves
//! - [`joined`]: what `wait --joined`, `doctor` and the log say while it moves by a rolling restart
//! - [`next`]: when `wait --next` lets the next member restart, and `wait --ready`
//! - [`standing`]: what `check --json` tells automation on the way
//! - [`verdicts`]: what the commands answer in the same situation, side by side
//! - [`switch`]: it moves while all members but one are stopped, as with Ansible's `switch.yml`,
//!   and back
//! - [`migration`]: it moves in three steps, while [`alerts`] fire
//! - [`migration_guard`]: the launcher takes no step that would cut its member off
//! - [`rolling`]: its Alertmanagers restart

pub(crate) mod alerts;
mod joined;
mod migration;
mod migration_guard;
mod next;
pub(crate) mod old_cluster;
mod rolling;
mod standing;
mod switch;
mod tunnels;
mod verdicts;
