//! Tests the single Docker endpoint for all machines, as served by a swarm's managers and by `swarm manage`.

mod capacity;
mod everyday;
mod failures;
mod logins;
mod manage;

use swarm_tests::Node;

/// The image and command of a container that keeps running, and stops without delay.
const IDLE: &str = "--stop-signal KILL busybox sleep 600";

/// A shell on a node, whose clients are pointed to an endpoint.
struct Client<'a> {
    node: &'a Node,
    variables: String,
}

impl<'a> Client<'a> {
    /// Creates a client that connects to `server` with the certificate of `node`.
    fn new(node: &'a Node, server: &Node) -> Self {
        node.must(
            "mkdir -p keys; cd keys; t=/run/docker/swarm/tls; cp $t/ca.pem .; \
             cp $t/identity.pem cert.pem; cp $t/identity.pem key.pem",
        );
        Self {
            node,
            variables: format!(
                "DOCKER_HOST=tcp://{}:2377 DOCKER_TLS_VERIFY=1 DOCKER_CERT_PATH=$PWD/keys",
                server.address
            ),
        }
    }

    fn line(&self, line: &str) -> String {
        format!("set -e; export {}; {line}", self.variables)
    }

    #[track_caller]
    fn must(&self, line: &str) -> String {
        self.node.must(&self.line(line))
    }

    #[track_caller]
    fn refuses(&self, line: &str, message: &str) {
        self.node.refuses(&self.line(line), message);
    }

    #[track_caller]
    fn wait_for(&self, line: &str, expected: &str) {
        self.node.wait_for(&self.line(line), expected);
    }

    fn wait_until_healthy(&self, machines: usize) {
        self.wait_for("docker info | grep -c 'Status: Healthy'", &machines.to_string());
    }

    /// Creates a container, and returns its machine.
    #[track_caller]
    fn place(&self, flags: &str) -> String {
        self.must(&format!("id=$(docker create {flags}); docker inspect -f '{{{{.Node.Name}}}}' $id"))
    }

    /// The sorted names that `docker ps` shows.
    #[track_caller]
    fn ps(&self, flags: &str) -> String {
        self.must(&format!("docker ps {flags} --format '{{{{.Names}}}}' > ps; sort ps | xargs"))
    }

    /// Changes a setting of the endpoint.
    fn set(&self, name: &str, value: &str) {
        self.node.must(&format!(
            "{} --endpoints https://{}:2377 --cacert keys/ca.pem --cert keys/cert.pem --key keys/key.pem \
             --dial-timeout 30s --command-timeout 30s put /_rmachine/cluster/endpoint/{name} {value}",
            swarm_tests::built("kvctl").display(),
            self.node.address
        ));
    }
}
