//! The input from which a driver configures a new machine.

use std::path::PathBuf;

use clap::ArgMatches;
use hostos_api::Arch;
use machine_core::directory::Directory;
use machine_core::driver::{DriverError, MachineDir};
use machine_core::resources::Change;

/// The request to create one of the machines that a `create` command names.
pub struct CreateRequest<'a> {
    /// The machine's name, id and future directory.
    pub machine: &'a MachineDir,
    /// The parsed command line, including the driver's flags.
    pub flags: &'a ArgMatches,
    /// The position of this machine on the command line, from 0.
    pub index: usize,
    /// How many machines the command names.
    pub count: usize,
    /// The values of `--memory`, `--cpus` and `--disk`.
    pub size: Change,
    /// With `--cluster`: the socket of that cluster's switch, relative to the store.
    pub switch: Option<String>,
    /// Images and directories, looked up only when a driver needs them.
    pub workstation: &'a dyn Workstation,
}

/// What rmachine provides to drivers.
pub trait Workstation {
    /// Adds the requested release for amd64, or the default one, to the store and returns its id.
    fn release(&self, requested: Option<&str>) -> Result<String, DriverError>;

    /// Returns the path, relative to the store, of a bootable qcow2 image of the requested release. The file name
    /// identifies the release.
    fn disk_image(&self, requested: Option<&str>) -> Result<PathBuf, DriverError>;

    /// Where the disk image of this version is published, if a release server is configured.
    fn disk_image_url(&self) -> Option<String>;

    /// Returns the value of `--arch`.
    fn requested_arch(&self) -> Option<Arch> {
        None
    }

    /// Returns whether `--hostos` requests our image. If a driver cannot boot that image, it starts a Linux
    /// distribution instead, and `create` then replaces the distribution with our image.
    fn wants_hostos(&self) -> bool {
        false
    }

    /// The name of the cluster that the machine is created in.
    fn cluster(&self) -> Option<String> {
        None
    }

    /// Adds a release for this architecture to the store, like [`Self::release`]. If `arch` is `None`, uses the
    /// architecture of the requested release, or else the workstation's architecture.
    fn release_for(
        &self,
        requested: Option<&str>,
        arch: Option<Arch>,
    ) -> Result<(String, Arch), DriverError> {
        only_amd64(arch.unwrap_or_default())?;
        Ok((self.release(requested)?, Arch::Amd64))
    }

    /// Returns the path of a bootable disk image for `arch`, like [`Self::disk_image`].
    fn disk_image_for(&self, requested: Option<&str>, arch: Arch) -> Result<PathBuf, DriverError> {
        only_amd64(arch)?;
        self.disk_image(requested)
    }

    /// Returns the URL of the published disk image for `arch`, like [`Self::disk_image_url`].
    fn disk_image_url_for(&self, arch: Arch) -> Option<String> {
        if arch.is_amd64() { self.disk_image_url() } else { None }
    }

    /// Adds a release like [`Self::release_for`], but defaults to the `metal` image, which has the device drivers for
    /// real computers.
    fn metal_release(
        &self,
        requested: Option<&str>,
        arch: Option<Arch>,
    ) -> Result<(String, Arch), DriverError> {
        self.release_for(requested, arch)
    }

    /// Returns the path of `hostbox`, the program that contains our daemons, for installation on hosts that do not run
    /// our image.
    fn hostbox(&self) -> Option<PathBuf>;

    /// The directories to share with a machine whose login is `user`.
    fn shared_directories(&self, user: &str) -> Result<Vec<Directory>, DriverError>;

    /// Whether the program was started under the name `docker-machine`.
    fn is_docker_machine(&self) -> bool;

    /// Whether the machine is to join its cluster as a worker.
    fn is_worker(&self, _machine: &MachineDir) -> bool {
        false
    }
}

fn only_amd64(arch: Arch) -> Result<(), DriverError> {
    if arch.is_amd64() { Ok(()) } else { Err(DriverError::check(format!("there is no image for {arch}"))) }
}
