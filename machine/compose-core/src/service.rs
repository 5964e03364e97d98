//! Assembles the spec of one service.

use replication_core::labels::{COPIES, SIZE};
use serde_json::{Value, json};

use crate::defaults::Defaults;
use crate::fields::{self, at, copy_items, or, text};
use crate::paths::Mounts;
use crate::project::{Project, Report};
use crate::{
    IMAGE_LABEL, NAMESPACE_LABEL, Service, files, lifetime, mounts, networks, order, ports, process,
};

/// The size of a spec that the swarm accepts, less some room for digests and ids.
const MAX_SPEC_BYTES: usize = 190 << 10;
const MAX_NAME_LENGTH: usize = 63;
const LOG_DRIVERS: [&str; 5] = ["json-file", "local", "journald", "syslog", "none"];

/// A service whose spec is being written.
pub(crate) struct Draft<'a> {
    pub(crate) key: &'a str,
    /// The service in Compose's model.
    pub(crate) model: &'a Value,
    pub(crate) spec: Value,
    pub(crate) defaults: Defaults,
}

impl Draft<'_> {
    /// The place of one of the service's keys, for messages.
    pub(crate) fn path(&self, key: &str) -> String {
        format!("services.{}.{key}", self.key)
    }

    pub(crate) fn at(&mut self, field: &str) -> &mut Value {
        at(&mut self.spec, field)
    }
}

pub(crate) fn translate<'a>(project: &mut Project<'a>, key: &'a str, all_mounts: &Mounts) -> Service {
    let model = &project.model["services"][key];
    let path = format!("services.{key}");
    // A dot is valid in Compose's names, but not in the swarm's. The key remains the name on the network.
    let name = project.scoped(&key.replace('.', "-"));
    check_name(&name, &path, &mut project.report);
    if project.deployment.services.iter().any(|other| other.name.eq_ignore_ascii_case(&name)) {
        project.report.refuse(&path, format!("another service is called {name} too"), "rename one of them");
    }
    let mut draft = Draft { key, model, spec: json!({ "Name": name }), defaults: Defaults::default() };
    fields::copy("services.*", model, &path, &mut draft.spec, &mut project.report);
    let image = image(project, &draft);
    *draft.at("C.Image") = image.as_str().into();
    draft.spec["Labels"][IMAGE_LABEL] = image.as_str().into();
    for labels in ["Labels", "C.Labels"] {
        draft.at(labels)[NAMESPACE_LABEL] = project.deployment.name.as_str().into();
    }
    check_labels(&mut draft, &mut project.report);
    set_placement(&mut draft, &mut project.report);
    check_logging(&draft, &mut project.report);
    process::translate(project, &mut draft);
    networks::attach(project, &mut draft);
    ports::publish(project, &mut draft);
    files::refer(project, &mut draft);
    mounts::translate(project, &mut draft, all_mounts);
    let lifetime = lifetime::decide(project, &mut draft);
    process::store_settings(&mut draft, &mut project.report);
    let dependencies = order::dependencies(project, &draft);
    let Draft { mut spec, mut defaults, .. } = draft;
    defaults.add_to(&mut spec);
    if defaults.has_order {
        project.report.note(
            &format!("{path}.deploy"),
            "an update starts each new replica before it stops the old one, with new anonymous volumes",
        );
    }
    fields::prune(&mut spec);
    // Docker's client always sends these, and the swarm tells an empty section from none.
    for section in ["C.Privileges", "T.Resources", "T.Placement", "EndpointSpec"] {
        or(at(&mut spec, section), json!({}));
    }
    if spec.to_string().len() > MAX_SPEC_BYTES {
        project.report.refuse(
            &path,
            format!("the service's settings take more than {} KiB", MAX_SPEC_BYTES >> 10),
            "move large values into `configs`, and use `network_mode: host` for thousands of ports",
        );
    }
    Service {
        key: key.to_owned(),
        name,
        spec,
        image,
        build: model.get("build").filter(|build| !build.is_null()).cloned(),
        pull_policy: text(&model["pull_policy"]),
        platform: model["platform"].as_str().map(str::to_owned),
        dependencies,
        lifetime,
        defaults,
    }
}

/// Checks the name of a service or a network.
pub(crate) fn check_name(name: &str, path: &str, report: &mut Report) {
    let is_alphanumeric = |c: char| c.is_ascii_alphanumeric();
    let has_valid_ends = name.starts_with(is_alphanumeric) && name.ends_with(is_alphanumeric);
    if name.len() > MAX_NAME_LENGTH {
        let problem = format!("the name {name} has more than {MAX_NAME_LENGTH} characters");
        report.refuse(path, problem, "shorten it, or the project's name");
    } else if !has_valid_ends || !name.chars().all(|c| is_alphanumeric(c) || "-_".contains(c)) {
        let hint = "use letters and digits, with - or _ between them";
        report.refuse(path, format!("{name} is not a valid name in a cluster"), hint);
    }
}

fn image(project: &mut Project<'_>, draft: &Draft<'_>) -> String {
    let image = text(&draft.model["image"]);
    if !image.is_empty() {
        return image;
    }
    if draft.model["build"].is_null() && draft.model["provider"].is_null() {
        project.report.refuse(&draft.path("image"), "the service has no image", "add `image` or `build`");
    }
    format!("{}-{}", project.deployment.name, draft.key).to_lowercase()
}

fn set_placement(draft: &mut Draft<'_>, report: &mut Report) {
    for (key, field) in [
        ("deploy.placement.preferences", "T.Placement.Preferences"),
        ("deploy.resources.reservations.generic_resources", "T.Resources.Reservations.GenericResources"),
    ] {
        let list = key.split('.').fold(draft.model, |value, part| &value[part]);
        *draft.at(field) = copy_items(&format!("services.*.{key}"), list, &draft.path(key), report).into();
    }
    let Some(platform) = draft.model["platform"].as_str() else { return };
    let (os, rest) = match platform.split_once('/') {
        Some(parts) => parts,
        None if platform == "linux" => (platform, ""),
        None => ("linux", platform),
    };
    if os != "linux" {
        report.refuse(&draft.path("platform"), "the machines run Linux", "use an image for linux");
    }
    *draft.at("T.Placement.Platforms") = json!([{ "OS": os, "Architecture": rest.split('/').next() }]);
}

/// Refuses the labels of a replicated volume on a service, whose user would believe that its data has two copies.
fn check_labels(draft: &mut Draft<'_>, report: &mut Report) {
    for (field, key) in [("Labels", "deploy.labels"), ("C.Labels", "labels")] {
        if !draft.at(field)[COPIES].is_null() {
            report.refuse(
                &draft.path(key),
                format!("the label {COPIES} has no effect on a service"),
                format!("move it and {SIZE} to the labels of a volume, below the top-level key `volumes`"),
            );
        }
    }
}

fn check_logging(draft: &Draft<'_>, report: &mut Report) {
    let driver = text(&draft.model["logging"]["driver"]);
    if !driver.is_empty() && !LOG_DRIVERS.contains(&driver.as_str()) {
        report.refuse(
            &draft.path("logging.driver"),
            format!("the engine has no log driver {driver}"),
            format!("use one of {}", LOG_DRIVERS.join(", ")),
        );
    }
}
