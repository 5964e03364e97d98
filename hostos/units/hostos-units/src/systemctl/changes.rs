//! The `systemctl` subcommands that make changes.

use units_api::{ClientError, InstallRequest, JobMode, JobRequest, Method, ShutdownAction, UnitState};

use super::{Call, POLL_INTERVAL, err, out};

impl Call {
    pub(super) fn jobs(&self, subcommand: &str) -> Result<u8, ClientError> {
        let units = match subcommand {
            "force-reload" | "reload-or-try-restart" | "try-reload-or-restart" if !self.units.is_empty() => {
                let states = self.states_of(&self.units)?.into_iter();
                // Units that do not exist stay in the list, so that they are reported below.
                let concerned = states.filter(|it| !is_down(it) || it.load == "not-found");
                concerned.map(|state| state.name).collect()
            }
            _ => self.units.clone(),
        };
        let code = self.jobs_for(subcommand, &units)?;
        if code == 0 && self.wait && matches!(subcommand, "start" | "restart") {
            self.wait_until_down()
        } else {
            Ok(code)
        }
    }

    /// Waits until the units have stopped, for `--wait`. Returns exit code 1 if a unit failed.
    fn wait_until_down(&self) -> Result<u8, ClientError> {
        loop {
            let states = self.states_of(&self.units)?;
            if states.iter().all(is_down) {
                return Ok(u8::from(states.iter().any(|state| state.active == "failed")));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn jobs_for(&self, subcommand: &str, units: &[String]) -> Result<u8, ClientError> {
        if self.units.is_empty() {
            err("Too few arguments.");
            return Ok(1);
        }
        let mut client = self.connect()?;
        let mut code = 0;
        // Each unit gets its own request, so that a refused unit does not hold up the others.
        for unit in units {
            let mode = if subcommand == "isolate" { JobMode::Isolate } else { self.mode };
            let request = JobRequest { units: vec![unit.clone()], mode, wait: !self.no_block };
            let method = match subcommand {
                "start" | "isolate" => Method::Start(request),
                "stop" => Method::Stop(request),
                "restart" => Method::Restart(request),
                "try-restart" | "condrestart" => Method::TryRestart(request),
                "reload" => Method::Reload(request),
                _ => Method::ReloadOrRestart(request),
            };
            match client.call(method) {
                Ok(answer) => {
                    for job in answer.jobs.unwrap_or_default() {
                        code = code.max(self.report(&job.unit, &job.result));
                    }
                }
                Err(ClientError::Refused(error)) => {
                    err(&format!("Failed to {subcommand} {unit}: {error}"));
                    code = code.max(match error.kind {
                        units_api::ErrorKind::NotFound => 5,
                        units_api::ErrorKind::NotApplicable if subcommand == "reload" => 3,
                        units_api::ErrorKind::AccessDenied => 4,
                        _ => 1,
                    });
                }
                Err(error) => return Err(error),
            }
        }
        Ok(code)
    }

    fn report(&self, unit: &str, result: &str) -> u8 {
        let message = match result {
            "" | "done" | "skipped" => return 0,
            "failed" => format!(
                "Job for {unit} failed.\nSee \"systemctl status {unit}\" and \"journalctl -u {unit}\" for details."
            ),
            "dependency" => format!("A dependency job for {unit} failed. See \"journalctl\" for details."),
            "timeout" => format!("Job for {unit} timed out."),
            "canceled" => format!("Job for {unit} canceled."),
            "assert" => format!("Assertion failed on job for {unit}."),
            "invalid" => format!("{unit} is not active, cannot reload."),
            other => format!("Job for {unit} ended: {other}."),
        };
        if !self.quiet {
            err(&message);
        }
        1
    }

    /// Enables or disables each unit according to the preset files. A unit without a matching rule is enabled.
    pub(super) fn preset(&self) -> Result<u8, ClientError> {
        let files = self.connect()?.call(Method::ListFiles)?.unit_files.unwrap_or_default();
        let is_off = |name: &String| files.iter().any(|file| file.name == *name && file.preset == "disabled");
        let names = self.states_of(&self.units)?.into_iter().map(|state| state.name);
        let (off, on): (Vec<_>, Vec<_>) = names.partition(is_off);
        let code = if on.is_empty() && !off.is_empty() { 0 } else { self.install("enable", &on)? };
        if off.is_empty() { Ok(code) } else { Ok(code.max(self.install("disable", &off)?)) }
    }

    pub(super) fn install(&self, subcommand: &str, units: &[String]) -> Result<u8, ClientError> {
        if units.is_empty() {
            err("Too few arguments.");
            return Ok(1);
        }
        let mut client = self.connect()?;
        let names: Vec<_> = units.iter().map(|unit| file_name(unit)).collect();
        let request = InstallRequest { units: names.clone(), runtime: self.runtime };
        let with_paths =
            InstallRequest { units: units.iter().map(|unit| absolute(unit)).collect(), ..request };
        let methods = match subcommand {
            "enable" => vec![Method::Enable(with_paths)],
            "disable" => vec![Method::Disable(request)],
            "reenable" => vec![Method::Disable(request), Method::Enable(with_paths)],
            "mask" => vec![Method::Mask(request)],
            _ => vec![Method::Unmask(request)],
        };
        for method in methods {
            for change in client.call(method)?.changes.unwrap_or_default() {
                if !self.quiet {
                    err(&change);
                }
            }
        }
        if !self.now {
            return Ok(0);
        }
        match subcommand {
            "enable" => self.jobs_for("start", &names),
            "disable" | "mask" => self.jobs_for("stop", &names),
            _ => Ok(0),
        }
    }

    pub(super) fn environment(&self, subcommand: &str) -> Result<u8, ClientError> {
        let mut set = std::collections::BTreeMap::new();
        let mut unset = Vec::new();
        for word in &self.units {
            match (subcommand, word.split_once('=')) {
                ("set-environment", Some((name, value))) => {
                    drop(set.insert(name.to_owned(), value.to_owned()))
                }
                ("import-environment", _) => {
                    if let Ok(value) = std::env::var(word) {
                        set.insert(word.clone(), value);
                    }
                }
                ("set-environment", None) => {
                    err(&format!("Failed to set environment: Invalid environment assignment: {word}"));
                    return Ok(1);
                }
                (_, assignment) => unset.push(assignment.map_or(word.as_str(), |(name, _)| name).to_owned()),
            }
        }
        self.simple(Method::SetEnvironment { set, unset })
    }

    pub(super) fn show_environment(&self) -> Result<u8, ClientError> {
        let answer = self.connect()?.call(Method::ShowEnvironment)?;
        for (name, value) in answer.properties.unwrap_or_default() {
            out(&format!("{name}={value}\n"));
        }
        Ok(0)
    }

    pub(super) fn shutdown(&self, subcommand: &str) -> Result<u8, ClientError> {
        let action = match subcommand {
            "reboot" => ShutdownAction::Reboot,
            "halt" => ShutdownAction::Halt,
            "kexec" => ShutdownAction::Kexec,
            "exit" => ShutdownAction::Exit,
            _ => ShutdownAction::Poweroff,
        };
        self.simple(Method::Shutdown { action, reason: format!("systemctl {subcommand}") })
    }
}

fn is_down(state: &UnitState) -> bool {
    matches!(state.active.as_str(), "inactive" | "failed") && state.job.is_empty()
}

/// Returns the unit name for an argument, which may be the path of a unit file.
fn file_name(unit: &str) -> String {
    let name = unit.rsplit('/').next().filter(|name| name.parse::<unit_file::UnitName>().is_ok());
    name.unwrap_or(unit).to_owned()
}

fn absolute(unit: &str) -> String {
    if unit.contains('/')
        && let Ok(path) = std::path::absolute(unit)
    {
        return path.display().to_string();
    }
    unit.to_owned()
}
