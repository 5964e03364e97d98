//! `kvd grpc-proxy start` forwards clients' gRPC calls to a responsive member. Clients need only one address. They
//! present their certificates to the proxy, which uses its own certificate towards the members.
//!
//! The proxy forwards calls unchanged, except in `namespace` and `registration`, so tokens, streams and errors come
//! from the members. Unlike etcd's proxy, it does not merge watches of the same keys, because the members can serve
//! thousands of watches themselves.

mod members;
mod messages;
mod namespace;
mod registration;

use std::{
    ffi::OsString,
    io,
    path::PathBuf,
    pin::Pin,
    process::ExitCode,
    sync::{Arc, OnceLock},
    time::Duration,
};

use clap::{Parser, Subcommand};
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use kv_config::{
    Connections, TlsFiles,
    tls::{Protocol, SelfSigned},
};
use kv_listener::{Body, Handler, is_grpc, reply};
use serde_json::json;
use tokio::task::JoinSet;
use tonic::Status;
use tower_service::Service as _;

use members::Members;
use namespace::Namespace;
use registration::Registration;

const TEXT: &str = "text/plain; charset=utf-8";

/// Forward clients' gRPC calls to members
#[derive(Parser)]
#[command(name = "kvd grpc-proxy", disable_version_flag = true)]
struct Args {
    /// Client addresses of members, comma separated
    #[arg(long, global = true, value_delimiter = ',', default_value = "127.0.0.1:2379")]
    endpoints: Vec<String>,
    /// Find members in this domain's SRV records instead of using --endpoints
    #[arg(long, global = true, value_name = "DOMAIN")]
    discovery_srv: Option<String>,
    /// Suffix of the SRV name: `_etcd-client-NAME._tcp`
    #[arg(long, global = true, value_name = "NAME", default_value = "")]
    discovery_srv_name: String,
    /// Also use SRV records of members without TLS
    #[arg(long, global = true)]
    insecure_discovery: bool,
    /// Address to listen on
    #[arg(long, global = true, default_value = "127.0.0.1:23790")]
    listen_addr: String,
    /// Additional URL to serve /metrics and /health on
    #[arg(long, global = true, default_value = "")]
    metrics_addr: String,
    /// Client certificate to present to members; must not contain a user name
    #[arg(long, global = true)]
    cert: Option<PathBuf>,
    /// Private key for --cert
    #[arg(long, global = true)]
    key: Option<PathBuf>,
    /// The CA that members' certificates are checked against
    #[arg(long, global = true)]
    cacert: Option<PathBuf>,
    /// Accept any certificate from members, without authenticating them
    #[arg(long, global = true)]
    insecure_skip_tls_verify: bool,
    /// TLS certificate to present to clients
    #[arg(long, global = true)]
    cert_file: Option<PathBuf>,
    /// Private key for --cert-file
    #[arg(long, global = true)]
    key_file: Option<PathBuf>,
    /// The CA that clients' certificates are checked against; all clients must then present one
    #[arg(long, global = true)]
    trusted_ca_file: Option<PathBuf>,
    /// Revocation list for client certificates
    #[arg(long, global = true)]
    client_crl_file: Option<PathBuf>,
    /// Serve clients with a self-signed certificate
    #[arg(long, global = true)]
    auto_tls: bool,
    /// Years that the self-signed certificate is valid
    #[arg(long, global = true, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=1000))]
    self_signed_cert_validity: u16,
    /// Directory of the self-signed certificate
    #[arg(long, global = true, default_value = "default.proxy")]
    data_dir: PathBuf,
    /// TLS 1.2 cipher suites to offer, as comma-separated Go names
    #[arg(long, global = true, default_value = "")]
    listen_cipher_suites: String,
    /// Maximum number of concurrent calls on a connection
    #[arg(long, global = true, default_value_t = u32::MAX)]
    max_concurrent_streams: u32,
    /// Prefix to add to every key that clients use
    #[arg(long, global = true, default_value = "")]
    namespace: String,
    /// Address that `member list` returns instead of the members' addresses
    #[arg(long, global = true)]
    advertise_client_url: Option<String>,
    /// Register --advertise-client-url under this prefix, and list all proxies there
    #[arg(long, global = true, default_value = "")]
    resolver_prefix: String,
    /// Seconds that the registration outlives the proxy
    #[arg(long, global = true, default_value_t = 0)]
    resolver_ttl: u32,
    /// Refresh the endpoints from the list of members this often; 0s: never
    #[arg(long, global = true, default_value = "0s", value_name = "TIME", value_parser = go_duration::parse)]
    endpoints_auto_sync_interval: Duration,
    /// Never serve older data to serializable reads after switching to another member
    #[arg(long, global = true)]
    experimental_serializable_ordering: bool,
    /// Largest message to send to a member; 0: no limit
    #[arg(long, global = true, default_value_t = 0)]
    max_send_bytes: usize,
    /// Largest message to receive from a member; 0: no limit
    #[arg(long, global = true, default_value_t = 0)]
    max_recv_bytes: usize,
    /// Ping a silent client after this long; 0s: never
    #[arg(long, global = true, default_value = "2h", value_name = "TIME", value_parser = go_duration::parse)]
    grpc_keepalive_interval: Duration,
    /// Close the connection if a ping is not answered within this time
    #[arg(long, global = true, default_value = "20s", value_name = "TIME", value_parser = go_duration::parse)]
    grpc_keepalive_timeout: Duration,
    /// Close the connection of a client that keeps pinging more often than this
    #[arg(long, global = true, value_name = "TIME", value_parser = go_duration::parse)]
    grpc_keepalive_min_time: Option<Duration>,
    /// Lowest TLS version to accept: TLS1.2 or TLS1.3
    #[arg(long, global = true, default_value = "")]
    tls_min_version: String,
    /// Highest TLS version to accept
    #[arg(long, global = true, default_value = "")]
    tls_max_version: String,
    /// Serve profiles at /debug/pprof/
    #[arg(long, global = true)]
    enable_pprof: bool,
    /// Enable debug logging, and log every call
    #[arg(long, global = true, alias = "experimental-enable-grpc-logging")]
    debug: bool,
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
    /// Members are pinged every two seconds while a call is open.
    #[arg(long, global = true, hide = true, value_parser = go_duration::parse)]
    dial_keepalive_time: Option<Duration>,
    #[arg(long, global = true, hide = true, value_parser = go_duration::parse)]
    dial_keepalive_timeout: Option<Duration>,
    #[arg(long, global = true, hide = true)]
    permit_without_stream: bool,
}

impl Accepted {
    /// Logs a warning for each ignored flag on the command line.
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

/// Runs the proxy. The command line starts at the word `grpc-proxy`.
pub fn run(command_line: &[OsString]) -> ExitCode {
    let args = match kv_config::flags::parse_subcommand::<Args>(command_line) {
        Ok(args) => args,
        Err(error) => {
            let _ = error.print();
            return ExitCode::from(u8::from(error.use_stderr()));
        }
    };
    let Command::Start = args.command;
    let level = if args.debug { tracing::Level::DEBUG } else { tracing::Level::INFO };
    let _ =
        tracing_subscriber::fmt().with_max_level(level).with_writer(io::stderr).with_ansi(false).try_init();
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
    let members = Arc::new(Members::find(&args).await?);
    let proxy = Proxy {
        registration: Registration::new(&args, &members)?.map(Arc::new),
        namespace: Namespace::new(&args.namespace),
        members: members.clone(),
        max_send_bytes: args.max_send_bytes,
        max_recv_bytes: args.max_recv_bytes,
        serves_profiles: args.enable_pprof,
        connections: Connections::new(
            args.max_concurrent_streams,
            args.grpc_keepalive_interval,
            args.grpc_keepalive_timeout,
            args.grpc_keepalive_min_time,
        ),
    };
    let listening = clients_tls(&args)?;
    let scheme = if listening.cert.is_some() { "https" } else { "http" };
    let urls = [format!("{scheme}://{}", args.listen_addr), args.metrics_addr.clone()];
    let urls: Vec<String> = urls.into_iter().filter(|url| !url.is_empty()).collect();
    let mut tasks = JoinSet::new();
    kv_listener::listen_all(&urls, &listening, &proxy, &mut tasks).await?;
    tracing::info!(address = args.listen_addr, "started gRPC proxy");
    if let Some(registration) = proxy.registration {
        tasks.spawn(async move { registration.keep().await });
    }
    let interval = args.endpoints_auto_sync_interval;
    if !interval.is_zero() {
        tasks.spawn(async move { members.follow(interval).await });
    }
    kv_server::notify_ready();
    Ok(kv_server::terminated().await?)
}

fn clients_tls(args: &Args) -> Result<TlsFiles, ProxyError> {
    let mut files = TlsFiles::default();
    files.cert = args.cert_file.clone();
    files.key = args.key_file.clone();
    files.ca = args.trusted_ca_file.clone();
    files.crl = args.client_crl_file.clone();
    files.require_client_cert = args.trusted_ca_file.is_some();
    files.protocol = Protocol::new(&args.tls_min_version, &args.tls_max_version, &args.listen_cipher_suites)?;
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
    members: Arc<Members>,
    max_send_bytes: usize,
    max_recv_bytes: usize,
    serves_profiles: bool,
    connections: Connections,
}

impl Proxy {
    async fn pass(&self, request: Request<Incoming>) -> Result<Response<Body>, Status> {
        tracing::debug!(method = request.uri().path(), "call");
        let mut channel = self.members.channel().await?;
        let (on_request, on_response) = match (request.uri().path(), &self.registration, &self.namespace) {
            ("/etcdserverpb.Cluster/MemberList", Some(registration), _) => {
                (None, Some(registration.member_list().await?))
            }
            (path, _, Some(namespace)) => namespace.edits(path),
            _ => (None, None),
        };
        let on_request = messages::limited(on_request, self.max_send_bytes, "trying to send");
        let on_response = messages::limited(on_response, self.max_recv_bytes, "grpc: received");
        let refusal = Arc::<OnceLock<Status>>::default();
        let request = request.map(|body| messages::request(body, on_request, refusal.clone()));
        let lost = |error: &dyn std::error::Error| {
            self.members.mark_lost();
            Status::unavailable(format!("the member that the proxy called does not answer: {error}"))
        };
        std::future::poll_fn(|context| channel.poll_ready(context)).await.map_err(|error| lost(&error))?;
        let response = channel.call(request).await;
        if let Some(status) = refusal.get() {
            return Err(status.clone());
        }
        let response = response.map_err(|error| lost(&error))?;
        Ok(response.map(|body| messages::response(body, on_response).map_err(Into::into).boxed_unsync()))
    }

    async fn plain(&self, path: &str, query: &str) -> Response<Body> {
        if self.serves_profiles
            && let Some(response) = kv_server::profiles::answer(path, query).await
        {
            return response;
        }
        match path {
            "/health" | "/proxy/health" => {
                let good = self.members.client().get("health").await.is_ok();
                let status = if good { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
                reply(status, "application/json", json!({"health": good.to_string()}).to_string())
            }
            "/metrics" => match self.members.metrics().await {
                Some(text) => reply(StatusCode::OK, TEXT, text),
                None => reply(StatusCode::SERVICE_UNAVAILABLE, TEXT, "no member answers\n"),
            },
            "/proxy/metrics" => reply(StatusCode::OK, TEXT, kv_member::metrics::of_process()),
            _ => reply(StatusCode::NOT_FOUND, TEXT, "404 page not found\n"),
        }
    }
}

impl Handler for Proxy {
    fn handle(&self, request: Request<Incoming>) -> Pin<Box<dyn Future<Output = Response<Body>> + Send>> {
        let proxy = self.clone();
        Box::pin(async move {
            if !is_grpc(&request) {
                return proxy.plain(request.uri().path(), request.uri().query().unwrap_or_default()).await;
            }
            proxy.pass(request).await.unwrap_or_else(|status| status.into_http())
        })
    }

    fn connections(&self) -> Connections {
        self.connections
    }
}
