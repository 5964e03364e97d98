//! `cargo xtask image`: builds `rmachine` and the image's programs, and assembles a release. The release is placed
//! where this checkout's `rmachine` looks for it.
//!
//! The programs are built with an explicit `--target`, for two reasons: proc macros would otherwise not load under
//! `crt-static`, and other builds keep their cache this way. `rmachine` is built by the same call of cargo, so that
//! shared crates are built once. The compiler flags keep this computer's paths out of the programs, so a release needs
//! no separate build.

use std::path::PathBuf;

use anyhow::{Context, Result};
use hostos_api::Arch;
use hostos_api::manifest::Flavor;
use images::programs::{self, Profile};
use images::{Options, Release, Series};

use crate::progress::Progress;
use crate::{cargo, cross, prerequisites};

/// Flags of `image`.
#[derive(clap::Args, Default)]
pub(crate) struct Args {
    /// Kind of computer to build the image for
    #[arg(long, value_enum, default_value_t = FlavorArg::Vm)]
    flavor: FlavorArg,
    /// CPU architecture: amd64 or arm64 [default: this computer's]
    #[arg(long)]
    arch: Option<Arch>,
    /// Kernel series: 6.1 of Debian 12, or 6.12 of Debian 13 [default: 6.12]
    #[arg(long, value_name = "SERIES")]
    kernel: Option<Series>,
    /// Build faster, without optimisation; the image then needs KVM to run a cluster
    #[arg(long)]
    quick: bool,
}

#[derive(Clone, Copy, Default, clap::ValueEnum)]
enum FlavorArg {
    /// Virtual machines
    #[default]
    Vm,
    /// Physical hardware, including the files for booting over PXE
    Metal,
}

impl Args {
    pub(crate) fn vm(arch: Arch, kernel: Option<Series>) -> Self {
        Self { arch: Some(arch), kernel, ..Self::default() }
    }

    pub(crate) fn metal(arch: Arch, kernel: Option<Series>) -> Self {
        Self { flavor: FlavorArg::Metal, ..Self::vm(arch, kernel) }
    }
}

/// Builds the release; a second run rebuilds only what changed.
pub(crate) fn run(args: &Args) -> Result<()> {
    let mut progress = Progress::new();
    progress.stage("prerequisites", || prerequisites::check(&[]))?;
    build(args, &mut progress)?;
    progress.print_table();
    Ok(())
}

/// Performs the stages of [`run`] as part of another subcommand.
pub(crate) fn build(args: &Args, progress: &mut Progress) -> Result<Release> {
    build_also(args, &[], progress)
}

/// Builds the release and the packages in `also` with one call of cargo, so that shared dependencies are built once.
pub(crate) fn build_also(args: &Args, also: &[&str], progress: &mut Progress) -> Result<Release> {
    let profile = if args.quick { Profile::Quick } else { Profile::Release };
    let flavor = match args.flavor {
        FlavorArg::Vm => Flavor::Vm,
        FlavorArg::Metal => Flavor::Metal,
    };
    let arch = args.arch.unwrap_or(Arch::NATIVE);
    if arch != Arch::NATIVE {
        progress.stage(&format!("toolchain for {arch}"), || cross::prepare(arch))?;
    }
    let report = |what: &str| eprintln!("    {what}");
    let series = args.kernel.unwrap_or_default();
    let built = std::thread::scope(|scope| {
        scope.spawn(|| prefetch(flavor, arch, series));
        progress.stage("programs", || {
            programs::build_as(arch, profile, &cargo::root(), &[&["rmachine"], also].concat(), &report)
                .context("could not build the programs")
        })
    })?;
    let release = progress.stage("release", || {
        let mut options = Options::for_workspace(&cargo::root(), &cargo::target_dir(), flavor, built);
        // A quick image goes beside this computer's quick build of `rmachine`, so that other builds of `rmachine` do
        // not mistake it for a release.
        let parent = if args.quick { programs_dir(Arch::NATIVE, profile) } else { cargo::target_dir() };
        options.output = parent.join("image").join(arch.release_directory(flavor));
        images::build_with(&options, arch, series, profile, &report).context("could not assemble the release")
    })?;
    let size: u64 = release.manifest.files.values().map(|file| file.size).sum();
    eprintln!(
        "    release {}, {:.1} MB, in {}",
        release.manifest.version,
        size as f64 / 1e6,
        release.dir.display()
    );
    Ok(release)
}

/// Downloads a release's Debian packages in advance, since downloading mostly waits for servers and can overlap with
/// other work. Failed downloads are retried later, when the image is assembled.
pub(crate) fn prefetch(flavor: Flavor, arch: Arch, series: Series) {
    if let Err(error) = images::fetch(&package_cache(), flavor, arch, series, &|what| eprintln!("    {what}"))
    {
        eprintln!("warning: a download failed, and will be tried again: {error}");
    }
}

/// Where [`build`] leaves the programs.
pub(crate) fn programs_dir(arch: Arch, profile: Profile) -> PathBuf {
    cargo::target_dir().join(arch.rust_target()).join(profile.name())
}

/// Where [`build`] leaves the release for virtual machines.
pub(crate) fn vm_dir(arch: Arch) -> PathBuf {
    cargo::target_dir().join("image").join(arch.release_directory(Flavor::Vm))
}

/// Where Debian's packages are kept between builds.
pub(crate) fn package_cache() -> PathBuf {
    cargo::target_dir().join("image/cache")
}

/// Returns the path of the optimised `rmachine`.
pub(crate) fn rmachine() -> PathBuf {
    programs_dir(Arch::NATIVE, Profile::Release).join("rmachine")
}
