//! `kvd`: a replicated key-value store that speaks etcd's API, started with etcd's flags.
//!
//! This crate is the program: [`run`] reads the command line, sets up `logging` and the runtime, and starts a
//! [`Server`] or a proxy. `kv/README.md` has the map of the crates behind it.

mod logging;

use std::{ffi::OsString, process::ExitCode};

use clap::CommandFactory as _;
use kv_config::{flags, role};
use kv_proxy::{grpc_proxy, tcp_gateway, v2_proxy};
use kv_server::{StopReason, terminated};

pub use kv_config::{CertRules, CertRulesError, Config, ConfigError, Jwt, JwtError, ProtocolError, TlsFiles};
pub use kv_server::{Server, ServerError};

/// Runs `kvd`. `args[0]` is the program's name, and the name `etcd` does not change its behaviour.
pub fn run(args: Vec<OsString>) -> ExitCode {
    connection_limit::raise_descriptor_limit();
    if args.get(1).is_some_and(|arg| arg == "gateway") {
        return tcp_gateway::run(&args[1..]);
    }
    if args.get(1).is_some_and(|arg| arg == "grpc-proxy") {
        return grpc_proxy::run(&args[1..]);
    }
    let flags = match flags::Flags::read(args) {
        Ok(flags) => flags,
        Err(misuse) if misuse.help => return print(&misuse.to_string()),
        Err(misuse) => {
            eprintln!("{misuse}");
            return ExitCode::from(misuse.code);
        }
    };
    if flags.version {
        return print(&format!(
            "etcd Version: {}\nGit SHA: {}\nGo Version: none (Rust)\nGo OS/Arch: linux/{}\n",
            kv_api::ETCD_VERSION,
            env!("CARGO_PKG_VERSION"),
            std::env::consts::ARCH
        ));
    }
    if let Err(error) = logging::start(&flags) {
        return complain(&error);
    }
    for note in &flags.notes {
        tracing::warn!("{note}");
    }
    let config = match Config::new(flags) {
        Ok(config) => config,
        Err(error) => {
            let text = if error.is_about_flags() {
                format!("error verifying flags, {error}. See 'etcd --help'.")
            } else {
                error.to_string()
            };
            eprintln!("{text}");
            return ExitCode::from(error.code());
        }
    };
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(workers())
        .thread_name("kvd")
        .enable_all()
        .build();
    match runtime {
        Ok(runtime) => runtime.block_on(live(config)),
        Err(error) => complain(&error),
    }
}

/// Returns the number of runtime workers: half of the cores, at most four. The log thread, the state thread and the
/// kernel need CPU too, and a request costs more when each step wakes another worker.
fn workers() -> usize {
    (std::thread::available_parallelism().map_or(2, usize::from) / 2).clamp(1, 4)
}

/// Returns the command line, for help, man pages and completions.
#[must_use]
pub fn command() -> clap::Command {
    flags::Flags::command()
}

async fn live(config: Config) -> ExitCode {
    if role::is_proxy(&config) {
        return proxy(config).await;
    }
    let server = match Server::start(config.clone()).await {
        Ok(server) => server,
        Err(error) if v2_proxy::is_fallback(&config, &error) => {
            tracing::warn!("discovery cluster is full, falling back to proxy");
            return proxy(config).await;
        }
        Err(error) => return complain(&error),
    };
    tokio::select! {
        signal = terminated() => match signal {
            Ok(()) => tracing::info!("terminated, handing over"),
            Err(error) => return complain(&error),
        },
        reason = server.stop_reason() => {
            tracing::error!(reason = reason.message(), "this member cannot continue");
            // As etcd: a service manager must not restart a member that was removed.
            return if reason == StopReason::Removed { ExitCode::SUCCESS } else { ExitCode::FAILURE };
        }
    }
    server.shut_down().await;
    ExitCode::SUCCESS
}

async fn proxy(config: Config) -> ExitCode {
    match v2_proxy::start(config).await {
        Ok(_tasks) => terminated().await.map_or_else(|error| complain(&error), |()| ExitCode::SUCCESS),
        Err(error) => complain(&error),
    }
}

fn print(text: &str) -> ExitCode {
    match std::io::Write::write_all(&mut std::io::stdout(), text.as_bytes()) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => complain(&error),
        _ => ExitCode::SUCCESS,
    }
}

fn complain(error: &dyn std::error::Error) -> ExitCode {
    eprintln!("error: {}", error_causes::with_causes(error));
    ExitCode::FAILURE
}
