//! Kubernetes' own test suites, run by the scripts in `suites/`. All of them take a long time.

use std::path::{Path, PathBuf};
use std::process::Command;

use kube_tests::{Cluster, NEED_A_MACHINE, newest_programs, settings_for};

/// The packages from which the suites' images are built.
const PACKAGES: [&str; 7] =
    ["bind9-dnsutils", "busybox", "curl", "iproute2", "netcat-openbsd", "nginx", "procps"];

#[test]
fn critest_passes() {
    let Some(program) = std::env::var_os("CRITEST") else {
        return must_run::skip("CRITEST does not name cri-tools' critest");
    };
    let program = Path::new(&program);
    assert!(
        program.is_absolute() && program.is_file(),
        "CRITEST={program:?} is not the absolute path of a file"
    );
    if !["docker", "docker-registry", "curl"].into_iter().all(test_kit::has) {
        return;
    }
    run(Command::new(script("critest")).arg(program).arg(swarm_tests::built("engined")).arg(debian()));
}

#[test]
fn e2e_tests_of_conformance_pass() {
    end_to_end("conformance", r"\[Conformance\]", NEED_A_MACHINE, 438);
}

#[test]
fn e2e_tests_of_nodes_pass() {
    // The last three would reach outside the lab through privileges, this computer's /tmp, or public registries.
    let skip = r"\[(Conformance|Slow)\]|PrivilegedPod|HostPath|able to pull";
    end_to_end("nodes", r"\[NodeConformance\]", skip, 91);
}

#[test]
fn e2e_tests_of_network_policies_pass() {
    end_to_end("network-policies", "Netpol", "SCTP", 45);
}

/// Runs the cases that match `focus` and not `skip`, on the last version in `NEWER_KUBERNETES`.
fn end_to_end(name: &str, focus: &str, skip: &str, cases: usize) {
    let Some(programs) = newest_programs() else { return };
    if !["etcd", "openssl"].into_iter().all(test_kit::has) {
        return;
    }
    let debian = debian();
    let mut settings = settings_for(&programs);
    // A privileged pod would reach outside the lab.
    settings.flags.insert("kube-apiserver".into(), vec!["--allow-privileged=false".into()]);
    let Some(cluster) = Cluster::start_from(Some(&programs), 1, 1, settings) else { return };
    let story = cluster.story();
    story.run(&["nodes"], 1);
    story.finish();
    let report = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("kubernetes-{name}.xml"));
    run(cluster.workstation(script("e2e")).arg(debian).arg(report).args([&cases.to_string(), focus, skip]));
}

fn debian() -> PathBuf {
    system_tests::debian_root("kubernetes-suites", &PACKAGES).unwrap()
}

fn script(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("suites").join(name)
}

fn run(suite: &mut Command) {
    assert!(suite.status().expect("the script starts").success(), "the suite has failed");
}
