//! Tests that the engine releases attached clients that disconnect, and that `export` and `cp` report a directory tree
//! that is too deep.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use test_kit::eventually;

use crate::engine::Engine;
use crate::killed::set_up;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Attaches, and ends the input at once, as `docker attach --no-stdin` does.
fn attach(engine: &Engine, name: &str) -> BufReader<UnixStream> {
    let mut socket = UnixStream::connect(engine.socket()).expect("the engine listens");
    socket.set_read_timeout(Some(TIMEOUT)).expect("a socket");
    write!(socket, "POST /containers/{name}/attach?stream=1&stdout=1 HTTP/1.1\r\nHost: engine\r\n\r\n")
        .expect("sent");
    let mut reader = BufReader::new(socket);
    let head: Vec<_> =
        (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    assert_eq!(head[0], "HTTP/1.1 200 OK");
    reader.get_ref().shutdown(Shutdown::Write).expect("it is connected");
    reader
}

#[test]
fn clients_that_left_an_attach_are_released_and_others_stay() {
    let Some(engine) = set_up(&["busybox"]) else { return };
    engine.must(
        "docker run -d --net none --name quiet busybox sleep 9999; docker create --name later busybox true",
    );
    let descriptors = || std::fs::read_dir(format!("/proc/{}/fd", engine.pid())).expect("it runs").count();
    let mut staying = attach(&engine, "quiet");
    let before = descriptors();
    let leaving: Vec<_> = ["quiet", "later"].repeat(10).iter().map(|name| attach(&engine, name)).collect();
    assert!(descriptors() > before + leaving.len());
    drop(leaving);
    eventually("their descriptors are closed", TIMEOUT, || descriptors() <= before);
    engine.must("docker exec quiet sh -c 'echo late >/proc/1/fd/1'; docker kill quiet");
    let mut output = Vec::new();
    staying.read_to_end(&mut output).expect("the stream ends");
    assert!(output.ends_with(b"late\n"), "{output:?}");
}

#[test]
fn export_and_cp_name_the_limit_of_depth() {
    let Some(engine) = set_up(&["busybox"]) else { return };
    engine.must(&format!("docker run --net none --name deep busybox mkdir -p {}", "/d".repeat(600)));
    for command in ["docker export deep", "docker cp deep:/d -"] {
        let message = engine.must(&format!("! {command} 2>&1 >/dev/null"));
        assert!(message.contains("nested more than 512 levels deep"), "{command}: {message}");
    }
    assert_eq!(engine.must(&format!("docker cp deep:{} - | tar t | wc -l", "/d".repeat(89))), "512");
}
