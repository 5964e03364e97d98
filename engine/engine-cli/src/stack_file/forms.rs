//! Reads one stack file using the tables in [`super::keys`], and normalises short and long syntax.

use std::net::IpAddr;

use serde_json::{Map, Value, json};

use super::keys::{self, Form, Keys};
use crate::spec::{self, Scalar, at};

pub(super) struct Reader<'a> {
    pub(super) warnings: &'a mut Vec<String>,
    /// See [`super::Host::is_strict`].
    pub(super) is_strict: bool,
}

impl Reader<'_> {
    /// Reads a mapping with the keys in `table`. `path` is its location, for error messages.
    pub(super) fn section(&mut self, table: Keys, value: &Value, path: &str) -> Result<Value, String> {
        let mut out = json!({});
        self.fill(&mut out, table, value, path).map(|()| out)
    }

    fn fill(&mut self, out: &mut Value, table: Keys, value: &Value, path: &str) -> Result<(), String> {
        let is_service = table.iter().any(|row| row.0 == "image");
        for (key, value) in entries(value, path)?.filter(|(key, _)| !key.starts_with("x-")) {
            let path = format!("{path}.{key}");
            let (field, form) = match table.iter().find(|row| row.0 == key) {
                Some(&(_, field, form)) => (field, form),
                None if is_service && keys::NOT_IN_A_SWARM.split(' ').any(|known| known == key) => {
                    ("", Form::Ignored)
                }
                None => return Err(unknown(&path, key, table.iter().map(|row| row.0))),
            };
            match form {
                _ if value.is_null() => {}
                Form::Ignored => self.warnings.push(format!("Ignoring {path}: it has no effect in a swarm")),
                Form::Section(table) if field.is_empty() => self.fill(out, table, value, &path)?,
                _ => *at(out, field) = self.value(form, value, &path)?,
            }
        }
        Ok(())
    }

    fn value(&mut self, form: Form, value: &Value, path: &str) -> Result<Value, String> {
        let here = |problem: String| format!("{path}: {problem}");
        Ok(match (form, value) {
            (Form::One(form), _) => form.parse(string(value, path)?).map_err(here)?,
            (Form::Section(table), _) => self.section(table, value, path)?,
            (Form::Command, Value::String(line)) => Scalar::Words.parse(line).map_err(here)?,
            (Form::Test, Value::String(line)) => json!(["CMD-SHELL", line]),
            (Form::Texts, Value::String(text)) => json!([text]),
            (Form::External, Value::String(text)) => Scalar::Switch.parse(text).map_err(here)?,
            (Form::External, _) => string(&value["name"], path)?.into(),
            (Form::Map | Form::Env, _) => {
                let absent = if matches!(form, Form::Env) { Value::Null } else { "".into() };
                let pairs = pairs(value, path)?.into_iter();
                pairs.map(|(key, value)| (key, value.map_or(absent.clone(), Value::from))).collect()
            }
            (Form::Hosts, Value::Object(_)) => {
                let line = |(name, address): (&str, Option<&str>)| {
                    spec::host(&format!("{name}={}", address.unwrap_or("")))
                };
                pairs(value, path)?.into_iter().map(line).collect::<Result<_, _>>().map_err(here)?
            }
            (Form::Aliases, Value::Array(_)) => {
                pairs(value, path)?.into_iter().map(|(name, _)| (name, json!({}))).collect()
            }
            (Form::Aliases | Form::Ulimits, _) => {
                let mut out = Map::new();
                for (name, value) in entries(value, path)? {
                    let table = if matches!(form, Form::Aliases) { keys::ATTACHMENT } else { keys::ULIMIT };
                    let both = json!({ "soft": value, "hard": value });
                    let value =
                        if matches!(form, Form::Ulimits) && value.is_string() { &both } else { value };
                    out.insert(name.clone(), self.section(table, value, &format!("{path}.{name}"))?);
                }
                out.into()
            }
            (_, Value::Array(items)) => {
                let mut out = Vec::new();
                for (index, item) in items.iter().enumerate() {
                    out.extend(self.item(form, item, &format!("{path}.{index}"))?);
                }
                out.into()
            }
            _ => return Err(here("expected a list".into())),
        })
    }

    /// Expands one list item into its API values.
    fn item(&mut self, form: Form, item: &Value, path: &str) -> Result<Vec<Value>, String> {
        let here = |problem: String| format!("{path}: {problem}");
        if matches!(form, Form::Port) {
            self.check_address(host_address(item), path)?;
        }
        let mut whole = |table: Keys, required: &str, key: &str| {
            let value = self.section(table, item, path)?;
            if value[required].is_null() { Err(here(format!("{key} is required"))) } else { Ok(value) }
        };
        Ok(vec![match (form, item) {
            (Form::Port, Value::String(text)) => {
                let (ports, address) = spec::ports(text).map_err(here)?;
                if !address.is_empty() && !self.is_strict {
                    self.warnings
                        .push(format!("Ignoring {address} in {path}: a service listens on all addresses"));
                }
                return Ok(ports);
            }
            (Form::Port, _) => whole(keys::PORT, "TargetPort", "target")?,
            (Form::Volume, Value::String(text)) => self.mount(text, path)?,
            (Form::Volume, _) => whole(keys::MOUNT, "Type", "type")?,
            (Form::Source, Value::String(name)) => json!({ "source": name }),
            (Form::Source, _) => whole(keys::REFERENCE, "source", "source")?,
            (Form::Items(table), _) => self.section(table, item, path)?,
            (Form::Hosts, _) => spec::host(string(item, path)?).map_err(here)?,
            _ => string(item, path)?.into(),
        }])
    }

    /// In strict mode, refuses a host address that limits who can reach a port. A swarm cannot honour it, and would
    /// publish the port to the network. An empty address sets no limit.
    pub(super) fn check_address(&self, address: &str, path: &str) -> Result<(), String> {
        let is_any = address.is_empty() || address.parse().is_ok_and(|it: IpAddr| it.is_unspecified());
        if is_any || !self.is_strict {
            return Ok(());
        }
        Err(format!(
            "{path}: a swarm cannot limit a port to {address}, and would publish it on every address of every \
             machine; remove the port, which the stack's services reach without publishing, or remove the address to \
             publish it to the network"
        ))
    }

    /// Parses a mount of the form `[SOURCE:]TARGET[:OPTION,…]`.
    fn mount(&mut self, text: &str, path: &str) -> Result<Value, String> {
        let (source, target, options) = match *text.split(':').collect::<Vec<_>>() {
            [target] if !target.is_empty() => return Ok(json!({ "Type": "volume", "Target": target })),
            [source, target] if !source.is_empty() => (source, target, "rw"),
            [source, target, options] if !source.is_empty() => (source, target, options),
            _ => return Err(format!("{path}: expected SOURCE:TARGET[:OPTIONS], found \"{text}\"")),
        };
        let kind = if source.starts_with(['.', '/', '~']) { "bind" } else { "volume" };
        let mut mount = json!({ "Type": kind, "Source": source, "Target": target });
        for option in options.split(',') {
            match option {
                "ro" | "rw" => mount["ReadOnly"] = (option == "ro").into(),
                "nocopy" => mount["VolumeOptions"]["NoCopy"] = true.into(),
                "private" | "rprivate" | "shared" | "rshared" | "slave" | "rslave" => {
                    mount["BindOptions"]["Propagation"] = option.into();
                }
                _ => self
                    .warnings
                    .push(format!("Ignoring \"{option}\" in {path}: it has no effect in a swarm")),
            }
        }
        Ok(mount)
    }
}

/// Returns the host address of a port in the short or the long syntax, or an empty string if it has none. Compose also
/// accepts an IPv6 address without brackets.
fn host_address(port: &Value) -> &str {
    let Some(short) = port.as_str() else { return port["host_ip"].as_str().unwrap_or_default() };
    match short.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((address, _)) => address,
        None => short.rsplitn(3, ':').nth(2).unwrap_or_default(),
    }
}

pub(super) fn unknown<'a>(path: &str, key: &str, known: impl Iterator<Item = &'a str>) -> String {
    let hint =
        text_input::nearest(key, known).map_or(String::new(), |near| format!("; did you mean {near}?"));
    format!("{path}: this key is not supported in a stack file{hint}")
}

/// Returns the entries of a YAML mapping. A null value counts as an empty mapping.
pub(super) fn entries<'a>(
    value: &'a Value,
    path: &str,
) -> Result<impl Iterator<Item = (&'a String, &'a Value)> + use<'a>, String> {
    match value {
        Value::Object(_) | Value::Null => Ok(value.as_object().into_iter().flatten()),
        _ => Err(format!("{path}: expected a mapping")),
    }
}

fn string<'a>(value: &'a Value, path: &str) -> Result<&'a str, String> {
    value.as_str().ok_or_else(|| format!("{path}: expected a single value; quote it if it contains \": \""))
}

fn pairs<'a>(value: &'a Value, path: &str) -> Result<Vec<(&'a str, Option<&'a str>)>, String> {
    let split = |text: &'a str| text.split_once('=').map_or((text, None), |(key, value)| (key, Some(value)));
    match value {
        Value::Array(items) => items.iter().map(|item| string(item, path).map(split)).collect(),
        _ => entries(value, path)?
            .map(|(key, value)| {
                let value = Some(value).filter(|value| !value.is_null());
                Ok((key.as_str(), value.map(|value| string(value, &format!("{path}.{key}"))).transpose()?))
            })
            .collect(),
    }
}
