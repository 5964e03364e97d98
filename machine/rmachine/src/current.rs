//! The current cluster, on which a command acts unless `--cluster` names another.
//!
//! It is the cluster of the machine that `docker` talks to in this shell, so that the two programs cannot disagree.
//! Nothing else is stored.

use std::path::Path;

use machine_cluster::cluster;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_types::MachineName;
use machine_workstation::socket;

/// Returns the named cluster. Without a name, returns the only cluster, or else the one that `docker` talks to.
pub(crate) fn named_or_current(
    context: &Context,
    name: Option<&MachineName>,
) -> Result<MachineName, Failure> {
    if let Some(name) = name {
        return Ok(cluster::load(context, name)?.name);
    }
    let names = Vec::from_iter(cluster::all(context)?.into_iter().map(|cluster| cluster.name));
    match names.as_slice() {
        [] => Err(Failure::new("there is no cluster")
            .hint("create one with `rmachine create --cluster NAME m1 m2 m3`")),
        [only] => Ok(only.clone()),
        several => {
            let name = of_docker(context).filter(|name| several.contains(name)).ok_or_else(|| {
                let names = Vec::from_iter(several.iter().map(MachineName::as_str)).join(", ");
                Failure::new("there are several clusters: choose one with `--cluster NAME`").hint(format!(
                    "they are {names}; `rmachine use --cluster NAME` makes one the current cluster"
                ))
            })?;
            eprintln!("note: the current cluster is `{name}`");
            Ok(name)
        }
    }
}

/// Returns the cluster of the machine that `use` or `env` has pointed `docker` at.
pub(crate) fn of_docker(context: &Context) -> Option<MachineName> {
    let has_host = std::env::var("DOCKER_HOST").is_ok_and(|host| host.starts_with("tcp://"));
    let keys = if has_host { std::env::var_os("DOCKER_CERT_PATH") } else { None };
    let is_selected = |name: &MachineName| {
        let dir = context.store.machine(name);
        keys.as_ref().is_some_and(|keys| Path::new(keys) == dir) || socket::is_selected(&dir)
    };
    let name = context.store.names().ok()?.into_iter().find(is_selected)?;
    context.store.load(&name).ok()?.host_options.cluster
}
