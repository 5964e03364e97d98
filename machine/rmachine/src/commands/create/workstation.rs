//! Provides images and shared directories to drivers during `create`.

use std::path::PathBuf;

use boot_disk::{Format, ImageOptions, Release, write_image};
use hostos_api::manifest::Flavor;
use machine_control::context::{Context, is_docker_machine};
use machine_control::failure::Failure;
use machine_core::directory::Directory;
use machine_core::driver::{DriverError, ErrorKind, MachineDir};
use machine_driver::{Arch, Workstation};

use super::{Create, mounts};
use crate::image;

pub(super) struct ThisWorkstation<'a> {
    pub(super) context: &'a Context,
    pub(super) args: &'a Create,
}

impl Workstation for ThisWorkstation<'_> {
    fn release(&self, requested: Option<&str>) -> Result<String, DriverError> {
        Ok(self.release_for(requested, Some(Arch::Amd64))?.0)
    }

    fn disk_image(&self, requested: Option<&str>) -> Result<PathBuf, DriverError> {
        self.disk_image_for(requested, Arch::Amd64)
    }

    fn disk_image_url(&self) -> Option<String> {
        self.disk_image_url_for(Arch::Amd64)
    }

    fn requested_arch(&self) -> Option<Arch> {
        self.args.arch
    }

    fn wants_hostos(&self) -> bool {
        self.args.hostos
    }

    fn cluster(&self) -> Option<String> {
        self.args.cluster_name().map(|name| name.to_string())
    }

    fn release_for(
        &self,
        requested: Option<&str>,
        arch: Option<Arch>,
    ) -> Result<(String, Arch), DriverError> {
        let image = self.args.image(self.context, requested, Flavor::Vm, arch).map_err(for_driver)?;
        let arch = image::arch_of(&image).map_err(for_driver)?;
        Ok((image.id, arch))
    }

    fn metal_release(
        &self,
        requested: Option<&str>,
        arch: Option<Arch>,
    ) -> Result<(String, Arch), DriverError> {
        let chosen = self.args.image(self.context, requested, Flavor::Metal, arch).map_err(for_driver)?;
        let image = image::choose_installer(self.context, Some(&chosen.id), arch).map_err(for_driver)?;
        let arch = image::arch_of(&image).map_err(for_driver)?;
        Ok((image.id, arch))
    }

    fn disk_image_for(&self, requested: Option<&str>, arch: Arch) -> Result<PathBuf, DriverError> {
        let store = &self.context.store;
        let image = self.args.image(self.context, requested, Flavor::Vm, Some(arch)).map_err(for_driver)?;
        let path = store.cache().join(format!("{}.qcow2", image.id));
        if !path.exists() {
            let failed = || DriverError::check(format!("could not create a disk from image {}", image.id));
            store.make_dir(&store.cache()).map_err(|error| failed().source(error))?;
            let options = ImageOptions { format: Format::Qcow2, ..ImageOptions::default() };
            let written =
                Release::open(&image.dir).and_then(|release| write_image(&release, &path, &options));
            written.map_err(|error| failed().source(error))?;
        }
        Ok(self.context.relative(&path).into())
    }

    fn disk_image_url_for(&self, arch: Arch) -> Option<String> {
        Some(machine_release::file_url(&image::of_own_version(&image::server()?, arch), "disk.qcow2.gz"))
    }

    fn hostbox(&self) -> Option<PathBuf> {
        crate::image::from_source::hostbox(self.context)
    }

    fn shared_directories(&self, user: &str) -> Result<Vec<Directory>, DriverError> {
        mounts::directories(self.context, self.args, user).map_err(for_driver)
    }

    fn is_docker_machine(&self) -> bool {
        is_docker_machine(std::env::args_os().next())
    }

    fn is_worker(&self, machine: &MachineDir) -> bool {
        super::workers::role(self.args, &machine.name) == fleet_join::MemberRole::Worker
    }
}

/// Converts a failure into a driver error that preserves the exit code.
pub(super) fn for_driver(failure: Failure) -> DriverError {
    let kind = match failure.code {
        Failure::CHECK_FAILED => ErrorKind::Check,
        Failure::INTERRUPTED => ErrorKind::Cancelled,
        _ => ErrorKind::Failed,
    };
    DriverError::new(kind, failure.message).hint(failure.hint)
}
