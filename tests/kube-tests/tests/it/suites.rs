//! Kubernetes' own test suites, run by the scripts in `suites/`. All of them take a long time.

use std::path::{Path, PathBuf};
use std::process::Command;

use kube_tests::{Cluster, settings};

/// The packages from which the suites' images are built.
const PACKAGES: [&str; 7] =
    ["bind9-dnsutils", "busybox", "curl", "netcat-openbsd", "nginx", "procps", "iproute2-"];

/// Patterns for the end-to-end tests that never run.
const SKIPPED: &[&str] = &[
    r"\[(Slow|Serial|Disruptive)\]",
    // These tests would reach outside the lab through privileges, this computer's /tmp, or public registries.
    "PrivilegedPod",
    "SCTP",
    "HostPath",
    "be able to pull",
];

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
fn e2e_tests_of_nodes_volumes_and_the_network_pass() {
    end_to_end(r"\[(Node)?Conformance\]", 174);
}

#[test]
fn e2e_tests_of_network_policies_pass() {
    end_to_end("NetworkPolicy", 29);
}

fn end_to_end(focus: &str, cases: usize) {
    if !test_kit::has("e2e.test") {
        return;
    }
    let mut settings = settings();
    settings.flags.insert("kube-apiserver".into(), vec!["--allow-privileged=false".into()]);
    let Some(cluster) = Cluster::start(1, 1, settings) else { return };
    let story = cluster.story();
    story.run(&["nodes"], 1);
    story.finish();
    run(cluster.workstation(script("e2e")).arg(debian()).args([
        &cases.to_string(),
        focus,
        &SKIPPED.join("|"),
    ]));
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
