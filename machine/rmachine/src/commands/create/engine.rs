//! Validates the engine settings from the flags and from the Ignition config, using the engine's own table of options.
//! Otherwise an invalid setting would be noticed only after the machine has booted.

use std::convert::Infallible;

use engine_options::{Config as EngineConfig, by_flag, nearest_flag, nearest_key};
use hostos_config::Config;
use machine_control::daemon_json as users_daemon_json;
use machine_control::failure::Failure;
use machine_control::progress::Printer;
use machine_core::ignition::{FIXED, daemon_json, merge_settings};
use machine_core::ports::ENGINE_PORT;
use machine_driver::{DriverKind, Scope};
use machine_types::EngineOptions;
use machine_workstation::settings::without_password;
use serde_json::Value;

use super::Create;

/// The engine's environment variables for longer timeouts. They keep a swarm working even if a machine often has to
/// wait seconds for a CPU.
const LONG_TIMEOUTS: [(&str, &str); 2] = [("FLEET_AGENT_TTL", "30s"), ("FLEET_ETCD_REQUEST_TIMEOUT", "15s")];

/// Rejects the settings that the engine would reject.
pub(crate) fn check(kind: &dyn DriverKind, args: &Create, extra: Option<&Config>) -> Result<(), Failure> {
    if let Some(sharing) = args.workstation_settings {
        sharing.check(kind)?;
    }
    if kind.info().scope == Scope::Record {
        return Ok(());
    }
    check_options(&args.driver, &args.engine_options(), extra)
}

/// Gives the engine of a new local machine [`LONG_TIMEOUTS`] if the workstation is overloaded. Values that the user has
/// set are kept.
pub(super) fn allow_for_overload(options: &mut EngineOptions, printer: &Printer) -> Result<(), Failure> {
    if !machine_cluster::load::is_overloaded()? {
        return Ok(());
    }
    for (name, value) in LONG_TIMEOUTS {
        if !options.env.iter().any(|pair| pair.split('=').next() == Some(name)) {
            options.env.push(format!("{name}={value}"));
        }
    }
    printer.step("this workstation is overloaded: a swarm on this machine gets longer timeouts");
    Ok(())
}

/// Parses the value of `--engine-env`. As with `docker run -e`, a name alone takes the value from the environment,
/// which keeps a password off the command line.
pub(crate) fn variable(text: &str) -> Result<String, Infallible> {
    let value = if text.contains('=') { None } else { std::env::var(text).ok() };
    Ok(value.map_or_else(|| text.to_owned(), |value| format!("{text}={value}")))
}

/// Refuses options that would have no effect, because the user's Ignition config sets the same key.
pub(crate) fn refuse_overridden(flags: &[String], extra: Option<&Config>) -> Result<(), Failure> {
    let Some(extra) = extra else { return Ok(()) };
    let (_, user) = users_daemon_json::take_out(extra)?;
    for flag in flags {
        let options = EngineOptions { arbitrary_flags: vec![flag.clone()], ..EngineOptions::default() };
        let requested = daemon_json("", &options, ENGINE_PORT);
        let conflicts = |own: &Value, theirs: &Value| !own.is_null() && !own.is_array() && own != theirs;
        let overrides = |(key, theirs): &(&String, &Value)| match theirs.as_object() {
            Some(theirs) => {
                theirs.iter().any(|(inner, theirs)| conflicts(&requested[key.as_str()][inner], theirs))
            }
            None => conflicts(&requested[key.as_str()], theirs),
        };
        if let Some((key, _)) = user.iter().find(overrides) {
            let message = format!("the machine's Ignition config sets `{key}`, which takes precedence");
            return Err(Failure::new(message).hint("change it in extra.ign in the machine's directory"));
        }
    }
    Ok(())
}

/// Refuses options that the engine would not start with.
pub(crate) fn check_options(
    driver: &str,
    options: &EngineOptions,
    extra: Option<&Config>,
) -> Result<(), Failure> {
    for pair in options.env.iter().chain(&options.labels) {
        let shown = without_password(pair);
        if !pair.contains('=') || pair.starts_with('=') {
            return Err(Failure::new(format!("`{shown}` is not of the form NAME=VALUE")));
        }
        if pair.contains(['\n', '\r']) {
            return Err(Failure::new(format!("{shown:?} holds a line break")));
        }
    }
    options.arbitrary_flags.iter().try_for_each(|flag| check_flag(flag))?;
    let mut settings = daemon_json(driver, options, ENGINE_PORT);
    if let Some(extra) = extra {
        let (_, user) = users_daemon_json::take_out(extra)?;
        if let Some(key) = engine_options::unknown_keys(&user).next() {
            let failure = Failure::new(format!(
                "the engine has no setting `{key}`, which the config's {} has",
                users_daemon_json::PATH
            ));
            return Err(failure.hint(suggestion(nearest_key(key))));
        }
        merge_settings(&mut settings, &user);
    }
    let read = engine_options::parse(settings.to_string().as_bytes());
    // Pass no environment variables, because this workstation's variables do not apply on the machine.
    let config = read.and_then(|settings| EngineConfig::new(&settings, &|_| None));
    config.map(drop).map_err(|problem| Failure::new(format!("the engine would not start: {problem}")))
}

/// Validates one engine flag, such as `log-level=debug`, with or without dashes.
fn check_flag(text: &str) -> Result<(), Failure> {
    let flag = text.trim_start_matches("--");
    let (name, value) = flag.split_once('=').map_or((flag, None), |(name, value)| (name, Some(value)));
    let Some(option) = by_flag(name).filter(|option| !option.key.is_empty()) else {
        let failure = Failure::new(format!("`--engine-opt {text}`: the engine has no setting `{name}`"));
        return Err(failure.hint(suggestion(nearest_flag(name))));
    };
    if FIXED.contains(&option.key) {
        return Err(Failure::new(format!("`--engine-opt {text}`: rmachine itself sets `{name}`"))
            .hint("leave it out: rmachine and the engine know each other by certificates"));
    }
    let Some(value) = value else { return Ok(()) };
    match engine_options::read(option, &[value]) {
        Ok(_) => Ok(()),
        Err(problem) => Err(Failure::new(format!("`--engine-opt {text}`: {problem}"))),
    }
}

fn suggestion(name: Option<&str>) -> String {
    name.map_or_else(
        || "docs/reference/engine.md lists what it takes, as does `engined --help`".to_owned(),
        |name| format!("is it `{name}`?"),
    )
}
