//! `kvd gateway start` forwards clients' TCP connections to members in round-robin order, without inspecting them.

use std::{
    ffi::OsString,
    io,
    process::ExitCode,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use clap::{Parser, Subcommand};
use net_transport::accept::{self, OnStop};
use tokio::net::{TcpListener, TcpStream};

/// The connect timeout, after which a member counts as unreachable.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Forward clients' TCP connections to members
#[derive(Parser)]
#[command(name = "kvd gateway", disable_version_flag = true)]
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
    /// Use a member from the SRV records only if this CA signed its certificate
    #[arg(long, global = true)]
    trusted_ca_file: Option<std::path::PathBuf>,
    /// Address to listen on
    #[arg(long, global = true, default_value = "127.0.0.1:23790")]
    listen_addr: String,
    /// Delay before retrying an unreachable member
    #[arg(long, global = true, default_value = "1m0s", value_parser = go_duration::parse)]
    retry_delay: Duration,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Start the gateway
    Start,
}

/// Runs the gateway. The arguments start at the word `gateway`.
pub fn run(args: &[OsString]) -> ExitCode {
    let args = match kv_config::flags::parse_subcommand::<Args>(args) {
        Ok(args) => args,
        Err(error) => {
            let _ = error.print();
            return ExitCode::from(u8::from(error.use_stderr()));
        }
    };
    let Command::Start = args.command;
    let _ = tracing_subscriber::fmt().with_writer(io::stderr).with_ansi(false).try_init();
    if args.trusted_ca_file.is_some() && args.discovery_srv.is_none() {
        tracing::warn!(
            "--trusted-ca-file has no effect without --discovery-srv: clients check the members' certificates"
        );
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    match runtime.and_then(|runtime| runtime.block_on(serve(args))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn serve(args: Args) -> io::Result<()> {
    let mut terminate = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?;
    let listener = TcpListener::bind(&args.listen_addr).await.map_err(|error| {
        io::Error::new(error.kind(), format!("could not listen on {}: {error}", args.listen_addr))
    })?;
    let endpoints = endpoints(&args).await?;
    let members = Arc::new(Members::new(&endpoints, args.retry_delay));
    tracing::info!(?endpoints, "ready to proxy client requests");
    tokio::select! {
        () = pass_on(listener, members) => {}
        _ = terminate.recv() => {}
        _ = tokio::signal::ctrl_c() => {}
    }
    Ok(())
}

async fn endpoints(args: &Args) -> io::Result<Vec<String>> {
    let Some(domain) = &args.discovery_srv else { return Ok(args.endpoints.clone()) };
    let urls =
        kv_client::resolve::client_urls(domain, &args.discovery_srv_name, args.insecure_discovery).await?;
    match args.trusted_ca_file.as_deref() {
        Some(ca) if !args.insecure_discovery => trusted(urls, ca).await,
        _ => Ok(urls),
    }
}

/// Keeps only the members whose certificates the CA has signed, because the DNS records may be forged.
async fn trusted(urls: Vec<String>, ca: &std::path::Path) -> io::Result<Vec<String>> {
    let tls = kv_client::Tls::from_files(ca, None, None).map_err(io::Error::other)?;
    let config = kv_client::Config::new(&urls).with_tls(tls);
    let mut trusted = Vec::new();
    for url in urls {
        match kv_client::connect::stream(&url, &config).await.map_err(io::Error::other)? {
            Ok(_) => trusted.push(url),
            Err(error) => tracing::warn!(url, %error, "ignoring a discovered endpoint"),
        }
    }
    if trusted.is_empty() {
        let ca = ca.display();
        return Err(io::Error::other(format!("no discovered endpoint answers with a certificate of `{ca}`")));
    }
    Ok(trusted)
}

async fn pass_on(listener: TcpListener, members: Arc<Members>) {
    let limit = connection_limit::Limit::new("clients", kv_listener::MAX_CLIENTS);
    let relay = move |mut client: TcpStream, _| {
        let members = members.clone();
        async move {
            if let Some(mut member) = members.connect().await {
                let _ = (client.set_nodelay(true), member.set_nodelay(true));
                let _ = tokio::io::copy_bidirectional(&mut client, &mut member).await;
            }
        }
    };
    accept::each(limit, OnStop::Close, || listener.accept(), relay).await;
}

/// A round-robin list of members, in which an unreachable member is skipped for a while.
struct Members {
    next: AtomicUsize,
    addresses: Vec<(String, Mutex<Option<Instant>>)>,
    retry_delay: Duration,
}

impl Members {
    fn new(endpoints: &[String], retry_delay: Duration) -> Self {
        let address = |url: &String| {
            let rest = url.trim().split_once("://").map_or(url.trim(), |(_, rest)| rest);
            (rest.trim_end_matches('/').to_owned(), Mutex::default())
        };
        Self { next: AtomicUsize::new(0), addresses: endpoints.iter().map(address).collect(), retry_delay }
    }

    async fn connect(&self) -> Option<TcpStream> {
        for _ in 0..self.addresses.len() {
            let turn = self.next.fetch_add(1, Ordering::Relaxed) % self.addresses.len();
            let (address, failed) = &self.addresses[turn];
            let since = *failed.lock().unwrap_or_else(PoisonError::into_inner);
            if since.is_some_and(|since| since.elapsed() < self.retry_delay) {
                continue;
            }
            let opened = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
            let opened = opened.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
            *failed.lock().unwrap_or_else(PoisonError::into_inner) = opened.is_err().then(Instant::now);
            match opened {
                Ok(stream) => return Some(stream),
                Err(error) => tracing::warn!(%address, %error, "deactivated endpoint"),
            }
        }
        tracing::warn!("no endpoint can be reached: connection closed");
        None
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn a_member_that_is_gone_is_passed_over() {
        let [member, gateway, gone] = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0"));
        let member = member.await.expect("a port");
        let gateway = gateway.await.expect("a port");
        let gone = gone.await;
        let address = |listener: &TcpListener| listener.local_addr().expect("bound").to_string();
        let endpoints = [address(&gone.expect("a port")), format!("http://{}", address(&member))];
        let front = address(&gateway);
        let members = Arc::new(Members::new(&endpoints, Duration::from_secs(60)));
        let _gateway = tokio::spawn(pass_on(gateway, members));
        for _ in 0..2 {
            let mut client = TcpStream::connect(&front).await.expect("the gateway");
            client.write_all(b"ping").await.expect("sent");
            let (mut served, _) = member.accept().await.expect("passed on");
            let mut text = [0; 4];
            served.read_exact(&mut text).await.expect("read");
            assert_eq!(&text, b"ping");
        }
    }
}
