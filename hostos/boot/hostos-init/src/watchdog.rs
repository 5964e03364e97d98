//! Feeds the hardware watchdog for as long as the kernel runs and the supervisor answers (`RuntimeWatchdogSec=`).
//!
//! The thread never looks at the time of day, and ignores whether the machine sleeps. QEMU stops its watchdog with the
//! CPUs, so a paused machine is not reset either.
#![allow(unsafe_code, reason = "a watchdog's timeout is set by ioctl")]

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use etc_files::Disk;
use etc_files::system_conf::{Config, Watchdog};
use hostos_stage1::watchdog::{disarm, trial_seconds};
use units_api::{Client, ClientError, Method};

use crate::report::{Reporter, progress};

/// How long to wait for a driver to find its watchdog device.
const DEVICE_EXPECTED: Duration = Duration::from_secs(10);
/// How long the disks may take to be written and unmounted after the supervisor has ended.
const SHUTDOWN_LIMIT: Duration = Duration::from_secs(600);

/// The device paths of the first watchdog. While an update is on trial, the first watchdog is the software watchdog.
const FIRST_DEVICE: [&str; 2] = ["/dev/watchdog0", "/dev/watchdog"];

/// How often the settings are read while the watchdog is off. A machine's cluster turns it on after the boot.
const SETTINGS_INTERVAL: Duration = Duration::from_secs(30);

static DEVICE: Mutex<Option<File>> = Mutex::new(None);
/// Whether the machine is shutting down, so that the watchdog must not start any more.
static IS_STOPPED: AtomicBool = AtomicBool::new(false);

mod ioctl {
    nix::ioctl_readwrite!(set_timeout, b'W', 6, libc::c_int);
    nix::ioctl_read!(get_timeout, b'W', 7, libc::c_int);
}

/// Starts the watchdog in the background, as soon as `system.conf` requests it.
pub(crate) fn start(reporter: &Reporter) {
    let warning = |error| format!("RuntimeWatchdogSec= has no effect: {error}");
    let background = reporter.clone();
    let run = move || {
        let Some(config) = wait_until_requested() else { return };
        match arm(&config, &background) {
            Ok(timeout) => feed(timeout),
            Err(error) => background.warn(warning(error)),
        }
    };
    if let Err(error) = thread::Builder::new().name("watchdog".to_owned()).spawn(run) {
        reporter.warn(warning(error));
    }
}

/// Returns the settings once they turn the watchdog on. Gives up if they do not, and the machine has no device.
fn wait_until_requested() -> Option<Config> {
    loop {
        let config = Config::read(&Disk);
        if config.watchdog != Watchdog::Off {
            return Some(config);
        }
        thread::sleep(SETTINGS_INTERVAL);
        first_in_hardware()?;
    }
}

/// Stops the watchdog, which would otherwise interrupt the erasing of a disk, or restart a halted machine.
pub(crate) fn stop() {
    IS_STOPPED.store(true, Ordering::SeqCst);
    if let Some(Err(error)) = device().take().map(|mut file| file.write_all(b"V")) {
        tracing::warn!(%error, "could not stop the watchdog");
    }
}

/// Runs `work`, which must not be interrupted. If an update is on trial, its deadline is suspended during `work` and
/// starts again afterwards.
pub(crate) fn without_trial_deadline<T>(work: impl FnOnce() -> T) -> T {
    if trial_seconds().is_none() {
        return work();
    }
    if let Err(error) = disarm(Path::new("/dev")) {
        tracing::warn!(%error, "could not suspend the deadline of the update");
    }
    let result = work();
    // Opening the device starts the watchdog again.
    if let Err(error) = File::options().write(true).open(FIRST_DEVICE[0]) {
        tracing::warn!(%error, "the update has no deadline");
    }
    result
}

/// Starts the watchdog, and returns the timeout that the device accepted.
fn arm(config: &Config, reporter: &Reporter) -> io::Result<Duration> {
    let path = wait_for_device(config)?;
    let named =
        |error: io::Error| io::Error::other(format!("cannot use {} as a watchdog: {error}", path.display()));
    // The lock is held until the open device is stored, so that `stop` cannot miss it.
    let mut device = device();
    if IS_STOPPED.load(Ordering::SeqCst) {
        return Err(io::Error::other("the machine is shutting down"));
    }
    let file = File::options().write(true).open(&path).map_err(named)?;
    let mut seconds = 0;
    // SAFETY: the argument is one integer that outlives the call.
    unsafe { ioctl::get_timeout(file.as_raw_fd(), &raw mut seconds) }.map_err(|error| named(error.into()))?;
    if let Watchdog::After(timeout) = config.watchdog {
        let mut requested = timeout.as_millis().div_ceil(1000).try_into().unwrap_or(libc::c_int::MAX);
        // SAFETY: as above.
        match unsafe { ioctl::set_timeout(file.as_raw_fd(), &raw mut requested) } {
            Ok(_) => seconds = requested,
            Err(error) => {
                reporter.warn(format!("the watchdog refuses {requested} s ({error}), and keeps {seconds} s"))
            }
        }
    }
    *device = Some(file);
    progress(&format!("watchdog: {}, {seconds} s", path.display()));
    Ok(Duration::from_secs(seconds.unsigned_abs().max(1).into()))
}

fn wait_for_device(config: &Config) -> io::Result<PathBuf> {
    let start = Instant::now();
    let is_deadline = |path: &str| trial_seconds().is_some() && FIRST_DEVICE.contains(&path);
    let named = config.watchdog_device.as_deref().filter(|path| !is_deadline(path));
    loop {
        let path = named.map(PathBuf::from).or_else(first_in_hardware);
        if path.as_deref().is_some_and(Path::exists) || start.elapsed() > DEVICE_EXPECTED {
            return path.ok_or_else(|| io::Error::other("this machine has no hardware watchdog"));
        }
        thread::sleep(Duration::from_millis(250));
    }
}

/// Finds the first hardware watchdog. The software watchdog is skipped, because it enforces the deadline of an update
/// on trial and must not be fed.
fn first_in_hardware() -> Option<PathBuf> {
    let hardware = fs::read_dir("/sys/class/watchdog").ok()?.flatten().filter(|entry| {
        fs::read_to_string(entry.path().join("identity")).is_ok_and(|name| name.trim() != "Software Watchdog")
    });
    hardware.map(|entry| Path::new("/dev").join(entry.file_name())).min()
}

fn feed(timeout: Duration) {
    let mut answered = Instant::now();
    loop {
        let client = Client::connect(Path::new(units_api::SOCKET), Some(timeout));
        let is_alive = match client.and_then(|mut client| client.call(Method::Ping)) {
            Ok(_) => {
                answered = Instant::now();
                true
            }
            Err(ClientError::Connection(error)) if error.kind() == io::ErrorKind::WouldBlock => false,
            Err(_) => answered.elapsed() < SHUTDOWN_LIMIT,
        };
        if is_alive && let Some(Err(error)) = device().as_mut().map(|file| file.write_all(b"\0")) {
            tracing::warn!(%error, "could not feed the watchdog");
        }
        thread::sleep(timeout / 4);
    }
}

fn device() -> MutexGuard<'static, Option<File>> {
    DEVICE.lock().unwrap_or_else(PoisonError::into_inner)
}
