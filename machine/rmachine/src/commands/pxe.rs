//! `rmachine pxe`: bare machines boot from the network into a cluster, once they are approved.

mod approve;
mod host;
mod lan;
mod progress;
mod serve;
mod trial;

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::AtomicBool;
use std::time::{SystemTime, UNIX_EPOCH};

use clap::{Args, Subcommand};
use machine_cluster::{cluster, joined};
use machine_control::capabilities::Capabilities;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_pxe::{Inventory, Known, Mac};
use machine_types::MachineName;
use progress::sentence;

use crate::commands::format::Format;
use crate::current::named_or_current;

/// Arguments of `pxe`.
#[derive(Debug, Args)]
pub(crate) struct Pxe {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Serve machines that boot from the network, until Ctrl-C
    Serve(Serve),
    /// Boot an empty QEMU machine from the network, until Ctrl-C
    Try(trial::Try),
    /// List machines that requested a boot, with their progress
    Ls(List),
    /// Allow a machine to boot
    Approve(Approve),
    /// Forget a machine, so that it is no longer allowed to boot
    Forget(Forget),
    /// Open privileged ports for the rmachine process that invoked sudo
    #[command(hide = true)]
    OpenPorts(lan::OpenPorts),
}

#[derive(Debug, Default, Args)]
struct Cluster {
    /// Cluster that the machines join [default: the current one]
    #[arg(long, value_name = "NAME")]
    cluster: Option<MachineName>,
}

#[derive(Debug, Args)]
struct List {
    #[command(flatten)]
    cluster: Cluster,
    #[command(flatten)]
    format: Format,
}

#[derive(Debug, Default, Args)]
struct Serve {
    #[command(flatten)]
    cluster: Cluster,
    /// Serve the network at this local address instead of the cluster's virtual switch.
    /// Uses sudo to open the ports
    #[arg(long, value_name = "ADDRESS")]
    listen: Option<Ipv4Addr>,
    /// HTTP port to use with --listen
    #[arg(long, default_value_t = 80, value_name = "PORT")]
    http_port: u16,
    /// Let the network's existing DHCP server assign addresses
    #[arg(long, requires = "listen")]
    proxy: bool,
    #[command(flatten)]
    leases: lan::Leases,
    /// Allow any machine to boot
    #[arg(long)]
    any: bool,
    /// Directory with matchbox's groups, profiles, ignition, generic and assets
    #[arg(long, value_name = "DIR")]
    matchbox: Option<PathBuf>,
    /// Host image to boot: a directory, or an id or version from `image ls`.
    /// Repeat this flag to boot machines of both architectures. Defaults to this
    /// workstation's image for each architecture, or the `metal` image with --listen
    #[arg(long, value_name = "IMAGE")]
    image: Vec<String>,
    /// The architecture for which a default image is required. `None` means the workstation's architecture.
    #[arg(skip)]
    arch: Option<hostos_api::Arch>,
    /// Additional kernel arguments
    #[arg(long, default_value = "", value_name = "WORDS", allow_hyphen_values = true)]
    cmdline: String,
}

#[derive(Debug, Args)]
struct Approve {
    #[command(flatten)]
    cluster: Cluster,
    /// Hardware address of the machine
    mac: Mac,
    /// Name for the machine
    #[arg(long, value_name = "NAME")]
    name: Option<MachineName>,
    /// Approve only the next boot
    #[arg(long)]
    once: bool,
}

#[derive(Debug, Args)]
struct Forget {
    #[command(flatten)]
    cluster: Cluster,
    /// Hardware address of the machine
    mac: Mac,
}

pub(crate) fn run(context: &Context, args: &Pxe) -> Result<ExitCode, Failure> {
    match &args.action {
        Action::Serve(args) => {
            let name = named_or_current(context, args.cluster.cluster.as_ref())?;
            if args.listen.is_none() {
                eprintln!("hint: `rmachine pxe try --cluster {name}` starts an empty machine to try it with");
            }
            serve::serve(context, args, &AtomicBool::new(false))
        }
        Action::OpenPorts(args) => lan::open_ports(args),
        Action::Try(args) => trial::run(context, args),
        Action::Ls(args) => {
            progress::list(context, &named_or_current(context, args.cluster.cluster.as_ref())?, args.format)
        }
        Action::Approve(args) => approve::approve(context, args),
        Action::Forget(args) => {
            forget(context, &named_or_current(context, args.cluster.cluster.as_ref())?, args.mac)
        }
    }
}

fn forget(context: &Context, name: &MachineName, mac: Mac) -> Result<ExitCode, Failure> {
    let kept = cluster::load(context, name)?;
    let gone = update(&inventory_file(context, name), |inventory| inventory.machines.remove(&mac))?;
    gone.ok_or_else(|| Failure::new(format!("no machine {mac} is known")))?;
    for (machine, _) in kept.members.iter().filter(|(_, member)| member.mac == Some(mac.to_string())) {
        joined::remove(context, name, machine)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Revokes a machine's boot approval when the machine is removed, so that it does not rejoin the cluster at its next
/// boot.
pub(crate) fn revoke_approval(context: &Context, name: &MachineName) -> Result<(), Failure> {
    let Some(Capabilities { fleet_id, cached_from: Some(cluster), .. }) = joined::capabilities(context, name)
    else {
        return Ok(());
    };
    let is_it = |known: &Known| known.machine_id().simple().to_string() == fleet_id;
    if !known(context, &cluster).iter().any(is_it) {
        return Ok(());
    }
    update(&inventory_file(context, &cluster), |inventory| inventory.machines.retain(|_, it| !is_it(it)))
}

/// Returns the machines that asked to boot into a cluster.
pub(crate) fn known(context: &Context, name: &MachineName) -> Vec<Known> {
    let read = Inventory::read(&inventory_file(context, name)).unwrap_or_default();
    read.machines.into_values().collect()
}

fn inventory_file(context: &Context, name: &MachineName) -> PathBuf {
    context.store.cluster(name).join("pxe.json")
}

fn update<T>(path: &Path, work: impl FnOnce(&mut Inventory) -> T) -> Result<T, Failure> {
    Inventory::update(path, work)
        .map_err(|error| Failure::because(format!("could not change {}", path.display()), &error))
}

fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}
