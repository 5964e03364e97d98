//! `rmachine use`: selects the machine that this user's Docker clients talk to, in every terminal and editor. Its
//! cluster becomes the current one. If the machine runs Kubernetes, kubectl is pointed to it too.

use std::process::ExitCode;

use clap::Args;
use machine_cluster::kubernetes::{self, kubectl};
use machine_cluster::{authority, cluster, moved};
use machine_control::context::{Context, variable};
use machine_control::failure::{self, Failure};
use machine_control::machine::{locked, name_or_default};
use machine_types::MachineName;
use machine_workstation::{autostart, socket};

use crate::commands::config::reach;

/// Flags of `use`.
#[derive(Debug, Args)]
pub(crate) struct Use {
    /// Name of the machine [default: default]
    name: Option<String>,
    /// Choose a running manager of this cluster
    #[arg(long, value_name = "NAME", conflicts_with_all = ["name", "unset"])]
    cluster: Option<MachineName>,
    /// Return to the previous Docker context
    #[arg(long, short, conflicts_with = "name")]
    unset: bool,
}

pub(crate) fn run(context: &Context, args: &Use) -> Result<ExitCode, Failure> {
    if args.unset {
        report(&socket::unselect()?);
        failure::warn(autostart::socket_entry::remove(context.store.root()));
        failure::warn(kubectl::unselect());
        return Ok(ExitCode::SUCCESS);
    }
    let name = match &args.cluster {
        Some(cluster) => running_manager(context, cluster)?,
        None => name_or_default(context, args.name.as_ref())?,
    };
    reach(context, &name)?;
    let (machine, _lock) = locked(context, &name)?;
    socket::select(context, &machine)?;
    report(&socket::context_name(&name));
    let as_user = || {
        machine
            .record
            .host_options
            .cluster
            .as_ref()
            .filter(|it| kubernetes::user::has_kubernetes(context, it))
    };
    if let Some(cluster) = kubernetes::cluster_of(&machine).or_else(as_user) {
        failure::warn(kubectl::select(context, cluster));
    }
    if !socket::can_share(&machine) {
        let driver = &machine.record.driver_name;
        eprintln!("hint: the driver {driver} shares no files: bind mounts name paths on the machine");
    }
    Ok(ExitCode::SUCCESS)
}

fn running_manager(context: &Context, name: &MachineName) -> Result<MachineName, Failure> {
    cluster::load(context, name)?;
    moved::follow_cluster(context, name);
    authority::reach_manager(context, name).ok_or_else(|| {
        Failure::new(format!("no manager of cluster `{name}` answers"))
            .hint(format!("see `rmachine cluster status --cluster {name}`"))
    })
}

pub(crate) fn report(selected: &str) {
    eprintln!("Current Docker context is now \"{selected}\"");
    if let Some(host) = variable("DOCKER_HOST") {
        eprintln!(
            "warning: DOCKER_HOST={host} overrides it in this shell: run `eval $(rmachine env --unset)`"
        );
    }
    if let Some(other) = variable("DOCKER_CONTEXT").filter(|other| other != selected) {
        eprintln!("warning: DOCKER_CONTEXT={other} overrides it in this shell: unset that variable");
    }
}
