//! Replaces the CA that each engine trusts on port 2376. Initially, that CA belongs to the storage path that created
//! the machine.
//!
//! The machines of this storage path get the storage path's new CA. All other machines are reached through fleetd
//! instead of port 2376, so they get a CA whose private key is discarded. Containers keep running while an engine
//! restarts.

use machine_control::failure::Failure;
use machine_control::joined::{JOINED, PXE};
use machine_control::keys::own_keys;
use machine_control::machine::Machine;
use machine_control::progress::Printer;
use machine_control::ssh;
use time::OffsetDateTime;

use super::Rotation;
use crate::keys;

pub(super) fn check(rotation: &Rotation<'_>) -> Result<(), Failure> {
    let context = rotation.context;
    if uses_own_authority(rotation)? && !context.certs.ca.starts_with(context.store.root()) {
        return Err(Failure::new(format!("the engines' CA {} is not rmachine's to replace", context.certs.ca.display()))
            .hint("run this without the `--tls-…` flags; afterwards `rmachine regenerate-certs` can install a new CA of yours"));
    }
    Ok(())
}

fn uses_own_authority(rotation: &Rotation<'_>) -> Result<bool, Failure> {
    Ok(rotation.machines()?.iter().any(|machine| machine.record.driver_name != JOINED))
}

pub(super) fn replace_authority(rotation: &Rotation<'_>) -> Result<(), Failure> {
    let context = rotation.context;
    if !uses_own_authority(rotation)? {
        return Ok(());
    }
    check(rotation)?;
    machine_control::keys::replace_authority(context)?;
    let is_outside = |machine: Machine| {
        machine.record.host_options.cluster.as_ref() != Some(rotation.cluster)
            && !machine.driver.has_own_engine()
    };
    let names =
        context.store.names()?.into_iter().filter(|name| Machine::load(context, name).is_ok_and(is_outside));
    let names: Vec<String> = names.map(|name| name.to_string()).collect();
    if !names.is_empty() {
        eprintln!(
            "warning: machines outside the cluster trust this storage path's former CA until `rmachine regenerate-certs {}`; \
             their ssh keys stay, so rotate again if one of them joins the cluster",
            names.join(" ")
        );
    }
    Ok(())
}

pub(super) fn replace_keys(rotation: &Rotation<'_>, machine: &mut Machine) -> Result<(), Failure> {
    if machine.driver.has_own_engine() {
        // For a joined machine, these are the keys of the relay on this workstation.
        own_keys(rotation.context, machine)?;
        if !machine.can_be_provisioned() && machine.record.driver_name != PXE {
            return Ok(());
        }
        close_port(machine)?;
    } else {
        keys::renew(rotation.context, machine, false)?;
    }
    Printer::new(&machine.record.name).step("its engine no longer trusts the old CA");
    Ok(())
}

pub(super) fn close_port(machine: &Machine) -> Result<(), Failure> {
    let now = OffsetDateTime::now_utc();
    let failed = |error| Failure::because("could not create a certificate", &error);
    let ca = machine_pki::authority("discarded", now).map_err(failed)?;
    let server =
        machine_pki::server(&ca, "discarded", &[machine.record.name.host_name()], now).map_err(failed)?;
    let shell = ssh::shell(machine)?;
    for (file, mode, text) in
        [("ca", 0o644, ca.cert), ("server-key", 0o600, server.key), ("server", 0o644, server.cert)]
    {
        shell.write(&format!("/etc/docker/{file}.pem"), mode, text.as_bytes())?;
    }
    let unit = if machine_provision::runs_our_image(&machine.place) { "docker" } else { "rmachine-engine" };
    shell.root(&format!("sync && systemctl restart {unit}.service"))?;
    Ok(())
}
