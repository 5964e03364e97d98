//! Tests exec, attach, port forwarding and statistics. These tests use only WebSocket, because the engine-spdy crate
//! has its own tests of the transports.

use std::io::{Read, Write};
use std::net::TcpStream;

use engine_cri::proto::*;
use engine_grpc::{Code, Status};
use nix::sched::{CloneFlags, setns};
use test_kit::eventually;

use super::node::{Node, PATIENCE, SERVER, pod_security, text};

fn shell(script: &str) -> Vec<String> {
    ["sh", "-c", script].map(str::to_owned).into()
}

fn exec_sync(node: &Node, id: &str, script: &str, timeout: i64) -> Result<ExecSyncResponse, Status> {
    node.call("ExecSync", &ExecSyncRequest { container_id: id.into(), cmd: shell(script), timeout })
}

fn exec_url(node: &Node, id: &str, script: &str, tty: bool) -> Text {
    let container_id = id.into();
    let cmd = shell(script);
    node.must("Exec", &ExecRequest { container_id, cmd, tty, stdin: true, stdout: true, stderr: !tty })
}

fn runs(node: &Node, id: &str, command: &str) -> bool {
    String::from_utf8(exec_sync(node, id, "ps", 0).unwrap().stdout).unwrap().contains(command)
}

struct Client {
    socket: TcpStream,
}

impl Client {
    /// Connects to a streaming URL. If the server refuses, the error is the head of its response.
    fn connect(node: &Node, url: &Text, version: u8) -> Result<Client, String> {
        let (address, path) = url.text.strip_prefix("http://").unwrap().split_once('/').unwrap();
        let network = std::fs::File::open(node.engine.net()).unwrap();
        let address = address.to_owned();
        let connect = move || {
            setns(network, CloneFlags::CLONE_NEWNET).unwrap();
            TcpStream::connect(address).unwrap()
        };
        let mut socket = std::thread::spawn(connect).join().unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        let fields = "Upgrade: websocket\r\nSec-WebSocket-Key: a2V5\r\nSec-WebSocket-Protocol";
        write!(socket, "GET /{path} HTTP/1.1\r\n{fields}: v{version}.channel.k8s.io\r\n\r\n").unwrap();
        let mut client = Client { socket };
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(client.read(1)[0].into());
        }
        if head.starts_with("HTTP/1.1 101") { Ok(client) } else { Err(head) }
    }

    fn read(&mut self, length: usize) -> Vec<u8> {
        let mut bytes = vec![0; length];
        self.socket.read_exact(&mut bytes).unwrap();
        bytes
    }

    fn send(&mut self, stream: u8, bytes: &[u8]) {
        let [high, low] = u16::try_from(bytes.len() + 1).unwrap().to_be_bytes();
        self.socket
            .write_all(&[&[0x82, 0x80 | 126, high, low, 0, 0, 0, 0, stream][..], bytes].concat())
            .unwrap();
    }

    /// Reads streams 0 to 3 until the server closes the connection.
    fn rest(mut self) -> [String; 4] {
        let mut streams: [Vec<u8>; 4] = Default::default();
        loop {
            let head = self.read(2);
            let length = if head[1] == 126 { self.read(2) } else { vec![head[1]] };
            let payload = self.read(length.iter().fold(0, |sum, byte| sum * 256 + usize::from(*byte)));
            match head[0] {
                0x82 => streams[usize::from(payload[0])].extend(&payload[1..]),
                0x88 => return streams.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()),
                _ => {}
            }
        }
    }
}

#[test]
fn a_variable_that_is_not_utf_8_reaches_the_program_and_its_commands() {
    let Some(node) = Node::start(&[]) else { return };
    let id = node.launch(&node.pod(|_| {}), SERVER, |config| {
        config.envs = vec![KeyValue { key: "A".into(), value: "a\0\u{ff}\0\u{fe}b".into() }]
    });
    let answer = exec_sync(&node, &id, "echo A=$A; tr '\\0' '\\n' </proc/1/environ | grep ^A=", 30).unwrap();
    assert_eq!(answer.stdout, b"A=a\xff\xfeb\n".repeat(2));
}

#[test]
fn exec_sync_returns_limited_output_and_leaves_no_process_after_its_timeout() {
    let Some(node) = Node::start(&[]) else { return };
    let id = node.launch(&node.pod(|_| {}), SERVER, |config| {
        config.envs = vec![KeyValue { key: "A".into(), value: "1".into() }]
    });
    let answer = exec_sync(&node, &id, "echo $A; echo err >&2; exit 3", 30).unwrap();
    assert_eq!((answer.stdout, answer.stderr, answer.exit_code), (b"1\n".into(), b"err\n".into(), 3));
    let flood = exec_sync(&node, &id, "head -c 20000000 /dev/zero", 0).unwrap();
    assert_eq!((flood.stdout.len(), flood.exit_code), ((16 << 20) - 1024, 0));

    assert!(exec_sync(&node, &id, "sleep 4321; true", 1).unwrap_err().is(Code::DeadlineExceeded));
    assert!(!runs(&node, &id, "sleep 4321"));
    let late = exec_sync(&node, &id, "(sleep 2.2; echo late) & exit 3", 0).unwrap();
    assert_eq!((late.stdout, late.exit_code), (b"late\n".into(), 3));
    assert_eq!(exec_sync(&node, &id, "sleep 4322 & exit 4", 2).unwrap().exit_code, 4);
    test_kit::eventually("the probe's child is killed", std::time::Duration::from_secs(30), || {
        !runs(&node, &id, "sleep 4322")
    });
    let missing = ExecSyncRequest { container_id: id.clone(), cmd: vec!["nosuch".into()], timeout: 0 };
    assert!(node.call::<()>("ExecSync", &missing).unwrap_err().message.contains("not found in $PATH"));
    node.stop(&id, 0);
    assert!(exec_sync(&node, &id, "true", 0).unwrap_err().is(Code::FailedPrecondition));
}

#[test]
fn a_probe_that_times_out_leaves_no_zombie_and_does_not_continue() {
    let Some(node) = Node::start(&[]) else { return };
    let id = node.launch(&node.pod(|_| {}), "exec sleep 300", |_| {});
    let probe = "(sleep 77 & wait; : >/late) | (x=$(sleep 77; : >/late); : >/late); : >/late";
    assert!(exec_sync(&node, &id, probe, 2).unwrap_err().is(Code::DeadlineExceeded));
    let left = exec_sync(&node, &id, "ls /late; exec ps -o comm", 0).unwrap().stdout;
    assert_eq!(String::from_utf8(left).unwrap().lines().count(), 3, "a heading, PID 1 and ps");
}

#[test]
fn exec_carries_large_streams_and_ends_with_its_client() {
    let Some(node) = Node::start(&[]) else { return };
    let id = node.launch(&node.pod(|_| {}), SERVER, |_| {});
    let url = exec_url(&node, &id, "cat; echo err >&2; exit 3", false);
    let client = Client::connect(&node, &url, 5).unwrap();
    let mut writer = Client { socket: client.socket.try_clone().unwrap() };
    std::thread::spawn(move || {
        for _ in 0..200 {
            writer.send(0, &[b'x'; 50_000]);
        }
        writer.send(255, &[0]);
    });
    let [_, stdout, stderr, status] = client.rest();
    assert_eq!((stdout.len(), stderr.as_str()), (10_000_000, "err\n"));
    assert!(status.contains("NonZeroExitCode") && status.contains(r#""3""#), "{status}");
    assert!(Client::connect(&node, &url, 5).is_err_and(|head| head.contains("404")));

    let mut terminal =
        Client::connect(&node, &exec_url(&node, &id, "read a; echo $TERM $(stty size)", true), 5).unwrap();
    terminal.send(4, br#"{"Width":97,"Height":31}"#);
    terminal.send(0, b"\n");
    assert_eq!(terminal.rest()[1].trim(), "xterm 31 97");

    let vanishing = Client::connect(&node, &exec_url(&node, &id, "sleep 4321; true", false), 5).unwrap();
    eventually("the command runs", PATIENCE, || runs(&node, &id, "sleep 4321"));
    drop(vanishing);
    eventually("the command is gone", PATIENCE, || !runs(&node, &id, "sleep 4321"));
}

#[test]
fn the_end_of_an_attached_stdin_reaches_the_program_only_with_stdin_once() {
    let Some(node) = Node::start(&[]) else { return };
    let pod = node.pod(|_| {});
    for once in [true, false] {
        let id =
            node.launch(&pod, "cat; echo end", |config| (config.stdin, config.stdin_once) = (true, once));
        let request =
            AttachRequest { container_id: id.clone(), stdin: true, stdout: true, ..Default::default() };
        let mut client = Client::connect(&node, &node.must("Attach", &request), 5).unwrap();
        client.send(0, b"hello\n");
        client.send(255, &[0]);
        let [_, stdout, _, status] = client.rest();
        assert!(status.contains("Success"), "{status}");
        node.wait_for_log(&id, "hello");
        if once {
            assert_eq!(stdout, "hello\nend\n");
        } else {
            assert!(runs(&node, &id, "cat"));
        }
    }
}

#[test]
fn a_port_on_the_pods_loopback_is_forwarded() {
    let Some(node) = Node::start(&[]) else { return };
    let on_node = NamespaceOption { network: NamespaceMode::Node.into(), ..Default::default() };
    let pods = [node.pod(|_| {}), node.pod(|config| pod_security(config).namespace_options = Some(on_node))];
    let [url, of_node] = pods.map(|pod| {
        let script = "echo page > /tmp/a; httpd -h /tmp -p 127.0.0.1:80; echo up; sleep 300";
        node.wait_for_log(&node.launch(&pod, script, |_| {}), "up");
        node.must::<Text>("PortForward", &PortForwardRequest { pod_sandbox_id: pod, port: vec![80, 81] })
    });
    let mut client = Client::connect(&node, &of_node, 4).unwrap();
    client.send(0, b"GET /a HTTP/1.0\r\n\r\n");
    assert!(client.rest()[0].ends_with("page\n"));
    let mut client = Client::connect(&node, &url, 4).unwrap();
    client.send(0, b"GET /a HTTP/1.0\r\n\r\n");
    let [page, _, _, error] = client.rest();
    assert!(page.ends_with("\r\n\r\npage\n"), "{page}");
    assert!(error.contains("port 81: Connection refused"), "{error}");
}

#[test]
fn statistics_reach_kubelet_and_cadvisor() {
    let Some(node) = Node::start(&[]) else { return };
    let pod = node.pod(|_| {});
    let labelled = |config: &mut ContainerConfig| drop(config.labels.insert("app".into(), "a".into()));
    let id = node.launch(&pod, &format!("head -c 1000000 /dev/zero > /file; {SERVER}"), labelled);
    node.launch(&pod, SERVER, |_| {});
    node.wait_for_log(&id, "up");
    let list = || {
        let filter = ContainerStatsFilter {
            label_selector: [("app".into(), "a".into())].into(),
            ..Default::default()
        };
        node.must::<ListContainerStatsResponse>(
            "ListContainerStats",
            &ListContainerStatsRequest { filter: Some(filter) },
        )
        .stats
    };
    let layer = || list().remove(0).writable_layer.unwrap();
    eventually("the layer is measured", PATIENCE, || layer().used_bytes.unwrap().value >= 1_000_000);
    assert!(layer().inodes_used.unwrap().value > 0);
    let [stats] = <[ContainerStats; 1]>::try_from(list()).unwrap();
    assert!(stats.cpu.unwrap().usage_core_nano_seconds.unwrap().value > 0);
    assert!(stats.memory.unwrap().working_set_bytes.unwrap().value > 0);
    let of_pod =
        node.must::<PodSandboxStatsResponse>("PodSandboxStats", &text(&pod)).stats.unwrap().linux.unwrap();
    assert_eq!(of_pod.containers.len(), 2);
    assert!(of_pod.network.unwrap().default_interface.is_some());

    for (id, kind) in [(&id, "container"), (&pod, "sandbox")] {
        let found: ContainerdContainerResponse =
            node.must("/containerd.services.containers.v1.Containers/Get", &text(id));
        assert_eq!(found.container.unwrap().labels["io.cri-containerd.kind"], kind);
        let task: ContainerdTaskResponse = node.must("/containerd.services.tasks.v1.Tasks/Get", &text(id));
        let cgroups = std::fs::read_to_string(format!("/proc/{}/cgroup", task.process.unwrap().pid)).unwrap();
        assert!(cgroups.contains(id), "{cgroups}");
    }
}
