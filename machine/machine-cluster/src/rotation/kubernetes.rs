//! Takes Kubernetes through the stages of `kube_core::rotation`. Its API servers restart one at a time, and pods keep
//! running.

use std::time::Duration;

use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::ssh::shell;
use machine_kubernetes::{Stage, next_secrets};
use machine_provision::Shell;
use machine_types::MachineName;
use serde_json::{Value, json};

use super::{Journal, Rotation};
use crate::kubernetes::borrowed::{self, SECRETS, SETTINGS};
use crate::kv::eventually;
use crate::roles;

const KUBED: &str = "PATH=/opt/rmachine/bin:$PATH kubed";
/// The interval between polls. It is long because each poll takes CPU time from programs that are starting.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const KEYS: &str = "kubernetes-keys";
/// The journal's value for whether the key of Secrets is replaced too.
const REPLACES_KEY: &str = "kubernetes-replaces-key";

pub(super) fn check(name: &MachineName, shell: &Shell) -> Result<(), Failure> {
    if has_file(shell, SETTINGS)? && !shell.succeeds(&format!("{KUBED} rotate --help"))? {
        return Err(Failure::new(format!("the release on `{name}` cannot replace Kubernetes' keys"))
            .hint("upgrade all machines with `rmachine upgrade` first"));
    }
    Ok(())
}

pub(super) fn replace(rotation: &Rotation<'_>) -> Result<(), Failure> {
    let machines = rotation.machines()?;
    let mut nodes = Vec::new();
    for machine in &machines {
        nodes.extend(has_file(&shell(machine)?, SETTINGS)?.then_some(machine));
    }
    if nodes.is_empty() {
        return Ok(());
    }
    let managers = roles::confirmed_managers(rotation.context, rotation.cluster)?;
    let first = managers.first().ok_or_else(|| Failure::new("no manager answers"))?;
    for node in nodes.iter().filter(|node| managers.iter().all(|it| it.record.id != node.record.id)) {
        if has_file(&shell(node)?, SECRETS)? {
            return Err(Failure::new(format!(
                "`{}` has Kubernetes' keys, but does not answer as a manager",
                node.record.name
            )));
        }
    }
    let replaces_key = decide_on_key(rotation, &managers)?;
    let command = format!("{KUBED} rotate{}", if replaces_key { " --encryption-key" } else { "" });
    let secrets = rotation.journal.value(KEYS, || Ok(next_secrets(&swarm_node::new_id())?))?;
    let run = |stage: Stage, manager: &Machine| {
        let output = shell(manager)?.root_with(&command, json!([stage, secrets]).to_string().as_bytes())?;
        last_line(&output).as_u64().ok_or_else(|| Failure::new(format!("kubed printed {output:?}")))
    };
    let advance = |stage: Stage, step: &str| {
        rotation.printer.step(step);
        let serial = run(stage, first)?;
        nodes.iter().try_for_each(|node| wait_for(rotation, node, serial))
    };
    advance(Stage::Trust, "adding new CAs to Kubernetes")?;
    managers.iter().try_for_each(|manager| run(Stage::Sign, manager).map(drop))?;
    advance(Stage::Renew, "renewing Kubernetes' certificates")?;
    // A backup holds this workstation's copy of the keys, which must have the new key before that encrypts anything.
    borrowed::follow_rotation(rotation.context, rotation.cluster, first)?;
    advance(Stage::Finish, "removing Kubernetes' old CAs")?;
    if replaces_key {
        let rewrite = format!("{KUBED} rewrite-secrets");
        eventually(rotation.context, rotation.limit, || Ok(shell(first)?.root(&rewrite)?))?;
    }
    eprintln!(
        "hint: pods that call Kubernetes' API read its CA when they start: `kubectl rollout restart` them"
    );
    Ok(())
}

/// Returns whether the rotation has left the key of Kubernetes' Secrets as it was.
pub(super) fn has_kept_key(journal: &Journal) -> bool {
    journal.get::<Value>(KEYS).is_some() && journal.get(REPLACES_KEY) != Some(true)
}

/// Decides once whether the key of Secrets is replaced. A manager that kept the old key could not read them afterwards.
fn decide_on_key(rotation: &Rotation<'_>, managers: &[Machine]) -> Result<bool, Failure> {
    let mut older = Vec::new();
    for manager in managers {
        let probe = format!("{KUBED} rewrite-secrets --help > /dev/null 2>&1 && echo true || echo false");
        if last_line(&shell(manager)?.root(&probe)?) != true {
            older.push(manager.record.name.to_string());
        }
    }
    // Release 0.5.0 may have begun the stages without that key.
    let has_begun = rotation.journal.get::<Value>(KEYS).is_some();
    let replaces_key = rotation.journal.value(REPLACES_KEY, || Ok(older.is_empty() && !has_begun))?;
    if older.is_empty() {
        return Ok(replaces_key);
    }
    if replaces_key {
        let names = older.join(" ");
        return Err(Failure::new(format!(
            "the release on {names} cannot take the new key of Kubernetes' Secrets"
        ))
        .hint(format!("upgrade again with `rmachine upgrade {names}`")));
    }
    super::secrets::warn_of_older(rotation.cluster, "Kubernetes' Secrets", &older);
    Ok(false)
}

/// Waits until a node is ready with the settings of this serial number.
fn wait_for(rotation: &Rotation<'_>, node: &Machine, serial: u64) -> Result<(), Failure> {
    let shell = shell(node)?;
    eventually(rotation.context, rotation.limit, || {
        let stored = last_line(&shell.root(&format!("cat {SETTINGS}"))?);
        let status = last_line(&shell.root(&format!("{KUBED} status"))?);
        if stored["settings"]["serial"].as_u64() >= Some(serial) && status["ready"] == true {
            return Ok(());
        }
        std::thread::sleep(POLL_INTERVAL);
        let reason = status["problems"][0]["reason"].as_str().unwrap_or("it does not have the new settings");
        Err(Failure::new(format!("Kubernetes on `{}` is not ready: {reason}", node.record.name)))
    })
}

fn has_file(shell: &Shell, path: &str) -> Result<bool, Failure> {
    Ok(shell.succeeds(&format!("test -e {path}"))?)
}

/// Parses the last line of output, since login scripts may have printed other lines first.
fn last_line(output: &str) -> Value {
    output.lines().last().and_then(|line| serde_json::from_str(line).ok()).unwrap_or_default()
}
