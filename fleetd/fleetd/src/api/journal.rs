//! `journal/UNIT` and `status/UNIT`: a unit's log and status, from whichever machine runs it.
//!
//! A machine answers directly for its own units. For other units it calls their machine over mutual TLS and relays the
//! stream, without ssh.

use std::process::Stdio;
use std::time::Duration;

use bytes::Bytes;
use fleet_registry::Snapshot;
use fleet_unit::UnitName;
use http::{HeaderName, HeaderValue, Request, StatusCode};
use hyper::body::{Frame, Incoming};
use tokio::io::AsyncReadExt as _;
use tokio::process::Command;
use tokio::sync::mpsc;

use super::api_error::{ApiError, api_error};
use super::machines::called;
use super::peer::{self, PeerRequest, streaming};
use super::reply::{Reply, with_body};
use super::{Api, query};

const MAX_LINES: u32 = 100_000;
/// How long to wait for a program to exit after it has closed its output.
const ENDS_WITHIN: Duration = Duration::from_secs(5);

impl Api {
    pub(super) async fn journal(&self, name: &str, request: &Request<Incoming>) -> Result<Reply, ApiError> {
        let lines = query(request, "lines").pop().unwrap_or_else(|| "10".to_owned());
        let Some(lines) = lines.parse::<u32>().ok().filter(|lines| *lines <= MAX_LINES) else {
            let message = format!("lines `{lines}` is not a valid number up to {MAX_LINES}");
            return Err(api_error(StatusCode::BAD_REQUEST, &message));
        };
        let output = query(request, "output").pop().unwrap_or_else(|| "short".to_owned());
        if !output.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-') {
            return Err(api_error(
                StatusCode::BAD_REQUEST,
                &format!("output `{output}` is not a valid output format"),
            ));
        }
        let mut words = vec!["--no-pager".to_owned(), "-o".to_owned(), output];
        // A client that reconnects names a second since 1970, and gets all lines from then on.
        match query(request, "since").pop().map(|text| text.parse::<u64>().map_err(|_| text)) {
            None => words.extend(["-n".to_owned(), lines.to_string()]),
            Some(Ok(second)) => words.extend([format!("--since=@{second}"), "--no-tail".to_owned()]),
            Some(Err(text)) => {
                let message = format!("since `{text}` is not a valid number of seconds since 1970");
                return Err(api_error(StatusCode::BAD_REQUEST, &message));
            }
        }
        if query(request, "follow").pop().is_some_and(|value| value != "0" && value != "false") {
            words.push("-f".to_owned());
        }
        self.output_of_its_machine(name, request, "journalctl", words, "-u").await
    }

    pub(super) async fn status(&self, name: &str, request: &Request<Incoming>) -> Result<Reply, ApiError> {
        let words = ["--no-pager", "-l", "status"].map(str::to_owned).into();
        self.output_of_its_machine(name, request, "systemctl", words, "--").await
    }

    async fn output_of_its_machine(
        &self,
        name: &str,
        request: &Request<Incoming>,
        program: &str,
        mut words: Vec<String>,
        before_unit: &str,
    ) -> Result<Reply, ApiError> {
        let unit: UnitName = super::percent_decoded(name)
            .parse()
            .map_err(|_| api_error(StatusCode::NOT_FOUND, "unit does not exist"))?;
        let snapshot = self.snapshot().await?;
        let machine = self.machine_to_ask(&snapshot, &unit, query(request, "machineID").pop())?;
        if machine == self.machine {
            words.extend([before_unit.to_owned(), unit.to_string()]);
            return stream_of(program, &words, takes_trailers(request));
        }
        if request.headers().contains_key(peer::PASSED_ON) {
            let message = format!("unit {unit} is not on this machine any more; try again");
            return Err(api_error(StatusCode::CONFLICT, &message));
        }
        self.pass_on(&snapshot, &machine, request).await
    }

    /// Returns the machine to query about a unit: the machine that the client named, or else the unit's assigned
    /// machine. For a unit without an assignment, such as a global unit, it chooses among the machines that report the
    /// unit, and prefers this machine.
    fn machine_to_ask(
        &self,
        snapshot: &Snapshot,
        unit: &UnitName,
        named: Option<String>,
    ) -> Result<String, ApiError> {
        if !snapshot.units.contains_key(unit) {
            return Err(api_error(StatusCode::NOT_FOUND, "unit does not exist"));
        }
        let runs_on: Vec<&str> = snapshot
            .states
            .keys()
            .filter(|(name, _)| name == unit)
            .map(|(_, machine)| machine.as_str())
            .collect();
        let chosen = match named {
            Some(machine) => Some(machine),
            None => match snapshot.machine_of(unit) {
                Some(machine) => Some(machine.to_owned()),
                None if runs_on.contains(&self.machine.as_str()) => Some(self.machine.clone()),
                None => runs_on.first().map(|machine| (*machine).to_owned()),
            },
        };
        chosen.ok_or_else(|| {
            let message = format!("unit {unit} is on no machine; `fleetctl why {unit}` shows why");
            api_error(StatusCode::CONFLICT, &message)
        })
    }

    async fn pass_on(
        &self,
        snapshot: &Snapshot,
        machine: &str,
        request: &Request<Incoming>,
    ) -> Result<Reply, ApiError> {
        let is_lost = || api_error(StatusCode::SERVICE_UNAVAILABLE, &format!("machine {machine} is lost"));
        let record = snapshot.machines.get(machine).ok_or_else(is_lost)?;
        let machine = called(snapshot, machine);
        let unreachable =
            |why: &str| api_error(StatusCode::BAD_GATEWAY, &format!("machine {machine}: {why}"));
        let address = record.api.strip_prefix("https://").filter(|it| !it.is_empty());
        let address = address
            .ok_or_else(|| unreachable("it serves no API to other machines; set listen and tls_* there"))?;
        let identity = self
            .identity()
            .ok_or_else(|| unreachable("this machine has no TLS identity to call it with; set tls_* here"))?;
        let trailers = takes_trailers(request);
        let path = request.uri().path_and_query().map_or("/", http::uri::PathAndQuery::as_str);
        let asked = PeerRequest { trailers, ..PeerRequest::get(address, path) }.send(identity).await;
        let (status, body) = asked.map_err(|failure| unreachable(&format!("{failure:#}")))?;
        Ok(said(status, body))
    }
}

fn takes_trailers(request: &Request<Incoming>) -> bool {
    let te = request.headers().get_all(http::header::TE).iter();
    te.filter_map(|value| value.to_str().ok()).any(|value| value.split(',').any(|it| it.trim() == "trailers"))
}

/// Streams a program's output. The program ends when the client disconnects.
fn stream_of(program: &str, words: &[String], trailers: bool) -> Result<Reply, ApiError> {
    let child = Command::new(program)
        .args(words)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn();
    let mut child = child.map_err(|failure| {
        let message = format!("could not run {program} on this machine: {failure}");
        api_error(StatusCode::INTERNAL_SERVER_ERROR, &message)
    })?;
    let mut output = child.stdout.take().expect("it is piped");
    let (send, receive) = mpsc::channel(16);
    tokio::spawn(async move {
        let mut buffer = vec![0; 16 * 1024];
        loop {
            let read = tokio::select! {
                read = output.read(&mut buffer) => read,
                () = send.closed() => break,
            };
            match read {
                Ok(count) if count > 0 => {
                    let frame = Frame::data(Bytes::copy_from_slice(&buffer[..count]));
                    if send.send(frame).await.is_err() {
                        break;
                    }
                }
                _ => break,
            }
        }
        if !send.is_closed()
            && let Ok(Ok(status)) = tokio::time::timeout(ENDS_WITHIN, child.wait()).await
            && let Some(code) = status.code()
        {
            let name = HeaderName::from_static(fleet_api::EXIT_CODE);
            let trailers = [(name, HeaderValue::from(code))].into_iter().collect();
            let _ = send.send(Frame::trailers(trailers)).await;
        }
        let _ = child.kill().await;
    });
    Ok(said(StatusCode::OK, streaming(receive, trailers)))
}

/// Builds a response of a program's output, followed by its exit code.
fn said(status: StatusCode, body: peer::Body) -> Reply {
    let mut reply = with_body(status, "text/plain; charset=utf-8", body);
    reply.headers_mut().insert(http::header::TRAILER, HeaderValue::from_static(fleet_api::EXIT_CODE));
    reply
}
