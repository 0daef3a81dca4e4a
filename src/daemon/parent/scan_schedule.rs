//! Schedules the parent's scans of the host for conflicts. An idle parent sleeps until the next
//! scan is due.

use std::time::Duration;

use tokio::time::Instant;

const SCAN_INTERVAL: Duration = Duration::from_secs(5);
/// The interval while interfaces or routes change, as they do all the time on a container host.
const BUSY_SCAN_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct ScanSchedule {
    last_scan: Option<Instant>,
    has_host_changed: bool,
}

impl ScanSchedule {
    pub(super) fn next_scan(&self) -> Instant {
        let interval = if self.has_host_changed { BUSY_SCAN_INTERVAL } else { SCAN_INTERVAL };
        self.last_scan.map_or_else(Instant::now, |last| last + interval)
    }

    pub(super) fn is_scan_due(&self) -> bool {
        self.next_scan() <= Instant::now()
    }

    /// Makes the next scan due sooner, because an interface or a route has changed.
    pub(super) fn on_host_change(&mut self) {
        self.has_host_changed = true;
    }

    /// Makes the next scan due at once.
    pub(super) fn invalidate(&mut self) {
        self.last_scan = None;
    }

    /// Starts the next interval.
    pub(super) fn on_scan(&mut self) {
        self.last_scan = Some(Instant::now());
        self.has_host_changed = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_of_the_host_shorten_the_scan_interval_but_do_not_remove_it() {
        let scanned_at = |time| ScanSchedule { last_scan: Some(time), ..ScanSchedule::default() };
        // Put the last scan in the future, so that the next scan cannot become due on a slow
        // machine.
        let mut fresh = scanned_at(Instant::now() + Duration::from_hours(1));
        let mut old = scanned_at(Instant::now() - BUSY_SCAN_INTERVAL);
        fresh.on_host_change();
        old.on_host_change();
        assert!(!fresh.is_scan_due());
        assert!(old.is_scan_due());
    }
}
