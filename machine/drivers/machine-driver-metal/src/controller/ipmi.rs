//! Speaks IPMI 2.0 by running the workstation's `ipmitool`. The password is passed in the environment, which other
//! users cannot read.

use std::process::Stdio;

use machine_cloud::Call;
use machine_core::driver::{DriverError, ErrorKind};
use tokio::process::Command;

use super::{Action, Address, BootDevice, Protocol};
use crate::wait;

const HINT: &str =
    "check the address, user and password, and that the controller has IPMI over LAN turned on";

pub(super) struct Ipmi<'a> {
    pub(super) address: &'a Address,
    pub(super) password: String,
    pub(super) call: Call<'a>,
}

impl Ipmi<'_> {
    /// Runs `ipmitool chassis WORDS`, requires its output to contain the text given in `success`, and returns what
    /// follows that text. The exit code is not enough: it is 0 after some failures.
    fn chassis(&self, words: &[&str], success: &str) -> Result<String, DriverError> {
        let address = self.address;
        let mut command = Command::new("ipmitool");
        command.args(["-I", "lanplus", "-H", address.host.trim_matches(['[', ']'])]);
        command.args(["-p", &address.port.to_string(), "-U", &address.user, "-E"]);
        if let Some(cipher) = address.cipher {
            command.args(["-C", &cipher.to_string()]);
        }
        command.arg("chassis").args(words).env("IPMITOOL_PASSWORD", &self.password);
        command.stdin(Stdio::null()).kill_on_drop(true);
        let timeout = self.call.timing.request;
        let output =
            wait::run(&wait::runtime()?, timeout, self.call.cancel, async { command.output().await })?
                .ok_or_else(|| {
                    let message = format!("{address} did not answer within {} s", timeout.as_secs());
                    DriverError::new(ErrorKind::TimedOut, message).hint(HINT)
                })?
                .map_err(|error| {
                    DriverError::failed("could not run ipmitool")
                        .source(error)
                        .hint("install the package ipmitool")
                })?;
        match String::from_utf8_lossy(&output.stdout).split_once(success) {
            Some((_, rest)) if output.status.success() => Ok(rest.trim().to_owned()),
            _ => {
                let errors = String::from_utf8_lossy(&output.stderr);
                Err(DriverError::failed(format!(
                    "`ipmitool chassis {}` failed for {address}",
                    words.join(" ")
                ))
                .evidence(errors.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect())
                .hint(HINT))
            }
        }
    }
}

impl Protocol for Ipmi<'_> {
    fn is_on(&self) -> Result<bool, DriverError> {
        Ok(self.chassis(&["power", "status"], "Chassis Power is")? == "on")
    }

    fn request(&self, action: Action) -> Result<(), DriverError> {
        let word = match action {
            Action::On => "on",
            Action::Off => "off",
            Action::Shutdown => "soft",
        };
        self.chassis(&["power", word], "Chassis Power Control").map(drop)
    }

    fn set_next_boot(&self, device: BootDevice) -> Result<(), DriverError> {
        let word = match device {
            BootDevice::Network => "pxe",
            BootDevice::Cd => "cdrom",
            BootDevice::Disk => "disk",
        };
        let mut words = vec!["bootdev", word];
        if !self.address.boots_by_bios {
            words.push("options=efiboot");
        }
        self.chassis(&words, "Set Boot Device to").map(drop)
    }
}
