//! `rmachine rename`: renames a machine, both in the store and on the machine itself.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use machine_cluster::keys::renew;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::{Machine, known, refuse_unfinished};
use machine_control::progress::Printer;
use machine_control::ssh::run_as_root;
use machine_control::{identity, ignition};
use machine_types::{MachineName, Record, State};
use machine_workstation::socket;

/// Arguments of `rename`.
#[derive(Debug, Args)]
pub(crate) struct Rename {
    /// Current name
    #[arg(value_name = "OLD")]
    name: String,
    /// New name
    new: MachineName,
}

const STATE_LIMIT: Duration = Duration::from_secs(10);

pub(crate) fn run(context: &Context, args: &Rename) -> Result<ExitCode, Failure> {
    let old = known(&args.name)?;
    let new = &args.new;
    if old == *new {
        return Err(Failure::new(format!("machine `{old}` has that name already")));
    }
    let resumed = !context.store.has(&old)? && is_half_renamed(context, &old, new);
    if !resumed {
        // Report an unknown name before waiting for any lock.
        context.store.load(&old)?;
    }
    let mut both = [&old, new];
    // Take the locks in a fixed order, so that two renames cannot deadlock.
    both.sort();
    let _locks = both.into_iter().map(|name| context.lock(name)).collect::<Result<Vec<_>, _>>()?;
    if !resumed {
        check(context, &Machine::load(context, &old)?, new)?;
        context.store.rename(&old, new)?;
    }
    let printer = Printer::new(new);
    let mut machine = take_name(context, new)?;
    socket::follow_rename(context, &old, &machine);
    printer.step(&format!("was called {old}"));
    if machine.state(STATE_LIMIT)? == State::Running {
        apply_name(context, &mut machine, &printer);
        eprintln!("hint: a shell that was pointed to it needs `eval $(rmachine env {new})`");
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns whether an earlier rename was interrupted after moving the directory but before updating its contents.
fn is_half_renamed(context: &Context, old: &MachineName, new: &MachineName) -> bool {
    context.store.load(new).is_ok_and(|record| record.driver["MachineName"] == old.as_str())
}

/// Checks that the whole rename is possible, before anything is written.
fn check(context: &Context, machine: &Machine, new: &MachineName) -> Result<(), Failure> {
    let name = &machine.record.name;
    machine.driver.renamed(new)?;
    if let Some(cluster) = &machine.record.host_options.cluster {
        return Err(Failure::new(format!(
            "machine `{name}` is a member of cluster `{cluster}`, which knows it by its name"
        ))
        .hint(format!(
            "take it off first with `rmachine cluster leave {name}`, and let it join again under its new name"
        )));
    }
    refuse_unfinished(machine)?;
    refuse_taken(context, new)?;
    identity::require(context, machine)
}

/// Fails if this name is already taken.
pub(crate) fn refuse_taken(context: &Context, name: &MachineName) -> Result<(), Failure> {
    if context.store.has(name)? {
        return Err(
            Failure::compat(format!("Docker machine \"{name}\" already exists")).hint("choose another name")
        );
    }
    Ok(())
}

/// Rewrites everything that depends on the machine's name: the record, the certificate, and the settings that the
/// machine receives at its next start.
fn take_name(context: &Context, name: &MachineName) -> Result<Machine, Failure> {
    let machine = Machine::load(context, name)?;
    let driver = machine.driver.renamed(name)?;
    let record = in_directory_of(Record { driver, ..machine.record }, name);
    context.store.save(&record)?;
    let machine = Machine::of(context, record)?;
    identity::write(context, &machine, ignition::stored(&machine)?.as_ref(), false)?;
    Ok(machine)
}

/// Returns `record` renamed to `name`, with the paths of the machine's own files moved to `machines/NAME/`.
pub(crate) fn in_directory_of(mut record: Record, name: &MachineName) -> Record {
    let options = &mut record.host_options;
    let auth = &mut options.auth_options;
    for path in
        [&mut auth.server_cert_path, &mut auth.server_key_path, &mut auth.store_path, &mut options.ignition]
    {
        let mut parts = path.splitn(3, '/');
        if let (Some("machines"), Some(_), file) = (parts.next(), parts.next(), parts.next()) {
            *path = match file {
                Some(file) => format!("machines/{name}/{file}"),
                None => format!("machines/{name}"),
            };
        }
    }
    record.name = name.clone();
    record
}

/// Applies the new name on a running machine. If a step fails, that part of the rename takes effect at the machine's
/// next start instead.
fn apply_name(context: &Context, machine: &mut Machine, printer: &Printer) {
    let name = machine.record.name.clone();
    let host = name.host_name();
    // A machine's name needs no quoting, because it has no characters that are special to a shell.
    let applied = run_as_root(machine, &format!("echo {host} > /etc/hostname && hostname {host}"))
        .and_then(|()| renew(context, machine, false));
    match applied {
        Ok(()) => printer.step("knows its new name"),
        Err(failure) => {
            printer.step(&format!(
                "warning: it learns its new name at its next start only: {}",
                failure.message
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use machine_types::{AuthOptions, CONFIG_VERSION, HostOptions, Progress};

    use super::*;

    #[test]
    fn paths_follow_the_name_and_those_elsewhere_stay() {
        let name: MachineName = "new".parse().expect("a name");
        let record = Record {
            config_version: CONFIG_VERSION,
            name: "old".parse().expect("a name"),
            id: uuid::Uuid::nil(),
            created: String::new(),
            progress: Progress::Done,
            driver_name: "qemu".into(),
            driver: serde_json::Value::Null,
            host_options: HostOptions {
                ignition: "machines/old/extra.ign".into(),
                auth_options: AuthOptions {
                    server_cert_path: "machines/old/server.pem".into(),
                    server_key_path: "/elsewhere/machines/old/key.pem".into(),
                    store_path: "machines/old".into(),
                    ..AuthOptions::default()
                },
                ..HostOptions::default()
            },
        };
        let HostOptions { ignition, auth_options, .. } = in_directory_of(record, &name).host_options;
        assert_eq!(
            [
                &ignition,
                &auth_options.server_cert_path,
                &auth_options.server_key_path,
                &auth_options.store_path
            ],
            [
                "machines/new/extra.ign",
                "machines/new/server.pem",
                "/elsewhere/machines/old/key.pem",
                "machines/new"
            ]
        );
    }
}
