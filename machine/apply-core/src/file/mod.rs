//! Parses a cluster file. Parsed values keep their position, so that later checks can report a line number too.
//!
//! Most keys are flags of rmachine's commands. The [`Host`] provides the flag definitions, and both the parser and the
//! [`schema()`] are derived from them, so a driver's new flag becomes a key without any change here.

pub mod flags;
mod schema;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::net::Ipv4Addr;
use std::str::FromStr;

use clap::Arg;
use cluster_core::Role;
use flags::Setting;
pub use hostos_translate::yaml::Place;
use hostos_translate::yaml::{self, Node, Result, hint};
use machine_types::MachineName;
pub use schema::schema;

use crate::Labels;

const KEYS: &[&str] = &[
    "name",
    "release",
    "machines",
    "kubernetes",
    "addresses",
    "ports",
    "stacks",
    "units",
    "backups",
    "users",
];
const GROUP_KEYS: &[&str] = &["names", "driver", "role", "labels", "release"];
const STACK_KEYS: &[&str] = &["files", "resolve-image", "with-registry-auth"];
const UNIT_KEYS: &[&str] = &["file", "state"];
const USER_KEYS: &[&str] = &["role", "ci", "namespace", "stacks", "ports", "use"];
const USER_ROLES: &[&str] = &["read", "deploy", "admin"];
// The first of each list is the default.
const ROLES: &[&str] = &["manager", "worker"];
const RESOLVE_MODES: &[&str] = &["changed", "always", "never"];
const UNIT_STATES: &[&str] = &["launched", "loaded"];

/// The environment that a cluster file refers to: flag definitions, variables and other files.
pub trait Host {
    /// Returns the flags of `create` that an entry with this driver may have.
    fn machine_flags(&self, driver: &str) -> std::result::Result<Vec<Arg>, String>;
    /// Returns the flags `--kubernetes-…`.
    fn kubernetes_flags(&self) -> Vec<Arg>;
    /// Returns the flag definitions for the keys of the file's `backups` section.
    fn backup_flags(&self) -> Vec<Arg>;
    /// Returns the value of a variable, unless it is unset or empty.
    fn variable(&self, name: &str) -> Option<String>;
    /// Returns the absolute form of a path in the file.
    fn path(&self, written: &str) -> String;
    /// Returns the text of the file at an absolute path.
    fn read(&self, path: &str) -> std::result::Result<String, String>;
}

/// A parsed cluster file. `None` means that a key is omitted, so that part of the cluster is not managed.
#[non_exhaustive]
pub struct File {
    pub name: MachineName,
    pub groups: Vec<Group>,
    pub kubernetes: Option<(Vec<Setting>, Place)>,
    pub backups: Option<(Vec<Setting>, Place)>,
    pub users: Option<Vec<User>>,
    pub addresses: Option<Vec<Ipv4Addr>>,
    /// The ports to open in a cloud's firewall, as they are written.
    pub ports: Option<Vec<(String, Place)>>,
    pub stacks: Option<Vec<Stack>>,
    pub units: Option<Vec<Unit>>,
}

/// An entry of `machines`.
#[non_exhaustive]
pub struct Group {
    pub at: Place,
    pub names: Vec<MachineName>,
    pub driver: String,
    pub role: Role,
    pub labels: Option<Labels>,
    /// The entry's own release, or else the file's release.
    pub release: Option<(String, Place)>,
    pub settings: Vec<Setting>,
}

impl Group {
    /// Returns the setting of this flag, if the entry has it.
    pub fn setting(&self, flag: &str) -> Option<&Setting> {
        self.settings.iter().find(|setting| setting.flag == flag)
    }
}

/// An entry of `stacks`, with the options that `docker stack deploy` has as flags.
#[non_exhaustive]
pub struct Stack {
    pub at: Place,
    pub name: String,
    pub files: Vec<String>,
    pub resolve_image: &'static str,
    pub with_registry_auth: bool,
}

/// An entry of `units`.
#[non_exhaustive]
pub struct Unit {
    pub at: Place,
    pub path: String,
    /// Whether the unit is started. If not, it is only loaded, for a timer or a socket to start.
    pub is_launched: bool,
}

/// An entry of `users`, with the flags of `cluster user add`.
#[non_exhaustive]
pub struct User {
    pub at: Place,
    pub name: String,
    pub role: &'static str,
    pub is_ci: bool,
    pub namespace: Option<String>,
    pub stacks: Vec<String>,
    pub ports: Vec<String>,
    pub uses: Vec<String>,
}

/// Parses the contents of a cluster file. An error does not include the file's name.
pub fn parse(bytes: &[u8], host: &dyn Host) -> Result<File> {
    let text = text_input::decode(bytes).map_err(|error| Place::default().error(error.to_string()))?;
    let root = yaml::parse(&text)?;
    check_keys(&root, KEYS)?;
    Ok(File {
        name: parsed(root.require("name")?)?,
        groups: groups(root.require("machines")?, root.get("release"), host)?,
        kubernetes: root.get("kubernetes").map(|node| kubernetes(node, host)).transpose()?,
        backups: root.get("backups").map(|node| section(node, &host.backup_flags(), host)).transpose()?,
        users: root
            .get("users")
            .map(|node| entries(node)?.map(|(name, it)| user(name, it)).collect())
            .transpose()?,
        addresses: root.get("addresses").map(|node| distinct(node, &mut BTreeSet::new())).transpose()?,
        ports: root.get("ports").map(ports).transpose()?,
        stacks: root.get("stacks").map(|node| stacks(node, host)).transpose()?,
        units: root.get("units").map(|node| node.items()?.map(|it| unit(it, host)).collect()).transpose()?,
    })
}

fn groups(list: &Node, release: Option<&Node>, host: &dyn Host) -> Result<Vec<Group>> {
    let mut seen = BTreeSet::new();
    let mut groups = Vec::new();
    for node in list.items()? {
        let driver = node.require("driver")?;
        let flags = host.machine_flags(driver.text()?).map_err(|problem| driver.at.error(problem))?;
        let settings = flags::read(node, &flags, GROUP_KEYS, host)?;
        let release = match node.get("release").or(release) {
            Some(release) => Some((flags::image(filled(release)?, host), release.at.clone())),
            None => None,
        };
        groups.push(Group {
            at: node.at.clone(),
            names: distinct(node.require("names")?, &mut seen)?,
            driver: driver.text()?.to_owned(),
            role: if choice(node.get("role"), ROLES)? == "manager" { Role::Manager } else { Role::Worker },
            labels: node.get("labels").map(labels).transpose()?,
            release,
            settings,
        });
    }
    groups.retain(|group| !group.names.is_empty());
    if groups.iter().all(|group| group.role != Role::Manager) {
        let error = list.at.error("a cluster needs at least one manager");
        return Err(hint(error, "`rmachine cluster rm --destroy --cluster NAME` removes a whole cluster"));
    }
    Ok(groups)
}

fn labels(node: &Node) -> Result<Labels> {
    entries(node)?.map(|(key, value)| Ok((key.to_owned(), value.text()?.to_owned()))).collect()
}

fn kubernetes(node: &Node, host: &dyn Host) -> Result<(Vec<Setting>, Place)> {
    if node.is_map() {
        return section(node, &host.kubernetes_flags(), host);
    }
    if !node.boolean()? {
        return Err(hint(node.at.error("Kubernetes cannot be turned off"), "leave the key out"));
    }
    Ok((Vec::new(), node.at.clone()))
}

/// Parses a mapping that has only flags.
fn section(node: &Node, flags: &[Arg], host: &dyn Host) -> Result<(Vec<Setting>, Place)> {
    Ok((flags::read(node, flags, &[], host)?, node.at.clone()))
}

fn ports(list: &Node) -> Result<Vec<(String, Place)>> {
    list.items()?.map(|item| Ok((item.text()?.to_owned(), item.at.clone()))).collect()
}

fn stacks(node: &Node, host: &dyn Host) -> Result<Vec<Stack>> {
    entries(node)?.map(|(name, node)| stack(name, node, host)).collect()
}

fn stack(name: &str, node: &Node, host: &dyn Host) -> Result<Stack> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    if !name.starts_with(|c: char| c.is_ascii_alphanumeric()) || !name.chars().all(is_allowed) {
        return Err(node
            .at
            .error(format!("`{name}` is not a valid stack name: use letters, digits, `-` and `_`")));
    }
    let files = main_value(node, STACK_KEYS)?.one_or_more();
    if files.is_empty() {
        return Err(node.at.error("a stack needs a file"));
    }
    Ok(Stack {
        at: node.at.clone(),
        name: name.to_owned(),
        files: files.into_iter().map(|file| Ok(host.path(filled(file)?))).collect::<Result<_>>()?,
        resolve_image: choice(node.get("resolve-image"), RESOLVE_MODES)?,
        with_registry_auth: node.get("with-registry-auth").map_or(Ok(false), Node::boolean)?,
    })
}

fn unit(node: &Node, host: &dyn Host) -> Result<Unit> {
    Ok(Unit {
        at: node.at.clone(),
        path: host.path(filled(main_value(node, UNIT_KEYS)?)?),
        is_launched: choice(node.get("state"), UNIT_STATES)? == "launched",
    })
}

fn user(name: &str, node: &Node) -> Result<User> {
    let list = |key| -> Result<Vec<String>> {
        let Some(value) = node.get(key) else { return Ok(Vec::new()) };
        let items = value.one_or_more();
        // An empty list of stacks must not pass for all stacks.
        if items.is_empty() {
            return Err(value.at.error(format!("`{key}` is empty: name at least one, or leave the key out")));
        }
        items.into_iter().map(parsed).collect()
    };
    Ok(User {
        at: node.at.clone(),
        name: name.to_owned(),
        role: choice(Some(main_value(node, USER_KEYS)?), USER_ROLES)?,
        is_ci: node.get("ci").map_or(Ok(false), Node::boolean)?,
        namespace: node.get("namespace").map(parsed).transpose()?,
        stacks: list("stacks")?,
        ports: list("ports")?,
        uses: list("use")?,
    })
}

/// Returns the value of `keys[0]` in a mapping that may contain only `keys`. As a shorthand, the file may give that
/// value directly instead of the mapping, and `node` itself is then returned.
fn main_value<'a>(node: &'a Node, keys: &[&str]) -> Result<&'a Node> {
    if !node.is_map() {
        return Ok(node);
    }
    check_keys(node, keys)?;
    node.require(keys[0])
}

/// Returns the entries of a mapping. Rejects a key without a value, which could mean either "none" or "not managed".
fn entries(node: &Node) -> Result<impl Iterator<Item = (&str, &Node)>> {
    if let Some((key, empty)) = node.empty_entries().next() {
        let error = empty.at.error(format!("`{key}` has no value"));
        return Err(hint(error, "leave it out, or write `[]`, `{}` or `\"\"` for an empty one"));
    }
    node.entries()
}

/// Rejects unknown keys. Keys that begin with `x-` are allowed, so that users can define YAML anchors.
fn check_keys(node: &Node, known: &[&str]) -> Result<()> {
    let unknown = entries(node)?.find(|(key, _)| !known.contains(key) && !key.starts_with("x-"));
    let Some((key, value)) = unknown else { return Ok(()) };
    let with_prefix =
        known.iter().copied().find(|it| it.split_once('-').is_some_and(|(_, rest)| rest == key));
    let advice = match with_prefix.or_else(|| text_input::nearest(key, known.iter().copied())) {
        Some(similar) => format!("did you mean `{similar}`?"),
        None => format!("the keys here are {}", known.join(", ")),
    };
    Err(hint(value.at.error(format!("unknown key `{key}`")), advice))
}

fn choice(node: Option<&Node>, words: &[&'static str]) -> Result<&'static str> {
    let Some(node) = node else { return Ok(words[0]) };
    let text = node.text()?;
    let found = words.iter().copied().find(|word| *word == text);
    found.ok_or_else(|| node.at.error(format!("expected {}, found `{text}`", words.join(" or "))))
}

fn filled(node: &Node) -> Result<&str> {
    match node.text()? {
        "" => Err(node.at.error("the value is empty")),
        text => Ok(text),
    }
}

fn parsed<T: FromStr<Err: Display>>(node: &Node) -> Result<T> {
    node.text()?.parse().map_err(|error: T::Err| node.at.error(error.to_string()))
}

/// Parses the items of a list, and rejects any item that is already in `seen`.
fn distinct<'a, T: FromStr<Err: Display>>(list: &'a Node, seen: &mut BTreeSet<&'a str>) -> Result<Vec<T>> {
    let mut values = Vec::new();
    for item in list.items()? {
        let text = item.text()?;
        let is_new = seen.insert(text);
        if !is_new {
            return Err(item.at.error(format!("`{text}` is listed twice")));
        }
        values.push(parsed(item)?);
    }
    Ok(values)
}
