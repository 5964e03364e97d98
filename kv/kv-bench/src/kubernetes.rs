//! Benchmarks a Kubernetes API server on each store in turn, with a single member as its backend. The benchmark creates
//! ConfigMaps, and lists them in pages as kubectl does. The API server runs without controllers or nodes.

use std::{
    fs::{self, File},
    path::Path,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use bytes::Bytes;
use http::{Method, Request, header};
use kv_client::Tls;
use net_transport::{
    body,
    client::{Connection, Pool},
    dial::{HTTP1, Target},
};
use serde_json::{Value, json};
use test_kit::{Authority, free_port};
use tokio::task::JoinSet;

use crate::{AnyError, Plan, Row, compare::ready, servers::Servers, table::Table};

const PROGRAM: &str = "kube-apiserver";
const OBJECTS: usize = 5000;
const DATA_BYTES: usize = 1024;
const CLIENTS: usize = 16;
const PAGE: usize = 500;
const COLLECTION: &str = "/api/v1/namespaces/default/configmaps";
const START_TIMEOUT: Duration = Duration::from_secs(120);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_RESPONSE: usize = 64 << 20;

pub(crate) async fn compare(plan: &Plan) -> Result<Vec<Row>, AnyError> {
    let mut table = Table::default();
    for (program, is_ours) in [(&plan.elder, false), (&plan.ours, true)].repeat(plan.rounds) {
        let servers = Servers::start(program, 1, &plan.dir)?;
        ready(&servers).await?;
        let server = ApiServer::start(&servers.endpoints()[0], &plan.dir).await?;
        let started = Instant::now();
        let cpu_before = servers.cpu_time();
        create(&server).await?;
        list(&server).await?;
        let mut add = |name: &str, aim, value| table.add(&format!("API server, {name}"), aim, is_ours, value);
        add(&format!("{OBJECTS} objects, ms"), "<= 1.0 x", started.elapsed().as_secs_f64() * 1000.0);
        add("store's memory, MiB", "<= 0.3 x", servers.memory().0);
        add("store's heap, MiB", "", servers.anonymous_memory());
        add("store's CPU time, ms", "", servers.cpu_time().saturating_sub(cpu_before).as_secs_f64() * 1000.0);
        drop((server, servers));
        let _ = fs::remove_dir_all(&plan.dir);
    }
    Ok(table.rows())
}

async fn create(server: &ApiServer) -> Result<(), AnyError> {
    let mut clients = JoinSet::new();
    for first in 0..CLIENTS {
        let session = server.connect().await?;
        clients.spawn(async move {
            for number in (first..OBJECTS).step_by(CLIENTS) {
                let object = json!({
                    "metadata": {"name": format!("object-{number:05}")},
                    "data": {"text": "v".repeat(DATA_BYTES)},
                });
                session.request(Method::POST, COLLECTION, object.to_string()).await?;
            }
            Ok::<(), AnyError>(())
        });
    }
    clients.join_all().await.into_iter().collect()
}

async fn list(server: &ApiServer) -> Result<(), AnyError> {
    let session = server.connect().await?;
    let mut listed = 0;
    let mut next = String::new();
    for _ in 0..=OBJECTS / PAGE {
        let path = format!("{COLLECTION}?limit={PAGE}&continue={next}");
        let page: Value = serde_json::from_slice(&session.request(Method::GET, &path, String::new()).await?)?;
        listed += page["items"].as_array().map_or(0, Vec::len);
        match page["metadata"]["continue"].as_str() {
            Some(token) if !token.is_empty() => token.clone_into(&mut next),
            _ => break,
        }
    }
    if listed == OBJECTS { Ok(()) } else { Err(format!("{listed} of {OBJECTS} objects were listed").into()) }
}

/// A running Kubernetes API server, which is killed on drop.
struct ApiServer {
    process: Child,
    target: Target,
}

impl ApiServer {
    /// Starts the API server and waits until it is ready and has the default namespace. Its only client authenticates
    /// with a certificate.
    async fn start(store: &str, dir: &Path) -> Result<Self, AnyError> {
        let authority = Authority::new(dir, "kv-bench");
        let ca = dir.join("ca.pem");
        let (cert, key) = authority.issue("kv-bench", "", "127.0.0.1");
        let port = free_port();
        let log = dir.join("kube-apiserver.log");
        let tls = Tls::from_files(&ca, Some(&cert), Some(&key))?;
        let target = Target::parse(&format!("https://127.0.0.1:{port}"), Some(&tls), None)?;
        let files = [
            ("client-ca-file", &ca),
            ("tls-cert-file", &cert),
            ("tls-private-key-file", &key),
            ("service-account-key-file", &cert),
            ("service-account-signing-key-file", &key),
        ];
        let process = Command::new(PROGRAM)
            .args(files.map(|(flag, path)| format!("--{flag}={}", path.display())))
            .args([format!("--etcd-servers={store}"), format!("--secure-port={port}")])
            .args([
                "--bind-address=127.0.0.1",
                "--advertise-address=127.0.0.1",
                "--endpoint-reconciler-type=none",
                "--anonymous-auth=false",
                "--service-account-issuer=https://kubernetes.default.svc",
                "--service-cluster-ip-range=10.96.0.0/24",
            ])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(&log)?)
            .spawn()
            .map_err(|error| format!("could not start `{PROGRAM}`; is it on the path? {error}"))?;
        let mut server = Self { process, target };
        let deadline = Instant::now() + START_TIMEOUT;
        while let Err(error) = server.check_ready().await {
            if Instant::now() > deadline || server.process.try_wait()?.is_some() {
                let log = fs::read_to_string(&log).unwrap_or_default();
                let last = log.lines().last().unwrap_or_default();
                return Err(format!("{PROGRAM} is not ready ({error}); its log ends with: {last}").into());
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok(server)
    }

    async fn check_ready(&self) -> Result<(), AnyError> {
        let session = self.connect().await?;
        for path in ["/readyz", "/api/v1/namespaces/default"] {
            session.request(Method::GET, path, String::new()).await?;
        }
        Ok(())
    }

    async fn connect(&self) -> Result<Session, AnyError> {
        let pool = Pool::new(1);
        pool.put(Connection::open(self.target.open(HTTP1, REQUEST_TIMEOUT).await?).await?);
        Ok(Session { pool })
    }
}

impl Drop for ApiServer {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// One connection for all requests of a client. A handshake per request would dominate the measurement.
struct Session {
    pool: Pool,
}

impl Session {
    async fn request(&self, method: Method, path: &str, json: String) -> Result<Bytes, AnyError> {
        let request = Request::builder().method(method).uri(path).header(header::HOST, "127.0.0.1");
        let request = request.header(header::CONTENT_TYPE, "application/json").body(body::full(json))?;
        let exchange = async {
            let mut connection = loop {
                // The connection's task may not have finished the last response yet.
                match self.pool.take() {
                    Some(connection) => break connection,
                    None => tokio::time::sleep(Duration::from_millis(1)).await,
                }
            };
            let response = connection.send(request).await?;
            self.pool.put(connection);
            Ok::<_, AnyError>((response.status(), body::read(response.into_body(), MAX_RESPONSE).await?))
        };
        let (status, text) = tokio::time::timeout(REQUEST_TIMEOUT, exchange).await??;
        if !status.is_success() {
            return Err(format!("{path}: {status}: {}", String::from_utf8_lossy(&text)).into());
        }
        Ok(text)
    }
}
