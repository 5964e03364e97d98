//! A service's volume goes from the previous release to this build, moves, and goes back and forth again.

use std::path::Path;

use swarm_tests::{Lab, built};

use super::swarm::{link_daemons, old_node};

const CREATE: &str = "docker service create -q --no-resolve-image --stop-grace-period 0s --restart-delay 0s \
    --update-monitor 0s --name db --mount src=data,dst=/d --constraint node.role==worker \
    busybox sh -c 'echo $ROUND >>/d/rounds; exec sleep 1000'";
const UPDATE: &str = "docker service update -q --no-resolve-image";
/// Prints the rounds that the service's present task sees, without repetitions.
const ROUNDS: &str = "docker exec $(docker ps -qf name=db) cat /d/rounds | uniq | xargs";

#[test]
fn a_volume_is_adopted_moves_and_survives_a_rollback() {
    let Some((previous, lab)) = super::previous_release().zip(Lab::new()) else { return };
    let links = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let nodes = links.each_ref().map(|links| old_node(&lab, links.path(), &previous));
    let [manager, worker] = &nodes;
    let install = |index: usize, programs: &Path| {
        nodes[index].stop_engine();
        link_daemons(links[index].path(), programs);
        nodes[index].start_engine();
        manager.wait_for("docker node ls --format '{{.Status}}' | xargs", "Ready Ready");
    };
    manager.init();
    worker.join(manager, "worker");
    manager.must(CREATE);
    manager.must(&format!("{UPDATE} --constraint-rm node.role==worker --env-add ROUND=1 db"));
    worker.wait_for(ROUNDS, "1");

    install(0, &built(""));
    manager.must(&format!("{UPDATE} --env-add ROUND=2 db"));
    worker.wait_for(ROUNDS, "1 2");
    let id = manager.wait_for_volume("data", |volume| volume["hostname"] == worker.name)["id"].take();

    install(1, &built(""));
    manager.wait_for_volume("data", |volume| volume["origin"] == "marked");
    manager.begin_move("data", manager);
    manager.end_of_move("data").unwrap();
    manager.wait_for(ROUNDS, "1 2");
    worker.wait_for("docker volume ls -q", "");

    install(1, &previous);
    install(0, &previous);
    manager.must(&format!("{UPDATE} --env-add ROUND=3 db"));
    manager.wait_for(ROUNDS, "1 2 3");
    assert_eq!(worker.must("cat root/volumes/.cluster/set-aside/*/_data/rounds | uniq | xargs"), "1 2");

    install(0, &built(""));
    install(1, &built(""));
    manager.must(&format!("{UPDATE} --env-add ROUND=4 db"));
    manager.wait_for(ROUNDS, "1 2 3 4");
    assert_eq!(manager.wait_for_volume("data", |volume| volume["condition"] == "available")["id"], id);
}
