//! The health endpoints: the older `/health`, and `/livez` and `/readyz` with their named checks.

use http::{Method, Response, StatusCode};
use kv_api::{
    ErrorKind,
    etcdserverpb::{AlarmMember, AlarmType},
};
use kv_config::tls::certificate_problem;
use kv_listener::{Body, method_not_allowed, query::fields, reply};
use kv_member::{Core, space::has_stored_alarm};
use serde_json::json;

const PLAIN: &str = "text/plain; charset=utf-8";
const LIVE: &[&str] = &["serializable_read"];
const READY: &[&str] = &[
    "data_corruption",
    "serializable_read",
    "linearizable_read",
    "non_learner",
    "storage_space",
    "certificates",
];

/// Handles a health request, or returns `None` for any other path.
pub(crate) async fn answer(core: &Core, method: &Method, path: &str, query: &str) -> Option<Response<Body>> {
    let (all, only) = match path {
        "/health" => return Some(health(core, method, query).await),
        "/livez" => (LIVE, None),
        "/readyz" => (READY, None),
        _ => match (path.strip_prefix("/livez/"), path.strip_prefix("/readyz/")) {
            (Some(name), _) => (LIVE, Some(name)),
            (_, Some(name)) => (READY, Some(name)),
            _ => return None,
        },
    };
    if only.is_some_and(|name| !all.contains(&name)) {
        return None;
    }
    if *method != Method::GET {
        return Some(method_not_allowed());
    }
    let query = fields(query);
    let excluded = |name: &str| query.iter().any(|(field, value)| field == "exclude" && value == name);
    let wanted = all.iter().filter(|name| match only {
        Some(only) => **name == only,
        None => !excluded(name),
    });
    let mut reported = String::new();
    let mut good = true;
    for name in wanted {
        let checked = check(core, name).await;
        core.metrics.checks.count(if all == LIVE { "livez" } else { "readyz" }, name, checked.is_ok());
        match checked {
            Ok(()) => reported.push_str(&format!("[+]{name} ok\n")),
            Err(why) => {
                good = false;
                reported.push_str(&format!("[-]{name} failed: {why}\n"));
            }
        }
    }
    Some(match good {
        false => reply(StatusCode::SERVICE_UNAVAILABLE, PLAIN, reported + "\n"),
        true if query.iter().any(|(field, _)| field == "verbose") => {
            reply(StatusCode::OK, PLAIN, reported + "ok\n")
        }
        true => reply(StatusCode::OK, PLAIN, "ok\n"),
    })
}

async fn check(core: &Core, name: &str) -> Result<(), String> {
    match name {
        "data_corruption" => match alarms(core).iter().any(|raised| raised.alarm() == AlarmType::Corrupt) {
            true => Err("alarm activated: CORRUPT".to_owned()),
            false => Ok(()),
        },
        "non_learner" if core.is_learner() => Err("not supported for learner".to_owned()),
        "non_learner" => Ok(()),
        "certificates" => certificate_problem(&core.config).map_or(Ok(()), Err),
        "storage_space" => {
            let view = core.node.view();
            match core.disk_problem().or_else(|| core.quota_problem(&view)) {
                Some(problem) => Err(format!("alarm activated: NOSPACE: {problem}")),
                None if has_stored_alarm(&view) => Err("alarm activated: NOSPACE".to_owned()),
                None => Ok(()),
            }
        }
        "linearizable_read" => match core.sync_problem() {
            Some(problem) => Err(problem),
            None => read(core, false).await.map_err(|kind| kind.to_string()),
        },
        _ => read(core, true).await.map_err(|kind| kind.to_string()),
    }
}

async fn read(core: &Core, serializable: bool) -> Result<(), ErrorKind> {
    // A check of liveness does not wait for a member that has just started.
    let view = if serializable { core.node.view() } else { core.view(false).await? };
    view.member(core.node.id()).map(drop).map_err(|_| ErrorKind::Corrupt)
}

fn alarms(core: &Core) -> Vec<AlarmMember> {
    core.node.view().alarms().unwrap_or_default()
}

async fn health(core: &Core, method: &Method, query: &str) -> Response<Body> {
    if !matches!(*method, Method::GET | Method::HEAD) {
        return method_not_allowed();
    }
    let query = fields(query);
    let has = |field: &str, value: &str| query.iter().any(|(f, v)| f == field && v == value);
    let serializable = has("serializable", "true");
    let kind = |raised: &AlarmMember| raised.alarm().as_str_name();
    let raised = alarms(core);
    let reason = if let Some(raised) = raised.iter().find(|raised| !has("exclude", kind(raised))) {
        Some(format!("ALARM {}", kind(raised)))
    } else if let Some(problem) = core.disk_problem()
        && !has("exclude", "NOSPACE")
    {
        Some(format!("ALARM NOSPACE: {problem}"))
    } else if let Some(problem) = certificate_problem(&core.config)
        && !has("exclude", "CERTIFICATE")
    {
        Some(format!("CERTIFICATE: {problem}"))
    } else if let Some(problem) = core.sync_problem()
        && !serializable
    {
        Some(format!("DISK: {problem}"))
    } else if !serializable && !core.node.has_leader() {
        Some("RAFT NO LEADER".to_owned())
    } else {
        read(core, serializable).await.err().map(|kind| format!("QGET ERROR:{kind}"))
    };
    core.metrics.count_health_check(reason.is_none());
    let good = if reason.is_none() { "true" } else { "false" };
    let text = json!({"health": good, "reason": reason.clone().unwrap_or_default()}).to_string();
    match reason {
        None => reply(StatusCode::OK, PLAIN, text),
        Some(_) => reply(StatusCode::SERVICE_UNAVAILABLE, PLAIN, text + "\n"),
    }
}
