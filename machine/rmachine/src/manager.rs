//! Requests to a cluster's swarm, through the engine of a manager that serves.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use engine_client::{Client, Request};
use machine_cluster::{cluster, quorum};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::{engine, tasks};
use machine_types::MachineName;
use net_transport::Remote;
use net_transport::dial::Target;
use net_transport::tls::Tls;
use scaled_timeout::scaled;
use serde_json::Value;
use tokio::net::UnixListener;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_RESPONSE: usize = 64 << 20;
const CANCEL_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) struct Manager {
    pub(crate) machine: Machine,
    url: String,
    tls: Tls,
    /// Queries share this client's connection, because a deployment sends dozens, and a handshake costs more than each.
    client: Client,
    runtime: Runtime,
}

impl Manager {
    /// Connects to any serving manager that is not in `except`.
    pub(crate) fn of(context: &Context, name: &MachineName, except: &[MachineName]) -> Result<Self, Failure> {
        let voters = quorum::observe(context, &cluster::load(context, name)?)?.quorum.voters;
        let serving = voters.into_iter().filter(|voter| voter.serves).filter_map(|voter| voter.machine);
        let mut last = Failure::new(format!("no manager of cluster `{name}` can take the request"));
        for name in serving.filter(|machine| !except.contains(machine)) {
            match Machine::load(context, &name).and_then(Self::at) {
                Ok(manager) => return Ok(manager),
                Err(failure) => last = failure,
            }
        }
        Err(last)
    }

    /// Connects to this machine's engine. The machine may also be a worker.
    pub(crate) fn at(machine: Machine) -> Result<Self, Failure> {
        let url = machine.url()?.replacen("tcp://", "https://", 1);
        let tls = Tls::from_rustls(Arc::new(engine::client_config(&machine.place.dir)?));
        let remote = Remote::at(url.clone(), Some(tls.clone()), None, 1, scaled(REQUEST_TIMEOUT));
        let client = Client::new(remote, scaled(REQUEST_TIMEOUT), MAX_RESPONSE);
        let manager = Self { machine, url, tls, client, runtime: tasks::runtime()? };
        manager.call(async |engine| engine.call(&Request::get("/_ping")).await)?;
        Ok(manager)
    }

    /// Returns the objects at a path such as `/nodes`.
    pub(crate) fn list(&self, path: &str) -> Result<Vec<Value>, Failure> {
        self.call(async |engine| engine.json(&Request::get(path)).await)
    }

    /// Sends a request, and returns the response's body or the client's error, for the caller to examine.
    pub(crate) fn try_send(
        &self,
        request: &Request,
    ) -> Result<Result<Vec<u8>, engine_client::Error>, Failure> {
        self.call(async |engine| Ok(engine.call(request).await.map(Vec::from)))
    }

    /// Returns the services, each with its `ServiceStatus`.
    pub(crate) fn services_with_status(&self) -> Result<Vec<Value>, Failure> {
        let mut request = Request::get("/services");
        request.set("status", "true");
        self.call(async |engine| engine.json(&request).await)
    }

    /// Returns the names of the volumes whose data is on this machine's own disk.
    pub(crate) fn local_volumes(&self) -> Result<Vec<String>, Failure> {
        let listed: Value = self.call(async |engine| engine.json(&Request::get("/volumes")).await)?;
        let is_remote = |it: &Value| matches!(it["Options"]["type"].as_str(), Some("nfs" | "nfs4" | "cifs"));
        let volumes = listed["Volumes"].as_array().into_iter().flatten().filter(|it| !is_remote(it));
        Ok(volumes.filter_map(|volume| volume["Name"].as_str().map(str::to_owned)).collect())
    }

    /// Returns the names of all volumes in this machine's engine.
    pub(crate) fn volume_names(&self) -> Result<Vec<String>, Failure> {
        let listed: Value = self.call(async |engine| engine.json(&Request::get("/volumes")).await)?;
        let volumes = listed["Volumes"].as_array().into_iter().flatten();
        Ok(volumes.filter_map(|volume| volume["Name"].as_str().map(str::to_owned)).collect())
    }

    /// Returns the bytes that each volume of this machine's engine takes, by name.
    pub(crate) fn volume_sizes(&self) -> Result<BTreeMap<String, u64>, Failure> {
        let mut request = Request::get("/system/df");
        request.set("type", "volume");
        let usage: Value = self.call(async |engine| engine.json(&request).await)?;
        let with_size = |volume: &Value| {
            Some((volume["Name"].as_str()?.to_owned(), volume["UsageData"]["Size"].as_u64()?))
        };
        Ok(usage["Volumes"].as_array().into_iter().flatten().filter_map(with_size).collect())
    }

    /// Returns the id of the swarm that this manager belongs to.
    pub(crate) fn swarm_id(&self) -> Result<String, Failure> {
        let swarm: Value = self.call(async |engine| engine.json(&Request::get("/swarm")).await)?;
        Ok(swarm["ID"].as_str().unwrap_or_default().to_owned())
    }

    /// Sets one field of a node's spec, as `docker node update` does.
    pub(crate) fn set_on_node(&self, id: &str, field: &str, value: Value) -> Result<(), Failure> {
        self.call(async |engine| {
            let mut node: Value = engine.json(&Request::get(format!("/nodes/{id}"))).await?;
            node["Spec"][field] = value;
            let mut request = Request::post(format!("/nodes/{id}/update"));
            request.set("version", &node["Version"]["Index"].to_string());
            request.set_json(node["Spec"].to_string());
            engine.call(&request).await.map(drop)
        })
    }

    /// Runs a `docker` command with our own client, the same client that machines have built in. The client runs in
    /// this process, so that it can read the user's files and variables. It has neither TLS nor timeouts, so it
    /// connects to a private socket that relays to the engine. Closing the socket also ends the command.
    pub(crate) fn docker(&self, context: &Context, words: &[&str], limit: Duration) -> Result<(), Failure> {
        let failed = |error: io::Error| self.failure(&error);
        let dir =
            tempfile::Builder::new().permissions(Permissions::from_mode(0o700)).tempdir().map_err(failed)?;
        let socket = dir.path().join("engine");
        let host = format!("unix://{}", socket.display());
        let args: Vec<OsString> =
            ["docker", "--host", &host].iter().chain(words).map(OsString::from).collect();
        let shown = format!("`docker {}`", words[..2].join(" "));
        tasks::runtime()?.block_on(async {
            let listener = UnixListener::bind(&socket).map_err(failed)?;
            tokio::select! {
                code = tokio::task::spawn_blocking(|| engine_cli::run(args)) => match code {
                    Ok(code) if code == ExitCode::SUCCESS => Ok(()),
                    _ => Err(Failure::new(format!("{shown} failed for the reason above"))),
                },
                relayed = self.relay(listener) => relayed.map_err(failed),
                failure = deadline(context, &shown, limit) => Err(failure),
            }
        })
    }

    /// Relays connections from `listener` to the engine. Returns only on an error.
    async fn relay(&self, listener: UnixListener) -> io::Result<()> {
        let target = Target::parse(&self.url, Some(&self.tls), None).map_err(io::Error::other)?;
        let mut connections = JoinSet::new();
        loop {
            let (mut client, _) = listener.accept().await?;
            let mut engine = target.open(b"http/1.1", scaled(REQUEST_TIMEOUT)).await?;
            // Errors are ignored here, because the client reports a broken connection.
            connections.spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut engine).await });
            while connections.try_join_next().is_some() {}
        }
    }

    pub(crate) fn call<T>(
        &self,
        work: impl AsyncFnOnce(&Client) -> Result<T, engine_client::Error>,
    ) -> Result<T, Failure> {
        let outcome = self.runtime.block_on(async {
            let outcome = work(&self.client).await;
            // The connection's task runs only within this call, and must become ready for the next request.
            tokio::task::yield_now().await;
            outcome
        });
        outcome.map_err(|error| self.failure(&error))
    }

    pub(crate) fn failure(&self, error: &dyn std::error::Error) -> Failure {
        Failure::because(format!("the request to `{}` failed", self.machine.record.name), error)
    }
}

/// Waits for Ctrl-C or for `limit` (the command's `--timeout`) to pass, and returns the error to report.
pub(crate) async fn deadline(context: &Context, command: &str, limit: Duration) -> Failure {
    let start = tokio::time::Instant::now();
    while start.elapsed() < limit {
        if let Err(error) = context.cancel().check() {
            return error.into();
        }
        tokio::time::sleep(CANCEL_INTERVAL).await;
    }
    Failure::new(format!("{command} has not finished within {} s, and was disconnected", limit.as_secs()))
        .hint("the cluster keeps trying; `--timeout` waits longer")
}
