//! Chooses the accelerator, with a probe that runs code under KVM.
//!
//! The probe takes milliseconds and is repeated at each start: since the last start the user may have joined the group
//! `kvm` or stopped another hypervisor, and an earlier probe may have failed only because of load.

use std::path::Path;
use std::str::FromStr;

use hostos_api::Arch;
use machine_core::driver::DriverError;
use serde::{Deserialize, Serialize};

const DEVICE: &str = "/dev/kvm";

/// The accelerator that the user requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Accel {
    /// Use KVM if it works, and TCG otherwise.
    #[default]
    Auto,
    /// Use KVM, and fail if it is unavailable.
    Kvm,
    /// Use TCG, QEMU's software emulation.
    Tcg,
}

impl FromStr for Accel {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "auto" => Ok(Self::Auto),
            "kvm" => Ok(Self::Kvm),
            "tcg" => Ok(Self::Tcg),
            _ => Err(format!("`{text}` is not a valid accelerator: use auto, kvm or tcg")),
        }
    }
}

/// Which accelerator to use and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// Whether the accelerator is KVM.
    pub kvm: bool,
    /// The reason for the choice, in one sentence.
    pub reason: String,
}

impl Verdict {
    /// Returns QEMU's name for the accelerator.
    #[must_use]
    pub fn as_str(&self) -> &'static str {
        if self.kvm { "kvm" } else { "tcg" }
    }
}

/// Checks that the requested accelerator can run a machine of architecture `arch`.
pub(crate) fn check(wanted: Accel, arch: Arch) -> Result<(), DriverError> {
    match wanted {
        Accel::Kvm if arch != Arch::NATIVE => Err(DriverError::check(foreign(arch))
            .hint("leave out `--qemu-accel kvm`, and the machine is emulated")),
        Accel::Kvm if !Path::new(DEVICE).exists() => Err(DriverError::check(format!("there is no {DEVICE}"))
            .hint("leave out `--qemu-accel kvm`: `auto` uses KVM where it works, and TCG elsewhere")),
        _ => Ok(()),
    }
}

/// Chooses the accelerator for a start.
pub(crate) fn choose(wanted: Accel, arch: Arch) -> Result<Verdict, DriverError> {
    check(wanted, arch)?;
    Ok(decide(wanted, arch, || kvm_probe::probe(Path::new(DEVICE))))
}

fn decide(wanted: Accel, arch: Arch, probe: impl FnOnce() -> kvm_probe::Verdict) -> Verdict {
    match wanted {
        Accel::Tcg => Verdict { kvm: false, reason: "requested with `--qemu-accel tcg`".into() },
        Accel::Kvm => Verdict { kvm: true, reason: "requested with `--qemu-accel kvm`".into() },
        Accel::Auto if arch != Arch::NATIVE => Verdict { kvm: false, reason: foreign(arch) },
        Accel::Auto => {
            let found = probe();
            let outcome = if found.usable { "works" } else { "is not usable" };
            Verdict { kvm: found.usable, reason: format!("KVM {outcome}: {}", found.reason) }
        }
    }
}

fn foreign(arch: Arch) -> String {
    format!("KVM cannot run an {arch} machine on an {} workstation", Arch::NATIVE)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn probed(usable: bool) -> impl FnOnce() -> kvm_probe::Verdict {
        move || kvm_probe::Verdict { usable, reason: "as probed".into() }
    }

    #[test]
    fn auto_follows_the_probe_and_a_request_overrules_it() {
        let refused = decide(Accel::Auto, Arch::NATIVE, probed(false));
        assert_eq!((refused.as_str(), refused.reason.as_str()), ("tcg", "KVM is not usable: as probed"));
        assert!(decide(Accel::Auto, Arch::NATIVE, probed(true)).kvm);
        assert!(decide(Accel::Kvm, Arch::NATIVE, probed(false)).kvm);
        assert!(!decide(Accel::Tcg, Arch::NATIVE, probed(true)).kvm);
    }

    #[test]
    fn a_machine_of_another_architecture_is_emulated_even_where_kvm_works() {
        let other = Arch::ALL.into_iter().find(|arch| *arch != Arch::NATIVE).expect("there are two");
        assert!(!decide(Accel::Auto, other, probed(true)).kvm);
        let error = choose(Accel::Kvm, other).expect_err("no KVM");
        assert!(error.message.contains(other.name()), "{error}");
    }
}
