//! Tests the `swarm` program with engines that are not in a swarm.

use swarm_tests::{Lab, built};

use super::Client;

const CERTIFICATES: &str = "set -e; mkdir keys; cd keys
new='openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256'
$new -subj /CN=ca -keyout ca-key.pem -out ca.pem
$new -subj /CN=all -keyout key.pem -out cert.pem -CA ca.pem -CAkey ca-key.pem -addext basicConstraints=CA:FALSE \
    -addext subjectAltName=IP:192.168.77.1,IP:192.168.77.2";

#[test]
fn manage_serves_the_engines_of_a_token_or_a_file() {
    let Some(lab) = Lab::new() else { return };
    let directory = tempfile::tempdir().unwrap();
    let keys = directory.path().join("keys").display().to_string();
    let tls =
        format!("--tlsverify --tlscacert {keys}/ca.pem --tlscert {keys}/cert.pem --tlskey {keys}/key.pem");
    let engine = format!("#!/bin/sh\nexec {} \"$@\" -H tcp://0.0.0.0:2376 {tls}", built("engined").display());
    let setup = format!("{CERTIFICATES}; echo '{engine}' > ../engine; chmod +x ../engine");
    let output =
        std::process::Command::new("sh").args(["-c", &setup]).current_dir(&directory).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let nodes = [(); 2].map(|()| lab.node_of(&directory.path().join("engine")));
    let host = &nodes[0];
    let swarm = built("swarm").display().to_string();
    let start = |line: &str| host.must(&format!("setsid -f {swarm} {line} >> log 2>&1"));

    let token = format!("token://{}", host.must(&format!("{swarm} create")));
    for node in &nodes {
        start(&format!("join --advertise {}:2376 {token}", node.address));
    }
    host.wait_for(&format!("{swarm} list {token}"), "192.168.77.1:2376\n192.168.77.2:2376");
    start(&format!("manage -H :3376 {tls} --cluster-opt swarm.timeout=60s {token}"));
    let variables =
        format!("DOCKER_HOST=tcp://192.168.77.1:3376 DOCKER_TLS_VERIFY=1 DOCKER_CERT_PATH={keys}");
    let client = Client { node: host, variables };
    client.wait_until_healthy(2);
    assert_eq!([client.place("busybox"), client.place("busybox")], ["node1", "node2"]);
    assert_eq!(client.must("echo in | docker run -i -e constraint:node==node2 busybox cat"), "in");
    host.fails(&format!("curl -sS --cacert {keys}/ca.pem https://192.168.77.1:3376/_ping"));

    host.must("printf '192.168.77.1:2376\\n192.168.77.1:1 # nothing listens' > list");
    let manage = format!(
        "manage --engine-cert-path {keys} --strategy binpack --cluster-opt swarm.timeout=60s file://list"
    );
    host.refuses(&format!("{swarm} {manage}"), "would open engines that demand a certificate");
    start(&format!("{manage} -H unix://cluster.sock"));
    let client = Client { node: host, variables: "DOCKER_HOST=unix://$PWD/cluster.sock".to_owned() };
    client.wait_until_healthy(1);
    start("join --addr 192.168.77.2:2376 file://list");
    client.wait_until_healthy(2);
    assert_eq!(client.place("busybox"), "node2");

    for (line, message) in [
        ("list", "discovery required"),
        ("list token://unknown", "`swarm create` makes a token"),
        ("join --addr node1 file://list", "ip:port"),
        ("manage --strategy best file://list", "use spread, binpack or random"),
    ] {
        host.refuses(&format!("{swarm} {line}"), message);
    }
}
