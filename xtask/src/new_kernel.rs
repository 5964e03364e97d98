//! `cargo xtask new-kernel`: gives a finished release Debian's newest kernel, and with `--publish` publishes it. The
//! task is safe to run from a timer: it compiles no program of the product, and does not publish a version twice.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use hostos_api::Arch;
use hostos_api::manifest::{Flavor, MANIFEST_FILE};
use images::{Rebuild, Series};

use crate::release::sources::{self, Sources};
use crate::{cargo, image};

/// Where the package `rmachine` has its images.
const INSTALLED: &str = "/usr/lib/rmachine/image";

/// Flags of `new-kernel`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Release to rebuild [default: this checkout's image, or else the installed image]
    #[arg(long, value_name = "DIR")]
    from: Option<PathBuf>,
    /// Architecture of the image to rebuild: amd64 or arm64 [default: this computer's]
    #[arg(long, conflicts_with = "from")]
    arch: Option<Arch>,
    /// Kernel series, 6.1 or 6.12 [default: the release's current series]
    #[arg(long, value_name = "SERIES")]
    kernel: Option<Series>,
    /// Publish the result to this release source, unless the version is already there
    #[arg(long, value_name = "DIR")]
    publish: Option<PathBuf>,
    #[command(flatten)]
    sources: Sources,
    /// Additional flags to pass to `rmachine image publish`
    #[arg(last = true, requires = "publish")]
    publish_flags: Vec<OsString>,
}

pub(crate) fn run(args: &Args) -> Result<()> {
    let target = cargo::target_dir();
    let arch = args.arch.unwrap_or(Arch::NATIVE);
    let installed = PathBuf::from(INSTALLED).join(arch.release_directory(Flavor::Vm));
    let built = Some(image::vm_dir(arch)).filter(|dir| dir.exists());
    let from = args.from.clone().or(built).unwrap_or(installed);
    let report = |what: &str| eprintln!("    {what}");
    let rebuild = Rebuild::prepare(&from, args.kernel, &target.join("image/cache"), &report)?;
    // This is only a warning, because machines need the kernel's fixes whatever their boot loader.
    if let Err(error) = rebuild.check_loader() {
        eprintln!("warning: {error}");
    }
    let manifest = rebuild.manifest();
    let version = &manifest.version;
    let name = manifest.arch_name().parse::<Arch>()?.release_directory(manifest.flavor);
    // Add the source packages before the early return below, so that packages which an earlier run could not fetch are
    // added too.
    if let Some(source) = &args.publish {
        let notices = std::slice::from_ref(rebuild.notices());
        args.sources.add_packages(notices, &image::package_cache(), &source.join(sources::DIR))?;
    }
    // A withdrawn release keeps its files, so this check also prevents it from being published again.
    if let Some(source) = &args.publish
        && source.join(version).join(&name).join(MANIFEST_FILE).exists()
    {
        eprintln!("{version} has the newest kernel, and {} has it already", source.display());
        return Ok(());
    }
    let output = target.join(format!("image/{name}-new-kernel"));
    let release = rebuild.write(&output, &images::signing_key(&target), &report)?;
    let Some(source) = &args.publish else {
        eprintln!("    release {}", release.manifest.version);
        println!("{}", output.display());
        return Ok(());
    };
    let mut publish =
        Command::new(Some(image::rmachine()).filter(|it| it.exists()).unwrap_or("rmachine".into()));
    publish.args(["image", "publish"]).arg(source).arg("--image").arg(&output).args(&args.publish_flags);
    cargo::run(&mut publish).with_context(|| format!("could not publish the release in {}", output.display()))
}

/// Writes this checkout's image with the previous kernel series to `image/vm-6.1`, for the tests of an upgrade.
pub(crate) fn older_series() -> Result<()> {
    let target = cargo::target_dir();
    let series = "6.1".parse().map_err(anyhow::Error::msg)?;
    let report = |what: &str| eprintln!("    {what}");
    let rebuild =
        Rebuild::prepare(&image::vm_dir(Arch::NATIVE), Some(series), &target.join("image/cache"), &report)?;
    rebuild.write(&target.join("image/vm-6.1"), &images::signing_key(&target), &report)?;
    Ok(())
}
