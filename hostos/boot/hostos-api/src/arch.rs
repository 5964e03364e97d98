//! CPU architectures, and what Rust, Debian, Linux, UEFI and QEMU call each of them.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::manifest::Flavor;

/// The CPU architecture of a machine or a host image. The default applies to stored data that names no architecture.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Arch {
    /// 64-bit x86.
    #[default]
    Amd64,
    /// 64-bit Arm.
    Arm64,
}

impl Arch {
    /// Every architecture that has images.
    pub const ALL: [Self; 2] = [Self::Amd64, Self::Arm64];

    /// The architecture that this program was compiled for.
    pub const NATIVE: Self = if cfg!(target_arch = "aarch64") { Self::Arm64 } else { Self::Amd64 };

    /// Returns the architecture that has this [`name`](Self::name).
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|arch| arch.name() == name)
    }

    /// Returns the architecture's name in manifests and messages, which Debian and Docker use too.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Amd64 => "amd64",
            Self::Arm64 => "arm64",
        }
    }

    /// Returns whether this is amd64. It is used with `skip_serializing_if`, because stored data omits this default
    /// architecture.
    #[must_use]
    pub const fn is_amd64(&self) -> bool {
        matches!(self, Self::Amd64)
    }

    /// The name of a release's directory, as in `vm` and `vm-arm64`.
    #[must_use]
    pub fn release_directory(self, flavor: Flavor) -> String {
        if self.is_amd64() { flavor.name().to_owned() } else { format!("{}-{self}", flavor.name()) }
    }

    /// What `uname -m` prints on Linux.
    #[must_use]
    pub const fn uname(self) -> &'static str {
        match self {
            Self::Amd64 => "x86_64",
            Self::Arm64 => "aarch64",
        }
    }

    /// The target that the image's programs are compiled for.
    #[must_use]
    pub const fn rust_target(self) -> &'static str {
        match self {
            Self::Amd64 => "x86_64-unknown-linux-gnu",
            Self::Arm64 => "aarch64-unknown-linux-gnu",
        }
    }

    /// Returns the suffix of UEFI program names, such as the `x64` in `bootx64.efi`.
    #[must_use]
    pub const fn efi_suffix(self) -> &'static str {
        match self {
            Self::Amd64 => "x64",
            Self::Arm64 => "aa64",
        }
    }

    /// GRUB's platform for UEFI.
    #[must_use]
    pub const fn grub_platform(self) -> &'static str {
        match self {
            Self::Amd64 => "x86_64-efi",
            Self::Arm64 => "arm64-efi",
        }
    }

    /// Returns the name of the QEMU program for this architecture.
    #[must_use]
    pub const fn qemu_program(self) -> &'static str {
        match self {
            Self::Amd64 => "qemu-system-x86_64",
            Self::Arm64 => "qemu-system-aarch64",
        }
    }

    /// QEMU's machine type.
    #[must_use]
    pub const fn qemu_machine(self) -> &'static str {
        match self {
            Self::Amd64 => "q35",
            Self::Arm64 => "virt",
        }
    }

    /// Returns the first serial port of QEMU's machine type, as the kernel's `console=` names it.
    #[must_use]
    pub const fn console(self) -> &'static str {
        match self {
            Self::Amd64 => "ttyS0",
            Self::Arm64 => "ttyAMA0",
        }
    }

    /// Returns the paths where distributions install QEMU's UEFI firmware, with Debian's path first. The listed
    /// firmware builds need no separate variable store.
    #[must_use]
    pub const fn firmware(self) -> &'static [&'static str] {
        match self {
            Self::Amd64 => &[
                "/usr/share/ovmf/OVMF.fd",
                "/usr/share/edk2/ovmf/OVMF_CODE.fd",
                "/usr/share/edk2/x64/OVMF.4m.fd",
            ],
            Self::Arm64 => &[
                "/usr/share/qemu-efi-aarch64/QEMU_EFI.fd",
                "/usr/share/edk2/aarch64/QEMU_EFI.fd",
                "/usr/share/qemu/edk2-aarch64-code.fd",
            ],
        }
    }
}

impl fmt::Display for Arch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The error for a name that does not match any [`Arch`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a supported architecture: use amd64 or arm64")]
pub struct UnknownArchError(String);

/// Parses the usual spellings of an architecture, such as `arm64`, `aarch64` or `linux/arm64`, in any letter case.
impl FromStr for Arch {
    type Err = UnknownArchError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let lower = text.trim().to_ascii_lowercase().replace('-', "_");
        let name = lower.strip_prefix("linux/").unwrap_or(&lower);
        let found = Self::ALL.into_iter().find(|arch| name == arch.name() || name == arch.uname());
        found.ok_or_else(|| UnknownArchError(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usual_spellings_are_read() {
        for text in ["arm64", "aarch64", "linux/ARM64", "aarch64\n"] {
            assert_eq!(text.parse(), Ok(Arch::Arm64), "{text}");
        }
        for text in ["amd64", "x86_64", "x86-64", "linux/amd64"] {
            assert_eq!(text.parse(), Ok(Arch::Amd64), "{text}");
        }
        let error = "armv7l".parse::<Arch>().unwrap_err();
        assert_eq!(error.to_string(), r#""armv7l" is not a supported architecture: use amd64 or arm64"#);
    }
}
