//! Tests that Debian's Prometheus scrapes a cluster with the files from `rmachine monitoring`, and that the machines
//! keep a history of their metrics.

use metrics_api::{History, Kind};
use serde_json::Value;
use swarm_tests::{Node, eventually, installed};

use crate::cluster::{self, rmachine};
use crate::{fleetctl, write};

/// A unit for the worker. Its container exports the current time as a request counter, so the counter's rate is known.
const WEB: &str = "[Service]
ExecStart=/run/node/docker run --name web -l rmachine.requests=hits_total@:80/cgi-bin/m -v /run/node/www:/www busybox httpd -f -h /www
[X-Fleet]
MachineID=22222222
";
const COUNTER: &str =
    "#!/bin/sh\nprintf 'Content-Type: text/plain\\r\\n\\r\\nhits_total '; cut -d' ' -f1 /proc/uptime\n";
/// A curl command that uses the certificate of Prometheus.
const CURL: &str = "curl -s --cacert out/demo-ca.pem --cert out/demo-cert.pem --key out/demo-key.pem https://127.0.0.1:49153";

#[test]
fn prometheus_fills_every_panel_and_machines_keep_a_history() {
    if installed("prometheus").is_none() {
        return must_run::skip("no prometheus in PATH");
    }
    let Some([manager, worker]) = cluster::start() else { return };
    write(&worker, "www/cgi-bin/m", COUNTER);
    worker.must("chmod +x www/cgi-bin/m");
    write(&manager, "web.service", WEB);
    manager.must(&fleetctl("start web.service"));

    configure(&manager);
    manager.must("setsid -f prometheus --config.file=out/prometheus.yml --storage.tsdb.path=tsdb >>log 2>&1");
    wait_for_data(&manager, "sum(up) == 3");
    wait_for_data(
        &manager,
        r#"rmachine_container_memory_bytes{instance="node2",container="web",unit="web.service"} > 0"#,
    );
    wait_for_data(&manager, r#"rmachine_unit_disk_io_bytes_total{unit="fleet.service"}"#);
    let dashboard: Value = serde_json::from_str(&manager.must("cat out/demo-grafana.json")).unwrap();
    for panel in dashboard["panels"].as_array().unwrap() {
        wait_for_data(
            &manager,
            &panel["targets"][0]["expr"].as_str().unwrap().replace("$__rate_interval", "1m"),
        );
    }
    manager.must(&format!("{CURL}/metrics?machineID=node2 | grep rmachine_ | promtool check metrics"));

    check_history(
        &manager,
        &format!("{CURL}/fleet/v1/metrics/history?machineID=node2"),
        Kind::Unit,
        "web.service",
    );
    check_history(
        &worker,
        "curl -s --unix-socket sock http://engine/metrics/history",
        Kind::Container,
        "web",
    );
    for (request, message) in [
        ("units/web.service -X DELETE", "it may only read"),
        ("metrics/readings", "only managers and administrators"),
        ("metrics/history?kind=pod", "`pod` is not a valid kind"),
        ("metrics/history?machineID=node9", "machine node9 is not registered"),
    ] {
        let response = manager.must(&format!("{CURL}/fleet/v1/{request}"));
        assert!(response.contains(message), "{request}: {response}");
    }
}

/// Writes the monitoring configuration, moves it to `out` and edits it as a user would, and checks that a second run
/// keeps the edit.
fn configure(node: &Node) {
    write(node, "other/prometheus.yml", "scrape_configs: []");
    node.refuses(&rmachine("monitoring -o other"), "does not scrape cluster `demo`");
    assert_eq!(node.must("ls other"), "prometheus.yml");
    node.must(&rmachine("monitoring"));
    node.must("mv demo-monitoring out && sed -i s/15s/2s/ out/prometheus.yml");
    node.must(&rmachine("monitoring --cluster demo -o out"));
    assert_eq!(node.must("grep -c ' 2s' out/prometheus.yml; stat -c %a out/demo-key.pem"), "1\n600");
}

fn wait_for_data(node: &Node, query: &str) {
    let line =
        format!("curl -s 127.0.0.1:9090/api/v1/query --data-urlencode 'query={query}' | grep -c '\"value\"'");
    node.wait_for(&line, "1");
}

fn check_history(node: &Node, request: &str, kind: Kind, name: &str) {
    let has = |points: &[Option<f32>], low: f32, high: f32| {
        points.iter().flatten().any(|it| (low..high).contains(it))
    };
    eventually(request, || {
        let history: History = serde_json::from_str(&node.must(request)).unwrap();
        let Some(web) = history.series.iter().find(|it| it.kind == kind && it.name == name) else {
            return false;
        };
        let machine = &history.series[0];
        [machine, web].iter().all(|series| {
            has(&series.cpu, 1e-6, history.cpus as f32 * 1.1)
                && has(&series.memory, 1e4, history.memory_total as f32)
                && has(&series.requests, 0.8, 1.2)
        }) && has(&machine.disk, 1.0, history.disk_total as f32)
            && has(&web.connections, 0.05, 10.0)
    });
}
