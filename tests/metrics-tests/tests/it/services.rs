//! Tests that a swarm service scales by a metric that it exports, before and after the swarm's leader loses power.

use swarm_tests::{Lab, Node};

use crate::{SOCKET, fleetctl};

const REPLICAS: &str = "docker service ls --format '{{.Replicas}}'";
const POLICY: [&str; 6] = [
    "max=3",
    r#"metric=jobs{queue="a"}"#,
    "metric-target=10",
    "metric-url=:80/m",
    "interval=1s",
    "down-delay=2s",
];

fn export(nodes: &[Node], jobs: u32) {
    for node in nodes {
        let page = format!("jobs{{queue=\"a\"}} {jobs}\njobs{{queue=\"b\"}} 999");
        node.must(&format!("mkdir -p /run/www; echo '{page}' >/run/page; mv /run/page /run/www/m"));
    }
}

fn leads(node: &Node) -> bool {
    let line = format!(
        "curl -s --unix-socket {SOCKET} http://fleet/metrics | grep '^fleet_engine_leader_start_time [1-9]'"
    );
    node.shell(&line).status.success()
}

#[test]
fn a_service_follows_its_metric_through_a_change_of_leader() {
    let Some(lab) = Lab::new() else { return };
    let mut nodes = lab.swarm_with_managers::<3>(3);
    export(&nodes, 30);
    let labels = POLICY.map(|setting| format!("-l 'rmachine.autoscale.{setting}'")).join(" ");
    let create = format!(
        "docker service create -d --name web --init {labels} --mount type=bind,src=/run/www,dst=/www"
    );
    nodes[0].refuses(
        &format!("{create} -l rmachine.autoscale.cpu=lots busybox"),
        "cpu: `lots` is not a percentage",
    );
    nodes[0].refuses(&format!("{create} --mode global busybox"), "only replicated services");
    nodes[0].must(&format!("{create} busybox httpd -f -h /www"));
    nodes[0].wait_for(REPLICAS, "3/3");
    assert_eq!(nodes[0].must("docker service inspect -f '{{json .PreviousSpec}}' web"), "null");
    nodes[0].wait_for("docker node ls | grep -cE 'Leader|Reachable'", "3");

    swarm_tests::eventually("the first node leads", || {
        nodes.rotate_left(1);
        leads(&nodes[0])
    });
    nodes[0].power_off();
    export(&nodes[1..], 1);
    let survivor = &nodes[1];
    survivor.wait_for("docker service inspect -f '{{.Spec.Mode.Replicated.Replicas}}' web", "1");
    survivor.wait_for("docker service ps -q -f desired-state=running web | wc -l", "1");
    let steps = survivor.must(&fleetctl("autoscale web"));
    assert!(steps.contains(r#"from 1 to 3: jobs{queue="a"} 30 is above the target of 10"#), "{steps}");
    assert!(
        steps.ends_with(r#"to 1: jobs{queue="a"} 1 is below the target of 10, and has been for 2s"#),
        "{steps}"
    );
    assert_eq!(steps.matches("is above").count(), 1, "{steps}");

    survivor.must("docker service rm web");
    survivor.wait_for(&fleetctl("--format json autoscale"), "[]");
}
