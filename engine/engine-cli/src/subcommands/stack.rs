//! `docker stack`. [`crate::stack_file`] interprets the stack files.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use quiet_stdout::say;
use serde_json::{Value, json};

use super::Takes::{AtLeast, Exactly, Nothing};
use super::converge::{self, Goal};
use super::{Subcommand, filter, format, quiet, secret, service, subcommand, tasks};
use crate::display::{natural, text};
use crate::flags::{Options, flag, list, one};
use crate::format::{Row, listing};
use crate::http::{Body, CliError, Client, escape};
use crate::lists::filters;
use crate::spec::at;
use crate::stack_file::{Host, IMAGE_LABEL, NAMESPACE_LABEL, Object, Stack, compose, is_predefined};

/// How long `rm --detach=false` waits for tasks to stop.
const STOP_LIMIT: Duration = Duration::from_secs(3600);

pub(super) fn subcommands() -> Vec<Subcommand> {
    let detach = || flag("detach", Some('d'), "Do not wait for the tasks").default_value("true");
    let deploy_flags = vec![
        list("compose-file", Some('c'), "Stack file, or - for stdin; a later one overrides")
            .value_delimiter(','),
        detach(),
        flag("prune", None, "Remove services that the files no longer have"),
        quiet("Show no progress"),
        one("resolve-image", None, "When to pin images to digests: always, changed or never")
            .default_value("always"),
        service::registry_auth(),
    ];
    let list_flags = vec![filter(), format(), quiet("Only display IDs")];
    vec![
        subcommand("stack deploy", "Deploy or update a stack", "STACK", Exactly(1), deploy_flags, deploy),
        subcommand("stack ls", "List stacks", "", Nothing, vec![format()], ls),
        subcommand("stack ps", "List the tasks of a stack", "STACK", Exactly(1), tasks::flags(), ps),
        subcommand("stack rm", "Remove stacks", "STACK [STACK...]", AtLeast(1), vec![detach()], rm),
        subcommand(
            "stack services",
            "List the services of a stack",
            "STACK",
            Exactly(1),
            list_flags,
            services,
        ),
    ]
}

struct ThisHost {
    is_strict: bool,
}

impl Host for ThisHost {
    fn variable(&self, name: &str) -> Option<String> {
        std::env::var(name).ok()
    }

    fn is_strict(&self) -> bool {
        self.is_strict
    }

    fn lines(&self, path: &Path) -> Result<Vec<String>, String> {
        crate::config::lines(&path.to_string_lossy()).map_err(|error| error.to_string())
    }
}

fn load(name: &str, files: &[String], host: &ThisHost) -> Result<Stack, CliError> {
    let first = files
        .first()
        .ok_or_else(|| CliError::Usage("specify a Compose file (with --compose-file)".into()))?;
    let first = std::path::absolute(first).map_err(|error| CliError::Usage(format!("{first}: {error}")))?;
    let mut stack = Stack::new(name, first.parent().unwrap_or(&first).to_owned());
    for file in files {
        let bytes = secret::read(file.as_ref())?;
        let content = text_input::decode(&bytes).map_err(|error| error.to_string());
        let added = content.and_then(|content| stack.add(&content, host));
        added.map_err(|problem| CliError::Usage(format!("{file}: {problem}")))?;
    }
    Ok(stack)
}

/// What a deploy of a stack's files would do.
#[non_exhaustive]
pub struct CheckedStack {
    /// The specs that a deploy would store, each with its kind: `secret`, `config`, `network` or `service`. The specs
    /// contain the secrets' data, and use names in place of IDs.
    pub specs: Vec<(&'static str, Value)>,
    /// A message for each part of the files that a deploy would ignore.
    pub warnings: Vec<String>,
    /// A message for each part of the files that Docker Compose reads differently, so that the specs are not what the
    /// author of a Compose file expects.
    pub needs_compose: Vec<String>,
}

impl CheckedStack {
    /// Accepts the mounted paths of this computer, for machines that see them through a share.
    pub fn accept_local_paths(&mut self) {
        self.needs_compose.retain(|reason| !reason.ends_with(compose::LOCAL_PATH));
    }
}

/// Checks a stack's files without an engine. Unlike in a deploy, it is an error if a variable is not set and has no
/// default, or if a port is limited to a host address.
pub fn check_stack(name: &str, paths: &[String]) -> Result<CheckedStack, String> {
    let stack = load(name, paths, &ThisHost { is_strict: true }).map_err(|error| error.to_string())?;
    let mut specs = files(&stack).map_err(|error| error.to_string())?;
    specs.extend(stack.networks()?.into_iter().filter_map(|network| Some(("network", network.spec?))));
    specs.extend(stack.services(&|_, name| Ok(name.to_owned()))?.into_iter().map(|spec| ("service", spec)));
    let mut warnings: Vec<_> = stack.warnings.iter().cloned().chain(stack.ignored_restarts()).collect();
    if paths.first().is_some_and(|first| Path::new(first).with_file_name(".env").is_file()) {
        warnings.push("Ignoring .env: export the variables that the Compose files use".to_owned());
    }
    Ok(CheckedStack { specs, warnings, needs_compose: needs_compose(paths)? })
}

fn needs_compose(paths: &[String]) -> Result<Vec<String>, String> {
    let first = std::path::absolute(&paths[0]).map_err(|error| format!("{}: {error}", paths[0]))?;
    let host = ThisHost { is_strict: true };
    let dot_env = first.with_file_name(".env");
    let dot_env = if dot_env.is_file() { host.lines(&dot_env)? } else { Vec::new() };
    let mut reasons = Vec::new();
    // Standard input has been read already.
    for path in paths.iter().filter(|path| *path != "-") {
        let content = text_input::read(path).map_err(|error| format!("{path}: {error}"))?;
        let directory = first.parent().unwrap_or(&first);
        reasons.extend(compose::differences(&content, directory, &dot_env, &host)?);
    }
    Ok(reasons)
}

/// Returns the specs of [`check_stack`].
pub fn stack_specs(name: &str, paths: &[String]) -> Result<Vec<(&'static str, Value)>, String> {
    check_stack(name, paths).map(|stack| stack.specs)
}

fn label(stack: &str) -> Result<(&'static str, String), CliError> {
    if stack.trim().is_empty() {
        return Err(CliError::Usage(format!("invalid stack name: {stack:?}")));
    }
    Ok(("label", format!("{NAMESPACE_LABEL}={stack}")))
}

/// A stack's objects of one kind, by name.
fn members(client: &Client, kind: &str, stack: &str) -> Result<BTreeMap<String, Value>, CliError> {
    let filter = escape(&json!({ "label": { label(stack)?.1: true } }).to_string());
    let name = |object: &Value| text(object.get("Name").unwrap_or(&object["Spec"]["Name"]));
    let listed = client.recent().list(&format!("/{kind}s?filters={filter}"))?;
    Ok(listed.into_iter().map(|object| (name(&object), object)).collect())
}

fn deploy(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let name = options.arg(0);
    let resolve = options.text("resolve-image");
    if !matches!(resolve.as_str(), "always" | "changed" | "never") {
        return Err(options.wrong("resolve-image", &resolve, "use always, changed or never"));
    }
    // Find all errors in the Compose files before changing anything.
    let stack = load(&name, &options.many("compose-file"), &ThisHost { is_strict: false })?;
    stack.warnings.iter().for_each(|warning| eprintln!("{warning}"));
    let files = files(&stack)?;
    let networks = stack.networks().map_err(CliError::Usage)?;
    let is_own =
        |kind: &str, name: &str| files.iter().any(|(its, spec)| *its == kind && spec["Name"] == name);
    let lookup = |kind: &str, name: &str| service::lookup(client, kind, name);
    let checked =
        stack.services(&|kind, name| if is_own(kind, name) { Ok(String::new()) } else { lookup(kind, name) });
    let checked = checked.map_err(CliError::Usage)?;
    let existing = members(client, "service", &name)?;
    create_networks(client, &name, &networks)?;
    if options.is_set("prune")? {
        for (name, old) in
            existing.iter().filter(|(name, _)| !checked.iter().any(|spec| spec["Name"] == **name))
        {
            remove(client, "service", name, old)?;
        }
    }
    for (kind, spec) in &files {
        store_file(client, kind, spec)?;
    }
    let mut ids = Vec::new();
    for mut spec in stack.services(&lookup).map_err(CliError::Usage)? {
        let name = text(&spec["Name"]);
        let old = existing.get(&name);
        let mut is_resolved = resolve != "never";
        match old {
            None => say!("Creating service {name}"),
            Some(old) => {
                say!("Updating service {name} (id: {})", text(&old["ID"]));
                let template = &old["Spec"]["TaskTemplate"];
                *at(&mut spec, "T.ForceUpdate") = template["ForceUpdate"].clone();
                if resolve != "always" && spec["Labels"][IMAGE_LABEL] == old["Spec"]["Labels"][IMAGE_LABEL] {
                    *at(&mut spec, "C.Image") = template["ContainerSpec"]["Image"].clone();
                    is_resolved = false;
                }
            }
        }
        let submitted = service::submit(client, options, spec, old, is_resolved);
        ids.push(
            submitted
                .map_err(|error| CliError::Usage(format!("failed to deploy service {name}: {error}")))?,
        );
    }
    converge::wait(client, options, &ids, Goal::Spec)
}

/// Returns the kind and spec of each secret and config that the stack itself defines.
fn files(stack: &Stack) -> Result<Vec<(&'static str, Value)>, CliError> {
    let mut files = Vec::new();
    for kind in ["secret", "config"] {
        for Object { name, spec, file } in stack.files(kind).map_err(CliError::Usage)? {
            let Some(mut spec) = spec else { continue };
            match file {
                Some(file) => spec["Data"] = secret::data(&file)?,
                None if spec["Driver"].is_object() => {}
                None => {
                    return Err(CliError::Usage(format!("{kind} {name} needs a file, or external: true")));
                }
            }
            files.push((kind, spec));
        }
    }
    Ok(files)
}

fn store_file(client: &Client, kind: &str, spec: &Value) -> Result<(), CliError> {
    let name = text(&spec["Name"]);
    let path = match client.get(&format!("/{kind}s/{}", escape(&name))) {
        Ok(old) if old["Spec"]["Name"] == name => {
            format!("/{kind}s/{}/update?version={}", text(&old["ID"]), old["Version"]["Index"])
        }
        Ok(_) | Err(CliError::Daemon { status: 404, .. }) => {
            say!("Creating {kind} {name}");
            format!("/{kind}s/create")
        }
        Err(error) => return Err(error),
    };
    let stored = client.send("POST", &path, Body::Json(spec));
    stored.map(drop).map_err(|error| CliError::Usage(format!("failed to store {kind} {name}: {error}")))
}

fn create_networks(client: &Client, stack: &str, networks: &[Object]) -> Result<(), CliError> {
    for Object { name, .. } in networks.iter().filter(|it| it.spec.is_none() && !is_predefined(&it.name)) {
        let problem = match client.get(&format!("/networks/{}", escape(name))) {
            Ok(network) if network["Scope"] == "swarm" => continue,
            Ok(_) => "it is not in the scope of the swarm",
            Err(CliError::Daemon { status: 404, .. }) => {
                "could not be found; create it with --driver overlay"
            }
            Err(error) => return Err(error),
        };
        return Err(CliError::Usage(format!("network \"{name}\" is declared as external, but {problem}")));
    }
    let existing = members(client, "network", stack)?;
    for Object { name, spec, .. } in networks.iter().filter(|it| !existing.contains_key(&it.name)) {
        let Some(spec) = spec else { continue };
        say!("Creating network {name}");
        let created = client.recent().send("POST", "/networks/create", Body::Json(spec));
        created.map_err(|error| CliError::Usage(format!("failed to create network {name}: {error}")))?;
    }
    Ok(())
}

fn remove(client: &Client, kind: &str, name: &str, object: &Value) -> Result<(), CliError> {
    say!("Removing {kind} {name}");
    let id = text(object.get("ID").unwrap_or(&object["Id"]));
    client.send("DELETE", &format!("/{kind}s/{id}"), Body::None).map(drop)
}

fn rm(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let waits = !options.is_set("detach")?;
    Ok(crate::life::each(options, |stack| {
        let mut found = false;
        let mut failed = false;
        for kind in ["service", "secret", "config", "network"] {
            for (name, object) in members(client, kind, stack)? {
                found = true;
                if let Err(error) = remove(client, kind, &name, &object) {
                    eprintln!("Failed to remove {kind} {name}: {error}");
                    failed = true;
                }
            }
        }
        if failed {
            return Err(CliError::Usage(format!("failed to remove some resources from stack: {stack}")));
        } else if !found {
            eprintln!("Nothing found in stack: {stack}");
        }
        if waits { wait_for_tasks(client, stack) } else { Ok(()) }
    }))
}

fn wait_for_tasks(client: &Client, stack: &str) -> Result<(), CliError> {
    let filter = escape(&json!({ "label": { label(stack)?.1: true } }).to_string());
    let ended = ["complete", "shutdown", "failed", "rejected", "remove", "orphaned"];
    let has_ended = |task: &Value| ended.iter().any(|state| task["Status"]["State"] == *state);
    let start = Instant::now();
    while !client.list(&format!("/tasks?filters={filter}"))?.iter().all(has_ended) {
        if start.elapsed() > STOP_LIMIT {
            return Err(CliError::Usage(format!("tasks of stack {stack} still run after an hour")));
        }
        std::thread::sleep(Duration::from_millis(250));
    }
    Ok(())
}

fn ls(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let mut stacks = BTreeMap::new();
    for service in client.list("/services")? {
        if let Some(name) = service["Spec"]["Labels"][NAMESPACE_LABEL].as_str() {
            *stacks.entry((natural(name), name.to_owned())).or_insert(0) += 1;
        }
    }
    let row = |((_, name), count): ((_, String), u32)| Row {
        fields: json!({ "Name": name, "Services": count.to_string() }),
        labels: Value::Null,
    };
    let table: Vec<Row> = stacks.into_iter().map(row).collect();
    listing(&table, options, "{{.Name}}\t{{.Services}}", &[("Name", "NAME"), ("Services", "SERVICES")])
}

fn ps(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let filters = filters(options, "filter", &[label(&options.arg(0))?])?;
    match client.list(&format!("/tasks?filters={filters}"))? {
        tasks if tasks.is_empty() => {
            Err(CliError::Usage(format!("nothing found in stack: {}", options.arg(0))))
        }
        tasks => tasks::show(client, options, tasks),
    }
}

fn services(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    if members(client, "service", &options.arg(0))?.is_empty() {
        eprintln!("Nothing found in stack: {}", options.arg(0));
        return Ok(0);
    }
    tasks::services(client, options, &[label(&options.arg(0))?])
}
