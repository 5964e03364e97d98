//! Tests how the agent runs a task, covering the task's container, files, states and log.

use std::os::unix::fs::PermissionsExt;

use swarm_tests::{Lab, built, installed};

const CREATE: &str =
    "docker service create -d --no-resolve-image --restart-condition none --stop-grace-period 1s";

fn error_of(service: &str) -> String {
    format!("docker service ps --no-trunc --format '{{{{.Error}}}}' {service} | tr -d '\"'")
}

#[test]
fn a_task_gets_its_settings_and_its_secrets_stay_in_memory() {
    let Some(lab) = Lab::new() else { return };
    let [manager, worker] = lab.swarm();
    manager.must(
        "printf hunter2 | docker secret create password - && printf a=b | docker config create settings -",
    );
    manager.must(&format!(
        "{CREATE} --name app --constraint node.role==worker --read-only --hostname 'app-{{{{.Task.Slot}}}}' -e A=b \
         -u 7 -w /tmp --host db:192.0.2.7 --mount type=tmpfs,dst=/run --ulimit nofile=77 \
         --secret src=password,uid=7,gid=8,mode=0400 --config src=settings,target=/etc/app/conf busybox sleep 600"
    ));
    let exec = |line: &str| format!("docker exec $(docker ps -q) sh -c '{line}'");
    worker.wait_for(
        &exec("echo $(hostname) $A $(id -u) $PWD $(ulimit -n) $(grep db /etc/hosts)"),
        "app-1 b 7 /tmp 77 192.0.2.7 db",
    );
    assert_eq!(worker.must(&exec("cat /run/secrets/password /etc/app/conf")), "hunter2a=b");
    assert_eq!(worker.must(&exec("cd /run/secrets; stat -c %u:%g:%a *; stat -fc %T *")), "7:8:400\ntmpfs");
    worker.refuses(&exec("chmod 600 /run/secrets/password"), "Read-only file system");
    worker.fails("grep -r -e hunter2 -e aHVudGVyMg root");

    worker.must("docker rm -f $(docker ps -q)");
    manager.wait_for(&error_of("app"), "task: non-zero exit (137)");
    worker.wait_for("grep -c task-files /proc/mounts", "0");
}

#[test]
fn a_task_that_fails_says_why() {
    let Some(lab) = Lab::new() else { return };
    let [node] = lab.swarm();
    let cases = [
        ("exits", "busybox sh -c 'exit 4'", "task: non-zero exit (4)"),
        ("image", "absent:1", "No such image: absent:1"),
        ("bind", "--mount type=bind,src=/absent,dst=/x busybox", "bind source path does not exist: /absent"),
        ("program", "busybox absent", "starting container failed: "),
        (
            "sick",
            "--health-cmd false --health-interval 100ms busybox sleep 600",
            "task: non-zero exit (137): dockerexec: unhealthy container",
        ),
    ];
    for (name, arguments, _) in cases {
        node.must(&format!("{CREATE} --name {name} {arguments}"));
    }
    for (name, _, error) in cases {
        node.wait_for(&format!("{} | tee /dev/stderr | grep -cF '{error}'", error_of(name)), "1");
    }
    node.must("docker service rm $(docker service ls -q)");
    node.wait_for("docker ps -aq", "");
}

#[test]
fn a_node_that_cannot_execute_the_image_is_tried_once() {
    let Some(lab) = Lab::new() else { return };
    let [node] = lab.swarm();
    node.must(
        r"printf '\177ELF\2\2\1' > app && chmod +x app && tar -c app | docker import --platform linux/s390x - foreign",
    );
    node.must("docker service create -d --no-resolve-image --restart-delay 0s --name app foreign /app");
    node.wait_for(
        &format!("{} | cut -d, -f1", error_of("app")),
        "no suitable node (unsupported platform on 1 node)\nunsupported platform: the image is for s390x",
    );
}

#[test]
fn logs_come_from_all_machines_and_follow_new_tasks() {
    let Some(lab) = Lab::new() else { return };
    let [manager, worker] = lab.swarm();
    manager.must(&format!(
        "{CREATE} --name talk --replicas 2 -e 'N={{{{.Task.Slot}}}}' busybox sh -c 'echo out $N; echo err $N >&2; sleep 600'"
    ));
    manager.wait_for("docker service logs --raw talk 2>&1 | sort", "err 1\nerr 2\nout 1\nout 2");
    assert_eq!(
        manager.must("docker service logs -t talk | grep -o '@node. .*| out' | cut -c2-6 | sort"),
        "node1\nnode2"
    );
    assert_eq!(manager.must("docker service logs --raw $(docker service ps -q talk | head -1)"), "out 1");

    manager.must("setsid -f docker service logs -f --raw talk >followed 2>/dev/null");
    manager.wait_for("sort followed", "out 1\nout 2");
    manager.must("docker service scale -d talk=3");
    manager.wait_for("sort followed", "out 1\nout 2\nout 3");

    let id = worker.id();
    worker.kill_daemons();
    manager.refuses("docker service logs talk", &format!("node {id} is not available"));
}

/// Starts a registry on the node's loopback for the user `me` with the password `secret`.
pub(crate) const REGISTRY: &str = r#"echo 'me:$2b$04$av1CGKXF31y1aTFnCP28.e8JF/Wyh1H4nuUPljS2DNB6kI1jsDamy' >users
echo "{version: 0.1, storage: {filesystem: {rootdirectory: $PWD/registry}}, http: {addr: '127.0.0.1:5000'},
  auth: {htpasswd: {realm: test, path: users}}}" >registry.yml
setsid -f docker-registry serve registry.yml >registry.log 2>&1"#;

#[test]
fn a_private_image_is_pulled_with_the_services_credentials() {
    let Some(lab) = Lab::new() else { return };
    if installed("docker-registry").is_none() {
        return must_run::skip("no docker-registry in PATH");
    }
    // The lab's engines normally do not pull images, so start this engine through a wrapper that allows pulls.
    let engine = tempfile::NamedTempFile::new().unwrap().into_temp_path();
    let script = format!(
        "#!/bin/sh\nunset DOCKER_SERVICE_PREFER_OFFLINE_IMAGE\nexec '{}' \"$@\"",
        built("engined").display()
    );
    std::fs::write(&engine, script).unwrap();
    std::fs::set_permissions(&engine, PermissionsExt::from_mode(0o700)).unwrap();
    let node = lab.node_of(&engine);
    node.init();
    node.must(REGISTRY);
    node.wait_for("echo secret | docker login -u me --password-stdin 127.0.0.1:5000", "Login Succeeded");
    let image = "127.0.0.1:5000/private";
    node.must(&format!("docker tag busybox {image} && docker push {image} && docker rmi {image} busybox"));

    node.must(&format!("{CREATE} --name denied {image} true"));
    node.wait_for(&format!("{} | grep -c 'No such image: {image}.*auth'", error_of("denied")), "1");
    node.must(&format!("{CREATE} --name pulled --with-registry-auth {image} echo ran"));
    node.wait_for("docker service logs --raw pulled", "ran");
    node.must(&format!("{CREATE} --name cached {image} echo ran"));
    node.wait_for("docker service logs --raw cached", "ran");
    let message = "docker inspect -f '{{.Status.Message}}' $(docker service ps -q cached)";
    node.wait_for(&format!("{message} | grep -c '^finished; .* the pull failed: .*auth'"), "1");

    // The tag moves while the node has the old image, and the registry is slow.
    node.must(&format!(
        "docker tag {image} old && docker commit -c 'ENV V=new' $(docker ps -lq) {image} && docker push {image} && \
         docker tag old {image}"
    ));
    let registry = node.pids("docker-registry").concat();
    node.must(&format!(
        "kill -STOP {registry}; docker service update -d --no-resolve-image --args \"sh -c 'echo \\$V'\" pulled; sleep 4; \
         kill -CONT {registry}"
    ));
    node.wait_for("docker service logs --raw pulled | sort", "new\nran");
}
