//! A healthy cluster pages once for each alert.
//!
//! A busy machine does not cause a duplicate here. No member restarts, the second one waits 15 s
//! for the gossip of the first, and the launcher's timers keep a slow member in the cluster.

use crate::rollout::alerts::{Alerts, CONFIGURATION};
use crate::support::alertmanager::{Alertmanager, members};
use crate::support::lab::{Family, Lab};
use crate::support::tunnel::{Identity, Tunnel};

#[test]
fn each_alert_pages_once_while_the_tunnels_reload() {
    let lab = Lab::new(2);
    let tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
    let alertmanagers = Vec::from_iter(tunnels.iter().map(|tunnel| {
        Alertmanager::start_through(tunnel.machine(), &tunnel.launcher(&[]), CONFIGURATION, &[])
    }));
    for alertmanager in &alertmanagers {
        alertmanager.wait_until_ready(&members(2, Family::V4));
    }

    Alerts::watch(&lab, 2, |alerts| {
        alerts.fire();
        for tunnel in &tunnels {
            tunnel.reload();
            alerts.wait_for_notifications();
        }
        alerts.assert_notified_once();
    });

    // A member that had received no alerts could not have sent a duplicate.
    for alertmanager in &alertmanagers {
        assert!(alertmanager.metric("alertmanager_alerts_received_total") > 0.0);
    }
}
