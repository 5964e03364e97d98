//! Represents one engine and tracks its health. Stopping a container or pulling an image may take a long time, so a
//! short timeout cannot detect a dead engine. Instead, the engine is pinged while a request runs. If it stops answering
//! the pings, the request is abandoned. Queries also have a generous timeout, in case the engine answers pings but
//! hangs.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use engine_api::ApiVersion;
use net_transport::client::{Connection, Pool};
use serde::Deserialize;
use serde_json::{Value, json};
use swarm_api::images::marker;
use swarm_api::{ApiError, Labels, NodeRole};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::client::{self, Body, Request, Response, UNREACHABLE, broken};
use crate::inventory::Inventory;
use crate::{Cluster, Member, Result, lock};

const PING_INTERVAL: Duration = Duration::from_secs(1);
/// The number of pings between two reads of the engine's description. Each such read takes the place of a ping.
const PINGS_PER_INFO: u32 = 30;
/// The timeout of a query, for an engine that still answers pings.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
const CHANGE_TIMEOUT: Duration = Duration::from_secs(600);
/// How long a stream stays open after its engine goes down, so that a short outage does not end a shell.
const STREAM_GRACE: Duration = Duration::from_secs(15);
const POOL_SIZE: usize = 6;

#[derive(Clone, PartialEq)]
pub(crate) enum Health {
    Pending,
    Up,
    Down(String),
}

/// The fields that we read from `GET /info`.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Info {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    pub(crate) name: String,
    #[serde(rename = "NCPU")]
    pub(crate) cpus: u32,
    pub(crate) mem_total: u64,
    pub(crate) server_version: String,
    pub(crate) architecture: String,
    #[serde(rename = "OSType")]
    pub(crate) os_type: String,
    pub(crate) swarm: SwarmInfo,
    pub(crate) labels: Vec<String>,
    pub(crate) driver: String,
    pub(crate) kernel_version: String,
    pub(crate) operating_system: String,
    /// The API version from the response's headers.
    #[serde(skip)]
    pub(crate) api_version: Option<ApiVersion>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct SwarmInfo {
    pub(crate) control_available: bool,
}

impl Info {
    /// Returns the engine's labels, plus the labels that classic swarm derives from the engine's info, such as
    /// `storagedriver`.
    pub(crate) fn all_labels(&self) -> Labels {
        let derived = [
            ("storagedriver", self.driver.as_str()),
            ("kernelversion", &self.kernel_version),
            ("operatingsystem", &self.operating_system),
            ("ostype", &self.os_type),
        ];
        let own = self.labels.iter().filter_map(|label| label.split_once('='));
        own.chain(derived).map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }
}

pub(crate) struct Engine {
    pub(crate) id: String,
    pub(crate) member: Mutex<Member>,
    pub(crate) info: Mutex<Info>,
    pub(crate) inventory: Mutex<Inventory>,
    pub(crate) health: watch::Sender<Health>,
    pub(crate) cluster: Arc<dyn Cluster>,
    pool: Pool,
}

impl Engine {
    pub(crate) fn new(member: Member, cluster: Arc<dyn Cluster>) -> Self {
        Self {
            id: member.id.clone(),
            info: Mutex::new(Info { name: member.name.clone(), ..Info::default() }),
            member: Mutex::new(member),
            inventory: Mutex::default(),
            health: watch::Sender::new(Health::Pending),
            cluster,
            pool: Pool::new(POOL_SIZE),
        }
    }

    pub(crate) fn name(&self) -> String {
        lock(&self.info).name.clone()
    }

    pub(crate) fn host(&self) -> String {
        lock(&self.member).host.clone()
    }

    pub(crate) fn is_called(&self, name: &str) -> bool {
        let info = lock(&self.info);
        !name.is_empty() && (info.name == name || info.id == name)
    }

    pub(crate) fn is_manager(&self) -> bool {
        lock(&self.member).spec.role == NodeRole::Manager
    }

    pub(crate) fn is_up(&self) -> bool {
        *self.health.borrow() == Health::Up
    }

    /// Describes this engine's machine, for the `Node` field that `docker inspect` shows for a container.
    pub(crate) fn describe(&self) -> Value {
        let host = self.host();
        let info = lock(&self.info);
        json!({
            "ID": info.id, "IP": host, "Addr": self.address(), "Name": info.name,
            "Cpus": info.cpus, "Memory": info.mem_total, "Labels": info.all_labels(),
        })
    }

    /// Returns the engine's address. This is `HOST:PORT` for an engine from a discovery list, and only the host for the
    /// engine of a swarm node.
    pub(crate) fn address(&self) -> String {
        if self.is_listed() { self.id.clone() } else { self.host() }
    }

    /// Returns whether the engine is from a discovery list, and not a swarm node's.
    pub(crate) fn is_listed(&self) -> bool {
        self.id.contains(':')
    }

    /// Keeps the health up to date. Never returns.
    pub(crate) async fn monitor(self: Arc<Self>) {
        for round in (0..PINGS_PER_INFO).cycle() {
            let limit = self.cluster.settings().unwrap_or_default().timeout;
            self.set_health(match timeout(limit, self.probe(round == 0 || !self.is_up())).await {
                Ok(Ok(())) => Health::Up,
                Ok(Err(error)) => Health::Down(error.message),
                Err(_) => Health::Down(format!("no answer within {}", go_duration::format(limit))),
            });
            let _ = timeout(limit, self.remove_abandoned()).await;
            if round == 0 {
                let _ = timeout(limit, self.note_volumes()).await;
            }
            sleep(PING_INTERVAL).await;
        }
    }

    /// Checks that the engine answers. It avoids `/_ping`, which waits for the state of the swarm.
    async fn probe(&self, with_info: bool) -> Result {
        let request = Request::get(if with_info { "/info" } else { "/version" });
        let response = client::successful(self.send(&request).await?).await?;
        let api_version =
            response.headers().get("api-version").and_then(|it| ApiVersion::parse(it.to_str().ok()?));
        let document = client::read_json(response).await?;
        if with_info {
            *lock(&self.info) = Info { api_version, ..client::fields(&document)? };
        }
        Ok(())
    }

    pub(crate) fn set_health(&self, health: Health) {
        let before = self.health.send_replace(health.clone());
        match (before, health) {
            (Health::Up | Health::Pending, Health::Down(reason)) => {
                self.pool.clear();
                tracing::warn!(machine = %self.name(), %reason, "engine is unreachable");
            }
            (Health::Down(_) | Health::Pending, Health::Up) => {
                tracing::info!(machine = %self.name(), "engine answers")
            }
            _ => {}
        }
    }

    /// Sends a request and reads its JSON response. Fails if the response has an error status.
    pub(crate) async fn query(&self, request: &Request) -> Result<Value> {
        let exchange =
            async { client::read_json(client::successful(self.send(request).await?).await?).await };
        let walks_files = request.path == "/system/df" || request.flag("size");
        let limit = if request.method.is_safe() && !walks_files { READ_TIMEOUT } else { CHANGE_TIMEOUT };
        self.while_up(async { timeout(limit, exchange).await.map_err(|_| broken("its engine hangs"))? }).await
    }

    /// Sends a request. Call it inside [`Engine::while_up`]. A read is retried once, since an idle connection may have
    /// died.
    pub(crate) async fn send(&self, request: &Request) -> Result<Response> {
        match self.upload(request, client::full(request.body.clone())).await {
            Err(_) if request.method.is_safe() => {
                self.upload(request, client::full(request.body.clone())).await
            }
            outcome => outcome,
        }
    }

    /// Sends a request like [`Engine::send`], with a streaming body.
    pub(crate) async fn upload(&self, request: &Request, body: Body) -> Result<Response> {
        let mut connection = match self.pool.take() {
            Some(connection) => connection,
            None => {
                let member = lock(&self.member).clone();
                Connection::open(self.cluster.connect(&member).await.map_err(broken)?)
                    .await
                    .map_err(broken)?
            }
        };
        let request = request.encode().map_err(ApiError::bad_request)?.map(|_| body);
        let response = connection.send(request).await.inspect_err(|_| self.pool.clear());
        self.pool.put(connection);
        response.map_err(|error| broken(std::error::Error::source(&error).unwrap_or(&error)))
    }

    /// Copies an image from another engine, and marks it so that the cluster removes it when it is no longer used.
    pub(crate) async fn copy_image(&self, sender: &Self, name: &str, id: &str) -> Result<()> {
        let failed = |error: &dyn std::error::Error| ApiError::new(500, error_causes::with_causes(error));
        let receiver = self.client();
        let copy = async {
            image_copy::copy(&sender.client(), &receiver, id).await.map_err(|error| failed(&error))?;
            image_copy::tag(&receiver, id, &marker(name, id)).await.map_err(|error| failed(&error))
        };
        self.while_up(sender.while_up(copy)).await
    }

    /// Copies the image with this id from `sender`, and gives the copy a name, which has a tag or a digest.
    pub(crate) async fn copy_pulled(&self, sender: &Self, name: &str, id: &str) -> Result<()> {
        let failed = |error: &dyn std::error::Error| ApiError::new(500, error_causes::with_causes(error));
        let source = sender.client();
        let receiver = self.client();
        let copy = async {
            image_copy::copy(&source, &receiver, id).await.map_err(|error| failed(&error))?;
            if !name.contains('@') {
                return image_copy::tag(&receiver, id, name).await.map_err(|error| failed(&error));
            }
            let request =
                engine_client::Request::post(format!("/_node/images/{id}/digest")).with("name", name);
            match receiver.call(&request).await {
                Err(engine_client::Error::Status(http::StatusCode::NOT_FOUND, _)) => Err(ApiError::new(
                    500,
                    "its engine is too old to get a private image by digest: upgrade the machine, or use a tag",
                )),
                named => named.map(drop).map_err(|error| failed(&error)),
            }
        };
        self.while_up(sender.while_up(Box::pin(copy))).await
    }

    fn client(&self) -> engine_client::Client {
        let cluster = Arc::clone(&self.cluster);
        let member = lock(&self.member).clone();
        let remote = net_transport::Remote::new(1, move || {
            let cluster = Arc::clone(&cluster);
            let member = member.clone();
            Box::pin(async move { cluster.connect(&member).await.map_err(std::io::Error::other) })
        });
        engine_client::Client::new(remote, READ_TIMEOUT, client::LONGEST_DOCUMENT)
    }

    /// Runs `work`, and abandons it as soon as the engine is down.
    pub(crate) async fn while_up<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        self.until_down(Duration::ZERO, work).await
    }

    /// Runs `work`, and abandons it only if the engine stays down for a while.
    pub(crate) async fn while_streaming<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        self.until_down(STREAM_GRACE, work).await
    }

    async fn until_down<T>(&self, grace: Duration, work: impl Future<Output = Result<T>>) -> Result<T> {
        let outcome = tokio::select! {
            biased;
            reason = self.down_for(grace) => Err(broken(reason)),
            outcome = Box::pin(work) => outcome,
        };
        outcome.map_err(|error| match error.status {
            UNREACHABLE => broken(format!("machine {} is unreachable: {error}", self.name())),
            _ => error,
        })
    }

    async fn down_for(&self, grace: Duration) -> String {
        let mut health = self.health.subscribe();
        loop {
            let current = health.borrow_and_update().clone();
            if let Health::Down(reason) = current {
                if grace.is_zero() || timeout(grace, health.wait_for(|it| *it == Health::Up)).await.is_err() {
                    return reason;
                }
            } else {
                // `self` holds the sender, so the channel cannot close.
                let _ = health.changed().await;
            }
        }
    }

    /// Adds this engine's name to an error, to distinguish it from other engines' errors.
    pub(crate) fn blame(&self, error: ApiError) -> ApiError {
        match error.status {
            UNREACHABLE => error,
            status => ApiError::new(status, format!("{}: {error}", self.name())),
        }
    }
}
