//! What flags and the Ignition config say to the engine, checked by its own table of settings: an engine that does not
//! start would be found out only once the machine has booted.

use engine_options::{Config as EngineConfig, by_flag, nearest_flag, nearest_key};
use hostos_config::Config;
use machine_core::ignition::{FIXED, daemon_json, merge_settings};
use machine_core::ports::ENGINE_PORT;
use machine_driver::{DriverKind, Scope};

use super::{Create, daemon_json as users_daemon_json};
use crate::failure::Failure;

/// Refuses what the engine would.
pub(super) fn check(kind: &dyn DriverKind, args: &Create, extra: Option<&Config>) -> Result<(), Failure> {
    if kind.info().scope == Scope::Record {
        return Ok(());
    }
    let options = args.engine_options();
    options.arbitrary_flags.iter().try_for_each(|flag| check_flag(flag))?;
    let mut settings = daemon_json(&args.driver, &options, ENGINE_PORT);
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
    // Variables of this workstation are not the machine's.
    let config = read.and_then(|settings| EngineConfig::new(&settings, &|_| None));
    config.map(drop).map_err(|problem| Failure::new(format!("the engine would not start: {problem}")))
}

/// `log-level=debug`, with or without dashes.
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
        || "docs/engine.md lists what it takes, as does `engined --help`".to_owned(),
        |name| format!("is it `{name}`?"),
    )
}
