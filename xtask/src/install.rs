//! `cargo xtask install`: builds `rmachine`, its images, its manual and the daemons for other hosts, and copies them below a
//! prefix, laid out as in the release's archive. The checkout is not needed afterwards.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use hostos_api::Arch;
use hostos_api::manifest::Flavor;
use images::programs::Profile;
use tempfile::TempDir;

use crate::prerequisites::{self, Need};
use crate::progress::Progress;
use crate::{cargo, image, release, site};

/// The programs to install, each with its directory below the prefix.
const PROGRAMS: [(&str, &str); 3] =
    [("hostbox", "lib/rmachine"), ("engine-shim", "lib/rmachine"), ("rmachine", "bin")];
const IMAGES: &str = "lib/rmachine/image";

/// Flags of `install`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Directory to install `bin/rmachine`, `lib/rmachine` and the manual in [default: ~/.local]
    #[arg(long, value_name = "DIR")]
    prefix: Option<PathBuf>,
    /// Skip the image for physical hardware, and do not download its drivers
    #[arg(long)]
    no_metal: bool,
}

pub(crate) fn run(args: &Args) -> Result<()> {
    let prefix = args.prefix.clone().or_else(|| Some(std::env::home_dir()?.join(".local")));
    let prefix =
        std::path::absolute(prefix.context("there is no home directory: name a place with --prefix")?)?;
    let mut progress = Progress::new();
    progress.stage("prerequisites", || {
        for dir in ["bin", IMAGES] {
            staging_in(&prefix.join(dir))?;
        }
        prerequisites::check(&[Need::Qemu])
    })?;
    progress.stage("manual", || site::build(&site::default_dir()))?;
    let mut built = vec![(Flavor::Vm, image::build(&image::Args::default(), &mut progress)?.dir)];
    if !args.no_metal {
        built
            .push((Flavor::Metal, image::build(&image::Args::metal(Arch::NATIVE, None), &mut progress)?.dir));
    }
    let programs = image::programs_dir(Arch::NATIVE, Profile::Release);
    progress.stage("install", || copy(&programs, &built, &site::default_dir(), &prefix))?;
    progress.print_table();

    let program = prefix.join("bin/rmachine");
    if !Need::DockerClient.is_met() {
        eprintln!("note: {}", prerequisites::advice(&[Need::DockerClient]));
    }
    println!("Installed {}. Next:", program.display());
    if cargo::which("rmachine").as_ref() != Some(&program) {
        println!("  export PATH=\"{}:$PATH\"    # in your shell's profile too", prefix.join("bin").display());
    }
    println!("  rmachine create dev");
    Ok(())
}

/// Installs the files by first copying them all under temporary names, and then renaming them. This way a full disk
/// leaves the earlier installation intact, and running programs can be replaced.
fn copy(programs: &Path, built: &[(Flavor, PathBuf)], manual: &Path, prefix: &Path) -> Result<()> {
    let images = staging_in(&prefix.join(IMAGES))?;
    for (flavor, image) in built {
        release::copy_all(image, &images.path().join(flavor.name()))?;
    }
    let installed_manual = prefix.join(site::INSTALLED);
    let documents = staging_in(installed_manual.parent().context("the manual is below the prefix")?)?;
    let new_manual = documents.path().join("new");
    release::copy_all(manual, &new_manual)?;
    let mut staged = Vec::new();
    for (name, dir) in PROGRAMS {
        let staging = staging_in(&prefix.join(dir))?;
        release::install_file(&programs.join(name), &staging.path().join("new"), 0o755)?;
        staged.push((staging, prefix.join(dir).join(name)));
    }
    // An earlier image is removed even if no new image replaces it, since it does not match the new program.
    for flavor in [Flavor::Vm, Flavor::Metal] {
        let installed = prefix.join(IMAGES).join(Arch::NATIVE.release_directory(flavor));
        replace_dir(&installed, &images.path().join(flavor.name()))?;
    }
    replace_dir(&installed_manual, &new_manual)?;
    staged.iter().try_for_each(|(staging, path)| rename(&staging.path().join("new"), path))
}

/// Moves the directory `installed` next to `new`, and puts `new` in its place. Either may be missing.
fn replace_dir(installed: &Path, new: &Path) -> Result<()> {
    if installed.exists() {
        rename(installed, &new.with_extension("old"))?;
    }
    if new.exists() {
        rename(new, installed)?;
    }
    Ok(())
}

fn staging_in(dir: &Path) -> Result<TempDir> {
    fs::create_dir_all(dir)
        .and_then(|()| TempDir::with_prefix_in(".rmachine-", dir))
        .with_context(|| format!("could not write to {} (--prefix names another place)", dir.display()))
}

fn rename(from: &Path, to: &Path) -> Result<()> {
    fs::rename(from, to).with_context(|| format!("could not move {} to {}", from.display(), to.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_installation_is_replaced_whole_or_not_at_all() {
        let prefix = tempfile::tempdir().unwrap();
        let install = |version: &str, programs: &[(&str, &str)], flavors: &[Flavor]| {
            let [built, image] = [(); 2].map(|()| tempfile::tempdir().unwrap());
            fs::write(image.path().join(version), "").unwrap();
            for (name, _) in programs {
                fs::write(built.path().join(name), version).unwrap();
            }
            let images: Vec<_> = flavors.iter().map(|flavor| (*flavor, image.path().to_owned())).collect();
            copy(built.path(), &images, image.path(), prefix.path())
        };
        install("1", &PROGRAMS, &[Flavor::Vm, Flavor::Metal]).unwrap();
        assert!(
            prefix.path().join(IMAGES).join(Arch::NATIVE.release_directory(Flavor::Metal)).join("1").exists()
        );
        let running = fs::File::open(prefix.path().join("bin/rmachine")).unwrap();
        install("2", &PROGRAMS, &[Flavor::Vm]).unwrap();
        install("3", &PROGRAMS[..2], &[Flavor::Vm, Flavor::Metal]).unwrap_err();

        assert_eq!(std::io::read_to_string(running).unwrap(), "1");
        for (name, dir) in PROGRAMS {
            assert_eq!(fs::read_to_string(prefix.path().join(dir).join(name)).unwrap(), "2");
        }
        let names = |dir: &str| -> Vec<_> {
            fs::read_dir(prefix.path().join(dir)).unwrap().map(|entry| entry.unwrap().file_name()).collect()
        };
        assert_eq!(names("bin"), ["rmachine"]);
        assert_eq!(names(site::INSTALLED), ["2"]);
        assert_eq!(names(IMAGES).len(), 1);
        assert_eq!(names(&format!("{IMAGES}/{}", Arch::NATIVE.release_directory(Flavor::Vm))), ["2"]);
    }
}
