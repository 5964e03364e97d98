//! `rmachine regenerate-certs` and `provision`: new keys and settings into a machine that runs, over
//! ssh, so that it works even when its certificate has run out.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use machine_pki::Certificate;
use machine_ssh::{CopyError, Session};
use machine_types::State;
use time::OffsetDateTime;

use crate::cluster::keys::renew_member;
use crate::commands::confirm::ask;
use crate::commands::create::{ignition, own_keys};
use crate::commands::each;
use crate::commands::pause::paused;
use crate::commands::power::{answers, locked};
use crate::commands::show::Many;
use crate::commands::ssh::{runtime, ssh_failure, target};
use crate::context::Context;
use crate::failure::Failure;
use crate::keys::{renew_client, server_pair, store_keys};
use crate::machine::{Machine, all_known};
use crate::progress::{Printer, Silent};

/// Flags of `regenerate-certs`.
#[derive(Debug, Args)]
pub(crate) struct Regenerate {
    /// Names of machines [default: default]
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// Do not prompt for confirmation
    #[arg(long, short)]
    force: bool,
    /// Also create a new client certificate
    #[arg(long)]
    client_certs: bool,
}

const RESTART_LIMIT: Duration = Duration::from_secs(60);

pub(crate) fn regenerate(context: &Context, args: &Regenerate) -> Result<ExitCode, Failure> {
    let names = all_known(context, &args.names)?;
    if !args.force && !ask("Regenerate TLS machine certs?  Warning: this is irreversible.")? {
        return Ok(ExitCode::SUCCESS);
    }
    for name in &names {
        must_run(&Machine::load(context, name)?)?;
    }
    if args.client_certs {
        renew_client(context)?;
    }
    each(&names, |name| {
        let (mut machine, _lock) = locked(context, name)?;
        must_run(&machine)?;
        renew(context, &mut machine, true)?;
        Printer::new(name).step("has a new certificate");
        Ok(())
    })
}

pub(crate) fn provision(context: &Context, args: &Many) -> Result<ExitCode, Failure> {
    each(&all_known(context, &args.names)?, |name| {
        let (mut machine, _lock) = locked(context, name)?;
        must_run(&machine)?;
        let has_moved = crate::moved::has_moved(&machine);
        renew(context, &mut machine, has_moved)?;
        crate::firewall::update_around(context, &machine);
        Printer::new(name).step("is provisioned");
        Ok(())
    })
}

/// Whether the machine's certificate should be replaced: less than a third of its life is left.
pub(crate) fn is_due(machine: &Machine) -> bool {
    let read = |file: &str| std::fs::read_to_string(machine.place.dir.join(file)).unwrap_or_default();
    !machine.driver.has_own_engine()
        && Certificate::read(&read("server.pem"), &read("ca.pem"))
            .is_ok_and(|cert| cert.is_old(OffsetDateTime::now_utc()))
}

/// Days until the engine's certificate ends, if rmachine made it.
pub(crate) fn days_left(machine: &Machine) -> Option<i64> {
    if machine.driver.has_own_engine() {
        return None;
    }
    let read = |file: &str| std::fs::read_to_string(machine.place.dir.join(file)).ok();
    let cert = Certificate::read(&read("server.pem")?, &read("ca.pem")?).ok()?;
    Some((cert.not_after - OffsetDateTime::now_utc()).whole_days())
}

/// Whether the machine's certificate is without a name or address that the machine has by now.
pub(crate) fn lacks_names(machine: &Machine) -> bool {
    let read = |file: &str| std::fs::read_to_string(machine.place.dir.join(file)).unwrap_or_default();
    !machine.driver.has_own_engine()
        && Certificate::read(&read("server.pem"), &read("ca.pem"))
            .is_ok_and(|cert| !cert.covers(&certificate_names(machine)))
}

/// Brings keys and settings into the machine, new ones if they are due or with `renew` in any case.
pub(crate) fn renew(context: &Context, machine: &mut Machine, renew: bool) -> Result<(), Failure> {
    if renew {
        let (ca, _) = store_keys(context)?;
        server_pair(&machine.place.dir, &ca, &certificate_names(machine), true)?;
    }
    let keys = own_keys(context, machine)?;
    let extra = ignition::kept(machine)?;
    let config = ignition::whole(machine, &keys, extra.as_ref())?;
    if machine.driver.has_own_ssh() {
        // Such a host is provisioned by what created it.
        machine.drive(context, &Silent, RESTART_LIMIT, |driver, session| {
            driver.create(session, config.as_bytes())
        })?;
        if renew {
            renew_member(context, machine)?;
        }
        return answers(context, machine);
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
    outcome?;
    if renew {
        renew_member(context, machine)?;
    }
    answers(context, machine)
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
    let (exit, _, errors) = tokio::time::timeout(RESTART_LIMIT, restart)
        .await
        .map_err(|_| {
            Failure::new(format!("the engine did not restart within {} s", RESTART_LIMIT.as_secs()))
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

fn must_run(machine: &Machine) -> Result<(), Failure> {
    if machine.driver.has_own_engine() {
        return Err(Failure::compat("hosts without a driver cannot be provisioned"));
    }
    match machine.state(Duration::from_secs(10))? {
        State::Running => return Ok(()),
        State::Paused => return Err(paused(&machine.record.name)),
        _ => {}
    }
    Err(Failure::compat("Host is not running")
        .hint(format!("start it with `rmachine start {}`", machine.record.name)))
}
