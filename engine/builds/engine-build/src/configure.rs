//! Applies a Dockerfile instruction to an image configuration. Both builders and `docker commit --change` use this.

use std::collections::BTreeSet;

use engine_image::config::Empty;
use engine_image::{Healthcheck, RunConfig};

use crate::dockerfile::expand::Expander;
use crate::dockerfile::{Command, RunForm};
use crate::error::BuildError;
use crate::plan::op;
use crate::{Rules, golang, ports, signals};

/// Applies an instruction, and returns its line in the image's history. That line is part of the classic cache's key.
///
/// `has_cmd` records that the stage has its own `CMD`, in which case a later `ENTRYPOINT` does not reset the command.
pub(crate) fn apply(
    config: &mut RunConfig,
    has_cmd: &mut bool,
    command: &Command,
    expander: &Expander<'_>,
    rules: Rules,
) -> Result<String, BuildError> {
    let expand = |word: &String| expander.word(word).map_err(BuildError::bad_request);
    Ok(match command {
        Command::Env(pairs) => {
            let pairs = expand_pairs(pairs, expander)?;
            pairs.iter().for_each(|(name, value)| set_env(config, name, value));
            format!("ENV{}", assignments(&pairs))
        }
        Command::Label { pairs, literal } => {
            let pairs = if *literal { pairs.clone() } else { expand_pairs(pairs, expander)? };
            config.labels.get_or_insert_default().extend(pairs.clone());
            format!("LABEL{}", assignments(&pairs))
        }
        Command::Cmd(form) => {
            let line = command_line(config, form, rules);
            config.cmd = Some(line.clone());
            config.args_escaped |= rules == Rules::BuildKit;
            *has_cmd = true;
            format!("CMD {}", golang::quote_list(&line))
        }
        Command::Entrypoint(form) => {
            let line = command_line(config, form, rules);
            config.entrypoint = Some(line.clone());
            if !*has_cmd {
                config.cmd = None;
            }
            format!("ENTRYPOINT {}", golang::quote_list(&line))
        }
        Command::Shell(shell) => {
            config.shell = Some(shell.clone());
            format!("SHELL [{}]", shell.join(" "))
        }
        Command::User(user) => {
            config.user = expand(user)?;
            format!("USER {}", config.user)
        }
        Command::OnBuild(trigger) => {
            config.on_build.get_or_insert_default().push(trigger.clone());
            format!("ONBUILD {trigger}")
        }
        Command::Workdir(path) => workdir(config, expand(path)?, rules)?,
        Command::Volume(words) => volume(config, &words.iter().map(expand).collect::<Result<Vec<_>, _>>()?)?,
        Command::Expose(words) => expose(config, words, expander, rules)?,
        Command::StopSignal(signal) => stop_signal(config, expand(signal)?, rules)?,
        Command::Healthcheck(check) => healthcheck(config, check.clone(), rules),
        _ => return Err(BuildError::failed("this instruction does not change the configuration")),
    })
}

pub(crate) fn shell(config: &RunConfig) -> Vec<String> {
    let own = config.shell.clone().filter(|shell| !shell.is_empty());
    own.unwrap_or_else(|| vec!["/bin/sh".into(), "-c".into()])
}

pub(crate) fn command_line(config: &RunConfig, form: &RunForm, rules: Rules) -> Vec<String> {
    match form {
        RunForm::Exec(list) => list.clone(),
        RunForm::Shell(text) if text.is_empty() && rules == Rules::Classic => shell(config),
        RunForm::Shell(text) => shell(config).into_iter().chain([text.clone()]).collect(),
    }
}

fn expand_pairs(
    pairs: &[(String, String)],
    expander: &Expander<'_>,
) -> Result<Vec<(String, String)>, BuildError> {
    let expand = |word: &String| expander.word(word).map_err(BuildError::bad_request);
    pairs.iter().map(|(name, value)| Ok((expand(name)?, expand(value)?))).collect()
}

fn assignments(pairs: &[(String, String)]) -> String {
    pairs.iter().flat_map(|(name, value)| [" ", name, "=", value]).collect()
}

/// Sets an environment variable. An existing variable keeps its position.
fn set_env(config: &mut RunConfig, name: &str, value: &str) {
    let env = config.env.get_or_insert_default();
    match env.iter_mut().find(|pair| pair.split('=').next() == Some(name)) {
        Some(pair) => *pair = format!("{name}={value}"),
        None => env.push(format!("{name}={value}")),
    }
}

/// Applies `WORKDIR`. An absolute path is stored as written.
fn workdir(config: &mut RunConfig, path: String, rules: Rules) -> Result<String, BuildError> {
    if path.is_empty() && rules == Rules::Classic {
        return Err(BuildError::failed("cannot normalize nothing"));
    }
    config.working_dir = if path.starts_with('/') { path } else { op::absolute(&config.working_dir, &path) };
    Ok(format!("WORKDIR {}", config.working_dir))
}

fn volume(config: &mut RunConfig, paths: &[String]) -> Result<String, BuildError> {
    if paths.iter().any(String::is_empty) {
        return Err(BuildError::failed("VOLUME specified can not be an empty string"));
    }
    config.volumes.get_or_insert_default().extend(paths.iter().map(|path| (path.clone(), Empty {})));
    Ok(format!("VOLUME [{}]", paths.join(" ")))
}

fn expose(
    config: &mut RunConfig,
    words: &[String],
    expander: &Expander<'_>,
    rules: Rules,
) -> Result<String, BuildError> {
    let mut ranges = Vec::new();
    for word in words {
        ranges.extend(expander.words(word).map_err(BuildError::bad_request)?);
    }
    if rules == Rules::Classic {
        ranges.sort();
    }
    let mut exposed = BTreeSet::new();
    for range in &ranges {
        exposed.extend(ports::expand(range).map_err(BuildError::failed)?);
    }
    config.exposed_ports.extend(exposed.iter().map(|port| (port.clone(), Empty {})));
    if rules == Rules::Classic {
        return Ok(format!("EXPOSE {}", ranges.join(" ")));
    }
    let entries: Vec<String> = exposed.iter().map(|port| format!("{port}:{{}}")).collect();
    Ok(format!("EXPOSE map[{}]", entries.join(" ")))
}

fn stop_signal(config: &mut RunConfig, signal: String, rules: Rules) -> Result<String, BuildError> {
    if !signals::is_signal(&signal) {
        let invalid = if rules == Rules::BuildKit { "invalid" } else { "Invalid" };
        return Err(BuildError::failed(format!("{invalid} signal: {signal}")));
    }
    config.stop_signal = signal;
    Ok(format!("STOPSIGNAL {}", config.stop_signal))
}

fn healthcheck(config: &mut RunConfig, mut check: Healthcheck, rules: Rules) -> String {
    let mut times = vec![check.interval, check.timeout, check.start_period];
    // Docker 20.10 had no start interval. The classic builder omits an unset interval, so that such steps still hit the
    // cache.
    if rules != Rules::Classic || check.start_interval != 0 {
        times.push(check.start_interval);
    }
    let mut fields = vec![golang::quote_list(&check.test)];
    fields.extend(times.into_iter().map(|nanos| golang::quote(&go_duration::format_nanos(nanos))));
    fields.push(golang::quote_number(check.retries));
    if let (Rules::Classic, Some(old)) = (rules, &config.healthcheck) {
        let inherit = |new: i64, old: i64| if new == 0 { old } else { new };
        check.interval = inherit(check.interval, old.interval);
        check.timeout = inherit(check.timeout, old.timeout);
        check.start_period = inherit(check.start_period, old.start_period);
        check.start_interval = inherit(check.start_interval, old.start_interval);
        check.retries = inherit(check.retries, old.retries);
    }
    config.healthcheck = Some(check);
    format!("HEALTHCHECK &{{{}}}", fields.join(" "))
}
