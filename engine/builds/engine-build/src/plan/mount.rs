//! Parses `RUN --mount=type=…,key=value` and fills in the defaults of each mount type.

use std::collections::BTreeMap;

use super::op::{self, Access, Mount, MountKind, Selection, Sharing};
use super::translate::Scope;
use crate::dockerfile::spelling::suggestion;

const KEYS: &str = "env from gid id mode readonly required ro rw sharing size source target type uid";
const TYPES: &str = "bind, cache, secret, ssh, tmpfs";

/// Parses one `--mount` flag. `agents` is the number of ssh mounts that precede this mount.
pub(super) fn parse(text: &str, scope: &mut Scope<'_>, agents: usize) -> Result<Mount, String> {
    let mut fields = Fields::parse(text, scope)?;
    let kind = fields.take("type").unwrap_or_else(|| "bind".into()).to_lowercase();
    let mut target = fields.take("target").unwrap_or_default();
    let writable = fields.switch("rw")?.or(fields.switch("ro")?.map(|readonly| !readonly));
    let mount = match kind.as_str() {
        "bind" => {
            let input = scope.input(&fields.take("from").unwrap_or_default());
            let source = Selection::of(input, &fields.take("source").unwrap_or_default());
            MountKind::Bind { source, writable: writable.unwrap_or(false) }
        }
        "cache" => cache(&mut fields, scope, &target, writable.unwrap_or(true))?,
        "secret" => secret(&mut fields, &mut target)?,
        "ssh" => {
            if target.is_empty() {
                target = format!("/run/buildkit/ssh_agent.{agents}");
            }
            MountKind::Ssh {
                id: fields.take("id").unwrap_or_else(|| "default".into()),
                required: fields.switch("required")?.unwrap_or(false),
                access: fields.access(0o600)?,
            }
        }
        "tmpfs" => MountKind::Tmpfs { size: fields.take("size").map_or(Ok(0), |size| bytes(&size))? },
        other => {
            return Err(format!(
                "unsupported mount type {other:?}{}; the types are {TYPES}",
                suggestion(other, TYPES)
            ));
        }
    };
    // Any mount may have a name, though it means nothing for a bind or a tmpfs.
    fields.take("id");
    if let Some(key) = fields.values.keys().next() {
        return Err(format!(
            "unexpected key '{key}' for mount type '{kind}' in '{text}'{}",
            suggestion(key, KEYS)
        ));
    }
    if target.is_empty() && kind == "secret" {
        return Ok(Mount { target, kind: mount });
    }
    match op::absolute(scope.directory, &target) {
        path if path == "/" => Err(format!("invalid mount target \"/\" in '{text}'")),
        target => Ok(Mount { target, kind: mount }),
    }
}

fn cache(
    fields: &mut Fields,
    scope: &mut Scope<'_>,
    target: &str,
    writable: bool,
) -> Result<MountKind, String> {
    let sharing = match fields.take("sharing").map(|text| text.to_lowercase()).as_deref() {
        None | Some("shared") => Sharing::Shared,
        Some("private") => Sharing::Private,
        Some("locked") => Sharing::Locked,
        Some(other) => {
            return Err(format!("unsupported sharing value {other:?}; use shared, private or locked"));
        }
    };
    let id = fields.take("id").unwrap_or_else(|| match target.starts_with('/') {
        true => op::absolute("/", target),
        false => op::relative(target),
    });
    let source = fields.take("source").unwrap_or_default();
    let seed = fields.take("from").map(|from| Selection::of(scope.input(&from), &source));
    let id = format!("{}/{id}", scope.cache_namespace);
    let subdirectory = if seed.is_some() { String::new() } else { op::relative(&source) };
    let names_access = ["mode", "uid", "gid"].iter().any(|key| fields.values.contains_key(*key));
    let access = fields.access(0o755)?;
    let access = if names_access || seed.is_none() { Some(access) } else { None };
    Ok(MountKind::Cache { id, sharing, access, seed, subdirectory, writable })
}

fn secret(fields: &mut Fields, target: &mut String) -> Result<MountKind, String> {
    let base_name = |path: &str| path.rsplit('/').next().unwrap_or_default().to_owned();
    let id = match (fields.take("id"), fields.take("source")) {
        (Some(_), Some(_)) => return Err("both source and id can't be set".into()),
        (Some(id), None) | (None, Some(id)) => id,
        (None, None) if target.is_empty() => {
            return Err("invalid secret mount. one of source, target required".into());
        }
        (None, None) => base_name(target),
    };
    let variable = fields.take("env");
    if target.is_empty() && variable.is_none() {
        *target = format!("/run/secrets/{}", base_name(&id));
    }
    let required = fields.switch("required")?.unwrap_or(false);
    Ok(MountKind::Secret { id, variable, required, access: fields.access(0o400)? })
}

/// Parses a size such as `64m`, `1GiB` or `4096`. Units are powers of 1024.
fn bytes(text: &str) -> Result<u64, String> {
    let lower = text.to_lowercase();
    let (number, unit) = lower.split_at(lower.find(char::is_alphabetic).unwrap_or(lower.len()));
    let power = ["", "k", "m", "g", "t"].iter().position(|known| *known == unit.trim_end_matches(['i', 'b']));
    match (number.trim().parse::<f64>(), power) {
        (Ok(number), Some(power)) if number >= 0.0 => Ok((number * (1u64 << (10 * power)) as f64) as u64),
        _ => Err(format!("invalid value for size: {text}")),
    }
}

/// The expanded options of a mount, by their canonical names.
struct Fields {
    values: BTreeMap<String, String>,
}

impl Fields {
    fn parse(text: &str, scope: &Scope<'_>) -> Result<Self, String> {
        let mut fields = BTreeMap::new();
        for field in text.split(',').filter(|field| !field.is_empty()) {
            let (key, value) = field.split_once('=').map_or((field, None), |(key, value)| (key, Some(value)));
            let key = key.to_lowercase();
            let key = match key.as_str() {
                "dst" | "destination" => "target",
                "src" => "source",
                "readonly" => "ro",
                "readwrite" => "rw",
                key => key,
            };
            let value = match value {
                Some(value) if key == "from" => scope.source_name(value)?,
                Some(value) => scope.expander.word(value)?,
                None if matches!(key, "ro" | "rw" | "required") => "true".to_owned(),
                None => return Err(format!("invalid field '{field}' must be a key=value pair")),
            };
            fields.insert(key.to_owned(), value);
        }
        Ok(Self { values: fields })
    }

    /// Removes and returns an option. An empty value counts as absent.
    fn take(&mut self, key: &str) -> Option<String> {
        self.values.remove(key).filter(|value| !value.is_empty())
    }

    fn switch(&mut self, key: &str) -> Result<Option<bool>, String> {
        let parse = |value: String| match value.to_lowercase().as_str() {
            "1" | "t" | "true" => Ok(true),
            "0" | "f" | "false" => Ok(false),
            _ => Err(format!("invalid value for {key}: {value}")),
        };
        self.take(key).map(parse).transpose()
    }

    fn access(&mut self, mode: u32) -> Result<Access, String> {
        let mut number = |key: &str, radix: u32, largest: u32, default: u32| match self.take(key) {
            None => Ok(default),
            Some(text) => u32::from_str_radix(&text, radix)
                .ok()
                .filter(|number| *number <= largest)
                .ok_or_else(|| format!("invalid value {text} for {key}")),
        };
        Ok(Access {
            mode: number("mode", 8, 0o7777, mode)?,
            uid: number("uid", 10, u32::MAX - 1, 0)?,
            gid: number("gid", 10, u32::MAX - 1, 0)?,
        })
    }
}
