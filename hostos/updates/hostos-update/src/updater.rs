//! Applies the steps of an update to the boot disk and the record. The order of the steps makes a power cut safe
//! between any two of them.
//!
//! The boot loader is set to try an update only right before the planned restart. An unplanned restart therefore boots
//! the old release, and cannot apply the update outside the maintenance window or without the lock.

use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt as _;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use boot_disk::device::Device;
use boot_disk::{BootDisk, Release};
use hostos_api::update::{Rejection, ReleaseId, Status};
use update_core::health::Baseline;
use update_core::{Boot, BootState, Outcome, Trial, paths};

use crate::host::{Host, replace};
use crate::record::{Pending, Record, Urgency};

const LOCK: &str = "/run/hostos/update.lock";
const LOCK_TIMEOUT: Duration = Duration::from_secs(600);
/// A marker file that exists if a trial has been armed for the next boot. On the boot disk, a trial that has not
/// started yet looks the same as a trial that failed. This file distinguishes the two cases, because `/run` is cleared
/// by a restart.
const ARMED: &str = "/run/hostos/update-armed";

/// The phase of an update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The spare slot is free for use.
    Steady,
    /// The next boot tries the spare slot.
    Armed,
    /// This boot is the trial of an update.
    OnTrial,
}

/// Holds exclusive access to the boot disk's slots and to the updater's persistent record.
pub(crate) struct Updater<'a> {
    pub(crate) host: &'a Host,
    pub(crate) running: Release,
    record: Record,
    boot: Boot,
    disk: BootDisk<Device>,
    /// Whether this `Updater` has itself written the spare slot and read it back.
    spare_is_verified: bool,
    _lock: File,
}

impl<'a> Updater<'a> {
    pub(crate) fn open(host: &'a Host) -> Result<Self> {
        let boot = host.boot()?;
        let lock = lock(host)?;
        let open = || BootDisk::open(Device::open(&host.path(paths::BOOT_DISK))?);
        let disk = open().context("cannot open the boot disk")?;
        Ok(Self {
            host,
            running: disk.release(boot.slot)?,
            record: Record::load(host)?,
            boot,
            disk,
            spare_is_verified: false,
            _lock: lock,
        })
    }

    /// Opens the updater, and fails if a trial is armed or running. During a trial the machine may need either slot, so
    /// commands must not write to the slots.
    pub(crate) fn open_steady(host: &'a Host) -> Result<Self> {
        let mut updater = Self::open(host)?;
        ensure!(updater.resume()? == Phase::Steady, "an update is in progress; see `hostos update status`");
        Ok(updater)
    }

    pub(crate) fn record(&self) -> &Record {
        &self.record
    }

    /// Changes the record, writing it to disk before updating the copy in memory.
    pub(crate) fn change(&mut self, change: impl FnOnce(&mut Record)) -> Result<()> {
        let mut record = self.record.clone();
        change(&mut record);
        if record != self.record {
            record.save(self.host)?;
            self.record = record;
        }
        Ok(())
    }

    /// Updates the record to reflect which slot the loader booted, and returns the phase.
    pub(crate) fn resume(&mut self) -> Result<Phase> {
        let state = self.disk.state()?;
        match state.outcome(&self.boot) {
            Outcome::OnTrial => return Ok(Phase::OnTrial),
            Outcome::RolledBack if self.host.path(ARMED).exists() => return Ok(Phase::Armed),
            Outcome::RolledBack => self.record_rollback(&state)?,
            // The other slot is intact and still the good one, so nothing may be written to it.
            Outcome::GoodSlotDamaged if self.is_chosen() => bail!(
                "slot {} was chosen in the boot menu, so updates wait for the next restart; \
                 `hostos update rollback` keeps this release",
                self.boot.slot
            ),
            Outcome::GoodSlotDamaged => self.record_damage()?,
            Outcome::Steady if self.pending() == Some(self.running.id()) => self.change(|record| {
                record.pending = None;
                record.baseline.clear();
                record.rollback.take_if(|rollback| rollback.reason != BY_HAND);
            })?,
            Outcome::Steady => {}
        }
        Ok(Phase::Steady)
    }

    /// Whether the running slot was picked in the boot menu.
    fn is_chosen(&self) -> bool {
        update_core::kernel_argument(&self.host.read("/proc/cmdline"), "rmachine.chosen").is_some()
    }

    /// If the user chose the previous release in the boot menu, marks that release as good and returns its id.
    /// Otherwise returns `None`.
    pub(crate) fn keep_chosen(&mut self) -> Result<Option<ReleaseId>> {
        if !self.is_chosen() || self.disk.state()?.outcome(&self.boot) != Outcome::GoodSlotDamaged {
            return Ok(None);
        }
        let running = self.running.id();
        let other = self.disk.release(self.boot.slot.other()).ok();
        ensure!(
            other.as_ref().is_none_or(|other| other.version() >= self.running.version()),
            "{running} is newer than the release in use; restart, and install it with `hostos update apply`"
        );
        let rejection = other.map(|other| self.rejection(other.id(), BY_HAND.into()));
        self.change(|record| {
            record.pending = None;
            if let Some(rejection) = rejection {
                record.reject(rejection);
            }
        })?;
        self.keep().map(|()| Some(running))
    }

    /// Installs the running release's boot loader, and returns whether the disk changed.
    pub(crate) fn renew_loader(&mut self) -> Result<bool> {
        let release = self.running.clone().with_loader_in(&self.host.path(boot_disk::loader::DIRECTORY));
        Ok(self.disk.renew_loader(&release)?)
    }

    /// Updates the boot loader's script, and returns whether it changed.
    pub(crate) fn renew_loader_script(&mut self) -> Result<bool> {
        Ok(self.disk.renew_script()?)
    }

    fn record_rollback(&mut self, state: &BootState) -> Result<()> {
        // If no update is pending, this rollback is already recorded, but the power failed before the trial was ended.
        let Some(release) = self.pending() else { return self.keep() };
        if self.disk.verify(self.boot.slot.other()).is_err() {
            return self.record_damage();
        }
        let reason = match fs::read_to_string(self.host.state_file(paths::TRIAL_FAILURE)) {
            Ok(reason) => reason,
            Err(_) if self.is_chosen() => "the previous release was chosen in the boot menu".into(),
            Err(_) if state.next_slot() != state.good => "the boot loader could not start it".into(),
            Err(_) => "it crashed, hung or lost power on every try".into(),
        };
        let rejection = self.rejection(release, reason);
        self.change(|record| {
            record.pending = None;
            record.reject(rejection);
        })?;
        self.keep()
    }

    /// Records that a slot is damaged. The release is not at fault, so it may be installed again.
    fn record_damage(&mut self) -> Result<()> {
        let slot = self.boot.slot.other();
        let release = self.disk.release(slot).map(|release| release.id());
        let unknown = |_| ReleaseId { version: "unknown".into(), digest: "0".repeat(8) };
        let rollback = self
            .rejection(release.unwrap_or_else(unknown), format!("slot {slot} is damaged; check the disk"));
        self.change(|record| (record.pending, record.rollback) = (None, Some(rollback)))?;
        self.keep()
    }

    fn rejection(&self, release: ReleaseId, reason: String) -> Rejection {
        Rejection { release, machine: self.host.name(), reason }
    }

    pub(crate) fn pending(&self) -> Option<ReleaseId> {
        self.record.pending.as_ref().map(|pending| pending.release.clone())
    }

    /// Makes `release` the pending update, and writes it to the spare slot unless it is already pending. `fetch`
    /// provides the release's files, and is called only if the slot must be written.
    ///
    /// The boot loader is not yet set to try the update, so an unplanned restart cannot apply it outside the
    /// maintenance window or without the lock.
    pub(crate) fn stage(
        &mut self,
        release: &Release,
        urgency: Urgency,
        fetch: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        self.admit(release)?;
        if self.pending() != Some(release.id()) {
            fetch()?;
            self.change(|record| record.pending = None)?;
            self.disk.write_slot(self.boot.slot.other(), release)?;
            self.spare_is_verified = true;
        }
        self.change(|record| {
            record.pending = Some(Pending { release: release.id(), urgency });
            record
                .rollback
                .take_if(|rollback| rollback.reason == BY_HAND || rollback.release == release.id());
        })
    }

    fn admit(&self, release: &Release) -> Result<()> {
        release.check_bootable()?;
        let id = release.id();
        let [offered, own] = [release, &self.running].map(|it| it.manifest().flavor.name());
        ensure!(offered == own, "{id} is a {offered} image, and this machine needs a {own} image");
        match &self.record.minimum_version {
            Some(minimum) if release.version() < minimum => {
                bail!("{id} is older than the channel's minimum version {minimum}")
            }
            _ => Ok(()),
        }
    }

    /// The release that ran before this one.
    pub(crate) fn previous(&self) -> Result<Release> {
        let previous = self.disk.release(self.boot.slot.other()).context("there is no previous release")?;
        ensure!(
            previous.version() <= self.running.version(),
            "the previous release was replaced by {}",
            previous.id()
        );
        Ok(previous)
    }

    /// Makes the previous release the pending update. The running release is rejected, so that the channel does not
    /// reinstall it.
    pub(crate) fn stage_previous(&mut self, previous: &Release) -> Result<()> {
        self.admit(previous)?;
        let rejection = self.rejection(self.running.id(), BY_HAND.into());
        self.change(|record| {
            record.pending = Some(Pending { release: previous.id(), urgency: Urgency::Requested });
            record.reject(rejection);
        })
    }

    /// Makes the next boot try the pending update, unless the update's slot has been damaged meanwhile.
    pub(crate) fn arm(&mut self, baseline: Baseline, trial: Trial) -> Result<Phase> {
        let spare = self.boot.slot.other();
        let found = if self.spare_is_verified { self.disk.release(spare) } else { self.disk.verify(spare) };
        if found.ok().map(|release| release.id()) != self.pending() {
            return self.record_damage().map(|()| Phase::Steady);
        }
        // The file usually does not exist.
        let _ = fs::remove_file(self.host.state_file(paths::TRIAL_FAILURE));
        self.change(|record| record.baseline = baseline)?;
        replace(&self.host.path(ARMED), b"")?;
        self.disk.change_state(|state| state.trial = Some(trial))?;
        Ok(Phase::Armed)
    }

    /// Marks the running slot as good.
    pub(crate) fn keep(&mut self) -> Result<()> {
        Ok(self.disk.change_state(|state| (state.good, state.trial) = (self.boot.slot, None))?)
    }

    /// Makes the next boot return to the good slot.
    pub(crate) fn give_up(&mut self, reason: &str) -> Result<()> {
        // A full state disk must not prevent the rollback.
        if let Err(error) = replace(&self.host.state_file(paths::TRIAL_FAILURE), reason.as_bytes()) {
            eprintln!("warning: could not record why the update failed ({reason}): {error:#}");
        }
        Ok(self.disk.change_state(BootState::give_up_trial)?)
    }

    pub(crate) fn status(&self, note: Option<String>) -> Result<Status> {
        let release = self.running.id();
        Ok(Status {
            slot: self.boot.slot.to_string(),
            on_trial: self.disk.state()?.outcome(&self.boot) == Outcome::OnTrial,
            pending: self.pending().filter(|pending| *pending != release),
            locking: self.record.locks.is_some(),
            rollback: self.record.rollback.clone().filter(|rollback| rollback.release != release),
            release,
            note,
        })
    }
}

/// The reason that is recorded for a manual rollback. Do not reword it: the text is stored on disk, and other releases
/// recognize a manual rollback by comparing the stored text with their own copy of this constant.
const BY_HAND: &str = "requested with `hostos update rollback`";

/// Takes the lock that keeps other commands from writing to a boot disk. Waits for a limited time if the lock is held.
pub(crate) fn lock(host: &Host) -> Result<File> {
    std::fs::create_dir_all(replace_file::directory_of(&host.path(LOCK)))?;
    let file = File::options().append(true).create(true).mode(0o600).open(host.path(LOCK)).context(LOCK)?;
    let start = Instant::now();
    for attempt in 0.. {
        if file.try_lock().is_ok() {
            break;
        }
        ensure!(start.elapsed() < LOCK_TIMEOUT, "another update command is still running; try again later");
        if attempt == 30 {
            eprintln!("waiting for the download or health check in progress");
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    Ok(file)
}
