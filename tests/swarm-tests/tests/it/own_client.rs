//! Tests that the machine's own `docker` and the stock client produce the same swarm specs from the same command lines.

use std::os::unix::fs::symlink;
use std::path::Path;

use serde_json::Value;
use swarm_tests::{Lab, Node, built};

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/own_client");
const CLIENTS: [&str; 2] = ["docker-current", "ours"];

/// Starts a one-node swarm with both clients, and with the objects that the stack files declare as external.
fn manager(lab: &Lab) -> Node {
    let [node] = lab.swarm();
    std::fs::create_dir_all(node.dir().join("bin")).unwrap();
    symlink(built("engine-cli"), node.dir().join("bin/ours")).unwrap();
    node.must("ours network create -d overlay outside && echo s | ours secret create shared -");
    node.must("echo c | ours config create -l a=b c1 -");
    node
}

fn run(node: &Node, client: &str, line: &str) -> String {
    node.must(&format!("cd {FILES} && GREETING=hi EMPTY= {client} {line}"))
}

fn specs(node: &Node, names: &str) -> Value {
    let lines = node.must(&format!("docker service inspect -f '{{{{json .Spec}}}}' {names}"));
    lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()).collect()
}

#[test]
fn a_stack_is_the_same_whichever_client_deploys_it() {
    let Some(lab) = Lab::new() else { return };
    let node = manager(&lab);
    let deploy =
        |client, files| run(&node, client, &format!("stack deploy -d --resolve-image never {files} s"));
    let objects = || {
        let networks = "docker network inspect -f '{{.Name}} {{.Attachable}} {{.Internal}} {{.Labels}} \
            {{index .Options \"com.docker.network.driver.mtu\"}}' s_front backend s_default";
        node.must(&format!(
            "{networks}; docker secret inspect -f '{{{{json .Spec}}}}' s_password; \
            docker config inspect -f '{{{{json .Spec}}}}' page-1"
        ))
    };
    let all = "s_web s_everything s_agent s_job";
    let web = "docker service ps -q -f desired-state=running s_web";
    for files in ["-c stack.yml", "-c stack.yml -c override.yml"] {
        deploy("ours", files);
        node.wait_for(
            "docker service ls -f name=s_web --format '{{.Replicas}}' | grep -cE '^(1/1|2/2)'",
            "1",
        );
        node.wait_for("docker service inspect s_web | grep -c '\"updating\"'; true", "0");
        let ours = (specs(&node, all), objects(), node.must(web));
        deploy("docker-current", files);
        assert_eq!(ours, (specs(&node, all), objects(), node.must(web)), "{files}");
    }
    for line in [
        "stack ls",
        "stack services s",
        "service ls -q",
        "service ps --format 'table {{.ID}}\t{{.Name}}\t{{.Image}}\t{{.Node}}\t{{.DesiredState}}' s_web",
        "stack ps -q --no-trunc -f name=s_web s",
        "secret ls --format 'table {{.ID}}\t{{.Name}}\t{{.Labels}}'",
        "config ls -q",
    ] {
        let [stock, ours] = CLIENTS.map(|client| run(&node, client, line));
        assert_eq!(ours, stock, "{line}");
    }
    node.must("echo 'services: {web: {image: busybox, deploy: {replicas: 0}}}' | ours stack deploy --prune --resolve-image never -c - s");
    assert_eq!(node.must("ours stack services --format '{{.Name}}' s"), "s_web");
    node.must("ours stack rm --detach=false s");
    assert_eq!(node.must("docker service ls -q; docker secret ls --format '{{.Name}}'"), "shared");
}

#[test]
fn flags_of_services_mean_what_they_mean_to_the_stock_client() {
    let Some(lab) = Lab::new() else { return };
    let node = manager(&lab);
    let lines = std::fs::read_to_string(Path::new(FILES).join("services.txt")).unwrap();
    let [stock, ours] = CLIENTS.map(|client| {
        let step = |line: &str| {
            let (verb, rest) = line.split_once(' ').unwrap();
            let local = if matches!(verb, "create" | "update") { "--no-resolve-image" } else { "" };
            run(&node, client, &format!("service {verb} -d {local} {rest}"));
            let name = rest.trim_start_matches("--name ").split([' ', '=']).next().unwrap();
            let mut spec = specs(&node, name);
            // The stock client shuffles variables in an update.
            if verb != "create"
                && let Some(Value::Array(env)) = spec.pointer_mut("/0/TaskTemplate/ContainerSpec/Env")
            {
                env.sort_by_key(Value::to_string);
            }
            spec
        };
        let specs: Vec<Value> = lines.lines().map(step).collect();
        run(&node, client, "service rm a b c d e");
        specs
    });
    for ((line, stock), ours) in lines.lines().zip(stock).zip(ours) {
        assert_eq!(ours.to_string(), stock.to_string(), "{line}");
    }

    let create = "ours service create --name w --no-resolve-image --stop-grace-period 0s --update-monitor 1s";
    let shown = node
        .must(&format!("{create} --update-failure-action rollback busybox sh -c 'echo hello; sleep 1000'"));
    assert!(shown.ends_with("Service w converged"), "{shown}");
    for flags in ["", "-t --no-task-ids", "--raw", "--no-resolve --no-trunc --details"] {
        let [stock, ours] = CLIENTS.map(|client| run(&node, client, &format!("service logs {flags} w")));
        assert!(ours == stock && ours.ends_with("hello"), "{flags}\n{ours}\n{stock}");
    }
    node.refuses("ours service update --args false w", "was rolled back");
    node.must("ours service scale w=2");
    assert_eq!(node.must("ours service ls --format '{{.Replicas}}'"), "2/2");
    node.refuses("ours service create --isolation process busybox", "unknown flag: --isolation");
}
