//! Creates the default objects of a new cluster. This happens only once, so the user is free to change or delete them.
//!
//! The ConfigMap `kube-system/rmachine-addons` records what was created. If the user removes a key from it, the
//! corresponding object is created again. The entry `load-balancer: "off"` leaves LoadBalancer Services to another
//! implementation.

use std::net::Ipv4Addr;

use kube_client::Snapshot;
use kube_client::objects::{Service, Untyped};
use kube_core::Settings;
use serde_json::{Value, json};

use crate::writes::Write;
use crate::{dns_endpoints, metrics, volumes};

const CONFIG_MAPS: &str = "/api/v1/namespaces/kube-system/configmaps";
const SERVICES: &str = "/api/v1/namespaces/kube-system/services";
pub(crate) const API_SERVICES: &str = "/apis/apiregistration.k8s.io/v1/apiservices";
const RECORD: &str = "rmachine-addons";
const METRICS_SERVICE: &str = "rmachine-metrics";

pub(crate) fn record_watch() -> String {
    format!("{CONFIG_MAPS}?fieldSelector=metadata.name%3D{RECORD}")
}

pub(crate) fn has_load_balancer(record: &Snapshot<Untyped>) -> bool {
    record.iter().all(|record| record.fields["data"]["load-balancer"] != "off")
}

pub(crate) fn plan(
    record: &Snapshot<Untyped>,
    api: &Snapshot<Untyped>,
    services: &Snapshot<Service>,
    settings: &Settings,
) -> Vec<Write> {
    let Some(record) = record.iter().next() else {
        let record = json!({"metadata": {"name": RECORD}, "data": {"load-balancer": "on"}});
        return vec![Write::Create(CONFIG_MAPS.into(), record)];
    };
    let is_recorded = |key: &str| record.fields["data"].get(key).is_some();
    let then_record = |mut writes: Vec<Write>, key: &str, value: Option<&str>| {
        writes.push(Write::Patch(format!("{CONFIG_MAPS}/{RECORD}"), json!({"data": {key: value}})));
        Write::Sequence(writes)
    };
    let mut plan = Vec::new();
    if !is_recorded("kube-dns") {
        // Check first, because creating the Service twice fails with an address-in-use error rather than a conflict.
        let is_missing = services.get(dns_endpoints::SERVICE).is_none();
        let create = is_missing.then(|| Write::Create(SERVICES.into(), dns_service(settings.dns_address())));
        plan.push(then_record(Vec::from_iter(create), "kube-dns", Some("created")));
    }
    if !is_recorded("storage-class") {
        let create = Write::Create(volumes::CLASSES.into(), storage_class());
        plan.push(then_record(vec![create], "storage-class", Some("created")));
    }
    for version in settings.version.metrics_apis() {
        let name = format!("{version}.metrics.k8s.io");
        let key =
            if version == "v1beta1" { "metrics-api".to_owned() } else { format!("metrics-api-{version}") };
        let backend = api.get(&name).map(|api| &api.fields["spec"]["service"]);
        match (backend.filter(|backend| backend["name"] != METRICS_SERVICE), is_recorded(&key)) {
            (None, false) if api.is_synced() => {
                plan.push(then_record(metrics_api(&name, version), &key, Some("created")))
            }
            // metrics-server has taken over. Its manifest names no port, so `kubectl apply` has left our port in place.
            // Clear the record, so that our API is created again if metrics-server's is deleted.
            (Some(theirs), true) => {
                let reset = || {
                    Write::Patch(
                        format!("{API_SERVICES}/{name}"),
                        json!({"spec": {"service": {"port": 443}}}),
                    )
                };
                let reset = (theirs["port"] == metrics::PORT).then(reset);
                plan.push(then_record(Vec::from_iter(reset), &key, None));
            }
            _ => {}
        }
    }
    plan
}

fn dns_service(address: Ipv4Addr) -> Value {
    let ports =
        dns_endpoints::PORTS.map(|(name, protocol)| json!({"name": name, "protocol": protocol, "port": 53}));
    let labels = json!({"k8s-app": "kube-dns", "kubernetes.io/cluster-service": "true", "kubernetes.io/name": "KubeDNS"});
    json!({
        "metadata": {"name": "kube-dns", "labels": labels},
        "spec": {"clusterIP": address.to_string(), "internalTrafficPolicy": "Local", "ports": ports},
    })
}

fn storage_class() -> Value {
    json!({
        "metadata": {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
        "provisioner": volumes::PROVISIONER, "volumeBindingMode": "WaitForFirstConsumer", "reclaimPolicy": "Delete",
    })
}

/// Returns the writes that register the metrics API. Each API server calls its local kubed, so the API depends on no
/// other machine and no Service. The APIService has no `caBundle`, because the call stays on loopback. A `caBundle`
/// would also make the API server reject metrics-server's manifest, which users may apply.
fn metrics_api(name: &str, version: &str) -> Vec<Write> {
    let service = json!({
        "metadata": {"name": METRICS_SERVICE},
        "spec": {"type": "ExternalName", "externalName": "127.0.0.1"},
    });
    let api = json!({
        "metadata": {"name": name},
        "spec": {
            "group": "metrics.k8s.io", "version": version, "groupPriorityMinimum": 100, "versionPriority": 100,
            "service": {"namespace": "kube-system", "name": METRICS_SERVICE, "port": metrics::PORT},
            "insecureSkipTLSVerify": true,
        },
    });
    vec![Write::Create(SERVICES.into(), service), Write::Create(API_SERVICES.into(), api)]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot;

    fn planned(recorded: &[&str], backend: Option<Value>) -> Vec<Write> {
        planned_for(36, recorded, backend)
    }

    fn planned_for(minor: u16, recorded: &[&str], backend: Option<Value>) -> Vec<Write> {
        let data: Value = recorded.iter().map(|key| (*key, "created")).collect();
        let record = snapshot(&[json!({"metadata": {"name": RECORD}, "data": data})]);
        let name = "v1beta1.metrics.k8s.io";
        let api = backend.map(|backend| json!({"metadata": {"name": name}, "spec": {"service": backend}}));
        let settings = Settings::new("k", kube_core::Version { minor, patch: 0 });
        plan(&record, &snapshot(api.as_slice()), &snapshot(&[]), &settings)
    }

    #[test]
    fn an_upgrade_to_1_37_adds_v1_of_the_metrics() {
        let plan = planned_for(37, &["kube-dns", "storage-class", "metrics-api"], None);
        let [Write::Sequence(writes)] = &plan[..] else { panic!("{plan:?}") };
        let [_, Write::Create(_, api), Write::Patch(_, record)] = &writes[..] else { panic!("{plan:?}") };
        assert_eq!(api["metadata"]["name"], "v1.metrics.k8s.io");
        assert_eq!(*record, json!({"data": {"metrics-api-v1": "created"}}));
    }

    #[test]
    fn what_the_user_deleted_is_not_created_again() {
        assert_eq!(planned(&[], None).len(), 3);
        assert_eq!(planned(&["kube-dns", "storage-class", "metrics-api"], None), []);
    }

    #[test]
    fn metrics_server_takes_over_and_hands_back() {
        let theirs = |port: u16| Some(json!({"name": "metrics-server", "port": port}));
        let plan = planned(&["kube-dns", "storage-class", "metrics-api"], theirs(metrics::PORT));
        let [Write::Sequence(writes)] = &plan[..] else { panic!("{plan:?}") };
        let [Write::Patch(_, api), Write::Patch(_, record)] = &writes[..] else { panic!("{plan:?}") };
        assert_eq!(api["spec"]["service"]["port"], 443);
        assert_eq!(*record, json!({"data": {"metrics-api": null}}));
        assert_eq!(planned(&["kube-dns", "storage-class"], theirs(443)), []);
        assert_eq!(planned(&["kube-dns", "storage-class"], None).len(), 1);
    }
}
