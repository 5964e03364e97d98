//! Grows a machine's disk, copies it even while the machine runs, and replaces it while the machine is stopped.
//!
//! These operations use the machine's own QEMU or plain file operations, because `qemu-img` is in another package,
//! which a workstation may lack.
//!
//! The driver also writes the filesystem of a new state disk. A machine formats its disk itself only if the disk is
//! blank.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use boot_disk::MemoryDisk;
use machine_core::driver::{DriverError, Event, MachineDir, Session};
use machine_store::{StoreError, copy_file, write_unsynced};
use serde_json::{Value, json};

use crate::config::QemuConfig;
use crate::control::{connect, qmp_timeout};
use crate::disk_header::DiskHeader;
use crate::files;
use crate::process::Process;
use crate::qmp::{Qmp, QmpError};

/// The id of the drive on QEMU's command line.
const DRIVE: &str = "state";
/// The id of the copy job and of its target.
const COPY: &str = "copy";
const TICK: Duration = Duration::from_millis(100);
const REPORT_EVERY: Duration = Duration::from_secs(5);
/// The time without progress after which a copy is abandoned.
const STUCK: Duration = Duration::from_secs(60);
/// How long an exiting QEMU may take to release the disk.
const LET_GO: Duration = Duration::from_secs(10);

/// Returns the size to which the disk must grow, or `None` if it already has the configured size. Also returns `None`
/// for an unreadable disk, since QEMU reports that error.
pub(crate) fn growth(machine: &MachineDir, config: &QemuConfig) -> Option<u64> {
    let wanted = (config.disk_size * 1_000_000).next_multiple_of(512);
    let now = DiskHeader::read(&machine.dir.join(files::DISK)).ok()?.size;
    (now < wanted).then_some(wanted)
}

/// Grows the disk before the guest begins to run. The guest then grows its filesystem.
pub(crate) fn grow(qmp: &mut Qmp, machine: &MachineDir, size: u64) -> Result<(), DriverError> {
    let grown = qmp.execute("block_resize", json!({ "device": DRIVE, "size": size }), qmp_timeout());
    grown.map(drop).map_err(|error| {
        DriverError::failed(format!("the disk of machine `{}` did not grow", machine.name)).source(error)
    })
}

/// Copies the disk's current contents into the new file `to`. If the copy fails, `to` is removed.
pub(crate) fn copy(session: &Session<'_>, to: &Path) -> Result<(), DriverError> {
    let machine = session.place;
    let copied = match connect(machine, files::CONTROL)? {
        Some(mut qmp) => copy_running(session, &mut qmp, to),
        None => {
            wait_until_free(machine)?;
            copy_plain(session, &machine.dir.join(files::DISK), to)
        }
    };
    if copied.is_err() {
        // The clean-up is best effort, because the original error is the one to report.
        let _ = fs::remove_file(to);
    }
    copied
}

/// Replaces the disk with a copy of `from`. The previous disk becomes the new file `old`.
pub(crate) fn replace(session: &Session<'_>, from: &Path, old: &Path) -> Result<(), DriverError> {
    let machine = session.place;
    if connect(machine, files::CONTROL)?.is_some() {
        return Err(DriverError::failed(format!("machine `{}` runs, and its disk is in use", machine.name))
            .hint(format!("stop it first with `rmachine stop {}`", machine.name)));
    }
    wait_until_free(machine)?;
    let disk = machine.dir.join(files::DISK);
    let new = machine.dir.join(".disk.new");
    // Remove any file left by an earlier attempt.
    let _ = fs::remove_file(&new);
    copy_plain(session, from, &new)?;
    // Link first, then rename, so that the machine always has a disk and the old disk is preserved.
    let swapped = fs::hard_link(&disk, old).and_then(|()| fs::rename(&new, &disk));
    swapped.map_err(|error| {
        let _ = fs::remove_file(&new);
        let _ = fs::remove_file(old);
        DriverError::failed(format!("the disk of machine `{}` was not replaced", machine.name)).source(error)
    })?;
    machine_store::sync_paths(std::slice::from_ref(&disk)).map_err(|error| written(machine, error))
}

fn copy_plain(session: &Session<'_>, from: &Path, to: &Path) -> Result<(), DriverError> {
    copy_file(from, to, &|| session.cancel.is_cancelled()).map_err(|error| match error {
        StoreError::Cancelled(_) => DriverError::cancelled(),
        error => written(session.place, error),
    })
}

fn written(machine: &MachineDir, error: StoreError) -> DriverError {
    DriverError::failed(format!("the disk of machine `{}` was not copied", machine.name)).source(error)
}

/// Waits until QEMU has released the disk, which it does only after closing its sockets.
fn wait_until_free(machine: &MachineDir) -> Result<(), DriverError> {
    match Process::find(&machine.dir, machine.id) {
        Some(process) if !process.wait(LET_GO, &|| false) => {
            Err(DriverError::failed(format!("QEMU of machine `{}` still has the disk open", machine.name))
                .hint(format!("end it with `rmachine kill {}`", machine.name)))
        }
        _ => Ok(()),
    }
}

/// Makes QEMU copy a snapshot of the disk while the machine continues to write.
fn copy_running(session: &Session<'_>, qmp: &mut Qmp, to: &Path) -> Result<(), DriverError> {
    let machine = session.place;
    let failed = |error: QmpError| {
        DriverError::failed(format!("QEMU did not copy the disk of machine `{}`", machine.name)).source(error)
    };
    let unreadable = |error: std::io::Error| {
        DriverError::failed(format!("the disk of machine `{}` is not readable", machine.name)).source(error)
    };
    let size = DiskHeader::read(&machine.dir.join(files::DISK)).map_err(unreadable)?.size;
    let empty = MemoryDisk::new(size).into_qcow2().map_err(unreadable)?;
    write_unsynced(to, &empty, 0o600).map_err(|error| written(machine, error))?;
    abandon(qmp).map_err(failed)?;
    // The path must be absolute, because QEMU leaves its working directory when it daemonises.
    let file = json!({ "driver": "file", "filename": to });
    let target = json!({
        "node-name": COPY, "driver": "qcow2", "file": file, "discard": "unmap", "detect-zeroes": "unmap",
    });
    qmp.execute("blockdev-add", target, qmp_timeout()).map_err(failed)?;
    let job = json!({ "job-id": COPY, "device": DRIVE, "target": COPY, "sync": "full" });
    let copied =
        qmp.execute("blockdev-backup", job, qmp_timeout()).map_err(failed).and_then(|_| follow(session, qmp));
    if copied.is_err() {
        abandon(qmp).map_err(failed)?;
        return copied;
    }
    qmp.execute("blockdev-del", json!({ "node-name": COPY }), qmp_timeout()).map_err(failed)?;
    machine_store::sync_paths(&[to.to_owned()]).map_err(|error| written(machine, error))
}

/// Waits for the end of the copy.
fn follow(session: &Session<'_>, qmp: &mut Qmp) -> Result<(), DriverError> {
    let name = &session.place.name;
    let failed =
        |why: &str| DriverError::failed(format!("the disk of machine `{name}` was not copied: {why}"));
    let mut moved = Instant::now();
    let mut reported = Instant::now();
    let mut offset = Value::Null;
    loop {
        session.cancel.check()?;
        let event = qmp.event(TICK).map_err(|error| failed("QEMU ended").source(error))?;
        if let Some(event) = event {
            let kind = event["event"].as_str().unwrap_or_default();
            let data = &event["data"];
            match (kind, data["error"].as_str()) {
                ("BLOCK_JOB_COMPLETED", None) if data["device"] == COPY => return Ok(()),
                ("BLOCK_JOB_COMPLETED", Some(why)) if data["device"] == COPY => return Err(failed(why)),
                ("BLOCK_JOB_CANCELLED", _) if data["device"] == COPY => {
                    return Err(failed("it was cancelled"));
                }
                _ => {}
            }
            continue;
        }
        let jobs = qmp.execute("query-block-jobs", json!({}), qmp_timeout()).unwrap_or_default();
        let job = jobs.as_array().into_iter().flatten().find(|job| job["device"] == COPY);
        let now = job.map_or(Value::Null, |job| job["offset"].clone());
        if reported.elapsed() > REPORT_EVERY
            && let (Some(offset), Some(size)) = (now.as_u64(), job.and_then(|job| job["len"].as_u64()))
        {
            reported = Instant::now();
            session
                .observer
                .notice(Event::Step(format!("{} % copied", offset.saturating_mul(100) / size.max(1))));
        }
        if now != offset {
            moved = Instant::now();
            offset = now;
        } else if moved.elapsed() > STUCK {
            return Err(failed(&format!("it stood still for {} s", STUCK.as_secs())));
        }
    }
}

/// Cancels the copy job if there is one, even if the rmachine that started it has exited.
fn abandon(qmp: &mut Qmp) -> Result<(), QmpError> {
    let deadline = Instant::now() + qmp_timeout();
    loop {
        match qmp.execute("block-job-cancel", json!({ "device": COPY, "force": true }), qmp_timeout()) {
            Ok(_) | Err(QmpError::Refused { .. }) => {}
            Err(error) => return Err(error),
        }
        match qmp.execute("blockdev-del", json!({ "node-name": COPY }), qmp_timeout()) {
            // The job has not ended yet.
            Err(QmpError::Refused { reason, .. })
                if reason.contains("in use") && Instant::now() < deadline =>
            {
                std::thread::sleep(TICK);
            }
            Ok(_) | Err(QmpError::Refused { .. }) => return Ok(()),
            Err(error) => return Err(error),
        }
    }
}
