//! Tests Kubernetes on three instances, using rmachine's commands and the steps of `kube-tests`. Unlike emulated
//! machines, these hosts run at full speed. `OLDER_KUBERNETES` names a directory of older programs to install first and
//! upgrade from.

use std::path::PathBuf;

use super::rig::Cloud;

/// A script that prepares two directories for `kube-tests`: `tools`, with the commands that the tests call, and `root`,
/// which is imported as the `busybox` image.
const TOOLS: &str = r#"ln -s ../kubernetes/kubectl ../kubernetes/helm tools
cat > tools/on <<'END'
#!/bin/bash
exec rmachine ssh "$1" "sudo bash -c $(printf %q "$2")" < /dev/null
END
cat > tools/docker-on <<'END'
#!/bin/sh
eval "$(rmachine env --shell sh "$1")" && shift && DOCKER_BUILDKIT=0 exec docker "$@"
END
chmod +x tools/on tools/docker-on
mkdir -p root/bin root/etc root/tmp; cp /bin/busybox root/bin; chroot root /bin/busybox --install -s /bin"#;

#[test]
#[ignore = "needs root and moto: `cargo xtask test` provides for it"]
fn kubernetes_on_ec2_goes_through_its_life_cycle() {
    if !["kube-apiserver", "docker-current"].into_iter().all(test_kit::has) {
        return;
    }
    let Some(cloud) = Cloud::start() else { return };
    add_tools(&cloud);
    let create = format!("rmachine create -d amazonec2 --amazonec2-ami {}", cloud.image());
    cloud.ok(&format!("{create} --cluster public x"));
    let refusal = cloud.ok("! rmachine cluster kubernetes public --kubernetes-dir ../older 2>&1");
    assert!(refusal.contains("--cluster-address private"), "{refusal}");
    cloud.ok("rmachine cluster rm -f public");

    cloud.ok(&format!("{create} --cluster k --kubernetes --kubernetes-dir ../older a b c"));
    cloud.ok("for node in a b c; do tar -C ../root -c . | docker-on $node import -c 'ENV PATH=/bin' - busybox; done");
    run(&cloud, "nodes");
    run(&cloud, "services dns streams volumes helm balancer before-loss");
    an_upgrade_keeps_the_pods(&cloud);
    a_backup_is_restored(&cloud);

    terminate(&cloud, "a");
    run(&cloud, "after-loss");
    cloud.ok(&format!("rmachine rm -f a; {create} --cluster k d"));
    a_removed_node_is_drained(&cloud);
    terminate(&cloud, "c");
    cloud.ok("rmachine cluster recover -y --from b k; kubectl run last --image=tools:1");
    cloud.ok("kubectl wait --timeout=120s --for=condition=Ready pod/last");
    assert_eq!(cloud.ok("rmachine cluster rm -f k >&2; kubectl config get-contexts -o name"), "");
}

#[test]
#[ignore = "needs root and moto: `cargo xtask test` provides for it"]
fn machines_beyond_the_number_of_managers_become_workers() {
    if !["kube-apiserver", "docker-current"].into_iter().all(test_kit::has) {
        return;
    }
    let Some(cloud) = Cloud::start() else { return };
    add_tools(&cloud);
    let create = format!("rmachine create -d amazonec2 --amazonec2-ami {} --cluster k", cloud.image());
    let first = format!("{create} --kubernetes --kubernetes-dir ../kubernetes --managers 1 a b");
    cloud.prints(&format!("! {first} --pod-range 10.7.0.0/24"), "too small for 2 nodes");
    assert_eq!(cloud.ok("rmachine ls -q"), "");
    cloud.ok(&first);
    cloud.ok(&format!("{create} --managers 0 c"));
    assert_eq!(cloud.ok("kubectl get nodes -o name | xargs"), "node/a node/b node/c");
    cloud.eventually(
        "test \"$(kubectl get nodes -l node-role.kubernetes.io/control-plane -o name)\" = node/a",
    );
    cloud.ok("for node in b c; do on $node 'test ! -e /var/lib/kubernetes/private/secrets.json'; done");

    // Users see Kubernetes' problems too, without getting its keys.
    for role in ["admin", "read"] {
        cloud.ok(&format!(
            "rmachine -s {role} cluster login $(rmachine cluster user add k {role}-1 --role {role})"
        ));
    }
    cloud.ok("kubectl run broken --image=none:1 --image-pull-policy=Never");
    let section = |path: &str| {
        let status = format!("! rmachine -s {path} status --cluster k --format json > status");
        cloud.eventually(&format!("{status}; grep 'pod default/broken: ErrImageNeverPull' status"));
        cloud.ok("cat status").parse::<serde_json::Value>().unwrap()["Kubernetes"].take()
    };
    let own = section(".rmachine");
    assert_eq!(section("read")["Version"], own["Version"]);
    cloud.eventually("rmachine -s admin ssh a true");
    let administrators = section("admin");
    assert!(["Version", "Network", "Encrypted"].iter().all(|key| administrators[key] == own[key]));
    cloud.ok("test ! -e admin/clusters/k/kubernetes");
}

#[test]
#[ignore = "needs root and moto: `cargo xtask test` provides for it"]
fn a_rotation_ends_old_credentials_and_keeps_pods_and_backups() {
    if !["kube-apiserver", "docker-current"].into_iter().all(test_kit::has) {
        return;
    }
    let Some(cloud) = Cloud::start() else { return };
    add_tools(&cloud);
    let create = format!("rmachine create -d amazonec2 --amazonec2-ami {} --cluster k", cloud.image());
    cloud.ok(&format!("{create} --kubernetes --kubernetes-dir ../kubernetes --managers 1 a b"));
    cloud.ok(
        "for node in a b; do tar -C ../root -c . | docker-on $node import -c 'ENV PATH=/bin' - box:1; done",
    );
    cloud.ok(r#"kubectl run idle --image=box:1 --image-pull-policy=Never --overrides='{"spec":{"nodeName":"b"}}' -- sleep 3000"#);
    cloud.ok("kubectl wait --timeout=120s --for=condition=Ready pod/idle; kubectl create secret generic kept --from-literal=a=b");
    cloud.ok("rmachine cluster backup k k.db; cp .rmachine/clusters/k/kubernetes/admin.pem .; kubectl create token default > token");
    let container = "kubectl get pod idle -o jsonpath={..containerID}";
    let before = cloud.ok(container);
    let get = "curl -sko /dev/null -w %{http_code} https://$(rmachine ip a):6443/api";
    let old_credentials =
        format!(r#"{get} --cert admin.pem; echo; {get} -H "Authorization: Bearer $(cat token)""#);
    assert_eq!(cloud.ok(&old_credentials), "200\n200");

    let encryption = || {
        let key = cloud.ok("grep encryptionKey .rmachine/clusters/k/kubernetes/secrets.json");
        (key, cloud.ok("rmachine kvctl get /registry/secrets/default/kept | cksum"))
    };
    let (old_key, old_value) = encryption();
    cloud.ok("kubectl config set current-context other; rmachine cluster rotate -f k --timeout 300");
    assert_eq!(cloud.ok("kubectl config current-context"), "other");
    cloud.ok("kubectl config use-context rmachine-k");
    assert_eq!(cloud.ok(&old_credentials), "401\n401");
    assert_eq!(cloud.ok(container), before);
    let (new_key, new_value) = encryption();
    assert!(new_key != old_key && new_value != old_value);
    assert_eq!(cloud.ok("kubectl get secret kept -o jsonpath={.data.a}"), "Yg==");
    let own_token = "kubectl exec idle -- cat /var/run/secrets/kubernetes.io/serviceaccount/token";
    cloud.eventually(&format!(r#"{get} -f -H "Authorization: Bearer $({own_token})""#));

    // A workstation that has only logged in borrows the Kubernetes keys for the duration of one command.
    cloud.ok("rmachine -s second cluster login $(rmachine cluster user add k ops --role admin)");
    cloud.eventually("rmachine -s second ssh a true; rmachine -s second ssh b true");
    cloud.ok(
        "rmachine -s second cluster restore -f k k.db; test ! -e second/clusters/k/kubernetes/secrets.json",
    );
    cloud.eventually("kubectl get secret kept; kubectl top node b; rmachine status --cluster k");
    assert_eq!(cloud.ok(&old_credentials), "401\n401");
}

/// `NEWER_KUBERNETES` has the programs of the following minor versions, one directory for each.
#[test]
#[ignore = "needs root, moto and the previous release: `cargo xtask test` provides for it"]
fn a_cluster_of_the_previous_release_upgrades_through_each_minor_version_under_load() {
    const OLD: &str = "RMACHINE_HOSTBOX=~/../old-hostbox ~/../old/rmachine";
    /// Creates ConfigMaps without a break, and lists each acknowledged one in `written`.
    const WRITER: &str = "for number in $(seq 10000); do
            test ! -e stop || break
            ! kubectl create --request-timeout=5s configmap load-$number -o name >> written || sleep 0.5
        done > /dev/null 2>&1 &";
    /// Calls a Service from a pod, and logs whether each call was answered.
    const CALLER: &str = "kubectl run -n before-loss caller --image=tools:1 -- sh -c \
        'while sleep 0.2; do timeout 20 wget -qO /dev/null web/cgi-bin/who && echo answered || echo failed; done'
        kubectl wait -n before-loss --timeout=120s --for=condition=Ready pod/caller";

    let [Some(previous), Some(newer)] = ["PREVIOUS_RELEASE", "NEWER_KUBERNETES"].map(std::env::var_os) else {
        return must_run::skip("PREVIOUS_RELEASE or NEWER_KUBERNETES is not set");
    };
    if !["kube-apiserver", "docker-current"].into_iter().all(test_kit::has) {
        return;
    }
    let Some(cloud) = Cloud::start() else { return };
    add_tools(&cloud);
    let mount = |name: &str, source: &std::path::Path| {
        let target = cloud.path(name);
        cloud.configure(&format!("mkdir {0}; mount --bind '{1}' {0}", target.display(), source.display()));
    };
    mount("old", previous.as_ref());
    let rig = cloud.path("");
    cloud.configure(&format!(
        "cd {}; sed 's|/bin/hostbox|/old/hostbox|' hostbox > old-hostbox",
        rig.display()
    ));

    let machines = format!("-d amazonec2 --amazonec2-ami {} --cluster k --managers 2 a b c", cloud.image());
    cloud.ok(&format!("{OLD} create --kubernetes --kubernetes-dir ../older {machines}"));
    cloud.ok("for node in a b c; do tar -C ../root -c . | docker-on $node import -c 'ENV PATH=/bin' - busybox; done");
    run(&cloud, "nodes");
    cloud.ok(WRITER);
    cloud
        .prints("! rmachine cluster kubernetes k --kubernetes-version 1.99.0", "one minor version at a time");
    cloud.ok("rmachine upgrade c b a; rmachine kubeconfig k");
    cloud.eventually("rmachine status --cluster k | grep 'has had no security fixes since'");

    run(&cloud, "before-loss");
    cloud.eventually("kubectl exec -n before-loss client -- wget -qO- web/cgi-bin/who");
    cloud.ok(CALLER);
    let containers = "kubectl get pods -n before-loss -o jsonpath={..containerID}";
    let before = cloud.ok(containers);
    for (step, directory) in std::env::split_paths(&newer).enumerate() {
        mount(&format!("newer{step}"), &directory);
        cloud.ok(&format!("rmachine cluster kubernetes k --kubernetes-dir ../newer{step}"));
        let version = cloud.ok(&format!("../newer{step}/kubelet --version | cut -d ' ' -f 2"));
        cloud.eventually(&format!("test $(kubectl get nodes | grep -w Ready | grep -cF {version}) = 3"));
        assert_eq!(cloud.ok(containers), before, "{version}");
    }

    assert_eq!(cloud.ok("touch stop; kubectl logs -n before-loss caller | sort -u"), "answered");
    let lost = "sort written > acknowledged; kubectl get configmaps -o name | sort | comm -13 - acknowledged";
    assert_eq!(cloud.ok(&format!("test $(wc -l < written) -gt 20; {lost}")), "");
    assert_eq!(cloud.ok("kubectl exec -n before-loss client -- cat /data/file"), "kept");
    run(&cloud, "services dns volumes metrics");
}

/// Gives the workstation the Kubernetes programs, `kube-tests` and the tools that it calls. They are mounted or copied,
/// since the workstation's user may be unable to read the checkout.
pub(super) fn add_tools(cloud: &Cloud) {
    let find = |name| test_kit::installed(name).unwrap().canonicalize().unwrap();
    let current = find("kube-apiserver").with_file_name("");
    let older = std::env::var_os("OLDER_KUBERNETES").map_or(current.clone(), PathBuf::from);
    let steps = PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/kube-tests"));
    let mount = |(name, source): (&str, PathBuf)| {
        format!("mkdir {name}; mount --bind '{}' {name}\n", source.display())
    };
    let mounts = [("kubernetes", current), ("older", older), ("kube-tests", steps)].map(mount).concat();
    let here = cloud.path("");
    let docker = find("docker-current");
    cloud.configure(&format!(
        "cd {}; mkdir tools; cp '{}' tools/docker; {mounts}{TOOLS}",
        here.display(),
        docker.display()
    ));
}

pub(super) fn terminate(cloud: &Cloud, name: &str) {
    let id = cloud.ok(&format!("rmachine inspect -f {{{{.Driver.ProviderId}}}} {name}"));
    cloud.ec2(&format!("TerminateInstances&InstanceId.1={id}"), "name");
}

/// Runs these steps of `kube-tests` in parallel. `steps` lists their names, separated by spaces.
fn run(cloud: &Cloud, steps: &str) {
    cloud.ok(&format!(
        "echo {steps} | NODES='a b c' PATIENCE=120 CLEAN_UP=yes xargs -n 1 -P 4 ../kube-tests/steps/run >&2"
    ));
}

/// Checks that pods survive an upgrade. The upgrade also sets a new API server flag, so that the API servers restart
/// even if the version stays the same.
fn an_upgrade_keeps_the_pods(cloud: &Cloud) {
    let containers = "kubectl get pods -n before-loss -o jsonpath={..containerID}";
    let before = cloud.ok(containers);
    cloud.ok("rmachine cluster kubernetes k --kubernetes-dir ../kubernetes --kubernetes-flag kube-apiserver=--event-ttl=2h");
    cloud.ok("for node in a b c; do on $node 'pgrep -f event-tt[l]=2h'; done");
    let version = cloud.ok("../kubernetes/kubelet --version | cut -d ' ' -f 2");
    cloud.eventually(&format!("test $(kubectl get nodes | grep -cF {version}) = 3"));
    assert_eq!(cloud.ok(containers), before);
}

fn a_backup_is_restored(cloud: &Cloud) {
    cloud.ok("kubectl create secret generic before --from-literal=a=b; rmachine cluster backup k k.db");
    cloud.ok("kubectl create secret generic after --from-literal=a=b; rmachine cluster restore -y k k.db");
    // With `resourceVersion=0`, the list comes from the API server's cache.
    let listed = cloud.ok("kubectl get --raw '/api/v1/namespaces/default/secrets?resourceVersion=0'");
    assert!(listed.contains(r#""before""#) && !listed.contains(r#""after""#), "{listed}");
    cloud.eventually("kubectl exec -n before-loss client -- wget -qO- web/cgi-bin/who");
}

/// Checks that removing a node moves its pod. The pod starts on `d`, which can get the pod's image only from another
/// manager.
fn a_removed_node_is_drained(cloud: &Cloud) {
    let node = "kubectl rollout status --timeout=120s deployment/mover >&2; kubectl get pods -o jsonpath={..spec.nodeName}";
    cloud.ok("kubectl cordon b c; kubectl create deployment mover --image=tools:1");
    assert_eq!(cloud.ok(node), "d");
    cloud.ok("kubectl uncordon b; rmachine rm -y d");
    assert_eq!(cloud.ok(node), "b");
    cloud.eventually("test \"$(kubectl get nodes -o name | xargs)\" = 'node/b node/c'");
}
