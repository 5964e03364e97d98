//! Installs and upgrades Kubernetes on the managers, waits for it, and takes it off a machine again.
//!
//! Every step can be repeated. All managers are worked on at once; kubed serialises the steps that must not overlap.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use error_causes::with_causes;
use futures_util::future::{join_all, try_join_all};
use hostos_api::Arch;
use kube_client::objects::{Object as _, Pod};
use kube_client::{Client, escape};
use kube_core::{Installation, Network, Problem, Settings, Status, Version};
use machine_core::driver::{Cancel, DriverError, ErrorKind};
use machine_core::resources::Resources;
use tokio::time::{Instant, sleep};

use crate::kubed::{Facts, Kubed};
use crate::progress::Progress;
use crate::{Manager, Programs, Result, block_on};

/// A machine's default memory, in MiB.
pub const DEFAULT_MEMORY: u32 = 2048;
/// A machine's minimum memory, in MiB. kubelet reserves 700 MiB for a manager's own programs.
const MIN_MEMORY: u32 = 1536;
/// The minimum disk size, in MB. It fits two versions of the programs, some images, and the 10 % of the disk that
/// kubelet keeps free.
const MIN_DISK: u64 = 4000;
/// The MiB that a kernel reserves before it reports the total memory.
const KERNEL_MEMORY: u32 = 200;
/// The newest minor version that releases up to 0.5.0 accept.
const NEWEST_MINOR_OF_OLD_RELEASES: u16 = 35;
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const LONGEST_POLL_INTERVAL: Duration = Duration::from_secs(15);
/// How long a drain waits for kubelet to delete the pods that have finished. Without this wait, those pods would stay
/// listed for a minute. The wait is limited because a finalizer may keep a pod listed anyway.
const DELETION_GRACE: Duration = Duration::from_secs(10);
const API_SILENCE: Duration = Duration::from_secs(20);

/// The result of inspecting the managers.
#[derive(Debug)]
#[non_exhaustive]
pub struct Survey {
    /// The architectures of the managers that do not have this version's programs yet.
    pub lacking: BTreeSet<Arch>,
    /// Whether Kubernetes is installed on any manager.
    pub is_installed: bool,
    /// The names of the managers that cannot encrypt the pod network.
    pub cannot_encrypt: Vec<String>,
}

/// Refuses a machine that is too small.
pub fn check_resources(name: &str, resources: Resources, hint: &str) -> Result<()> {
    let (has, needed) = match resources {
        Resources { memory, .. } if memory < MIN_MEMORY => {
            (format!("{memory} MiB of memory"), format!("{MIN_MEMORY} MiB"))
        }
        Resources { disk, .. } if disk < MIN_DISK => {
            (format!("a disk of {disk} MB"), format!("{MIN_DISK} MB"))
        }
        _ => return Ok(()),
    };
    Err(DriverError::check(format!("`{name}` has {has}, and Kubernetes needs at least {needed}")).hint(hint))
}

/// Inspects the managers without changing anything, and fails if any of them cannot run Kubernetes.
pub fn survey(managers: &[Manager], version: Version, cancel: &Cancel) -> Result<Survey> {
    let one = async |manager: &Manager| {
        let kubed = manager.connect().await?;
        let arch = check(&manager.name, &kubed.inspect().await?)?;
        let status = kubed.status().await?;
        check_release(&manager.name, &status, version)?;
        Ok::<_, DriverError>((arch, status, kubed.has_programs(version).await?))
    };
    let all = block_on(cancel, try_join_all(managers.iter().map(one)))?;
    let lacking = all.iter().filter(|(_, _, has_programs)| !has_programs).map(|(arch, ..)| *arch).collect();
    let unable = managers.iter().zip(&all).filter(|(_, (_, status, _))| !status.can_encrypt);
    let cannot_encrypt = unable.map(|(manager, _)| manager.name.clone()).collect();
    Ok(Survey { lacking, is_installed: all.iter().any(|(_, status, _)| status.installed), cannot_encrypt })
}

fn check(name: &str, facts: &Facts) -> Result<Arch> {
    let refuse =
        |problem: String, hint: String| Err(DriverError::check(format!("`{name}` {problem}")).hint(hint));
    match facts.arch {
        None => refuse("is neither amd64 nor arm64".into(), String::new()),
        _ if !facts.has_kubed => {
            refuse("runs a release without Kubernetes".into(), format!("run `rmachine upgrade {name}`"))
        }
        _ if !facts.has_rules => refuse(
            "has a kv whose rules let workers and readers open Kubernetes' keys".into(),
            format!(
                "run `rmachine restart {name}`, which updates them; in rules of your own, close `/registry/*`"
            ),
        ),
        _ if facts.memory + KERNEL_MEMORY < MIN_MEMORY => refuse(
            format!("has {} MiB of memory, and Kubernetes needs at least {MIN_MEMORY} MiB", facts.memory),
            format!("choose a larger machine; for a local one, `rmachine set {name} --memory 2G --restart`"),
        ),
        Some(arch) => Ok(arch),
    }
}

/// Refuses a manager whose kubed would reject `version`.
fn check_release(name: &str, status: &Status, version: Version) -> Result<()> {
    // A manager that is already in a cluster of this version has taken it from the other managers.
    let has_it = status.version.is_some_and(|own| own.minor == version.minor);
    if status.default_version.is_some() || version.minor <= NEWEST_MINOR_OF_OLD_RELEASES || has_it {
        return Ok(());
    }
    Err(DriverError::check(format!("`{name}` runs a release that is too old for Kubernetes {version}")).hint(format!(
        "run `rmachine upgrade {name}`, or choose a `--kubernetes-version` of 1.{NEWEST_MINOR_OF_OLD_RELEASES} or earlier"
    )))
}

/// Returns the IPv4 addresses on a machine's interfaces.
pub fn addresses(manager: &Manager, cancel: &Cancel) -> Result<Vec<Ipv4Addr>> {
    // A host may lack `ip`.
    let list = async {
        manager.connect().await?.run("list the addresses", "grep -B 1 '/32 host' /proc/net/fib_trie").await
    };
    Ok(block_on(cancel, list)?.split_whitespace().filter_map(|word| word.parse().ok()).collect())
}

/// Uploads the programs to each manager that lacks them, if `programs` has them for its architecture.
pub fn upload(managers: &[Manager], programs: &[Programs], version: Version, cancel: &Cancel) -> Result<()> {
    let one = async |manager: &Manager| {
        let kubed = manager.connect().await?;
        let arch = kubed.inspect().await?.arch;
        match programs.iter().find(|it| Some(it.arch) == arch) {
            Some(programs) if !kubed.has_programs(version).await? => kubed.upload(programs, version).await,
            _ => Ok(()),
        }
    };
    if programs.is_empty() {
        return Ok(());
    }
    block_on(cancel, try_join_all(managers.iter().map(one))).map(drop)
}

/// Hands the settings to managers that have the programs.
pub fn install(managers: &[Manager], installation: &Installation, cancel: &Cancel) -> Result<()> {
    block_on(cancel, async {
        let sessions = try_join_all(managers.iter().map(Manager::connect)).await?;
        let statuses = try_join_all(sessions.iter().map(Kubed::status)).await?;
        match sessions.iter().zip(&statuses).find(|(_, status)| status.installed && status.version.is_some())
        {
            // One manager that already has Kubernetes is enough, because the others take the settings from it.
            Some((kubed, _)) => kubed.install(installation).await,
            None => try_join_all(sessions.iter().map(|kubed| kubed.install(installation))).await.map(drop),
        }
    })
}

/// Waits until each of these managers is Ready with these settings, or lacks only the CNI plugin that the user must
/// install. The timeout `limit` restarts whenever any manager makes progress.
pub fn wait_for_nodes(
    managers: &[Manager],
    settings: &Settings,
    limit: Duration,
    cancel: &Cancel,
) -> Result<()> {
    let progress = RefCell::default();
    let began = Instant::now();
    let waits = managers.iter().map(|manager| wait_for_node(manager, settings, limit, &progress, began));
    block_on(cancel, try_join_all(waits)).map(drop)
}

async fn wait_for_node(
    manager: &Manager,
    settings: &Settings,
    limit: Duration,
    progress: &RefCell<Progress>,
    began: Instant,
) -> Result<()> {
    let name = &manager.name;
    let mut session = None;
    loop {
        if session.is_none() {
            session = manager.connect().await.ok();
        }
        let asked = Instant::now();
        let status = match &session {
            Some(kubed) => kubed.status().await.map_err(|error| with_causes(&error)),
            None => Err("its ssh server does not answer".to_owned()),
        };
        let Some(problem) = awaited(&status, settings) else {
            progress.borrow_mut().note_ready(began.elapsed());
            manager.step(format!("runs Kubernetes {}", settings.version));
            return Ok(());
        };
        let program_bytes = status.as_ref().map_or(0, |status| status.program_bytes);
        let line = progress.borrow_mut().note(name, &problem, program_bytes, began.elapsed());
        if let Some(line) = line {
            manager.step(line);
        }
        if progress.borrow().has_stalled(name, limit, began.elapsed()) {
            let Problem { part, reason, .. } = problem;
            let error = DriverError::new(
                ErrorKind::Guest,
                format!("Kubernetes on `{name}` is not ready: {part}: {reason}"),
            );
            let Some(kubed) = &session else { return Err(error) };
            let (unit, log) = kubed.log(&part).await;
            return Err(error
                .evidence(log)
                .hint(format!("see `rmachine ssh {name} sudo journalctl -u {unit}`")));
        }
        if status.is_err() {
            session = None;
        }
        // Poll a slow machine less often, because it needs its CPU for the work that we are waiting for.
        sleep((asked.elapsed() * 10).clamp(POLL_INTERVAL, LONGEST_POLL_INTERVAL)).await;
    }
}

/// Returns the problem that keeps a machine from being ready with these settings, or `None` if there is nothing to wait
/// for.
fn awaited(status: &std::result::Result<Status, String>, settings: &Settings) -> Option<Problem> {
    let version = settings.version;
    let lacks_plugin = |status: &Status| {
        let is_network = |it: &Problem| it.part == "node" && it.reason.contains("NetworkReady=false");
        settings.network == Network::Cni && status.problems.iter().all(is_network)
    };
    let kubed = |reason: &str, failed| Some(Problem { part: "kubed".into(), reason: reason.into(), failed });
    match status {
        Err(reason) => kubed(reason, true),
        Ok(status) if (status.ready || lacks_plugin(status)) && status.version == Some(version) => None,
        Ok(status) => match status.problems.iter().find(|it| it.failed).or(status.problems.first()) {
            Some(problem) => Some(problem.clone()),
            None if status.installed => {
                kubed(&format!("it has not taken the settings of {version} yet"), false)
            }
            None => kubed("it has not joined yet", false),
        },
    }
}

/// Waits until pods can be created in the namespace `default`.
pub fn wait_for_service_account(client: &Client, limit: Duration, cancel: &Cancel) -> Result<()> {
    block_on(cancel, async {
        let deadline = Instant::now() + limit;
        loop {
            match client.get("/api/v1/namespaces/default/serviceaccounts/default").await {
                Ok(_) => return Ok(()),
                Err(error) if Instant::now() > deadline => {
                    return Err(
                        DriverError::failed("the default ServiceAccount did not appear").source(error)
                    );
                }
                Err(_) => sleep(Duration::from_millis(500)).await,
            }
        }
    })
}

/// Returns what keeps each manager from being ready, as lines of a report.
#[must_use]
pub fn problems(managers: &[Manager], limit: Duration) -> Vec<String> {
    let one = async |manager: &Manager| {
        let name = &manager.name;
        let status = tokio::time::timeout(limit, async { manager.connect().await?.status().await }).await;
        match status {
            Ok(Ok(status)) if !status.installed => vec![format!("`{name}` has not joined Kubernetes")],
            Ok(Ok(status)) => {
                status.problems.iter().map(|it| format!("`{name}`: {}: {}", it.part, it.reason)).collect()
            }
            Ok(Err(error)) => vec![with_causes(&error)],
            Err(_) => vec![format!("`{name}`: kubed did not answer within {} s", limit.as_secs())],
        }
    };
    let all = block_on(&Cancel::default(), async { Ok(join_all(managers.iter().map(one)).await) });
    all.unwrap_or_default().concat()
}

/// Returns whether a manager reports that kubed or one of Kubernetes' programs does not run. A node that is not ready
/// does not count, since it may only lack its CNI plugin, and neither does a manager that does not answer.
#[must_use]
pub fn has_stopped_program(managers: &[Manager], limit: Duration) -> bool {
    let one = async |manager: &Manager| {
        let status = tokio::time::timeout(limit, async { manager.connect().await?.status().await }).await;
        matches!(status, Ok(Ok(status)) if status.problems.iter().any(|problem| problem.part != "node"))
    };
    let all = block_on(&Cancel::default(), async { Ok(join_all(managers.iter().map(one)).await) });
    all.unwrap_or_default().contains(&true)
}

/// Waits until a node that is being drained runs only DaemonSet pods and static pods.
///
/// kubed does not evict pods that have no controller, since nothing would replace them. This function evicts such pods
/// itself, once all other pods have left.
pub fn wait_until_drained(client: &Client, node: &str, limit: Duration, cancel: &Cancel) -> Result<()> {
    let path = format!("{}?fieldSelector={}", Pod::PATH, escape(&format!("spec.nodeName={node}")));
    let must_leave = |pod: &&Pod| {
        let stays = pod.metadata.owner_references.iter().any(|it| ["DaemonSet", "Node"].contains(&&*it.kind));
        !stays && !["Succeeded", "Failed"].contains(&&*pod.status.phase)
    };
    block_on(cancel, async {
        let mut emptied = None;
        let start = Instant::now();
        let mut answered = Instant::now();
        loop {
            match client.list::<Pod>(&path).await {
                Ok(pods) => {
                    let left: Vec<&Pod> = pods.iter().filter(must_leave).collect();
                    if left.is_empty() {
                        let is_deleting = pods.iter().any(|pod| pod.metadata.deletion_timestamp.is_some());
                        let emptied = *emptied.get_or_insert_with(Instant::now);
                        if !is_deleting || emptied.elapsed() > DELETION_GRACE {
                            return Ok(());
                        }
                        sleep(POLL_INTERVAL).await;
                        continue;
                    }
                    if left.iter().all(|pod| !pod.metadata.owner_references.iter().any(|it| it.controller)) {
                        for pod in left.iter().filter(|pod| pod.metadata.deletion_timestamp.is_none()) {
                            // If a disruption budget protects the pod, the eviction is retried, and the pod is reported
                            // at the deadline.
                            let _ = client.evict(&pod.metadata.namespace, &pod.metadata.name).await;
                        }
                    }
                    if start.elapsed() > limit {
                        let line = |pod: &&Pod| match pod.metadata.deletion_timestamp {
                            Some(_) => format!("{}: still terminating", pod.metadata.key()),
                            None => format!(
                                "{}: not evicted; see `kubectl get poddisruptionbudgets -A`",
                                pod.metadata.key()
                            ),
                        };
                        let message = format!("pods have not left node {node} within {} s", limit.as_secs());
                        return Err(
                            DriverError::failed(message).evidence(left.iter().take(10).map(line).collect())
                        );
                    }
                    answered = Instant::now();
                }
                Err(error) if answered.elapsed() > API_SILENCE => {
                    return Err(
                        DriverError::failed(format!("could not list the pods of node {node}")).source(error)
                    );
                }
                Err(_) => {}
            }
            sleep(POLL_INTERVAL).await;
        }
    })
}

/// Stops Kubernetes on a machine, and deletes its secrets and programs there. Ctrl-C does not interrupt this call.
pub fn uninstall(manager: &Manager) -> Result<()> {
    let remove = async { manager.connect().await?.run("remove Kubernetes", "kubed remove").await };
    block_on(&Cancel::default(), remove).map(drop)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_machine_that_cannot_run_kubernetes_is_refused_with_the_remedy() {
        let good = || Facts { arch: Some(Arch::Amd64), memory: 1450, has_kubed: true, has_rules: true };
        assert_eq!(check("a", &good()).unwrap(), Arch::Amd64);
        for (facts, remedy) in [
            (Facts { has_kubed: false, ..good() }, "`rmachine upgrade a`"),
            (Facts { has_rules: false, ..good() }, "`rmachine restart a`"),
            (Facts { memory: 960, ..good() }, "--memory 2G"),
        ] {
            assert!(check("a", &facts).unwrap_err().hint.contains(remedy), "{remedy}");
        }
        let resources = |memory, disk| check_resources("a", Resources { memory, cpus: 1, disk }, "").is_ok();
        assert!(resources(DEFAULT_MEMORY, 20_000) && !resources(1024, 20_000) && !resources(2048, 1000));
    }

    #[test]
    fn a_node_is_awaited_until_it_is_ready_at_the_new_version_and_a_failure_comes_first() {
        let mut settings = Settings::new("k", Version::DEFAULT);
        let problem =
            json!({"part": "node", "reason": "container runtime network not ready: NetworkReady=false"});
        let status = json!({"installed": true, "version": Version::DEFAULT, "problems": [problem]});
        let unconnected = Ok(serde_json::from_value(status).unwrap());
        assert!(awaited(&unconnected, &settings).is_some());
        settings.network = Network::Cni;
        assert!(awaited(&unconnected, &settings).is_none());
        let part =
            |status| awaited(&Ok(serde_json::from_value(status).unwrap()), &settings).map(|it| it.part);
        assert_eq!(part(json!({"installed": true, "ready": true, "version": Version::DEFAULT})), None);
        assert_eq!(part(json!({"installed": true, "ready": true, "version": "v1.33.0"})).unwrap(), "kubed");
        let problems = json!([{"part": "kube-apiserver", "reason": ""}, {"part": "kubelet", "reason": "", "failed": true}]);
        assert_eq!(part(json!({"installed": true, "problems": problems})).unwrap(), "kubelet");
    }

    #[test]
    fn a_release_that_would_reject_the_version_is_refused_before_the_upload() {
        let check = |status, minor| {
            check_release("a", &serde_json::from_value(status).unwrap(), Version { minor, patch: 0 })
        };
        assert!(check(json!({}), 36).unwrap_err().hint.contains("`rmachine upgrade a`"));
        assert!(check(json!({}), 35).is_ok() && check(json!({"version": "v1.36.1"}), 36).is_ok());
        assert!(check(json!({"defaultVersion": "v1.36.2"}), 40).is_ok());
    }
}
