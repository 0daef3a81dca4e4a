//! What `doctor`, `status` and the metrics say about real faults.
//!
//! - [`doctor`]: each cause that `hushwire doctor` can name; [`evidence`]: no false verdicts
//! - [`agreement`]: status, doctor and history name the same cause; [`cut`]: also for a link that
//!   is cut in one direction
//! - [`paging`]: `doctor` names the causes of duplicate pages in Alertmanager itself
//! - [`password`]: also behind a password, which only the member gets
//! - [`clocks`]: `doctor` compares the machines' clocks
//! - [`udp_gossip`]: a firewall that passes only TCP gossip
//! - [`timers`]: flags that override the launcher's timers
//! - [`stray`]: a member outside the overlay is detected
//! - [`summary`]: its answers agree with a packet capture; [`deadlines`]: it always ends
//! - [`history`]: `doctor --at` names earlier outages, also after a reboot
//! - [`metrics`]: a Prometheus scrapes hushwire, and its alerts fire
//! - [`queries`]: all machines show the same cluster

mod agreement;
mod clocks;
mod cut;
mod deadlines;
mod doctor;
mod evidence;
mod history;
mod metrics;
mod paging;
mod password;
mod queries;
mod stray;
mod summary;
mod timers;
mod udp_gossip;
