//! Writes new engine settings to a running machine over ssh and restarts its engine. Restores the old settings if the
//! engine does not come back.

use std::time::Duration;

use hostos_config::Config;
use machine_cluster::roster::{self, Change};
use machine_control::confirm::{Answer, or_refuse};
use machine_control::context::Context;
use machine_control::engine::{self, wait_until_reachable};
use machine_control::failure::Failure;
use machine_control::ignition::engine_settings_with;
use machine_control::machine::Machine;
use machine_control::ssh::shell;
use machine_core::ignition::{FIXED, PRIVATE_ENVIRONMENT, engine_environment_files, settings_mode};
use machine_provision::Shell;
use machine_types::EngineOptions;
use serde_json::{Map, Value};

/// The command that prints the names of the engine's unit and settings file. It works both on a host that we
/// provisioned and on our image.
const LOCATE: &str = "if test -e /etc/systemd/system/rmachine-engine.service; then echo rmachine-engine.service; \
                      elif test -x /usr/bin/engined; then echo docker.service; else exit 0; fi; \
                      ls /etc/docker/rmachine.json 2>/dev/null || echo /etc/docker/daemon.json";
/// The settings that cannot be changed without stopping running containers.
const DISRUPTIVE: [&str; 7] =
    ["data-root", "graph", "exec-root", "userns-remap", "bridge", "bip", "fixed-cidr"];
const RESTART_SECONDS: u32 = 90;
const QUERY_LIMIT: Duration = Duration::from_secs(10);

/// A validated change of the engine's settings.
pub(super) struct Plan {
    shell: Shell,
    unit: String,
    options: EngineOptions,
    /// The files whose contents change.
    files: Vec<File>,
}

/// A file's old and new contents. Empty contents mean that there is no such file.
struct File {
    path: String,
    old: String,
    new: String,
}

impl Plan {
    /// Reads the machine's present engine settings, which the user may have edited on the machine, and validates the
    /// settings that would result from the change. `original` is the machine with the driver that created it.
    pub(super) fn new(
        machine: &Machine,
        original: &Machine,
        options: EngineOptions,
        extra: Option<&Config>,
        answer: Answer,
    ) -> Result<Self, Failure> {
        let shell = shell(machine)?;
        let found = shell.root(LOCATE)?;
        let Some((unit, path)) = found.split_once('\n') else {
            return Err(Failure::new(format!(
                "rmachine did not install the engine of `{}`",
                machine.record.name
            ))
            .hint("change /etc/docker/daemon.json on that host"));
        };
        let read = |path: &str| shell.root(&format!("test ! -e {path} || cat {path}"));
        let text = read(path)?;
        let before: Map<String, Value> =
            serde_json::from_str(text.trim_start_matches('\u{feff}')).map_err(|error| {
                Failure::because(format!("{path} on the machine is not valid"), &error)
                    .hint(format!("write it again with `rmachine provision {}`", machine.record.name))
            })?;
        let old = engine_settings_with(original, &machine.record.host_options.engine_options, extra)?;
        let new = engine_settings_with(original, &options, extra)?;
        let after = changed(before.clone(), &old, &new);
        let before = Value::Object(before);
        let parsed = engine_options::parse(after.to_string().as_bytes());
        parsed.and_then(|it| engine_options::Config::new(&it, &|_| None)).map_err(|problem| {
            Failure::new(format!("with {path} of the machine, the engine would not start: {problem}"))
        })?;

        let mut files = Vec::new();
        if after != before {
            files.push(File { path: path.to_owned(), old: text, new: format!("{after:#}") });
        }
        let (drop_in, private) = engine_environment_files(&options.env);
        let environment = [
            (PRIVATE_ENVIRONMENT.to_owned(), private.unwrap_or_default()),
            (
                format!("/etc/systemd/system/{unit}.d/10-environment.conf"),
                if options.env.is_empty() { String::new() } else { drop_in },
            ),
        ];
        for (path, new) in environment {
            let old = read(&path)?;
            let new = new.trim_end().to_owned();
            if old != new {
                files.push(File { path, old, new });
            }
        }
        if let Some(reason) = disruption(&before, &after)
            && !files.is_empty()
            && runs_containers(machine)
        {
            let refusal = Failure::new(format!("running containers would be disrupted: {reason}"));
            or_refuse(answer, refusal.hint("stop them first, or add `--force`"))?;
        }
        Ok(Self { unit: unit.to_owned(), shell, options, files })
    }

    pub(super) fn apply(self, context: &Context, machine: &mut Machine) -> Result<(), Failure> {
        context.cancel().check()?;
        if !self.files.is_empty()
            && let Err(failure) = self
                .install(&self.shell, |file| &file.new)
                .and_then(|()| wait_until_reachable(context, machine))
        {
            return Err(self.roll_back(machine, failure));
        }
        machine.record.host_options.engine_options = self.options;
        context.store.save(&machine.record)?;
        roster::request(context, machine, Change::Options)?;
        let state =
            if self.files.is_empty() { "has these settings already" } else { "runs with the new settings" };
        eprintln!("the engine of {} {state}", machine.record.name);
        Ok(())
    }

    fn install(&self, shell: &Shell, contents: fn(&File) -> &String) -> Result<(), Failure> {
        for file in &self.files {
            match contents(file).as_str() {
                "" => drop(shell.root(&format!("rm -f {}", file.path))?),
                text => shell.write(&file.path, settings_mode(text), format!("{text}\n").as_bytes())?,
            }
        }
        let unit = &self.unit;
        let restart = format!(
            "sync -f /etc/docker; systemctl daemon-reload && systemctl reset-failed {unit} && \
             timeout {RESTART_SECONDS} systemctl restart {unit}"
        );
        shell.root(&restart).map(drop).map_err(|_| Failure::new("the engine does not start with them"))
    }

    fn roll_back(&self, machine: &Machine, cause: Failure) -> Failure {
        let name = &machine.record.name;
        let mut failure = cause.within("the new settings are not applied");
        // Open a new ssh session, because a broken session may have caused the failure.
        let restored = shell(machine).and_then(|shell| {
            let log = shell.root(&format!("journalctl -n 6 --no-pager -o cat -u {}", self.unit));
            failure.evidence = log.unwrap_or_default().lines().map(str::to_owned).collect();
            self.install(&shell, |file| &file.old)
        });
        failure.hint(match restored {
            Ok(()) => "the engine runs with its old settings again".to_owned(),
            Err(again) => format!(
                "restoring the old ones failed too ({}); try `rmachine provision {name}`",
                again.message
            ),
        })
    }
}

/// Applies the difference between `old` and `new` to the machine's engine `settings`, and returns the result. `old` and
/// `new` are the settings that rmachine generates before and after the change. All other settings are kept.
fn changed(settings: Map<String, Value>, old: &Value, new: &Value) -> Value {
    let mut old = old.clone();
    let mut new = new.clone();
    // Leave these settings alone unless they change, because the machine may use other key paths or another port.
    for key in FIXED.into_iter().chain(["hosts"]) {
        if let (Some(old), Some(new)) = (old.as_object_mut(), new.as_object_mut())
            && old.get(key) == new.get(key)
        {
            old.remove(key);
            new.remove(key);
        }
    }
    merge(Value::Object(settings), &old, &new)
}

/// Applies the difference between `old` and `new` to the JSON value `present`, and returns the result. Null stands for
/// a missing value.
fn merge(present: Value, old: &Value, new: &Value) -> Value {
    let items = |value: &Value| value.as_array().cloned().unwrap_or_default();
    match (present, if new.is_null() { old } else { new }) {
        (Value::Object(mut all), Value::Object(_)) => {
            for key in [old, new].into_iter().filter_map(Value::as_object).flat_map(Map::keys) {
                let value = merge(all.remove(key).unwrap_or_default(), &old[key], &new[key]);
                if !value.is_null() {
                    all.insert(key.clone(), value);
                }
            }
            if all.is_empty() { Value::Null } else { Value::Object(all) }
        }
        (Value::Array(mut all), Value::Array(_)) => {
            let old = items(old);
            let new = items(new);
            all.retain(|item| !old.contains(item) && !new.contains(item));
            all.extend(new);
            if all.is_empty() { Value::Null } else { Value::Array(all) }
        }
        _ => new.clone(),
    }
}

/// Returns the reason why containers would not survive an engine restart that changes the settings from `before` to
/// `after`, or `None` if they would survive.
fn disruption(before: &Value, after: &Value) -> Option<String> {
    if [before, after].iter().any(|settings| settings["live-restore"] == false) {
        return Some("`live-restore` is off".to_owned());
    }
    DISRUPTIVE.iter().find(|key| before[**key] != after[**key]).map(|key| format!("`{key}` changes"))
}

fn runs_containers(machine: &Machine) -> bool {
    let url = machine.driver.engine_url().unwrap_or_default();
    let listed = engine::get(&url, &machine.place.dir, "/containers/json", QUERY_LIMIT);
    !listed.is_ok_and(|body| body.trim_ascii() == b"[]")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn what_was_edited_on_the_machine_stays() {
        let present = json!({
            "tlscert": "/var/own.pem", "hosts": ["tcp://[::]:2376"], "debug": true, "mtu": 1400, "dns": ["10.0.0.1"],
            "labels": ["rack=1", "zone=a"], "log-opts": {"max-size": "1m", "max-file": "2"},
        });
        let old = json!({
            "tlscert": "/etc/s.pem", "hosts": ["x"], "mtu": 1400, "dns": ["10.0.0.1"], "labels": ["zone=a"],
            "log-opts": {"max-size": "1m"},
        });
        let new =
            json!({"tlscert": "/etc/s.pem", "hosts": ["x"], "labels": ["zone=b"], "registry-mirrors": ["m"]});
        let expected = json!({
            "tlscert": "/var/own.pem", "hosts": ["tcp://[::]:2376"], "debug": true, "labels": ["rack=1", "zone=b"],
            "log-opts": {"max-file": "2"}, "registry-mirrors": ["m"],
        });
        assert_eq!(changed(present.as_object().unwrap().clone(), &old, &new), expected);
        assert_eq!(changed(expected.as_object().unwrap().clone(), &new, &new), expected);
        assert_eq!(disruption(&present, &expected), None);
        assert!(disruption(&present, &json!({"data-root": "/x"})).is_some());
        assert!(disruption(&json!({"live-restore": false}), &present).is_some());
    }
}
