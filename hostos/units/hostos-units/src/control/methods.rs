//! The handlers of the control socket's requests.

use std::os::fd::RawFd;

use replace_file::Durability;
use units_api::{Answer, ErrorKind, FileText, InstallRequest, JobRequest, Method, WireError};
use units_core::{JobKind, Options, parse_name};

use super::rights::Rights;
use crate::clock::wall_clock;
use crate::supervisor::Supervisor;

type Outcome = Result<Option<Answer>, WireError>;

fn ok() -> Outcome {
    Ok(Some(Answer { ok: true, ..Answer::default() }))
}

fn refuse(kind: ErrorKind, message: String) -> WireError {
    WireError { kind, message }
}

impl Supervisor {
    /// Handles one request. `None` means that the response is sent later.
    pub(super) fn call(&mut self, client: RawFd, id: u64, method: Method, rights: Rights) -> Outcome {
        match method {
            Method::Ping => ok(),
            Method::Start(request) => self.call_job(client, id, &request, JobKind::Start),
            Method::Stop(request) => self.call_job(client, id, &request, JobKind::Stop),
            Method::Restart(request) => self.call_job(client, id, &request, JobKind::Restart),
            Method::TryRestart(request) => self.call_job(client, id, &request, JobKind::TryRestart),
            Method::Reload(request) => self.call_job(client, id, &request, JobKind::Reload),
            Method::ReloadOrRestart(request) => self.call_job(client, id, &request, JobKind::ReloadOrStart),
            Method::Kill { units, signal, whom } => self.units.kill(&units, signal, &whom).and(ok()),
            Method::ResetFailed { units } => self.units.reset_failed(&units).and(ok()),
            Method::Submit { unit, text } => self.call_submit(&unit, &text),
            Method::Remove { unit } => self.call_remove(&unit),
            Method::Status { units } => {
                let ids = self.units.resolve(&units)?;
                let units = ids.into_iter().map(|id| self.units.describe(id)).collect();
                Ok(Some(Answer { units: Some(units), ..Answer::default() }))
            }
            Method::List => {
                let units = self.units.matching("*").into_iter().map(|id| self.units.describe(id)).collect();
                Ok(Some(Answer { units: Some(units), ..Answer::default() }))
            }
            Method::Show { unit } => self.call_show(&unit, rights),
            Method::Cat { unit } => self.call_cat(&unit, rights),
            Method::ListFiles => Ok(Some(Answer {
                unit_files: Some(crate::install::list(&self.units.host.options)),
                ..Answer::default()
            })),
            Method::ListJobs => Ok(Some(Answer { jobs: Some(self.units.job_states()), ..Answer::default() })),
            Method::ListTimers => {
                Ok(Some(Answer { timers: Some(self.units.timer_states()), ..Answer::default() }))
            }
            Method::Enable(request) => self.call_enable(&request),
            Method::Disable(request) => self.call_install(&request, crate::install::disable),
            Method::Mask(request) => self.call_install(&request, crate::install::mask),
            Method::Unmask(request) => self.call_install(&request, crate::install::unmask),
            Method::DaemonReload => {
                self.reload();
                ok()
            }
            Method::SetEnvironment { set, unset } => {
                self.units.host.environment.extend(set);
                for name in unset {
                    self.units.host.environment.remove(&name);
                }
                ok()
            }
            Method::ShowEnvironment => Ok(Some(Answer {
                properties: Some(self.units.host.environment.clone()),
                ..Answer::default()
            })),
            Method::Subscribe => {
                self.units.host.control.subscribe(client);
                ok()
            }
            Method::Shutdown { action, reason } => {
                let reason = if reason.is_empty() { "requested through the control socket" } else { &reason };
                self.begin_shutdown(action, reason);
                ok()
            }
        }
    }

    fn call_job(&mut self, client: RawFd, id: u64, request: &JobRequest, kind: JobKind) -> Outcome {
        let (jobs, states): (Vec<_>, _) = self.units.request(request, kind)?.into_iter().unzip();
        if request.wait && !jobs.is_empty() {
            self.units.host.control.wait_for(client, id, jobs);
            return Ok(None);
        }
        Ok(Some(Answer { jobs: Some(states), ..Answer::default() }))
    }

    fn call_submit(&mut self, unit: &str, text: &str) -> Outcome {
        let name = parse_name(unit)?;
        unit_file::UnitFile::parse(text)
            .map_err(|error| refuse(ErrorKind::BadUnit, format!("{name}: {error}")))?;
        let dir = self.units.host.options.transient_dir.clone();
        let path = dir.join(name.as_str());
        let failed = |error: std::io::Error| {
            refuse(ErrorKind::Io, format!("could not write {}: {error}", path.display()))
        };
        std::fs::create_dir_all(&dir).map_err(failed)?;
        replace_file::replace(&path, text, 0o666, Durability::Unsynced).map_err(failed)?;
        if !name.is_template() {
            self.units.reload_one(&name);
        }
        ok()
    }

    fn call_remove(&mut self, unit: &str) -> Outcome {
        let name = parse_name(unit)?;
        let path = self.units.host.options.transient_dir.join(name.as_str());
        if std::fs::remove_file(&path).is_err() {
            let message = format!("Unit {name} was not submitted here.");
            return Err(refuse(ErrorKind::NotFound, message));
        }
        self.units.file_removed(&name);
        ok()
    }

    fn call_show(&mut self, unit: &str, rights: Rights) -> Outcome {
        if unit.is_empty() {
            let mut properties = self.units.system_properties();
            properties.insert("Version".to_owned(), env!("CARGO_PKG_VERSION").to_owned());
            properties.insert(
                "Environment".to_owned(),
                self.units
                    .host
                    .environment
                    .iter()
                    .map(|(k, v)| format!("{k}={v}"))
                    .collect::<Vec<_>>()
                    .join(" "),
            );
            properties.insert("Now".to_owned(), wall_clock().to_string());
            return Ok(Some(Answer { properties: Some(properties), ..Answer::default() }));
        }
        let id = self.units.load(&parse_name(unit)?);
        let mut properties = self.units.properties(id);
        let (fragment, drop_ins) = self.units.files(id);
        if !fragment.into_iter().chain(drop_ins).all(|path| rights.may_read(path)) {
            properties.remove("Environment");
        }
        Ok(Some(Answer { properties: Some(properties), ..Answer::default() }))
    }

    fn call_cat(&mut self, unit: &str, rights: Rights) -> Outcome {
        let name = parse_name(unit)?;
        let id = self.units.load(&name);
        let (fragment, drop_ins) = self.units.files(id);
        let mut files = Vec::new();
        for path in fragment.into_iter().chain(drop_ins) {
            let text = if rights.may_read(path) {
                text_input::read(path).unwrap_or_default()
            } else {
                "# Only administrators may read this file.\n".to_owned()
            };
            files.push(FileText { path: path.display().to_string(), text });
        }
        if fragment.is_none() {
            match units_core::builtin::text(self.units.name(id).as_str()) {
                Some(text) => files.insert(0, FileText { path: "built-in".into(), text: text.into() }),
                None if files.is_empty() => {
                    return Err(refuse(ErrorKind::NotFound, format!("No files found for {name}.")));
                }
                None => {}
            }
        }
        Ok(Some(Answer { files: Some(files), ..Answer::default() }))
    }

    /// Enables units. Enabling only adds links, so the loaded units are updated without a full reload.
    fn call_enable(&mut self, request: &InstallRequest) -> Outcome {
        let (names, changes) =
            crate::install::enable_files(&self.units.host.options, &request.units, request.runtime)?;
        for name in names.iter().filter(|name| !name.is_template()) {
            self.units.enabled(name);
        }
        Ok(Some(Answer { changes: Some(changes), ..Answer::default() }))
    }

    fn call_install(
        &mut self,
        request: &InstallRequest,
        change: fn(&Options, &[unit_file::UnitName], bool) -> Result<Vec<String>, WireError>,
    ) -> Outcome {
        let names = request.units.iter().map(|name| parse_name(name)).collect::<Result<Vec<_>, _>>()?;
        let changes = change(&self.units.host.options, &names, request.runtime)?;
        if !changes.is_empty() {
            self.reload();
        }
        Ok(Some(Answer { changes: Some(changes), ..Answer::default() }))
    }
}
