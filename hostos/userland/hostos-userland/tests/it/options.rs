//! Tests that programs reject unknown options and accept the options that their callers use.

use std::process::{Command, Output, Stdio};

const PROGRAM: &str = env!("CARGO_BIN_EXE_hostos-userland");

/// The programs that are not meant to reject an unknown option. They print it, ignore it, or treat it as an operand.
const WITHOUT_OPTIONS: &[&str] = &["[", "echo", "expr", "false", "nologin", "printf", "test", "true"];

fn run(command: &mut Command) -> Output {
    let directory = tempfile::tempdir().expect("a directory");
    command.env("UNITS_SOCKET", directory.path().join("units.sock"));
    command.current_dir(directory.path()).stdin(Stdio::null()).output().expect("it runs")
}

#[test]
fn an_unknown_option_is_an_error_that_names_it() {
    let programs = hostos_userland::OWN.iter().chain(hostos_userland::FOREIGN);
    let problems: Vec<_> = programs
        .filter(|program| !WITHOUT_OPTIONS.contains(&program.name))
        .filter_map(|program| {
            let output = run(Command::new("timeout").args(["30", PROGRAM, program.name, "--no-such-option"]));
            let message = String::from_utf8_lossy(&output.stderr);
            let was_run = matches!(output.status.code(), Some(0 | 124 | 127));
            (was_run || !message.contains("such-option")).then(|| format!("{}: {output:?}", program.name))
        })
        .collect();
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn options_behind_a_command_are_that_commands() {
    let output = run(Command::new(PROGRAM).args(["nsenter", "echo", "-n", "-t", "--x"]));
    assert_eq!(output.stdout, b"-t --x", "{output:?}");
}

#[test]
fn mount_takes_the_command_lines_of_a_kubelet() {
    let script = r#"echo text > a; : > b; exec 3< a
        "$0" mount --no-canonicalize -o bind /proc/$$/fd/3 b
        "$0" mount --no-canonicalize -o bind,remount,ro /proc/$$/fd/3 b
        cat b; (: > b) || echo read-only"#;
    let output =
        run(Command::new("unshare").args(["--map-root-user", "--mount", "sh", "-ec", script, PROGRAM]));
    assert_eq!(output.stdout, b"text\nread-only\n", "{output:?}");
}

#[test]
fn the_hosts_own_name_needs_no_dns() {
    let script = r#""$0" hostname own-name; "$0" hostname -i
        ip link add br0 type bridge; ip address add 10.1.2.3/24 dev br0; ip link set br0 up; ip link set lo up
        "$0" hostname -I; "$0" getent hosts Own-Name"#;
    let output = run(Command::new("unshare").args([
        "--map-root-user",
        "--uts",
        "--net",
        "sh",
        "-ec",
        script,
        PROGRAM,
    ]));
    assert_eq!(output.stdout, b"127.0.0.2 ::1\n10.1.2.3 \n10.1.2.3        Own-Name\n", "{output:?}");
}
