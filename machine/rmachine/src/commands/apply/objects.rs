//! Compares, stores and removes a cluster's objects other than machines. If the file has no key for a kind of object,
//! objects of that kind are not even read from the cluster.

use std::sync::Once;

use apply_core::file::flags::Setting;
use apply_core::{Desired, Kind, Object};
use machine_cluster::kv::Kv;
use machine_cluster::{addresses, kubernetes};
use machine_control::failure::Failure;
use machine_kubernetes::{Settings, ranges};

use super::{Run, arguments, ports, stacks, units, users};
use crate::commands::cluster;
use crate::kubernetes_flags;

pub(super) fn desire(run: &Run<'_>, desired: &mut Desired) -> Result<(), Failure> {
    let file = &run.input.file;
    desired.objects.extend(run.input.backups.iter().map(super::backups::object));
    if file.users.is_some() {
        desired.listed.insert(Kind::User);
        desired.objects.extend(users::desired(run.input)?);
    }
    if let Some(addresses) = &file.addresses {
        desired.listed.insert(Kind::Address);
        desired.objects.extend(addresses.iter().map(|it| Object::new(Kind::Address, it.to_string(), "")));
    }
    if let Some((settings, place)) = &file.kubernetes {
        let settings = desired_kubernetes(run, settings, desired.machines.len())
            .map_err(|failure| run.input.at(place, failure))?;
        desired.objects.push(kubernetes_object(&settings));
    }
    if file.units.is_some() {
        desired.listed.insert(Kind::Unit);
        desired.objects.extend(run.input.units.iter().map(units::Unit::object));
    }
    if file.ports.is_some() {
        desired.listed.insert(Kind::Port);
        desired.objects.extend(ports::desired(run.input));
    }
    if file.stacks.is_some() {
        desired.listed.extend([Kind::Stack, Kind::Service]);
        desired.objects.extend(run.input.stacks.iter().map(stacks::Stack::object));
    }
    Ok(())
}

pub(super) fn observe(run: &Run<'_>) -> Result<Vec<Object>, Failure> {
    let file = &run.input.file;
    let kv = Kv::of(run.context, run.cluster)?;
    let mut objects = Vec::new();
    if file.stacks.is_some() {
        objects.extend(stacks::observe(run)?);
    }
    if file.units.is_some() {
        objects.extend(units::observe(run, &kv)?);
    }
    if file.kubernetes.is_some()
        && let Some(record) = kubernetes::started(run.context, run.cluster)?
    {
        // The record has the new settings before the programs run them, so an interrupted step must be planned again.
        objects.push(if kubernetes::setup::is_unfinished(run.context, run.cluster)? {
            Object::new(Kind::Kubernetes, "", "unfinished")
        } else {
            kubernetes_object(&record.settings)
        });
    }
    if file.addresses.is_some() {
        let held = addresses::list(&kv, |_| true)?;
        objects.extend(held.iter().map(|it| Object::new(Kind::Address, it.address.to_string(), "")));
    }
    if file.backups.is_some() {
        objects.push(super::backups::observe(run)?);
    }
    if file.users.is_some() {
        objects.extend(users::observe(run)?);
    }
    Ok(objects)
}

/// Returns a message for each object that matches the file but is not running. No step of a plan can fix such an
/// object.
pub(super) fn problems(run: &Run<'_>) -> Result<Vec<String>, Failure> {
    let kv = Kv::of(run.context, run.cluster)?;
    let mut problems = units::failures(run, &kv)?;
    for (note, is_waiting) in kv.volume_notes()? {
        let mut stacks = run.input.file.stacks.iter().flatten();
        if is_waiting && stacks.any(|stack| note.starts_with(&format!("{}_", stack.name))) {
            problems.push(note);
        }
    }
    // Check for stranded services too, because the swarm takes a moment to notice that a service's node is gone.
    for name in stacks::stranded(run)? {
        problems.push(format!("service {name} does not run: see `docker service ps {name}`"));
    }
    Ok(problems)
}

pub(super) fn store(run: &Run<'_>, kind: Kind, name: &str) -> Result<(), Failure> {
    match kind {
        Kind::Backups => super::backups::store(run),
        Kind::Address => cluster_command(run, ["address", "add", name]),
        Kind::Kubernetes => {
            let settings = run.input.file.kubernetes.iter().flat_map(|(settings, _)| settings);
            let head = ["kubernetes".to_owned(), format!("--timeout={}", run.args.timeout)];
            cluster_command(run, head.into_iter().chain(settings.flat_map(Setting::words)))
        }
        Kind::User => users::store(run, name),
        Kind::Unit => units::store(run, name),
        Kind::Port => ports::open(run, name),
        Kind::Stack => stacks::deploy(run, name),
        _ => Err(Failure::new("this step is not supported")),
    }
}

pub(super) fn delete(run: &Run<'_>, kind: Kind, name: &str) -> Result<(), Failure> {
    match kind {
        Kind::Address => cluster_command(run, ["address", "rm", name]),
        Kind::User => users::remove(run, name),
        Kind::Unit => units::fleetctl(run, &["destroy", "--", name]),
        Kind::Port => ports::close(run, name),
        Kind::Stack => stacks::remove(run, name),
        Kind::Service => stacks::remove_service(run, name),
        _ => Err(Failure::new("this step is not supported")),
    }
}

/// Runs a command below `rmachine cluster` on the file's cluster, which `words` must not name.
pub(super) fn cluster_command(
    run: &Run<'_>,
    words: impl IntoIterator<Item = impl Into<String>>,
) -> Result<(), Failure> {
    let words = words.into_iter().map(Into::into).chain([format!("--cluster={}", run.cluster)]);
    cluster::run(run.context, &arguments(words)?).map(drop)
}

/// Returns the Kubernetes settings that would result from running `cluster kubernetes` with these flags.
fn desired_kubernetes(run: &Run<'_>, flags: &[Setting], nodes: usize) -> Result<Settings, Failure> {
    let request = arguments::<kubernetes_flags::Flags>(flags.iter().flat_map(Setting::words))?.request()?;
    let present = kubernetes::installed(run.context, run.cluster)?.map(|record| record.settings);
    let mut settings = request.settings(run.cluster, present.as_ref())?;
    if let Some(encryption) = flags.iter().find(|setting| setting.flag == "kubernetes-encryption") {
        settings.set_encrypted(encryption.values == ["on"]);
    }
    ranges::check_room(settings.pod_range, nodes)?;
    let named =
        Vec::from_iter(request.software.flags.iter().filter_map(|flag| Some(flag.split_once('=')?.0)));
    static NOTED: Once = Once::new();
    NOTED.call_once(|| {
        for (program, kept) in settings.flags.iter().filter(|(it, _)| !named.contains(&it.as_str())) {
            if !kept.is_empty() {
                eprintln!("note: {program} keeps `{}`; `{program}=` in `flag` removes that", kept.join(" "));
            }
        }
    });
    Ok(settings)
}

fn kubernetes_object(settings: &Settings) -> Object {
    Object::new(Kind::Kubernetes, "", serde_json::json!(settings).to_string())
}
