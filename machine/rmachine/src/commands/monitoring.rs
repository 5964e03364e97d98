//! `rmachine monitoring`: writes what Prometheus and Grafana need to watch a cluster.
//!
//! Prometheus gets its own read-only certificate. It does not scrape the engines, because a certificate for an engine
//! would give it root access. Instead, fleetd reports the containers' metrics.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use fleet_join::{Authority, Holder, Pair};
use machine_cluster::{cluster, keys, quorum, roles};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_core::ports::{FLEET_PORT, KV_PORT};
use machine_monitoring::Target;
use machine_store::{is_there, write_atomic};
use machine_types::MachineName;
use time::OffsetDateTime;

use crate::current::named_or_current;

/// Arguments of `monitoring`.
#[derive(Debug, clap::Args)]
pub(crate) struct Monitoring {
    /// Cluster to monitor [default: the current one]
    #[arg(long, value_name = "NAME")]
    cluster: Option<MachineName>,
    /// Output directory [default: NAME-monitoring]
    #[arg(short, long, value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    output: Option<PathBuf>,
}

pub(crate) fn run(context: &Context, args: &Monitoring) -> Result<ExitCode, Failure> {
    let name = named_or_current(context, args.cluster.as_ref())?;
    let directory = args.output.clone().unwrap_or_else(|| format!("{name}-monitoring").into());
    let [configuration, dashboard] =
        ["prometheus.yml", &format!("{name}-grafana.json")].map(|it| directory.join(it));
    reject_foreign(&configuration, &name)?;
    let targets = machine_monitoring::targets(name.as_str(), &targets(context, &name)?);
    let (ca, Pair { cert, key }) = credentials(context, &name)?;

    std::fs::create_dir_all(&directory)
        .map_err(|error| Failure::because(format!("could not create {}", directory.display()), &error))?;
    for (file, text, mode) in [
        ("ca.pem", ca, 0o644),
        ("cert.pem", cert, 0o644),
        ("key.pem", key, 0o600),
        ("targets.json", targets, 0o644),
    ] {
        write_atomic(&directory.join(format!("{name}-{file}")), text.as_bytes(), mode)?;
    }
    write_once(&configuration, &machine_monitoring::configuration(name.as_str()))?;
    write_once(&dashboard, &machine_monitoring::dashboard(name.as_str()))?;

    say!("Start Prometheus:   prometheus --config.file={}", configuration.display());
    say!("Import in Grafana:  {}", dashboard.display());
    eprintln!("hint: run this again when machines come or go; Prometheus follows without a restart");
    Ok(ExitCode::SUCCESS)
}

/// Writes a file unless it exists, since the user may have edited it.
fn write_once(path: &Path, text: &str) -> Result<(), Failure> {
    if is_there(path)? { Ok(()) } else { Ok(write_atomic(path, text.as_bytes(), 0o644)?) }
}

fn reject_foreign(configuration: &Path, name: &MachineName) -> Result<(), Failure> {
    if is_there(configuration)?
        && !String::from_utf8_lossy(&machine_store::read(configuration)?)
            .contains(&format!("{name}-targets.json"))
    {
        return Err(Failure::new(format!(
            "{} exists, and does not scrape cluster `{name}`",
            configuration.display()
        ))
        .hint("write to another directory with --output, and copy the job from there"));
    }
    Ok(())
}

/// Returns the scrape targets. Stopped machines are included, so that Prometheus reports them as down.
fn targets(context: &Context, name: &MachineName) -> Result<Vec<Target>, Failure> {
    let machines = cluster::managed_machines(context, name)?;
    let kept = cluster::load(context, name)?;
    let gateway =
        machines.iter().find_map(|machine| cluster::endpoint(machine, FLEET_PORT)).ok_or_else(|| {
            Failure::new(format!("cluster `{name}` has no machine that this workstation can reach"))
                .hint(format!("add one with `rmachine create --cluster {name} NAME`"))
        })?;
    let listed = quorum::observe(context, &kept).map(|seen| seen.members).unwrap_or_default();
    let mut targets = Vec::new();
    for (name, member) in &kept.members {
        let endpoint =
            |port| cluster::endpoint(machines.iter().find(|machine| machine.record.name == *name)?, port);
        let target = |job, address| Target { job, machine: name.to_string(), address, forward_to: None };
        targets.push(match endpoint(FLEET_PORT) {
            Some(address) => target("fleet", address),
            // The machine booted from the cluster's own network, and has no port on this workstation.
            None => Target { forward_to: Some(name.host_name()), ..target("fleet", gateway.clone()) },
        });
        if roles::is_manager(name, member, &listed) {
            targets.extend(endpoint(KV_PORT).map(|address| target("etcd", address)));
        }
    }
    Ok(targets)
}

/// Returns the CA's certificate, and a new read-only certificate with its key.
fn credentials(context: &Context, name: &MachineName) -> Result<(String, Pair), Failure> {
    let _lock = cluster::lock(context, name)?;
    let (ca, _) = keys::cluster_keys(context, name)?;
    let pair = Authority::load(&ca.cert, &ca.key)
        .and_then(|authority| authority.issue("prometheus", Holder::ReadOnly, OffsetDateTime::now_utc()))
        .map_err(|error| Failure::because("could not create a certificate for Prometheus", &error))?;
    Ok((ca.cert, pair))
}
