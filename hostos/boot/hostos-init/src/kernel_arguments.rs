//! Handles kernel arguments that the config requests but the running kernel lacks.
//!
//! The machine restarts once to apply the kernel arguments. If it boots from its own disk, it stores them for the boot
//! loader. Otherwise it requests them on the report port, and rmachine starts it again with them. The restart is
//! recorded on the state disk, so that it never repeats. If the request has no effect (PXE), the second boot explains
//! what to do. A machine without a state disk gives that explanation at once, without restarting.
//!
//! Restarting with kexec would need no help from outside, but a machine has no copy of its kernel: QEMU and PXE load
//! the kernel without putting it in any filesystem.

use std::fs;
use std::path::Path;
use std::time::Duration;

use hostos_api::{Failure, Report, Stage};
use hostos_config::KernelArguments;
use hostos_stage1::console;
use nix::sys::reboot::RebootMode;

use crate::report::Reporter;
use crate::state::State;
use crate::{failure, keep, own_disk, system};

const REQUESTED: &str = "/var/lib/hostos/kernel-arguments-asked";

/// Requests a restart with the arguments, or explains why a restart would not help. `wanted` is the whole desired
/// command line.
pub(crate) fn request(
    reporter: &Reporter,
    state: &State,
    arguments: &KernelArguments,
    wanted: &str,
) -> Failure {
    let failure = |message: String| Failure {
        stage: Stage::Ignition,
        message,
        hint: format!("start the machine with `{wanted}`"),
    };
    if *state == State::Memory {
        return failure(
            "the config wants other kernelArguments than this kernel runs with, and a machine without a state \
             disk cannot restart for them"
                .to_owned(),
        );
    }
    if Path::new(REQUESTED).exists() {
        return failure(
            "the config wants other kernelArguments than this kernel runs with, and restarting did not bring them: \
             whatever starts this machine must pass them"
                .to_owned(),
        );
    }
    let has_loader = own_disk::boot().is_some();
    if has_loader && let Err(error) = own_disk::set_kernel_arguments(arguments) {
        return failure::failure(Stage::Ignition, &error, "change the kernelArguments of the config");
    }
    if let Err(error) = keep::replace(Path::new(REQUESTED), "asked\n") {
        return failure(format!("cannot note on the state disk that the machine restarts: {error}"));
    }
    console::say("rmachine: restarting once, for the kernelArguments that the config wants");
    if !has_loader {
        reporter.send(Report::Restart {
            should_exist: arguments.should_exist.clone(),
            should_not_exist: arguments.should_not_exist.clone(),
        });
        reporter.flush(Duration::from_secs(2));
    }
    failure::forget();
    crate::state::unmount();
    system::end(RebootMode::RB_AUTOBOOT)
}

/// Records that the kernel arguments now match the config, so that a later config may request another restart.
pub(crate) fn settled() {
    // The file usually does not exist.
    let _ = fs::remove_file(REQUESTED);
}
