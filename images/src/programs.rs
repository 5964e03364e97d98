//! Builds the programs of the image with cargo: static, for the image's own target.

use std::ffi::OsString;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::release::signing_key;
use crate::sign::{SignError, Signer};

/// The target of everything that runs on a machine.
pub const TARGET: &str = "x86_64-unknown-linux-gnu";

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
    build_as(Profile::Release, workspace, also, progress)
}

/// The same in any profile.
pub fn build_as(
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
    let key = Signer::at(&signing_key(&target)).map_err(ProgramsError::Key)?;
    cargo(workspace, profile, &packages, &flags(workspace, &target), &key, progress)?;
    let dir = target.join(TARGET).join(profile.name());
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
    let mut flags = vec!["-C".to_owned(), "target-feature=+crt-static".to_owned()];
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

fn cargo(
    workspace: &Path,
    profile: Profile,
    packages: &[&str],
    flags: &str,
    key: &Signer,
    progress: crate::Progress<'_>,
) -> Result<(), ProgramsError> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| OsString::from("cargo"));
    let mut command = Command::new(cargo);
    command.args(["build", "--profile", profile.name(), "--target", TARGET]).current_dir(workspace);
    command.env("CARGO_ENCODED_RUSTFLAGS", flags).env("CARGO_TERM_COLOR", "never");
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
