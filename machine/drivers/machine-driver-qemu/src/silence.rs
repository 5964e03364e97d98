//! Handles a machine that produces no console output and no reports. Decides when to retry without KVM and what to tell
//! the user.

use std::time::Duration;

use hostos_api::Arch;
use machine_core::driver::{DriverError, ErrorKind, Session};
use machine_core::emulator;

use crate::check::find_program;
use crate::{Accel, QemuConfig, version};

/// The minimum time without output before falling back from KVM to emulation. A healthy machine prints nothing until
/// its first program runs. That takes many seconds on a busy workstation, and emulation would only be slower.
const SHORTEST_KVM_TRIAL: Duration = Duration::from_secs(60);

/// Returns how long the machine may be silent before it is restarted without KVM, or `None` if there is no fallback.
pub(crate) fn kvm_limit(config: &QemuConfig, ready_limit: Duration) -> Option<Duration> {
    let may_fall_back = config.accel == Accel::Auto && config.accel_used == "kvm";
    Some(SHORTEST_KVM_TRIAL.max(ready_limit / 2)).filter(|limit| may_fall_back && *limit < ready_limit)
}

/// Builds the error for a silent machine, which says what was tried and what to try next.
pub(crate) fn error(config: &QemuConfig, arch: Arch, session: &Session<'_>) -> DriverError {
    let kvm = config.accel_used == "kvm";
    let installed = find_program(&config.program, arch).and_then(|program| version::installed(&program));
    let version = match installed {
        Ok(Some((major, minor))) => format!("{major}.{minor}"),
        Ok(None) | Err(_) => "of unknown version".to_owned(),
    };
    let tried = vec![
        format!(
            "QEMU {version} ({}), accelerator {} ({})",
            config.program, config.accel_used, config.accel_reason
        ),
        format!("CPU {}, {} MiB of memory, image {}", emulator::cpu(arch, kvm), config.memory, config.image),
    ];
    let early_console = if arch.is_amd64() { "earlyprintk=serial" } else { "earlycon" };
    let without_kvm = if kvm { "`--qemu-accel tcg`, " } else { "" };
    let message = format!(
        "machine `{}` was not ready within {} s; it reported nothing, and its console is empty",
        session.place.name,
        session.ready_limit.as_secs()
    );
    DriverError::new(ErrorKind::TimedOut, message).evidence(tried).hint(format!(
        "`rmachine create --qemu-cmdline '{early_console} ignore_loglevel' NAME` shows where the kernel stops; or try \
         {without_kvm}another QEMU with `--qemu-program`, or on a busy workstation `--timeout SECONDS`"
    ))
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn only_an_automatic_choice_of_kvm_is_given_up_and_never_within_a_minute() {
        let limit = |accel, used: &str, seconds| {
            let config =
                QemuConfig { accel, accel_used: used.into(), ..QemuConfig::new("m", Uuid::nil(), "x") };
            kvm_limit(&config, Duration::from_secs(seconds)).map(|limit| limit.as_secs())
        };
        assert_eq!(
            [30, 90, 600].map(|seconds| limit(Accel::Auto, "kvm", seconds)),
            [None, Some(60), Some(300)]
        );
        assert_eq!(limit(Accel::Kvm, "kvm", 600), None);
        assert_eq!(limit(Accel::Auto, "tcg", 600), None);
    }
}
