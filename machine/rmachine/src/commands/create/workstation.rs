//! What `create` provides to drivers: images and shared directories.

use machine_core::directory::Directory;
use machine_core::driver::{DriverError, ErrorKind};
use machine_driver::Workstation;

use super::{Create, mounts};
use crate::context::{Context, is_docker_machine};
use crate::failure::Failure;
use crate::image;

pub(super) struct ThisWorkstation<'a> {
    pub(super) context: &'a Context,
    pub(super) args: &'a Create,
}

impl Workstation for ThisWorkstation<'_> {
    fn release(&self, requested: Option<&str>) -> Result<String, DriverError> {
        Ok(image::choose(self.context, requested).map_err(for_driver)?.id)
    }

    fn shared_directories(&self, user: &str) -> Result<Vec<Directory>, DriverError> {
        mounts::directories(self.context, self.args, user).map_err(for_driver)
    }

    fn is_docker_machine(&self) -> bool {
        is_docker_machine(std::env::args_os().next())
    }
}

/// The error keeps its exit code on the way through the driver.
fn for_driver(failure: Failure) -> DriverError {
    let kind = match failure.code {
        3 => ErrorKind::Check,
        130 => ErrorKind::Cancelled,
        _ => ErrorKind::Failed,
    };
    DriverError::new(kind, failure.message).hint(failure.hint)
}
