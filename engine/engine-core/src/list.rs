//! Implements the filters and columns of `docker ps`.

use std::collections::BTreeMap;

use engine_types::{Error, Result};
use serde_json::{Value, json};

use crate::filters::Filters;
use crate::lifecycle::State;
use crate::record::Record;
use crate::timestamp;

const KNOWN_FILTERS: [&str; 15] = [
    "ancestor",
    "before",
    "exited",
    "expose",
    "health",
    "id",
    "is-task",
    "isolation",
    "label",
    "name",
    "network",
    "publish",
    "since",
    "status",
    "volume",
];

/// Whether a container passes the filters. `descends` checks whether the container's image is based on a named image.
pub fn matches(record: &Record, filters: &Filters, descends: impl Fn(&str) -> bool) -> bool {
    let state = &record.state;
    let no_labels = BTreeMap::new();
    let labels = record.config.labels.as_ref().unwrap_or(&no_labels);
    let health = state.health.as_ref().map_or("none", |h| h.status.as_str());
    filters.any("id", |v| record.id.starts_with(v))
        && (!filters.has("name")
            || filters.matches_name("name", &[&record.name, &format!("/{}", record.name)]))
        && filters.any("status", |v| state.status() == v)
        && filters.any("health", |v| health == v)
        && filters.any("exited", |v| {
            !state.is_running() && state.started_at != 0 && v.parse() == Ok(state.exit_code())
        })
        && filters.labels("label", labels)
        && filters.any("ancestor", descends)
        && filters.any("volume", |v| {
            record.mounts.iter().any(|m| m.name == v || m.target == v || m.source.as_os_str() == v)
        })
        && filters.any("network", |v| {
            record
                .networks
                .iter()
                .any(|(name, e)| name == v || (e.network_id.starts_with(v) && !v.is_empty()))
        })
        && filters.any("expose", |v| {
            state.is_alive() && record.config.exposed_ports.keys().any(|p| port_matches(p, v))
        })
        && filters.any("publish", |v| {
            let published = record.ports.iter().flat_map(|(port, bindings)| {
                let protocol = port.split_once('/').map_or("tcp", |(_, protocol)| protocol);
                bindings.iter().map(move |binding| format!("{}/{protocol}", binding.host_port))
            });
            published.into_iter().any(|port| port_matches(&port, v))
        })
        && filters
            .any("is-task", |v| matches!(v, "true" | "1") == labels.contains_key("com.docker.swarm.task"))
}

/// Rejects unknown filters and invalid values.
pub fn check_filters(filters: &Filters) -> Result<()> {
    const STATUS: [&str; 7] = ["created", "restarting", "running", "removing", "paused", "exited", "dead"];
    const HEALTH: [&str; 4] = ["starting", "healthy", "unhealthy", "none"];
    filters.check(&KNOWN_FILTERS)?;
    if let Some(bad) = filters.values("status").find(|v| !STATUS.contains(v)) {
        return Err(Error::bad(format!("Invalid filter 'status={bad}'")));
    }
    if let Some(bad) = filters.values("health").find(|v| !HEALTH.contains(v)) {
        return Err(Error::bad(format!("Unrecognised filter value for health: {bad}")));
    }
    if let Some(bad) = filters.values("is-task").find(|v| !matches!(*v, "true" | "false" | "1" | "0")) {
        return Err(Error::bad(format!("Invalid filter 'is-task=[{bad}]'")));
    }
    for key in ["publish", "expose"] {
        for wanted in filters.values(key) {
            let range = wanted.split('/').next().unwrap_or_default();
            if let Some(bad) = range.split('-').find(|number| number.parse::<u16>().is_err()) {
                let all_digits = !bad.is_empty() && bad.bytes().all(|b| b.is_ascii_digit());
                let why = if all_digits { "value out of range" } else { "invalid syntax" };
                return Err(Error::bad(format!(
                    "error while looking up for {key} {wanted}: strconv.ParseUint: parsing {bad:?}: {why}"
                )));
            }
        }
    }
    if let Some(bad) = filters.values("exited").find(|v| v.parse::<i32>().is_err()) {
        return Err(Error::bad(format!("strconv.Atoi: parsing {bad:?}: invalid syntax")));
    }
    Ok(())
}

/// Whether a port such as `80/tcp` matches a filter such as `80`, `80/tcp` or `80-90/tcp`.
fn port_matches(port: &str, wanted: &str) -> bool {
    let (range, protocol) = wanted.split_once('/').unwrap_or((wanted, "tcp"));
    let (low, high) = range.split_once('-').unwrap_or((range, range));
    let Some((number, own)) = port.split_once('/') else { return false };
    let read = |t: &str| t.parse::<u16>().ok();
    match (read(number), read(low), read(high)) {
        (Some(n), Some(low), Some(high)) => own == protocol && (low..=high).contains(&n),
        _ => false,
    }
}

/// The command line, quoted as Docker does.
pub fn command(record: &Record) -> String {
    if record.args.is_empty() {
        return record.path.clone();
    }
    let quoted =
        record.args.iter().map(|arg| if arg.contains(' ') { format!("'{arg}'") } else { arg.clone() });
    format!("{} {}", record.path, quoted.collect::<Vec<_>>().join(" "))
}

/// Exposed and published ports, in order.
pub fn ports(record: &Record) -> Vec<Value> {
    let mut shown = Vec::new();
    if !record.state.is_alive() {
        return shown;
    }
    let mut by_port: BTreeMap<(u16, String), Vec<(String, u16)>> = BTreeMap::new();
    let split = |port: &str| {
        let (number, protocol) = port.split_once('/')?;
        Some((number.parse::<u16>().ok()?, protocol.to_owned()))
    };
    if !record.networks.is_empty() && !matches!(record.host.network(), "host" | "none") {
        for key in record.config.exposed_ports.keys().filter_map(|p| split(p)) {
            by_port.entry(key).or_default();
        }
    }
    for (port, bindings) in &record.ports {
        let Some(key) = split(port) else { continue };
        let list = by_port.entry(key).or_default();
        list.extend(bindings.iter().filter_map(|b| Some((b.host_ip.clone(), b.host_port.parse().ok()?))));
    }
    for ((private, protocol), bindings) in by_port {
        if bindings.is_empty() {
            shown.push(json!({ "PrivatePort": private, "Type": protocol }));
        }
        for (ip, public) in bindings {
            shown.push(json!({ "IP": ip, "PrivatePort": private, "PublicPort": public, "Type": protocol }));
        }
    }
    shown
}

/// Formats the status column, such as `Up 3 minutes (healthy)` or `Exited (1) 2 days ago`.
pub fn status_text(state: &State, now: i64) -> String {
    let ago = |then: i64| timestamp::in_words(now - then);
    if state.is_running() {
        if state.is_paused() {
            return format!("Up {} (Paused)", ago(state.started_at));
        }
        if state.is_restarting() {
            return format!("Restarting ({}) {} ago", state.exit_code(), ago(state.finished_at));
        }
        let health = match state.health.as_ref().map(|h| h.status.as_str()) {
            Some("starting") => " (health: starting)".to_owned(),
            Some(status) => format!(" ({status})"),
            None => String::new(),
        };
        return format!("Up {}{health}", ago(state.started_at));
    }
    match state.status() {
        "removing" => "Removal In Progress".into(),
        "created" => "Created".into(),
        _ if state.finished_at == 0 => String::new(),
        _ => format!("Exited ({}) {} ago", state.exit_code(), ago(state.finished_at)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statuses_in_words() {
        let s: i64 = 1_000_000_000;
        let stored = |state: Value| serde_json::from_value::<State>(state).unwrap();
        let state = stored(json!({ "running": true, "started_at": 10 * s }));
        assert_eq!(status_text(&state, 15 * s), "Up 5 seconds");
        let state = stored(json!({ "running": true, "paused": true, "started_at": 10 * s }));
        assert_eq!(status_text(&state, 15 * s), "Up 5 seconds (Paused)");
        let state = stored(json!({ "exit_code": 3, "started_at": s, "finished_at": 10 * s }));
        assert_eq!(status_text(&state, 70 * s), "Exited (3) About a minute ago");
        assert_eq!(status_text(&State::default(), s), "Created");
    }

    #[test]
    fn commands_are_quoted_once() {
        let args = ["-c".to_owned(), "echo 'a b'".to_owned()].to_vec();
        let record = Record { path: "sh".into(), args, ..Record::default() };
        assert_eq!(command(&record), "sh -c 'echo 'a b''");
    }

    #[test]
    fn ports_and_ranges() {
        assert!(port_matches("80/tcp", "80") && port_matches("80/udp", "70-90/udp"));
        assert!(!port_matches("80/tcp", "80/udp") && !port_matches("80/tcp", "x"));
    }
}
