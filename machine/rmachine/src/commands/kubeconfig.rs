//! `rmachine kubeconfig`: points kubectl to the Kubernetes of a cluster.

use std::process::ExitCode;

use clap::Args;
use machine_cluster::kubernetes::{self, kubectl};
use machine_cluster::{cluster, moved};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_types::MachineName;

/// Flags of `kubeconfig`.
#[derive(Debug, Args)]
pub(crate) struct Kubeconfig {
    /// Name of the cluster [default: the current one, or the only one with Kubernetes]
    #[arg(long, value_name = "NAME")]
    cluster: Option<MachineName>,
    /// The former spelling of `--cluster`, which existing kubeconfigs use too.
    #[arg(hide = true, conflicts_with = "cluster")]
    name: Option<MachineName>,
    /// Print a kubeconfig with the key embedded, instead of updating your kubeconfig
    #[arg(long)]
    print: bool,
    /// Run as the kubeconfig's credential plugin
    #[arg(long, hide = true, conflicts_with = "print")]
    credential: bool,
}

pub(crate) fn run(context: &Context, args: &Kubeconfig) -> Result<ExitCode, Failure> {
    let name =
        args.cluster.clone().or_else(|| args.name.clone()).map_or_else(|| default_cluster(context), Ok)?;
    // kubectl asks for the credential at each call, and must not wait for machines that are off.
    if !args.credential {
        moved::find_members(context, &name);
    }
    if args.credential {
        say!("{}", kubectl::credential(context, &name)?);
    } else if args.print {
        put!("{}", kubectl::standalone(context, &name)?);
    } else {
        kubectl::select(context, &name)?;
        kubectl::report_missing(None);
    }
    Ok(ExitCode::SUCCESS)
}

fn default_cluster(context: &Context) -> Result<MachineName, Failure> {
    let mut names = Vec::new();
    for kept in cluster::all(context)? {
        if kubernetes::installed(context, &kept.name)?.is_some()
            || kubernetes::user::has_kubernetes(context, &kept.name)
        {
            names.push(kept.name);
        }
    }
    if let Some(name) = crate::current::of_docker(context).filter(|name| names.contains(name)) {
        return Ok(name);
    }
    match names.as_slice() {
        [name] => Ok(name.clone()),
        [] => Err(Failure::new("no cluster has Kubernetes")
            .hint("create one with `rmachine create --cluster NAME --kubernetes MACHINE …`")),
        _ => {
            let names: Vec<&str> = names.iter().map(MachineName::as_str).collect();
            Err(Failure::new("several clusters have Kubernetes")
                .hint(format!("choose one with `--cluster NAME`: {}", names.join(", "))))
        }
    }
}
