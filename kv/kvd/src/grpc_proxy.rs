//! `kvd grpc-proxy start`: takes gRPC calls of clients and makes them at a member that answers. Clients need to know one
//! address, and show their certificates to the proxy, which has one of its own for the members.
//!
//! Calls pass through, changed only by `namespace` and `registration`:
//! tokens, streams and errors are the members'. etcd's proxy also merges watches of the
//! same keys; members here serve thousands of them by themselves.

mod messages;
mod namespace;
mod registration;

use std::{
    ffi::OsString,
    io,
    path::PathBuf,
    pin::Pin,
    process::ExitCode,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use clap::{Parser, Subcommand};
use http::{Method, Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use kv_client::{Client, Tls, Trust, connect::Channel, fetch::fetch};
use serde_json::json;
use tokio::task::JoinSet;
use tonic::Status;
use tower_service::Service as _;

use crate::{
    config::{Connections, TlsFiles},
    http::reply,
    serve::{self, Body, Handler, is_grpc},
    tls::{Protocol, SelfSigned, common_name_in},
};
use namespace::Namespace;
use registration::Registration;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const TEXT: &str = "text/plain; charset=utf-8";

/// Make the calls of clients at members
#[derive(Parser)]
#[command(name = "kvd grpc-proxy", disable_version_flag = true)]
struct Args {
    /// Client addresses of members, comma separated
    #[arg(long, global = true, value_delimiter = ',', default_value = "127.0.0.1:2379")]
    endpoints: Vec<String>,
    /// Domain whose SRV records name the members instead
    #[arg(long, global = true, value_name = "DOMAIN")]
    discovery_srv: Option<String>,
    /// What is added to the name of these records: `_etcd-client-NAME._tcp`
    #[arg(long, global = true, value_name = "NAME", default_value = "")]
    discovery_srv_name: String,
    /// Use members without TLS too, if the records name such
    #[arg(long, global = true)]
    insecure_discovery: bool,
    /// Address to listen on
    #[arg(long, global = true, default_value = "127.0.0.1:23790")]
    listen_addr: String,
    /// One more URL to serve /metrics and /health on
    #[arg(long, global = true, default_value = "")]
    metrics_addr: String,
    /// Certificate to show to members; it must name no user
    #[arg(long, global = true)]
    cert: Option<PathBuf>,
    /// Its key
    #[arg(long, global = true)]
    key: Option<PathBuf>,
    /// The CA that members' certificates are checked against
    #[arg(long, global = true)]
    cacert: Option<PathBuf>,
    /// Accept any certificate of members: members are not authenticated
    #[arg(long, global = true)]
    insecure_skip_tls_verify: bool,
    /// Certificate for clients
    #[arg(long, global = true)]
    cert_file: Option<PathBuf>,
    /// Key of that certificate
    #[arg(long, global = true)]
    key_file: Option<PathBuf>,
    /// The CA that clients' certificates are checked against; all clients must then present one
    #[arg(long, global = true)]
    trusted_ca_file: Option<PathBuf>,
    /// Clients' certificates that are good no more
    #[arg(long, global = true)]
    client_crl_file: Option<PathBuf>,
    /// Serve clients with a self-signed certificate
    #[arg(long, global = true)]
    auto_tls: bool,
    /// Years that it is valid
    #[arg(long, global = true, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=1000))]
    self_signed_cert_validity: u16,
    /// Where that is kept
    #[arg(long, global = true, default_value = "default.proxy")]
    data_dir: PathBuf,
    /// TLS 1.2 cipher suites to offer, comma separated, by Go's names
    #[arg(long, global = true, default_value = "")]
    listen_cipher_suites: String,
    /// Most calls at a time on one connection
    #[arg(long, global = true, default_value_t = u32::MAX)]
    max_concurrent_streams: u32,
    /// Prefix to put before all keys of clients
    #[arg(long, global = true, default_value = "")]
    namespace: String,
    /// Address that `member list` gives clients instead of the members'
    #[arg(long, global = true)]
    advertise_client_url: Option<String>,
    /// Register that address below this key, and list all proxies that did
    #[arg(long, global = true, default_value = "")]
    resolver_prefix: String,
    /// Seconds that the registration outlives the proxy
    #[arg(long, global = true, default_value_t = 0)]
    resolver_ttl: u32,
    #[command(flatten)]
    accepted: Accepted,
    #[command(subcommand)]
    command: Command,
}

/// Flags of etcd's proxy that change nothing here.
#[derive(clap::Args)]
struct Accepted {
    /// Reads always go to a member, so they are linearizable without leases.
    #[arg(long, global = true, hide = true)]
    experimental_leasing_prefix: Option<String>,
    #[arg(long, global = true, hide = true)]
    grpc_keepalive_min_time: Option<String>,
    #[arg(long, global = true, hide = true)]
    grpc_keepalive_interval: Option<String>,
    #[arg(long, global = true, hide = true)]
    grpc_keepalive_timeout: Option<String>,
    #[arg(long, global = true, hide = true)]
    max_send_bytes: Option<u64>,
    #[arg(long, global = true, hide = true)]
    max_recv_bytes: Option<u64>,
    #[arg(long, global = true, hide = true)]
    enable_pprof: bool,
    #[arg(long, global = true, hide = true)]
    debug: bool,
    /// One member at a time is called, so that reads never go back.
    #[arg(long, global = true, hide = true)]
    experimental_serializable_ordering: bool,
}

impl Accepted {
    /// Logs those of these flags that the command line has.
    fn warn(args: &[OsString]) {
        let flags = <Self as clap::Args>::augment_args(clap::Command::new("accepted"));
        for name in args.iter().filter_map(|arg| arg.to_str()?.strip_prefix("--")?.split('=').next()) {
            if flags.get_arguments().any(|flag| flag.get_long() == Some(name)) {
                tracing::warn!("--{name} has no effect here");
            }
        }
    }
}

#[derive(Subcommand)]
enum Command {
    /// Start the proxy
    Start,
}

/// The program, from the word `grpc-proxy` on.
pub(crate) fn run(command_line: &[OsString]) -> ExitCode {
    let args = match Args::try_parse_from(command_line) {
        Ok(args) => args,
        Err(error) => {
            let _ = error.print();
            return ExitCode::from(u8::from(error.use_stderr()));
        }
    };
    let Command::Start = args.command;
    let _ = tracing_subscriber::fmt().with_writer(io::stderr).with_ansi(false).try_init();
    Accepted::warn(command_line);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    match runtime.map_err(Into::into).and_then(|runtime| runtime.block_on(serve(args))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

type ProxyError = Box<dyn std::error::Error + Send + Sync>;

async fn serve(args: Args) -> Result<(), ProxyError> {
    let client = members(&args).await?;
    let proxy = Proxy {
        registration: Registration::new(&args, &client)?.map(Arc::new),
        namespace: Namespace::new(&args.namespace),
        client,
        is_lost: Arc::new(AtomicBool::new(true)),
        connections: Connections { most_streams: args.max_concurrent_streams, ..Connections::default() },
    };
    let listening = clients_tls(&args)?;
    let scheme = if listening.cert.is_some() { "https" } else { "http" };
    let urls = [format!("{scheme}://{}", args.listen_addr), args.metrics_addr.clone()];
    let urls: Vec<String> = urls.into_iter().filter(|url| !url.is_empty()).collect();
    let mut tasks = JoinSet::new();
    serve::listen_all(&urls, &listening, &proxy, &mut tasks).await?;
    tracing::info!(address = args.listen_addr, "started gRPC proxy");
    if let Some(registration) = proxy.registration {
        tasks.spawn(async move { registration.keep().await });
    }
    crate::server::notify_ready();
    Ok(crate::terminated().await?)
}

/// A client of the members. Its certificate must not name a user: all who come through the proxy would be that user.
async fn members(args: &Args) -> Result<Client, ProxyError> {
    let own = match (&args.cert, &args.key) {
        (Some(cert), Some(key)) => Some((cert.as_path(), key.as_path())),
        (None, None) => None,
        _ => return Err("--cert and --key must both be given, or neither".into()),
    };
    if let Some(name) = args.cert.as_deref().and_then(common_name_in) {
        let path = args.cert.as_deref().unwrap_or_else(|| std::path::Path::new("")).display();
        return Err(format!("cert has non empty Common Name ({name}), given in {path}").into());
    }
    let endpoints = match &args.discovery_srv {
        None => args.endpoints.clone(),
        Some(domain) => {
            let name = &args.discovery_srv_name;
            kv_client::resolve::client_urls(domain, name, args.insecure_discovery).await?
        }
    };
    let mut config = kv_client::Config::new(endpoints);
    let is_https = config.endpoints.iter().any(|endpoint| endpoint.starts_with("https://"));
    if is_https || own.is_some() || args.cacert.is_some() || args.insecure_skip_tls_verify {
        let trust = match &args.cacert {
            _ if args.insecure_skip_tls_verify => Trust::Anything,
            Some(ca) => Trust::Ca(ca),
            None => Trust::System,
        };
        config.tls = Some(Tls::new(trust, own)?);
    }
    Ok(Client::new(config)?)
}

fn clients_tls(args: &Args) -> Result<TlsFiles, ProxyError> {
    let files = TlsFiles {
        cert: args.cert_file.clone(),
        key: args.key_file.clone(),
        ca: args.trusted_ca_file.clone(),
        crl: args.client_crl_file.clone(),
        require_client_cert: args.trusted_ca_file.is_some(),
        protocol: Protocol::new("", "", &args.listen_cipher_suites)?,
        ..TlsFiles::default()
    };
    if !args.auto_tls || files.cert.is_some() {
        return Ok(files);
    }
    let host = args.listen_addr.rsplit_once(':').map_or(args.listen_addr.as_str(), |(host, _)| host);
    let dir = args.data_dir.join("fixtures").join("proxy");
    Ok(files.or_self_signed(SelfSigned {
        dir,
        hosts: vec![host.to_owned()],
        years: args.self_signed_cert_validity,
    }))
}

#[derive(Clone)]
struct Proxy {
    namespace: Option<Namespace>,
    registration: Option<Arc<Registration>>,
    client: Client,
    /// The member that calls go to did not answer the last one, or none was looked for yet.
    is_lost: Arc<AtomicBool>,
    connections: Connections,
}

impl Proxy {
    async fn pass(&self, request: Request<Incoming>) -> Result<Response<Body>, Status> {
        let mut channel = self.member().await?;
        let (on_request, on_response) = match (request.uri().path(), &self.registration, &self.namespace) {
            ("/etcdserverpb.Cluster/MemberList", Some(registration), _) => {
                (None, Some(registration.member_list().await?))
            }
            (path, _, Some(namespace)) => namespace.edits(path),
            _ => (None, None),
        };
        let request = request.map(|body| messages::edited(tonic::body::Body::new(body), on_request));
        let lost = |error: &dyn std::error::Error| {
            self.is_lost.store(true, Ordering::Relaxed);
            Status::unavailable(format!("the member that the proxy called does not answer: {error}"))
        };
        std::future::poll_fn(|context| channel.poll_ready(context)).await.map_err(|error| lost(&error))?;
        let response = channel.call(request).await.map_err(|error| lost(&error))?;
        Ok(response.map(|body| messages::edited(body, on_response).map_err(Into::into).boxed_unsync()))
    }

    /// The member that answered last, or another that answers.
    async fn member(&self) -> Result<Channel, Status> {
        if !self.is_lost.load(Ordering::Relaxed) {
            return Ok(self.client.channel());
        }
        let found = self.client.reach_any().await.map_err(|error| Status::unavailable(error.to_string()))?;
        self.is_lost.store(false, Ordering::Relaxed);
        Ok(found)
    }

    async fn plain(&self, path: &str) -> Response<Body> {
        match path {
            "/health" => {
                let good = self.client.get("health").await.is_ok();
                let status = if good { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
                reply(status, "application/json", json!({"health": good.to_string()}).to_string())
            }
            "/metrics" => match self.metrics().await {
                Some(text) => reply(StatusCode::OK, TEXT, text),
                None => reply(StatusCode::SERVICE_UNAVAILABLE, TEXT, "no member answers\n"),
            },
            _ => reply(StatusCode::NOT_FOUND, TEXT, "404 page not found\n"),
        }
    }

    /// Those of a member.
    async fn metrics(&self) -> Option<String> {
        let tls = self.client.tls();
        for endpoint in self.client.endpoints() {
            let scheme = if tls.is_some() { "https" } else { "http" };
            let base =
                if endpoint.contains("://") { endpoint.clone() } else { format!("{scheme}://{endpoint}") };
            let page = fetch(Method::GET, &format!("{base}/metrics"), None, tls, RESPONSE_TIMEOUT).await;
            if let Ok((200, _, text)) = page {
                return Some(text);
            }
        }
        None
    }
}

impl Handler for Proxy {
    fn handle(&self, request: Request<Incoming>) -> Pin<Box<dyn Future<Output = Response<Body>> + Send>> {
        let proxy = self.clone();
        Box::pin(async move {
            if !is_grpc(&request) {
                return proxy.plain(request.uri().path()).await;
            }
            proxy.pass(request).await.unwrap_or_else(|status| status.into_http())
        })
    }

    fn connections(&self) -> Connections {
        self.connections
    }
}
