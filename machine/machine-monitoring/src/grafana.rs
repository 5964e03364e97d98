//! Generates the Grafana dashboard, with one graph for each entry of [`PANELS`].

use serde_json::{Value, json};

const COLUMNS: usize = 3;
const WIDTH: usize = 24 / COLUMNS;
const HEIGHT: usize = 8;

/// The title, unit, legend label and query of each graph. `{}` selects the cluster; `[]` is Grafana's rate interval.
#[rustfmt::skip]
const PANELS: &[[&str; 4]] = &[
    ["Machines: reachable", "bool_yes_no", "instance", "min by (instance) (up{})"],
    ["Machines: CPU", "percentunit", "instance", "rate(rmachine_machine_cpu_seconds_total{}[]) / rmachine_machine_cpus{}"],
    ["Machines: memory", "percentunit", "instance", "rmachine_machine_memory_bytes{} / rmachine_machine_memory_capacity_bytes{}"],
    ["Machines: disk space", "percentunit", "instance", "rmachine_machine_disk_bytes{} / rmachine_machine_disk_capacity_bytes{}"],
    ["Machines: disk I/O", "Bps", "instance", "rate(rmachine_machine_disk_io_bytes_total{}[])"],
    ["Machines: accepted connections", "cps", "instance", "rate(rmachine_machine_connections_total{}[])"],
    ["Units: cores", "short", "unit", "topk(10, sum by (unit) (rate(rmachine_unit_cpu_seconds_total{}[])))"],
    ["Units: memory", "bytes", "unit", "topk(10, sum by (unit) (rmachine_unit_memory_bytes{}))"],
    ["Units: requests", "reqps", "unit", "topk(10, sum by (unit) (rate(rmachine_unit_requests_total{}[])))"],
    ["Containers: cores", "short", "container", "topk(10, sum by (container) (rate(rmachine_container_cpu_seconds_total{}[])))"],
    ["Containers: memory", "bytes", "container", "topk(10, sum by (container) (rmachine_container_memory_bytes{}))"],
    ["Containers: requests", "reqps", "container", "topk(10, sum by (container) (rate(rmachine_container_requests_total{}[])))"],
    ["Containers: network", "Bps", "container", "topk(10, sum by (container) (rate(rmachine_container_network_bytes_total{}[])))"],
    ["Machines: containers", "short", "instance", "count by (instance) (rmachine_container_memory_bytes{})"],
    ["Fleet: API requests", "reqps", "instance", "rate(fleet_api_request_count_total{}[])"],
    ["Store: has a leader", "bool_yes_no", "instance", "etcd_server_has_leader{}"],
    ["Store: share of its quota", "percentunit", "instance", "etcd_mvcc_db_total_size_in_bytes{} / etcd_server_quota_backend_bytes{}"],
    ["Store: sync time, 99th percentile", "s", "instance", "histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{}[]))"],
];

/// Returns the dashboard as JSON that Grafana can import or provision. The data source is a dashboard variable, so the
/// user does not have to edit the JSON.
pub fn dashboard(cluster: &str) -> String {
    let dashboard = json!({
        "title": format!("rmachine: {cluster}"),
        "tags": ["rmachine"],
        "schemaVersion": 36,
        "time": { "from": "now-6h", "to": "now" },
        "refresh": "30s",
        "templating": {
            "list": [{ "name": "datasource", "label": "Data source", "type": "datasource", "query": "prometheus" }],
        },
        "panels": (0..PANELS.len()).map(|index| panel(cluster, index)).collect::<Value>(),
    });
    format!("{dashboard:#}\n")
}

fn panel(cluster: &str, index: usize) -> Value {
    let [title, unit, label, query] = PANELS[index];
    let query =
        query.replace("{}", &format!("{{cluster=\"{cluster}\"}}")).replace("[]", "[$__rate_interval]");
    json!({
        "id": index + 1,
        "title": title,
        "type": "timeseries",
        "datasource": { "type": "prometheus", "uid": "${datasource}" },
        "gridPos": { "x": index % COLUMNS * WIDTH, "y": index / COLUMNS * HEIGHT, "w": WIDTH, "h": HEIGHT },
        "fieldConfig": { "defaults": { "unit": unit, "min": 0 }, "overrides": [] },
        "targets": [{ "refId": "A", "expr": query, "legendFormat": format!("{{{{{label}}}}}") }],
    })
}
