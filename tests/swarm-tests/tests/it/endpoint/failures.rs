//! Tests a cluster with two managers: names stay unique, and one manager keeps serving after it loses the other manager
//! and the quorum.

use swarm_tests::Lab;

use super::{Client, IDLE};
use crate::workers::IDENTITY;

#[test]
fn a_lost_machine_blocks_nothing() {
    let Some(lab) = Lab::new() else { return };
    let [first, second] = lab.swarm_with_managers(2);
    let client = Client::new(&first, &first);
    let other = Client::new(&second, &second);
    [&client, &other].iter().for_each(|client| client.wait_until_healthy(2));
    let racers = [&client, &other, &client, &other].map(|client| {
        let line =
            client.line("docker create --name once -e constraint:node==$(hostname) busybox >/dev/null 2>&1");
        client.node.command(&line).spawn().unwrap()
    });
    let won = racers.map(|mut racer| racer.wait().unwrap().success());
    assert_eq!(won.iter().filter(|won| **won).count(), 1);
    client.must(&format!("docker rm once; docker run -d --name db -e constraint:node==node2 {IDLE}"));
    client.must("setsid -f docker events --since 1 > events 2>&1");
    first.wait_for("grep -c 'container start.*node.name=node2' events", "1");
    client.must("docker volume create rows; docker volume create unused");
    client.must("docker rm $(docker create -e constraint:node==node2 -v rows:/v busybox)");
    // The endpoint has not seen this volume, so only the machine's report in the store tells of it.
    second.must("docker volume create unseen");
    let store = format!("etcdctl --endpoints https://{}:2377 {IDENTITY}", first.address);
    let report = format!("/_rmachine/swarm/state/machine/{}/volumes", second.id());
    first.wait_for(&format!("{store} get {report} | grep -c unseen"), "1");

    second.disconnect();
    assert_eq!(client.must("docker ps -a --format '{{.Names}} {{.Status}}'"), "node2/db Host Down");
    client.refuses("docker logs db", "machine node2 is unreachable");
    for volume in ["rows", "unseen"] {
        let refusal = format!("node1 does not have the data of the volume {volume}");
        client.refuses(&format!("docker create -v {volume}:/v busybox"), &refusal);
    }
    client.must("docker rm $(docker create -v unused:/v busybox)");
    client.refuses("docker create --name db busybox", "`docker rm -f db` frees the name");
    client.must(&format!("docker rm -f db; docker run -d --name db {IDLE}"));
    assert_eq!(client.ps("-a"), "node1/db");
    second.must("docker restart db");

    second.reconnect();
    second.wait_for("docker ps -aq", "");
    first.wait_for("grep -c 'container restart.*node.name=node2' events", "1");
    first.wait_for("grep -c 'container start.*node.name=node2' events", "2");

    first.wait_for("docker node demote node2 > /dev/null && echo done", "done");
    let former = Client { node: &second, variables: client.variables };
    former.wait_for("docker ps 2>&1 | grep -c 'certificate of an administrator or a manager'", "1");
}
