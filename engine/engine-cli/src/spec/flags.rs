//! Defines the flags of `service create` and `service update`, and applies them to a service spec.

use std::collections::BTreeSet;

use clap::Arg;
use serde_json::{Value, json};

use super::Scalar::{self, Bytes, Count, Cpus, Duration, Integer, Ratio, Switch, Text, Words};
use super::lists::List;
use super::{Lookup, at, capabilities, host, items, set_capabilities, sort_by};
use crate::config::pairs;
use crate::display::text;
use crate::flags::{Options, flag, list, one};
use crate::http::CliError;

/// The single-valued flags, each with its name, spec field, format and help text.
#[rustfmt::skip]
const SCALARS: &[(&str, &str, Scalar, &str)] = &[
    ("endpoint-mode", "EndpointSpec.Mode", Text, "vip or dnsrr"),
    ("entrypoint", "C.Command", Words, "Entrypoint instead of the image's"),
    ("health-interval", "C.Healthcheck.Interval", Duration, "Time between checks"),
    ("health-retries", "C.Healthcheck.Retries", Count, "Failures in a row that mean unhealthy"),
    ("health-start-interval", "C.Healthcheck.StartInterval", Duration, "Time between checks at the start"),
    ("health-start-period", "C.Healthcheck.StartPeriod", Duration, "Time in which failures do not count"),
    ("health-timeout", "C.Healthcheck.Timeout", Duration, "Time limit of a check"),
    ("hostname", "C.Hostname", Text, "Host name of the containers"),
    ("init", "C.Init", Switch, "Run an init as process 1"),
    ("limit-cpu", "T.Resources.Limits.NanoCPUs", Cpus, "Most CPUs of a task"),
    ("limit-memory", "T.Resources.Limits.MemoryBytes", Bytes, "Most memory of a task"),
    ("limit-pids", "T.Resources.Limits.Pids", Integer, "Most processes of a task"),
    ("oom-score-adj", "C.OomScoreAdj", Integer, "OOM preference, -1000 to 1000"),
    ("read-only", "C.ReadOnly", Switch, "Mount the root filesystem read-only"),
    ("replicas-max-per-node", "T.Placement.MaxReplicas", Count, "Most tasks on one node"),
    ("reserve-cpu", "T.Resources.Reservations.NanoCPUs", Cpus, "CPUs reserved for a task"),
    ("reserve-memory", "T.Resources.Reservations.MemoryBytes", Bytes, "Memory reserved for a task"),
    ("restart-condition", "T.RestartPolicy.Condition", Text, "none, on-failure or any"),
    ("restart-delay", "T.RestartPolicy.Delay", Duration, "Time before a restart"),
    ("restart-max-attempts", "T.RestartPolicy.MaxAttempts", Count, "Most restarts"),
    ("restart-window", "T.RestartPolicy.Window", Duration, "Time in which restarts are counted"),
    ("rollback-delay", "RollbackConfig.Delay", Duration, "Time between batches"),
    ("rollback-failure-action", "RollbackConfig.FailureAction", Text, "pause or continue"),
    ("rollback-max-failure-ratio", "RollbackConfig.MaxFailureRatio", Ratio, "Share of tasks that may fail"),
    ("rollback-monitor", "RollbackConfig.Monitor", Duration, "Time in which a new task must not fail"),
    ("rollback-order", "RollbackConfig.Order", Text, "start-first or stop-first"),
    ("rollback-parallelism", "RollbackConfig.Parallelism", Count, "Tasks in a batch; 0 for all"),
    ("stop-grace-period", "C.StopGracePeriod", Duration, "Time before a task that stops is killed"),
    ("stop-signal", "C.StopSignal", Text, "Signal that stops a task"),
    ("tty", "C.TTY", Switch, "Allocate a terminal"),
    ("update-delay", "UpdateConfig.Delay", Duration, "Time between batches"),
    ("update-failure-action", "UpdateConfig.FailureAction", Text, "pause, continue or rollback"),
    ("update-max-failure-ratio", "UpdateConfig.MaxFailureRatio", Ratio, "Share of tasks that may fail"),
    ("update-monitor", "UpdateConfig.Monitor", Duration, "Time in which a new task must not fail"),
    ("update-order", "UpdateConfig.Order", Text, "start-first or stop-first"),
    ("update-parallelism", "UpdateConfig.Parallelism", Count, "Tasks in a batch; 0 for all"),
    ("user", "C.User", Text, "USER[:GROUP]"),
    ("workdir", "C.Dir", Text, "Working directory"),
];

/// The flags that `update` offers as `--FLAG-add` and `--FLAG-rm`, each with its name, spec field, list format and help
/// text. A field without a list format is a map.
#[rustfmt::skip]
const COLLECTIONS: &[(&str, &str, Option<List>, &str)] = &[
    ("config", "C.Configs", Some(List::Configs), "Config: NAME or source=,target=,uid=,gid=,mode="),
    ("constraint", "T.Placement.Constraints", Some(List::Texts), "Placement constraint"),
    ("container-label", "C.Labels", None, "Label of the containers"),
    ("dns", "C.DNSConfig.Nameservers", Some(List::Texts), "DNS server"),
    ("dns-option", "C.DNSConfig.Options", Some(List::Texts), "DNS option"),
    ("dns-search", "C.DNSConfig.Search", Some(List::Texts), "DNS search domain"),
    ("env", "C.Env", Some(List::Env), "Environment variable"),
    ("generic-resource", "T.Resources.Reservations.GenericResources", Some(List::Resources), "KIND=COUNT"),
    ("group", "C.Groups", Some(List::Texts), "Supplementary group"),
    ("host", "C.Hosts", Some(List::Hosts), "NAME:ADDRESS for /etc/hosts"),
    ("label", "Labels", None, "Label of the service"),
    ("mount", "C.Mounts", Some(List::Mounts), "Mount: type=,source=,target="),
    ("network", "T.Networks", Some(List::Networks), "Network: NAME or name=,alias="),
    ("placement-pref", "T.Placement.Preferences", Some(List::Preferences), "spread=LABEL"),
    ("publish", "EndpointSpec.Ports", Some(List::Ports), "PUBLISHED:TARGET or published=,target=,protocol=,mode="),
    ("secret", "C.Secrets", Some(List::Secrets), "Secret: NAME or source=,target=,uid=,gid=,mode="),
    ("sysctl", "C.Sysctls", None, "Kernel setting"),
    ("ulimit", "C.Ulimits", Some(List::Ulimits), "NAME=SOFT[:HARD]"),
];

/// The flags that describe a service.
pub(crate) fn flags(is_update: bool) -> Vec<Arg> {
    let short = |name: &str| {
        let has_one = matches!(name, "env" | "label" | "publish" | "tty" | "user" | "workdir");
        if has_one { name.chars().next() } else { None }
    };
    let mut flags = vec![
        list("cap-add", None, "Add a Linux capability"),
        list("cap-drop", None, "Drop a Linux capability"),
        one("health-cmd", None, "Command that checks health"),
        one("log-driver", None, "Log driver"),
        list("log-opt", None, "Option of the log driver"),
        one("max-concurrent", None, "Tasks of a job that run at once"),
        flag("no-healthcheck", None, "Disable the image's health check"),
        one("replicas", None, "Number of tasks"),
    ];
    for &(name, _, scalar, help) in SCALARS {
        flags.push(if scalar == Switch {
            flag(name, short(name), help)
        } else {
            one(name, short(name), help)
        });
    }
    for &(name, _, _, help) in COLLECTIONS {
        if is_update {
            flags.push(list(format!("{name}-add").leak(), None, help));
            flags.push(list(format!("{name}-rm").leak(), None, "Remove one"));
        } else {
            flags.push(list(name, short(name), help));
        }
    }
    flags.extend(match is_update {
        true => [
            one("args", None, "Arguments of the command").id("arguments"),
            flag("force", None, "Replace the tasks even if nothing changes"),
            one("image", None, "Image"),
        ],
        false => [
            list("env-file", None, "File of environment variables"),
            one("mode", None, "replicated, global, replicated-job or global-job"),
            one("name", None, "Name of the service"),
        ],
    });
    flags
}

/// Builds the spec of a new service. `env` holds the variables from `--env-file` and `--env`.
pub(crate) fn create(options: &Options<'_>, env: &[String], lookup: Lookup<'_>) -> Result<Value, CliError> {
    let args = options.args();
    // The positional arguments accept leading hyphens, so an unknown flag ends up in the image's position.
    if args[0].starts_with('-') {
        return Err(CliError::Flag(format!(
            "unknown flag: {}",
            args[0].split('=').next().unwrap_or_default()
        )));
    }
    let mut spec = json!({
        "Name": options.text("name"), "Labels": {}, "EndpointSpec": { "Mode": "vip" },
        "Mode": mode(&options.text("mode")).map_err(CliError::Usage)?,
        "TaskTemplate": {
            "ContainerSpec": { "Image": args[0], "Args": args[1..], "Init": false, "DNSConfig": {} },
            "Resources": { "Limits": {}, "Reservations": {} }, "Placement": {},
        },
    });
    if let Some(job) = spec["Mode"].get_mut("ReplicatedJob") {
        job["MaxConcurrent"] = scalar(options, "replicas", Count)?.unwrap_or(json!(1));
    }
    set_capabilities(&mut spec, options.many("cap-add"), options.many("cap-drop"));
    change(&mut spec, options, env, false, lookup)?;
    Ok(spec)
}

/// Returns the spec's value for a named service mode, without replica counts.
pub(crate) fn mode(name: &str) -> Result<Value, String> {
    match name {
        "" | "replicated" => Ok(json!({ "Replicated": {} })),
        "global" => Ok(json!({ "Global": {} })),
        "replicated-job" => Ok(json!({ "ReplicatedJob": {} })),
        "global-job" => Ok(json!({ "GlobalJob": {} })),
        _ => Err(format!("unknown mode {name}: use replicated, global, replicated-job or global-job")),
    }
}

pub(crate) fn set_replicas(spec: &mut Value, count: Value) -> Result<(), String> {
    let modes = [("Replicated", "Replicas"), ("ReplicatedJob", "TotalCompletions")];
    let found = modes.into_iter().find(|(mode, _)| spec["Mode"][mode].is_object());
    let (mode, field) = found.ok_or("replicas can only be used with replicated or replicated-job mode")?;
    spec["Mode"][mode][field] = count;
    Ok(())
}

/// Changes the spec of an existing service. `env` holds the variables from `--env-add`.
pub(crate) fn update(
    spec: &mut Value,
    options: &Options<'_>,
    env: &[String],
    lookup: Lookup<'_>,
) -> Result<(), CliError> {
    for (name, path, form) in [("arguments", "C.Args", Words), ("image", "C.Image", Text)] {
        if let Some(value) = scalar(options, name, form)? {
            *at(spec, path) = value;
        }
    }
    if options.is_set("force")? {
        let count = at(spec, "T.ForceUpdate");
        *count = json!(count.as_u64().unwrap_or(0) + 1);
    }
    update_capabilities(spec, options);
    change(spec, options, env, true, lookup)?;
    sort_by(at(spec, "C.Mounts"), &["Source", "Target"]);
    Ok(())
}

/// Applies `--cap-add` and `--cap-drop` for `service update`. Adding a capability that the spec drops returns the
/// capability to its default. So does dropping a capability that the spec adds.
fn update_capabilities(spec: &mut Value, options: &Options<'_>) {
    let [(add, added), (drop, dropped)] = [("cap-add", "C.CapabilityAdd"), ("cap-drop", "C.CapabilityDrop")]
        .map(|(name, path)| {
            let mut given = capabilities(options.many(name));
            let before = capabilities(items(at(spec, path)).iter().map(text));
            let before = if given.remove("RESET") { BTreeSet::new() } else { before };
            (given, before)
        });
    let drop = &drop - &add;
    *at(spec, "C.CapabilityAdd") = json!(capabilities(&(&added - &drop) | &(&add - &dropped)));
    *at(spec, "C.CapabilityDrop") = json!(capabilities(&(&dropped - &add) | &(&drop - &added)));
}

fn scalar(options: &Options<'_>, name: &str, form: Scalar) -> Result<Option<Value>, CliError> {
    let given = options.text(name);
    let parsed = options.is_given(name).then(|| form.parse(&given));
    parsed.transpose().map_err(|why| options.wrong(name, &given, &why))
}

/// Applies the flags that `create` and `update` share.
fn change(
    spec: &mut Value,
    options: &Options<'_>,
    env: &[String],
    is_update: bool,
    lookup: Lookup<'_>,
) -> Result<(), CliError> {
    let usage = |text: &str| CliError::Usage(text.into());
    change_health(spec, options)?;
    for &(name, path, form, _) in SCALARS {
        let Some(value) = scalar(options, name, form)? else { continue };
        let section = path.rsplit_once('.').unwrap_or_default().0;
        if at(spec, section).is_null() {
            *at(spec, section) = defaults(section);
        }
        *at(spec, path) = value;
    }
    if let Some(count) = scalar(options, "replicas", Count)? {
        set_replicas(spec, count).map_err(CliError::Usage)?;
    }
    if let Some(count) = scalar(options, "max-concurrent", Count)? {
        let job = spec["Mode"].get_mut("ReplicatedJob");
        job.ok_or_else(|| usage("max-concurrent can only be used with replicated-job mode"))?["MaxConcurrent"] =
            count;
    }
    match (options.text("log-driver").as_str(), pairs(&options.many("log-opt"))) {
        ("", given) if given.is_empty() => {}
        ("", _) => return Err(usage("--log-opt needs --log-driver")),
        (name, given) => *at(spec, "T.LogDriver") = json!({ "Name": name, "Options": given }),
    }
    for &(name, path, form, _) in COLLECTIONS {
        let add = if is_update { format!("{name}-add") } else { name.to_owned() };
        let added = if name == "env" { env.to_vec() } else { options.many(&add) };
        let remove = format!("{name}-rm");
        let removed = options.many(&remove);
        if added.is_empty() && removed.is_empty() {
            continue;
        }
        let field = at(spec, path);
        let Some(form) = form else {
            let mut map = field.as_object().cloned().unwrap_or_default();
            map.retain(|key, _| !pairs(&removed).contains_key(key));
            map.extend(pairs(&added).into_iter().map(|(key, value)| (key, value.into())));
            *field = map.into();
            continue;
        };
        let mut list = items(field).to_vec();
        for given in &removed {
            let names: Vec<String> = match form {
                List::Ports | List::Networks => {
                    form.parse(&remove, given, options, lookup)?.iter().map(|item| form.name(item)).collect()
                }
                _ => vec![given.clone()],
            };
            let line = if form == List::Hosts { host(given).ok() } else { None };
            list.retain(|item| !names.contains(&form.name(item)) && Some(item) != line.as_ref());
        }
        for given in &added {
            for item in form.parse(&add, given, options, lookup)? {
                // For a new service, keep mounts with duplicate targets, so that the swarm rejects them.
                list.retain(|old| !((is_update || form != List::Mounts) && form.replaces(&item, old)));
                list.push(item);
            }
        }
        *field = list.into();
        form.sort(field, is_update);
    }
    Ok(())
}

fn change_health(spec: &mut Value, options: &Options<'_>) -> Result<(), CliError> {
    let names = SCALARS.iter().map(|row| row.0).filter(|name| name.starts_with("health-"));
    let is_changed = names.chain(["health-cmd"]).any(|name| options.is_given(name));
    let check = at(spec, "C.Healthcheck");
    let command = options.text("health-cmd");
    match (options.is_set("no-healthcheck")?, is_changed) {
        (true, true) => {
            return Err(CliError::Usage("--no-healthcheck conflicts with --health-* options".into()));
        }
        (true, false) => *check = json!({ "Test": ["NONE"] }),
        (false, true) if !command.is_empty() => check["Test"] = json!(["CMD-SHELL", command]),
        (false, true) if options.is_given("health-cmd") || check["Test"][0] == "NONE" => {
            check["Test"] = json!([])
        }
        (false, _) => {}
    }
    Ok(())
}

/// Returns the default fields of a section of the spec. They apply as soon as any flag of that section is given.
fn defaults(section: &str) -> Value {
    const FIVE_SECONDS: i64 = 5_000_000_000;
    match section {
        "T.RestartPolicy" => json!({ "Condition": "any", "Delay": FIVE_SECONDS, "MaxAttempts": 0 }),
        "UpdateConfig" | "RollbackConfig" => {
            json!({ "Parallelism": 1, "FailureAction": "pause", "Monitor": FIVE_SECONDS, "Order": "stop-first" })
        }
        _ => json!({}),
    }
}
