//! Kubernetes' part of `rmachine status --cluster`.
//!
//! A user's workstation lacks Kubernetes' keys, and reaches the API through a manager's fleetd. The settings and the
//! reports of kubed are read over ssh, so only administrators get them.

use std::time::{Duration, SystemTime};

use engine_node_api::encryption::is_public;
use kube_client::Client;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_core::cluster::Cluster;
use machine_core::published::Bindings;
use machine_kubernetes::health::{self, Health};
use machine_kubernetes::{Network, Settings, Version, setup};
use machine_types::{MachineName, State};
use serde_json::{Value, json};

use super::{borrowed, control_plane, directory, forwarder, has_nodes, manager, user};

const TIMEOUT: Duration = Duration::from_secs(20);
const STATE_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_FINDINGS: usize = 12;

/// Returns the cluster's health as the Kubernetes API reports it.
pub fn observe(context: &Context, name: &MachineName, network: Network) -> Result<Health, Failure> {
    Ok(health::observe(&client(context, name)?, network, TIMEOUT)?)
}

fn client(context: &Context, name: &MachineName) -> Result<Client, Failure> {
    if is_user(context, name) {
        return user::client(context, name);
    }
    Ok(directory(context, name).client(forwarder::ensure(context, name)?)?)
}

/// Returns whether this workstation has logged in to a cluster that runs Kubernetes.
fn is_user(context: &Context, name: &MachineName) -> bool {
    user::is_logged_in(context, name) && has_nodes(context, name)
}

/// Returns the ports of the cluster's Services, if it has Kubernetes.
pub(crate) fn published_ports(
    context: &Context,
    name: &MachineName,
    limit: Duration,
) -> Result<Bindings, Failure> {
    if !is_user(context, name) && super::installed(context, name)?.is_none() {
        return Ok(Bindings::new());
    }
    Ok(machine_kubernetes::ports::published(&client(context, name)?.with_timeout(limit))?)
}

/// Returns the Kubernetes report, or `None` for a cluster without Kubernetes. If the store has no quorum, the
/// Kubernetes API is not queried, because any problem there would only be a symptom of the lost quorum.
pub fn report(
    context: &Context,
    stored: &Cluster,
    has_quorum: bool,
    problems: &mut Vec<String>,
) -> Option<Value> {
    let name = &stored.name;
    let mut settings = None;
    let mut is_installed = true;
    if !is_user(context, name) {
        if has_quorum && has_nodes(context, name) && !directory(context, name).exists() {
            // Another workstation has installed Kubernetes. A storage path with the cluster's own keys keeps these too.
            drop(borrowed::keys(context, name));
        }
        let record =
            directory(context, name).record().map_err(|error| problems.push(Failure::from(error).message));
        let record = record.ok()??;
        settings = Some(record.settings);
        is_installed = record.installed;
    }
    let mut health = Health::default();
    if !is_installed {
        problems.push(format!(
            "Kubernetes is not installed yet: `rmachine cluster kubernetes --cluster {name}` continues"
        ));
    } else if has_quorum {
        let mut machines = control_plane(context, name).unwrap_or_default();
        machines.retain(|machine| machine.state(STATE_TIMEOUT).is_ok_and(|state| state == State::Running));
        let managers: Vec<_> = machines.iter().filter_map(|machine| manager(machine).ok()).collect();
        settings = settings.or_else(|| machines.iter().find_map(borrowed::settings));
        // Only the built-in network has checks of its own, which are left out if the network is unknown.
        let network = settings.as_ref().map_or(Network::Cni, |settings| settings.network);
        let observed = std::thread::scope(|scope| {
            let observing = scope.spawn(|| observe(context, name, network));
            problems.extend(setup::problems(&managers, TIMEOUT));
            observing.join()
        });
        match observed {
            Ok(Ok(observed)) => health = observed,
            Ok(Err(failure)) => problems.push(failure.message),
            Err(panic) => std::panic::resume_unwind(panic),
        }
    }
    problems.extend(health.findings.iter().take(MAX_FINDINGS).map(ToString::to_string));
    if health.findings.len() > MAX_FINDINGS {
        let more = health.findings.len() - MAX_FINDINGS;
        problems.push(format!("{more} more nodes or pods need attention: see `kubectl get pods -A`"));
    }
    health.notes.extend(settings.as_ref().and_then(|settings| unencrypted(stored, settings)));
    let node = |it: &health::NodeState| json!({"Name": it.name, "State": it.state, "Version": it.version, "Pods": it.pods});
    let nodes: Vec<Value> = health.nodes.iter().map(node).collect();
    let version = match &settings {
        Some(settings) => json!(settings.version),
        None => json!(health.nodes.first().map(|node| &node.version)),
    };
    let known = version.as_str().and_then(|text| text.parse::<Version>().ok());
    health.notes.extend(known.and_then(|version| version.warning(name.as_str(), SystemTime::now())));
    Some(json!({
        "Version": version,
        "Network": settings.as_ref().map(|settings| settings.network),
        "Encrypted": settings.as_ref().map(Settings::is_encrypted),
        "PodRange": settings.as_ref().map(|settings| settings.pod_range),
        "ServiceRange": settings.as_ref().map(|settings| settings.service_range),
        "Nodes": nodes,
        "Notes": health.notes,
    }))
}

/// Returns a warning if the cluster's pods communicate unencrypted across the internet.
pub(super) fn unencrypted(stored: &Cluster, settings: &Settings) -> Option<String> {
    let has_public =
        stored.members.len() > 1 && stored.members.values().any(|it| is_public(it.address.into()));
    (has_public && settings.network == Network::Builtin && !settings.is_encrypted()).then(|| {
        format!(
            "traffic between pods is not encrypted, and the machines reach each other at public addresses: run \
             `rmachine cluster kubernetes --cluster {} --kubernetes-encryption on`",
            stored.name
        )
    })
}
