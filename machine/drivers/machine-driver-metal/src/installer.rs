//! An ssh session with the installer on a computer.

use std::time::Duration;

use install_api::Hardware;
use machine_core::driver::{DriverError, ErrorKind, Event, MachineDir, Session};
use machine_core::files::KNOWN_HOSTS;
use machine_ssh::{HostKey, Target};
use tokio::runtime::Runtime;

use crate::kernel_arguments::KernelArguments;
use crate::lan::Found;
use crate::{SSH_PORT, wait};

const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);
/// The timeout of an installation, which is long because a controller's virtual CD drive can be very slow.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(1800);
const MAX_OUTPUT: usize = 1 << 20;

pub(crate) struct Installer<'a> {
    ssh: machine_ssh::Session,
    runtime: Runtime,
    session: &'a Session<'a>,
}

impl<'a> Installer<'a> {
    /// Connects to the installer, which must present the host key that it announced.
    pub(crate) fn connect(found: &Found, session: &'a Session<'a>) -> Result<Self, DriverError> {
        let failed =
            || DriverError::failed(format!("could not log in to the installer at {}", found.address));
        if !found.is_ours {
            return Err(failed()
                .source("it was made with another storage path")
                .hint("write a medium with `rmachine image installer FILE.iso` here, and boot that"));
        }
        let key = machine_provision::installer::private_key_path(&session.place.store);
        let target = Target {
            address: (found.address, SSH_PORT).into(),
            user: "root".to_owned(),
            private_key: text_input::read(key).map_err(|error| failed().source(error))?,
            host_key: Some(HostKey::from_public(&found.host_key).map_err(|error| failed().source(error))?),
            limit: COMMAND_TIMEOUT,
        };
        let runtime = wait::runtime()?;
        let connected =
            wait::run(&runtime, COMMAND_TIMEOUT, session.cancel, machine_ssh::Session::connect(&target))?;
        let ssh = connected.ok_or_else(failed)?.map_err(|error| failed().source(error))?;
        Ok(Self { ssh, runtime, session })
    }

    pub(crate) fn hardware(&self) -> Result<Hardware, DriverError> {
        serde_json::from_str(&self.run(&["hostos", "hardware", "--json"], "", COMMAND_TIMEOUT)?).map_err(
            |error| DriverError::failed("the installer's list of hardware is not valid").source(error),
        )
    }

    /// Installs the system. Without the URL of a `release`, the installer uses the release that it booted.
    pub(crate) fn install(
        &self,
        disk: &str,
        wipe: bool,
        release: Option<&str>,
        arguments: &KernelArguments,
        config: &str,
    ) -> Result<(), DriverError> {
        let flags = arguments.flags();
        let mut words = vec!["hostos", "install", disk, "--ignition", "-"];
        words.extend(flags.iter().map(String::as_str));
        words.extend(release.into_iter().flat_map(|url| ["--release", url]));
        if wipe {
            words.push("--wipe");
        }
        self.run(&words, config, INSTALL_TIMEOUT).map(drop)
    }

    pub(crate) fn reboot(&self) -> Result<(), DriverError> {
        self.run(&["systemctl", "reboot"], "", COMMAND_TIMEOUT).map(drop)
    }

    fn run(&self, words: &[&str], input: &str, limit: Duration) -> Result<String, DriverError> {
        let quoted: Vec<String> =
            words.iter().map(|word| format!("'{}'", word.replace('\'', r"'\''"))).collect();
        let command = quoted.join(" ");
        let shown = words[..2].join(" ");
        let buffer = || std::io::Cursor::new(vec![0; MAX_OUTPUT].into_boxed_slice());
        let mut output = buffer();
        let mut errors = buffer();
        let work = self.ssh.run(Some(&command), None, input.as_bytes(), &mut output, &mut errors);
        let late = || {
            DriverError::new(ErrorKind::TimedOut, format!("`{shown}` took more than {} s", limit.as_secs()))
        };
        let lost = || DriverError::failed(format!("the connection to the installer broke during `{shown}`"));
        let exit = wait::run(&self.runtime, limit, self.session.cancel, work)?.ok_or_else(late)?;
        let [output, errors] = [output, errors]
            .map(|it| String::from_utf8_lossy(&it.get_ref()[..it.position() as usize]).into_owned());
        let lines = errors.lines().map(|line| line.replace(char::is_control, " "));
        match exit.map_err(|error| lost().source(error))? {
            machine_ssh::Exit::Code(0) => {
                for warning in lines.filter_map(|line| line.strip_prefix("warning: ").map(str::to_owned)) {
                    self.session.observer.notice(Event::Warning(warning));
                }
                Ok(output)
            }
            machine_ssh::Exit::Unknown => Err(lost()),
            exit => Err(DriverError::new(ErrorKind::Guest, format!("`{shown}` exited with {}", exit.code()))
                .evidence(lines.collect())),
        }
    }
}

/// Pins the installer's host key for the machine. The installed system keeps that key.
pub(crate) fn pin(found: &Found, machine: &MachineDir) -> Result<(), DriverError> {
    let failed = || DriverError::failed("could not pin the ssh host key");
    let line = HostKey::from_public(&found.host_key)
        .and_then(|key| key.to_known_hosts(&[machine.name.to_string(), "*".to_owned()]))
        .map_err(|error| failed().source(error))?;
    machine_store::write_atomic(&machine.dir.join(KNOWN_HOSTS), line.as_bytes(), 0o600)
        .map_err(|error| failed().source(error))
}

/// Returns whether an announced host key is the pinned key. An installer gets a new key at each boot, so for an
/// installer a match means that the computer has not rebooted since its disk was written.
pub(crate) fn is_pinned(host_key: &str, machine: &MachineDir) -> bool {
    let pinned = HostKey::from_known_hosts(
        &std::fs::read_to_string(machine.dir.join(KNOWN_HOSTS)).unwrap_or_default(),
    );
    pinned.is_ok_and(|pinned| HostKey::from_public(host_key).is_ok_and(|key| key == pinned))
}
