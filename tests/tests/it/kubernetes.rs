//! Tests Kubernetes as an ordinary user, with the guide's first commands on one machine and the steps of `kube-tests`
//! on three machines.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use kube_tests::{EVERYDAY, NEED_A_MACHINE, Story, newest_programs};
use system_tests::{Workstation, busybox, eventually};
use test_kit::contains;

/// The timeout of one wait. Kubernetes' programs are very slow on emulated machines.
const SECONDS: u64 = 400;
/// The `create` command with rmachine's default size for a node, instead of the size that other tests use.
const CREATE: &str = "env -u QEMU_MEMORY -u QEMU_CPU_COUNT rmachine create";

const DOCKERFILE: &str = r#"
    printf '%s\n' 'FROM scratch' 'ADD root.tar /' 'CMD ["httpd", "-f", "-h", "/etc"]' > app/Dockerfile
"#;
const WITH_SUB_PATH: &str = r#"
    kubectl create configmap settings --from-literal=app.conf=configured
    kubectl create --validate=false -f - <<END
apiVersion: v1
kind: Pod
metadata: {name: reader}
spec:
  containers:
  - {name: main, image: app, volumeMounts: [{name: settings, mountPath: /etc/app.conf, subPath: app.conf}]}
  volumes: [{name: settings, configMap: {name: settings}}]
END
"#;
/// The script that installs the helper programs `on` and `docker-on`, which the steps need.
const PROGRAMS: &str = r#"
    cd .local/bin
    cat > on <<'END'
#!/bin/bash
exec rmachine ssh "$1" "sudo sh -c $(printf %q "$2")" < /dev/null
END
    cat > docker-on <<'END'
#!/bin/sh
eval "$(rmachine env --shell sh "$1")" && shift && exec docker "$@"
END
    chmod +x on docker-on
"#;

#[test]
fn one_machine_runs_an_image_that_was_just_built() -> Result<()> {
    let here = workstation()?;
    let began = Instant::now();
    here.sh(&format!("{CREATE} --cluster k --kubernetes {} --timeout {SECONDS} a", programs(&here)?))?;
    println!("created after {:.0?}", began.elapsed());
    ensure!(here.sh("docker images -q")?.is_empty(), "an image was pulled");
    here.sh(&format!(
        "{DOCKERFILE}cd app; docker build -t app . && kubectl create deployment app --image=app"
    ))?;
    succeeds(&here, &format!("kubectl rollout status --timeout={SECONDS}s deployment/app"), "successfully")?;
    let lookup = "kubectl exec deployment/app -- nslookup -type=a kubernetes.default.svc.cluster.local";
    succeeds(&here, lookup, "10.96.0.1\n")?;
    println!("a pod resolved a Service's name after {:.0?}", began.elapsed());

    let port = test_kit::free_port();
    here.sh(&format!("kubectl expose deployment app --type=LoadBalancer --port={port} --target-port=80"))?;
    here.sh(WITH_SUB_PATH)?;
    succeeds(&here, &format!("curl -fsS -m 20 http://localhost:{port}/hostname"), "app-")?;
    succeeds(&here, &format!("kubectl wait --timeout={SECONDS}s --for=condition=Ready pod/reader"), "met")?;
    let said =
        here.sh(&format!("kubectl exec reader -- sh -c 'cat /etc/app.conf; wget -qO- app:{port}/hostname'"))?;
    ensure!(said.starts_with("configuredapp-"), "{said}");
    succeeds(&here, "rmachine status --cluster k", "Kubernetes")?;
    succeeds(&here, "rmachine ssh a 'journalctl -n 5 -u kubelet'", " kubelet[")?;

    let contexts = here.sh("rmachine cluster rm -f k >&2; kubectl config get-contexts -o name")?;
    ensure!(contexts.is_empty(), "{contexts}");
    Ok(())
}

#[test]
fn three_machines_run_everyday_workloads_and_survive_a_loss_and_a_restart() -> Result<()> {
    let here = workstation()?;
    // Three emulated control planes would leave two cores no time for the steps. `moto::kubernetes` loses one of three.
    here.sh(&format!("{CREATE} --cluster k --kubernetes {} --managers 1 a b c", programs(&here)?))?;
    succeeds(&here, "rmachine ssh a sudo etcdctl member list | wc -l", "1\n")?;
    let story = story(&here, "a b c")?;
    if story.run(&["nodes"], 1) {
        // Concurrent steps overload the emulated API server on a slow workstation.
        story.run(EVERYDAY, 1);
        story.run(&["crashes", "drain", "before-loss"], 1);
        here.sh("rmachine kill c")?;
        story.run(&["after-loss"], 1);
        here.sh("rmachine cluster stop k; rmachine cluster start k")?;
        story.run(&["after-restart"], 1);
    }
    story.finish();
    Ok(())
}

#[test]
fn pressure_on_memory_and_disk_ends_only_the_pod_that_causes_it() -> Result<()> {
    let here = workstation()?;
    // By default a node takes no pods for five minutes after an eviction.
    let flags = "--cpus 1 --disk 4G --kubernetes-flag kubelet=--eviction-pressure-transition-period=10s";
    here.sh(&format!("{CREATE} --kubernetes {} {flags} a", programs(&here)?))?;
    let story = story(&here, "a")?;
    if !story.run(&["nodes", "pressure"], 1) {
        eprintln!("{}", here.sh("on a 'free -m; df /var; journalctl -n 300'").unwrap_or_default());
    }
    story.finish();
    Ok(())
}

#[test]
fn disks_become_volumes_and_keep_their_data() -> Result<()> {
    let here = workstation()?;
    // The network of a local machine is 10.0.2.0/24.
    let create =
        format!("{CREATE} --cluster k --kubernetes {} --service-range 10.50.0.0/20", programs(&here)?);
    let refusal = here.sh(&format!("! {create} --pod-range 10.0.0.0/16 a 2>&1"))?;
    ensure!(refusal.contains("`--pod-range 10.0.0.0/16` overlaps"), "{refusal}");
    here.sh(&format!("{create} --pod-range 10.60.0.0/16 a"))?;
    succeeds(&here, "kubectl get service kubernetes -o jsonpath={.spec.clusterIP}", "10.50.0.1")?;
    succeeds(&here, "kubectl get node a -o jsonpath={.spec.podCIDR}", "10.60.0.0/24")?;

    let story = story(&here, "a")?;
    here.sh("on a 'for name in rbd ceph nvme_tcp algif_hash; do modprobe $name || exit; done'")?;
    if !story.run(&["nodes", "disks"], 1) {
        eprintln!("{}", here.sh("on a 'losetup -a; journalctl -n 100 -u kubelet'").unwrap_or_default());
    }
    story.finish();
    Ok(())
}

/// `kube-tests` runs all other conformance cases.
#[test]
fn conformance_cases_that_need_a_machine_pass() -> Result<()> {
    let Some(programs) = newest_programs() else { return Ok(()) };
    let here = workstation()?;
    // The user may be unable to read the directory.
    here.sh("mkdir newest")?;
    for name in
        ["kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet", "kubectl", "e2e.test"]
    {
        fs::copy(programs.join(name), here.home().join("newest").join(name))?;
    }
    here.sh("ln -s ~/newest/kubectl .local/bin")?;
    here.sh(&format!("{CREATE} --cluster k --kubernetes --kubernetes-dir newest a"))?;
    here.sh(
        "docker import -c 'ENV PATH=/bin' app/root.tar registry.k8s.io/e2e-test-images/busybox:1.37.0-1",
    )?;
    let report = here.sh(&format!(
        "newest/e2e.test -kubeconfig=.kube/config -provider=skeleton -dump-logs-on-failure=false -disable-log-dump \
         -ginkgo.no-color -ginkgo.timeout=80m -ginkgo.label-filter=Conformance -ginkgo.focus='{NEED_A_MACHINE}' 2>&1 || true"
    ))?;
    ensure!(report.contains("SUCCESS! -- 8 Passed"), "{report}");
    Ok(())
}

/// Prepares the workstation and these machines for the steps of `kube-tests`.
fn story<'a>(here: &'a Workstation, nodes: &'a str) -> Result<Story<'a>> {
    here.sh(PROGRAMS)?;
    here.sh(&format!(
        "for node in {nodes}; do docker-on $node import -c 'ENV PATH=/bin' app/root.tar busybox; done"
    ))?;
    Ok(Story::new(here.home(), move |program| {
        let mut command = here.as_user("bash");
        command
            .arg(program)
            .env("NODES", nodes)
            .env("LOST", "c")
            .env("PATIENCE", SECONDS.to_string())
            .env("CLEAN_UP", "yes");
        command
    }))
}

/// Creates a workstation with busybox in `~/app/root.tar`.
fn workstation() -> Result<Workstation> {
    let here = Workstation::unprivileged()?;
    here.sh("mkdir app")?;
    fs::copy(busybox(tempfile::tempdir()?.path())?, here.home().join("app/root.tar"))?;
    Ok(here)
}

fn programs(here: &Workstation) -> Result<String> {
    Ok(format!("--kubernetes-dir '{}'", here.add_kubernetes()?.display()))
}

/// Repeats a script until it succeeds and its output contains `part`.
fn succeeds(here: &Workstation, script: &str, part: &str) -> Result<()> {
    let outcome = eventually(script, Duration::from_secs(SECONDS), || {
        here.sh(script).map_err(|error| error.to_string()).and_then(|said| contains(&said, part))
    });
    outcome.inspect_err(|_| {
        let state = "set +e; rmachine status --cluster k; kubectl get pods -o wide; kubectl events; \
                     rmachine ssh a 'journalctl -n 60 -u kubelet -u kubernetes -u docker'; true";
        eprintln!("{}", here.sh(state).unwrap_or_default());
    })
}
