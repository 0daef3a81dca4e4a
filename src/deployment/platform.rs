//! Detects the kind of container or machine, which decides how hushwire gets its privileges.

use std::fs;
use std::path::Path;

/// The files by which Docker and podman mark a container.
const CONTAINER_MARKERS: [&str; 2] = ["/.dockerenv", "/run/.containerenv"];

/// Returns true in a container of Docker or podman.
pub(crate) fn is_in_container() -> bool {
    CONTAINER_MARKERS.iter().any(|marker| Path::new(marker).exists())
}

/// The kind of machine that this process runs on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Platform {
    /// LXC, as under Proxmox, LXD or Incus.
    Lxc,
    Nspawn,
    /// A host, a virtual machine, or an application container such as Docker's.
    #[default]
    Other,
}

impl Platform {
    /// Detects the platform from the `container` variable, which a container manager passes to PID
    /// 1 (<https://systemd.io/CONTAINER_INTERFACE>).
    pub(crate) fn detect() -> Self {
        // Try systemd's copy of the value first, because only root can read PID 1's environment.
        let manager = fs::read_to_string("/run/systemd/container").ok().or_else(|| {
            let environment = fs::read("/proc/1/environ").ok()?;
            let mut variables = environment.split(|byte| *byte == 0);
            let value = variables.find_map(|variable| variable.strip_prefix(b"container="))?;
            String::from_utf8(value.to_vec()).ok()
        });
        match manager.as_deref().map(str::trim) {
            Some("lxc" | "lxc-libvirt") => Self::Lxc,
            Some("systemd-nspawn") => Self::Nspawn,
            _ => Self::Other,
        }
    }

    /// Returns how to get `/dev/net/tun`.
    pub(crate) fn tun_fix(self) -> &'static str {
        match self {
            Self::Lxc => {
                "this is an LXC container: on its host, add `lxc.cgroup2.devices.allow = c 10:200 rwm` and \
                 `lxc.mount.entry = /dev/net/tun dev/net/tun none bind,create=file` to its configuration (Proxmox: \
                 /etc/pve/lxc/ID.conf), then restart it"
            }
            Self::Nspawn => {
                "this is a systemd-nspawn container: on its host, start it with `--bind=/dev/net/tun`"
            }
            Self::Other => {
                "load the driver with `modprobe tun`, and give a container the device with \
                 `docker run --device /dev/net/tun`"
            }
        }
    }

    /// Returns how to get `CAP_NET_ADMIN`. `is_root` is true if the process already runs as root.
    pub(crate) fn net_admin_fix(self, is_root: bool) -> String {
        let (as_root, or_as_root) =
            if is_root { ("", "") } else { ("run as root, and ", "run as root, or ") };
        match self {
            Self::Lxc => format!(
                "{as_root}on the host of this LXC container, check that lxc.cap.drop and lxc.cap.keep leave it \
                 net_admin"
            ),
            Self::Nspawn => format!(
                "{as_root}on the host, start this container with `--capability=CAP_NET_ADMIN`"
            ),
            Self::Other => {
                format!(
                    "{or_as_root}give a container that capability with `docker run --cap-add NET_ADMIN`"
                )
            }
        }
    }
}
