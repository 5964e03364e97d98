//! Generates Prometheus' scrape configuration. The targets are in a separate file, whose changes Prometheus picks up
//! without a reload.

use serde_json::{Value, json};

/// A daemon to scrape.
pub struct Target {
    /// The value of the `job` label: `fleet` or `etcd`. etcd's own dashboards and alerts expect the job name `etcd`.
    pub job: &'static str,
    /// The label `instance`. It is the machine's name, which stays the same when forwarded ports change.
    pub machine: String,
    /// The address to scrape, as `HOST:PORT`.
    pub address: String,
    /// The id or host name of the machine to scrape, if `address` belongs to another member that forwards the request.
    pub forward_to: Option<String>,
}

/// Renders `prometheus.yml`. It names its files relative to itself, so the directory can be moved or mounted.
pub fn configuration(cluster: &str) -> String {
    format!(
        r#"# Written once by `rmachine monitoring`; later runs update only the files that it names.
scrape_configs:
  - job_name: "rmachine-{cluster}"
    scrape_interval: 15s
    scheme: https
    tls_config:
      ca_file: "{cluster}-ca.pem"
      cert_file: "{cluster}-cert.pem"
      key_file: "{cluster}-key.pem"
    file_sd_configs:
      - files: ["{cluster}-targets.json"]
"#
    )
}

/// Renders `CLUSTER-targets.json`.
pub fn targets(cluster: &str, targets: &[Target]) -> String {
    let group = |target: &Target| {
        let mut labels = json!({ "cluster": cluster, "job": target.job, "instance": target.machine });
        if let Some(machine) = &target.forward_to {
            labels["__param_machineID"] = json!(machine);
        }
        json!({ "targets": [target.address], "labels": labels })
    };
    format!("{:#}\n", targets.iter().map(group).collect::<Value>())
}
