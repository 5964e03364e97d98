//! The `/init` program of the initramfs. It loads the modules needed for the root filesystem, mounts it read-only, and
//! executes the real PID 1. It prints only fatal errors.

mod kexec;

use std::convert::Infallible;
use std::error::Error;
use std::ffi::CString;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use hostos_stage1::{INIT, ROOT_IMAGE, console, loopdev, modules, mounts, own_disk, root, watchdog};
use nix::errno::Errno;
use nix::mount::{MsFlags, mount};
use nix::sys::reboot::{RebootMode, reboot};
use nix::unistd::execv;
use update_core::Boot;

fn main() -> ExitCode {
    if std::process::id() != 1 {
        return kexec::main();
    }
    let Err(error) = boot();
    console::say(&format!("rmachine: cannot start: {}", error_causes::with_causes(error.as_ref())));
    std::thread::sleep(Duration::from_millis(200));
    // Reboot after a failed trial, because the boot loader can fall back to the other slot or to the system that was to
    // be replaced.
    let on_trial = watchdog::trial_seconds().is_some();
    if !on_trial {
        console::leave_time_to_read();
    }
    let _ = reboot(if on_trial { RebootMode::RB_AUTOBOOT } else { RebootMode::RB_POWER_OFF });
    ExitCode::FAILURE
}

fn boot() -> Result<Infallible, Box<dyn Error>> {
    mounts::mount_basics()?;
    if let Some(seconds) = watchdog::trial_seconds() {
        watchdog::arm(Path::new("/modules"), seconds)
            .map_err(|error| format!("cannot arm the watchdog: {error}"))?;
    }
    kexec::receive().map_err(|error| format!("cannot keep the release to install: {error}"))?;
    modules::load_list(Path::new("/modules"), Path::new("/modules/load")).map_err(explain_secure_boot)?;
    let new = Path::new("/newroot");
    let tree = Path::new("/modules");
    match Boot::parse(&std::fs::read_to_string("/proc/cmdline")?) {
        Some(boot) => mount_root(&own_disk::attach_root(&boot, tree)?.path, new)?,
        // This initramfs contains no root image, but has the drivers to find the root on a drive.
        None if tree.join("load.devices").exists() => mount_root(&own_disk::find_root_drive(tree)?, new)?,
        None => {
            let device = loopdev::attach_read_only(Path::new(ROOT_IMAGE))
                .map_err(|error| format!("cannot bind {ROOT_IMAGE} to a loop device: {error}"))?;
            mount_root(&device.path, new)?;
        }
    }
    mount(None::<&str>, "/", None::<&str>, MsFlags::MS_PRIVATE | MsFlags::MS_REC, None::<&str>)?;
    root::switch_root(new).map_err(|error| format!("cannot move to the read-only root: {error}"))?;
    let program = CString::new(INIT)?;
    let mut args = vec![c"hostos-init".to_owned()];
    for arg in std::env::args_os().skip(1) {
        args.push(CString::new(arg.into_encoded_bytes())?);
    }
    let Err(errno) = execv(&program, &args);
    Err(format!("cannot run {INIT}: {errno}").into())
}

fn mount_root(device: &Path, at: &Path) -> Result<(), String> {
    // This is an optimisation, so a failure is harmless.
    let _ = loopdev::read_nothing_ahead(device);
    let flags = MsFlags::MS_RDONLY | MsFlags::MS_NODEV;
    mounts::mount_at(Some(device), at, Some("squashfs"), flags, None).map_err(|error| {
        format!("the root filesystem is damaged ({}); install or fetch the release again", error.source)
    })
}

fn explain_secure_boot(error: modules::LoadModulesError) -> Box<dyn Error> {
    match &error {
        modules::LoadModulesError::Load { source, .. }
            if matches!(source.raw_os_error().map(Errno::from_raw), Some(Errno::EKEYREJECTED | Errno::EPERM)) =>
        {
            "Secure Boot refuses the unsigned kernel modules of the vm image; turn it off, or use the metal image".into()
        }
        _ => error.into(),
    }
}
