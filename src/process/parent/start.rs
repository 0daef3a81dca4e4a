//! The start of a worker with a configuration, and what follows if it fails.
//!
//! - At the first start, errors of the file lead to the last configuration that worked.
//! - What another process has may be free in a moment, such as the port of a hushwire that is ending.
//! - After any other error, hushwire ends, and its service manager starts it again with the same file. A sidecar
//!   tries again by itself.
//! - A reload that fails changes nothing.
//! - If the file had errors at the first start, it is read again from time to time.

use std::rc::Rc;
use std::time::Duration;

use tokio::time::Instant;
use tracing::{debug, error, info, warn};

use super::active::Text;
use super::child::Child;
use super::watch::Watch;
use super::{Parent, REPAIR_INTERVAL};
use crate::config;
use crate::overlay;
use crate::process::channel::{self, FromWorker, ToWorker};
use crate::process::error::Error;

/// Time for a new worker to read its keys. The service manager waits for 10 s.
pub(super) const START_TIMEOUT: Duration = Duration::from_secs(8);

/// The time for which a start goes on trying. With the first attempt and the last, it ends before the service manager gives
/// it up (10 s).
const PATIENCE: Duration = Duration::from_secs(4);

/// A worker that is reading its keys.
pub(super) struct Starting {
    pub(super) worker: Child,
    text: Rc<Text>,
    /// The errors that it has found in the configuration.
    refusal: Option<String>,
    /// True if nobody has requested it, and the file may still have errors.
    is_attempt: bool,
}

impl Parent {
    /// Starts the first worker.
    pub(super) fn start(&mut self) -> Result<(), Error> {
        self.watch.iter_mut().for_each(Watch::reset);
        let started = self.read().and_then(|text| self.start_worker(text));
        started.or_else(|error| self.start_with_kept(error)).or_else(|error| self.give_up(error))
    }

    /// Returns the error of a start, unless this is a sidecar, which waits for a fix.
    fn give_up(&mut self, error: Error) -> Result<(), Error> {
        if !self.is_sidecar {
            return Err(error);
        }
        let text = error.to_string();
        if self.start_error.as_ref() != Some(&text) {
            error!("cannot start, waiting for a fix:\n{text}");
        }
        self.start_error = Some(text);
        self.next_repair = Instant::now() + REPAIR_INTERVAL;
        Ok(())
    }

    /// Reloads if a watched file has changed, and retries the start of a sidecar.
    pub(super) fn watch_files(&mut self) -> Result<(), Error> {
        if self.starting.is_some() {
            return Ok(());
        }
        let has_changed = self.watch.as_mut().is_some_and(Watch::has_changed);
        let is_due = self.start_error.is_some() && self.next_repair <= Instant::now();
        if self.serving.is_none() && (has_changed || is_due) {
            self.start()?;
        } else if has_changed {
            info!("the configuration or a key has changed");
            self.reload();
        }
        Ok(())
    }

    /// Reads the configuration file.
    fn read(&self) -> Result<Text, Error> {
        Ok(Text::read(config::read(&self.options.config)?, &self.options.config)?)
    }

    /// Starts a worker with a configuration.
    fn start_worker(&mut self, text: Text) -> Result<(), Error> {
        // The firewalls of two overlays with the same addresses would block the gossip of both.
        let config = text.for_all();
        let others = self.addresses_of_others(&config.interface.name, overlay::is_hushwires);
        let mut overlaps =
            others.iter().filter_map(|(address, name)| config.overlap(*address, name));
        if let Some(overlap) = overlaps.next() {
            return Err(Error::Taken(overlap));
        }
        self.start_again(Rc::new(text))
    }

    /// Starts a worker with a configuration that was checked before.
    pub(super) fn start_again(&mut self, text: Rc<Text>) -> Result<(), Error> {
        self.delayed = None;
        let log_level = self.options.log_level.as_deref();
        let started = Child::start(&self.options.config, &text, &self.endpoints, log_level);
        let worker = started.map_err(|error| Error::Start("the worker", error))?;
        self.starting = Some(Starting { worker, text, refusal: None, is_attempt: false });
        Ok(())
    }

    /// Starts a worker with the last configuration that worked, if the file has errors. Otherwise, returns the error.
    fn start_with_kept(&mut self, error: Error) -> Result<(), Error> {
        let kept = self.kept.read().filter(|_| error.is_of_file());
        let kept = kept.and_then(|text| Text::read(text, &self.options.config).ok());
        let Some(mut text) = kept else { return Err(error) };
        error!("{error}");
        let file = self.options.config.display();
        let fault = if error.takes_right() { "needs more rights" } else { "has errors" };
        let mut problem = format!(
            "{file} {fault}; hushwire runs with the last configuration that worked, {}",
            self.kept.path().display()
        );
        // A machine may have been removed from the file since.
        let present = config::read(&self.options.config).unwrap_or_default();
        text.revoked = text.for_all().keys_missing_in(&present);
        if !text.revoked.is_empty() {
            let keys = match text.revoked.len() {
                1 => "a public key that is".to_owned(),
                count => format!("{count} public keys that are"),
            };
            problem += &format!(", without {keys} not in the file");
        }
        error!("{problem}; repair this, then `hushwire reload`");
        self.faulty = Some(present);
        text.problem = Some(problem);
        self.start_worker(text).map_err(|_| error)
    }

    /// Reads the file again and starts a worker with it. If that fails, nothing changes.
    pub(super) fn reload(&mut self) {
        self.watch.iter_mut().for_each(Watch::reset);
        self.service.reloading();
        if self.serving.as_ref().is_some_and(|serving| serving.worker.is_some()) {
            // An earlier reload may be under way. This one decides for both.
            self.starting = None;
        }
        if let Err(error) = self.read().and_then(|text| self.start_worker(text)) {
            self.refuse_reload(&error);
        }
    }

    fn refuse_reload(&mut self, error: &Error) {
        error!("reload refused, nothing was changed:\n{error}");
        let Some(serving) = &mut self.serving else { return };
        if let Some(worker) = &serving.worker {
            worker.send(&ToWorker::ReloadRefused(channel::errors(error)), &[]);
        }
        serving.refusal = Some(error.to_string().lines().next().unwrap_or_default().to_owned());
        let line = serving.line();
        self.service.reloaded(line);
    }

    /// Starts a worker with the file that had errors at the first start, if it is right by now.
    pub(super) fn look_for_repair(&mut self) {
        let is_kept = self.serving.as_ref().is_some_and(|serving| serving.text.problem.is_some());
        if !is_kept || self.starting.is_some() {
            return;
        }
        let Ok(text) = config::read(&self.options.config) else { return };
        // An editor may not have written all of it yet.
        let is_complete = self.faulty.replace(text.clone()).as_ref() == Some(&text);
        let Ok(text) = Text::read(text, &self.options.config) else { return };
        if is_complete && self.start_worker(text).is_ok() {
            self.starting.iter_mut().for_each(|starting| starting.is_attempt = true);
        }
    }

    /// Handles a message from the worker that is starting.
    pub(super) async fn handle_start_message(&mut self, message: FromWorker) -> Result<(), Error> {
        match message {
            FromWorker::Machine(block) => {
                let Some(Starting { worker, text, is_attempt, .. }) = self.starting.take() else {
                    return Ok(());
                };
                match self.serve(worker, text.clone(), block).await {
                    Err(error) => self.handle_failure(&text, is_attempt, error)?,
                    Ok(()) if is_attempt => info!("the configuration file has no errors any more"),
                    Ok(()) => {}
                }
            }
            FromWorker::Refused(errors) => {
                if let Some(starting) = &mut self.starting {
                    starting.refusal = Some(errors);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Handles the end or the silence of a worker that has not served yet.
    pub(super) async fn start_has_failed(&mut self) -> Result<(), Error> {
        let Some(Starting { mut worker, text, refusal, is_attempt }) = self.starting.take() else {
            return Ok(());
        };
        let error = match refusal {
            Some(errors) => Error::Refused(errors),
            None if worker.silence.exceeds(START_TIMEOUT) => Error::Silent(START_TIMEOUT),
            None => Error::Worker(worker.end().await),
        };
        self.handle_failure(&text, is_attempt, error)
    }

    /// Handles the failure of a start with this text. Returns the error if hushwire cannot go on.
    fn handle_failure(
        &mut self,
        text: &Rc<Text>,
        is_attempt: bool,
        error: Error,
    ) -> Result<(), Error> {
        if is_attempt {
            debug!("the configuration file cannot be used yet:\n{error}");
            return Ok(());
        }
        // A worker that replaces a crashed one has the same text.
        if self.serving.as_ref().is_some_and(|serving| !Rc::ptr_eq(&serving.text, text)) {
            self.refuse_reload(&error);
            return Ok(());
        }
        self.serving = None;
        if error.is_in_use() && self.may_wait(&error) {
            self.delayed = Some(text.clone());
            return Ok(());
        }
        let started = if text.problem.is_some() { Err(error) } else { self.start_with_kept(error) };
        started.or_else(|error| self.give_up(error))
    }

    /// Returns true if the start may wait until another process has ended. Logs the reason the first time.
    fn may_wait(&mut self, error: &Error) -> bool {
        let since = *self.waits_since.get_or_insert_with(|| {
            warn!("{error}");
            warn!("trying again for {} s", PATIENCE.as_secs());
            Instant::now()
        });
        since.elapsed() < PATIENCE
    }
}
