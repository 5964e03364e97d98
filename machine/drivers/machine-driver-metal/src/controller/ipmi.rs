//! Speaks IPMI 2.0 by running the workstation's `ipmitool`. The password is passed in the environment, which other
//! users cannot read.

use std::cell::Cell;
use std::process::{Output, Stdio};

use machine_cloud::Call;
use machine_core::driver::{DriverError, ErrorKind};
use tokio::process::Command;

use super::refusal::{self, Attempt, IPMI_HINT, Refusal, Verdict, first_accepted};
use super::{Action, Address, BootDevice, Protocol};
use crate::wait;

/// The cipher suites to try if the controller refuses ipmitool's choice. Both encrypt.
const CIPHERS: [u8; 2] = [17, 3];
/// Supermicro's enterprise numbers. The name that ipmitool prints for them differs between its releases.
const SUPERMICRO: [&str; 2] = ["10876", "47488"];
/// "Set System Boot Options", parameter 3: do not forget the boot device after 60 seconds.
const KEEP_BOOT_DEVICE: &str = "raw 0x00 0x08 0x03 0x08";
/// "Set System Boot Options", parameter 5: boot once, by UEFI, from device 0x24.
const SUPERMICRO_UEFI_DISK: &str = "raw 0x00 0x08 0x05 0xa0 0x24 0x00 0x00 0x00";

/// Runs one command of ipmitool.
pub(super) trait Tool {
    fn run(&self, call: &Call<'_>, cipher: Option<u8>, words: &str) -> Result<Output, DriverError>;
}

/// The installed program.
pub(super) struct Ipmitool<'a> {
    pub(super) address: &'a Address,
    pub(super) password: String,
}

impl Tool for Ipmitool<'_> {
    fn run(&self, call: &Call<'_>, cipher: Option<u8>, words: &str) -> Result<Output, DriverError> {
        let address = self.address;
        let mut command = Command::new("ipmitool");
        command.args(["-I", "lanplus", "-H", address.host.trim_matches(['[', ']'])]);
        command.args(["-p", &address.port.to_string(), "-U", &address.user, "-E"]);
        if let Some(cipher) = cipher {
            command.args(["-C", &cipher.to_string()]);
        }
        command.args(words.split(' ')).env("IPMITOOL_PASSWORD", &self.password);
        command.stdin(Stdio::null()).kill_on_drop(true);
        let timeout = call.timing.request;
        wait::run(&wait::runtime()?, timeout, call.cancel, async { command.output().await })?
            .ok_or_else(|| {
                let message = format!("{address} did not answer within {} s", timeout.as_secs());
                DriverError::new(ErrorKind::TimedOut, message).hint(IPMI_HINT)
            })?
            .map_err(|error| {
                DriverError::failed("could not run ipmitool")
                    .source(error)
                    .hint("install the package ipmitool")
            })
    }
}

pub(super) struct Ipmi<'a, T> {
    address: &'a Address,
    tool: T,
    /// The cipher suite that the user has named, or that has worked in place of ipmitool's choice.
    cipher: Cell<Option<u8>>,
}

impl<'a, T: Tool> Ipmi<'a, T> {
    pub(super) fn new(address: &'a Address, tool: T) -> Self {
        Self { address, tool, cipher: Cell::new(address.cipher) }
    }

    /// Runs `ipmitool WORDS`, requires its output to contain the text given in `success`, and returns what follows that
    /// text. The exit code is not enough: it is 0 after some failures.
    fn run(&self, call: &Call<'_>, words: &str, success: &str) -> Attempt<String> {
        let mut ciphers = vec![self.cipher.get()];
        if self.cipher.get().is_none() {
            ciphers.extend(CIPHERS.map(Some));
        }
        first_accepted(ciphers, |cipher| {
            let output = self.tool.run(call, cipher, words)?;
            if output.status.success()
                && let Some((_, rest)) = String::from_utf8_lossy(&output.stdout).split_once(success)
            {
                self.cipher.set(cipher);
                return Ok(rest.trim().to_owned());
            }
            let errors = String::from_utf8_lossy(&output.stderr);
            let error = DriverError::failed(format!("`ipmitool {words}` failed for {}", self.address))
                .evidence(errors.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect());
            Err(Refusal::new(error, refusal::of_ipmitool(&errors)))
        })
    }

    /// Like [`Self::run`], for a command that a controller need not have. If the refusal has another cause, the next
    /// command reports it.
    fn run_optional(&self, call: &Call<'_>, words: &str, success: &str) -> Attempt<String> {
        match self.run(call, words, success) {
            Err(refusal)
                if !matches!(refusal.verdict, Verdict::NotYet(_))
                    && refusal.error.kind == ErrorKind::Failed =>
            {
                tracing::debug!(error = %refusal.error, "optional command refused");
                Ok(String::new())
            }
            result => result,
        }
    }

    fn is_supermicro(&self, call: &Call<'_>) -> Attempt<bool> {
        let rest = self.run_optional(call, "mc info", "Manufacturer ID")?;
        Ok(rest.split_whitespace().nth(1).is_some_and(|id| SUPERMICRO.contains(&id)))
    }
}

impl<T: Tool> Protocol for Ipmi<'_, T> {
    fn is_on(&self, call: &Call<'_>) -> Attempt<bool> {
        Ok(self.run(call, "chassis power status", "Chassis Power is")? == "on")
    }

    fn request(&self, call: &Call<'_>, action: Action) -> Attempt<()> {
        let word = match action {
            Action::On => "on",
            Action::Off => "off",
            Action::Shutdown => "soft",
        };
        self.run(call, &format!("chassis power {word}"), "Chassis Power Control").map(drop)
    }

    /// IPMI has no list of boot devices.
    fn check_boot_device(&self, _call: &Call<'_>, _device: BootDevice) -> Attempt<()> {
        Ok(())
    }

    fn set_next_boot(&self, call: &Call<'_>, device: BootDevice) -> Attempt<()> {
        self.run_optional(call, KEEP_BOOT_DEVICE, "")?;
        let is_uefi = !self.address.boots_by_bios;
        let word = match device {
            BootDevice::Network => "pxe",
            BootDevice::Cd => "cdrom",
            BootDevice::Disk if is_uefi && self.is_supermicro(call)? => {
                return self.run(call, SUPERMICRO_UEFI_DISK, "").map(drop);
            }
            BootDevice::Disk => "disk",
        };
        let options = if is_uefi { " options=efiboot" } else { "" };
        self.run(call, &format!("chassis bootdev {word}{options}"), "Set Boot Device to").map(drop)
    }
}
