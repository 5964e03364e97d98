//! Checks with etcd's own client what a worker's certificate gives access to.

use swarm_tests::{Lab, installed};

use crate::membership::IDLE;

pub(crate) const IDENTITY: &str = "--cacert /run/docker/swarm/tls/ca.pem --cert /run/docker/swarm/tls/identity.pem \
                        --key /run/docker/swarm/tls/identity.pem";

#[test]
fn a_worker_gets_the_secrets_of_its_own_tasks_only() {
    let Some(lab) = Lab::new() else { return };
    if installed("etcdctl").is_none() {
        return must_run::skip("no etcdctl in PATH");
    }
    let [manager, worker] = lab.swarm();
    let [others, own] = ["manager", "worker"].map(|role| {
        let secret = manager.must(&format!("printf for-{role} | docker secret create {role} -"));
        manager.must(&format!(
            "docker service create -d --name {role} --secret {role} --constraint node.role=={role} {IDLE}"
        ));
        manager.wait_for(&format!("docker service ls -f name={role} --format '{{{{.Replicas}}}}'"), "1/1");
        (manager.must(&format!("docker service ps -q --no-trunc {role}")), secret)
    });
    let url = format!("https://{}:2377", manager.address);
    let manager_id = manager.id();
    let worker_id = worker.id();
    let etcdctl = |line: &str| {
        format!("etcdctl --endpoints {url} {IDENTITY} --dial-timeout 20s --command-timeout 20s {line}")
    };
    assert!(
        worker.must(&etcdctl(&format!("get --prefix /_rmachine/swarm/assign/{worker_id}/"))).contains(&own.0)
    );
    for line in [
        &format!("get /_rmachine/swarm/data/{}", others.1),
        &format!("get --prefix /_rmachine/swarm/assign/{manager_id}/"),
        &format!("put /_rmachine/swarm/assign/{worker_id}/task/x x"),
        &format!("put /_rmachine/cluster/public/role/{worker_id} x"),
        "get /_rmachine/cluster/record",
        "get --from-key ''",
        "put /_coreos.com/fleet/unit/a.service x",
        "snapshot save copy",
    ] {
        worker.refuses(&etcdctl(line), "permission denied");
    }
    let everything = manager.must(&etcdctl("get --from-key ''"));
    assert!(everything.contains(&others.1) && !everything.contains("for-manager"));

    let fetch =
        |task: &str, secret: &str| format!("curl -fsS {IDENTITY} {url}/swarm-node/data/{task}/{secret}");
    assert_eq!(worker.must(&fetch(&own.0, &own.1)), "for-worker");
    worker.refuses(&fetch(&others.0, &others.1), "error: 40");
    worker.refuses(&fetch(&own.0, &others.1), "error: 40");
    let submit = worker.must(&format!("curl -sS {IDENTITY} -X PUT {url}/fleet/v1/units/a.service"));
    assert!(submit.contains("workers may not change units"), "{submit}");
}
