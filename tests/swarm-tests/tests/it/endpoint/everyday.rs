//! Tests the stock Docker client and docker-compose against a manager and a worker.

use swarm_tests::{Lab, Node, installed};

use super::{Client, IDLE};

const COMPOSE_FILE: &str = r#"version: "2.4"
services:
  db:
    image: busybox
    command: httpd -f -h /data
    stop_signal: KILL
    volumes: ["data:/data"]
    environment: ["constraint:node==node2"]
  web:
    image: busybox
    command: sleep 600
    stop_signal: KILL
    ports: ["8080:80"]
volumes:
  data:
"#;

fn patient_client(manager: &Node) -> Client<'_> {
    let client = Client::new(manager, manager);
    client.set("timeout", "60s");
    client.wait_until_healthy(2);
    client
}

#[test]
fn docker_acts_on_all_machines() {
    let Some(lab) = Lab::new() else { return };
    let [manager, worker] = lab.swarm();
    let client = patient_client(&manager);
    client.must(&format!("docker run -d --name ant {IDLE}; docker run -d --name bee -p 81:80 {IDLE}"));
    assert_eq!(client.ps(""), "node1/ant node2/bee");
    assert_eq!(worker.must("docker ps --format '{{.Names}}'"), "bee");
    containers(&client);
    placement(&client);
    images(&client, &worker);
    registry(&client, &worker);
    volumes_and_networks(&client);
    rights(&manager, &worker);
}

fn containers(client: &Client<'_>) {
    for flags in ["-f node=node2", "--latest", "-f since=ant"] {
        assert_eq!(client.ps(flags), "node2/bee", "{flags}");
    }
    assert_eq!(client.must("docker port node2/bee 80 | head -1"), "192.168.77.2:81");
    assert_eq!(client.must("head -c 3000000 /dev/zero | docker exec -i bee cat | wc -c"), "3000000");
    let run = "echo in | docker run -i --name cow -e constraint:node==node2 busybox sh -c 'cat; env | grep const; exit 3'";
    assert_eq!(client.must(&format!("{run} || echo $?; docker logs cow; docker rm cow")), "in\n3\nin\ncow");
    assert_eq!(client.must("echo text > f; docker cp f bee:/f; docker cp bee:/f - | tar -xO"), "text");
    client.refuses("docker create --name bee -e constraint:node==node1 busybox", "already in use");
    client.refuses("docker rename ant bee", "already in use");
    client.refuses("docker logs missing", "No such container: missing");
    let events = r#"docker events --since 1 --until $(date +%s.%N) -f event=start \
        --format '{{index .Actor.Attributes "node.name"}}/{{.Actor.Attributes.name}}' | sort | xargs"#;
    assert_eq!(client.must(events), "node1/ant node2/bee node2/cow");
}

fn placement(client: &Client<'_>) {
    client.must("docker node update --label-add disk=ssd node2");
    for flags in ["-e constraint:disk==s*", "-e affinity:container==bee", "--volumes-from node2/bee"] {
        assert_eq!(client.place(&format!("{flags} busybox")), "node2", "{flags}");
    }
    client.refuses("docker create -m 900t busybox", "no resources available");
    client.set("strategy", "binpack");
    assert_eq!(client.place("busybox"), "node2");
    assert_eq!(client.place("-p 81:80 busybox"), "node1");
    client.refuses("docker create -p 81:80 busybox", "node1 has another container on port 81/tcp");
    client.set("strategy", "best");
    client.refuses("docker create busybox", "endpoint/strategy of the store: `best` is not a strategy");
    client.set("strategy", "spread");
    client.must("docker node update --availability pause node1");
    assert_eq!(client.place("busybox"), "node2");
    client.must("docker node update --availability active node1; docker container prune -f");
    assert_eq!(client.ps("-a"), "node1/ant node2/bee");
}

fn images(client: &Client<'_>, worker: &Node) {
    let build = |word: &str, flags: &str| {
        client.must(&format!("printf 'FROM busybox\\nCMD echo {word}' | docker build -t app {flags} -"))
    };
    build("one", "--build-arg constraint:node==node2");
    worker.must("docker image inspect app");
    assert_eq!(client.must("docker run --rm app"), "one");
    assert_eq!(client.must("docker run --rm -e constraint:node==node1 app"), "one");
    assert_eq!(client.must("docker save app | docker load -q"), "Loaded image: app:latest");
    assert_eq!(client.must("docker images app --format '{{.Tag}}'"), "latest");
    build("two", "");
    assert_eq!(client.must("docker run --rm -e constraint:node==~node2 app"), "two");
    build("three", "--build-arg constraint:node==node2");
    assert_eq!(client.must("docker run --rm app"), "three");
    client.must("docker rmi app");
    worker.fails("docker image inspect app");
}

/// Checks pushing and pulling images through the endpoint. Each node has a registry on its own loopback, which needs no
/// TLS, and both registries serve the same directory.
fn registry(client: &Client<'_>, worker: &Node) {
    const IMAGE: &str = "127.0.0.1:5000/base";
    if installed("docker-registry").is_none() {
        return must_run::skip("no docker-registry in PATH");
    }
    let storage = format!("{{filesystem: {{rootdirectory: {}/registry}}}}", worker.dir().display());
    for node in [client.node, worker] {
        let config = format!("version: 0.1\nstorage: {storage}\nhttp: {{addr: '127.0.0.1:5000'}}\n");
        std::fs::write(node.dir().join("registry.yml"), config).unwrap();
        node.must("setsid -f docker-registry serve registry.yml > /dev/null 2>&1");
        node.wait_for("curl -s 127.0.0.1:5000/v2/", "{}");
    }
    client.must(&format!("docker tag busybox {IMAGE}; docker push {IMAGE}; docker rmi {IMAGE}"));
    let progress = client.must(&format!("docker run --rm {IMAGE} true 2>&1"));
    assert!(progress.contains("node1: Status: ") && progress.contains("node2: Status: "), "{progress}");
    worker.must(&format!("docker rmi {IMAGE}"));
    client.must(&format!("docker run --rm -e constraint:node==node2 {IMAGE} true"));
}

fn volumes_and_networks(client: &Client<'_>) {
    client
        .must("docker volume create all; docker volume create node2/one; docker network create node2/local");
    assert_eq!(client.must("docker volume ls -q | xargs"), "node1/all node2/all node2/one");
    for flags in ["-v one:/v", "-v node2/all:/v", "--network local", "--network node2/local"] {
        assert_eq!(client.place(&format!("{flags} busybox")), "node2", "{flags}");
    }
    client.refuses("docker network connect local ant", "only overlay networks span machines");
    client.refuses("docker network inspect bridge", "node1/bridge, node2/bridge");
    client.refuses("docker volume rm one", "node2: ");
    client.must("docker container prune -f; docker volume rm all node2/one; docker network rm local");
    assert_eq!(client.must("docker volume ls -q; docker network ls -qf name=local"), "");

    // Every machine has the volume, but only one has its data.
    client.must("docker volume create rows");
    client.must("docker run --rm -e constraint:node==node2 -v rows:/v busybox sh -c 'echo kept > /v/f'");
    let elsewhere = "docker run --rm -e 'constraint:node!=node2' -v rows:/v busybox true";
    client.refuses(elsewhere, "node1 does not have the data of the volume rows");
    assert_eq!(client.must("docker run --rm -v rows:/v busybox cat /v/f"), "kept");
    let output = client.must("docker run --rm -e constraint:node==node1 -v rows:/v busybox true 2>&1");
    assert!(output.contains("the volume rows starts empty on node1"), "{output}");
    client.must("docker volume rm rows");
}

fn rights(manager: &Node, worker: &Node) {
    const REFUSAL: &str = "certificate of an administrator or a manager";
    Client::new(worker, manager).refuses("docker ps", REFUSAL);
    Client::new(manager, worker).refuses("docker ps", "this machine is a worker");
    let curl = format!("curl -sS --cacert keys/ca.pem https://{}:2377/containers/json", manager.address);
    assert!(
        manager
            .must(&format!("{curl} --cert keys/cert.pem -H Origin:null"))
            .contains("does not serve browsers")
    );
    let tunnel = "-X CONNECT --request-target engine:0";
    for flags in ["", tunnel, &format!("{tunnel} --cert keys/cert.pem")] {
        assert!(worker.must(&format!("{curl} {flags}")).contains(REFUSAL), "{flags}");
    }
}

#[test]
fn compose_spreads_a_project_over_an_overlay() {
    let Some(lab) = Lab::new() else { return };
    let Some(program) = installed("docker-compose") else {
        return must_run::skip("no docker-compose in PATH");
    };
    let [manager, _worker] = lab.swarm();
    let client = patient_client(&manager);
    std::fs::write(manager.dir().join("docker-compose.yml"), COMPOSE_FILE).unwrap();
    let packages = program.with_file_name("../lib/python3/dist-packages");
    let compose =
        |line: &str| client.must(&format!("PYTHONPATH='{}' docker-compose -p p {line}", packages.display()));
    compose("up -d --scale web=2");
    client.must("docker exec p_db_1 sh -c 'echo stored > /data/index.html'");
    compose("up -d --scale web=2 --force-recreate");
    for machine in ["node1", "node2"] {
        client.wait_for(
            &format!("docker exec $(docker ps -qf name=web -f node={machine}) wget -qO- db"),
            "stored",
        );
    }
    assert_eq!(
        client.must("docker network inspect p_default -f '{{.Driver}} {{len .Containers}}'"),
        "overlay 3"
    );
    compose("down -v");
    assert_eq!(client.must("docker ps -aq; docker volume ls -q; docker network ls -qf name=p_default"), "");
}
