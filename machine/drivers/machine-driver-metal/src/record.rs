//! The part of `config.json` that describes a computer, and the connections to that computer.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use machine_cloud::credentials;
use machine_core::driver::{Cancel, DriverError, MachineDir, Session};
use machine_driver::Arch;
use machine_provision::Shell;
use machine_pxe::Mac;
use machine_store::{Store, cards};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::controller::{Address, Controller, REQUEST_TIMEOUT};
use crate::kernel_arguments::KernelArguments;
use crate::wait::Deadline;
use crate::{SSH_PORT, USER};

/// The key of the controller's password in the machine's stored credentials.
const PASSWORD: &str = "ControllerPassword";
const PASSWORD_VARIABLE: &str = "METAL_CONTROLLER_PASSWORD";
/// The variable that lists the controllers of other administrators' machines that may get the password.
const TRUSTED_VARIABLE: &str = "METAL_CONTROLLERS";
/// The default time for a boot. Servers test their memory and devices for several minutes.
const BOOT_SECONDS: u32 = 900;

/// What is on a computer's disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Stage {
    /// Nothing has been written for this machine.
    #[default]
    Untouched,
    /// The disk still holds the system from before `reinstall`.
    Former,
    /// The disk may be partly or completely written. The ssh host key is pinned.
    Writing,
    /// The disk is completely written, but may not have booted yet.
    Installed,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Computer {
    /// The MAC address by which the user chose the computer. After the installation, this is the computer's MAC address
    /// on the workstation's network.
    #[serde(rename = "MACAddress")]
    pub(crate) mac: Option<Mac>,
    /// All MAC addresses of the computer.
    #[serde(rename = "MACAddresses")]
    pub(crate) cards: Vec<Mac>,
    #[serde(rename = "IPAddress")]
    pub(crate) address: Option<Ipv4Addr>,
    #[serde(skip_serializing_if = "Arch::is_amd64")]
    pub(crate) arch: Arch,
    pub(crate) model: String,
    /// The most stable name of the disk that the machine is installed on.
    pub(crate) disk: Option<String>,
    pub(crate) stage: Stage,
    /// The machine's id before its last `reinstall`.
    pub(crate) former_id: Option<String>,
    /// The SHA-256 of the config that the disk got for its first boot.
    pub(crate) config_digest: String,
    /// The installer's ssh host key, if the user saw its fingerprint when picking the computer.
    pub(crate) picked_key: Option<String>,
    pub(crate) controller: Option<Address>,
    pub(crate) controller_fingerprint: Option<String>,
    pub(crate) boot_timeout: Option<u32>,
    #[serde(flatten)]
    pub(crate) kernel_arguments: KernelArguments,
    /// Whether this data came from a cluster's store, where a manager could have changed the controller's address.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_from_cluster: bool,
}

impl Computer {
    pub(crate) fn load(data: Value) -> Result<Self, DriverError> {
        serde_json::from_value(data)
            .map_err(|error| DriverError::failed("config.json does not describe a computer").source(error))
    }

    /// Loads an installed computer, with the cards that its machine has last reported.
    pub(crate) fn installed(machine: &MachineDir, data: Value) -> Result<Self, DriverError> {
        let cards = cards::of(&machine.dir, &data);
        let mut computer = Self::load(data)?;
        if computer.stage == Stage::Installed && !cards.is_empty() {
            computer.cards = cards.iter().filter_map(|card| card.parse().ok()).collect();
            computer.mac =
                computer.mac.filter(|mac| computer.cards.contains(mac)).or(computer.cards.first().copied());
        }
        Ok(computer)
    }

    pub(crate) fn data(&self) -> Value {
        let mut data = serde_json::to_value(self).expect("a computer is plain JSON");
        // Scripts expect these fields in every machine's record.
        data["SSHUser"] = USER.into();
        data["SSHPort"] = SSH_PORT.into();
        data
    }

    /// Stores the next stage at once, since the command may be killed before the driver returns.
    pub(crate) fn advance(&mut self, stage: Stage, machine: &MachineDir) -> Result<(), DriverError> {
        self.stage = stage;
        let saved = Store::at(&machine.store).and_then(|store| {
            let mut record = store.load(&machine.name)?;
            record.driver = self.data();
            store.save(&record)
        });
        saved.map_err(|error| DriverError::failed("could not record the installation").source(error))
    }

    pub(crate) fn macs(&self) -> impl Iterator<Item = Mac> {
        self.cards.iter().copied().chain(self.mac)
    }

    /// Returns the deadline for one boot: the firmware's time plus the command's timeout.
    pub(crate) fn boot_deadline<'a>(&self, session: &Session<'a>) -> Deadline<'a> {
        let firmware = Duration::from_secs(self.boot_timeout.unwrap_or(BOOT_SECONDS).into());
        Deadline::after(firmware.saturating_add(session.ready_limit), session.cancel)
    }

    pub(crate) fn ssh_address(&self, machine: &MachineDir) -> Result<SocketAddr, DriverError> {
        self.address.map(|address| (address, SSH_PORT).into()).ok_or_else(|| {
            DriverError::failed(format!("`{}` is not installed yet", machine.name))
                .hint("finish it with the same `rmachine create`")
        })
    }

    /// Logs in to the installed system.
    pub(crate) fn login(&self, machine: &MachineDir) -> Result<Shell, DriverError> {
        Shell::connect(machine, self.ssh_address(machine)?, USER).map_err(|error| error.hint(""))
    }

    /// Logs in to the installed system, and fails if another machine has taken the computer over.
    pub(crate) fn login_as_owner(&self, machine: &MachineDir) -> Result<Shell, DriverError> {
        let shell = self.login(machine)?;
        // The former machine id is accepted too, because a reinstallation may not have reached the computer yet.
        let id = shell.run("cat /etc/machine-id")?;
        if !self.former_id.as_ref().is_some_and(|former| id.ends_with(former)) {
            machine_provision::check_owner(&shell, machine)?;
        }
        Ok(shell)
    }

    /// Returns the computer's management controller, if it has one.
    pub(crate) fn controller<'a>(
        &'a self,
        session: &Session<'a>,
    ) -> Result<Option<Controller<'a>>, DriverError> {
        self.controller_with(stored_password(session.place)?.as_deref(), session.cancel, REQUEST_TIMEOUT)
    }

    /// Returns a client for the management controller, if the computer has a controller. The client logs in with
    /// `password`, or else with the password from the environment.
    pub(crate) fn controller_with<'a>(
        &'a self,
        password: Option<&str>,
        cancel: &'a Cancel,
        timeout: Duration,
    ) -> Result<Option<Controller<'a>>, DriverError> {
        let Some(address) = &self.controller else { return Ok(None) };
        if self.is_from_cluster {
            self.check_trusted(address, &credentials::variable(TRUSTED_VARIABLE).unwrap_or_default())?;
        }
        let password = password.map(str::to_owned).or_else(|| credentials::variable(PASSWORD_VARIABLE));
        let password = password.ok_or_else(|| {
            DriverError::check(format!("there is no password for {address}")).hint(format!(
                "set {PASSWORD_VARIABLE}; `create --metal-controller-password-file FILE` stores a password instead"
            ))
        })?;
        let fingerprint = self.controller_fingerprint.as_deref().map(str::parse).transpose();
        Controller::new(address, password, fingerprint.map_err(DriverError::check)?, cancel, timeout)
            .map(Some)
    }

    /// Fails unless the list `trusted` has the controller's address, and its fingerprint if there is one.
    fn check_trusted(&self, address: &Address, trusted: &str) -> Result<(), DriverError> {
        let needed: Vec<String> =
            [address.to_string()].into_iter().chain(self.controller_fingerprint.clone()).collect();
        if needed.iter().all(|item| trusted.split(',').any(|it| it.trim() == item)) {
            return Ok(());
        }
        Err(DriverError::check(
            "the cluster names a controller that this workstation does not trust with the password",
        )
        .hint(format!("if it is right, add {:?} to the list in {TRUSTED_VARIABLE}", needed.join(","))))
    }
}

pub(crate) fn stored_password(machine: &MachineDir) -> Result<Option<String>, DriverError> {
    Ok(credentials::load(machine)?.get(PASSWORD).and_then(Value::as_str).map(str::to_owned))
}

pub(crate) fn store_password(machine: &MachineDir, password: &str) -> Result<(), DriverError> {
    credentials::save(machine, &[(PASSWORD.to_owned(), password.into())].into_iter().collect())
}

#[test]
fn the_cluster_does_not_choose_where_the_password_goes() {
    let address = Address::try_from("redfish://ops@bmc1".to_owned()).unwrap();
    let computer = Computer { controller_fingerprint: Some("AB".into()), ..Computer::default() };
    for (trusted, is_trusted) in [
        ("", false),
        ("redfish://ops@bmc10,AB", false),
        ("redfish://ops@bmc1", false),
        ("ipmi://ops@bmc2, redfish://ops@bmc1,AB", true),
    ] {
        assert_eq!(computer.check_trusted(&address, trusted).is_ok(), is_trusted, "{trusted}");
    }
}
