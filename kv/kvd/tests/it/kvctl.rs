//! Tests the kvctl commands that need a server and that `transcript` does not compare with etcdctl.

use std::{
    ffi::OsStr,
    os::unix::{ffi::OsStrExt as _, fs::MetadataExt as _},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use test_kit::equal;

use crate::process::{KVD, Layout, Member, eventually, has, serves};

/// Returns the path of kvctl, or `None` if it is not built.
pub(crate) fn program() -> Option<PathBuf> {
    let program = Path::new(KVD).with_file_name("kvctl");
    if !program.is_file() {
        must_run::skip("kvctl is not built: cargo build -p kvctl");
        return None;
    }
    // The tests also need etcdctl, to check whether members are serving.
    has("etcdctl").then_some(program)
}

struct Kvctl {
    program: PathBuf,
    endpoint: String,
    /// The API version, as in `ETCDCTL_API`.
    version: &'static str,
}

impl Kvctl {
    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.env("ETCDCTL_API", self.version).args(["--endpoints", &self.endpoint]).args(args);
        command
    }

    /// Returns what a command prints, and its errors.
    fn text(&self, args: &[&str]) -> String {
        shown(&mut self.command(args))
    }
}

pub(crate) fn shown(command: &mut Command) -> String {
    let output = command.stdin(Stdio::null()).output().expect("it runs");
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

pub(crate) fn alone(layout: &Layout, more: &[&str]) -> Member {
    let cluster = format!("{}={}", layout.name, layout.peer);
    let member = Member::start(KVD, layout, &[&["--initial-cluster", &cluster][..], more].concat());
    serves(&member.client);
    member
}

pub(crate) struct Running {
    pub(crate) child: Child,
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = (self.child.kill(), self.child.wait());
    }
}

#[test]
fn commands_may_be_cut_short_and_keys_may_be_any_bytes() {
    let Some(program) = program() else { return };
    let dir = tempfile::tempdir().expect("temporary directory");
    let member = alone(&Layout::new("one", dir.path()), &[]);
    let kvctl = Kvctl { program, endpoint: member.client.clone(), version: "3" };
    let put =
        shown(kvctl.command(&["put"]).args([b"k\xff\x01", b"\xfe\x02v"].map(|it| OsStr::from_bytes(it))));
    assert_eq!(put, "OK\n");
    let pair = kvctl.text(&["get", "k", "--prefix", "-w", "json"]);
    assert!(pair.contains(r#""key":"a/8B""#) && pair.contains(r#""value":"/gJ2""#), "{pair}");
    assert_eq!(kvctl.text(&["compact", "2"]), "compacted revision 2\n");
    assert_eq!(kvctl.text(&["role", "add", "r"]), "Role r created\n");
    assert_eq!(kvctl.text(&["role", "grant", "r", "read", "k"]), "Role r updated\n");
    assert!(kvctl.text(&["user", "add", ":secret"]).contains("empty user name is not allowed"));
}

#[test]
fn a_mirror_has_what_was_there_and_what_comes() {
    let Some(program) = program() else { return };
    let dir = tempfile::tempdir().expect("temporary directory");
    let [from, to] = ["from", "to"].map(|name| alone(&Layout::new(name, dir.path()), &[]));
    let [from, to] = [&from, &to].map(|member| Kvctl {
        program: program.clone(),
        endpoint: member.client.clone(),
        version: "3",
    });
    for key in ["a/1", "a/2", "b/1"] {
        assert_eq!(from.text(&["put", key, "before"]), "OK\n");
    }
    let mut command = from.command(&["make-mirror", "--prefix=a/", "--dest-prefix=c/", &to.endpoint]);
    let _mirror = Running { child: command.stdout(Stdio::null()).spawn().expect("it runs") };
    let there = || to.text(&["get", "", "--prefix"]);
    let limit = Duration::from_secs(20);
    eventually("it has what was there", limit, || equal!(there(), "c/1\nbefore\nc/2\nbefore\n"));
    assert_eq!(from.text(&["del", "a/1"]), "1\n");
    assert_eq!(from.text(&["put", "a/3", "after"]), "OK\n");
    eventually("it has what came", limit, || equal!(there(), "c/2\nbefore\nc/3\nafter\n"));
    let both = from.text(&["make-mirror", "--no-dest-prefix", "--dest-prefix=c/", &to.endpoint]);
    assert!(both.contains("cannot be set at the same time"), "{both}");
}

#[test]
fn a_snapshot_is_private_and_empty_variables_are_unset() {
    let Some(program) = program() else { return };
    let dir = tempfile::tempdir().expect("temporary directory");
    let member = alone(&Layout::new("one", dir.path()), &[]);
    let kvctl = Kvctl { program, endpoint: member.client.clone(), version: "3" };
    let empty = ["CERT", "USER", "DIAL_TIMEOUT", "HEX"].map(|name| (format!("ETCDCTL_{name}"), ""));
    let saved = shown(kvctl.command(&["snapshot", "save", "backup"]).envs(empty).current_dir(&dir));
    assert_eq!(saved, "Snapshot saved at backup\n");
    assert_eq!(dir.path().join("backup").metadata().expect("it exists").mode() & 0o777, 0o600);
}

#[test]
fn a_mirror_waits_for_its_destination() {
    let Some(program) = program() else { return };
    let dir = tempfile::tempdir().expect("temporary directory");
    let layouts = ["from", "to"].map(|name| Layout::new(name, dir.path()));
    let source = alone(&layouts[0], &[]);
    let [from, to] = [&source.client, &layouts[1].client].map(|url| Kvctl {
        program: program.clone(),
        endpoint: url.clone(),
        version: "3",
    });
    assert_eq!(from.text(&["put", "k", "v"]), "OK\n");
    let log = dir.path().join("mirror.log");
    let mut command = from.command(&["make-mirror", &to.endpoint]);
    let _mirror = Running {
        child: command.stderr(std::fs::File::create(&log).expect("a log")).spawn().expect("it runs"),
    };
    let limit = Duration::from_secs(30);
    eventually("a write fails", limit, || log.metadata().is_ok_and(|log| log.len() > 0));
    let _destination = alone(&layouts[1], &[]);
    eventually("it catches up", limit, || equal!(to.text(&["get", "k"]), "k\nv\n"));
}

#[test]
fn signed_tokens_let_users_in_until_users_change() {
    let Some(program) = program() else { return };
    let dir = tempfile::tempdir().expect("temporary directory");
    let secret = dir.path().join("secret");
    std::fs::write(&secret, "only the members know").expect("written");
    let token = format!("jwt,sign-method=HS256,priv-key={},ttl=1h", secret.display());
    let member = alone(&Layout::new("one", dir.path()), &["--auth-token", &token, "--bcrypt-cost=4"]);
    let kvctl = Kvctl { program, endpoint: member.client.clone(), version: "3" };
    for command in [&["user", "add", "root:r"][..], &["user", "add", "ann:a"], &["auth", "enable"]] {
        let message = kvctl.text(command);
        assert!(!message.contains("Error"), "{message}");
    }
    assert_eq!(kvctl.text(&["--user=root:r", "put", "k", "v"]), "OK\n");
    assert!(kvctl.text(&["--user=ann:a", "get", "k"]).contains("permission denied"));
    assert!(kvctl.text(&["--user=ann:b", "get", "k"]).contains("invalid user ID or password"));

    let post = |path: &str, body: &str, token: &str| {
        let request = http::Request::post("/").header(http::header::AUTHORIZATION, token);
        let request = request.body(body.to_owned()).expect("a request");
        let url = format!("{}{path}", member.client);
        let sent = kv_client::fetch::send(&url, request, None, Duration::from_secs(10));
        crate::sandbox::block_on(sent).expect("answered").2
    };
    let answer = post("/v3/auth/authenticate", r#"{"name": "root", "password": "r"}"#, "");
    let answer: serde_json::Value = serde_json::from_str(&answer).expect("JSON");
    let token = answer["token"].as_str().expect("a token");
    assert_eq!(token.split('.').count(), 3, "{token}");
    let read = |token: &str| post("/v3/kv/range", r#"{"key": "aw=="}"#, token);
    assert!(read(token).contains(r#""count":"1""#), "{}", read(token));
    assert!(read(&format!("{token}x")).contains("invalid auth token"));

    // An anonymous client may query how long a lease lasts, not which keys it holds.
    post("/v3/lease/grant", r#"{"ID": "7", "TTL": "60"}"#, token);
    assert_eq!(kvctl.text(&["--user=root:r", "put", "k", "v", "--lease=7"]), "OK\n");
    for (lease, message) in [
        (&["7"][..], "granted with TTL(60s)"),
        (&["7", "--keys"], "user name is empty"),
        (&["8", "--keys"], "already expired"),
    ] {
        let answer = kvctl.text(&[&["lease", "timetolive"][..], lease].concat());
        assert!(answer.contains(message), "{lease:?}: {answer}");
    }

    kvctl.text(&["--user=root:r", "user", "delete", "ann"]);
    assert!(read(token).contains("revision of auth store is old"), "{}", read(token));
}

#[test]
fn the_first_api_has_its_commands_and_its_users() {
    let Some(program) = program() else { return };
    let dir = tempfile::tempdir().expect("temporary directory");
    let member = alone(&Layout::new("one", dir.path()), &["--bcrypt-cost=4"]);
    let kvctl = Kvctl { program, endpoint: member.client.clone(), version: "2" };
    let says = |line: &str, expected: &str| {
        let message = kvctl.text(&line.split(' ').collect::<Vec<_>>());
        assert!(message.contains(expected), "{line}: {message}");
    };
    says("set /a//b --dash", "--dash\n");
    says("set /a/./b -- -1", "-1\n");
    says("set /a/b 2 --swap-with-value 0", "Compare failed");
    says("set /a/b -swap-with-value 0 2", "Compare failed");
    says("set /a/b 1", "1\n");
    says("mk /a/b 2", "Error:  105: Key already exists (/a/b)");
    says("get a/b", "1\n");
    says("-o extended get /a/b", "Key: /a/b\nCreated-Index: ");
    says("update a/b 3 --ttl 100", "3\n");
    says("mkdir /a/c", "");
    says("ls -r -p /", "/a/\n/a/b\n/a/c/\n");
    says("rm /a/b", "PrevNode.Value: 3\n");
    says("rm /a/b", "Error:  100: Key not found (/a/b)");
    says("cluster-health", "cluster is healthy\n");
    says("member list", "name=one ");
    let mut command = kvctl.command(&["watch", "--after-index=1", "/a", "--recursive"]);
    assert!(shown(&mut command).starts_with("[set] /a/b\n--dash\n"));

    says("user add root:r", "User root created\n");
    says("role add reader", "Role reader created\n");
    says("role grant reader --path=/a/* --read", "Role reader updated\n");
    says("user add ann:a", "User ann created\n");
    says("user grant --roles reader ann", "User ann updated\n");
    says("user grant --roles reader ann", "duplicate role reader");
    says("auth enable", "Authentication Enabled\n");
    says("set /a/b 4", "4\n");
    says("-u root:r role revoke guest --path=/* --readwrite", "Role guest updated\n");
    says("set /a/b 5", "Error:  110: The request requires user authentication");
    says("get /a/b", "Error:  110: ");
    says("-u ann:a get /a/b", "4\n");
    says("-u ann:wrong get /a/b", "Error:  110: ");
    says("-u ann:a set /a/b 5", "Error:  110: ");
    says("-u ann:a user list", "Insufficient credentials");
    says("-u root:r user list", "ann\nroot\n");
    says("-u root:r auth disable", "Authentication Disabled\n");
    says("set /a/b 5", "5\n");
}

#[test]
fn a_secret_is_typed_without_being_shown() {
    use std::io::{BufRead as _, BufReader, Read as _, Write as _};

    let Some(program) = program() else { return };
    let dir = tempfile::tempdir().expect("temporary directory");
    let member = alone(&Layout::new("one", dir.path()), &[]);
    let kvctl = Kvctl { program, endpoint: member.client.clone(), version: "3" };
    for again in ["hunter2", "typo"] {
        let pty = nix::pty::openpty(None, None).expect("a terminal");
        let mut terminal = std::fs::File::from(pty.master);
        let mut put = kvctl
            .command(&["put", "--secret", again])
            .stdin(pty.slave)
            .stderr(Stdio::piped())
            .spawn()
            .expect("starts");
        let mut prompts = BufReader::new(put.stderr.take().expect("piped"));
        for line in ["hunter2", again] {
            prompts.skip_until(b':').expect("a prompt");
            writeln!(terminal, "{line}").expect("typed");
        }
        assert_eq!(put.wait().expect("ends").success(), again == "hunter2");
        assert_eq!(terminal.read(&mut [0; 64]).unwrap_or(0), 0, "it was echoed");
    }
    assert!(kvctl.text(&["put", "--secret", "k", "v"]).contains("leave the value out"));
    assert_eq!(kvctl.text(&["get", "", "--prefix"]), "hunter2\nhunter2\n");
}

#[test]
fn lines_that_scripts_match_are_etcdctls() {
    let Some(program) = program() else { return };
    let dir = tempfile::tempdir().expect("temporary directory");
    let member = alone(&Layout::new("one", dir.path()), &[]);
    for (line, expected) in [
        (&["lock", "l", "--", "sh", "-c", "exit 3"][..], "Error: exit status 3\n"),
        (&["role", "add", "r"], "created"),
        (&["role", "grant-permission", "r", "read", "", "--from-key"], "updated"),
        (&["role", "revoke-permission", "r", "", "--from-key"], "range [, <open ended> is revoked"),
        (&["member", "add", "b", "--learner", "--peer-urls=http://127.0.0.1:1"], " added to cluster "),
        (&["defrag", "--data-dir=d"], "--bootstrap-defrag-threshold-megabytes"),
    ] {
        let output = shown(Command::new(&program).args(["--endpoints", &member.client]).args(line));
        assert!(output.contains(expected), "{line:?}: {output}");
    }
}
