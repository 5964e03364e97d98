//! Decides what a credential that owns named stacks may change and use.
//!
//! An object belongs to the stack in its label [`STACK_LABEL`]. The credential creates objects only in its stacks, and
//! only with names that begin with the stack's name, so it cannot take a name that another stack needs. It cannot change
//! the label afterwards. A volume has no label before it exists, so its name alone decides.
//!
//! This module answers whose objects a user reaches. What a service may ask of a host is a separate question, which
//! [`crate::deploy`] answers.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use swarm_api::images::repository;
use swarm_api::settings::ContainerSettings;
use swarm_api::{ContainerSpec, Labels, MountType, ServiceSpec};

use crate::deploy::MACHINE_PORTS;

/// The label with which Docker marks the objects of a stack.
pub const STACK_LABEL: &str = "com.docker.stack.namespace";
/// The element of the answer to `GET access/features` with which a machine says that it enforces a [`Scope`].
pub const FEATURE: &str = "stacks";
/// The longest name of a stack. It leaves room for the names of the stack's objects, which have at most 64 characters.
const LONGEST_STACK: usize = 40;
const LONGEST_NAME: usize = 64;
/// The most stacks, ports and shared objects of one user. It keeps the document of all users small enough for the store.
const MAX_GRANTS: usize = 24;
/// The templates that expand to a text that begins with the service's name.
const OWN_NAME_TEMPLATES: [&str; 2] = ["{{.Service.Name}}", "{{.Task.Name}}"];

/// The stacks that a credential owns, and what else they may use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Scope {
    pub stacks: BTreeSet<String>,
    /// The ports that the stacks may publish, with any protocol.
    pub ports: BTreeSet<Ports>,
    /// The objects outside the stacks that services may use, but that the credential cannot change.
    pub uses: BTreeSet<Shared>,
}

/// A kind of object that belongs to a stack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Kind {
    Service,
    Network,
    Secret,
    Config,
    Volume,
}

/// One port or a range of ports, written as `8080` or `8000-8010`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Ports {
    first: u16,
    last: u16,
}

/// An object that an administrator has granted by name, written as `network:proxy`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Shared {
    kind: Kind,
    name: String,
}

/// Returns the stack of an object with these labels.
pub fn stack_of(labels: &Labels) -> Option<&str> {
    labels.get(STACK_LABEL).map(String::as_str)
}

/// Returns whether two different stacks could give the same name to a volume, as `shop` and `shop_eu` could.
pub fn overlap(one: &str, other: &str) -> bool {
    is_named_after(one, other) || is_named_after(other, one)
}

fn is_named_after(name: &str, stack: &str) -> bool {
    name.strip_prefix(stack).is_some_and(|rest| rest.starts_with('_'))
}

impl Scope {
    /// Fails with a message for the administrator if this scope cannot be granted.
    pub fn check(&self) -> Result<(), String> {
        if self.stacks.is_empty() {
            return Err("the user needs at least one stack: name it with `--stack`".into());
        }
        if self.stacks.len() + self.ports.len() + self.uses.len() > MAX_GRANTS {
            return Err(format!("a user has at most {MAX_GRANTS} stacks, port ranges and shared objects"));
        }
        let is_allowed =
            |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_".contains(&byte);
        for stack in &self.stacks {
            let is_valid = (1..=LONGEST_STACK).contains(&stack.len())
                && stack.bytes().all(is_allowed)
                && stack.trim_matches(['-', '_']) == stack;
            if !is_valid {
                return Err(format!(
                    "`{}` is not a valid stack name: use up to {LONGEST_STACK} lower-case letters, digits, and inner \
                     dashes and underscores",
                    stack.escape_debug()
                ));
            }
        }
        match MACHINE_PORTS.into_iter().find(|port| self.has_port(*port)) {
            Some(port) => {
                Err(format!("the port {port} belongs to the machines' own daemons: grant other ports"))
            }
            None => Ok(()),
        }
    }

    /// Checks that `stack` can exist beside this scope's stacks without losing volumes to them, or the reverse.
    pub fn check_neighbour(&self, stack: &str) -> Result<(), String> {
        match self.stacks.iter().find(|own| overlap(own, stack)) {
            Some(own) if !self.stacks.contains(stack) => Err(format!(
                "the stacks {own} and {stack} could have volumes of the same name: rename one, with `-` instead of `_`"
            )),
            _ => Ok(()),
        }
    }

    /// Returns whether the credential owns the objects of `stack`. An object outside all stacks has `None`.
    pub fn owns(&self, stack: Option<&str>) -> bool {
        stack.is_some_and(|stack| self.stacks.contains(stack))
    }

    /// Checks that the credential may deploy a stack.
    pub fn check_stack(&self, stack: &str) -> Result<(), String> {
        self.require(self.owns(Some(stack)), || {
            format!(
                "the stack {stack}: choose its name with `-p`, or ask an administrator for `--stack {stack}`"
            )
        })
    }

    /// Checks that the credential may create an object. `stack` is the value of the object's label.
    pub fn check_new(&self, kind: Kind, name: &str, stack: Option<&str>) -> Result<(), String> {
        let own = self.stacks.first().map_or("", String::as_str);
        self.require(self.owns(stack), || {
            format!(
                "the {kind} {name} outside its stacks: deploy a stack, or add the label {STACK_LABEL}={own}"
            )
        })?;
        let stack = stack.unwrap_or_default();
        self.require(is_named_after(name, stack), || {
            format!("a {kind} named {name}: the name must begin with `{stack}_`")
        })
    }

    /// Checks that the credential may change or remove an object of `stack`, or read its logs.
    pub fn check_owner(&self, kind: Kind, name: &str, stack: Option<&str>) -> Result<(), String> {
        self.require(self.owns(stack), || format!("access to the {kind} {name}, which {}", belongs_to(stack)))
    }

    /// Checks that the credential may give an object of `stack` new labels, which name the stack `after`.
    pub fn check_update(
        &self,
        kind: Kind,
        name: &str,
        stack: Option<&str>,
        after: Option<&str>,
    ) -> Result<(), String> {
        self.check_owner(kind, name, stack)?;
        self.require(stack == after, || format!("a change of the label {STACK_LABEL} of the {kind} {name}"))
    }

    /// Checks that the credential's services may use a network, a secret or a config of `stack`.
    pub fn check_use(&self, kind: Kind, name: &str, stack: Option<&str>) -> Result<(), String> {
        self.require(self.owns(stack) || self.shares(kind, name), || {
            format!(
                "the {kind} {name}, which {}: ask an administrator for `--use {kind}:{name}`",
                belongs_to(stack)
            )
        })
    }

    /// Checks the ports and the volumes of a service.
    pub fn check_resources(&self, spec: &ServiceSpec) -> Result<(), String> {
        for port in spec.endpoint_spec.iter().flat_map(|it| &it.ports).map(|it| it.published_port) {
            self.require(port == 0 || self.has_port(port), || {
                format!("the port {port}: ask an administrator for `--port {port}`")
            })?;
        }
        let mounts = spec.task_template.container_spec.iter().flat_map(|it| &it.mounts);
        for source in mounts.filter(|it| it.kind == MountType::Volume).map(|it| it.source.as_str()) {
            // No template can remove the text before it, so the beginning of the source decides.
            let is_after_service = OWN_NAME_TEMPLATES.iter().any(|it| source.starts_with(it));
            let name = if is_after_service { &spec.name } else { source };
            let is_own = self.stacks.iter().any(|stack| is_named_after(name, stack));
            self.require(source.is_empty() || is_own || self.shares(Kind::Volume, source), || {
                format!(
                    "the volume {source}: begin its name with the stack's name and `_`, or ask an administrator for \
                     `--use volume:{source}`"
                )
            })?;
        }
        Ok(())
    }

    /// Checks that a service does not run or mount the directories that `rmachine deploy` has sent for other stacks.
    /// They are stored as images, whose ids every user can list. `services` has the specs of all services.
    pub fn check_directories<'a>(
        &self,
        spec: &ServiceSpec,
        services: impl Iterator<Item = &'a ServiceSpec>,
    ) -> Result<(), String> {
        let Some(container) = &spec.task_template.container_spec else { return Ok(()) };
        let (own, foreign): (Vec<_>, Vec<_>) = services.partition(|it| self.owns(stack_of(&it.labels)));
        let of_service = |spec: &ServiceSpec| {
            Vec::from_iter(spec.task_template.container_spec.iter().flat_map(directories))
        };
        let mut foreign: BTreeSet<String> = foreign.into_iter().flat_map(of_service).collect();
        for id in own.into_iter().flat_map(of_service) {
            foreign.remove(&id);
        }
        let mut used = directories(container);
        used.extend(swarm_api::images::pin(container));
        // An engine also finds an image by the beginning of its id, and by its marker, whose tag is that beginning.
        let last_word = container.image.rsplit(':').next().unwrap_or_default();
        let is_by_id = !container.image.contains(':')
            || container.image.starts_with("sha256:")
            || swarm_api::images::is_marker(&container.image);
        let is_run = |id: &str| {
            is_by_id && !last_word.is_empty() && id.trim_start_matches("sha256:").starts_with(last_word)
        };
        match foreign.iter().find(|id| used.contains(id) || is_run(id)) {
            Some(id) => Err(self.refusal(&format!("the image {id}, which holds the files of another stack"))),
            None => Ok(()),
        }
    }

    /// Checks that the credential may push an image under this name.
    pub fn check_image(&self, image: &str) -> Result<(), String> {
        let first_part = repository(image).split('/').next();
        self.require(self.owns(first_part), || {
            let own = self.stacks.first().map_or("", String::as_str);
            format!("the tag {image}: name the image `{own}` or `{own}/NAME`")
        })
    }

    fn has_port(&self, port: u32) -> bool {
        self.ports.iter().any(|it| (u32::from(it.first)..=u32::from(it.last)).contains(&port))
    }

    fn shares(&self, kind: Kind, name: &str) -> bool {
        self.uses.iter().any(|it| it.kind == kind && it.name == name)
    }

    fn require(&self, is_allowed: bool, what: impl FnOnce() -> String) -> Result<(), String> {
        if is_allowed { Ok(()) } else { Err(self.refusal(&what())) }
    }

    /// The message for a user who requested `what`.
    pub fn refusal(&self, what: &str) -> String {
        let stacks = Vec::from_iter(self.stacks.iter().map(String::as_str));
        let noun = if stacks.len() == 1 { "stack" } else { "stacks" };
        format!("a credential for the {noun} {} does not allow {what}", stacks.join(", "))
    }

    /// Returns the flags of `cluster user add` that grant this scope, each as a name and a value.
    pub fn flags(&self) -> Vec<[String; 2]> {
        let stacks = self.stacks.iter().map(|it| ["--stack".to_owned(), it.clone()]);
        let ports = self.ports.iter().map(|it| ["--port".to_owned(), it.to_string()]);
        let uses = self.uses.iter().map(|it| ["--use".to_owned(), it.to_string()]);
        stacks.chain(ports).chain(uses).collect()
    }
}

/// Returns the ids of the images that hold a container's directories. Settings that cannot be read have none, and
/// [`crate::deploy`] refuses them.
fn directories(container: &ContainerSpec) -> Vec<String> {
    ContainerSettings::of(container).unwrap_or_default().images().cloned().collect()
}

fn belongs_to(stack: Option<&str>) -> String {
    stack.map_or_else(|| "belongs to no stack".to_owned(), |stack| format!("belongs to the stack {stack}"))
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.flags().concat().join(" "))
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Service => "service",
            Self::Network => "network",
            Self::Secret => "secret",
            Self::Config => "config",
            Self::Volume => "volume",
        })
    }
}

impl FromStr for Ports {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        match (first.parse(), last.parse()) {
            (Ok(first @ 1..), Ok(last)) if first <= last => Ok(Self { first, last }),
            _ => Err(format!(
                "`{}` is not a valid port: use a number such as 8080, or a range such as 8000-8010",
                text.escape_debug()
            )),
        }
    }
}

impl fmt::Display for Ports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { first, last } = self;
        if first == last { write!(f, "{first}") } else { write!(f, "{first}-{last}") }
    }
}

impl FromStr for Shared {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (word, name) = text.split_once(':').unwrap_or_default();
        let mut kinds = [Kind::Network, Kind::Secret, Kind::Config, Kind::Volume].into_iter();
        let is_name = (1..=LONGEST_NAME).contains(&name.len())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        match kinds.find(|kind| kind.to_string() == word) {
            Some(kind) if is_name => Ok(Self { kind, name: name.to_owned() }),
            _ => Err(format!(
                "`{}` is not a valid shared object: use network:NAME, secret:NAME, config:NAME or volume:NAME",
                text.escape_debug()
            )),
        }
    }
}

impl fmt::Display for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.kind, self.name)
    }
}

impl TryFrom<String> for Ports {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Ports> for String {
    fn from(ports: Ports) -> Self {
        ports.to_string()
    }
}

impl TryFrom<String> for Shared {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Shared> for String {
    fn from(shared: Shared) -> Self {
        shared.to_string()
    }
}
