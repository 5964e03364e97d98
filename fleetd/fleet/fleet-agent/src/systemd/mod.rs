//! The unit manager for hosts that run systemd. It uses D-Bus as org.freedesktop.systemd1(5) describes: `bus` connects,
//! `wire` encodes, and `signals` reads notifications.
//!
//! As in fleet, unit files are kept in fleet's units directory and linked into systemd until the next boot. This
//! program itself writes nothing outside that directory.

mod bus;
mod signals;
mod wire;

use std::path::{Path, PathBuf};
use std::time::Duration;

use fleet_unit::UnitName;

use crate::detail::{End, MainEnd, program_exists};
use crate::{Detail, ManagerError, UnitManager, UnitStatus};

use bus::{CallError, Connection, SYSTEMD, Sockets};
use signals::{Signal, job_ended, parse_signal};
use wire::Argument::{Flag, Text, Texts};

/// The timeout of a stop. It exceeds the default `TimeoutStopSec` of 90 s.
const STOP_LIMIT: Duration = Duration::from_secs(100);
/// The `runtime` argument: units stay linked and enabled only until the next boot.
const RUNTIME: wire::Argument<'_> = Flag(true);
/// The `force` argument: other programs' files are not overwritten.
const FORCE: wire::Argument<'_> = Flag(false);
/// Interfaces of a unit's object.
const UNIT: &str = "org.freedesktop.systemd1.Unit";
const SERVICE: &str = "org.freedesktop.systemd1.Service";
/// `CLD_EXITED`: the process ended by itself.
const EXITED: i32 = 1;
/// The job mode: a conflicting job is replaced.
const MODE: wire::Argument<'_> = Text("replace");

/// A unit manager backed by the system's or a user's systemd.
pub struct SystemdManager {
    directory: PathBuf,
    ways: Sockets,
    heard: Option<Connection>,
    is_of_system: bool,
}

impl SystemdManager {
    /// Creates a manager that keeps unit files in `directory`. With `user`, it uses the current user's systemd.
    #[must_use]
    pub fn new(directory: &Path, user: bool) -> Self {
        let ways = if user { Sockets::of_user() } else { Sockets::of_system() };
        Self { is_of_system: !user, ..Self::reached(directory, ways) }
    }

    /// Creates a manager that reaches systemd only through the message bus at `socket`.
    #[must_use]
    pub fn on_bus(directory: &Path, socket: &Path) -> Self {
        Self::reached(directory, Sockets::bus(socket))
    }

    fn reached(directory: &Path, ways: Sockets) -> Self {
        Self { directory: directory.to_owned(), ways, heard: None, is_of_system: false }
    }

    fn path(&self, name: &UnitName) -> PathBuf {
        self.directory.join(name.as_str())
    }

    async fn listen(&self) -> Result<Connection, CallError> {
        let mut connection = self.ways.open().await?;
        connection.listen().await?;
        Ok(connection)
    }
}

impl UnitManager for SystemdManager {
    async fn load(&mut self, name: &UnitName, text: &str) -> Result<(), ManagerError> {
        let path = self.path(name);
        let written = std::fs::create_dir_all(&self.directory).and_then(|()| std::fs::write(&path, text));
        written
            .map_err(|error| ManagerError::Refused(format!("could not write {}: {error}", path.display())))?;
        let mut systemd = self.ways.open().await?;
        systemd.call("LinkUnitFiles", &[Texts(&[&path.to_string_lossy()]), RUNTIME, FORCE]).await?;
        systemd.call("Reload", &[]).await?;
        if text.lines().any(|line| line.trim() == "[Install]") {
            systemd.call("EnableUnitFiles", &[Texts(&[name.as_str()]), RUNTIME, FORCE]).await?;
            systemd.call("Reload", &[]).await?;
        }
        Ok(())
    }

    fn local_file(&self, name: &UnitName) -> Option<PathBuf> {
        if self.is_of_system { crate::manager::file_in_etc(name) } else { None }
    }

    async fn unload(&mut self, name: &UnitName) -> Result<(), ManagerError> {
        let mut systemd = self.listen().await?;
        match tokio::time::timeout(STOP_LIMIT, stopped(&mut systemd, name)).await {
            Err(_) => return Err(ManagerError::Timeout { what: format!("StopUnit {name}") }),
            Ok(Ok(()) | Err(CallError::NoSuchUnit(_))) => {}
            Ok(Err(error)) => return Err(error.into()),
        }
        // A refusal means that the unit was not linked, and is ignored.
        let disabled = systemd.call("DisableUnitFiles", &[Texts(&[name.as_str()]), RUNTIME]).await;
        disabled.map(drop).or_else(CallError::unless_refused)?;
        // A refusal means that the unit has not failed or is no longer known, and is ignored.
        let reset = systemd.call("ResetFailedUnit", &[Text(name.as_str())]).await;
        reset.map(drop).or_else(CallError::unless_refused)?;
        let _ = std::fs::remove_file(self.path(name));
        systemd.call("Reload", &[]).await?;
        Ok(())
    }

    async fn start(&mut self, name: &UnitName, _fence: i64) -> Result<(), ManagerError> {
        let mut systemd = self.ways.open().await?;
        // A crash loop of the unit or of a dependency may have used up the unit's start limit.
        let reset = systemd.call("ResetFailedUnit", &[Text(name.as_str())]).await;
        reset.map(drop).or_else(CallError::unless_refused)?;
        systemd.call("StartUnit", &[Text(name.as_str()), MODE]).await?;
        Ok(())
    }

    async fn stop(&mut self, name: &UnitName) -> Result<(), ManagerError> {
        self.ways.open().await?.call("StopUnit", &[Text(name.as_str()), MODE]).await?;
        Ok(())
    }

    async fn states(&mut self, names: &[UnitName]) -> Result<Vec<UnitStatus>, ManagerError> {
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let asked: Vec<&str> = names.iter().map(UnitName::as_str).collect();
        let answer = self.ways.open().await?.call("ListUnitsByNames", &[Texts(&asked)]).await?;
        let listed = listed(&answer).map_err(CallError::from)?;
        // systemd omits names that it considers invalid, and lists the other units in the requested order.
        if listed.len() == names.len() {
            return Ok(listed);
        }
        let what = format!("ListUnitsByNames: {} states of {} units", listed.len(), names.len());
        Err(ManagerError::Protocol(what))
    }

    async fn detail(&mut self, name: &UnitName) -> Result<Detail, ManagerError> {
        let mut systemd = self.ways.open().await?;
        let unit =
            systemd.call("GetUnit", &[Text(name.as_str())]).await?.reader("o").and_then(|mut it| it.text());
        let unit = unit.map_err(CallError::from)?;
        let since = systemd.property(&unit, UNIT, "StateChangeTimestamp").await?;
        let since = since.reader("v").and_then(|mut it| it.variant("t")?.long()).map_err(CallError::from)?;
        let error = systemd.property(&unit, UNIT, "LoadError").await?;
        let error = error.reader("v").and_then(|mut it| {
            let reader = it.variant("(ss)")?;
            reader.structure(|reader| Ok((reader.text()?, reader.text()?)))
        });
        let (_, error) = error.map_err(CallError::from)?;
        if !error.is_empty() {
            return Ok(Detail { since, reason: error });
        }
        if since == 0 {
            return Ok(Detail::never_ran());
        }
        if name.unit_type() != "service" {
            return Ok(Detail { since, reason: String::new() });
        }
        let result = systemd.property(&unit, SERVICE, "Result").await?;
        let result =
            result.reader("v").and_then(|mut it| it.variant("s")?.text()).map_err(CallError::from)?;
        let mut numbers = [0; 2];
        for (number, property) in numbers.iter_mut().zip(["ExecMainCode", "ExecMainStatus"]) {
            let value = systemd.property(&unit, SERVICE, property).await?;
            *number = value
                .reader("v")
                .and_then(|mut it| it.variant("i")?.number())
                .map_err(CallError::from)?
                .cast_signed();
        }
        let main = match numbers {
            [0, _] => None,
            [EXITED, status] => Some(MainEnd::Exited(status)),
            [_, signal] => Some(MainEnd::Killed(signal)),
        };
        let text = std::fs::read_to_string(self.path(name)).unwrap_or_default();
        Ok(Detail { since, reason: End { result, main }.reason(&text, &program_exists) })
    }

    async fn restarts(&mut self, name: &UnitName) -> Result<u32, ManagerError> {
        let mut systemd = self.ways.open().await?;
        let unit =
            systemd.call("GetUnit", &[Text(name.as_str())]).await?.reader("o").and_then(|mut it| it.text());
        let count = systemd.property(&unit.map_err(CallError::from)?, SERVICE, "NRestarts").await?;
        Ok(count.reader("v").and_then(|mut it| it.variant("u")?.number()).map_err(CallError::from)?)
    }

    /// Returns systemd's start time, which does not change when systemd re-executes itself.
    async fn instance(&mut self) -> Result<Option<u64>, ManagerError> {
        let mut systemd = self.ways.open().await?;
        let start = systemd.property(SYSTEMD.path, SYSTEMD.interface, "UserspaceTimestampMonotonic").await?;
        Ok(Some(start.reader("v").and_then(|mut it| it.variant("t")?.long()).map_err(CallError::from)?))
    }

    async fn changed(&mut self) -> Result<(), ManagerError> {
        let Some(heard) = &mut self.heard else {
            // Changes before the subscription were missed, so report a change at once.
            self.heard = Some(self.listen().await?);
            return Ok(());
        };
        loop {
            match heard.signal().await.map(|signal| parse_signal(&signal)) {
                Ok(Signal::All) => return Ok(()),
                Ok(Signal::Unit(unit)) if self.directory.join(&unit).exists() => return Ok(()),
                // systemd reports its other units too.
                Ok(Signal::Unit(_) | Signal::Nothing) => {}
                Err(error) => {
                    self.heard = None;
                    return Err(error.into());
                }
            }
        }
    }
}

/// Stops a unit and waits until it has stopped. The connection must be subscribed to signals.
async fn stopped(systemd: &mut Connection, name: &UnitName) -> Result<(), CallError> {
    let answer = systemd.call("StopUnit", &[Text(name.as_str()), MODE]).await?;
    let job = answer.reader("o")?.text()?;
    loop {
        match job_ended(&systemd.signal().await?).filter(|ended| ended.job == job) {
            None => {}
            Some(ended) if ended.result == "done" => return Ok(()),
            Some(ended) => {
                let how = format!("StopUnit {name}: its job ended as `{}`", ended.result);
                let next = format!("`systemctl status {name}` on this machine shows more");
                return Err(CallError::Refused(format!("{how}; {next}")));
            }
        }
    }
}

/// Parses the states in a list of units. Each entry has a name, a description, three states, the followed unit, the
/// object path, and the job's id, type and path.
fn listed(answer: &wire::Message) -> Result<Vec<UnitStatus>, wire::Malformed> {
    answer.reader("a(ssssssouso)")?.structures(|unit| {
        let _name = unit.text()?;
        let _description = unit.text()?;
        let [load, active, sub] = [unit.text()?, unit.text()?, unit.text()?];
        let _followed = unit.text()?;
        let _object = unit.text()?;
        let _number = unit.number()?;
        let job = unit.text()?;
        let _job_object = unit.text()?;
        Ok(UnitStatus { load, active, sub, job })
    })
}
