//! Tests that the kernel enforces custom seccomp profiles.

use std::path::Path;

use serde_json::{Value, json};

use crate::engine::{self, Engine};

fn profile(default: &str, names: &str, action: &str) -> Value {
    let rule = json!({ "names": Vec::from_iter(names.split(' ')), "action": format!("SCMP_ACT_{action}") });
    json!({ "defaultAction": format!("SCMP_ACT_{default}"), "syscalls": [rule] })
}

#[test]
fn profiles_of_the_engine_and_of_containers_are_enforced() {
    if let Err(reason) = engine::needs(&["busybox", "nsenter"]) {
        return must_run::skip(reason);
    }
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str, profile: Value| {
        std::fs::write(dir.path().join(name), profile.to_string()).unwrap();
        dir.path().join(name).display().to_string()
    };
    let flags = ["--seccomp-profile", &file("engine", profile("ALLOW", "mkdir mkdirat", "ERRNO"))];
    let engine = Engine::start_with(Path::new(env!("CARGO_BIN_EXE_engined")), &flags, "{}").unwrap();
    engine.import_busybox().unwrap();
    let run = |profile| format!("docker run --security-opt seccomp={}", file("own", profile));
    let fails = |line: &str, message: &str| {
        let output = engine.must(&format!("! {line} 2>&1"));
        assert!(output.contains(message), "{line}: {output}");
    };
    fails("docker run busybox mkdir /a", "Operation not permitted");
    engine.must("docker run --security-opt seccomp=builtin busybox mkdir /a");

    engine.must(&(run(profile("ALLOW", "chmod fchmodat", "ERRNO")) + " -d --name own busybox sleep 999"));
    engine.must("docker exec own mkdir /a");
    fails("docker exec own chmod 700 /a", "Operation not permitted");
    assert_eq!(engine.must("docker exec own grep CapPrm /proc/1/status"), "CapPrm:\t00000000a80425fb");

    let few = "capset execve brk arch_prctl mprotect getuid getgid setuid setgid write exit_group";
    assert_eq!(engine.must(&(run(profile("ERRNO", few, "ALLOW")) + " -u 7 -w /tmp busybox echo ok")), "ok");
    fails(&(run(profile("NOTIFY", "read", "ALLOW")) + " busybox true"), "unknown variant `SCMP_ACT_NOTIFY`");
}
