//! A Redfish controller on a loopback port. It follows the standard, except where its habit answers first.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;

use machine_cloud::Http;
use machine_core::driver::Cancel;
use serde_json::{Value, json};

use crate::controller::redfish::Redfish;
use crate::controller::{Address, Controller};

pub(super) const SYSTEM: &str = "/redfish/v1/Systems/1";
pub(super) const TARGET: &str = "BootSourceOverrideTarget";
pub(super) const ENABLED: &str = "BootSourceOverrideEnabled";
pub(super) const MODE: &str = "BootSourceOverrideMode";
const RESET: &str = "/redfish/v1/Systems/1/Actions/ComputerSystem.Reset";

/// A status and a body.
pub(super) type Answer = (u16, Value);

pub(super) struct Request {
    pub(super) method: String,
    pub(super) path: String,
    pub(super) if_match: Option<String>,
    pub(super) body: Value,
}

#[derive(Default)]
pub(super) struct Computer {
    pub(super) system: Value,
    /// The override that was in force at each power-on.
    pub(super) boots: Vec<String>,
    /// The method of each request.
    pub(super) methods: Vec<String>,
    /// The client's flag, with which a habit can interrupt it.
    pub(super) cancel: Cancel,
}

impl Computer {
    /// Answers as the standard says.
    pub(super) fn answer(&mut self, request: &Request) -> Answer {
        match (request.method.as_str(), request.path.trim_end_matches('/')) {
            ("GET", "/redfish/v1/Systems") => (200, json!({ "Members": [{ "@odata.id": SYSTEM }] })),
            ("GET", SYSTEM) => (200, self.system.clone()),
            ("PATCH", SYSTEM) => self.change(&request.body),
            ("POST", RESET) => self.reset(request.body["ResetType"] != "ForceOff"),
            _ => refuse(404, "Base.1.8.ResourceMissingAtURI"),
        }
    }

    pub(super) fn change(&mut self, patch: &Value) -> Answer {
        merge(&mut self.system, patch);
        (200, json!({}))
    }

    fn reset(&mut self, on: bool) -> Answer {
        let state = if on { "On" } else { "Off" };
        if self.system["PowerState"] == state {
            return refuse(409, "Base.1.8.NoOperation");
        }
        if on {
            let boot = &self.system["Boot"];
            let target = if boot[ENABLED] == "Once" { boot[TARGET].as_str().unwrap() } else { "None" };
            self.boots.push(target.to_owned());
        }
        self.change(&json!({ "PowerState": state }))
    }
}

pub(super) fn refuse(status: u16, id: &str) -> Answer {
    (status, json!({ "error": { "@Message.ExtendedInfo": [{ "MessageId": id }] } }))
}

pub(super) struct RedfishMock {
    address: SocketAddr,
    computer: Arc<Mutex<Computer>>,
    server: Option<JoinHandle<()>>,
}

impl RedfishMock {
    /// Starts the controller of a computer that is on. `properties` are merged into the computer's resource.
    #[expect(clippy::needless_pass_by_value, reason = "callers write it as a literal")]
    pub(super) fn start(
        properties: Value,
        mut habit: impl FnMut(&mut Computer, &Request) -> Option<Answer> + Send + 'static,
    ) -> Self {
        let mut system = json!({
            "PowerState": "On",
            "Boot": { TARGET: "None", ENABLED: "Disabled", MODE: "Legacy" },
            "Actions": { "#ComputerSystem.Reset": { "target": RESET } },
        });
        merge(&mut system, &properties);
        let computer = Arc::new(Mutex::new(Computer { system, ..Computer::default() }));
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let shared = Arc::clone(&computer);
        let server = std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let Some(request) = read(&stream) else { continue };
                if request.method == "STOP" {
                    return;
                }
                let mut computer = shared.lock().unwrap();
                computer.methods.push(request.method.clone());
                let (status, body) =
                    habit(&mut computer, &request).unwrap_or_else(|| computer.answer(&request));
                // An interrupted client has closed the connection.
                let _ = stream
                    .write_all(format!("HTTP/1.0 {status} X\r\nETag: W/\"7f\"\r\n\r\n{body}").as_bytes());
            }
        });
        Self { address, computer, server: Some(server) }
    }

    pub(super) fn run<T>(&self, work: impl FnOnce(&mut Controller<'_>) -> T) -> T {
        let address = Address::try_from(format!("redfish://root@{}", self.address)).unwrap();
        let http = Http::new("Redfish", &format!("http://{}", self.address), None).unwrap();
        let cancel = self.computer().cancel.clone();
        work(&mut super::controller(&address, Redfish::new(&address, "secret", http), &cancel))
    }

    pub(super) fn computer(&self) -> MutexGuard<'_, Computer> {
        self.computer.lock().unwrap()
    }
}

impl Drop for RedfishMock {
    fn drop(&mut self) {
        if TcpStream::connect(self.address).and_then(|mut stream| stream.write_all(b"STOP /\r\n\r\n")).is_ok()
        {
            self.server.take().map(JoinHandle::join);
        }
    }
}

fn read(stream: &TcpStream) -> Option<Request> {
    let mut reader = BufReader::new(stream);
    let head: Vec<String> =
        reader.by_ref().lines().map_while(Result::ok).take_while(|it| !it.is_empty()).collect();
    let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name)).map(str::to_owned);
    let mut body = vec![0; header("content-length: ").map_or(0, |length| length.parse().unwrap())];
    reader.read_exact(&mut body).ok()?;
    let mut words = head.first()?.split(' ').map(str::to_owned);
    let body = serde_json::from_slice(&body).unwrap_or_default();
    Some(Request { method: words.next()?, path: words.next()?, if_match: header("if-match: "), body })
}

fn merge(value: &mut Value, patch: &Value) {
    match patch.as_object() {
        Some(properties) => properties.iter().for_each(|(name, patch)| merge(&mut value[name], patch)),
        None => value.clone_from(patch),
    }
}
