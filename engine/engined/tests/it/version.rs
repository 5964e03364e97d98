//! Tests the `--version` output that scripts parse.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

#[test]
fn under_dockerds_name_it_prints_dockers_version_line() {
    for (name, start) in [("/usr/bin/dockerd", "Docker version 28."), ("engined", "engined ")] {
        let output =
            Command::new(env!("CARGO_BIN_EXE_engined")).arg0(name).arg("--version").output().unwrap();
        assert!(output.status.success() && output.stdout.starts_with(start.as_bytes()), "{output:?}");
    }
}
