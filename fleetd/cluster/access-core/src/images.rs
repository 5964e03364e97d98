//! Decides which images the role `deploy` may not replace. An image is protected if a workload with access to a host
//! runs it.
//!
//! An image is identified only by the last part of its name, without registry and tag, because units often take those
//! from variables.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use swarm_api::{MountType, ServiceSpec};

use crate::Role;

/// The header that passes the protected names to the engine when an image is loaded.
pub const HEADER: &str = "x-protected-images";
/// The image that the host's `toolbox` runs by default.
const TOOLBOX: &str = "fedora";
const LONGEST_NAME: usize = 255;

/// The protected images, each identified by the last part of its name.
#[derive(Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Protected {
    names: BTreeSet<String>,
}

impl Default for Protected {
    fn default() -> Self {
        Self { names: BTreeSet::from([TOOLBOX.to_owned()]) }
    }
}

impl Protected {
    /// Protects an image. Ignores text that cannot be an image name.
    pub fn add(&mut self, image: &str) {
        let name = last_part(image);
        let is_allowed =
            |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"._-".contains(&byte);
        if (1..=LONGEST_NAME).contains(&name.len()) && name.bytes().all(is_allowed) {
            self.names.insert(name.to_owned());
        }
    }

    /// Adds the names that another machine reported, validating each of them.
    pub fn merge(&mut self, other: &Self) {
        other.names.iter().for_each(|name| self.add(name));
    }

    pub fn add_service(&mut self, spec: &ServiceSpec) {
        let Some(container) = &spec.task_template.container_spec else { return };
        self.add(&container.image);
        container.mounts.iter().filter(|it| it.kind == MountType::Image).for_each(|it| self.add(&it.source));
    }

    /// Protects the images that a unit may run. If a command calls Docker, each of its words counts as a possible image
    /// name. The words of an `Environment` setting count too, if the setting contains `IMAGE` or any of the unit's
    /// commands calls Docker. Absolute paths and options are skipped.
    pub fn add_unit(&mut self, text: &str) {
        let text = text.replace("\\\n", " ");
        let settings = || text.lines().filter_map(|line| line.trim_start().split_once('='));
        let calls_docker = |(key, value): &(&str, &str)| key.starts_with("Exec") && names_docker(value);
        let runs_containers = settings().any(|it| calls_docker(&it));
        for (key, value) in settings() {
            let is_variable = key.trim_end() == "Environment" && (runs_containers || value.contains("IMAGE"));
            if is_variable || calls_docker(&(key, value)) {
                let words = value.split(|it: char| it.is_whitespace() || "=\"'\\;&|()".contains(it));
                words.filter(|word| !word.starts_with(['/', '-'])).for_each(|word| self.add(word));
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
        if !self.names.contains(last_part(image)) {
            return Ok(());
        }
        let what =
            format!("the tag {image}, since a unit or a container with access to a host uses that name");
        Err(Role::Deploy.refusal(&what, Role::Admin))
    }

    /// The value of [`HEADER`].
    pub fn to_header(&self) -> String {
        Vec::from_iter(self.names.iter().map(String::as_str)).join(",")
    }
}

/// Returns whether a command line contains `docker` followed by whitespace or a quotation mark.
fn names_docker(command: &str) -> bool {
    let ends_word = |it: char| it.is_whitespace() || "\"'".contains(it);
    command.split("docker").skip(1).any(|rest| rest.starts_with(ends_word))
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
}
