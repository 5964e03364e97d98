//! The rows for credentials that own a stack: each route that names an object of a stack is tried with a real object.

use access_core::Role;
use access_core::stacks::STACK_LABEL;
use access_core::table::{Api, ROWS, Row};

use super::super::IMPORT_BUSYBOX;
use super::Cloud;

/// Returns whether the owner of the named object decides about a route that the role `deploy` may use. A new change or
/// log of Docker's API counts as such a route, so it cannot be added without a rule for stacks.
pub(super) fn names_object(row: &Row, (method, pattern): (&str, &str)) -> bool {
    // A login names no object. The names of images are in an archive, which swarm-tests' `access::stacks` sends.
    let is_change = !["GET", "HEAD"].contains(&method) && !["/auth", "/images/load"].contains(&pattern);
    row.api == Api::Docker && row.is_open_to(Role::Deploy) && (is_change || pattern.ends_with("/logs"))
}

/// One object of each kind in a stack.
pub(super) struct Objects<'a> {
    stack: &'a str,
    task: String,
    container: String,
}

impl<'a> Objects<'a> {
    pub(super) fn create(cloud: &Cloud, stack: &'a str) -> Self {
        let label = format!("--label {STACK_LABEL}={stack}");
        cloud.ok(&format!(
            "rmachine ssh a 'set -e; {IMPORT_BUSYBOX}; docker network create -d overlay {label} {stack}_it
             for kind in secret config; do echo a | docker $kind create {label} {stack}_it -; done
             docker service create -d --no-resolve-image --constraint node.role==manager {label} --name {stack}_it box busybox sleep 9999'"
        ));
        let container = format!("rmachine ssh a docker ps -q -f name={stack}_it | grep .");
        cloud.eventually(&container);
        let task = cloud.ok(&format!("rmachine ssh a docker service ps -q {stack}_it"));
        Self { stack, task, container: cloud.ok(&container) }
    }

    /// Sends the routes as the owner of the stack `team`. Returns a line for each answer that is wrong.
    pub(super) fn try_routes(&self, cloud: &Cloud, team: &str) -> Vec<String> {
        let stack = self.stack;
        let name = format!("{stack}_it");
        let mut wrong = Vec::new();
        for row in ROWS {
            for (method, pattern) in row.routes().filter(|route| names_object(row, *route)) {
                let (object, more) = match pattern.split('/').nth(1).unwrap() {
                    "tasks" => (&self.task, ""),
                    "containers" => (&self.container, ""),
                    "networks" => (&name, r#","Driver":"overlay""#),
                    "services" | "secrets" | "configs" => (&name, ""),
                    _ => panic!("{method} {pattern} has no row for two teams' stacks"),
                };
                let path = pattern.replace("**", "*").replace('*', object);
                let body = format!(r#"{{"Name":"{name}","Labels":{{"{STACK_LABEL}":"{stack}"}}{more}}}"#);
                // The engine refuses this API version, so a change that passes the access check has no effect.
                let request = if method == "GET" {
                    "?stdout=1'".to_owned()
                } else {
                    format!("' -X {method} --json '{body}'")
                };
                let version = if method == "GET" { "1.41" } else { "1.1" };
                for port in row.api.ports() {
                    let answer = cloud.ok(&format!(
                        "curl -sk --http1.1 -m 60 -w ' %{{http_code}}' --cert {team}/cluster.pem \
                         https://$(cat manager):{port}'/v{version}{path}{request}"
                    ));
                    let is_right = if team == stack {
                        !answer.ends_with("403") && !answer.ends_with("503")
                    } else {
                        answer.ends_with("403")
                            && answer.contains(&format!("a credential for the stack {team}"))
                    };
                    wrong.extend(
                        (!is_right).then(|| format!("{team} on port {port}: {method} {path}: {answer}")),
                    );
                }
            }
        }
        wrong
    }
}
