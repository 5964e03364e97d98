//! Checks the encryption of traffic between two swarm machines at public addresses, using QEMU's packet capture.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use system_tests::{Workstation, busybox, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout for a key rotation. WireGuard replaces the keys of a session after two minutes.
const ROTATION: Duration = Duration::from_secs(150);
const VXLAN_PORT: u16 = 4789;
const WIREGUARD_PORT: u16 = 4790;
/// The stack file. Its image name points to a registry at a closed port of the machine, so that nothing is pulled.
const STACK: &str = "
services:
  web:
    image: localhost:1/app
    command: httpd -f -h /etc
    ports: ['8080:80']
    networks: [secret]
    stop_grace_period: 0s
    deploy: { placement: { constraints: [node.role==worker] } }
networks:
  secret: { attachable: true, driver_opts: { encrypted: '' } }
";

#[test]
fn a_capture_finds_no_plain_text_before_or_after_a_rotation() -> Result<()> {
    let here = Workstation::new()?;
    here.rmachine(&["create", "-d", "qemu", "--qemu-memory=512", "--timeout=300", "m", "w"])?;
    let on = |machine, line: &str| here.docker(machine, &line.split(' ').collect::<Vec<_>>());
    let image = busybox(here.store())?;
    let stack = here.store().join("stack.yml");
    std::fs::write(&stack, STACK)?;
    for (machine, address) in [("m", "203.0.113.1"), ("w", "203.0.113.2")] {
        here.docker(machine, &["import", &image.to_string_lossy(), "localhost:1/app"])?;
        let add = format!("ip address add {address}/24 dev $(ip route | awk '/^10.67/ {{ print $3 }}')");
        here.docker(
            machine,
            &["run", "--network=host", "--cap-add=NET_ADMIN", "localhost:1/app", "sh", "-c", &add],
        )?;
    }
    let capture = Capture::start(&here, "m")?;
    on("m", "swarm init --advertise-addr 203.0.113.1")?;
    let token = on("m", "swarm join-token -q worker")?;
    on("w", &format!("swarm join --token {} 203.0.113.1:2377", token.trim()))?;
    here.docker("m", &["stack", "deploy", "--resolve-image=never", "-c", &stack.to_string_lossy(), "shop"])?;

    // Sends `word` in a request from a container on `m` to a server on `w`, and returns whether the capture shows it.
    let is_visible = |client: &str, server: &str, word: &str| {
        let request = format!("exec {client} wget -qO- http://{server}/hostname?{word}");
        eventually(&request, TIMEOUT, || on("m", &request).is_ok())?;
        capture.contains(word)
    };
    on("m", "run -d --name host --network host localhost:1/app sleep 900")?;
    on("m", "run -d --name secret --network shop_secret localhost:1/app sleep 900")?;
    ensure!(!is_visible("secret", "web", "confidential-1")?, "the encrypted network is readable");
    ensure!(!is_visible("host", "127.0.0.1:8080", "confidential-2")?, "ingress is readable");
    let listens =
        |port: u16| here.as_root("w", "cat /proc/net/udp").map(|it| it.contains(&format!(":{port:04X} ")));
    ensure!(listens(WIREGUARD_PORT)? && !listens(VXLAN_PORT)?, "the host accepts plain VXLAN");

    // Packets as large as the network's MTU.
    on("m", "run -d --name ping --network shop_secret localhost:1/app ping -i 0.2 -s 1362 tasks.web")?;
    let replies = || -> Result<Vec<usize>> {
        let log = on("m", "logs ping")?;
        Ok(log.split_whitespace().filter_map(|word| word.strip_prefix("seq=")?.parse().ok()).collect())
    };
    eventually("ping is answered", TIMEOUT, || replies().is_ok_and(|it| !it.is_empty()))?;
    let session = capture.latest_session()?;

    on("m", "network create -d overlay --attachable -o encrypted=false open")?;
    on("m", "run -d --name open --network open localhost:1/app sleep 900")?;
    on("w", "run -d --name plain --network open localhost:1/app httpd -f -h /etc")?;
    ensure!(is_visible("open", "plain", "postcard-1")?, "the capture misses plain text");
    here.as_root("w", "kill -9 $(cat /run/docker.pid)")?;

    eventually("the keys rotate", ROTATION, || capture.latest_session().is_ok_and(|it| it != session))?;
    let at_rotation = replies()?.len();
    ensure!(!is_visible("secret", "web", "confidential-3")?, "the encrypted network is readable");
    ensure!(!is_visible("host", "127.0.0.1:8080", "confidential-4")?, "ingress is readable");
    ensure!(is_visible("open", "plain", "postcard-2")?, "the capture misses plain text");
    eventually("ping goes on", TIMEOUT, || replies().is_ok_and(|it| it.len() > at_rotation + 10))?;
    let lost = replies()?.into_iter().enumerate().find(|(expected, found)| expected != found);
    ensure!(lost.is_none(), "a packet was lost: {lost:?}");
    ensure!(!capture.packets()?.iter().any(|packet| packet[6] & 0x20 != 0), "a packet was fragmented");

    on("w", "swarm leave")?;
    eventually("WireGuard's port closes", TIMEOUT, || listens(WIREGUARD_PORT).is_ok_and(|it| !it))
}

/// A pcap file of all frames between a machine and the switch.
pub(super) struct Capture {
    file: PathBuf,
}

impl Capture {
    pub(super) fn start(here: &Workstation, machine: &str) -> Result<Self> {
        let file = here.machine_dir(machine).join("capture.pcap");
        let filter = json!({ "qom-type": "filter-dump", "id": "capture", "netdev": "net1", "file": file });
        here.qmp(machine, "object-add", &filter)?;
        Ok(Self { file })
    }

    pub(super) fn contains(&self, word: &str) -> Result<bool> {
        Ok(std::fs::read(&self.file)?.windows(word.len()).any(|bytes| bytes == word.as_bytes()))
    }

    /// The IPv4 packets.
    pub(super) fn packets(&self) -> Result<Vec<Vec<u8>>> {
        let file = std::fs::read(&self.file)?;
        let mut rest = file.get(24..).unwrap_or_default();
        let mut packets = Vec::new();
        while let Some((header, after)) = rest.split_at_checked(16) {
            let length = u32::from_ne_bytes(header[8..12].try_into()?) as usize;
            let Some((frame, after)) = after.split_at_checked(length) else { break };
            packets.extend((frame[12..14] == [8, 0]).then(|| frame[14..].to_vec()));
            rest = after;
        }
        Ok(packets)
    }

    /// Returns the receiver index in the last WireGuard data packet to `w`. Each handshake chooses a new index along
    /// with the new keys.
    fn latest_session(&self) -> Result<Vec<u8>> {
        let is_data = |packet: &Vec<u8>| {
            let is_udp_to_w = packet[9] == 17 && packet[16..20] == [203, 0, 113, 2];
            is_udp_to_w && packet[22..24] == WIREGUARD_PORT.to_be_bytes() && packet[28] == 4
        };
        let packet =
            self.packets()?.into_iter().rfind(is_data).context("no WireGuard packet was captured")?;
        Ok(packet[32..36].to_vec())
    }
}
