//! Builds the image's programs with cargo, as static executables for the image's target.

use std::ffi::OsString;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use hostos_api::Arch;

use crate::release::signing_key;
use crate::sign::{SignError, Signer};

/// The Rust target of the programs for machines that have this computer's architecture.
pub const TARGET: &str = Arch::NATIVE.rust_target();

/// The compiler flag that makes the `getrandom` crate always use the system call. During that call, the kernel gathers
/// entropy if necessary. In a static program, the crate would otherwise poll `/dev/random`. That blocks forever on an
/// idle machine without RDRAND or virtio-rng.
const RANDOM_BY_SYSTEM_CALL: &str = "--cfg=getrandom_backend=\"linux_getrandom\"";

/// The terminal escape sequence with which cargo erases its progress bar.
const ERASE_LINE: &str = "\x1b[K";

/// A build profile, which favours either fast programs or a fast build.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Profile {
    /// The profile that is shipped, tested and measured.
    #[default]
    Release,
    /// A build with little optimisation or compression, for trying the project out.
    Quick,
}

impl Profile {
    /// Returns the profile's name in `Cargo.toml`, which is also the name of its directory.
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

/// Why the programs could not be built.
#[derive(Debug, thiserror::Error)]
pub enum ProgramsError {
    /// cargo could not be run.
    #[error("cannot run cargo")]
    Cargo(#[source] std::io::Error),
    /// The key that signs images is unavailable.
    #[error(transparent)]
    Key(SignError),
    /// A program does not build.
    #[error("cargo could not build {packages}: {reason}")]
    Build {
        /// The packages that were being built.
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
    /// The shim that runs between the engine and each container, if it was built.
    pub engine_shim: Option<PathBuf>,
}

/// Builds the programs of the workspace at `workspace` in release mode.
///
/// `CARGO_TARGET_DIR` is honoured. The flags differ from those of an ordinary build, but cargo stores builds for an
/// explicit target separately, so this does not invalidate other builds.
///
/// `also` names more packages to build in the same call. The dependencies that they share with the image's programs are
/// then built only once, with the same features.
pub fn build(
    workspace: &Path,
    also: &[&str],
    progress: crate::Progress<'_>,
) -> Result<Programs, ProgramsError> {
    build_as(Arch::NATIVE, Profile::Release, workspace, also, progress)
}

/// Builds the programs for any architecture and in any profile. A foreign architecture needs its [`cross_compiler`].
/// Its standard library must be in the toolchain or in the [`sysroot`].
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
        // Forced inlining accounts for most of zstd's build time.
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

/// Returns the compiler flags in the format of `CARGO_ENCODED_RUSTFLAGS`. Plain `RUSTFLAGS` would not work, because a
/// path may contain spaces.
///
/// The flags keep this computer's paths out of the programs, so that the programs are identical wherever they are
/// built.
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

/// Returns [`flags`], plus the flags that a foreign architecture needs.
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

/// Returns the qemu-user program that emulates `arch`, or `None` if this computer runs such programs natively.
#[must_use]
pub fn emulator(arch: Arch) -> Option<String> {
    (arch != Arch::NATIVE).then(|| format!("qemu-{}", arch.uname()))
}

/// Returns the directory of a foreign standard library that was built from source. The directory exists only after such
/// a build.
#[must_use]
pub fn sysroot(target: &Path) -> PathBuf {
    target.join("sysroot")
}

/// Returns a cargo command without arguments, in the build environment for `arch`. Anything that it builds with
/// `--target` shares dependencies with the image's programs.
pub fn cargo(arch: Arch, workspace: &Path, target: &Path) -> Result<Command, ProgramsError> {
    let key = Signer::at(&signing_key(target)).map_err(ProgramsError::Key)?;
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| OsString::from("cargo"));
    let mut command = Command::new(cargo);
    command.current_dir(workspace).env("CARGO_ENCODED_RUSTFLAGS", flags_for(arch, workspace, target));
    // Embed the builder's public key, so that `rmachine` trusts the images that the same builder signs.
    command.env("RMACHINE_RELEASE_KEY", key.public_key().map_err(ProgramsError::Key)?);
    crate::Facts::of(workspace).tell(&mut command);
    // Remove the variables that cargo set for this process, because they would make build scripts run again.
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
    for package in packages {
        command.args(["--package", package]);
    }
    compile(command, &packages.join(", "), progress)
}

/// Runs a cargo build, and passes all its output to `progress`. The line for each crate includes cargo's step count,
/// such as `12/800`.
pub fn compile(mut cargo: Command, what: &str, progress: crate::Progress<'_>) -> Result<(), ProgramsError> {
    cargo.env("CARGO_TERM_COLOR", "never");
    // Only cargo's progress bar knows how many steps there are.
    cargo.env("CARGO_TERM_PROGRESS_WHEN", "always").env("CARGO_TERM_PROGRESS_WIDTH", "80");
    cargo.env("CARGO_TERM_PROGRESS_TERM_INTEGRATION", "false");
    cargo.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = cargo.spawn().map_err(ProgramsError::Cargo)?;
    let first_error = relay(BufReader::new(child.stderr.take().expect("it is piped")), progress);
    let status = child.wait().map_err(ProgramsError::Cargo)?;
    if status.success() {
        return Ok(());
    }
    let reason = first_error.unwrap_or_else(|| format!("it ended with {status}"));
    Err(ProgramsError::Build { packages: what.to_owned(), reason })
}

/// Passes cargo's messages on without its progress bars, which end in a carriage return. Returns the first error.
fn relay(messages: impl BufRead, progress: crate::Progress<'_>) -> Option<String> {
    let mut first_error = None;
    let mut steps = String::new();
    for line in messages.split(b'\n').map_while(Result::ok) {
        let line = String::from_utf8_lossy(&line).replace(ERASE_LINE, "");
        let line = line.trim_end();
        let (bars, message) = line.rsplit_once('\r').unwrap_or(("", line));
        if let Some(count) = bars.rsplit('\r').find_map(steps_of_bar) {
            steps = format!("[{count}] ");
        }
        if message.trim_start().starts_with("Compiling ") {
            progress(&format!("{steps}{}", message.trim_start()));
        } else {
            progress(message);
        }
        if message.starts_with("error") {
            first_error.get_or_insert_with(|| message.to_owned());
        }
    }
    first_error
}

/// Extracts the step count, such as `12/800`, from a progress bar like `Building [=>   ] 12/800: serde, syn`.
fn steps_of_bar(bar: &str) -> Option<&str> {
    let (_, after_bar) = bar.trim_start().strip_prefix("Building [")?.split_once("] ")?;
    after_bar.split([':', ' ']).next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_build_shows_its_steps_and_the_whole_error() {
        let messages = b"    Building [=>  ] 1/9: a\r    Building [==> ] 2/9: a, b  \r\x1b[K   Compiling c v1\n\
            error: failed to run custom build command for `c`\n  \xff: No space left on device\nerror: again\n";
        let shown = std::sync::Mutex::new(String::new());
        let first_error = relay(&messages[..], &|line| *shown.lock().unwrap() += &format!("{line}\n"));
        assert_eq!(first_error.unwrap(), "error: failed to run custom build command for `c`");
        assert_eq!(
            shown.into_inner().unwrap(),
            "[2/9] Compiling c v1\nerror: failed to run custom build command for `c`\n  \u{fffd}: No space left on device\n\
             error: again\n"
        );
    }

    #[test]
    fn only_a_foreign_build_has_a_linker_and_a_sysroot_of_its_own() {
        let dir = tempfile::tempdir().unwrap();
        let workspace = Path::new("/source");
        let target = dir.path();
        let foreign = Arch::ALL.into_iter().find(|arch| *arch != Arch::NATIVE).unwrap();
        let added = |arch| flags_for(arch, workspace, target).replace(&flags(workspace, target), "");
        let linker = format!("\x1f-C\x1flinker={}-linux-gnu-gcc", foreign.uname());
        assert_eq!(added(foreign), linker);
        std::fs::create_dir(sysroot(target)).unwrap();
        assert_eq!(added(foreign), format!("{linker}\x1f--sysroot={}/sysroot", target.display()));
        assert_eq!(added(Arch::NATIVE), "");
    }
}
