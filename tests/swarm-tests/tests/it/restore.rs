//! A standalone swarm is restored from a copy of a manager's directory, as docs/guides/backups.md describes.

use swarm_tests::Lab;

const CREATE: &str = "docker service create -d --no-resolve-image --stop-grace-period 0s --restart-delay 0s \
                      --constraint node.role==worker";

#[test]
fn a_worker_follows_a_manager_that_was_restored_from_a_backup() {
    let Some(lab) = Lab::new() else { return };
    let [manager, worker] = lab.swarm();
    let running =
        "docker ps --format '{{.Label \"com.docker.swarm.service.name\"}} {{.Command}}' | sort | xargs";
    let tasks =
        "docker service ps kept -f desired-state=running --format '{{.CurrentState}}' | cut -d' ' -f1";
    manager.must(&format!("{CREATE} --name kept busybox sleep 1000"));
    manager.wait_for(tasks, "Running");
    manager.must("docker swarm update --cert-expiry 5h");
    let dir = manager.dir().display();
    manager.stop_engine();
    manager.must(&format!("cp -a {dir}/root/swarm {dir}/backup"));
    manager.start_engine();
    manager.wait_for("docker node ls | grep -c Ready", "2");
    manager.must("docker service update -d --args 'sleep 2000' kept");
    manager.must(&format!("{CREATE} --name lost busybox sleep 3000"));
    worker.wait_for(running, "kept sleep 2000 lost sleep 3000");

    manager.stop_engine();
    manager.must(&format!("rm -r {dir}/root/swarm && cp -a {dir}/backup {dir}/root/swarm"));
    manager.start_engine();
    manager.must("docker swarm init --force-new-cluster --autolock --task-history-limit 2 | grep SWMKEY");
    manager.wait_for("docker info | grep -c -e 'Retention Limit: 2' -e 'Expiry Duration: 5 hours'", "2");
    manager.must(&format!("{CREATE} --name new busybox sleep 4000"));
    worker.wait_for(running, "kept sleep 1000 new sleep 4000");
    manager.wait_for(tasks, "Running");
}
