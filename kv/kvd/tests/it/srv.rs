//! Tests DNS discovery by members and clients. Each test has its own name server, network and /etc/resolv.conf.

use std::{net::UdpSocket, process::Command, thread::spawn, time::Duration};

use nix::mount::{MsFlags, mount};

use crate::{
    cluster::text,
    process::{KVD, Layout, Member, eventually, has, serves},
    sandbox::alone,
};

const SRV: [u8; 2] = [0, 33];
const HOST: &[u8] = b"\x09localhost\x00";

/// Builds the reply to a DNS query. The SRV records of `name` point to these ports on localhost, and other queries get
/// no records.
fn answer(question: &[u8], name: &str, ports: &[u16]) -> Vec<u8> {
    let end = 12 + question[12..].iter().position(|byte| *byte == 0).expect("a name") + 1;
    let labels: Vec<u8> =
        name.split('.').flat_map(|label| [&[label.len() as u8], label.as_bytes()].concat()).collect();
    let request = question[12..end - 1] == labels[..] && question[end..end + 2] == SRV;
    let ports = if request { ports } else { &[] };
    let mut reply = question[..end + 4].to_vec();
    reply[2..12].copy_from_slice(&[0x81, 0x80, 0, 1, 0, ports.len() as u8, 0, 0, 0, 0]);
    for port in ports {
        let data = [&[0, 0, 0, 0][..], &port.to_be_bytes(), HOST].concat();
        reply.extend([&[0xc0, 12, 0, 33, 0, 1, 0, 0, 0, 60, 0, data.len() as u8][..], &data].concat());
    }
    reply
}

fn port(url: &str) -> u16 {
    url.rsplit(':').next().and_then(|port| port.parse().ok()).expect("a port")
}

#[test]
fn members_and_clients_find_the_cluster_by_dns() {
    if !has("etcdctl") {
        return;
    }
    alone(|| {
        let dir = tempfile::tempdir().expect("temporary directory");
        let conf = dir.path().join("resolv.conf");
        std::fs::write(&conf, "nameserver 127.0.0.1\n").expect("written");
        mount(Some(&conf), "/etc/resolv.conf", None::<&str>, MsFlags::MS_BIND, None::<&str>)
            .expect("mounted");
        let layouts = ["a", "b", "c"].map(|name| Layout::new(name, dir.path()));
        let peers = layouts.each_ref().map(|layout| port(&layout.peer));
        let clients = layouts.each_ref().map(|layout| port(&layout.client));
        let server = UdpSocket::bind("127.0.0.1:53").expect("a port of our own");
        spawn(move || {
            let mut question = [0; 512];
            while let Ok((length, from)) = server.recv_from(&mut question) {
                let question = &question[..length];
                let members = answer(question, "_etcd-server-x._tcp.kv.test", &peers);
                let is_for_clients = question.windows(11).any(|part| part == b"etcd-client");
                let clients = answer(question, "_etcd-client-x._tcp.kv.test", &clients);
                let _ = server.send_to(if is_for_clients { &clients } else { &members }, from);
            }
        });
        let by_dns = ["--discovery-srv=kv.test", "--discovery-srv-name=x"];
        let members = layouts.each_ref().map(|layout| Member::start(KVD, layout, &by_dns));
        members.iter().for_each(|member| serves(&member.client));
        assert_eq!(text(&members[0].client, &["put", "found", "each other"]), "OK\n");
        eventually("they know each other's names", Duration::from_secs(20), || {
            let listed = text(&members[1].client, &["member", "list"]);
            [", a, ", ", b, ", ", c, "].iter().all(|name| listed.contains(name))
        });
        let kvctl = std::path::Path::new(KVD).with_file_name("kvctl");
        if kvctl.is_file() {
            let mut command = Command::new(kvctl);
            let output = command.args(by_dns).args(["get", "found"]).output().expect("it runs");
            assert_eq!(String::from_utf8_lossy(&output.stdout), "found\neach other\n");
        }
        for proxy in ["gateway", "grpc-proxy"] {
            // The SRV records name members without TLS, which a proxy accepts only with `--insecure-discovery`.
            let mut command = Command::new("timeout");
            let output =
                command.args(["20", KVD, proxy, "start", "--listen-addr=127.0.0.1:0"]).args(by_dns).output();
            let message = String::from_utf8(output.expect("it runs").stderr).expect("text");
            assert!(message.contains("give --insecure-discovery"), "{proxy}: {message}");
        }
        let mut unlisted = Member::start(KVD, &Layout::new("d", dir.path()), &by_dns);
        assert!(unlisted.error_output().contains("cannot find local etcd member"));
    });
}
