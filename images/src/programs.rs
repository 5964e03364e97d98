//! Builds the programs of the image with cargo: static, for the image's own target.

use std::ffi::OsString;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use hostos_api::Arch;

use crate::release::signing_key;
use crate::sign::{SignError, Signer};

/// The target of everything that runs on a machine of this computer's architecture.
pub const TARGET: &str = Arch::NATIVE.rust_target();

/// In a static program the crate `getrandom` would poll `/dev/random`, which never ends on an idle machine without
/// RDRAND or virtio-rng. The system call makes the kernel gather entropy.
const RANDOM_BY_SYSTEM_CALL: &str = "--cfg=getrandom_backend=\"linux_getrandom\"";

/// What matters more: how fast the programs run, or how soon they are there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Profile {
    /// What is shipped, tested and measured.
    #[default]
    Release,
    /// Hardly optimised or compressed, for a first look.
    Quick,
}

impl Profile {
    /// Its name in `Cargo.toml`, and that of its directory.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Release => "release",
            Self::Quick => "quick",
        }
    }

    pub(crate) fn zstd_level(self) -> i32 {
        match self {
            Self::Release => 19,
            Self::Quick => 3,
        }
    }
}

/// Why the programs are not there.
#[derive(Debug, thiserror::Error)]
pub enum ProgramsError {
    /// cargo itself.
    #[error("cannot run cargo")]
    Cargo(#[source] std::io::Error),
    /// The key that images are signed with.
    #[error(transparent)]
    Key(SignError),
    /// A program does not build.
    #[error("cargo could not build {packages}: {reason}")]
    Build {
        /// The packages asked for.
        packages: String,
        /// The compiler's first error.
        reason: String,
    },
}

/// The static programs that an image is made of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Programs {
    /// `/init` of the initramfs.
    pub stage1: PathBuf,
    /// Every program of the userland.
    pub hostbox: PathBuf,
    /// The process that stands between the engine and one container, once it exists.
    pub engine_shim: Option<PathBuf>,
}

/// Builds the programs of the workspace at `workspace` in release mode.
///
/// `CARGO_TARGET_DIR` is honoured. The flags differ from those of an ordinary build, and cargo keeps
/// builds for an explicit target apart, so this does not throw anyone's other builds away.
///
/// `also` names packages to build in the same call: what they share with the image's programs is
/// then built once, with the same features.
pub fn build(
    workspace: &Path,
    also: &[&str],
    progress: crate::Progress<'_>,
) -> Result<Programs, ProgramsError> {
    build_as(Arch::NATIVE, Profile::Release, workspace, also, progress)
}

/// The same for any architecture and in any profile. A foreign one needs its [`cross_compiler`], and its standard
/// library in the toolchain or in the [`sysroot`].
pub fn build_as(
    arch: Arch,
    profile: Profile,
    workspace: &Path,
    also: &[&str],
    progress: crate::Progress<'_>,
) -> Result<Programs, ProgramsError> {
    let mut packages = vec!["hostos-stage1", "hostbox", "engine-shim"];
    packages.extend(also);
    progress(&format!("building {} (static)", packages.join(", ")));
    let target = std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| workspace.join("target"), PathBuf::from);
    let target = workspace.join(target);
    let mut command = cargo(arch, workspace, &target)?;
    command.args(["build", "--profile", profile.name(), "--target", arch.rust_target()]);
    if profile == Profile::Quick {
        // Forced inlining is most of zstd's build.
        command.env("CFLAGS", std::env::var("CFLAGS").unwrap_or_default() + " -DZSTD_NO_INLINE");
    }
    run(command, &packages, progress)?;
    let dir = target.join(arch.rust_target()).join(profile.name());
    Ok(Programs {
        stage1: dir.join("hostos-stage1"),
        hostbox: dir.join("hostbox"),
        engine_shim: Some(dir.join("engine-shim")),
    })
}

/// Flags of the compiler, separated as CARGO_ENCODED_RUSTFLAGS has it: a path may contain spaces.
///
/// They keep this computer's paths out of the programs, which are then the same wherever they are built.
#[must_use]
pub fn flags(workspace: &Path, target: &Path) -> String {
    let mut flags = ["-C", "target-feature=+crt-static", RANDOM_BY_SYSTEM_CALL].map(String::from).to_vec();
    let home = std::env::var_os("CARGO_HOME").map(PathBuf::from).or_else(|| {
        let home = std::env::var_os("HOME")?;
        Some(Path::new(&home).join(".cargo"))
    });
    for (path, name) in
        [(Some(workspace), "/rmachine"), (Some(target), "/target"), (home.as_deref(), "/cargo")]
    {
        flags.extend(path.map(|path| format!("--remap-path-prefix={}={name}", path.display())));
    }
    flags.join("\x1f")
}

/// [`flags`], and what a foreign architecture needs besides.
fn flags_for(arch: Arch, workspace: &Path, target: &Path) -> String {
    let mut flags = vec![flags(workspace, target)];
    if arch != Arch::NATIVE {
        flags.extend(["-C".to_owned(), format!("linker={}", cross_compiler(arch))]);
        let sysroot = sysroot(target);
        flags.extend(sysroot.exists().then(|| format!("--sysroot={}", sysroot.display())));
    }
    flags.join("\x1f")
}

/// Debian's C compiler and linker for `arch`.
#[must_use]
pub fn cross_compiler(arch: Arch) -> String {
    format!("{}-linux-gnu-gcc", arch.uname())
}

/// The program of qemu-user that runs programs of `arch`, unless this computer runs them itself.
#[must_use]
pub fn emulator(arch: Arch) -> Option<String> {
    (arch != Arch::NATIVE).then(|| format!("qemu-{}", arch.uname()))
}

/// Where the foreign standard library is if it was built from source. The directory exists only then.
#[must_use]
pub fn sysroot(target: &Path) -> PathBuf {
    target.join("sysroot")
}

/// cargo without arguments, in the environment that the programs for `arch` are built in. What it builds with
/// `--target` shares their dependencies.
pub fn cargo(arch: Arch, workspace: &Path, target: &Path) -> Result<Command, ProgramsError> {
    let key = Signer::at(&signing_key(target)).map_err(ProgramsError::Key)?;
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| OsString::from("cargo"));
    let mut command = Command::new(cargo);
    command.current_dir(workspace).env("CARGO_ENCODED_RUSTFLAGS", flags_for(arch, workspace, target));
    // So that `rmachine` trusts images that whoever built it has signed.
    command.env("RMACHINE_RELEASE_KEY", key.public_key().map_err(ProgramsError::Key)?);
    crate::Facts::of(workspace).tell(&mut command);
    // What cargo told the program that calls this is not for build scripts: they would run anew.
    for (name, _) in std::env::vars_os() {
        if name
            .to_str()
            .is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_"))
        {
            command.env_remove(name);
        }
    }
    Ok(command)
}

fn run(mut command: Command, packages: &[&str], progress: crate::Progress<'_>) -> Result<(), ProgramsError> {
    command.env("CARGO_TERM_COLOR", "never");
    for package in packages {
        command.args(["--package", package]);
    }
    let mut child = command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(ProgramsError::Cargo)?;
    let mut first_error = None;
    let stderr = child.stderr.take().expect("it was asked for");
    for line in BufReader::new(stderr).lines().map_while(Result::ok) {
        if line.trim_start().starts_with("Compiling") {
            progress(line.trim());
        } else if line.starts_with("error") && first_error.is_none() {
            first_error = Some(line);
        }
    }
    if child.wait().map_err(ProgramsError::Cargo)?.success() {
        return Ok(());
    }
    let reason = first_error.unwrap_or_else(|| "it gave no reason".to_owned());
    Err(ProgramsError::Build { packages: packages.join(", "), reason })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_foreign_build_has_a_linker_and_a_sysroot_of_its_own() {
        let dir = tempfile::tempdir().unwrap();
        let (workspace, target) = (Path::new("/source"), dir.path());
        let foreign = Arch::ALL.into_iter().find(|arch| *arch != Arch::NATIVE).unwrap();
        let added = |arch| flags_for(arch, workspace, target).replace(&flags(workspace, target), "");
        let linker = format!("\x1f-C\x1flinker={}-linux-gnu-gcc", foreign.uname());
        assert_eq!(added(foreign), linker);
        std::fs::create_dir(sysroot(target)).unwrap();
        assert_eq!(added(foreign), format!("{linker}\x1f--sysroot={}/sysroot", target.display()));
        assert_eq!(added(Arch::NATIVE), "");
    }
}
