//! Tests what the swarm does for Compose files: container settings, files and first data from images, services that run
//! once or restart only after a failure, and names behind a proxy.

use serde_json::{Value, json};
use swarm_tests::{Lab, Node, eventually};

const CREATE: &str = "docker service create -d --no-resolve-image --stop-signal KILL";

fn settings(json: &Value) -> String {
    format!("--sysctl 'rmachine.container={json}'")
}

/// Returns a command that runs a shell line in the running task of a service.
fn exec(service: &str, line: &str) -> String {
    format!("docker exec $(docker ps -qf name=^{service}) sh -c '{line}'")
}

/// Returns a command that prints the states of a service's tasks, newest first.
fn states(service: &str) -> String {
    format!("docker service ps --format '{{{{.CurrentState}}}}' {service} | cut -d' ' -f1 | xargs")
}

/// Imports the `content` that a shell line creates as an image, and returns the image's id.
fn image(node: &Node, line: &str) -> String {
    node.must(&format!("cd $(mktemp -d -p .) && {line} && tar -c --numeric-owner content | docker import -"))
}

#[test]
fn a_port_on_loopback_is_private_to_its_machine() {
    let Some(lab) = Lab::new() else { return };
    let [manager, worker] = lab.swarm();
    manager.must("docker network create -d overlay net");
    let private = settings(&json!({ "PortAddresses": { "8080:80/tcp": ["127.0.0.1"] } }));
    manager.must(&format!(
        "{CREATE} --name web --network net --constraint node.role==worker {private} \
         -p mode=host,published=8080,target=80 -p mode=host,published=8081,target=80 \
         busybox sh -c 'echo hello >/tmp/index.html; exec httpd -f -h /tmp'"
    ));
    worker.wait_for("curl -sSm 5 127.0.0.1:8080", "hello");
    assert_eq!(manager.must(&format!("curl -sSm 5 {}:8081", worker.address)), "hello");
    manager.fails(&format!("curl -sSm 5 {}:8080", worker.address));
    worker.fails(&format!("curl -sSm 5 {}:8080", worker.address));
    manager.fails("curl -sSm 5 127.0.0.1:8080");
    manager.refuses(
        "docker service update -d --no-resolve-image --publish-rm mode=host,target=80 --publish-add 8080:80 web",
        "publishes no such port in host mode",
    );
}

#[test]
fn settings_and_files_reach_the_container() {
    let Some(lab) = Lab::new() else { return };
    let [node] = lab.swarm();
    let site = image(&node, "mkdir -p content/a && echo page >content/a/page && ln -s a/page content/link");
    let script = image(&node, "printf '#!/bin/sh\\necho script' >content && chmod 755 content");
    node.must("echo stored | docker config create conf -");
    let settings = settings(&json!({
        "ShmSize": 200 << 20,
        "Tmpfs": { "/scratch": "uid=7,mode=700" },
        "NetworkMode": "none",
        "Domainname": "example",
        "Files": { "/site": site, "/bin/script": script },
        "WritableFiles": ["/open"],
    }));
    node.must(&format!(
        "{CREATE} --name app {settings} --config src=conf,target=/open --config src=conf,target=/closed \
         --mount type=bind,src=$PWD,dst=/host busybox sleep 600"
    ));
    node.wait_for(&states("app"), "Running");
    for (line, expected) in [
        ("grep /dev/shm /proc/mounts | grep -o size=[0-9]*k", "size=204800k"),
        ("stat -c %u:%a /scratch", "7:700"),
        ("ls /sys/class/net | grep -c eth || true", "0"),
        ("cat /proc/sys/kernel/domainname", "example"),
        ("cat /site/link", "page"),
        ("script", "script"),
        ("chown 5 /open && echo changed >/open && cat /open", "changed"),
    ] {
        assert_eq!(node.must(&exec("app", line)), expected, "{line}");
    }
    node.refuses(&exec("app", "touch /site/new"), "Read-only");
    node.refuses(&exec("app", "echo changed >/closed"), "Read-only");
    node.refuses(
        &format!("{CREATE} --sysctl 'rmachine.container={{\"Shm\":1}}' busybox"),
        "unknown field `Shm`",
    );
}

#[test]
fn a_volume_gets_its_first_data_once() {
    let Some(lab) = Lab::new() else { return };
    let [node] = lab.swarm();
    let create = |seed: &str| {
        let settings = settings(&json!({ "Seeds": { "data": seed } }));
        let mount = "--mount type=volume,src=data,dst=/data,volume-label=a=b";
        node.must(&format!("{CREATE} --name db --restart-delay 1s {mount} {settings} busybox sleep 600"));
    };
    let errors = "docker service ps --no-trunc --format '{{.Error}}' db";
    create(&format!("sha256:{}", "0".repeat(64)));
    node.wait_for(&format!("{errors} | grep -om1 'copy the first data'"), "copy the first data");
    assert_eq!(node.must("docker volume ls -q; docker service rm db"), "db", "no empty volume is created");

    create(&image(
        &node,
        "mkdir -m 700 content && echo row >content/table && chmod 640 content/table && chown -R 70:71 content",
    ));
    let listing = exec("db", "stat -c %u:%g:%a /data /data/* | xargs; cat /data/table");
    node.wait_for(&listing, "70:71:700 70:71:640\nrow");
    assert_eq!(node.must("docker volume inspect -f '{{.Labels}}' data"), "map[a:b]");

    // The application may empty its volume.
    node.must(&exec("db", "rm /data/table"));
    node.must("docker service update -d --no-resolve-image --force db");
    node.wait_for(&states("db"), "Running Shutdown");
    assert_eq!(node.must(&exec("db", "ls /data")), "");

    // A lost volume does not silently go back to its first data.
    node.wait_for_volume("data", |volume| volume["origin"] == "marked");
    node.must("rm -r root/volumes/data; docker service update -d --no-resolve-image --force db");
    node.wait_for(&format!("{errors} | grep -om1 'volume data is missing'"), "volume data is missing");
}

#[test]
fn files_and_first_data_outlive_the_machine_that_received_them() {
    let Some(lab) = Lab::new() else { return };
    let [manager, lost, last] = lab.swarm();
    let site = image(&lost, "mkdir content && echo page >content/page");
    let seed = image(&lost, "mkdir content && echo row >content/table");
    let settings = settings(&json!({ "Files": { "/site": site }, "Seeds": { "data": seed } }));
    manager.must(&format!(
        "{CREATE} --name app --replicas 0 --constraint node.hostname==node3 --mount type=volume,src=data,dst=/data \
         {settings} busybox sleep 600"
    ));
    for id in [&site, &seed] {
        let has_copy = |node: &Node| node.shell(&format!("docker image inspect {id}")).status.success();
        eventually("a second machine has the image", || has_copy(&manager) || has_copy(&last));
    }
    lost.power_off();
    manager.must("docker service scale -d app=1");
    last.wait_for(&exec("app", "cat /site/page /data/table"), "page\nrow");
}

#[test]
fn a_job_runs_once_and_a_server_returns_after_a_reboot_and_a_drain() {
    let Some(lab) = Lab::new() else { return };
    let [node] = lab.swarm();
    let run = |name: &str, options: &str, script: &str| {
        node.must(&format!(
            "docker service create -d --no-resolve-image --name {name} --restart-delay 0s {options} \
             --mount type=bind,src=$PWD,dst=/host busybox sh -c 'echo {name} >>/host/runs; {script}'"
        ));
    };
    let runs = "sort runs | xargs";
    let job = "--mode replicated-job --restart-condition none";
    run("good", job, "true");
    run("bad", job, "echo no such table; exit 3");
    run("ends", "--restart-condition on-failure", "true");
    run("server", "--restart-condition on-failure", "trap \"exit 0\" TERM; while :; do sleep 0.2; done");
    for (service, state) in
        [("good", "Complete"), ("bad", "Failed"), ("ends", "Complete"), ("server", "Running")]
    {
        node.wait_for(&states(service), state);
    }
    let code = "docker inspect -f '{{.Status.ContainerStatus.ExitCode}}' $(docker service ps -q bad)";
    assert_eq!(node.must(&format!("{code}; docker service logs --raw bad")), "3\nno such table");

    // The machine goes down, and the server exits with 0 when there is no store to report it to.
    node.kill_daemons();
    node.must("kill $(pgrep -of '^sh -c echo server')");
    node.wait_for("pgrep -cf '^sh -c echo server'", "0");
    node.start_engine();
    node.wait_for(runs, "bad ends good server server");
    node.wait_for(&states("server"), "Running Complete");

    node.must("docker node update --availability drain node1");
    node.wait_for("docker ps -q | wc -l", "0");
    node.must("docker node update --availability active node1");
    node.wait_for(runs, "bad ends good server server server");
    node.power_off();
    node.power_on();
    node.wait_for(runs, "bad ends good server server server server");

    node.must("docker service update -d --no-resolve-image --env-add VERSION=2 good");
    node.wait_for(runs, "bad ends good good server server server server");
}

#[test]
fn a_client_that_resolves_once_loses_no_request_during_updates() {
    let Some(lab) = Lab::new() else { return };
    let [manager, worker] = lab.swarm();
    manager.must("docker network create -d overlay --attachable net");
    // The server listens on its own name, and its health check uses that name. A request takes a moment, so that some
    // are under way whenever a task leaves the load balancer.
    let server = r##"mkdir /tmp/cgi-bin; printf "#!/bin/sh\nsleep 0.2; echo; echo $VERSION" >/tmp/cgi-bin/v
        chmod +x /tmp/cgi-bin/v; sleep 2; exec httpd -f -p $(grep -wm1 web /etc/hosts | cut -f1):80 -h /tmp"##;
    manager.must(&format!(
        "{CREATE} --name shop_web --replicas 2 --network name=net,alias=web,alias=shop-web-1 -e VERSION=1 --hostname web \
         --container-label rmachine.own-names=true --update-monitor 1s --health-interval 500ms --health-retries 100 \
         --health-cmd 'wget -qO- web/cgi-bin/v' busybox sh -c '{server}'"
    ));
    worker.must("docker run -d --name proxy --network net busybox sleep 600");
    // A proxy may start before its backends are healthy.
    let resolve = |name: &str| format!("docker exec proxy nslookup -type=a {name}. | grep -o '10\\.0\\..*'");
    let address = worker.must(&resolve("web"));
    assert_eq!(worker.must(&resolve("shop-web-1")), address);
    manager.wait_for(&states("shop_web"), "Running Running");
    assert_eq!(worker.must(&resolve("web")), address, "the tasks' host name adds no address");
    worker.wait_for(&format!("docker exec proxy wget -qO- {address}/cgi-bin/v"), "1");

    let client = format!(
        "for i in $(seq 1000); do [ -e /tmp/end ] && break; timeout 10 wget -qO- {address}/cgi-bin/v 2>&1; done >>/tmp/answers"
    );
    for _ in 0..4 {
        worker.must(&format!("docker exec -d proxy sh -c '{client}'"));
    }
    for (version, order) in [(2, "start-first"), (3, "stop-first")] {
        manager.must(&format!(
            "docker service update -d --no-resolve-image --update-order {order} --env-add VERSION={version} shop_web"
        ));
        let stopped = format!("{} | grep -o Shutdown | wc -l", states("shop_web"));
        manager.wait_for(&stopped, &(2 * (version - 1)).to_string());
        manager.wait_for("docker service inspect -f '{{.UpdateStatus.State}}' shop_web", "completed");
    }
    assert_eq!(worker.must("docker exec proxy sh -c 'touch /tmp/end; sort -u /tmp/answers'"), "1\n2\n3");
}
