//! Manages the automatic backups that a cluster's managers take. Nothing about them is stored on the workstation.

pub(crate) mod application_keys;
pub mod data_key;
pub mod file;
pub mod source;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use backup_core::Settings;
use backup_core::report::Report;
use fleet_client::Request;
use http::Method;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_types::MachineName;
use serde_json::json;

use crate::cluster;
use crate::kv::{Kv, eventually};
use crate::quorum::require_majority;

/// The time that a manager has to respond while it is busy with its backup.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Returns the cluster's backup settings, with the bucket's credentials.
pub fn settings(context: &Context, name: &MachineName) -> Result<Settings, Failure> {
    let answer = Kv::of(context, name)?.call_backups(Request::get("/backups/settings"))?;
    serde_json::from_value(answer)
        .map_err(|error| Failure::because(format!("could not read the backup settings of `{name}`"), &error))
}

/// Replaces the backup settings, if a manager can use the bucket.
pub fn set(context: &Context, name: &MachineName, settings: &Settings) -> Result<(), Failure> {
    settings.check().map_err(Failure::new)?;
    let request = Request::new(Method::PUT, "/backups/settings").with_body(json!(settings).to_string());
    let answer = Kv::of(context, name)?.call_backups(request)?;
    if let Some(warning) = answer["warning"].as_str() {
        eprintln!("warning: nothing is uploaded yet: {warning}");
    }
    Ok(())
}

/// Fails if the managers have not stored that volumes are uploaded. Older managers drop that setting.
pub fn require_volume_uploads(context: &Context, name: &MachineName) -> Result<(), Failure> {
    if settings(context, name)?.uploads_volumes() {
        return Ok(());
    }
    Err(Failure::new(format!("a manager of cluster `{name}` is too old to back up volumes"))
        .hint("upgrade all machines with `rmachine upgrade`"))
}

/// Returns the backup reports of the `chosen` machines, without needing a quorum. Workers, older managers and machines
/// that do not respond are omitted.
pub fn reports(kv: &Kv, chosen: impl Fn(&MachineName) -> bool) -> BTreeMap<MachineName, Report> {
    let answers = kv.get_from_each("/backups", chosen).into_iter();
    answers.filter_map(|(name, answer)| Some((name, serde_json::from_value(answer.ok()?).ok()?))).collect()
}

/// Returns a message for each backup that has failed or is late.
pub fn problems(reports: &BTreeMap<MachineName, Report>) -> Vec<String> {
    let mut problems = Vec::new();
    for (machine, report) in reports {
        let own = report.targets().filter_map(|(_, target)| target.problem.as_ref());
        problems.extend(own.map(|problem| format!("`{machine}`: {problem}")));
    }
    problems
}

/// Triggers a backup on each running manager, and an upload on the leader. Returns the managers' reports once all have
/// succeeded.
pub fn take_now(
    context: &Context,
    name: &MachineName,
    limit: Duration,
) -> Result<BTreeMap<MachineName, Report>, Failure> {
    let observation = require_majority(context, &cluster::load(context, name)?)?;
    let uploads = settings(context, name)?.upload.is_some();
    let mut reports = BTreeMap::new();
    for manager in observation.statuses.keys() {
        let mut kv = Kv::of(context, name)?;
        kv.retain(|machine| machine == manager);
        let report = take_on(context, &kv, limit).map_err(|failure| failure.within(manager.as_str()))?;
        reports.insert(manager.clone(), report);
    }
    if let Some(failure) = Failure::join(problems(&reports).into_iter().map(Failure::new).collect()) {
        return Err(failure);
    }
    if uploads && reports.values().all(|report| report.bucket.is_none()) {
        return Err(Failure::new(
            "nothing was uploaded, because none of the managers that answered is the leader",
        )
        .hint(format!("try again when `rmachine status --cluster {name}` shows no problem")));
    }
    Ok(reports)
}

/// Triggers a backup on the one manager that `kv` is connected to, and waits for its report.
fn take_on(context: &Context, kv: &Kv, limit: Duration) -> Result<Report, Failure> {
    let requested = kv.call_backups(Request::new(Method::POST, "/backups"))?["time"].as_i64();
    let start = Instant::now();
    while start.elapsed() < limit {
        std::thread::sleep(POLL_INTERVAL);
        let report = eventually(context, ANSWER_TIMEOUT, || {
            reports(kv, |_| true)
                .into_values()
                .next()
                .ok_or_else(|| Failure::new("its fleetd does not answer"))
        })?;
        if report.is_busy {
            continue;
        }
        if report.targets().any(|(_, target)| target.problem.is_none() && target.newest < requested) {
            return Err(Failure::new("its backup was interrupted").hint("try again"));
        }
        return Ok(report);
    }
    Err(Failure::new(format!("its backup has not ended after {} s", limit.as_secs()))
        .hint("it continues; --timeout waits longer"))
}
