//! Tests the Docker context and the socket of `rmachine use`, against a fake engine that uses every kind of HTTP
//! message framing.

use std::fs;
use std::io::{self, BufReader, Read as _, Write as _};
use std::net::Shutdown;
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::Command;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use serde_json::{Value, json};

use crate::server::{Stream, accept, read};
use crate::{RunOutput, Workstation, decode_output, engine};

const LIMIT: Duration = Duration::from_secs(20);
const UPGRADED: &str = "HTTP/1.1 101 UPGRADED\r\nUpgrade: tcp\r\n\r\n";
const CHUNKED: &str = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\none\r\n";

/// A user with the machine `m1`.
struct User {
    here: Workstation,
    home: tempfile::TempDir,
    /// Receives a message whenever a client disconnects from an event stream.
    hangups: Receiver<()>,
}

impl User {
    fn new() -> Self {
        let here = Workstation::unprivileged();
        let (sender, hangups) = channel();
        let address = accept(engine::identity(here.store()), move |stream| talk(stream, &sender));
        here.ok(&["create", "-d", "none", "--url", &format!("tcp://{address}"), "m1"]);
        Self { here, home: tempfile::tempdir().unwrap(), hangups }
    }

    fn run(&self, mut command: Command) -> RunOutput {
        command.env("HOME", self.home.path()).env("DOCKER_CONFIG", self.home.path().join("config"));
        decode_output(command.env_remove("DOCKER_CONTEXT").output().unwrap())
    }

    fn ok(&self, words: &[&str]) -> String {
        let output = self.run(self.here.command(words));
        assert_eq!(output.code, 0, "{words:?}: {}", output.err);
        output.out
    }

    fn socket(&self) -> PathBuf {
        self.here.store().join("machines/m1/docker.sock")
    }

    fn send(&self, request: &str) -> UnixStream {
        let mut stream = UnixStream::connect(self.socket()).unwrap();
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        stream.write_all(request.as_bytes()).unwrap();
        stream
    }
}

/// Answers each request with its path, its body and whether the connection was reused. Some paths select other
/// behaviour, such as a stream.
fn talk(mut stream: Stream, hangups: &Sender<()>) -> Option<()> {
    let say = |stream: &mut Stream, text: &str| stream.get_mut().write_all(text.as_bytes()).ok();
    for number in 1.. {
        let request = read(&mut stream)?;
        match request.path.as_str() {
            "/attach" | "/plain" => {
                let head = if request.path == "/attach" { UPGRADED } else { "HTTP/1.1 200 OK\r\n\r\n" };
                say(&mut stream, &format!("{head}early "))?;
                let count = io::copy(&mut stream, &mut io::sink()).ok()?;
                return say(&mut stream, &format!("{count} bytes"));
            }
            "/events" => {
                say(&mut stream, CHUNKED)?;
                let _ = stream.read(&mut [0]);
                return hangups.send(()).ok();
            }
            "/dead" if number > 1 => return None,
            path => {
                let body = format!("{path} {} {}", request.body, if number > 1 { "reused" } else { "new" });
                say(
                    &mut stream,
                    &format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len()),
                )?;
            }
        }
    }
    None
}

fn expect(stream: &mut impl io::Read, text: &str) {
    let mut bytes = vec![0; text.len()];
    stream.read_exact(&mut bytes).unwrap();
    assert_eq!(String::from_utf8_lossy(&bytes), text);
}

fn body(stream: &mut BufReader<UnixStream>) -> String {
    // The request parser can also read a response, which has the same structure.
    read(stream).expect("a response").body
}

#[test]
fn requests_reuse_connections_and_survive_one_that_died() {
    let user = User::new();
    user.ok(&["use", "m1"]);
    assert_eq!(fs::metadata(user.socket()).unwrap().mode() & 0o777, 0o600);
    let binds = r#"{"HostConfig":{"Binds":["/nowhere:/x"]}}"#;
    let create =
        format!("POST /containers/create HTTP/1.1\r\nContent-Length: {}\r\n\r\n{binds}", binds.len());
    let mut stream =
        BufReader::new(user.send(&format!("GET /a HTTP/1.1\r\n\r\n{create}GET /dead HTTP/1.1\r\n\r\n")));
    assert!(body(&mut stream).starts_with("/a "));
    // This driver shares no directories, so the request's bind mounts are not rewritten.
    assert!(body(&mut stream).starts_with(&format!("/containers/create {binds} ")));
    assert_eq!(body(&mut stream), "/dead  new");
    let is_reused =
        |_: &u8| body(&mut BufReader::new(user.send("GET /b HTTP/1.1\r\n\r\n"))).ends_with("reused");
    assert!((0..10).filter(is_reused).count() >= 5);
    let mut refused = BufReader::new(user.send("POST / HTTP/1.1\r\nContent-Length: x\r\n\r\n"));
    assert!(body(&mut refused).contains("invalid Content-Length"));
}

#[test]
fn streams_pass_at_once_and_each_half_closes_by_itself() {
    let user = User::new();
    user.ok(&["use", "m1"]);
    for (path, head) in [("/attach", UPGRADED), ("/plain", "HTTP/1.1 200 OK\r\n\r\n")] {
        let mut stream = user.send(&format!("POST {path} HTTP/1.1\r\n\r\n12345"));
        // Even if a client reads late and into a large buffer, its first read returns only the response's head.
        std::thread::sleep(Duration::from_millis(50));
        let mut buffer = [0; 4096];
        let count = stream.read(&mut buffer).unwrap();
        assert_eq!(String::from_utf8_lossy(&buffer[..count]), head);
        expect(&mut stream, "early ");
        stream.write_all(&vec![0; 3_000_000]).unwrap();
        stream.shutdown(Shutdown::Write).unwrap();
        assert_eq!(io::read_to_string(stream).unwrap(), "3000005 bytes");
    }
    let mut events = user.send("GET /events HTTP/1.1\r\n\r\n");
    expect(&mut events, CHUNKED);
    drop(events);
    user.hangups.recv_timeout(LIMIT).expect("the engine learns that the client has left");
}

#[test]
#[ignore = "needs the Docker client: `cargo xtask test` provides for it"]
fn the_context_comes_and_goes_and_leaves_the_configuration_as_it_was() {
    let user = User::new();
    let docker = |words: &[&str]| {
        let mut command = Command::new("docker");
        command.args(words).env_remove("DOCKER_HOST");
        let output = user.run(command);
        assert_eq!(output.code, 0, "{words:?}: {}", output.err);
        output.out.trim().to_owned()
    };
    if Command::new("docker").arg("--version").output().is_err() {
        return must_run::skip("no docker client");
    }
    let host = || docker(&["context", "inspect", "--format", "{{.Name}} {{.Endpoints.docker.Host}}"]);
    docker(&["context", "create", "office", "--docker", "host=unix:///nowhere"]);
    let link = user.home.path().join("config/config.json");
    let file = user.home.path().join("dotfile");
    let before = json!({ "auths": { "a.test": { "auth": "YTpi" } }, "currentContext": "office", "new": [1] });
    fs::write(&file, before.to_string()).unwrap();
    let _ = fs::remove_file(&link);
    symlink(&file, &link).unwrap();
    let config = || serde_json::from_slice::<Value>(&fs::read(&file).unwrap()).unwrap();

    user.ok(&["use", "m1"]);
    user.ok(&["use", "m1"]);
    assert_eq!(host(), format!("rmachine-m1 unix://{}", user.socket().display()));
    assert_eq!(user.ok(&["active"]), "m1\n");
    user.ok(&["use", "--unset"]);
    assert_eq!(config(), before);

    let mut overridden = user.here.command(&["use", "m1"]);
    overridden.env("DOCKER_HOST", "unix:///nowhere");
    assert!(user.run(overridden).err.contains("warning: DOCKER_HOST"));
    let for_act = user.home.path().join(".docker/run/docker.sock");
    UnixStream::connect(&for_act).expect("act finds the socket");

    // `rm` restores the configuration even when it runs with different environment variables.
    user.here.ok(&["rm", "-y", "m1"]);
    assert_eq!(config(), before);
    assert_eq!(docker(&["context", "ls", "-q"]), "default\noffice");
    assert!(link.is_symlink() && !for_act.is_symlink());
    assert!(!user.home.path().join(".testcontainers.properties").exists());
}

#[test]
fn a_context_that_was_deleted_and_recreated_can_be_left() {
    let user = User::new();
    user.ok(&["use", "m1"]);
    fs::remove_dir_all(user.home.path().join("config/contexts")).unwrap();
    user.ok(&["use", "m1"]);
    let unset = user.run(user.here.command(&["use", "--unset"]));
    assert!(unset.err.contains("Current Docker context is now \"default\""), "{}", unset.err);
}

#[test]
fn a_damaged_configuration_is_left_alone() {
    let user = User::new();
    let file = user.home.path().join("config/config.json");
    fs::create_dir(file.parent().unwrap()).unwrap();
    fs::write(&file, "{\"auths\": ").unwrap();
    let output = user.run(user.here.command(&["use", "m1"]));
    assert!(output.code == 1 && output.err.contains("not a valid configuration"), "{}", output.err);
    assert_eq!(fs::read_to_string(&file).unwrap(), "{\"auths\": ");
    assert!(!user.socket().exists());
}
