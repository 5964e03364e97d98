//! Describes a change to a swarm for the audit log: what it asked for, and how it ended.
//!
//! Only names and numbers are taken from a spec, because its other fields may hold secrets.

use serde_json::Value;
use swarm_api::ServiceSpec;

use crate::audit::Entry;

/// How many digits of a digest or an id are kept, as in `docker images`.
const SHORT_ID: usize = 12;
/// The outcome of a request whose client or server went away before the answer.
pub const INTERRUPTED: &str = "unknown: the request was interrupted";

/// Describes the image and the replicas of a service that is created, updated or removed. `before` is the spec that an
/// update replaces.
pub fn of_service(before: Option<&ServiceSpec>, after: &ServiceSpec) -> String {
    let field = |name: &str, value: fn(&ServiceSpec) -> String| match before.map(value) {
        Some(old) if old != value(after) => format!("{name} {old} -> {}", value(after)),
        _ => format!("{name} {}", value(after)),
    };
    format!("{}, {}", field("replicas", replicas), field("image", image))
}

fn replicas(spec: &ServiceSpec) -> String {
    let mode = &spec.mode;
    if mode.global.is_some() || mode.global_job.is_some() {
        return "global".to_owned();
    }
    let of_job = mode.replicated_job.as_ref().and_then(|job| job.total_completions.or(job.max_concurrent));
    mode.replicated.as_ref().and_then(|it| it.replicas).or(of_job).unwrap_or(1).to_string()
}

/// Returns an image's name with the beginning of its digest or of its pinned id, since a tag may stand for any build.
fn image(spec: &ServiceSpec) -> String {
    let Some(container) = &spec.task_template.container_spec else { return "none".to_owned() };
    let pin = swarm_api::images::pin(container);
    let pinned = (container.image.as_str(), pin.first().map_or("", String::as_str));
    match container.image.split_once('@').unwrap_or(pinned) {
        (name, "") => name.to_owned(),
        (name, id) => format!("{name}@{:.SHORT_ID$}", id.trim_start_matches("sha256:")),
    }
}

/// Completes an entry with the Docker API's answer: its status, and the end of its body. A load reports its images and
/// its errors in a body of JSON lines, after a successful status.
pub fn conclude(entry: &mut Entry, status: u16, body: &[u8]) {
    let text = String::from_utf8_lossy(body);
    let lines: Vec<Value> = text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    let streamed = lines.iter().filter_map(|line| line["stream"].as_str());
    let loaded: Vec<&str> = streamed
        .filter_map(|line| line.strip_prefix("Loaded image: ").or(line.strip_prefix("Loaded image ID: ")))
        .map(str::trim)
        .collect();
    if !loaded.is_empty() {
        entry.details = format!("image {}", loaded.join(", "));
    }
    let is_success = (200..300).contains(&status);
    let key = if is_success { "error" } else { "message" };
    entry.outcome = match lines.iter().find_map(|line| line[key].as_str()) {
        Some(error) => format!("failed: {}", without_quotations(error)),
        None if is_success => "done".to_owned(),
        None => format!("failed with the status {status}"),
    };
}

/// Cuts an error before its first quotation, because errors quote the fields of a spec, such as a variable whose
/// template is not valid.
fn without_quotations(error: &str) -> String {
    error.split_once('"').map_or_else(|| error.to_owned(), |(start, _)| format!("{start}..."))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn spec(image: &str, replicas: u64) -> ServiceSpec {
        let container = json!({"Image": image, "Env": ["PASSWORD=sesame"]});
        let spec = json!({"TaskTemplate": {"ContainerSpec": container}, "Mode": {"Replicated": {"Replicas": replicas}}});
        serde_json::from_value(spec).unwrap()
    }

    #[test]
    fn a_deployment_and_an_outage_look_different() {
        let before = spec("shop:1", 2);
        assert_eq!(of_service(None, &before), "replicas 2, image shop:1");
        assert_eq!(of_service(Some(&before), &spec("shop:1", 0)), "replicas 2 -> 0, image shop:1");
        let after = spec(&format!("shop:2@sha256:{}", "a".repeat(64)), 2);
        assert_eq!(of_service(Some(&before), &after), "replicas 2, image shop:1 -> shop:2@aaaaaaaaaaaa");
    }

    #[test]
    fn the_outcome_comes_from_the_status_or_from_the_stream() {
        let concluded = |status, body: &str| {
            let mut entry = Entry::default();
            conclude(&mut entry, status, body.as_bytes());
            format!("{}|{}", entry.details, entry.outcome)
        };
        assert_eq!(concluded(201, r#"{"ID":"a"}"#), "|done");
        assert_eq!(concluded(502, ""), "|failed with the status 502");
        assert_eq!(
            concluded(400, r#"{"message":"expanding env \"A=sesame{{\""}"#),
            "|failed: expanding env ..."
        );
        let load = "cut}\n{\"stream\":\"Loaded image: shop:2\\n\"}\r\n{\"error\":\"no room\"}\n";
        assert_eq!(concluded(200, load), "image shop:2|failed: no room");
    }
}
