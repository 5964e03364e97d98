//! Decides which images the role `deploy` may not replace. An image is protected if a workload with access to a host
//! runs it.
//!
//! An image is identified only by the last part of its name, without registry and tag, because units often take those
//! from variables.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use swarm_api::{MountType, ServiceSpec};

use crate::Role;
use crate::stacks::Scope;

/// The header that passes the protected names to the engine when an image is loaded.
pub const HEADER: &str = "x-protected-images";
/// The image that the host's `toolbox` runs by default.
const TOOLBOX: &str = "fedora";
const LONGEST_NAME: usize = 255;
/// The longest name of a unit or service that is kept for messages.
const LONGEST_USER: usize = 64;
/// Docker's commands that act only on containers that exist, and so run no image.
const RUN_NO_IMAGE: [&str; 14] = [
    "attach", "cp", "exec", "inspect", "kill", "logs", "pause", "ps", "restart", "rm", "start", "stop",
    "unpause", "wait",
];

/// The protected images, each identified by the last part of its name.
///
/// It is sent as a list of the names. A further element `NAME=USER` says what uses a name. Earlier releases ignore it,
/// because no image has such a name.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(from = "BTreeSet<String>", into = "BTreeSet<String>")]
pub struct Protected {
    /// The unit or service that uses each name, or an empty text if that is unknown.
    names: BTreeMap<String, String>,
}

impl Default for Protected {
    fn default() -> Self {
        Self { names: BTreeMap::from([(TOOLBOX.to_owned(), "toolbox".to_owned())]) }
    }
}

impl From<BTreeSet<String>> for Protected {
    fn from(elements: BTreeSet<String>) -> Self {
        let mut protected = Self::default();
        for element in &elements {
            let (name, user) = element.split_once('=').unwrap_or((element, ""));
            protected.add_for(name, user);
        }
        protected
    }
}

impl From<Protected> for BTreeSet<String> {
    fn from(protected: Protected) -> Self {
        let known = protected.names.iter().filter(|(_, user)| !user.is_empty());
        known.map(|(name, user)| format!("{name}={user}")).chain(protected.names.keys().cloned()).collect()
    }
}

/// Returns the value of [`HEADER`] for a credential that owns stacks. An element that ends with a slash names a
/// repository. If there are such elements, the engine refuses all names outside these repositories.
pub fn header_of(scope: &Scope) -> String {
    scope.stacks.iter().fold(Protected::default().to_header(), |header, stack| format!("{header},{stack}/"))
}

impl Protected {
    /// Protects an image. Ignores text that cannot be an image name.
    pub fn add(&mut self, image: &str) {
        self.add_for(image, "");
    }

    /// Protects an image that the unit, service or container named `user` runs.
    pub fn add_for(&mut self, image: &str, user: &str) {
        let name = last_part(image);
        let is_allowed =
            |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"._-".contains(&byte);
        if !(1..=LONGEST_NAME).contains(&name.len()) || !name.bytes().all(is_allowed) {
            return;
        }
        let known = self.names.entry(name.to_owned()).or_default();
        if known.is_empty() {
            let plain = user.chars().filter(|it| it.is_ascii_alphanumeric() || "._-@".contains(*it));
            known.extend(plain.take(LONGEST_USER));
        }
    }

    /// Adds the names that another machine reported, validating each of them.
    pub fn merge(&mut self, other: &Self) {
        other.names.iter().for_each(|(name, user)| self.add_for(name, user));
    }

    pub fn add_service(&mut self, spec: &ServiceSpec) {
        let Some(container) = &spec.task_template.container_spec else { return };
        self.add_for(&container.image, &spec.name);
        container
            .mounts
            .iter()
            .filter(|it| it.kind == MountType::Image)
            .for_each(|it| self.add_for(&it.source, &spec.name));
    }

    /// Protects the images that a unit may run, like [`Protected::add_named_unit`].
    pub fn add_unit(&mut self, text: &str) {
        self.add_named_unit("", text);
    }

    /// Protects the images that the unit `name` may run. If a command calls Docker in a way that may run an image, each
    /// of its words counts as a possible image name. The words of an `Environment` setting count too, if the setting
    /// contains `IMAGE` or the unit has such a command. Absolute paths, options and the value of `--name` are skipped.
    pub fn add_named_unit(&mut self, name: &str, text: &str) {
        let text = text.replace("\\\n", " ");
        let settings = || text.lines().filter_map(|line| line.trim_start().split_once('='));
        let calls_docker = |(key, value): &(&str, &str)| key.starts_with("Exec") && may_run_image(value);
        let runs_containers = settings().any(|it| calls_docker(&it));
        for (key, value) in settings() {
            let is_variable = key.trim_end() == "Environment" && (runs_containers || value.contains("IMAGE"));
            if is_variable || calls_docker(&(key, value)) {
                let words = value.split(|it: char| it.is_whitespace() || "=\"'\\;&|()".contains(it));
                let mut previous = "";
                for word in words {
                    if !word.starts_with(['/', '-']) && previous != "--name" {
                        self.add_for(word, name);
                    }
                    previous = word;
                }
            }
        }
    }

    /// Protects the images that a Kubernetes object names at any depth.
    pub fn add_workload(&mut self, object: &Value) {
        if let Some(image) = object["image"].as_str().or(object["image"]["reference"].as_str()) {
            self.add(image);
        }
        match object {
            Value::Array(items) => items.iter().for_each(|item| self.add_workload(item)),
            Value::Object(fields) => fields.values().for_each(|field| self.add_workload(field)),
            _ => {}
        }
    }

    /// Returns an error message if the image is protected.
    pub fn check(&self, image: &str) -> Result<(), String> {
        let Some(user) = self.names.get(last_part(image)) else { return Ok(()) };
        let user = if user.is_empty() { "a unit or a container" } else { user };
        let what = format!("the tag {image}, since {user} uses that name with access to a host");
        Err(Role::Deploy.refusal(&what, Role::Admin))
    }

    /// The value of [`HEADER`].
    pub fn to_header(&self) -> String {
        Vec::from_iter(BTreeSet::from(self.clone())).join(",")
    }
}

/// Returns whether a command line contains `docker` followed by whitespace or a quotation mark, and then by anything
/// but a command that runs no image.
fn may_run_image(command: &str) -> bool {
    let ends_word = |it: char| it.is_whitespace() || "\"'".contains(it);
    let mut calls = command.split("docker").skip(1).filter(|rest| rest.starts_with(ends_word));
    calls.any(|rest| {
        let subcommand = rest.split(ends_word).find(|word| !word.is_empty() && *word != "container");
        subcommand.is_none_or(|word| !RUN_NO_IMAGE.contains(&word))
    })
}

fn last_part(image: &str) -> &str {
    image.rsplit('/').next().and_then(|name| name.split([':', '@']).next()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_is_protected_however_it_is_spelled() {
        let mut protected = Protected::default();
        protected.add_unit(
            "[Unit]\nDescription=shop\n[Service]\nEnvironment=\"NAME=tools/probe:2\"\nExecStartPre=/bin/echo shop\n\
             ExecStart=/bin/sh -c 'docker run -v /srv:/shop \\\n  ${REGISTRY}/agent:%i'\n",
        );
        protected.add_unit("[Service]\nEnvironment=NAME=shop\nExecStart=/bin/true\n");
        protected.add_unit("[Service]\nExecStart=/usr/bin/docker\trun tabbed\n");
        protected.add_unit("[Service]\nExecStart=\"/usr/bin/docker\" run quoted\n");
        protected.add_workload(
            &serde_json::json!({"spec": {"initContainers": [{"image": "host:5000/cni@sha256:ab"}]}}),
        );
        for image in ["agent", "library/agent:7", "probe", "cni:1", "fedora:41", "tabbed", "quoted"] {
            assert!(protected.check(image).is_err(), "{image}");
        }
        assert_eq!(protected.check("agent/shop:1"), Ok(()));
    }

    #[test]
    fn a_unit_protects_no_name_of_a_container_and_a_refusal_names_the_unit() {
        let mut protected = Protected::default();
        protected.add_named_unit("a.service", "ExecStart=/usr/bin/docker exec shop /bin/true\n");
        protected.add_named_unit(
            "b@1.service",
            "ExecStartPre=docker rm shop\nExecStart=docker run --name shop agent\n",
        );
        protected.add_named_unit("c.service", "ExecStart=sh -c 'docker stop a; docker run probe'\n");
        let sent: Protected = serde_json::from_value(serde_json::json!(protected)).unwrap();
        assert_eq!(sent.check("shop:2"), Ok(()));
        assert!(sent.check("agent:2").unwrap_err().contains("since b@1.service uses"));
        assert!(sent.check("probe").is_err());
        assert!(sent.to_header().contains("agent,agent=b@1.service,"));
    }
}
