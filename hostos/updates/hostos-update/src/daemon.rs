//! The service that follows the channel, restarts the machine, and keeps or rolls back an update.
//!
//! Each round reads its state from the boot disk and the updater's record, so the daemon may be killed at any moment.

use std::os::fd::AsFd as _;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use hostos_api::update::{Rejection, Status};
use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify};
use update_core::health::{self, Check, Verdict};
use update_core::{Settings, paths};

use crate::host::{Host, OF_CLUSTER, OWN_KEYS, SETTINGS, now};
use crate::logins::{self, Countdown};
use crate::record::{Pending, Urgency};
use crate::source::{self, Lookup};
use crate::updater::{Phase, Updater};
use crate::{cluster, containers, loader, observe};

/// The pause between idle rounds. A command starts a round immediately.
const IDLE_INTERVAL: Duration = Duration::from_secs(30);
/// The pause between health observations, and the initial pause while a step is blocked.
const BUSY_INTERVAL: Duration = Duration::from_secs(1);
/// The pause before a failed check of the channel is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(120);
/// How long swarm tasks may take to leave a drained machine.
const TASK_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the daemon waits for the machine to finish booting. This is longer than PID 1 waits for its own daemons to
/// start.
const BOOT_TIMEOUT: Duration = Duration::from_secs(150);
const BOOT_POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) struct Daemon<'a> {
    host: &'a Host,
    last_check: Option<LastCheck>,
    shown: Option<Status>,
    shared: Option<Status>,
    busy_since: Option<Instant>,
    watchdog_runs: bool,
    has_checked_loader: bool,
    /// Why the boot loader could not be updated. The status shows it while there is no other note.
    loader_note: Option<String>,
    /// The countdown to an automatic restart. It starts when logged-in users are the only remaining reason to wait.
    countdown: Option<Countdown>,
    pub(crate) login_limit: Duration,
}

struct LastCheck {
    at: Instant,
    failed: bool,
    note: Option<String>,
    /// The local inputs of the update check. The first value is the text of the settings and key files, and the second
    /// lists the rejected releases. If an input changes, the next check is due immediately.
    inputs: (String, Vec<Rejection>),
}

impl<'a> Daemon<'a> {
    pub(crate) fn new(host: &'a Host) -> Self {
        let watchdog_runs = host.boot().is_ok_and(|boot| boot.on_trial);
        Self {
            host,
            last_check: None,
            shown: None,
            shared: None,
            busy_since: None,
            watchdog_runs,
            has_checked_loader: false,
            loader_note: None,
            countdown: None,
            login_limit: logins::LIMIT,
        }
    }

    pub(crate) fn run(mut self) -> Result<()> {
        let directory = self.host.path(paths::STATE_DIRECTORY);
        std::fs::create_dir_all(&directory).context(paths::STATE_DIRECTORY)?;
        let changes = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC)?;
        changes.add_watch(&directory, AddWatchFlags::IN_MOVED_TO)?;
        // During a trial, the health check waits for the boot instead, with its own deadline.
        if !self.watchdog_runs {
            self.wait_for_boot();
        }
        loop {
            let pause = self.round()?;
            // An interrupted wait and an empty queue both just lead to the next round.
            let _ = poll(&mut [PollFd::new(changes.as_fd(), PollFlags::POLLIN)], pause.as_millis() as u16);
            let _ = changes.read_events();
        }
    }

    /// Waits until the machine has finished booting. Running a round earlier would slow the boot down, and could record
    /// a half-started machine as the baseline for an update's health check.
    fn wait_for_boot(&self) {
        let start = Instant::now();
        while !self.host.path(paths::BOOT_REPORT).exists() && start.elapsed() < BOOT_TIMEOUT {
            std::thread::sleep(BOOT_POLL_INTERVAL);
        }
    }

    /// Performs the steps that are currently possible, and returns the time until the next round.
    pub(crate) fn round(&mut self) -> Result<Duration> {
        let mut updater = Updater::open(self.host)?;
        let result = self.advance(&mut updater);
        let is_blocked = result.is_err();
        let note = result.unwrap_or_else(|error| Some(format!("{error:#}")));
        let status = self.show(&updater, note)?;
        if self.share(status).is_err() || is_blocked {
            let waited = self.busy_since.get_or_insert_with(Instant::now).elapsed();
            return Ok((waited / 30).clamp(BUSY_INTERVAL, IDLE_INTERVAL));
        }
        self.busy_since = None;
        Ok(self.host.settings().unwrap_or_default().interval.min(IDLE_INTERVAL))
    }

    /// Advances the update, and returns a note for the status. After an error, the step is retried soon.
    fn advance(&mut self, updater: &mut Updater<'_>) -> Result<Option<String>> {
        match updater.resume()? {
            Phase::Armed => return self.restart(updater, "restarting for the update"),
            Phase::OnTrial => return self.run_trial(updater),
            Phase::Steady if self.watchdog_runs => self.stop_watchdog()?,
            Phase::Steady => {}
        }
        if self.shown.is_none() {
            self.show(updater, None)?;
        }
        if updater.record().pending.as_ref().is_some_and(|pending| pending.urgency == Urgency::Forced) {
            return self.start_trial(updater, &self.host.settings()?);
        }
        if !self.has_checked_loader {
            self.has_checked_loader = true;
            self.loader_note = loader::renew(updater);
        }
        // Share rejections before unlocking, so that the next holder of the lock sees them.
        cluster::share_rejections(updater)?;
        if updater.pending().is_none() {
            cluster::unlock(updater)?;
        }
        let settings = self.host.settings()?;
        let note = self.check_if_due(updater, &settings)?;
        match updater.record().pending.clone() {
            Some(pending) => self.restart_if_allowed(updater, &settings, &pending),
            None => {
                self.countdown = None;
                Ok(note)
            }
        }
    }

    fn check_if_due(&mut self, updater: &mut Updater<'_>, settings: &Settings) -> Result<Option<String>> {
        let by_hand =
            updater.record().pending.as_ref().is_some_and(|pending| pending.urgency != Urgency::Automatic);
        if settings.source.is_none() || by_hand {
            return Ok(None);
        }
        let rejected = match (cluster::rejections(updater), &self.last_check) {
            // A cluster that does not answer matters only once a check is due.
            (Err(_), Some(last)) if last.at.elapsed() < settings.interval => return Ok(last.note.clone()),
            (result, _) => result?,
        };
        let files = [SETTINGS, OWN_KEYS, OF_CLUSTER].map(|path| self.host.read(path)).concat();
        let inputs = (files, rejected.clone());
        if let Some(last) = self.last_check.as_ref().filter(|last| last.inputs == inputs) {
            let interval =
                if last.failed { settings.interval.min(RETRY_INTERVAL) } else { settings.interval };
            if last.at.elapsed() < interval {
                return Ok(last.note.clone());
            }
        }
        let result = source::look_up(updater, settings, &rejected, Urgency::Automatic)
            .and_then(|found| follow(updater, found));
        let failed = result.is_err();
        let note = result.unwrap_or_else(|error| Some(format!("cannot update: {error:#}")));
        self.last_check = Some(LastCheck { at: Instant::now(), failed, note: note.clone(), inputs });
        Ok(note)
    }

    fn restart_if_allowed(
        &mut self,
        updater: &mut Updater<'_>,
        settings: &Settings,
        pending: &Pending,
    ) -> Result<Option<String>> {
        self.countdown.take_if(|countdown| countdown.is_stale());
        if pending.urgency == Urgency::Automatic
            && let Some(reason) = postponement(self.host, settings, self.countdown.is_some())
        {
            self.countdown = None;
            return cluster::unlock(updater).map(|()| Some(reason));
        }
        // Check before locking, so that the machine is not drained for a rejected release. Check again afterwards,
        // because the previous holder of the lock may have just rolled back.
        drop_if_rejected(updater, pending)?;
        cluster::lock(updater, settings)?;
        drop_if_rejected(updater, pending)?;
        if pending.urgency == Urgency::Automatic {
            let countdown = self.countdown.get_or_insert_with(|| Countdown::start(self.login_limit));
            if countdown.waits(self.host, &pending.release) {
                bail!("waiting up to {} minutes for users to log out", logins::LIMIT.as_secs() / 60);
            }
        }
        let start = Instant::now();
        while containers::has_tasks(self.host) && start.elapsed() < TASK_TIMEOUT {
            std::thread::sleep(BUSY_INTERVAL);
        }
        self.start_trial(updater, settings)
    }

    fn start_trial(&mut self, updater: &mut Updater<'_>, settings: &Settings) -> Result<Option<String>> {
        let baseline = health::baseline(&observe::machine(self.host), &settings.health_ignore);
        match updater.arm(baseline, settings.trial())? {
            Phase::Armed => self.restart(updater, "restarting for the update"),
            Phase::Steady | Phase::OnTrial => Ok(None),
        }
    }

    fn run_trial(&mut self, updater: &mut Updater<'_>) -> Result<Option<String>> {
        let status = self.show(updater, None)?;
        // A release that cannot read its settings could never be updated again.
        let verdict = self.host.settings().and_then(|settings| {
            let mut check = Check::new(updater.record().baseline.clone(), &settings);
            let start = Instant::now();
            loop {
                match check.observe(&observe::machine(self.host), start.elapsed()) {
                    Verdict::Wait => std::thread::sleep(BUSY_INTERVAL),
                    Verdict::Keep => return Ok(()),
                    Verdict::RollBack(reason) => bail!(reason),
                }
                // The check itself notices a cluster that does not answer.
                let _ = self.share(status.clone());
            }
        });
        if let Err(reason) = verdict {
            updater.give_up(&format!("{reason:#}"))?;
            return self.restart(updater, &format!("rolling back: {reason:#}"));
        }
        updater.keep()?;
        self.stop_watchdog()?;
        self.advance(updater)
    }

    fn stop_watchdog(&mut self) -> Result<()> {
        hostos_stage1::watchdog::disarm(&self.host.path("/dev")).context("cannot stop the watchdog")?;
        self.watchdog_runs = false;
        Ok(())
    }

    fn restart(&mut self, updater: &Updater<'_>, reason: &str) -> Result<Option<String>> {
        let status = self.show(updater, Some(reason.to_owned()))?;
        // Errors are ignored, because an unreachable cluster may be the reason for the restart.
        let _ = self.share(status);
        self.host.restart(reason)?;
        // The supervisor ends this process. No further round may judge a machine whose units are stopping.
        std::thread::sleep(Duration::from_secs(3600));
        bail!("the machine did not restart")
    }

    /// Shows the status in `hostos update status`, the journal, the console and `systemctl status`.
    fn show(&mut self, updater: &Updater<'_>, note: Option<String>) -> Result<Status> {
        let status = updater.status(note.or_else(|| self.loader_note.clone()))?;
        self.host.set_status(&status)?;
        let line = status.to_string().replace(char::is_control, " ");
        if self.shown.replace(status.clone()).is_none_or(|last| last.to_string() != status.to_string()) {
            println!("{line}");
            self.host.announce(&line);
            // Only `systemctl status` depends on it.
            let _ = sd_notify::notify(&[sd_notify::NotifyState::Status(&line)]);
        }
        Ok(status)
    }

    fn share(&mut self, status: Status) -> Result<()> {
        if self.shared.as_ref() != Some(&status) && cluster::share_status(self.host, &status)? {
            self.shared = Some(status);
        }
        Ok(())
    }
}

/// Replaces the pending update with the release that the channel now offers, or drops the update if there is no offer.
/// If the channel's release is held back, returns the reason.
fn follow(updater: &mut Updater<'_>, found: Lookup) -> Result<Option<String>> {
    let note = match found {
        Lookup::Available(offer) => return offer.stage(updater, Urgency::Automatic).map(|()| None),
        Lookup::HeldBack(reason) => Some(reason),
        Lookup::UpToDate => None,
    };
    source::remove_download(updater.host);
    updater.change(|record| record.pending = None).map(|()| note)
}

/// Returns the reason for postponing an automatic restart, if there is one. A restart that was announced during the
/// maintenance window may happen after the window has closed.
fn postponement(host: &Host, settings: &Settings, is_announced: bool) -> Option<String> {
    // Without a source, updates were turned off after the download, and their reboot window may be gone too.
    if !settings.restarts || settings.source.is_none() {
        return Some("waiting for `hostos update apply`".into());
    }
    let closed = settings
        .window
        .as_ref()
        .filter(|window| !is_announced && !window.is_open_in(now(), &host.time_zone()));
    closed.map(|window| format!("waiting for the window {window}"))
}

fn drop_if_rejected(updater: &mut Updater<'_>, pending: &Pending) -> Result<()> {
    if let Some(rejection) =
        cluster::rejections(updater)?.iter().find(|rejection| rejection.release == pending.release)
    {
        updater.change(|record| record.pending = None)?;
        bail!(source::skipped(rejection));
    }
    Ok(())
}
