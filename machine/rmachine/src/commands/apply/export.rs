//! `rmachine cluster export`: writes the cluster file for an existing cluster, with its units and configs beside it.
//! Applying the result changes nothing. Settings that cannot be read back, or may be secrets, are only mentioned in a
//! comment.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::ExitCode;

use apply_core::file::flags;
use apply_core::{ObservedMachine, Role};
use clap::Args;
use fleet_unit::TargetState;
use machine_cluster::kv::Kv;
use machine_cluster::{addresses, backups, cluster, kubernetes, quorum, users};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::joined::provider;
use machine_control::machine::Machine;
use machine_kubernetes::{Network, Settings};
use machine_types::MachineName;
use machine_workstation::settings::without_password;
use serde_json::json;

use super::host::{self, JOINED};
use super::{observe, options, steps, units};
use crate::commands::create::from_file::gets_our_image_by_default;
use crate::commands::set::engine;
use crate::deploy::swarm::stack_of;
use crate::manager::Manager;

const FILE: &str = "cluster.yaml";
const SCHEMA: &str = "cluster.schema.json";
/// The flags of a local machine that are not exported, because rmachine chose their stored values to suit this
/// workstation.
const CHOSEN: [&str; 4] = ["ssh-port", "engine-port", "program", "image"];

/// Flags of `cluster export`.
#[derive(Debug, Args)]
pub(crate) struct Export {
    /// Name of the cluster [default: the current one]
    #[arg(long = "cluster", value_name = "NAME", required = false)]
    name: MachineName,
    /// Output directory for cluster.yaml and the files it refers to
    dir: PathBuf,
}

/// The contents of the exported files, by their paths in the directory.
type Files = BTreeMap<String, String>;

pub(crate) fn run(context: &Context, Export { name, dir }: &Export) -> Result<ExitCode, Failure> {
    cluster::load(context, name)?;
    let machines = observe::membership(context, name, &[])?.machines;
    quorum::require_majority(context, &cluster::load(context, name)?)?;
    let _keys = kubernetes::borrowed::keys(context, name);
    let kv = Kv::of(context, name)?;
    let mut files = Files::from([(SCHEMA.to_owned(), format!("{:#}\n", host::schema()?))]);
    let mut lines =
        vec![format!("# yaml-language-server: $schema={SCHEMA}"), format!("name: {}", scalar(name))];
    lines.extend(machine_lines(context, machines, &mut files)?);
    if let Some(record) = kubernetes::installed(context, name)? {
        lines.extend(kubernetes_lines(&record.settings));
    }
    // Errors are ignored, because older managers do not support floating addresses.
    if let Ok(held @ [_, ..]) = addresses::list(&kv, |_| true).as_deref() {
        lines.push(format!("addresses: {}", list(held.iter().map(|it| it.address))));
    }
    match backups::settings(context, name) {
        Ok(settings) => lines.extend(backup_lines(&settings)),
        Err(failure) => eprintln!("warning: `backups` is left out: {}", failure.message),
    }
    match super::users::current(context, name) {
        Ok(users) => lines.extend(user_lines(&users)),
        Err(failure) => eprintln!("warning: `users` is left out: {}", failure.message),
    }
    lines.extend(unit_lines(&kv, &mut files)?);
    let services = Manager::of(context, name, &[])?.list("/services")?;
    let stacks: BTreeSet<&str> = services.iter().filter_map(stack_of).collect();
    if !stacks.is_empty() {
        lines.push("# A swarm does not keep Compose files. Name yours here:\n# stacks:".into());
        lines.extend(stacks.iter().map(|stack| format!("#   {}: compose.yaml", scalar(stack))));
    }
    files.insert(FILE.into(), lines.join("\n") + "\n");

    if let Some(path) = files.keys().map(|file| dir.join(file)).find(|path| path.symlink_metadata().is_ok()) {
        return Err(Failure::new(format!("{} exists already", path.display())).hint("name another directory"));
    }
    for (file, content) in &files {
        let path = dir.join(file);
        std::fs::create_dir_all(path.parent().unwrap_or(dir))
            .map_err(|error| Failure::because(format!("could not create {}", path.display()), &error))?;
        machine_store::write_atomic(&path, content.as_bytes(), 0o600)?;
        say!("{}", path.display());
    }
    eprintln!("hint: read the files before you commit them: units and configs may hold secrets");
    Ok(ExitCode::SUCCESS)
}

/// Renders the entries of `machines`. Machines that differ only in their names share an entry.
fn machine_lines(
    context: &Context,
    mut machines: Vec<ObservedMachine>,
    files: &mut Files,
) -> Result<Vec<String>, Failure> {
    machines.sort_by_key(|found| found.role == Role::Worker);
    let mut entries: Vec<(Vec<String>, Vec<MachineName>)> = Vec::new();
    for found in machines {
        let mut keys = vec![format!("role: {}", steps::noun(found.role))];
        if !found.labels.is_empty() {
            let pairs = found.labels.iter().map(|(key, value)| format!("{}: {}", scalar(key), scalar(value)));
            keys.push(format!("labels: {{ {} }}", pairs.collect::<Vec<_>>().join(", ")));
        }
        let machine = observe::has_record(context, &found.name)?.then(|| Machine::load(context, &found.name));
        let original =
            machine.transpose()?.and_then(|it| provider::with_options(context, &it).ok().flatten());
        match original {
            Some(machine) => keys.extend(option_lines(&machine, files)?),
            None => keys.push(format!("driver: {JOINED}")),
        }
        match entries.iter_mut().find(|(others, _)| *others == keys) {
            Some((_, names)) => names.push(found.name),
            None => entries.push((keys, vec![found.name])),
        }
    }
    let mut lines = vec!["machines:".to_owned()];
    for (keys, names) in entries {
        lines.push(format!("  - names: {}", list(names)));
        lines.extend(keys.iter().map(|key| format!("    {key}")));
    }
    Ok(lines)
}

fn option_lines(machine: &Machine, files: &mut Files) -> Result<Vec<String>, Failure> {
    let mut lines = vec![format!("driver: {}", scalar(&machine.record.driver_name))];
    if gets_our_image_by_default(machine.kind) && options::has_own_linux(machine) {
        lines.push("hostos: false".into());
    }
    if !machine.driver.arch().is_amd64() {
        lines.push(format!("arch: {}", machine.driver.arch()));
    }
    lines.extend(options::sizes(machine).iter().map(|(key, size)| format!("{key}: {size}")));
    for (flag, values) in options::stored_flags(machine) {
        let key = flags::key(&flag);
        let is_chosen =
            machine.kind.hypervisor().is_some() && CHOSEN.contains(&options::own_name(machine, &flag));
        let is_default = values.is_empty() || values == options::defaults(&flag);
        if is_chosen || is_default || options::canonical(key) != key {
            continue;
        }
        lines.push(if flags::is_switch(&flag) {
            format!("{key}: true")
        } else if flags::may_be_path(&flag) && values[0].starts_with("machines/") {
            // This path is the machine's own key, which is not exported.
            continue;
        } else {
            setting(key, &values, flags::is_list(&flag))
        });
    }
    let engine = engine::lists(&machine.record.host_options.engine_options);
    lines.extend(
        engine.filter(|(_, values)| !values.is_empty()).map(|(key, values)| setting(key, values, true)),
    );
    if let Some(config) = options::config(machine)? {
        let same = files.iter().find(|(_, content)| **content == config).map(|(path, _)| path.clone());
        let path = same.unwrap_or_else(|| format!("{}.ign", machine.record.name));
        lines.push(format!("ignition: {path}"));
        files.insert(path, config);
    }
    Ok(lines)
}

fn setting(key: &str, values: &[String], is_list: bool) -> String {
    if key == "engine-env" || values.iter().any(|value| without_password(value) != *value) {
        return format!("# {key} is left out, because it may hold a secret.");
    }
    format!("{key}: {}", if is_list { list(values) } else { scalar(&values[0]) })
}

fn kubernetes_lines(settings: &Settings) -> [String; 7] {
    let flags = settings
        .flags
        .iter()
        .flat_map(|(program, flags)| flags.iter().map(move |it| format!("{program}={it}")));
    [
        "kubernetes:".to_owned(),
        format!("  version: {}", settings.version),
        format!("  network: {}", if settings.network == Network::Cni { "cni" } else { "builtin" }),
        format!("  encryption: {}", scalar(if settings.is_encrypted() { "on" } else { "off" })),
        format!("  flag: {}", list(flags)),
        format!("  pod-range: {}", settings.pod_range),
        format!("  service-range: {}", settings.service_range),
    ]
}

fn backup_lines(settings: &backup_core::Settings) -> Vec<String> {
    let mut lines = vec![
        "backups:".to_owned(),
        format!("  every: {}", scalar(backup_core::format_every(settings.every))),
        format!("  keep: {}", settings.keep),
    ];
    if let Some(backup_core::Upload { bucket, recipient, volumes, .. }) = &settings.upload {
        lines.push(format!("  to: {}", bucket.location));
        lines.extend(bucket.endpoint.iter().map(|url| format!("  endpoint: {}", scalar(url))));
        lines.push(format!("  region: {}", scalar(&bucket.region)));
        lines.push(format!("  recipient: {}", scalar(recipient)));
        lines.push(format!("  volumes: {}", scalar(if *volumes { "on" } else { "off" })));
        lines.push("  access-key-id: { env: AWS_ACCESS_KEY_ID }".into());
        lines.push("  secret-access-key: { env: AWS_SECRET_ACCESS_KEY }".into());
    }
    lines
}

fn user_lines(users: &[users::Listed]) -> Vec<String> {
    let mut lines = Vec::from_iter((!users.is_empty()).then(|| "users:".to_owned()));
    for user in users {
        let mut keys = vec![format!("role: {}", user.role)];
        keys.extend(user.reusable.then(|| "ci: true".to_owned()));
        keys.extend(user.namespace.iter().map(|namespace| format!("namespace: {}", scalar(namespace))));
        keys.extend(user.scope.iter().flat_map(super::users::scope_keys));
        lines.push(format!("  {}: {{ {} }}", scalar(&user.name), keys.join(", ")));
    }
    lines
}

fn unit_lines(kv: &Kv, files: &mut Files) -> Result<Vec<String>, Failure> {
    let stored = units::stored(kv)?;
    let autoscalers = kv.fleet("/autoscale").unwrap_or_default();
    let is_scaled =
        |name: &str| autoscalers["autoscalers"].as_array().into_iter().flatten().any(|it| it["name"] == name);
    let mut items = Vec::new();
    let mut comments = Vec::new();
    for (name, (options, state)) in &stored {
        let template = name.template().and_then(|template| stored.get_key_value(&template));
        if template.is_some_and(|(template, _)| is_scaled(template.as_str())) {
            continue;
        }
        let path = format!("units/{name}");
        match state {
            TargetState::Inactive if !name.is_template() => {
                comments.push(format!("# {path} is inactive, and left out."))
            }
            TargetState::Loaded => items.push(format!("  - {{ file: {}, state: loaded }}", scalar(&path))),
            _ => items.push(format!("  - {}", scalar(&path))),
        }
        if !template.is_some_and(|(_, (content, _))| content.same_as(options)) {
            files.insert(path, options.to_text());
        }
    }
    let head = (!items.is_empty()).then(|| "units:".to_owned());
    Ok(head.into_iter().chain(items).chain(comments).collect())
}

fn list(items: impl IntoIterator<Item = impl ToString>) -> String {
    format!("[{}]", items.into_iter().map(scalar).collect::<Vec<_>>().join(", "))
}

/// Formats a YAML scalar, with quotes unless every YAML parser would read it as the same string.
fn scalar(value: impl ToString) -> String {
    let text = value.to_string();
    let is_word = text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_./=@".contains(c));
    let is_keyword =
        ["null", "true", "false", "yes", "no", "on", "off", "y", "n"].contains(&text.to_lowercase().as_str());
    if is_word && !is_keyword { text } else { json!(text).to_string() }
}
