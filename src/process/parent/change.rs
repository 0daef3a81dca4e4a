//! The change to another configuration: its sockets, its overlay and its worker.
//!
//! The present overlay goes on until the next one is up. A change that fails leaves everything as it was.

use std::os::fd::AsFd;
use std::rc::Rc;
use std::time::Duration;

use rustix::thread::CapabilitySet;
use tokio::time::{Instant, timeout_at};
use tracing::{info, warn};

use super::active::{Serving, Text};
use super::child::Child;
use super::container;
use super::overlay_status::Standing;
use super::sockets::Sockets;
use super::{KEPT, Parent, container_watcher};
use crate::config::{self, Config};
use crate::container::driver::Endpoint;
use crate::overlay::{self, Overlay, Place, Reconciler};
use crate::process::channel::{FromWorker, Socket, ToWorker};
use crate::process::error::Error;
use crate::sys::sandbox;
use crate::sys::tun::Tun;
use crate::sys::udp::Paths;

/// Time for a replaced worker to give its last answers. It carries packets until then.
const END_TIMEOUT: Duration = Duration::from_secs(2);

impl Parent {
    /// Declares the overlay of a worker that has read its keys, and lets it serve. The previous worker ends.
    ///
    /// After an error, the previous worker and overlay remain.
    pub(super) async fn serve(
        &mut self,
        worker: Child,
        text: Rc<Text>,
        block: Option<usize>,
    ) -> Result<(), Error> {
        let mut config = text.for_block(block);
        config.docker_plugin |= self.options.docker_plugin;
        let needed = rights_elsewhere(&config, &sandbox::capabilities())?;
        config.warnings.iter().for_each(|warning| warn!("{warning}"));
        let present = self.serving.as_ref().map(|before| (&before.config, &before.sockets));
        let sockets = Sockets::open(&config, present, &mut self.service).await?;
        let (place, container) = self.place(&config);
        let removed = self.closed.removed().clone();
        let wanted = Overlay { closed: self.closed.declare(&config), ..self.declared(&config) };

        let (mut earlier, mut earlier_worker) = (None, None);
        let is_first = self.serving.is_none();
        if let Some(serving) = &mut self.serving {
            // A worker that replaces a crashed one has the same text.
            let is_reload = !Rc::ptr_eq(&serving.text, &text);
            let fwmark = serving.config.interface.fwmark;
            let changed = serving.change_overlay(wanted, place, is_reload, || {
                sockets.change_fwmark(fwmark, config.interface.fwmark)
            });
            match changed {
                Ok(reconciler) => {
                    if reconciler.is_some() {
                        serving.standing = Standing::default();
                    }
                    earlier = reconciler.map(|it| (it, serving.sockets.clone()));
                }
                Err(error) => {
                    serving.reconciler.close(self.closed.restore(&serving.config, removed));
                    self.apply();
                    return Err(error);
                }
            }
            if is_reload {
                serving.refusal = None;
            }
            earlier_worker = serving.worker.take();
            serving.line.clear();
            serving.is_proven = false;
            (serving.text, serving.config) = (text, config);
            (serving.sockets, serving.container) = (sockets, container);
        } else {
            // The stored interface may have a former name. In a container, Docker has chosen it.
            let is_ours = |tun: &Tun| config.docker_plugin || tun.name() == wanted.interface;
            let tun = self.tun.take().filter(is_ours);
            let reconciler = Reconciler::new(wanted, place, tun);
            let mut serving = Serving::new(text, config, reconciler, sockets, container);
            // An Alertmanager that listens before the interface is there has no join to wait for.
            serving.poll_alertmanager(self.is_sidecar);
            self.serving = Some(serving);
        }
        self.serving.iter_mut().for_each(|serving| serving.confine(self.is_sidecar));
        if let Some(error) = self.apply()
            && error.is_lasting()
            && is_first
        {
            return Err(Error::Overlay(error));
        }
        if is_first {
            self.remove_earlier_firewalls();
        }
        if let Err(error) = self.publish_membership() {
            info!(%error, "cannot write to the state directory: `hushwire exec` needs the configuration file");
        }
        let mut is_asked_again = false;
        if let Some(earlier) = earlier_worker {
            is_asked_again = self.end_earlier(earlier).await;
            info!("configuration reloaded");
        }
        self.hand_over(worker);
        self.start_error = None;
        if let Some((mut reconciler, _sockets)) = earlier {
            reconciler.remove();
        }
        self.look_for_conflicts();
        self.follow();
        sandbox::drop_rights(KEPT | needed).map_err(Error::Sandbox)?;
        if is_asked_again {
            // The file may have changed since it was read.
            self.reload();
        }
        Ok(())
    }

    /// Returns the place of the interface, and the container that has it.
    fn place(&self, config: &Config) -> (Place, Option<Endpoint>) {
        let is_same = |before: &&Serving| {
            before.config.docker_plugin == config.docker_plugin
                && before.config.interface.netns == config.interface.netns
        };
        match self.serving.as_ref().filter(is_same) {
            Some(before) => (before.reconciler.place().clone(), before.container.clone()),
            None if config.docker_plugin => match container::earlier(self.tun.as_ref()) {
                Some(container) => (Place::At(container::namespace(&container)), Some(container)),
                None => (Place::Nowhere, None),
            },
            None => (container_watcher::place(config.interface.netns.as_ref()), None),
        }
    }

    /// Removes firewalls of earlier starts that would block this overlay.
    pub(super) fn remove_earlier_firewalls(&self) {
        let Some(serving) = &self.serving else { return };
        if let Err(error) = overlay::remove_legacy(serving.reconciler.place()) {
            warn!(%error, "cannot remove rules and routes of hushwire 0.1");
        }
        // The table that protects the addresses of a file with errors has no interface name.
        overlay::remove_firewall("", serving.reconciler.place());
        // The interface may have had another name in the last configuration.
        if let Ok(earlier) = config::interface_name(self.kept.path())
            && earlier != serving.config.interface.name
        {
            overlay::remove_firewall(&earlier, serving.reconciler.place());
        }
    }

    /// Ends a worker that another one replaces. Before that, it answers open questions of Docker and of clients.
    ///
    /// Returns true if a client has requested another reload meanwhile.
    async fn end_earlier(&mut self, worker: Child) -> bool {
        worker.send(&ToWorker::End, &[]);
        let Some(serving) = &mut self.serving else { return false };
        serving.worker = Some(worker);
        let limit = Instant::now() + END_TIMEOUT;
        let mut is_asked_again = false;
        loop {
            let worker = self.serving.as_ref().and_then(|serving| serving.worker.as_ref());
            match timeout_at(limit, Child::next(worker)).await {
                Ok(Some(message @ (FromWorker::Count | FromWorker::Docker(_)))) => {
                    self.handle_message(message);
                }
                Ok(Some(message)) => is_asked_again |= matches!(message, FromWorker::Reload),
                Ok(None) | Err(_) => break,
            }
        }
        if let Some(serving) = &mut self.serving {
            serving.worker = None;
        }
        is_asked_again
    }

    /// Sends the worker its sockets and the state of the machine. This ends a reload.
    fn hand_over(&mut self, worker: Child) {
        let Some(serving) = &mut self.serving else { return };
        serving.sockets.store(&self.service);
        let paths = Paths::open(serving.config.interface.fwmark);
        let paths = paths.fds().map(|path| (Socket::Path, path));
        let tun = serving.reconciler.tun().map(|tun| (Socket::Tun, tun.as_fd()));
        let record = self.record.open().map(|file| (Socket::Record, file.as_fd()));
        let all = tun.into_iter().chain(paths).chain(record).chain(serving.sockets.all());
        let (sockets, fds): (Vec<_>, Vec<_>) = all.unzip();
        worker.send(&ToWorker::Serve { sockets }, &fds);
        serving.worker = Some(worker);
        serving.publish(&self.status);
        serving.worker.iter().for_each(|worker| serving.sockets.report_port(worker));
        let line = serving.line();
        self.service.reloaded(line);
    }
}

/// Returns the capabilities that an interface in another network namespace takes.
///
/// # Errors
/// One of them is not among the given ones.
pub fn rights_elsewhere(config: &Config, given: &[String]) -> Result<CapabilitySet, Error> {
    let needed = match &config.interface.netns {
        Some(netns) if netns.is_of_process() => super::ELSEWHERE,
        None if !config.docker_plugin => CapabilitySet::empty(),
        _ => CapabilitySet::SYS_ADMIN,
    };
    match needed.iter_names().all(|(name, _)| given.contains(&format!("CAP_{name}"))) {
        true => Ok(needed),
        false if config.docker_plugin => Err(Error::NoRightForDocker),
        false => Err(Error::NoRightToEnter),
    }
}
