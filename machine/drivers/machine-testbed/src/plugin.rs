//! A fake docker-machine plugin. Its executable is a script that prints the address of a server in the test's process.
//! Each connection to that server simulates one plugin process.
//!
//! The plugin's flags are replayed from the bytes that a Go server sent: a string `s`, an int `i`, a bool `b`, and the
//! lists `l` and `e`. The value of `--s` selects what happens after `Create` has created the machine: `fail`, `exit` or
//! `hang`. With `crash`, the plugin exits before its state can be read. With `crash-named` it exits too, but can find
//! what it created by the machine's name.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};

use machine_driver_external::gob::{Decoder, Encoder, Value};
use machine_ssh::KeyPair;
use serde_json::json;

use crate::{Host, SECRET};

const RECORDED: &str = include_str!("../../machine-driver-external/src/plugin/gob/responses.hex");

/// A fake plugin, which serves until the test ends.
#[derive(Clone, Default)]
pub struct Plugin {
    account: Arc<Mutex<Account>>,
}

/// The state of the fake provider behind the plugin.
#[derive(Default)]
pub struct Account {
    /// The servers by id, each with the number that the Go code uses for its state.
    pub servers: BTreeMap<String, (Host, i64)>,
    /// The last argument of `SetConfigFromFlags`.
    pub flags: Option<Value>,
    /// Every call so far.
    pub calls: Vec<String>,
    /// Whether `Remove` fails.
    pub is_down: bool,
}

/// Writes an executable script.
pub fn write_program(path: &Path, text: &str) {
    std::fs::write(path, text)
        .and_then(|()| std::fs::set_permissions(path, PermissionsExt::from_mode(0o755)))
        .expect("room");
}

impl Plugin {
    /// Installs the executable at `path`, for the driver `name`.
    #[must_use]
    pub fn install(path: &Path, name: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("an address");
        let check =
            format!("[ \"$MACHINE_PLUGIN_TOKEN $MACHINE_PLUGIN_DRIVER_NAME\" = '42 {name}' ] || exit 1");
        write_program(path, &format!("#!/bin/sh\n{check}\necho {address}\n"));
        let plugin = Self::default();
        let shared = plugin.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let plugin = shared.clone();
                std::thread::spawn(move || plugin.serve(stream));
            }
        });
        plugin
    }

    /// Locks and returns the state of the plugin's provider.
    pub fn account(&self) -> MutexGuard<'_, Account> {
        self.account.lock().expect("the plugin has not panicked")
    }

    fn serve(&self, mut stream: TcpStream) -> Option<()> {
        let mut reader = BufReader::new(stream.try_clone().ok()?);
        assert_eq!((&mut reader).lines().take(2).flatten().collect::<String>(), "CONNECT /_goRPC_ HTTP/1.0");
        stream.write_all(b"HTTP/1.0 200 Connected to Go RPC\n\n").ok()?;
        let mut decoder = Decoder::new(reader);
        let mut encoder = Encoder::default();
        let mut state = json!({});
        let mut is_exiting = false;
        loop {
            let header = decoder.read().ok()?;
            let argument = decoder.read().ok()?;
            let method = header.get("ServiceMethod").text().strip_prefix("RPCServerDriver.")?;
            let (body, error) = match self.account().call(method, argument, &mut state) {
                Ok(body) => (body, ""),
                Err(fault @ ("hang" | "exit")) => {
                    is_exiting = fault == "exit";
                    continue;
                }
                Err("crash" | "crash-named") => return None,
                Err(error) => (Value::empty(), error),
            };
            let [name, sequence] = ["ServiceMethod", "Seq"].map(|field| (field, header.get(field).clone()));
            let header = encoder.encode(&Value::structure(
                "Response",
                [name, sequence, ("Error", Value::String(error.into()))],
            ));
            let body = if method == "GetCreateFlags" { recorded_flags()? } else { encoder.encode(&body) };
            stream.write_all(&[header, body].concat()).ok()?;
            if method == "Close" || is_exiting && method == "GetConfigRaw" {
                return None;
            }
        }
    }
}

/// Returns the gob-encoded list of flags that a real Go server sent: the second recorded response, without its header.
/// Its type ids are higher than those that this fake's encoder uses, so the two do not clash.
fn recorded_flags() -> Option<Vec<u8>> {
    let mut bytes = hex::decode(RECORDED.lines().nth(1)?).ok()?;
    Some(bytes.split_off(usize::from(bytes[0]) + 1))
}

impl Account {
    fn call(
        &mut self,
        method: &str,
        argument: Value,
        state: &mut serde_json::Value,
    ) -> Result<Value, &'static str> {
        self.calls.push(method.into());
        let is_by_name = state["Mode"] == "crash-named";
        let id = state[if is_by_name { "MachineName" } else { "ServerID" }]
            .as_str()
            .unwrap_or_default()
            .to_owned();
        let server = self.servers.get_mut(&id).ok_or("server not found");
        match (method, argument) {
            ("GetVersion", _) => return Ok(Value::Int(1)),
            ("GetConfigRaw", _) => return Ok(Value::Bytes(state.to_string().into())),
            ("GetState", _) => return Ok(Value::Int(server?.1)),
            ("GetIP" | "GetSSHHostname", _) => return Ok(Value::String(server?.0.address.to_string())),
            ("GetURL", _) => return Ok(Value::String(format!("tcp://{}:2376", server?.0.address))),
            ("GetSSHPort", _) => return Ok(Value::Int(Host::SSH_PORT.into())),
            ("GetSSHUsername", _) => return Ok(Value::String("docker-user".into())),
            ("GetSSHKeyPath", _) => return Ok(Value::String(key_path(state))),
            ("SetConfigRaw", Value::Bytes(text)) => *state = serde_json::from_slice(&text).expect("JSON"),
            ("SetConfigFromFlags", flags) => {
                let Value::Interface(_, mode) = flags.get("Values").get("s") else {
                    return Err("--s is missing");
                };
                state["Mode"] = mode.text().into();
                state["Token"] = SECRET.into();
                self.flags = Some(flags);
            }
            ("PreCreateCheck", _) if state["Mode"] == "reject" => return Err("quota exceeded"),
            ("Create", _) => {
                let key = KeyPair::generate("plugin").expect("a key");
                let id = if is_by_name { id } else { uuid::Uuid::new_v4().to_string() };
                std::fs::write(key_path(state), key.private).map_err(|_| "no machine directory")?;
                state["ServerID"] = id.as_str().into();
                self.servers.insert(id, (Host::start("docker-user", &key.public), 1));
                ["fail", "exit", "hang", "crash", "crash-named"]
                    .into_iter()
                    .find(|mode| state["Mode"] == *mode)
                    .map_or(Ok(()), Err)?;
            }
            ("Start" | "Restart", _) => server?.1 = 1,
            ("Stop" | "Kill", _) => server?.1 = 4,
            ("Remove", _) if self.is_down || state["Token"] != SECRET => return Err("the API is down"),
            ("Remove", _) => drop(self.servers.remove(&id)),
            _ => {}
        }
        Ok(Value::empty())
    }
}

fn key_path(state: &serde_json::Value) -> String {
    let [store, name] = ["StorePath", "MachineName"].map(|key| state[key].as_str().unwrap_or_default());
    format!("{store}/machines/{name}/id_rsa")
}
