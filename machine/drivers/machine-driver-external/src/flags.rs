//! Flags that a driver declares at run time.

use std::collections::{BTreeMap, BTreeSet};

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};
use machine_core::driver::DriverError;
use serde::{Deserialize, Serialize};

#[derive(Deserialize)]
pub(crate) struct Flag {
    pub(crate) name: String,
    #[serde(default)]
    pub(crate) help: String,
    #[serde(default)]
    pub(crate) env: String,
    /// The default value, which also determines the flag's type.
    pub(crate) default: FlagValue,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum FlagValue {
    Bool(bool),
    Int(i64),
    Text(String),
    List(Vec<String>),
}

pub(crate) type FlagValues = BTreeMap<String, FlagValue>;

pub(crate) fn add(command: Command, driver: &str, flags: &[Flag]) -> Result<Command, DriverError> {
    let mut names = BTreeSet::from(["", "help"]);
    if let Some(flag) = flags.iter().find(|flag| flag.name.starts_with('-') || !names.insert(&flag.name)) {
        let message = format!("the driver `{driver}` declares an invalid or duplicate flag `{}`", flag.name);
        return Err(DriverError::failed(message));
    }
    let heading = leak(&format!("Driver {driver}"));
    Ok(command.args(flags.iter().map(|flag| flag.to_arg(driver).help_heading(heading))))
}

/// Returns the value of every flag, taken from the command line, the flag's environment variable or its default, in
/// that order.
pub(crate) fn values(matches: &ArgMatches, driver: &str, flags: &[Flag]) -> FlagValues {
    let value = |flag: &Flag| flag.value(matches, driver).unwrap_or_else(|| flag.default.clone());
    flags.iter().map(|flag| (flag.name.clone(), value(flag))).collect()
}

impl Flag {
    /// Returns the flag's id for clap, which differs from the ids of rmachine's own flags.
    fn id(&self, driver: &str) -> String {
        format!("{driver}/{}", self.name)
    }

    fn to_arg(&self, driver: &str) -> Arg {
        let mut arg = Arg::new(leak(&self.id(driver))).long(leak(&self.name)).help(self.help.clone());
        // Go's drivers may list several variables, and take an empty one as unset.
        let variables = || self.env.split(',').map(str::trim).filter(|name| !name.is_empty());
        let is_set = |name: &&str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        if let Some(name) =
            variables().find(is_set).or_else(|| variables().find(|it| std::env::var_os(it).is_none()))
        {
            arg = arg.env(leak(name)).hide_env_values(true);
        }
        match &self.default {
            FlagValue::Bool(_) => arg.action(ArgAction::SetTrue),
            FlagValue::Int(default) => arg
                .value_name("NUMBER")
                .value_parser(clap::value_parser!(i64))
                .allow_negative_numbers(true)
                .default_value(leak(&default.to_string())),
            FlagValue::Text(default) => {
                arg.value_name("TEXT").default_value(leak(default)).hide_default_value(default.is_empty())
            }
            FlagValue::List(default) => arg
                .value_name("ITEM")
                .action(ArgAction::Append)
                .default_values(default.iter().map(|it| leak(it))),
        }
    }

    fn value(&self, matches: &ArgMatches, driver: &str) -> Option<FlagValue> {
        let id = &self.id(driver);
        matches.try_contains_id(id).ok()?;
        let source = matches.value_source(id).filter(|source| *source != ValueSource::DefaultValue)?;
        Some(match self.default {
            FlagValue::Bool(_) => FlagValue::Bool(*matches.get_one(id)?),
            FlagValue::Int(_) => FlagValue::Int(*matches.get_one(id)?),
            FlagValue::Text(_) => FlagValue::Text(matches.get_one::<String>(id)?.clone()),
            FlagValue::List(_) if source == ValueSource::EnvVariable => FlagValue::List(
                matches.get_one::<String>(id)?.split(',').map(|it| it.trim().to_owned()).collect(),
            ),
            FlagValue::List(_) => FlagValue::List(matches.get_many::<String>(id)?.cloned().collect()),
        })
    }
}

/// Leaks a string, because clap takes static strings. The command line is built only once.
fn leak(text: &str) -> &'static str {
    text.to_owned().leak()
}
