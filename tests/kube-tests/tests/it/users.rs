//! Tests the Kubernetes roles of a cluster's users, with the kubeconfig that rmachine writes.

use std::time::{Duration, Instant};

use kube_tests::{Cluster, settings};
use swarm_tests::users::{User, first_token};

const RUN: &str = "kubectl run --image=busybox --image-pull-policy=Never";

#[test]
fn roles_apply_and_a_removal_ends_watches_and_shells() {
    let Some(cluster) = Cluster::start(1, 0, settings()) else { return };
    let story = cluster.story();
    story.run(&["nodes"], 1);
    story.finish();
    let node = &cluster.nodes[0];
    let ana = User::log_in(node, "ana", &first_token(node, "ana"));
    let ci = ana.add("ci", "--role deploy --namespace shop");
    let eve = ana.add("eve", "--role read");
    let misplaced = ana.add("misplaced", "--role deploy --namespace kube-system");
    for user in [&ana, &ci, &misplaced] {
        user.must("rmachine kubeconfig");
    }
    eve.must("mkdir .kube; rmachine kubeconfig prod --print >.kube/config");

    ci.wait_for(&format!("{RUN} web -- sh -c 'echo serving; sleep 999'"), "pod/web created");
    ci.must("kubectl create secret generic key --from-literal a=sesame");
    ci.refuses(&format!("{RUN} host --privileged"), "securityContext.privileged=true");
    for command in ["-n default create configmap a", "label namespace shop a=b", "--as admin get pods"] {
        ci.refuses(&format!("kubectl {command}"), "rmachine:user:deploy:ci");
    }
    misplaced.refuses("kubectl get --raw /kubernetes/api/v1/pods", "under the baseline policy");
    eve.wait_for("kubectl -n shop logs web", "serving");
    eve.must("kubectl get nodes");
    for command in ["get secrets", "delete pod web", "exec web -- true"] {
        eve.refuses(&format!("kubectl -n shop {command}"), "rmachine:user:read:eve");
    }
    ana.must("kubectl -n shop get secret key");
    let curl = "curl -sk -o /dev/null -w '%{http_code}' --cert $KEYS/cert.pem --key $KEYS/key.pem -H 'X-Remote-Group: system:masters'";
    assert_eq!(eve.must(&format!("{curl} https://{}:49153/kubernetes/api/v1/secrets", node.address)), "403");
    for port in [6443, 10250] {
        assert_eq!(ana.must(&format!("{curl} https://{}:{port}/metrics", node.address)), "401");
    }

    let idle = "kubectl create deployment idle --replicas 0 --image";
    ana.must(&format!("{idle} agent:1 -n kube-system"));
    ci.must(&format!("{idle} shop:1"));
    let load = |image: &str| {
        format!(
            "docker tag busybox {image}; docker save {image} >saved; docker rmi {image}; eval $(rmachine env --shell sh node1); docker load <saved"
        )
    };
    ci.must(&load("shop:1"));
    ci.refuses(&load("agent:1"), "the role `deploy` does not allow the tag agent:1");

    let streams = ["get pods --watch >watch", "exec web -- sh -c 'echo in; sleep 999' >shell"];
    let mut clients = streams.map(|it| node.command(&ci.line(&format!("kubectl {it}"))).spawn().unwrap());
    ci.wait_for("test -s watch -a -s shell", "");
    assert!(clients.iter_mut().all(|client| client.try_wait().unwrap().is_none()));
    let start = Instant::now();
    ana.must("rmachine cluster user rm prod ci");
    for mut client in clients {
        client.wait().unwrap();
    }
    assert!(start.elapsed() < Duration::from_secs(10), "{:?}", start.elapsed());
    ci.refuses("kubectl get pods", "user `ci` was removed");
    ana.must(
        "rmachine cluster audit prod --user ci | grep 'POST /kubernetes/api/v1/namespaces/shop/secrets'",
    );
}
