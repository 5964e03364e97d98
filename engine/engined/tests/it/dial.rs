//! Tests `DOCKER_HOST=ssh://…`, where the stock client runs our client's `docker system dial-stdio` on the machine. A
//! script replaces ssh and runs the command locally.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use crate::engine;
use crate::own_client::{engine, program};

#[test]
fn the_stock_client_reaches_the_engine_over_ssh() {
    if let Err(reason) = engine::needs(&["busybox"]) {
        return must_run::skip(&reason);
    }
    let Some(own) = program() else { return must_run::skip("engine-cli is not built") };
    let engine = engine();
    let directory = tempfile::tempdir().expect("a directory");
    let socket = engine.socket();
    let bin = directory.path().join("bin");
    fs::create_dir(&bin).expect("the directory is new");
    std::os::unix::fs::symlink(own, bin.join("docker")).expect("the directory is new");
    let ssh = directory.path().join("ssh");
    // As on a real machine, the remote command finds `docker` in `PATH` and talks to the engine's socket.
    let script = format!(
        "#!/bin/sh\nwhile [ \"$1\" != machine ]; do shift; done; shift\nexport PATH={}:$PATH DOCKER_HOST=unix://{}\nexec sh -c \"$*\"\n",
        bin.display(),
        socket.display()
    );
    fs::write(&ssh, script).expect("the directory is there");
    fs::set_permissions(&ssh, fs::Permissions::from_mode(0o755)).expect("it is ours");
    for (line, expected) in [
        ("docker version -f '{{.Server.Os}}'", "linux\n"),
        ("docker images -q busybox | wc -l", "1\n"),
        ("docker run --rm busybox echo hello", "hello\n"),
        // The end of the input reaches the container, and all of the output comes back.
        (
            "seq 50000 | docker run -i --rm busybox sha256sum >a; seq 50000 | sha256sum | diff - a && echo same",
            "same\n",
        ),
        ("docker save busybox | tar t | grep -c manifest.json", "1\n"),
        ("docker run --rm busybox sh -c 'exit 7'; echo $?", "7\n"),
    ] {
        let line =
            format!("cd {}; export DOCKER_HOST=ssh://core@machine; {line}", directory.path().display());
        let done = engine.shell_with(&line, Some(directory.path()));
        let text = String::from_utf8_lossy(&done.stdout);
        assert_eq!(text, expected, "{line}: {}", String::from_utf8_lossy(&done.stderr));
    }
    // Without an engine, the client prints an error instead of hanging.
    let line = "DOCKER_HOST=unix:///nosuch docker system dial-stdio </dev/null";
    let done = engine.shell_with(line, Some(&bin));
    let said = String::from_utf8_lossy(&done.stderr);
    assert!(!done.status.success() && said.starts_with("Cannot connect to the Docker daemon"), "{said}");
}
