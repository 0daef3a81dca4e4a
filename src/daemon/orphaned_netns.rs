//! Detects the exit of the container that shares its network namespace with hushwire.
//!
//! When that container exits, Docker removes its interfaces, and gives the next container a new
//! namespace. hushwire is left alone in the old namespace, without a network. The loss of a
//! physical network card does not count, because the card returns to the same namespace when it is
//! plugged in again. A virtual interface that is down is no network: Linux puts one, such as sit0,
//! into every namespace for each tunnel module that the host has loaded.

use std::collections::BTreeMap;
use std::future::pending;
use std::time::Duration;

use tokio::io::unix::AsyncFd;
use tokio::time::{Instant, timeout_at};
use tracing::{error, info, warn};

use crate::deployment::Deployment;
use crate::sys::netlink::{LinkMonitor, LinkState};
use crate::sys::readable;

/// The delay between losing the last interface and exiting. Docker needs half a second to restart
/// the container whose namespace we share. Docker tries only once to restart hushwire's container
/// after our exit, and that attempt fails if the other container is not running yet.
const EXIT_DELAY: Duration = Duration::from_secs(2);

/// Watches the underlay interfaces of this network namespace.
pub(super) struct NetnsWatcher {
    /// `None` if the kernel sends no notifications, or none are needed.
    monitor: Option<AsyncFd<LinkMonitor>>,
    /// The network cards, and the virtual interfaces that are or have been up.
    interfaces: BTreeMap<u32, LinkState>,
    /// Set when the last interface is removed.
    lost: Option<LostInterface>,
}

struct LostInterface {
    name: String,
    /// When hushwire exits, unless another interface appears.
    exit_at: Instant,
}

impl NetnsWatcher {
    /// Subscribes to notifications. Must run inside a tokio runtime.
    pub(super) fn watch(deployment: &Deployment) -> Self {
        // Under `hushwire run`, the tunnel is in Alertmanager's own container and exits with that
        // container, so there is nothing to watch.
        if deployment.is_run() {
            return Self { monitor: None, interfaces: BTreeMap::new(), lost: None };
        }

        let monitor = LinkMonitor::subscribe().and_then(readable);
        let monitor =
            monitor.inspect_err(|error| warn!(%error, "no notifications about interfaces")).ok();
        Self { monitor, interfaces: BTreeMap::new(), lost: None }
    }

    /// Waits until the container has exited, and returns the name of its last interface.
    ///
    /// Cancel safe.
    pub(super) async fn orphaned(&mut self) -> String {
        while let Some(monitor) = &self.monitor {
            let ready = match &self.lost {
                None => monitor.readable().await,
                Some(lost) => match timeout_at(lost.exit_at, monitor.readable()).await {
                    Ok(ready) => ready,
                    Err(_) => return lost.name.clone(),
                },
            };
            let links = ready.and_then(|mut ready| {
                let links = monitor.get_ref().read_states();
                ready.clear_ready();
                links
            });
            match links {
                Ok(links) => links.into_iter().for_each(|link| self.update(link)),
                Err(error) => {
                    warn!(%error, "no more notifications about interfaces");
                    self.monitor = None;
                }
            }
        }
        pending().await
    }

    fn update(&mut self, state: LinkState) {
        let link = &state.link;
        if link.name == "lo" || link.kind.as_deref() == Some("tun") {
            return;
        }
        if link.is_gone {
            let Some(LinkState { link: gone, .. }) = self.interfaces.remove(&link.index) else {
                return;
            };
            if self.interfaces.values().all(is_idle) && gone.kind.is_some() {
                error!(interface = gone.name, "the last interface of the underlay was removed");
                let exit_at = Instant::now() + EXIT_DELAY;
                self.lost = Some(LostInterface { name: gone.name, exit_at });
            }
            return;
        }

        if !is_idle(&state) && self.lost.take().is_some() {
            info!("the underlay has an interface again");
        }
        // Docker takes an interface down before it removes it, so keep one that has been up.
        if !is_idle(&state) || self.interfaces.contains_key(&link.index) {
            self.interfaces.insert(link.index, state);
        }
    }
}

/// Returns true for a virtual interface that is down.
fn is_idle(state: &LinkState) -> bool {
    state.link.kind.is_some() && !state.is_up
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sys::netlink::Link;

    fn link(index: u32, kind: Option<&str>) -> LinkState {
        let name = format!("if{index}");
        let link = Link { index, name, kind: kind.map(str::to_owned), is_gone: false };
        LinkState { link, is_up: true }
    }

    fn down(index: u32, kind: &str) -> LinkState {
        LinkState { is_up: false, ..link(index, Some(kind)) }
    }

    fn interfaces(known: Vec<LinkState>) -> NetnsWatcher {
        let mut interfaces =
            NetnsWatcher { monitor: None, interfaces: BTreeMap::new(), lost: None };
        for link in known {
            interfaces.update(link);
        }
        interfaces
    }

    fn has_ended_without(interfaces: &mut NetnsWatcher, index: u32) -> bool {
        let mut state = link(index, None);
        state.link.is_gone = true;
        interfaces.update(state);
        interfaces.lost.is_some()
    }

    #[test]
    fn container_has_ended_when_its_last_interface_is_gone() {
        let veth = |index| link(index, Some("veth"));
        let mut container = interfaces(vec![link(2, Some("tun")), veth(14), veth(16)]);
        assert!(!has_ended_without(&mut container, 14));
        assert!(has_ended_without(&mut container, 16));
        container.update(veth(18));
        assert!(container.lost.is_none(), "the container is back");
    }

    #[test]
    fn virtual_interface_that_is_down_is_no_network() {
        let veth = |index| link(index, Some("veth"));
        let mut container = interfaces(vec![down(2, "sit"), down(3, "ipip"), veth(14), veth(16)]);
        container.update(down(14, "veth"));
        container.update(down(16, "veth"));
        assert!(!has_ended_without(&mut container, 3), "it was never in use");
        assert!(has_ended_without(&mut container, 14));
        container.update(down(4, "gre"));
        assert!(container.lost.is_some(), "the host has only loaded another module");
    }

    #[test]
    fn removed_network_card_does_not_count() {
        let mut machine = interfaces(vec![link(2, None), link(3, Some("bridge"))]);
        assert!(!has_ended_without(&mut machine, 3));
        assert!(!has_ended_without(&mut machine, 2));
    }
}
