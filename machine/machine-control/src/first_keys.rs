//! Temporary keys for the first boot of a server that gets its config as user data. Permanent private keys must stay
//! out of user data, because the provider stores that data and containers can read it.
//!
//! The engine starts with a certificate that no client trusts. The temporary ssh host key is trusted only for sending
//! the permanent host key, which is pinned from the beginning.

use std::time::{Duration, Instant};

use machine_core::driver::{DriverError, Session};
use machine_pki::{authority, server};
use machine_provision::Shell;
use machine_ssh::HostKey;
use time::OffsetDateTime;

use crate::context::Context;
use crate::engine::socket_address;
use crate::failure::Failure;
use crate::keys::{MachineKeys, pki, ssh_pair};
use crate::machine::Machine;
use crate::progress::Printer;
use crate::{certificate, ssh};

/// The file of the temporary host key. It is stored in the machine's directory, so that an interrupted create can still
/// log in.
const FIRST_HOST_KEY: &str = "first_host_key";
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Returns whether the machine needs temporary keys, which is the case if its config leaves this workstation by any
/// route other than ssh.
#[must_use]
pub fn are_needed(machine: &Machine) -> bool {
    !machine.driver.has_own_ssh() && machine.kind.hypervisor().is_none()
}

/// Returns the machine's keys, with each private key replaced by a temporary key.
pub fn instead_of(lasting: &MachineKeys, machine: &Machine) -> Result<MachineKeys, Failure> {
    let now = OffsetDateTime::now_utc();
    let untrusted =
        authority("first boot", now).and_then(|ca| server(&ca, "first boot", &["localhost".into()], now));
    Ok(MachineKeys {
        ca: lasting.ca.clone(),
        server: untrusted.map_err(|error| pki(&error))?,
        ssh_host_key: ssh_pair(&machine.place.dir, FIRST_HOST_KEY, "first boot")?.private,
        ssh_authorized_key: lasting.ssh_authorized_key.clone(),
    })
}

/// Waits for the server's first boot, and gives it the permanent keys.
pub fn replace(
    context: &Context,
    machine: &mut Machine,
    lasting: &MachineKeys,
    printer: &Printer,
    limit: Duration,
) -> Result<(), Failure> {
    machine.drive(context, printer, limit, |driver, session| driver.start(session))?;
    printer.step("replacing the keys of its first boot");
    let session =
        Session { place: &machine.place, observer: printer, cancel: context.cancel(), ready_limit: limit };
    replace_host_key(machine, &lasting.ssh_host_key, &session)?;
    machine.drive(context, printer, limit, |driver, session| driver.wait_ready(session))?;
    certificate::install(context, machine, false)
}

fn replace_host_key(machine: &Machine, lasting: &str, session: &Session<'_>) -> Result<(), Failure> {
    let first = HostKey::from_public(&ssh_pair(&machine.place.dir, FIRST_HOST_KEY, "first boot")?.public)
        .map_err(|error| Failure::because("the first ssh host key is unusable", &error))?;
    let endpoint = ssh::endpoint(machine)?;
    let address = socket_address(&endpoint.host, endpoint.port)?;
    let send = || -> Result<(), DriverError> {
        let shell = Shell::connect_with_key(&machine.place, address, &endpoint.user, first.clone())?;
        shell.write("/etc/ssh/ssh_host_ed25519_key", 0o600, lasting.as_bytes())?;
        shell.root("sync; systemctl restart sshd.service").map(drop)
    };
    let start = Instant::now();
    loop {
        session.cancel.check()?;
        // The restart may end the session, so only the next login shows whether it has worked.
        let sent = send();
        match Shell::connect(&machine.place, address, &endpoint.user) {
            Ok(_) => return Ok(()),
            Err(error) if start.elapsed() >= session.ready_limit => {
                return Err(sent.err().unwrap_or(error).into());
            }
            Err(_) => std::thread::sleep(RETRY_DELAY),
        }
    }
}
