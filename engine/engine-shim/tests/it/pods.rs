//! Tests pod sandboxes and the containers that join them.

use std::time::Duration;

use engine_runtime::spec::{ExecSpec, Mount, Namespace, Process, Spec};
use engine_runtime::{Chunk, Container, PodOptions, Resources, Streams};
use test_kit::Wait;

use crate::rig::{Rig, rig};

const TIMEOUT: Duration = Duration::from_secs(30);

async fn prepare(rig: &Rig, mut spec: Spec, options: &PodOptions) -> Container {
    spec.cgroup = rig.runtime.make_cgroup(&spec.id, &Resources::default()).unwrap().spec();
    rig.runtime.prepare_in_pod(&spec, options).await.unwrap()
}

async fn stop(rig: &Rig, container: &Container, signal: i32) -> i32 {
    container.signal(None, signal).await.unwrap();
    let exit = container.wait().await;
    rig.runtime.remove(container.id()).await.unwrap();
    exit.code
}

#[tokio::test]
async fn a_sandbox_shares_its_namespaces_and_reaps_orphans() {
    let Some(rig) = rig() else { return };
    let spec = Spec {
        id: rig.spec(&[]).id,
        hostname: "pod".into(),
        sysctl: [("net.ipv4.ip_unprivileged_port_start".into(), "7".into())].into(),
        ..Spec::default()
    };
    let sandbox = prepare(&rig, spec, &PodOptions::sandbox()).await;
    sandbox.start().await.unwrap();
    let member = |script| {
        let mut spec = rig.shell(script);
        let spaces = &mut spec.namespaces;
        [spaces.net, spaces.pid, spaces.ipc, spaces.uts] =
            ["net", "pid", "ipc", "uts"].map(|name| Namespace::Join(sandbox.namespace(name)));
        spec.standard_mounts.shm_of = Some(sandbox.namespace("mnt"));
        spec
    };
    let first = member(
        "echo shared > /dev/shm/a; orphan=$(sleep 0.1 > /dev/null & echo $!); \
         while test -e /proc/$orphan; do sleep 0.01; done",
    );
    assert_eq!(rig.run(first).await.unwrap().exit.code, 0);
    let second = member(
        "hostname; cat /dev/shm/a /proc/sys/net/ipv4/ip_unprivileged_port_start /proc/1/cmdline; \
         grep CapPrm /proc/1/status; ls /proc/1/root/",
    );
    let outcome = rig.run(second).await.unwrap();
    assert_eq!(outcome.out(), "pod\nshared\n7\n/pause\0CapPrm:\t0000000000000000\n");
    assert!(outcome.err().contains("Permission denied"), "{outcome:?}");
    let entries = |name| std::fs::read_dir(format!("/proc/{}/{name}", sandbox.pid())).unwrap().count();
    assert_eq!((entries("fd"), entries("root")), (0, 1));
    assert_eq!(stop(&rig, &sandbox, libc::SIGTERM).await, 0);
}

#[tokio::test]
async fn a_container_writes_the_log_of_the_cri_and_its_termination_message() {
    let Some(rig) = rig() else { return };
    let mut spec = rig
        .shell("echo bye > /dev/termination-log; printf '%20000s\\n\\nb\\r\\n' a; printf end; echo err >&2");
    std::fs::write(rig.path("message"), "").unwrap();
    spec.mounts = vec![Mount {
        source: rig.path("message"),
        target: "/dev/termination-log".into(),
        ..Mount::default()
    }];
    let log = rig.path("logs/0.log");
    let moved = rig.path("moved");
    let container = prepare(&rig, spec, &PodOptions::container(Some(log.clone()))).await;
    std::fs::rename(&log, moved).unwrap();
    container.reopen_log().await.unwrap();
    rig.run_prepared(container).await.unwrap();
    let text = std::fs::read_to_string(log).unwrap();
    let lines = text.split_terminator('\n').map(|line| line.split_once("Z ").unwrap().1);
    let (out, err): (Vec<_>, Vec<_>) = lines.partition(|line| line.starts_with("stdout"));
    let long = [format!("stdout P {:16384}", ""), format!("stdout F {:>3616}", "a")];
    assert_eq!(out, [long[0].as_str(), &long[1], "stdout F ", "stdout F b", "stdout P end"]);
    assert_eq!(err, ["stderr F err"]);
    assert_eq!(std::fs::read_to_string(rig.path("message")).unwrap(), "bye\n");
}

#[tokio::test]
async fn an_exec_session_ends_with_its_children_when_it_is_killed_or_its_client_leaves() {
    let Some(rig) = rig() else { return };
    let mut spec = rig.spec(&["sleep", "600"]);
    spec.init = true;
    let container = prepare(&rig, spec, &PodOptions::container(None)).await;
    container.start().await.unwrap();
    for id in ["killed", "left"] {
        let args = ["sh", "-c", "sleep 600 & echo running; wait"].map(String::from).to_vec();
        let process = Process { args, ..container.spec().process.clone() };
        let exec = ExecSpec { id: id.into(), process, stdin: false };
        let mut stream = container.exec(exec, Streams::OUTPUT).await.unwrap().1.unwrap();
        assert_eq!(stream.output.next().await.unwrap(), Chunk::Stdout(b"running\n".into()));
        assert_eq!(container.pids().unwrap().len(), 4);
        if id == "killed" {
            container.signal(Some(id), libc::SIGKILL).await.unwrap();
        }
        let _kept = (id == "killed").then_some(stream);
        Wait::up_to(TIMEOUT)
            .until_async("its processes end", async || container.pids().unwrap().len() == 2)
            .await;
    }
    assert_eq!(stop(&rig, &container, libc::SIGKILL).await, 137);
}

#[tokio::test]
async fn the_first_container_with_net_admin_loads_the_legacy_tables() {
    let Some(rig) = rig() else { return };
    if !test_kit::own_mounts() {
        return;
    }
    engine_shim::sys::mount(c"tmpfs", c"/sbin", c"tmpfs", 0, c"").unwrap();
    std::fs::write("/sbin/modprobe", "#!/bin/sh\necho \"$*\" >>/sbin/calls\n").unwrap();
    std::fs::set_permissions("/sbin/modprobe", std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    let once = "-aq ip_tables ip6_tables\n";
    for (capability, calls) in [("CAP_NET_RAW", ""), ("CAP_NET_ADMIN", once), ("CAP_NET_ADMIN", once)] {
        let mut spec = rig.spec(&["true"]);
        spec.process.capabilities = vec![capability.into()];
        let container = prepare(&rig, spec, &PodOptions::container(None)).await;
        rig.run_prepared(container).await.unwrap();
        assert_eq!(std::fs::read_to_string("/sbin/calls").unwrap_or_default(), calls);
    }
}
