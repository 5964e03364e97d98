//! Enforces NetworkPolicy: watches the objects, and installs the rules that `kube-policy` compiles from them.
//!
//! A cluster without policies has no rules, and its pods are not watched. A new process changes nothing until it has
//! all objects, and no pod is connected meanwhile (see [`admission`]), so a restart does not let through traffic that
//! was blocked before.

mod admission;
mod enforcer;
mod table;
mod watched;

use std::sync::Arc;

use engine_net::dual_stack::Monitor;
use kube_client::objects::{Node, Object as _};
use kube_client::{Cache, Client, Snapshot};
use kube_core::annotations::{ENFORCED, POLICY};
use kube_policy::{Namespace, Pod, Policy};
use tokio::sync::{Notify, watch};
use tokio::time::sleep;

use self::admission::Admission;
pub(crate) use self::enforcer::remove_tables;
use self::enforcer::{Applied, Enforcer};
use self::watched::Watched;
use crate::report::Report;
use crate::{Agent, PAUSE, RECHECK, Subnet, changed, firewall_changed, nodes};

/// The cluster at one moment.
#[derive(Clone)]
struct Objects {
    policies: Snapshot<Watched<Policy>>,
    pods: Snapshot<Watched<Pod>>,
    namespaces: Snapshot<Watched<Namespace>>,
    own_range: Option<Subnet>,
}

/// The policies that the kernel enforces, or the reason why they are unknown.
type Outcome = Result<Applied, String>;

/// Watches the policies and enforces them. Never returns.
pub(crate) async fn run(agent: &Agent, client: &Client, mut nodes: Cache<Node>, report: &Report) {
    let (mut policies, watching_policies) = client.cache(Watched::<Policy>::PATH);
    let (mut pods, watching_pods) = client.cache(Watched::<Pod>::PATH);
    let (mut namespaces, watching_namespaces) = client.cache(Watched::<Namespace>::PATH);
    let mut first = policies.clone();
    let watching_peers = async {
        // The sender lives as long as this future.
        let _ = first.wait_for(|it| it.iter().next().is_some()).await;
        tokio::join!(watching_pods, watching_namespaces);
    };
    let admission = Arc::new(Admission {
        client: client.clone(),
        node_name: agent.settings.node_name.clone(),
        nodes: nodes.clone(),
        outcome: watch::Sender::new(Err("the node has not read the policies yet".into())),
        pod_waits: Notify::new(),
    });
    let rounds = async {
        let mut enforcer = Enforcer::new(agent.clone());
        let monitor = Monitor::new().ok();
        loop {
            let objects = Objects {
                policies: policies.borrow_and_update().clone(),
                pods: pods.borrow_and_update().clone(),
                namespaces: namespaces.borrow_and_update().clone(),
                own_range: nodes::own_range(&agent.settings, &nodes.borrow_and_update()),
            };
            let update = tokio::task::spawn_blocking(move || (enforcer.update(objects), enforcer));
            let updated;
            (updated, enforcer) = update.await.expect("an update does not panic");
            if let Some(outcome) = updated {
                note(&outcome, report);
                admission.outcome.send_modify(|last| *last = outcome);
            }
            let next_change = async {
                sleep(PAUSE).await;
                tokio::select! {
                    () = changed(&mut policies) => {}
                    () = changed(&mut pods) => {}
                    () = changed(&mut namespaces) => {}
                    () = changed(&mut nodes) => {}
                    () = firewall_changed(monitor.as_ref()) => {}
                    () = sleep(RECHECK) => {}
                }
            };
            tokio::select! {
                () = admission.pod_waits.notified() => {}
                () = next_change => {}
            }
        }
    };
    tokio::join!(watching_policies, watching_peers, rounds, admission.serve(&agent.exec_root));
}

fn note(outcome: &Outcome, report: &Report) {
    let is_new = report.set(POLICY, outcome.as_ref().err().map_or(ENFORCED, String::as_str));
    if is_new && let Err(error) = outcome {
        tracing::warn!(%error, "could not apply the network policies; new pods wait");
    }
}
