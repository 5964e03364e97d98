//! Handles the flags that add items to or remove items from the lists in a service spec.

use serde_json::{Value, json};

use super::{Lookup, PORT_ORDER, Scalar, host, ports, reference, sort_by};
use crate::display::text;
use crate::flags::Options;
use crate::http::CliError;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum List {
    Texts,
    Env,
    Hosts,
    Mounts,
    Ports,
    Networks,
    Preferences,
    Resources,
    Ulimits,
    Secrets,
    Configs,
}

impl List {
    /// Parses one value of `flag` into list items.
    pub(super) fn parse(
        self,
        flag: &str,
        given: &str,
        options: &Options<'_>,
        lookup: Lookup<'_>,
    ) -> Result<Vec<Value>, CliError> {
        let wrong = |why: String| options.wrong(flag, given, &why);
        let item = match self {
            Self::Texts => given.into(),
            Self::Env if given.is_empty() || given.starts_with('=') => {
                return Err(wrong(format!("invalid environment variable: {given}")));
            }
            Self::Env => given.into(),
            Self::Hosts => host(given).map_err(wrong)?,
            Self::Mounts => crate::mounts::mount(given, options)?,
            Self::Ulimits => crate::mounts::ulimit(given, options)?,
            Self::Ports => return published(given).map_err(wrong),
            Self::Networks => {
                let (name, mut network) = attachment(given).map_err(wrong)?;
                network["Target"] = lookup("network", &name).map_err(CliError::Usage)?.into();
                network
            }
            Self::Preferences => match given.strip_prefix("spread=") {
                Some(label) => json!({ "Spread": { "SpreadDescriptor": label } }),
                None => return Err(wrong("expected spread=LABEL".into())),
            },
            Self::Resources => {
                let (kind, count) = given.split_once('=').unwrap_or((given, ""));
                let count = Scalar::Count.parse(count).map_err(wrong)?;
                json!({ "DiscreteResourceSpec": { "Kind": kind, "Value": count } })
            }
            Self::Secrets | Self::Configs => {
                let (name, file) = file(given).map_err(wrong)?;
                let kind = if self == Self::Secrets { "secret" } else { "config" };
                reference(kind, &name, &file, lookup).map_err(CliError::Usage)?
            }
        };
        Ok(vec![item])
    }

    /// Returns the name that identifies an item of this list, as given to the list's `--FLAG-rm` flag. A port has no
    /// such name, so it is identified by its target port, protocol and publish mode.
    pub(super) fn name(self, item: &Value) -> String {
        match self {
            Self::Env => text(item).split('=').next().unwrap_or_default().to_owned(),
            Self::Hosts => text(item).rsplit(' ').next().unwrap_or_default().to_owned(),
            Self::Mounts | Self::Networks => text(&item["Target"]),
            Self::Preferences => format!("spread={}", text(&item["Spread"]["SpreadDescriptor"])),
            Self::Resources => text(&item["DiscreteResourceSpec"]["Kind"]),
            Self::Ulimits => text(&item["Name"]),
            Self::Secrets => text(&item["SecretName"]),
            Self::Configs => text(&item["ConfigName"]),
            Self::Ports => format!("{} {} {}", item["TargetPort"], item["Protocol"], item["PublishMode"]),
            Self::Texts => text(item),
        }
    }

    /// Whether a new item replaces an existing item.
    pub(super) fn replaces(self, new: &Value, old: &Value) -> bool {
        let number = |port: &Value| port["PublishedPort"].as_u64().unwrap_or(0);
        match self {
            Self::Hosts | Self::Secrets | Self::Configs => new == old,
            Self::Ports if number(new) != number(old) => false,
            _ => self.name(new) == self.name(old),
        }
    }

    /// Sorts a list after it was changed.
    pub(super) fn sort(self, list: &mut Value, is_update: bool) {
        match self {
            Self::Ulimits => sort_by(list, &["Name"]),
            Self::Networks => sort_by(list, &["Target"]),
            Self::Texts if is_update => sort_by(list, &[]),
            Self::Ports if is_update => sort_by(list, PORT_ORDER),
            _ => {}
        }
    }
}

/// Parses `key=value,key=value` into pairs. Text without any `=` becomes a single pair, with the argument `main` as its
/// key and the whole text as its value.
fn fields<'a>(given: &'a str, main: &'a str) -> Vec<(&'a str, &'a str)> {
    match given.contains('=') {
        true => given.split(',').map(|field| field.split_once('=').unwrap_or((field, ""))).collect(),
        false => vec![(main, given)],
    }
}

fn unexpected<T>(key: &str) -> Result<T, String> {
    Err(format!("invalid field key {key}"))
}

fn published(given: &str) -> Result<Vec<Value>, String> {
    if !given.contains('=') {
        let (ports, address) = ports(given)?;
        return if address.is_empty() { Ok(ports) } else { Err("hostip is not supported".into()) };
    }
    let mut port = json!({ "Protocol": "tcp", "PublishMode": "ingress" });
    for (key, value) in fields(given, "") {
        match key {
            "protocol" => port["Protocol"] = value.into(),
            "mode" => port["PublishMode"] = value.into(),
            "target" => port["TargetPort"] = Scalar::Count.parse(value)?,
            "published" => port["PublishedPort"] = Scalar::Count.parse(value)?,
            _ => return unexpected(key),
        }
    }
    if port["TargetPort"].is_null() { Err("missing mandatory field 'target'".into()) } else { Ok(vec![port]) }
}

fn attachment(given: &str) -> Result<(String, Value), String> {
    let mut name = "";
    let mut network = json!({});
    let mut aliases = Vec::new();
    for (key, value) in fields(given, "name") {
        match (key, value.split_once('=')) {
            ("name", _) => name = value,
            ("alias", _) => aliases.push(value),
            ("driver-opt", Some((option, value))) => network["DriverOpts"][option] = value.into(),
            _ => return unexpected(key),
        }
    }
    network["Aliases"] = aliases.into();
    if name.is_empty() { Err("network name/id is not specified".into()) } else { Ok((name.into(), network)) }
}

fn file(given: &str) -> Result<(String, Value), String> {
    let mut name = "";
    let mut file = json!({});
    for (key, value) in fields(given, "source") {
        match key {
            "source" | "src" => name = value,
            "target" => file["Name"] = value.into(),
            "uid" | "gid" => file[key.to_uppercase()] = value.into(),
            "mode" => file["Mode"] = Scalar::Count.parse(value)?,
            _ => return unexpected(key),
        }
    }
    if name.is_empty() { Err("source is required".into()) } else { Ok((name.into(), file)) }
}
