//! Formats metrics as the Table that `kubectl get` requests, with the same columns as metrics-server. This module does
//! no I/O.

use serde_json::{Value, json};

const VERSION: &str = "meta.k8s.io/v1";

/// Returns whether the first JSON media type in an `Accept` header asks for a Table.
pub(super) fn is_requested(accept: &str) -> bool {
    let json = accept.split(',').find(|kind| kind.trim().starts_with("application/json")).unwrap_or_default();
    ["as=Table", "v=v1", "g=meta.k8s.io"].iter().all(|wanted| json.split(';').any(|it| it.trim() == *wanted))
}

/// Converts a list or a single object to a Table. Anything else, such as an error, is returned unchanged.
pub(super) fn of(answer: Value, query: &str) -> Value {
    let items = match answer["kind"].as_str() {
        Some("PodMetrics" | "NodeMetrics") => std::slice::from_ref(&answer),
        Some("PodMetricsList" | "NodeMetricsList") => {
            answer["items"].as_array().map_or(&[][..], Vec::as_slice)
        }
        _ => return answer,
    };
    let row = |item: &Value| {
        let object = match query.split('&').find_map(|pair| pair.strip_prefix("includeObject=")) {
            Some("Object") => item.clone(),
            Some("None") => Value::Null,
            _ => {
                json!({"apiVersion": VERSION, "kind": "PartialObjectMetadata", "metadata": item["metadata"]})
            }
        };
        let cpu = total(item, "cpu", "n");
        let memory = total(item, "memory", "Ki");
        json!({"cells": [item["metadata"]["name"], cpu, memory, item["window"]], "object": object})
    };
    let columns = [("Name", "name"), ("cpu", "quantity"), ("memory", "quantity"), ("Window", "duration")]
        .map(|(name, format)| json!({"name": name, "type": "string", "format": format}));
    let rows: Vec<Value> = items.iter().map(row).collect();
    json!({"apiVersion": VERSION, "kind": "Table", "metadata": {}, "columnDefinitions": columns, "rows": rows})
}

/// Returns a node's usage of `resource` or, for a pod, the total usage of its containers.
fn total(item: &Value, resource: &str, unit: &str) -> String {
    let parts = item["containers"].as_array().map_or(std::slice::from_ref(item), Vec::as_slice);
    let amount = |part: &Value| part["usage"][resource].as_str()?.strip_suffix(unit)?.parse::<u128>().ok();
    format!("{}{unit}", parts.iter().filter_map(amount).sum::<u128>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_adds_up_the_containers() {
        assert!(is_requested("application/json;as=Table;v=v1;g=meta.k8s.io,application/json"));
        assert!(!is_requested("application/json, */*"));
        let container = json!({"usage": {"cpu": "5n", "memory": "2Ki"}});
        let pod = json!({"kind": "PodMetrics", "metadata": {"name": "a"}, "window": "10s", "containers": [container, container]});
        let table = of(json!({"kind": "PodMetricsList", "items": [pod]}), "");
        assert_eq!(table["rows"][0]["cells"], json!(["a", "10n", "4Ki", "10s"]));
        assert_eq!(of(pod.clone(), "includeObject=Object")["rows"][0]["object"], pod);
        assert_eq!(of(json!({"kind": "Status"}), ""), json!({"kind": "Status"}));
    }
}
