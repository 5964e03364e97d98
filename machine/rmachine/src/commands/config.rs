//! `rmachine config`: prints the flags that connect a Docker client to a machine.

use std::process::{Command, ExitCode};
use std::time::Duration;

use clap::Args;
use machine_cluster::moved;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::keys::renew_client_copy;
use machine_control::machine::{Machine, name_or_default};
use machine_control::{certificate, engine};
use machine_types::MachineName;
use machine_workstation::ports;

use crate::commands::image::push::output;

/// How long to wait for the engine to answer.
const LIMIT: Duration = Duration::from_secs(20);
const FILES: [(&str, &str); 3] = [("tlscacert", "ca.pem"), ("tlscert", "cert.pem"), ("tlskey", "key.pem")];

/// Flags of `config`.
#[derive(Debug, Args)]
pub(crate) struct Config {
    /// Name of the machine [default: default]
    name: Option<String>,
    /// Point docker at the whole cluster; NAME can be a machine or a cluster
    #[arg(long)]
    swarm: bool,
}

pub(crate) fn run(context: &Context, args: &Config) -> Result<ExitCode, Failure> {
    let name = name_or_default(context, args.name.as_ref())?;
    let reach = if args.swarm { crate::swarm::reach(context, &name)? } else { reach(context, &name)? };
    say!("--tlsverify");
    for (flag, file) in FILES {
        say!("--{flag}=\"{}/{file}\"", reach.keys);
    }
    say!("-H={}", reach.url);
    // Other programs expect the quotes in the lines above, so those lines stay. The flags can be repeated without
    // quotes, because docker uses a flag's last value.
    let needs_quotes = !reach.keys.chars().all(|it| it.is_alphanumeric() || "/._-+@:,".contains(it));
    if !needs_quotes && client_keeps_quotes() {
        for (flag, file) in FILES {
            say!("--{flag}\n{}/{file}", reach.keys);
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns whether the installed Docker client treats quotes in its arguments as part of the value. This matters
/// because a shell does not remove the quotes in the output of `$(rmachine config)`. Up to release 28, Docker's client
/// removed them itself.
fn client_keeps_quotes() -> bool {
    let text = output(Command::new("docker").arg("--version")).unwrap_or_default();
    let major = text.strip_prefix("Docker version ").and_then(|it| it.split('.').next()?.parse::<u32>().ok());
    major.is_some_and(|major| major >= 29)
}

/// The URL, keys and address with which a client reaches an engine.
#[derive(Debug)]
pub(crate) struct Reach {
    pub(crate) url: String,
    pub(crate) keys: String,
    pub(crate) address: String,
}

/// Returns the connection details for a machine's engine, after checking that they work.
pub(crate) fn reach(context: &Context, name: &MachineName) -> Result<Reach, Failure> {
    let machine = Machine::load(context, name)?;
    reach_at(context, &machine, machine.url()?)
}

/// Returns the connection details for `url`, after checking that they work. `url` may name any server that accepts the
/// machine's client certificate.
pub(crate) fn reach_at(context: &Context, machine: &Machine, url: String) -> Result<Reach, Failure> {
    moved::follow(context, machine)?;
    renew_client_copy(context, &machine.place.dir);
    certificate::renew_if_due(context, &machine.record.name);
    // Check the connection even if the engine is not ours, because the output that follows is passed to `eval`.
    engine::ping(machine, &url, LIMIT).map_err(|failure| unusable(machine, &url, &failure))?;
    if let Err(failure) = ports::ensure(context, machine) {
        eprintln!("warning: {}", failure.message);
    }
    Ok(Reach {
        url,
        keys: machine.place.dir.display().to_string(),
        address: machine.driver.address().unwrap_or_default(),
    })
}

/// Returns the error for an unusable engine. The message uses docker-machine's wording, because scripts look for that
/// text.
fn unusable(machine: &Machine, url: &str, why: &Failure) -> Failure {
    let host = url.split_once("://").map_or(url, |(_, host)| host);
    let name = &machine.record.name;
    let hint = if !why.hint.is_empty() {
        why.hint.clone()
    } else if machine.driver.has_own_engine() {
        format!("is its engine on, and are its keys in {}?", machine.place.dir.display())
    } else if machine.kind.hypervisor().is_none() {
        format!(
            "check that its firewall admits {host}; `rmachine provision {name}` restarts its engine, and \
             `rmachine regenerate-certs {name}` replaces its certificate"
        )
    } else {
        format!(
            "see `rmachine logs {name}`; if its certificate is the reason: `rmachine regenerate-certs {name}`"
        )
    };
    Failure::compat(format!(
        "Error checking TLS connection: Error checking and/or regenerating the certs: There was an error validating \
         certificates for host \"{host}\": {}",
        why.message
    ))
    .hint(hint)
}
