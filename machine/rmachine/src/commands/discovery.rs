//! `rmachine discovery`: manages discovery tokens and their service, and generates the config with which machines form
//! a cluster by themselves.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Subcommand};
use kv_discovery::{Service, Source};
use machine_cluster::discovery::{self, ADDRESS_FILE, entries, own_service, source};
use machine_control::context::Context;
use machine_control::failure::{Failure, chain};
use machine_control::ignition;
use machine_control::tasks::runtime;
use machine_types::MachineName;

use crate::commands::format::{Format, Style};

/// Arguments of `discovery`.
#[derive(Debug, Args)]
pub(crate) struct Discovery {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Create a token, and print its id
    Create(Create),
    /// Run a token service, until Ctrl-C
    Serve(Serve),
    /// List the machines registered at a discovery URL
    #[command(name = "ls", alias = "list")]
    List(List),
    /// Write an Ignition config that makes machines form or join a cluster
    Config(Config),
    /// Adopt a cluster formed with `discovery config`; `rmachine ls` also tries this
    Adopt(Adopt),
}

#[derive(Debug, Args)]
struct Config {
    /// Cluster to form, or to join as workers if it exists
    #[arg(long, value_name = "NAME")]
    cluster: MachineName,
    /// How many machines of a new cluster become managers [default: 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=9))]
    managers: Option<u8>,
    /// How long machines can use the config to join [default: 24h]
    #[arg(long, value_name = "DURATION", value_parser = life)]
    expires: Option<Duration>,
    /// Ignition or Butane config to merge into the generated config
    #[arg(long, value_name = "FILE")]
    ignition: Option<PathBuf>,
    /// Write the config to this file, readable only by you [default: stdout]
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Discovery URL: token://ID, token://HOST:PORT/ID, file:///PATH or nodes://A,B
    url: String,
}

fn life(text: &str) -> Result<Duration, &'static str> {
    let life =
        super::cluster::user::duration(text).ok().filter(|life| (1..=8760 * 3600).contains(&life.as_secs()));
    life.ok_or("use a duration from 1s to 365d, such as 30m or 48h")
}

#[derive(Debug, Args)]
struct Adopt {
    /// Cluster that the config was written for
    #[arg(long, value_name = "NAME")]
    cluster: MachineName,
    /// Accept only the cluster whose consoles show this fingerprint
    #[arg(long, value_name = "HEX")]
    fingerprint: Option<String>,
    /// Addresses of the cluster's managers [default: from the config's list or token]
    #[arg(value_name = "ADDRESS")]
    addresses: Vec<Ipv4Addr>,
}

#[derive(Debug, Args)]
struct Create {
    /// Token service to use [default: this storage path's `discovery serve`]
    #[arg(long, value_name = "HOST:PORT")]
    service: Option<String>,
}

#[derive(Debug, Args)]
struct Serve {
    /// Address to listen on; QEMU machines can also reach a loopback address
    #[arg(long, default_value = "127.0.0.1:7654", value_name = "ADDRESS:PORT")]
    listen: SocketAddr,
    /// Serve other hosts without TLS; anyone who sees a token can register with it
    #[arg(long)]
    plain: bool,
}

#[derive(Debug, Args)]
struct List {
    /// token://ID, token://HOST:PORT/ID, file:///PATH, nodes://A,B or
    /// etcd://HOST/PREFIX
    url: String,
    #[command(flatten)]
    format: Format,
}

pub(crate) fn run(context: &Context, args: &Discovery) -> Result<ExitCode, Failure> {
    match &args.action {
        Action::Create(args) => create(context, args),
        Action::Serve(args) => serve(context, args),
        Action::Config(args) => config(context, args),
        Action::Adopt(args) => adopt(context, args),
        Action::List(args) => {
            let entries =
                Vec::from_iter(entries(&source(context, &args.url)?)?.iter().map(ToString::to_string));
            match args.format.style() {
                Style::Table => entries.iter().for_each(|entry| say!("{entry}")),
                Style::Json => say!("{:#}", serde_json::Value::from(entries)),
            }
            Ok(ExitCode::SUCCESS)
        }
    }
}

fn config(context: &Context, args: &Config) -> Result<ExitCode, Failure> {
    let name = &args.cluster;
    let extra = args.ignition.as_deref().map(ignition::read).transpose()?;
    if let Some(path) = &args.output {
        refuse_other_file(path)?;
    }
    let managers = args.managers.map(usize::from);
    let mut text = discovery::shared_config(context, name, &args.url, managers, args.expires)?.to_string();
    if let Some(extra) = extra {
        let parse = |text: &str| {
            let parsed = hostos_config::parse(text.as_bytes(), "the merged config");
            parsed.map(|(config, _)| config).map_err(|rejected| Failure::new(rejected.to_string()))
        };
        text = hostos_config::merge(&parse(&text)?, &extra).to_json();
        parse(&text)?;
    }
    match &args.output {
        Some(path) => machine_store::write_atomic(path, format!("{text}\n").as_bytes(), 0o600)?,
        None => say!("{text}"),
    }
    eprintln!("hint: boot the machines with this config, then run `rmachine status --cluster {name}`");
    Ok(ExitCode::SUCCESS)
}

/// Refuses to overwrite any file other than an earlier shared config.
fn refuse_other_file(path: &std::path::Path) -> Result<(), Failure> {
    let has_contents = path.metadata().is_ok_and(|file| file.len() > 0);
    if has_contents
        && !text_input::read(path).is_ok_and(|text| text.contains("\"/etc/fleet/discovery.json\""))
    {
        return Err(Failure::new(format!("{} exists, and is not a shared config", path.display()))
            .hint("name another file with `-o`")
            .code(Failure::CHECK_FAILED));
    }
    Ok(())
}

fn adopt(context: &Context, args: &Adopt) -> Result<ExitCode, Failure> {
    let name = &args.cluster;
    let fingerprint = args.fingerprint.as_deref().map(str::to_ascii_lowercase);
    if !discovery::adopt(context, name, &args.addresses, fingerprint.as_deref())? {
        let own = discovery::fingerprint(context, name)?;
        if fingerprint.is_some_and(|given| given != own) {
            return Err(Failure::new(format!(
                "cluster `{name}` is managed here already, but its fingerprint is {own}"
            ))
            .hint("compare that with a manager's console"));
        }
        eprintln!("note: cluster `{name}` is managed here already, fingerprint {own}");
    }
    eprintln!("hint: look at the cluster with `rmachine status --cluster {name}`");
    Ok(ExitCode::SUCCESS)
}

fn create(context: &Context, args: &Create) -> Result<ExitCode, Failure> {
    let given = args.service.as_deref().map(|service| format!("http://{service}"));
    let service = given.or_else(|| own_service(context)).ok_or_else(|| {
        Failure::new("no token service is known")
            .hint("start one with `rmachine discovery serve`, or name one with `--service HOST:PORT`")
    })?;
    let token = runtime()?.block_on(Source::new_token(&service)).map_err(|error| {
        Failure::because(format!("{service} created no token"), &error)
            .hint("is it running? start it with `rmachine discovery serve`")
    })?;
    say!("{token}");
    let host = service.trim_start_matches("http://");
    eprintln!(
        "hint: create machines with `rmachine create --cluster NAME --discovery token://{host}/{token} …`"
    );
    Ok(ExitCode::SUCCESS)
}

fn serve(context: &Context, args: &Serve) -> Result<ExitCode, Failure> {
    if !args.listen.ip().is_loopback() && !args.plain {
        return Err(Failure::new(format!(
            "{} can be reached by others, and tokens are sent unencrypted",
            args.listen
        ))
        .hint("listen on 127.0.0.1, or pass `--plain` if that network is yours"));
    }
    context.store.make_dir(context.store.root())?;
    let tokens = context.store.root().join("discovery.json");
    let address_file = context.store.root().join(ADDRESS_FILE);
    runtime()?.block_on(async {
        let listener = tokio::net::TcpListener::bind(args.listen)
            .await
            .map_err(|error| Failure::because(format!("could not listen on {}", args.listen), &error))?;
        let address = listener.local_addr().map_err(|error| Failure::new(chain(&error)))?;
        machine_store::write_atomic(&address_file, format!("{address}\n").as_bytes(), 0o600)?;
        eprintln!("serving tokens on {address}");
        let serving = Arc::new(Service::new(Some(tokens))).serve(listener);
        let cancel = context.cancel().clone();
        let ended = async {
            while !cancel.is_cancelled() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::select! {
            () = serving => {}
            () = ended => {}
        }
        Ok::<_, Failure>(())
    })?;
    forget(&address_file);
    Ok(ExitCode::SUCCESS)
}

fn forget(path: &Path) {
    if let Err(error) = std::fs::remove_file(path) {
        tracing::debug!(%error, "the address file stays");
    }
}
