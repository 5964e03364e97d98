//! The `--engine-*` flags of `set`: how they change a machine's engine options, and whether the engine would accept
//! the result.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use engine_options::{Kind, by_flag};
use machine_control::confirm::Answer;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::ignition;
use machine_control::joined::provider;
use machine_control::machine::{Machine, paused};
use machine_types::{EngineOptions, State};
use machine_workstation::settings::without_password;

use super::engine_files::Plan;
use crate::commands::create::engine::{check_options, refuse_overridden, variable};

pub(super) const STATE_LIMIT: Duration = Duration::from_secs(10);

#[derive(Debug, Default, PartialEq, Eq, Args)]
#[command(next_help_heading = "Engine (restarts the engine; containers keep running)")]
pub(super) struct EngineFlags {
    /// Set an engine option, or add a value to a list option
    #[arg(long, value_name = "KEY=VALUE")]
    engine_opt: Vec<String>,
    /// Remove an option, or one of its values
    #[arg(long, value_name = "KEY[=VALUE]")]
    engine_opt_rm: Vec<String>,
    /// Set an engine environment variable; NAME alone uses this shell's value
    #[arg(long, value_name = "NAME[=VALUE]", value_parser = variable)]
    engine_env: Vec<String>,
    /// Remove an engine environment variable
    #[arg(long, value_name = "NAME")]
    engine_env_rm: Vec<String>,
    /// Set a label of the engine
    #[arg(long, value_name = "KEY=VALUE")]
    engine_label: Vec<String>,
    /// Remove a label
    #[arg(long, value_name = "KEY")]
    engine_label_rm: Vec<String>,
    /// Add a registry that can be used without valid TLS
    #[arg(long, value_name = "HOST")]
    engine_insecure_registry: Vec<String>,
    /// Remove an insecure registry
    #[arg(long, value_name = "HOST")]
    engine_insecure_registry_rm: Vec<String>,
    /// Add a mirror of Docker Hub, or of another registry as REGISTRY=URL
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    engine_registry_mirror: Vec<String>,
    /// Remove a mirror
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    engine_registry_mirror_rm: Vec<String>,
}

impl EngineFlags {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Validates the engine flags, and returns the changes to write to the machine, if any were requested.
    pub(super) fn check(
        &self,
        context: &Context,
        machine: &Machine,
        answer: Answer,
    ) -> Result<Option<Plan>, Failure> {
        if self.is_empty() {
            return Ok(None);
        }
        let name = &machine.record.name;
        let original = provider::with_options(context, machine)?.filter(|it| !it.driver.has_own_engine());
        let Some(original) = original else {
            return Err(if machine.can_be_provisioned() {
                Failure::new(format!("the cluster lacks the options with which `{name}` was created"))
                    .hint("run this on the workstation that created it")
            } else {
                Failure::new(format!("rmachine did not install the engine of `{name}`"))
                    .hint("change /etc/docker/daemon.json on that host")
            });
        };
        let options = self.applied_to(machine.record.host_options.engine_options.clone())?;
        let extra = ignition::stored(machine)?;
        check_options(&original.record.driver_name, &options, extra.as_ref())?;
        refuse_overridden(&self.engine_opt, extra.as_ref())?;
        match machine.state(STATE_LIMIT)? {
            State::Stopped => Err(Failure::new(format!(
                "machine `{name}` is not running, so its engine cannot try the new settings"
            ))
            .hint(format!("start it with `rmachine start {name}`"))),
            State::Paused => Err(paused(name)),
            // Proceed even if the engine has failed, because the new settings may repair it.
            _ => Plan::new(machine, &original, options, extra.as_ref(), answer).map(Some),
        }
    }

    /// Applies the flags to a machine's options. Removals come first, so that one command can replace a list.
    fn applied_to(&self, mut options: EngineOptions) -> Result<EngineOptions, Failure> {
        let whole: fn(&str) -> &str = |text| bare(text);
        let changes: [(_, _, _, fn(&str) -> &str); 5] = [
            (&self.engine_opt, &self.engine_opt_rm, &mut options.arbitrary_flags, option_key),
            (&self.engine_env, &self.engine_env_rm, &mut options.env, key),
            (&self.engine_label, &self.engine_label_rm, &mut options.labels, key),
            (
                &self.engine_insecure_registry,
                &self.engine_insecure_registry_rm,
                &mut options.insecure_registry,
                whole,
            ),
            (
                &self.engine_registry_mirror,
                &self.engine_registry_mirror_rm,
                &mut options.registry_mirror,
                whole,
            ),
        ];
        for ((added, removed, list, identity), flag) in changes.into_iter().zip(FLAGS) {
            for name in removed {
                remove(list, name, flag)?;
            }
            // New values replace old ones. As with `create`, values given in the same command do not replace each
            // other.
            list.retain(|old| !added.iter().any(|new| identity(new) == identity(old)));
            list.extend(added.iter().cloned());
        }
        Ok(options)
    }
}

const FLAGS: [&str; 5] =
    ["engine-opt", "engine-env", "engine-label", "engine-insecure-registry", "engine-registry-mirror"];

/// Returns each list-valued `--engine-*` flag with its values in `options`.
pub(crate) fn lists(options: &EngineOptions) -> impl Iterator<Item = (&'static str, &Vec<String>)> {
    let EngineOptions { arbitrary_flags, env, labels, insecure_registry, registry_mirror, .. } = options;
    FLAGS.into_iter().zip([arbitrary_flags, env, labels, insecure_registry, registry_mirror])
}

/// Returns the `--FLAG-rm=…` arguments that remove these `values` of `flag`.
pub(crate) fn removals(flag: &str, values: &[String]) -> BTreeSet<String> {
    values.iter().map(|value| format!("--{flag}-rm={}", key(bare(value)))).collect()
}

/// Returns one line for each setting.
pub(super) fn describe(options: &EngineOptions) -> Vec<String> {
    lists(options)
        .flat_map(|(flag, list)| list.iter().map(move |it| format!("{flag}: {}", without_password(it))))
        .collect()
}

/// Removes the entries that are `name`, or begin with `name=`.
fn remove(list: &mut Vec<String>, name: &str, flag: &str) -> Result<(), Failure> {
    let matches = |entry: &String| {
        bare(entry).strip_prefix(bare(name)).is_some_and(|rest| rest.is_empty() || rest.starts_with('='))
    };
    if !list.iter().any(matches) {
        let present: Vec<String> = list.iter().map(|it| without_password(it)).collect();
        let hint =
            if list.is_empty() { "it has none".to_owned() } else { format!("it has {}", present.join(", ")) };
        let message = format!("the machine has no `--{flag} {}` to remove", without_password(name));
        return Err(Failure::new(message).hint(hint));
    }
    list.retain(|entry| !matches(entry));
    Ok(())
}

/// Strips the dashes of an option and the last slash of a URL.
fn bare(text: &str) -> &str {
    text.trim_start_matches("--").trim_end_matches('/')
}

fn key(pair: &str) -> &str {
    pair.split_once('=').map_or(pair, |(key, _)| key)
}

/// Returns the key of an engine option. A new option replaces an existing option that has the same key. The key is
/// `mtu` for `mtu=1400`, `log-opt=max-size` for `log-opt=max-size=1m`, and the whole text for a list item such as
/// `dns=10.0.0.1`.
fn option_key(text: &str) -> &str {
    let text = bare(text);
    let name = key(text);
    let parts = match by_flag(name).map(|option| option.kind) {
        Some(Kind::Nested) => 3,
        Some(Kind::Map) => 2,
        Some(Kind::List) if ["label", "default-ulimit", "storage-opt", "exec-opt"].contains(&name) => 2,
        Some(Kind::List) => return text,
        _ => 1,
    };
    text.match_indices('=').nth(parts - 1).map_or(text, |(at, _)| &text[..at])
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        flags: EngineFlags,
    }

    fn set(options: &EngineOptions, line: &str) -> Result<EngineOptions, Failure> {
        Line::parse_from(["set"].into_iter().chain(line.split(' '))).flags.applied_to(options.clone())
    }

    #[test]
    fn values_replace_those_of_their_key_and_lists_grow() {
        let first = "--engine-opt=--mtu=1400 --engine-opt dns=10.0.0.1 --engine-opt log-opt=max-size=1m \
                     --engine-opt log-opt=max-file=2 --engine-env P=http://a:secret@p --engine-label zone=a \
                     --engine-label zone2=a --engine-registry-mirror http://m/";
        let second = "--engine-opt mtu=1300 --engine-opt dns=10.0.0.2 --engine-opt log-opt=max-size=5m \
                      --engine-label zone=b --engine-registry-mirror http://m";
        let options = set(&set(&EngineOptions::default(), first).unwrap(), second).unwrap();
        assert_eq!(
            options.arbitrary_flags,
            ["dns=10.0.0.1", "log-opt=max-file=2", "mtu=1300", "dns=10.0.0.2", "log-opt=max-size=5m"]
        );
        assert_eq!(set(&options, second).unwrap(), options);

        let removals = "--engine-opt-rm dns --engine-opt-rm log-opt=max-size --engine-opt-rm mtu=1300 \
                        --engine-label-rm zone --engine-registry-mirror-rm http://m/";
        assert_eq!(
            describe(&set(&options, removals).unwrap()),
            ["engine-opt: log-opt=max-file=2", "engine-env: P=http://a:xxxxx@p", "engine-label: zone2=a"]
        );
        let failure = set(&options, "--engine-env-rm Q").unwrap_err();
        assert_eq!(failure.hint, "it has P=http://a:xxxxx@p");
    }
}
