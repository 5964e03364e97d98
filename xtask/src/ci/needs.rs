//! Prepares the prerequisites that some tests have beyond the normal setup. Each is prepared once, just before the
//! first test that needs it.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use hostos_api::Arch;
use serde::Deserialize;

use crate::background::Background;
use crate::bench::Debian;
use crate::progress::Progress;
use crate::{
    arm64, current_docker, image, kube_suites, new_kernel, newest_toolchain, previous_release, python, qemus,
    release, setup, site,
};

/// A prerequisite of some tests. `long-tests.toml` has these names in lower case, with hyphens. The needs of one test
/// are prepared in the order of the variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Need {
    BackupTools,
    Controllers,
    Critest,
    CurrentDockerd,
    CurrentEtcd,
    ManualSite,
    NewerKubernetes,
    NewestQemu,
    Npm,
    Postgresql,
    Traefik,
    Packages,
    FlatRelease,
    DebianGuest,
    MetalImage,
    OlderKernel,
    NewestToolchain,
    PreviousRelease,
    Arm64Machines,
}

#[derive(Default)]
pub(super) struct Preparations {
    /// Whether each attempted preparation succeeded.
    attempted: BTreeMap<Need, bool>,
    packing: Option<Background>,
    pub(super) errors: Vec<String>,
}

impl Preparations {
    /// Starts preparing [`Need::Packages`] at idle priority.
    pub(super) fn pack_in_background(&mut self) -> Result<()> {
        self.packing = Some(Background::start("pack-built")?);
        Ok(())
    }

    /// Prepares a prerequisite, and returns whether it is available. A failure affects only the tests that need it.
    pub(super) fn provide(&mut self, need: Need, progress: &mut Progress) -> bool {
        if let Some(&is_there) = self.attempted.get(&need) {
            return is_there;
        }
        let outcome = progress.stage(&format!("preparing {need:?}"), || self.prepare(need));
        if let Err(error) = &outcome {
            eprintln!("    {error:#}");
            self.errors.push(format!("could not prepare {need:?}: {error:#}"));
        }
        self.attempted.insert(need, outcome.is_ok());
        outcome.is_ok()
    }

    fn prepare(&mut self, need: Need) -> Result<()> {
        let build_image = |args| image::build(&args, &mut Progress::new()).map(drop);
        match need {
            Need::BackupTools => kube_suites::install_backup_tools(),
            Need::Controllers => {
                setup::on_demand("ipmitool")?;
                python::install("controllers", python::CONTROLLERS)
            }
            Need::Critest => {
                // No distribution packages it.
                let is_named = std::env::var_os("CRITEST").is_some();
                ensure!(is_named, "set CRITEST to the absolute path of critest from cri-tools 1.36");
                Ok(())
            }
            Need::CurrentDockerd => current_docker::dockerd().map(drop),
            Need::CurrentEtcd => kube_suites::install_current_etcd(),
            Need::ManualSite => site::build(&site::default_dir()),
            Need::NewerKubernetes => {
                // No distribution packages these programs either.
                let is_named = std::env::var_os("NEWER_KUBERNETES").is_some();
                ensure!(is_named, "set NEWER_KUBERNETES to directories of Kubernetes: see tests/README.md");
                Ok(())
            }
            Need::NewestQemu => qemus::NEWEST.install(),
            Need::Npm => setup::on_demand("npm"),
            Need::Postgresql => kube_suites::install_postgresql(),
            Need::Traefik => kube_suites::install_traefik(),
            Need::Packages => self.packing.take().map_or_else(release::pack_built, Background::finish),
            Need::FlatRelease => release::pack_built_flat(),
            Need::DebianGuest => {
                let release = image::build(&image::Args::default(), &mut Progress::new())?;
                Debian::build(&release.dir, &release.manifest).map(drop)
            }
            Need::MetalImage => build_image(image::Args::metal(Arch::NATIVE, None)),
            Need::OlderKernel => new_kernel::older_series(),
            Need::NewestToolchain => newest_toolchain::build_image(),
            Need::PreviousRelease => previous_release::build(),
            Need::Arm64Machines => {
                for arch in Arch::ALL.into_iter().filter(|arch| *arch != Arch::NATIVE) {
                    setup::machine_tools(arch)?;
                    build_image(image::Args::vm(arch, None))?;
                }
                arm64::fetch_busybox()
            }
        }
    }
}
