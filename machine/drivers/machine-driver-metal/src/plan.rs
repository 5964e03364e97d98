//! The preparations before a machine is recorded: the image, the controller's login, the PXE server, and the choice of
//! the computer.

use std::path::PathBuf;
use std::sync::Arc;

use machine_core::driver::{DriverError, Session};
use machine_driver::{Arch, CreateRequest};

use crate::controller::REQUEST_TIMEOUT;
use crate::flags::{Metal, Options};
use crate::lan::Lan;
use crate::record::{Computer, Stage, stored_password};
use crate::setup::Setup;
use crate::{owner, pick, terminal};

pub(crate) struct Plan {
    options: Options,
    /// The directory of the image to serve.
    release: Option<PathBuf>,
    arch: Option<Arch>,
}

impl Plan {
    /// Builds the plan without sending anything to the computer's network.
    pub(crate) fn new(request: &CreateRequest<'_>, computer: &mut Computer) -> Result<Self, DriverError> {
        let options = machine_driver::flags::parse::<Metal>(request.flags)?.apply(request, computer)?;
        if computer.mac.is_none() && !terminal::is_present() {
            return Err(DriverError::check("there is no terminal on which to pick the computers")
                .hint("name them with `--metal-mac MAC,…`"));
        }
        owner::check_free(request.machine, computer.mac.as_slice())?;
        let is_known = computer.stage != Stage::Untouched;
        let mut arch = if is_known { Some(computer.arch) } else { request.workstation.requested_arch() };
        let mut release = None;
        if options.interface.is_some() && computer.stage != Stage::Installed {
            let (id, of_image) = request.workstation.metal_release(options.image.as_deref(), arch)?;
            release = Some(request.machine.store.join("images").join(id));
            arch = Some(of_image);
        }
        computer.arch = arch.unwrap_or_default();
        Ok(Self { options, release, arch })
    }

    /// Checks the plan without changing any disk or any computer's power state.
    pub(crate) fn check(&self, computer: &mut Computer, session: &Session<'_>) -> Result<Setup, DriverError> {
        let machine = session.place;
        let password = self.options.password.clone().or(stored_password(machine)?);
        if let Some(controller) =
            computer.controller_with(password.as_deref(), session.cancel, REQUEST_TIMEOUT)?
        {
            controller.is_on()?;
        }
        // This workstation has now trusted the controller with the password, and becomes the machine's creator.
        computer.is_from_cluster = false;
        if computer.stage == Stage::Former && self.options.disk.is_some() && computer.login(machine).is_ok() {
            return Err(DriverError::check(
                "`--metal-disk` is for a computer whose system disk was replaced",
            )
            .hint(format!(
                "to move to another disk, run `rmachine rm --erase {}`, and create it again",
                machine.name
            )));
        }
        let lan = match (self.options.interface.as_deref(), &self.release) {
            (Some(interface), Some(release)) => Lan::serving(&machine.store, interface, release.clone())?,
            (interface, _) => Arc::new(Lan::searching(&machine.store, interface)?),
        };
        let mac = match computer.mac {
            Some(mac) => mac,
            None => {
                let picked =
                    pick::ask(&lan, machine, self.options.address, &computer.boot_deadline(session))?;
                computer.picked_key = picked.host_key;
                picked.mac
            }
        };
        computer.mac = Some(mac);
        // Let the boot server answer the computer at once, because the firmware may be about to give up on network
        // boot.
        if let Some(server) = &lan.server {
            let arguments = &computer.kernel_arguments;
            for mac in computer.macs() {
                server.set_kernel_arguments(mac, &arguments.append, &arguments.delete);
                server.pick(mac);
            }
        }
        Ok(Setup { options: self.options.clone(), lan, mac, arch: self.arch })
    }
}
