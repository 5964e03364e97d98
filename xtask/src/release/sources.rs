//! The source code that is published with a release.
//!
//! The GPL requires the sources of Linux and GRUB. The LGPL requires glibc's source and, since glibc is linked
//! statically, everything needed to relink the programs: our source and the crates. The crates' sources also satisfy
//! the MPL.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use anyhow::{Context, Result};
use hostos_api::Arch;
use images::notices::{self, Notices, Source};
use images::programs::Profile;

use super::VERSION;
use crate::{cargo, image};

/// The name of the directory that holds the sources, both in a release that is not flat and on a release server.
pub(crate) const DIR: &str = "sources";

/// The flags that `release` and `new-kernel` have for sources.
#[derive(clap::Args, Default)]
pub(crate) struct Sources {
    /// Omit the source code, for a release that you will not distribute
    #[arg(long)]
    no_sources: bool,
    /// Fail instead of warning if some source code cannot be fetched
    #[arg(long, conflicts_with = "no_sources")]
    require_sources: bool,
}

impl Sources {
    pub(super) const NONE: Self = Self { no_sources: true, require_sources: false };

    /// Downloads source packages into `dir`, unless they are already there. The licence notices in `images` name the
    /// packages.
    pub(crate) fn add_packages(&self, images: &[Notices], cache: &Path, dir: &Path) -> Result<()> {
        if self.no_sources {
            return Ok(());
        }
        let components = images.iter().flat_map(Notices::components);
        let sources: BTreeSet<&Source> = components.flat_map(|component| &component.sources).collect();
        for source in sources {
            let name = source.file_name();
            if dir.join(&name).exists() {
                continue;
            }
            let fetched = images::source_package(source, cache, &|what| eprintln!("    {what}"));
            match fetched.with_context(|| format!("could not fetch {name}")) {
                Ok(archive) => {
                    // Copy under a temporary name, so that a later run does not mistake an interrupted copy for the
                    // whole file.
                    let partial = dir.join(format!(".{name}"));
                    super::install_file(&archive, &partial, 0o644)?;
                    fs::rename(partial, dir.join(&name))
                        .with_context(|| format!("could not write {name}"))?;
                }
                Err(error) => self.report_missing(error)?,
            }
        }
        Ok(())
    }

    /// Adds the source of this checkout and of its crates to `dir`.
    pub(super) fn add_workspace(&self, dir: &Path) -> Result<()> {
        if self.no_sources {
            return Ok(());
        }
        fs::create_dir_all(dir).with_context(|| format!("could not create {}", dir.display()))?;
        let dir = std::path::absolute(dir)?;
        // If there are uncommitted changes, `git stash create` prints the id of a new commit that includes them. It
        // leaves the checkout as it is.
        let changes = cargo::output(&mut cargo::git(["stash", "create"]))?;
        let commit = changes.lines().next().unwrap_or("HEAD");
        let mut archive = cargo::git(["archive", &format!("--prefix=rmachine-{VERSION}/"), "--output"]);
        cargo::run(archive.arg(dir.join(format!("source-rmachine_{VERSION}.tar.gz"))).arg(commit))?;

        let work = tempfile::tempdir_in(cargo::target_dir())?;
        let mut vendor =
            cargo::cargo(["vendor", "--quiet", "--locked", "--versioned-dirs", "--respect-source-config"]);
        if let Err(error) = cargo::output(vendor.arg(work.path().join("vendor"))) {
            return self.report_missing(error.context("could not fetch the source of the crates"));
        }
        let file = dir.join(format!("source-crates_{VERSION}.tar.gz"));
        super::tar(work.path(), "vendor", &super::commit_date()?, &file)
    }

    fn report_missing(&self, error: anyhow::Error) -> Result<()> {
        let error = error.context(
            "the release lacks source code that its licences require (see docs/reference/licences.md)",
        );
        if self.require_sources {
            return Err(error);
        }
        eprintln!("warning: {error:#}");
        Ok(())
    }
}

/// Removes the programs that were linked before the current C library was installed. cargo would not relink them, so
/// the release would ship the source of a different glibc than the programs contain.
pub(super) fn remove_programs_with_older_glibc(arch: Arch) -> Result<()> {
    // The compiler for a foreign architecture may not be installed yet.
    let Ok(library) = notices::c_library(arch).and_then(fs::metadata) else { return Ok(()) };
    for name in notices::PROGRAMS {
        let program = fs::metadata(image::programs_dir(arch, Profile::Release).join(name));
        if program.is_ok_and(|program| program.mtime() < library.ctime()) {
            cargo::run(&mut cargo::cargo([
                "clean",
                "--release",
                "--target",
                arch.rust_target(),
                "--package",
                name,
            ]))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_that_debian_lacks_stops_a_publication_until_it_is_supplied() {
        let glibc = serde_json::json!({
            "name": "glibc", "version": "2.42", "part": "programs", "texts": {},
            "sources": [{"name": "glibc", "version": "2.42"}],
        });
        let images =
            [serde_json::from_value(serde_json::json!({"components": [glibc], "texts": {}})).unwrap()];
        let cache = tempfile::tempdir().unwrap();
        let output = tempfile::tempdir().unwrap();
        let add = |sources: &Sources| sources.add_packages(&images, cache.path(), output.path());
        let required = Sources { require_sources: true, ..Sources::default() };
        let name = "source-glibc_2.42.tar";
        add(&Sources::default()).unwrap();
        assert!(format!("{:#}", add(&required).unwrap_err()).contains(name));

        fs::create_dir(cache.path().join("sources")).unwrap();
        fs::write(cache.path().join("sources").join(name), "code").unwrap();
        add(&Sources::NONE).unwrap();
        assert!(!output.path().join(name).exists());
        add(&required).unwrap();
        assert_eq!(fs::read_to_string(output.path().join(name)).unwrap(), "code");
    }
}
