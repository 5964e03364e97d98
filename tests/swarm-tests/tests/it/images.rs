//! Tests that a cluster keeps the images that are in no registry: pins, copies between machines, and removal.

use swarm_tests::users::{CURRENT_DOCKER, User, first_token};
use swarm_tests::{Desk, Lab, Node, eventually, machines};

/// The name of the pushed image. The manager also has a registry at this address, which no other node reaches.
const IMAGE: &str = "localhost:5000/web";
const CREATE: &str = "docker service create -d --stop-signal KILL --restart-delay 100ms";
const REGISTRY: &str = "printf 'version: 0.1\\nstorage: {filesystem: {rootdirectory: %s}}\\nhttp: {addr: 127.0.0.1:5000}\\n' \
    $PWD/registry >registry.yml; setsid -f docker-registry serve registry.yml >/dev/null 2>&1";
/// Prints the version that each of the node's containers runs.
const VERSIONS: &str = "for it in $(docker ps -q); do docker exec $it cat /version; done | xargs";
const UNIT: &str = "[Service]\\nExecStart=/bin/sh -c 'true docker run agent'\\n";

/// Returns the command that builds an image whose file `/version` has this text.
fn build(name: &str, version: &str) -> String {
    format!(
        "printf 'FROM busybox\\nRUN echo {version} >/version\\nCMD [\"sleep\", \"999\"]' | docker build -q -t {name} -"
    )
}

fn has(node: &Node, image: &str) -> bool {
    node.shell(&format!("docker image inspect {image}")).status.success()
}

fn received_bytes(node: &Node) -> u64 {
    node.must("grep eth0: /proc/net/dev").split_whitespace().nth(1).unwrap().parse().unwrap()
}

fn push(user: &User<'_>, name: &str, version: &str) -> String {
    let id = user.must(&build(name, version));
    user.must(&format!("rmachine image push --cluster prod {name}"));
    id
}

#[test]
fn a_pinned_image_outlives_its_name_and_its_machines() {
    let Some(lab) = Lab::new() else { return };
    assert!(["docker-registry", "curl"].into_iter().all(test_kit::has));
    let nodes: [Node; 3] = std::array::from_fn(|_| lab.node());
    machines::provision(&nodes, 1);
    let [manager, worker, late] = &nodes;
    machines::boot(manager);
    machines::boot(worker);
    manager.wait_for("docker node ls --format '{{.Status}}'", "Ready\nReady");
    let desk = lab.node();
    let ana = User::log_in(&desk, "ana", &first_token(manager, "ana"));
    manager.must(REGISTRY);
    for name in [IMAGE, "localhost:5000/public"] {
        manager.must(&build(name, "registry"));
        manager.wait_for(&format!("docker push -q {name} >/dev/null"), "");
    }

    // The registry's image of the same name is not used, although the client asks the manager for its digest.
    let first = push(&ana, IMAGE, "one");
    manager.must(&format!("{CREATE} --name web --constraint node.hostname==node1 {IMAGE}"));
    manager.wait_for(VERSIONS, "one");

    let second = push(&ana, IMAGE, "two");
    manager.must("docker service scale -d web=2");
    manager.wait_for(VERSIONS, "one one");
    manager.must(&format!("docker service update -d --image {IMAGE} web"));
    manager.wait_for(VERSIONS, "two two");
    for node in [manager, worker] {
        node.wait_for("docker images -q cluster.invalid/web | wc -l", "2");
        node.must("docker container prune -f; docker image prune -f");
    }
    manager.must("docker service rollback -d web");
    manager.wait_for(VERSIONS, "one one");

    push(&ana, "tool", "tool");
    push(&ana, "agent", "agent");
    manager.must(&format!("printf \"{UNIT}\" >agent.service; fleetctl submit agent.service"));
    a_late_machine_gets_what_it_needs(manager, late);
    a_worker_gets_no_other_image(manager, worker, &second);
    let built = a_lost_copy_is_replaced(&nodes);

    manager.must("docker service rm $(docker service ls -q)");
    ana.must("rmachine kvctl put /_rmachine/images/retention 2s");
    for node in [manager, worker] {
        node.wait_for("docker images | grep -c cluster.invalid", "0");
        assert!(!has(node, &first) && !has(node, &built));
        assert_eq!(node.must("docker run --rm tool cat /version"), "tool");
        assert_eq!(node.must(&format!("docker run --rm {IMAGE} cat /version")), "two");
    }
}

fn a_late_machine_gets_what_it_needs(manager: &Node, late: &Node) {
    machines::boot(late);
    late.wait_for("docker run --rm --pull never agent cat /version", "agent");
    assert!(!has(late, "tool"));

    // The unit's image has brought the base layer, of more than a megabyte.
    let before = received_bytes(late);
    manager.must(&format!("{CREATE} --name late --constraint node.hostname==node3 {IMAGE}"));
    late.wait_for(VERSIONS, "two");
    let received = received_bytes(late) - before;
    assert!(received < 500_000, "{received} bytes");

    manager.must(&format!("docker service rm late; {CREATE} --name public --constraint node.hostname==node3 localhost:5000/public"));
    assert!(
        manager
            .must("docker service inspect -f '{{.Spec.TaskTemplate.ContainerSpec.Image}}' public")
            .contains('@')
    );
    late.wait_for(VERSIONS, "registry");
}

fn a_worker_gets_no_other_image(manager: &Node, worker: &Node, id: &str) {
    let answer = worker.must(&format!(
        "cd /var/lib/fleet/tls; curl -sS --cacert ca.pem --cert cert.pem --key key.pem \
         -d '{{\"name\": \"{IMAGE}\", \"ids\": [\"{id}\"]}}' https://{}:49153/swarm-node/images",
        manager.address
    ));
    assert!(answer.contains("has no task that needs the image"), "{answer}");
}

/// Returns the id of an image that only a service without tasks has kept.
fn a_lost_copy_is_replaced([manager, worker, late]: &[Node; 3]) -> String {
    let id = late.must(&build("built", "built"));
    manager.must(&format!(
        "{CREATE} --name built --no-resolve-image --replicas 0 --constraint node.hostname==node2 \
         --container-label rmachine.image-id={id} built"
    ));
    let inspect = format!("docker image inspect -f '{{{{.Id}}}}' {id}");
    manager.wait_for(&inspect, &id);
    assert!(!has(worker, &id));
    late.power_off();
    worker.wait_for(&inspect, &id);
    manager.must("docker service scale -d built=1");
    worker.wait_for(VERSIONS, "built");
    id
}

#[test]
fn a_deployment_builds_on_the_cluster_and_restarts_only_what_has_changed() {
    const COMPOSE: &str = "x-app: &app {stop_signal: KILL, deploy: {placement: {constraints: [node.hostname==node2]}, update_config: {monitor: 100ms}}}
services:
  web: {<<: *app, build: web, restart: always}
  api: {<<: *app, build: api, image: localhost:1/api, restart: always}
  jobs: {<<: *app, image: localhost:1/api, restart: always}";
    let Some(lab) = Lab::new() else { return };
    assert!(test_kit::has("docker-current"));
    let [manager, worker] = machines::cluster(&lab);
    let desk = lab.node();
    let ana = User::log_in(&desk, "ana", &first_token(&manager, "ana"));
    let write = |service: &str, version: &str| {
        desk.must(&format!(
            "mkdir -p shop/{service}; cd shop/{service}; echo {version} >version; \
             printf 'FROM busybox\\nCOPY version /\\nRUN date >/built\\nCMD [\"sleep\", \"999\"]' >Dockerfile"
        ));
    };
    let deploy = format!("{CURRENT_DOCKER}; cd ../../shop; rmachine deploy --yes");
    let versions = format!("{VERSIONS} -n 1 | sort | xargs");
    let containers = |service: &str| worker.must(&format!("docker ps -q -f name=shop_{service}"));
    write("web", "web1");
    write("api", "api1");
    std::fs::write(desk.dir().join("shop/compose.yaml"), COMPOSE).unwrap();
    desk.stop_engine();
    ana.must(&deploy);
    assert_eq!(worker.must(&versions), "api1 api1 web1");
    let before = [containers(""), containers("web")];
    desk.must("touch shop/*/*");
    ana.must(&deploy);
    assert_eq!(containers(""), before[0]);

    write("api", "api2");
    ana.must(&deploy);
    worker.wait_for(&versions, "api2 api2 web1");
    assert_eq!(containers("web"), before[1]);
    manager.must("docker service rollback -d shop_api");
    worker.wait_for(&versions, "api1 api2 web1");

    desk.must("printf '\\nRUN false' >>shop/web/Dockerfile");
    ana.refuses(&deploy, "the build has failed");
    assert_eq!(containers("web"), before[1]);

    // The role `deploy` builds with its own engine.
    write("web", "web2");
    desk.start_engine();
    ana.add("ci", "--role deploy").must(&deploy);
    worker.wait_for(&versions, "api2 api2 web2");
}

#[test]
fn an_image_that_no_machine_has_comes_from_the_backups() {
    const FLEET: &str = "curl -fsS --unix-socket /run/fleet.sock http://fleet/fleet/v1";
    let Some(lab) = Lab::new() else { return };
    let [manager, worker] = machines::cluster(&lab);
    let desk = Desk::start(&lab);
    let id = worker.must(&build("built", "built"));
    manager.must(&format!(
        "{CREATE} --name built --no-resolve-image --replicas 0 --constraint node.hostname==node2 \
         --container-label rmachine.image-id={id} built"
    ));
    manager.must(&format!(
        "{FLEET}/backups/settings -X PUT -d '{}'; {FLEET}/backups -X POST",
        desk.settings(3600, 2)
    ));
    eventually("the leader saves the image", || manager.log().contains("image backed up"));
    for node in [&manager, &worker] {
        node.wait_for("docker images -q cluster.invalid/built | wc -l", "1");
    }
    for node in [&manager, &worker] {
        node.must(&format!("docker rmi -f {id}"));
    }
    manager.must("docker service scale -d built=1");
    worker.wait_for(VERSIONS, "built");
    manager.wait_for("docker images -q cluster.invalid/built | wc -l", "1");

    // Another image with the pinned name is never run instead.
    worker.must("docker tag busybox built");
    manager.must(&format!(
        "{CREATE} --name lost --no-resolve-image --container-label rmachine.image-id=sha256:{:064} built",
        0
    ));
    manager.wait_for(
        "docker service ps lost --no-trunc | grep -m 1 -o 'deploy or push it again'",
        "deploy or push it again",
    );
}
