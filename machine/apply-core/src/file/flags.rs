//! Reads the keys of a cluster file that correspond to command-line flags. Each flag's own parser checks its values.

use std::error::Error as _;

use clap::{Arg, ArgAction, Command};
use hostos_translate::yaml::{Node, Place, Result, hint};

use super::{Host, check_keys, filled};

/// The name suffixes of flags whose values are secret and must not be in the file.
const SECRET_ENDINGS: [&str; 6] =
    ["-token", "-secret", "-secret-key", "secret-access-key", "-api-key", "-password"];

/// A flag with its values. Paths are absolute, references are resolved, and a switch has `true` or `false`.
#[non_exhaustive]
pub struct Setting {
    pub at: Place,
    /// The flag's name, without the dashes.
    pub flag: String,
    pub values: Vec<String>,
    /// Whether the value must come from a variable or a file; see [`is_secret`].
    pub is_secret: bool,
    /// Whether the value may be a path on the workstation; see [`may_be_path`].
    pub may_be_path: bool,
}

impl Setting {
    /// Returns the setting as command-line arguments.
    pub fn words(&self) -> impl Iterator<Item = String> {
        self.values.iter().map(|value| format!("--{}={value}", self.flag))
    }
}

/// Returns a flag's key in the file.
pub fn key(flag: &Arg) -> &str {
    let long = flag.get_long().unwrap_or_default();
    long.strip_prefix("kubernetes-").unwrap_or(long)
}

/// Returns whether a flag's value must come from a variable or a file.
pub fn is_secret(flag: &Arg) -> bool {
    !is_switch(flag) && is_secret_key(key(flag))
}

/// Returns whether the flag with this key holds a secret. The flag is assumed to take a value.
pub fn is_secret_key(key: &str) -> bool {
    SECRET_ENDINGS.iter().any(|ending| key.ends_with(ending))
}

/// Returns whether a flag can be repeated.
pub fn is_list(flag: &Arg) -> bool {
    matches!(flag.get_action(), ArgAction::Append)
}

/// Returns whether a flag takes no value on a command line.
pub fn is_switch(flag: &Arg) -> bool {
    !flag.get_action().takes_values()
}

/// Returns whether a flag's value may be a path of the workstation.
pub fn may_be_path(flag: &Arg) -> bool {
    matches!(value_name(flag), "FILE" | "DIR" | "IMAGE" | "DIR|ID")
}

/// Validates a value with the flag's own parser. The error explains why the value is invalid.
pub fn check(flag: &Arg, value: &str) -> std::result::Result<(), String> {
    let alone = Arg::new("value").long("value").value_parser(flag.get_value_parser().clone());
    let command = Command::new("check").arg(alone.value_delimiter(flag.get_value_delimiter()));
    let Err(error) = command.try_get_matches_from(["check", &format!("--value={value}")]) else {
        return Ok(());
    };
    Err(error.source().map_or_else(|| format!("use {}", choices(flag).join(" or ")), ToString::to_string))
}

pub(super) fn choices(flag: &Arg) -> Vec<String> {
    let values = flag.get_value_parser().possible_values();
    values.into_iter().flatten().map(|value| value.get_name().to_owned()).collect()
}

/// Reads the settings for `flags` from a mapping. The keys in `others` are allowed in the mapping too, but are not
/// read.
pub(super) fn read(node: &Node, flags: &[Arg], others: &[&str], host: &dyn Host) -> Result<Vec<Setting>> {
    let known: Vec<&str> = others.iter().copied().chain(flags.iter().map(key)).collect();
    check_keys(node, &known)?;
    let mut settings = Vec::new();
    for flag in flags {
        let Some(node) = node.get(key(flag)) else { continue };
        let items = if is_list(flag) { node.one_or_more() } else { vec![node] };
        settings.push(Setting {
            at: node.at.clone(),
            flag: flag.get_long().unwrap_or_default().to_owned(),
            is_secret: is_secret(flag),
            may_be_path: may_be_path(flag),
            values: items.into_iter().map(|item| value(flag, item, host)).collect::<Result<_>>()?,
        });
    }
    Ok(settings)
}

/// Resolves an image reference. A directory path is made absolute, while a URL or a word such as a version is returned
/// unchanged.
pub(super) fn image(text: &str, host: &dyn Host) -> String {
    if text.contains('/') && !text.contains("://") { host.path(text) } else { text.to_owned() }
}

fn value(flag: &Arg, node: &Node, host: &dyn Host) -> Result<String> {
    if is_switch(flag) {
        return Ok(node.boolean()?.to_string());
    }
    let key = key(flag);
    let text = if node.is_map() {
        referenced(node, host)?
    } else if is_secret(flag) {
        let error = node.at.error(format!("`{key}` is a secret, which must not be in this file"));
        return Err(hint(error, "write `{ env: VARIABLE }` or `{ file: PATH }`"));
    } else {
        filled(node)?.to_owned()
    };
    let text = match value_name(flag) {
        "FILE" | "DIR" => host.path(&text),
        "IMAGE" | "DIR|ID" => image(&text, host),
        _ => text,
    };
    match check(flag, &text) {
        Ok(()) => Ok(text),
        // Omit the reason, because it may quote the value that was read from a variable or file.
        Err(_) if node.is_map() => Err(node.at.error(format!("`{key}` refers to a value that is not valid"))),
        Err(reason) => Err(node.at.error(format!("`{text}` is not a valid `{key}`: {reason}"))),
    }
}

/// Returns the value of `{ env: NAME }` or `{ file: PATH }`.
fn referenced(node: &Node, host: &dyn Host) -> Result<String> {
    let value = match node.entries()?.collect::<Vec<_>>()[..] {
        [("env", name)] => {
            let name = filled(name)?;
            host.variable(name).ok_or_else(|| format!("the variable {name} is not set"))
        }
        [("file", path)] => {
            let path = host.path(filled(path)?);
            host.read(&path).and_then(|text| match text.trim_end_matches(['\r', '\n']) {
                "" => Err(format!("{path} is empty")),
                text => Ok(text.to_owned()),
            })
        }
        _ => {
            Err("expected a value as on the command line, `{ env: VARIABLE }` or `{ file: PATH }`".to_owned())
        }
    };
    value.map_err(|problem| node.at.error(problem))
}

fn value_name(flag: &Arg) -> &str {
    flag.get_value_names().and_then(<[_]>::first).map_or("", |name| name.as_str())
}
