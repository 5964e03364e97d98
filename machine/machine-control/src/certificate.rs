//! Decides when an engine's certificate must be replaced, and copies the new certificate to the running machine. The
//! copy uses ssh, so it works even if the old certificate has expired.

use std::time::Duration;

use machine_pki::Certificate;
use machine_provision::is_from_docker_machine;
use machine_ssh::{CopyError, Session};
use machine_types::{MachineName, State};
use rustls::pki_types::ServerName;
use scaled_timeout::scaled;
use time::OffsetDateTime;

use crate::context::Context;
use crate::engine::wait_until_reachable;
use crate::failure::Failure;
use crate::ignition;
use crate::keys::{organization, own_keys, pki, renew_client_copy, server_pair, store_keys, write_pair};
use crate::machine::Machine;
use crate::progress::Silent;
use crate::ssh::{shell, ssh_failure, target};
use crate::tasks::runtime;

const RESTART_LIMIT: Duration = Duration::from_secs(60);
const STATE_LIMIT: Duration = Duration::from_secs(5);
/// The command that prints the engine's unit, if it is our engine and its containers outlast a restart.
const RESTARTABLE_UNIT: &str = "if grep -qs '\"live-restore\" *: *false' /etc/docker/daemon.json /etc/docker/rmachine.json; then true; \
     elif test -e /etc/systemd/system/rmachine-engine.service; then echo rmachine-engine.service; \
     elif test -x /usr/bin/engined; then echo docker.service; fi";

/// Returns whether the machine's certificate should be replaced: less than a third of its life is left.
pub fn is_due(machine: &Machine) -> bool {
    let read = |file: &str| std::fs::read_to_string(machine.place.dir.join(file)).unwrap_or_default();
    !machine.driver.has_own_engine()
        && Certificate::read(&read("server.pem"), &read("ca.pem"))
            .is_ok_and(|cert| cert.is_old(OffsetDateTime::now_utc()))
}

/// Renews the certificate of a running machine's engine if that [is due](is_due), and changes nothing else there. A machine
/// that another command has locked is skipped. Failures are printed as warnings.
pub fn renew_if_due(context: &Context, name: &MachineName) {
    let due = || {
        let machine = Machine::load(context, name).ok()?;
        let is_ours = machine.record.is_complete() && !is_from_docker_machine(&machine.place);
        (is_ours && is_due(&machine)).then_some(machine)
    };
    if due().is_some()
        && let Ok(_lock) = context.store.lock_machine(name, Duration::ZERO, &|| false)
        && let Some(machine) = due()
        && machine.state(STATE_LIMIT).is_ok_and(|state| state == State::Running)
        && let Err(failure) = renew_in_place(context, &machine)
    {
        eprintln!("warning: the certificate of `{name}` is due, and was not renewed: {}", failure.message);
        eprintln!("hint: `rmachine regenerate-certs {name}` replaces it");
    }
}

fn renew_in_place(context: &Context, machine: &Machine) -> Result<(), Failure> {
    let dir = &machine.place.dir;
    let (ca, _) = store_keys(context)?;
    if machine_store::read(&dir.join("ca.pem"))? != ca.cert.as_bytes() {
        return Err(Failure::new("the machine trusts another CA"));
    }
    let shell = shell(machine)?;
    let output = shell.root(RESTARTABLE_UNIT)?;
    let Some(unit) = output.lines().last().filter(|line| line.ends_with(".service")) else {
        return Err(Failure::new("a restart of its engine would stop the containers"));
    };
    let pair =
        machine_pki::server(&ca, &organization(), &certificate_names(machine), OffsetDateTime::now_utc())
            .map_err(|error| pki(&error))?;
    shell.write("/etc/docker/next-key.pem", 0o600, pair.key.as_bytes())?;
    shell.write("/etc/docker/next.pem", 0o644, pair.cert.as_bytes())?;
    shell.root(&format!(
        "cd /etc/docker && sync && mv -f next-key.pem server-key.pem && mv -f next.pem server.pem && sync && \
         systemctl restart {unit}"
    ))?;
    renew_client_copy(context, dir);
    wait_until_reachable(context, machine)?;
    // The copy comes last, so that the next command repeats a renewal that has failed.
    write_pair(&dir.join("server.pem"), &dir.join("server-key.pem"), &pair)?;
    eprintln!("note: the engine of `{}` has a new certificate", machine.record.name);
    Ok(())
}

/// Returns the days until the engine's certificate expires, if rmachine issued it.
pub fn days_left(machine: &Machine) -> Option<i64> {
    if machine.driver.has_own_engine() {
        return None;
    }
    let read = |file: &str| std::fs::read_to_string(machine.place.dir.join(file)).ok();
    let cert = Certificate::read(&read("server.pem")?, &read("ca.pem")?).ok()?;
    Some((cert.not_after - OffsetDateTime::now_utc()).whole_days())
}

/// Returns whether the machine's certificate lacks one of the machine's current names or addresses.
pub fn lacks_names(machine: &Machine) -> bool {
    let read = |file: &str| std::fs::read_to_string(machine.place.dir.join(file)).unwrap_or_default();
    !machine.driver.has_own_engine()
        && Certificate::read(&read("server.pem"), &read("ca.pem"))
            .is_ok_and(|cert| !cert.covers(&certificate_names(machine)))
}

/// Returns the name by which the engine's certificate differs from those of other machines. An address does not, since
/// one CA signs all engines and an address can pass to another machine. Returns `None` if rmachine has not issued the
/// certificate.
pub fn engine_name(machine: &Machine) -> Option<ServerName<'static>> {
    if machine.driver.has_own_engine() {
        return None;
    }
    let read = |file: &str| std::fs::read_to_string(machine.place.dir.join(file)).ok();
    let name = machine.record.name.host_name();
    let certificate = Certificate::read(&read("server.pem")?, &read("ca.pem")?).ok()?;
    if certificate.covers(std::slice::from_ref(&name)) { name.try_into().ok() } else { None }
}

/// Copies keys and settings to the machine. The keys are renewed first if they are due or `renew` is set.
pub fn install(context: &Context, machine: &mut Machine, renew: bool) -> Result<(), Failure> {
    if renew {
        let (ca, _) = store_keys(context)?;
        server_pair(machine, &ca, true)?;
    }
    let keys = own_keys(context, machine)?;
    let extra = ignition::stored(machine)?;
    let config = ignition::render(machine, &keys, extra.as_ref())?;
    if machine.driver.has_own_ssh() {
        // A host with its own ssh server is provisioned by its driver's `create`.
        machine.drive(context, &Silent, scaled(RESTART_LIMIT), |driver, session| {
            driver.create(session, config.as_bytes())
        })?;
        return Ok(());
    }
    machine_store::write_atomic(
        &machine.place.dir.join(machine_core::files::CONFIG),
        config.as_bytes(),
        0o600,
    )?;
    let settings = ignition::engine_settings(machine, extra.as_ref())?;
    let files = vec![
        ("/etc/docker/ca.pem", keys.ca.clone(), 0o644),
        ("/etc/docker/server-key.pem", keys.server.key.clone(), 0o600),
        ("/etc/docker/server.pem", keys.server.cert.clone(), 0o644),
    ];
    let target = target(machine)?;
    let runtime = runtime()?;
    let outcome = runtime.block_on(push(&target, files, settings));
    runtime.shutdown_background();
    outcome
}

pub(crate) fn certificate_names(machine: &Machine) -> Vec<String> {
    let mut names = vec![machine.record.name.host_name()];
    names.extend(machine.driver.certificate_names());
    names.extend(machine.record.host_options.auth_options.server_cert_sans.iter().cloned());
    names
}

async fn push(
    target: &machine_ssh::Target,
    mut files: Vec<(&str, String, u32)>,
    mut settings: serde_json::Value,
) -> Result<(), Failure> {
    use hostos_config::engine_settings::{DELIVERED, PATH, parse};
    let session = Session::connect_as_root(target).await.map_err(|error| ssh_failure(&error))?;
    // Most machines have no such file, and then the output is empty.
    let (_, delivered, _) =
        session.output(&format!("cat {DELIVERED}")).await.map_err(|error| ssh_failure(&error))?;
    let delivered =
        parse(&delivered).map_err(|why| Failure::new(format!("{DELIVERED} on the machine: {why}")))?;
    machine_core::ignition::merge_settings(&mut settings, &delivered);
    let settings = format!("{settings:#}\n");
    files.push((PATH, settings.clone(), machine_core::ignition::settings_mode(&settings)));
    let copy = |error: CopyError| Failure::because("could not copy the keys to the machine", &error);
    let remote = session.files().await.map_err(copy)?;
    for (path, contents, mode) in files {
        remote.write(path, contents.as_bytes(), mode).await.map_err(copy)?;
    }
    let restart = session.output("sync; systemctl restart docker.service");
    let (exit, _, errors) = tokio::time::timeout(scaled(RESTART_LIMIT), restart)
        .await
        .map_err(|_| {
            Failure::new(format!("the engine did not restart within {} s", scaled(RESTART_LIMIT).as_secs()))
        })?
        .map_err(|error| ssh_failure(&error))?;
    if exit.code() != 0 {
        let stderr = String::from_utf8_lossy(&errors).trim().to_owned();
        return Err(Failure::new(format!("the engine did not restart: {stderr}"))
            .hint("see `rmachine ssh NAME journalctl -u docker.service`"));
    }
    session.close().await;
    Ok(())
}
