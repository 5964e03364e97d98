//! Tests the client's help, and the messages and exit codes of its usage errors. These tests need no engine.

use std::process::Command;

/// Runs a command line, and returns its stdout, stderr and exit code.
fn docker(line: &str) -> (String, String, Option<i32>) {
    let done = Command::new(env!("CARGO_BIN_EXE_engine-cli"))
        .args(line.split_whitespace())
        .env("DOCKER_HOST", "unix:///nonexistent")
        .output()
        .expect("the program was built");
    let [out, err] = [done.stdout, done.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    (out, err, done.status.code())
}

#[test]
fn wrong_use_ends_as_with_dockers_client() {
    for (line, said, code) in [
        ("nonsense", "docker: unknown command: docker nonsense\n", 1),
        ("rm", "docker: 'docker rm' requires at least 1 argument\n", 1),
        ("ps extra", "docker: 'docker ps' accepts no arguments\n", 1),
        ("ps --nope", "unknown flag: --nope\n", 125),
        ("run -p x busybox", "docker: invalid containerPort: x\n", 125),
        (
            "stop -t x c",
            "invalid argument \"x\" for \"-t, --timeout\" flag: strconv.ParseInt: parsing \"x\"",
            125,
        ),
        ("ps --format {{.Foo", "failed to parse template: template: :1: ", 1),
        ("load -i /nonexistent", "open /nonexistent: no such file or directory\n", 1),
        ("run --rm --restart always busybox", "docker: conflicting options: ", 125),
        ("ps", "Cannot connect to the Docker daemon at unix:///nonexistent. ", 1),
        ("run busybox", "docker: Cannot connect to the Docker daemon at unix:///nonexistent. ", 125),
        ("-H tcp://x ps", "this client speaks to unix:// sockets only", 1),
    ] {
        let (out, err, ended) = docker(line);
        assert!(err.starts_with(said), "{line}: {err}");
        assert_eq!((out.as_str(), ended), ("", Some(code)), "{line}");
    }
}

#[test]
fn help_is_no_failure() {
    for (line, shows) in [
        ("--help", "Commands:"),
        ("ps --help", "Usage:  docker ps [OPTIONS]"),
        ("network create --help", "Usage:  docker network create [OPTIONS] NETWORK"),
        ("--version", "docker "),
    ] {
        let (out, err, code) = docker(line);
        assert!(out.contains(shows) && err.is_empty(), "{line}: {out}{err}");
        assert_eq!(code, Some(0), "{line}");
    }
    let (_, err, code) = docker("network");
    assert!(err.contains("connect") && code == Some(0), "{err}");
}

#[test]
fn plugins_are_found_checked_and_given_the_whole_line() {
    use std::os::unix::fs::symlink;
    let config = tempfile::tempdir().unwrap();
    let plugins = config.path().join("cli-plugins");
    std::fs::create_dir(&plugins).unwrap();
    symlink(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/docker-hello"), plugins.join("docker-hello"))
        .unwrap();
    symlink("/bin/true", plugins.join("docker-mute")).unwrap();
    symlink("/bin/true", plugins.join("docker-ps")).unwrap();
    let flags = format!("--config {} -l debug -H=unix:///x", config.path().display());
    let (out, _, code) = docker(&format!("{flags} hello --help"));
    assert_eq!(
        (out, code),
        (format!("{} {flags} hello --help\n", env!("CARGO_BIN_EXE_engine-cli")), Some(7))
    );
    let (_, err, code) = docker(&format!("{flags} mute"));
    assert!(err.contains("docker-mute cannot be used: invalid metadata") && code == Some(1), "{err}");
    assert!(!docker(&format!("{flags} ps")).1.contains("docker-ps"), "a plugin replaces no command");
}
