//! Manages units through the control socket of the host OS's own supervisor.
//!
//! There is one connection for requests and one for events, so that a response never queues behind unread events. Each
//! is opened on first use and again after an error.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use fleet_unit::UnitName;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use units_api::{Answer, ErrorKind, JobRequest, Method, Request, UnitState};

use crate::detail::{End, MainEnd, program_exists};
use crate::{Detail, ManagerError, UnitManager, UnitStatus};

const ANSWER_LIMIT: Duration = Duration::from_secs(10);
/// The timeout of a stop. It exceeds the default `TimeoutStopSec` of 90 s.
const STOP_LIMIT: Duration = Duration::from_secs(100);

/// A connection to the supervisor.
pub struct HostosManager {
    socket: PathBuf,
    questions: Option<BufReader<UnixStream>>,
    events: Option<BufReader<UnixStream>>,
    last_id: u64,
    /// The reasons why the supervisor refused to start units. They are kept here because the units' states do not show
    /// them.
    refused: BTreeMap<UnitName, String>,
}

impl HostosManager {
    /// Creates a client of the supervisor at `socket`, usually [`units_api::SOCKET`].
    #[must_use]
    pub fn new(socket: &Path) -> Self {
        Self {
            socket: socket.to_owned(),
            questions: None,
            events: None,
            last_id: 0,
            refused: BTreeMap::new(),
        }
    }

    async fn request(&mut self, method: Method, limit: Duration) -> Result<Answer, ManagerError> {
        let what = format!("{method:?}");
        let answered = tokio::time::timeout(limit, self.exchange(method)).await;
        let outcome = answered.unwrap_or(Err(ManagerError::Timeout { what }));
        if !matches!(outcome, Ok(_) | Err(ManagerError::Refused(_))) {
            self.questions = None;
        }
        outcome
    }

    async fn exchange(&mut self, method: Method) -> Result<Answer, ManagerError> {
        self.last_id += 1;
        let id = self.last_id;
        let at = self.socket.display().to_string();
        let unreachable = |source| ManagerError::Unreachable { at: at.clone(), source };
        if self.questions.is_none() {
            self.questions =
                Some(BufReader::new(UnixStream::connect(&self.socket).await.map_err(unreachable)?));
        }
        let stream = self.questions.as_mut().expect("it was opened just now");
        write_request(stream, id, method).await.map_err(unreachable)?;
        loop {
            let answer = read_answer(stream).await?.ok_or_else(|| unreachable(closed()))?;
            match answer.error {
                _ if answer.id != id => {}
                Some(error) if error.kind == ErrorKind::BadRequest => {
                    return Err(ManagerError::Protocol(error.message));
                }
                Some(error) => return Err(ManagerError::Refused(error.message)),
                None => return Ok(answer),
            }
        }
    }

    async fn status(&mut self, name: &UnitName) -> Result<UnitState, ManagerError> {
        let answer = self.request(Method::Status { units: vec![name.to_string()] }, ANSWER_LIMIT).await?;
        Ok(answer.units.unwrap_or_default().into_iter().next().unwrap_or_default())
    }

    /// Returns the reason why a unit failed to load.
    async fn load_error(&mut self, name: &UnitName) -> Result<String, ManagerError> {
        let answer = self.request(Method::Show { unit: name.to_string() }, ANSWER_LIMIT).await?;
        Ok(answer.properties.unwrap_or_default().remove("LoadError").unwrap_or_default())
    }

    async fn text(&mut self, name: &UnitName) -> Result<String, ManagerError> {
        let answer = self.request(Method::Cat { unit: name.to_string() }, ANSWER_LIMIT).await?;
        Ok(answer.files.unwrap_or_default().into_iter().map(|file| file.text).collect())
    }

    async fn subscribe(&mut self) -> Result<(), ManagerError> {
        let at = self.socket.display().to_string();
        let unreachable = |source| ManagerError::Unreachable { at: at.clone(), source };
        let mut stream = BufReader::new(UnixStream::connect(&self.socket).await.map_err(unreachable)?);
        write_request(&mut stream, 1, Method::Subscribe).await.map_err(unreachable)?;
        self.events = Some(stream);
        Ok(())
    }
}

impl UnitManager for HostosManager {
    async fn load(&mut self, name: &UnitName, text: &str) -> Result<(), ManagerError> {
        let submit = Method::Submit { unit: name.to_string(), text: text.to_owned() };
        self.request(submit, ANSWER_LIMIT).await?;
        if !text.lines().any(|line| line.trim() == "[Install]") {
            return Ok(());
        }
        let enable = units_api::InstallRequest { units: vec![name.to_string()], runtime: true };
        self.request(Method::Enable(enable), ANSWER_LIMIT).await.map(drop)
    }

    fn local_file(&self, name: &UnitName) -> Option<PathBuf> {
        // A supervisor at another socket has its own directories.
        if self.socket == Path::new(units_api::SOCKET) { crate::manager::file_in_etc(name) } else { None }
    }

    async fn unload(&mut self, name: &UnitName) -> Result<(), ManagerError> {
        self.refused.remove(name);
        let stop = JobRequest { units: vec![name.to_string()], wait: true, ..JobRequest::default() };
        match self.request(Method::Stop(stop), STOP_LIMIT).await {
            Ok(_) | Err(ManagerError::Refused(_)) => {}
            Err(error) => return Err(error),
        }
        let disable = units_api::InstallRequest { units: vec![name.to_string()], runtime: true };
        for method in [
            Method::Disable(disable),
            Method::Remove { unit: name.to_string() },
            Method::ResetFailed { units: vec![name.to_string()] },
        ] {
            // Refusals are ignored: a unit with no links, no file or no failure to reset is already in the desired
            // state.
            if let Err(error) = self.request(method, ANSWER_LIMIT).await
                && !matches!(error, ManagerError::Refused(_))
            {
                return Err(error);
            }
        }
        Ok(())
    }

    async fn start(&mut self, name: &UnitName, _fence: i64) -> Result<(), ManagerError> {
        // A crash loop of the unit or of a dependency may have used up the unit's start limit.
        match self.request(Method::ResetFailed { units: vec![name.to_string()] }, ANSWER_LIMIT).await {
            Ok(_) | Err(ManagerError::Refused(_)) => {}
            Err(error) => return Err(error),
        }
        let start = JobRequest { units: vec![name.to_string()], ..JobRequest::default() };
        let started = self.request(Method::Start(start), ANSWER_LIMIT).await;
        match &started {
            Err(ManagerError::Refused(reason)) => drop(self.refused.insert(name.clone(), reason.clone())),
            _ => drop(self.refused.remove(name)),
        }
        started.map(drop)
    }

    async fn stop(&mut self, name: &UnitName) -> Result<(), ManagerError> {
        let stop = JobRequest { units: vec![name.to_string()], ..JobRequest::default() };
        self.request(Method::Stop(stop), ANSWER_LIMIT).await.map(drop)
    }

    async fn states(&mut self, names: &[UnitName]) -> Result<Vec<UnitStatus>, ManagerError> {
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let units = names.iter().map(UnitName::to_string).collect();
        let answer = self.request(Method::Status { units }, ANSWER_LIMIT).await?;
        let found = answer.units.unwrap_or_default();
        let status = |name: &UnitName| {
            let state = found.iter().find(|state| state.name == name.as_str());
            let [load, active, sub, job] = state.map_or(["not-found", "inactive", "dead", ""], |it| {
                [it.load.as_str(), it.active.as_str(), it.sub.as_str(), it.job.as_str()]
            });
            UnitStatus { load: load.into(), active: active.into(), sub: sub.into(), job: job.into() }
        };
        Ok(names.iter().map(status).collect())
    }

    async fn detail(&mut self, name: &UnitName) -> Result<Detail, ManagerError> {
        let state = self.status(name).await?;
        let since = state.changed;
        if state.load != "loaded" {
            let why = self.load_error(name).await?;
            let warnings = state.warnings.iter().map(|warning| format!("; {warning}"));
            return Ok(Detail { since, reason: warnings.fold(why, |text, warning| text + &warning) });
        }
        if let Some(reason) = self.refused.get(name)
            && state.active == "inactive"
        {
            return Ok(Detail { since, reason: reason.clone() });
        }
        if since == 0 && state.active == "inactive" {
            return Ok(Detail::never_ran());
        }
        let main = match state.exit_code.as_str() {
            "" => None,
            "exited" => Some(MainEnd::Exited(state.exit_status)),
            _ => Some(MainEnd::Killed(state.exit_status)),
        };
        let end = End { result: state.result, main };
        // The unit's text is needed only to identify a missing program.
        let needs_text = end.result == "exit-code";
        let text = if needs_text { self.text(name).await? } else { String::new() };
        Ok(Detail { since, reason: end.reason(&text, &program_exists) })
    }

    async fn restarts(&mut self, name: &UnitName) -> Result<u32, ManagerError> {
        Ok(self.status(name).await?.restarts)
    }

    async fn instance(&mut self) -> Result<Option<u64>, ManagerError> {
        self.request(Method::Ping, ANSWER_LIMIT).await?;
        let pid = self.questions.as_ref().and_then(|stream| stream.get_ref().peer_cred().ok()?.pid());
        Ok(pid.map(|pid| pid.unsigned_abs().into()))
    }

    async fn changed(&mut self) -> Result<(), ManagerError> {
        if self.events.is_none() {
            self.subscribe().await?;
        }
        let stream = self.events.as_mut().expect("it was opened just now");
        loop {
            match read_answer(stream).await {
                Ok(Some(answer)) if answer.event.is_some() => return Ok(()),
                Ok(Some(_)) => {}
                Ok(None) => {
                    self.events = None;
                    let at = self.socket.display().to_string();
                    return Err(ManagerError::Unreachable { at, source: closed() });
                }
                Err(error) => {
                    self.events = None;
                    return Err(error);
                }
            }
        }
    }
}

fn closed() -> std::io::Error {
    std::io::Error::new(std::io::ErrorKind::UnexpectedEof, "the connection was closed")
}

async fn write_request(stream: &mut BufReader<UnixStream>, id: u64, method: Method) -> std::io::Result<()> {
    let mut line = serde_json::to_vec(&Request { id, method })?;
    line.push(b'\n');
    stream.write_all(&line).await
}

async fn read_answer(stream: &mut BufReader<UnixStream>) -> Result<Option<Answer>, ManagerError> {
    let mut line = String::new();
    let protocol = |error: &dyn std::fmt::Display| ManagerError::Protocol(error.to_string());
    let read = stream.read_line(&mut line).await.map_err(|error| protocol(&error))?;
    if read == 0 {
        return Ok(None);
    }
    serde_json::from_str(&line).map(Some).map_err(|error| protocol(&error))
}
