//! The settings of a service's process: its environment, limits, privileges and namespaces.

use std::collections::BTreeSet;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use swarm_api::ContainerSpec;
use swarm_api::settings::{ContainerSettings, KEY as SETTINGS_KEY};

use crate::fields::{self, Form, convert, copy_items, entries, items, push, text};
use crate::files;
use crate::project::{Project, Report};
use crate::service::Draft;

/// The fields that the swarm's templates can use.
const TEMPLATE_FIELDS: &str = ".Service.ID .Service.Name .Service.Labels .Task.ID .Task.Name .Task.Slot .Node.ID \
    .Node.Hostname .Node.Platform.";
/// A template that prints two opening braces.
const BRACES: &str = r#"{{"{{"}}"#;

pub(crate) fn translate(project: &mut Project<'_>, draft: &mut Draft<'_>) {
    let model = draft.model;
    set_security_options(project, draft);
    let report = &mut project.report;
    set_environment(draft, report);
    set_limits(draft, report);
    set_namespaces(draft, report);
    set_devices(draft, report);
    let add = capabilities(&model["cap_add"]);
    *draft.at("C.CapabilityDrop") = json!(&capabilities(&model["cap_drop"]) - &add);
    *draft.at("C.CapabilityAdd") = json!(add);
    *draft.at("C.Command") = match convert(Form::Texts, &model["entrypoint"], "", report) {
        // An empty list would leave the image's entrypoint in place.
        Value::Array(words) if words.is_empty() => json!([""]),
        words => words,
    };
    if model["healthcheck"]["disable"] == true {
        *draft.at("C.Healthcheck") = json!({ "Test": ["NONE"] });
    }
    for entry in items(&model["extra_hosts"]).iter().map(text) {
        let (name, address) = entry.split_once('=').or_else(|| entry.split_once(':')).unwrap_or((&entry, ""));
        push(&mut draft.spec, "C.Hosts", format!("{} {name}", address.trim_matches(['[', ']'])).into());
    }
    for entry in items(&model["tmpfs"]).iter().map(text) {
        let (target, options) = entry.split_once(':').unwrap_or((&entry, ""));
        draft.at("S.Tmpfs")[target] = options.into();
    }
    if model["runtime"].as_str().is_some_and(|runtime| runtime != "runc") {
        let hint = "remove it; for a GPU, list its device files under `devices`";
        report.refuse(&draft.path("runtime"), "the engine has only its own runtime", hint);
    }
}

/// Moves the settings that were collected below `S` to their place in the spec.
pub(crate) fn store_settings(draft: &mut Draft<'_>, report: &mut Report) {
    if !draft.model["sysctls"][SETTINGS_KEY].is_null() {
        let problem = format!("{SETTINGS_KEY} is reserved");
        report.refuse(&draft.path("sysctls"), problem, "use Compose's own keys, such as `shm_size`");
    }
    let mut settings = draft.at("S").take();
    fields::prune(&mut settings);
    fields::or(&mut settings, json!({}));
    let mut container = ContainerSpec::default();
    match serde_json::from_value::<ContainerSettings>(settings) {
        Ok(settings) => settings.store(&mut container),
        Err(error) => report.refuse(
            &format!("services.{}", draft.key),
            format!("a setting is not valid: {error}"),
            "correct it",
        ),
    }
    if let Some(stored) = container.sysctls.remove(SETTINGS_KEY) {
        draft.at("C.Sysctls")[SETTINGS_KEY] = stored.into();
    }
}

/// Returns `text` for a field in which the swarm expands templates. Text that is written for the swarm, such as
/// `{{.Task.Slot}}`, stays a template. Any other braces belong to the application, and are escaped.
pub(crate) fn literal(text: &str, path: &str, report: &mut Report) -> String {
    let unescaped = text.replace(BRACES, "");
    let actions: Vec<_> =
        unescaped.split("{{").skip(1).map(|rest| rest.split_once("}}").map(|it| it.0)).collect();
    let is_known = |action: &str| TEMPLATE_FIELDS.split(' ').any(|field| action.contains(field));
    let is_harmless = |action: &Option<&str>| action.is_some_and(|it| is_known(it) || !it.contains('.'));
    let uses_fields =
        actions.iter().flatten().any(|action| is_known(action)) && actions.iter().all(is_harmless);
    let is_escaped = actions.is_empty() && text.contains(BRACES);
    if uses_fields || is_escaped {
        report
            .note(path, "the cluster fills in the template between {{ and }}, which Compose leaves as it is");
        return text.to_owned();
    }
    text.replace("{{", BRACES)
}

fn set_environment(draft: &mut Draft<'_>, report: &mut Report) {
    let mut lines = Vec::new();
    for (name, value) in entries(&draft.model["environment"]) {
        // A name without a value removes the image's variable.
        let line = if value.is_null() { name.to_owned() } else { format!("{name}={}", text(value)) };
        lines.push(literal(&line, &draft.path(&format!("environment.{name}")), report));
    }
    lines.sort();
    *draft.at("C.Env") = lines.into();
    if let Some(hostname) = draft.model["hostname"].as_str() {
        *draft.at("C.Hostname") = literal(hostname, &draft.path("hostname"), report).into();
    }
}

fn set_limits(draft: &mut Draft<'_>, report: &mut Report) {
    for (name, limit) in entries(&draft.model["ulimits"]) {
        let path = draft.path(&format!("ulimits.{name}"));
        // Compose prints one number if the file has one, and leaves out a limit of 0.
        let [soft, hard] = ["soft", "hard"].map(|key| {
            let value = if limit.is_object() { &limit[key] } else { limit };
            convert(Form::Number, value, &path, report).as_i64().unwrap_or(0)
        });
        push(&mut draft.spec, "C.Ulimits", json!({ "Name": name, "Soft": soft, "Hard": hard }));
    }
    let path = draft.path("memswap_limit");
    let Some(total) = convert(Form::Size, &draft.model["memswap_limit"], &path, report).as_i64() else {
        return;
    };
    let memory = draft.at("T.Resources.Limits.MemoryBytes").as_i64().unwrap_or(0);
    match total {
        0 => {}
        // Without a limit of memory, swap is unlimited anyway.
        ..0 if memory == 0 => {}
        ..0 => *draft.at("T.Resources.SwapBytes") = json!(-1),
        _ if memory > 0 && total >= memory => *draft.at("T.Resources.SwapBytes") = json!(total - memory),
        _ => report.refuse(
            &path,
            "it limits memory and swap together",
            "set `mem_limit` to the same size or less",
        ),
    }
}

fn set_namespaces(draft: &mut Draft<'_>, report: &mut Report) {
    for (key, field, modes) in [
        ("ipc", "S.IpcMode", &["host", "private", "shareable", "none"][..]),
        ("pid", "S.PidMode", &["host"]),
        ("userns_mode", "S.UsernsMode", &["host"]),
        ("uts", "S.UTSMode", &["host"]),
    ] {
        let mode = text(&draft.model[key]);
        if modes.contains(&mode.as_str()) {
            *draft.at(field) = mode.into();
        } else if mode.starts_with("service:") || mode.starts_with("container:") {
            let problem = "containers of a cluster cannot share a namespace";
            report.refuse(
                &draft.path(key),
                problem,
                "run both programs in one container, or give both `host`",
            );
        } else if !mode.is_empty() {
            let hint = format!("remove it, or use {}", modes.join(", "));
            report.refuse(&draft.path(key), format!("the mode {mode} is not supported"), hint);
        }
    }
}

fn set_devices(draft: &mut Draft<'_>, report: &mut Report) {
    let path = draft.path("devices");
    // Compose prints the short syntax up to its release 2.29.
    let long = |device: &Value| {
        let Some(short) = device.as_str() else { return device.clone() };
        let mut parts = short.split(':');
        json!({ "source": parts.next(), "target": parts.next(), "permissions": parts.next() })
    };
    let devices = items(&draft.model["devices"]).iter().map(long).collect();
    for mut device in copy_items("services.*.devices", &devices, &path, report) {
        let source = text(&device["PathOnHost"]);
        if !source.starts_with('/') {
            report.refuse(&path, format!("{source} is not a device file"), "give its path below /dev");
        }
        fields::or(&mut device["PathInContainer"], source.into());
        fields::or(&mut device["CgroupPermissions"], "rwm".into());
        push(&mut draft.spec, "S.Devices", device);
        report.note(
            &path,
            "the machine that runs the service needs these devices; choose it in `deploy.placement`",
        );
    }
}

fn set_security_options(project: &mut Project<'_>, draft: &mut Draft<'_>) {
    let path = draft.path("security_opt");
    for option in items(&draft.model["security_opt"]).iter().map(text) {
        match option.split_once(['=', ':']).unwrap_or((&option, "true")) {
            ("no-new-privileges", value @ ("true" | "false")) => {
                *draft.at("C.Privileges.NoNewPrivileges") = (value == "true").into();
            }
            ("seccomp", "unconfined") => *draft.at("C.Privileges.Seccomp.Mode") = "unconfined".into(),
            ("seccomp", "builtin") => *draft.at("C.Privileges.Seccomp.Mode") = "default".into(),
            ("seccomp", file) => {
                let file = project.options.directory.join(file);
                if let Some(profile) = files::read(project, &file, &path) {
                    let profile = BASE64_STANDARD.encode(profile);
                    *draft.at("C.Privileges.Seccomp") = json!({ "Mode": "custom", "Profile": profile });
                }
            }
            ("apparmor" | "label", _) => {
                project.report.note(
                    &path,
                    "the engine uses neither AppArmor nor SELinux, so their options have no effect",
                );
            }
            ("systempaths", "unconfined") => {
                push(&mut draft.spec, "S.SecurityOpt", "systempaths=unconfined".into())
            }
            _ => project.report.refuse(
                &path,
                format!("the option {option} is not supported"),
                "use no-new-privileges, seccomp or systempaths",
            ),
        }
    }
}

/// Spells capabilities as Docker's client does. `ALL` supersedes the other names.
fn capabilities(names: &Value) -> BTreeSet<String> {
    let spelled = |name: &Value| match text(name).trim().to_uppercase() {
        name if name.starts_with("CAP_") || name == "ALL" => name,
        name => format!("CAP_{name}"),
    };
    let names: BTreeSet<_> = items(names).iter().map(spelled).collect();
    if names.contains("ALL") { BTreeSet::from(["ALL".into()]) } else { names }
}
