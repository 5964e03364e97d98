//! The flags of the `metal` driver. A flag that takes a list has one value per machine, in the order of the machine
//! names.

use std::net::Ipv4Addr;
use std::path::PathBuf;

use clap::Args;
use machine_core::driver::DriverError;
use machine_driver::CreateRequest;
use machine_pxe::Mac;

use crate::controller::Address;
use crate::kernel_arguments::KernelArguments;
use crate::record::{Computer, Stage};

#[derive(Debug, Args)]
#[command(next_help_heading = "Driver metal")]
pub(crate) struct Metal {
    /// Offer network boot on this interface of the workstation [default: only
    /// find computers that have booted the installer's medium]
    #[arg(long, value_name = "NAME")]
    metal_interface: Option<String>,
    /// Hardware address of each computer [default: pick from a list]
    #[arg(long, value_name = "MAC,…", value_delimiter = ',')]
    metal_mac: Vec<Mac>,
    /// Disk path or id, one for all computers or one each [default: only empty disk]
    #[arg(long, value_name = "DISK,…", value_delimiter = ',')]
    metal_disk: Vec<String>,
    /// Erase a non-empty disk without asking; allow power-cycling a running computer
    #[arg(long)]
    metal_erase: bool,
    /// Directory or id of the image to boot and install [default: the metal
    /// image of this version]
    #[arg(long, value_name = "IMAGE", requires = "metal_interface")]
    metal_image: Option<String>,
    /// Address of each computer, if broadcasts do not reach it
    #[arg(long, value_name = "ADDRESS,…", value_delimiter = ',')]
    metal_address: Vec<Ipv4Addr>,
    /// Add a kernel argument, such as console=ttyS1, to the installed system and
    /// to a network boot of the installer
    #[arg(long, value_name = "ARGUMENT")]
    metal_append_karg: Vec<String>,
    /// Leave out one of the image's kernel arguments, such as console=ttyS0
    #[arg(long, value_name = "ARGUMENT")]
    metal_delete_karg: Vec<String>,
    /// Seconds that each boot may take in addition to --timeout [default: 900]
    #[arg(long, value_name = "SECONDS")]
    metal_boot_timeout: Option<u32>,
    /// Management controller of each computer: redfish://USER@HOST or
    /// ipmi://USER@HOST
    #[arg(long, value_name = "URL,…", value_delimiter = ',', requires = "metal_mac")]
    metal_controller: Vec<String>,
    /// File with the password of all controllers, or with a line for each
    /// [default: the variable METAL_CONTROLLER_PASSWORD]
    #[arg(long, value_name = "FILE", requires = "metal_controller")]
    metal_controller_password_file: Option<PathBuf>,
    /// SHA-256 of the certificate of each Redfish controller [default: trust the
    /// system's CAs]
    #[arg(long, value_name = "HASH,…", value_delimiter = ',', requires = "metal_controller")]
    metal_controller_fingerprint: Vec<String>,
}

/// The flags for one machine's installation that are not stored in its record.
#[derive(Clone)]
pub(crate) struct Options {
    pub(crate) interface: Option<String>,
    pub(crate) image: Option<String>,
    pub(crate) disk: Option<String>,
    pub(crate) may_erase: bool,
    pub(crate) address: Option<Ipv4Addr>,
    pub(crate) password: Option<String>,
}

impl Metal {
    /// Stores the flags in the record of a new or unfinished machine, and returns the settings that are not stored.
    pub(crate) fn apply(
        self,
        request: &CreateRequest<'_>,
        computer: &mut Computer,
    ) -> Result<Options, DriverError> {
        let position = Position { index: request.index, count: request.count };
        if let Some(mac) = position.own("--metal-mac", &self.metal_mac)?
            && !computer.macs().any(|own| own == mac)
        {
            if computer.stage != Stage::Untouched {
                let name = &request.machine.name;
                return Err(DriverError::check(format!(
                    "`{name}` is being installed on another computer than {mac}"
                ))
                .hint(format!(
                    "name that computer, which `rmachine inspect {name}` shows, or `rmachine rm {name}` first"
                )));
            }
            *computer = Computer { mac: Some(mac), ..Computer::default() };
        }
        if let Some(text) = position.own("--metal-controller", &self.metal_controller)? {
            let address = Address::try_from(text).map_err(|reason| {
                DriverError::check(format!("`--metal-controller` is not valid: {reason}"))
            })?;
            let fingerprint =
                position.shared("--metal-controller-fingerprint", &self.metal_controller_fingerprint)?;
            computer.controller_fingerprint = fingerprint.filter(|hash| !hash.is_empty());
            if computer.controller_fingerprint.is_some() && !address.uses_tls() {
                return Err(DriverError::check(format!("{address} has no certificate"))
                    .hint("leave its place in `--metal-controller-fingerprint` empty"));
            }
            computer.controller = Some(address);
        }
        self.store_kernel_arguments(computer)?;
        computer.boot_timeout = self.metal_boot_timeout.or(computer.boot_timeout);
        Ok(Options {
            password: position.shared("--metal-controller-password-file", &self.passwords()?)?,
            disk: position.shared("--metal-disk", &self.metal_disk)?.filter(|disk| !disk.is_empty()),
            address: position.own("--metal-address", &self.metal_address)?,
            may_erase: self.metal_erase,
            interface: self.metal_interface,
            image: self.metal_image,
        })
    }

    /// Replaces the stored kernel arguments if any are given. Otherwise `reinstall` and a repeated command keep them.
    fn store_kernel_arguments(&self, computer: &mut Computer) -> Result<(), DriverError> {
        let given = KernelArguments {
            append: self.metal_append_karg.clone(),
            delete: self.metal_delete_karg.clone(),
        };
        if given != KernelArguments::default() && given != computer.kernel_arguments {
            if matches!(computer.stage, Stage::Installed | Stage::Former) {
                return Err(DriverError::check("its disk is installed already, with other kernel arguments")
                    .hint(
                        "leave the arguments out, or remove the machine and create it with `--metal-erase`",
                    ));
            }
            computer.kernel_arguments = given;
        }
        let checked = computer.kernel_arguments.check();
        checked.map_err(|reason| DriverError::check(format!("the kernel arguments are not valid: {reason}")))
    }

    fn passwords(&self) -> Result<Vec<String>, DriverError> {
        let Some(path) = &self.metal_controller_password_file else { return Ok(Vec::new()) };
        let text = text_input::read(path).map_err(|error| {
            DriverError::check(format!("could not read {}", path.display())).source(error)
        })?;
        let passwords: Vec<String> =
            text.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect();
        if passwords.is_empty() {
            return Err(DriverError::check(format!("{} holds no password", path.display())));
        }
        Ok(passwords)
    }
}

/// The position of a machine among the machines that one command creates.
#[derive(Clone, Copy)]
struct Position {
    index: usize,
    count: usize,
}

impl Position {
    /// Picks this machine's entry from `values`, for a flag such as `--metal-mac` that takes one distinct value per
    /// machine. Returns `None` if the flag was not given.
    fn own<T: Clone + PartialEq>(self, flag: &str, values: &[T]) -> Result<Option<T>, DriverError> {
        if values.iter().enumerate().any(|(index, value)| values[..index].contains(value)) {
            return Err(DriverError::check(format!("`{flag}` has the same value twice")));
        }
        self.select(flag, values)
    }

    /// Picks this machine's entry from `values`, which holds either one value per machine or a single value for all of
    /// them. Returns `None` if the flag was not given.
    fn shared<T: Clone>(self, flag: &str, values: &[T]) -> Result<Option<T>, DriverError> {
        match values {
            [value] => Ok(Some(value.clone())),
            _ => self.select(flag, values),
        }
    }

    fn select<T: Clone>(self, flag: &str, values: &[T]) -> Result<Option<T>, DriverError> {
        if !values.is_empty() && values.len() != self.count {
            let message =
                format!("`{flag}` needs a value for each name: {}, not {}", self.count, values.len());
            return Err(DriverError::check(message));
        }
        Ok(values.get(self.index).cloned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_has_a_value_for_each_machine() {
        let second = Position { index: 1, count: 3 };
        assert_eq!(second.own("-f", &[7, 8, 9]).unwrap(), Some(8));
        assert_eq!(second.own::<u8>("-f", &[]).unwrap(), None);
        assert_eq!(second.shared("-f", &[7]).unwrap(), Some(7));
        assert!(second.own("-f", &[7]).is_err());
        assert!(second.own("-f", &[7, 8, 7]).is_err());
        assert!(second.shared("-f", &[7, 8]).is_err());
    }
}
