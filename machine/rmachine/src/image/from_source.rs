//! Builds the host image from rmachine's source. This is for an rmachine that was installed without an image, for
//! example by `cargo install`.
//!
//! `cargo xtask image` does the build. This module finds the source, and keeps the build out of Cargo's cache.

use std::fs;
use std::io::IsTerminal as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use hostos_api::Arch;
use hostos_api::manifest::Flavor;
use machine_control::confirm;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_store::Image;

use crate::version;

/// Where cargo compiled this program from; see `build.rs`.
pub(crate) const OWN_SOURCE: Option<&str> = option_env!("RMACHINE_SOURCE");
/// How long to wait for another rmachine's build to end.
const LOCK_LIMIT: Duration = Duration::from_hours(4);
const COST: &str = "about half an hour on two cores, and 5 GB of disk";

/// Builds the image from the `source` directory, which defaults to this program's own source, and adds the image to the
/// store.
pub(crate) fn build(
    context: &Context,
    source: Option<&Path>,
    arch: Arch,
    flavor: Flavor,
) -> Result<Image, Failure> {
    let source = match source {
        Some(source) => source,
        None => own_source()?,
    };
    if !is_source(source) {
        return Err(Failure::new(format!("{} is not the source of rmachine", source.display()))
            .hint("name the top directory of a clone, which has Cargo.toml and xtask"));
    }
    let _lock = context.store.lock_downloads(LOCK_LIMIT, &|| context.cancel().is_cancelled())?;
    let target = context.store.cache().join("build");
    context.store.make_dir(&target)?;
    eprintln!("building the image from {}; this takes {COST}", source.display());
    run_xtask(context, source, &target, arch, flavor)?;

    let image = Image::add(&context.store, &target.join("image").join(arch.release_directory(flavor)))?;
    let commit = commit_of(source).unwrap_or_default();
    machine_store::write_atomic(&commit_file(context, &image), commit.as_bytes(), 0o600)?;
    let daemons = daemons_directory(context);
    context.store.make_dir(&daemons)?;
    fs::rename(
        target.join(arch.rust_target()).join("release/hostbox"),
        daemons.join(format!("hostbox-{arch}")),
    )
    .and_then(|()| fs::remove_dir_all(&target))
    .map_err(|error| Failure::because(format!("could not clean up {}", target.display()), &error))?;
    Ok(image)
}

/// Finds the program with the daemons and their clients: the one that was installed with rmachine, or else one that
/// [`build`] has left.
pub(crate) fn hostbox(context: &Context) -> Option<PathBuf> {
    let built = Arch::ALL.map(|arch| daemons_directory(context).join(format!("hostbox-{arch}")));
    machine_provision::find_hostbox().or_else(|| built.into_iter().find(|path| path.is_file()))
}

/// Each version has its own directory, so that a newer rmachine never installs older daemons.
fn daemons_directory(context: &Context) -> PathBuf {
    context.store.cache().join(concat!("daemons-", env!("CARGO_PKG_VERSION")))
}

/// Offers to build the missing image, and builds it if the user at the terminal agrees. Otherwise returns an error that
/// names the command for building it.
pub(super) fn offer(context: &Context, arch: Arch) -> Result<Image, Failure> {
    let has_source = own_source().is_ok();
    let has_terminal = std::io::stdin().is_terminal() && std::io::stderr().is_terminal();
    if has_source && has_terminal {
        eprintln!("There is no image to boot {arch} machines from. Building it takes {COST}.");
        if confirm::ask("Build it now?")? {
            return build(context, None, arch, Flavor::Vm);
        }
    }
    let source = if has_source { "" } else { " --source DIR" };
    let failure = if arch == Arch::NATIVE {
        Failure::new("there is no image to boot machines from").hint(format!(
            "build it with `rmachine image build{source}`, or fetch a published one with `rmachine image pull URL`"
        ))
    } else {
        Failure::new(format!("there is no image to boot {arch} machines from")).hint(format!(
            "fetch one with `rmachine image pull --arch {arch}`, add one with `rmachine image add DIR`, or build one with \
             `rmachine image build --arch {arch}{source}`"
        ))
    };
    Err(failure.code(Failure::CHECK_FAILED))
}

/// Warns if the image was built from a different commit than this program. The versions cannot reveal this, because all
/// commits between two releases have the same version.
pub(super) fn warn_if_of_other_commit(context: &Context, image: &Image) {
    let built_from = fs::read_to_string(commit_file(context, image)).unwrap_or_default();
    if !built_from.is_empty() && is_other_commit(&built_from) {
        eprintln!("warning: image {} was built from commit {built_from}, and this program was not", image.id);
        eprintln!("hint: `rmachine image build` builds the matching image");
    }
}

fn own_source() -> Result<&'static Path, Failure> {
    let hint = "install rmachine again with `cargo install --force`, or name a clone: `rmachine image build --source DIR`";
    // Check the owner, because another user could recreate a source directory that was in /tmp.
    let is_ours = |source: &Path| {
        fs::symlink_metadata(source)
            .is_ok_and(|metadata| [0, nix::unistd::geteuid().as_raw()].contains(&metadata.uid()))
    };
    let Some(source) = OWN_SOURCE.map(Path::new).filter(|source| is_source(source) && is_ours(source)) else {
        return Err(Failure::new("you do not have the source that this rmachine was built from").hint(hint));
    };
    if commit_of(source).is_some_and(|commit| is_other_commit(&commit)) {
        return Err(
            Failure::new(format!("{} is at another commit than this rmachine", source.display())).hint(hint)
        );
    }
    Ok(source)
}

fn run_xtask(
    context: &Context,
    source: &Path,
    target: &Path,
    arch: Arch,
    flavor: Flavor,
) -> Result<(), Failure> {
    let mut cargo = Command::new("cargo");
    cargo.args(["run", "--locked", "--package", "xtask", "--", "image", "--arch", arch.name()]);
    if flavor != Flavor::Vm {
        cargo.args(["--flavor", flavor.name()]);
    }
    cargo.current_dir(source).env("CARGO_TARGET_DIR", target).env("CARGO_INCREMENTAL", "0");
    // Our standard output is for the image's id.
    let status = cargo.stdin(Stdio::null()).stdout(std::io::stderr()).status().map_err(|error| {
        Failure::because("could not run `cargo`", &error).hint("install Rust from https://rustup.rs")
    })?;
    if status.success() {
        return Ok(());
    }
    let code = if context.cancel().is_cancelled() { Failure::INTERRUPTED } else { 1 };
    Err(Failure::new(format!("the image was not built: cargo ended with {status}"))
        .hint(format!("the same command continues the build; to give up, delete {}", target.display()))
        .code(code))
}

fn is_source(directory: &Path) -> bool {
    ["xtask/Cargo.toml", "images/hostbox/Cargo.toml"].iter().all(|file| directory.join(file).is_file())
}

fn commit_of(source: &Path) -> Option<String> {
    let mut git = Command::new("git");
    let output =
        git.current_dir(source).args(["--git-dir=.git", "rev-parse", "--short=12", "HEAD"]).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn is_other_commit(commit: &str) -> bool {
    version::commit().is_some_and(|own| !own.starts_with(commit))
}

fn commit_file(context: &Context, image: &Image) -> PathBuf {
    context.store.cache().join(format!("{}.commit", image.id))
}
