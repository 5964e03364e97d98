//! Tests the boot server with real sockets, in a network namespace that has two links and a default route.

mod crowd;

use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::os::fd::AsRawFd as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use machine_pxe::groups::Groups;
use machine_pxe::sockets::Sockets;
use machine_pxe::{BootServer, Config, Host, Known, Release};
use nix::sys::socket::{AddressFamily, SockFlag, SockType, SockaddrIn, bind, setsockopt, socket, sockopt};
use serde_json::Value;

/// The environment variable with the id of the process whose network namespace the clients use.
const CLIENTS: &str = "MACHINE_PXE_CLIENTS";
const SERVER: Ipv4Addr = Ipv4Addr::new(10, 9, 0, 2);
const CLIENT: Ipv4Addr = Ipv4Addr::new(10, 9, 0, 20);

/// The script that sets up two links, `lab` and `net`. The interface `lab` has two addresses, of which the server uses
/// the second, and the default route goes through `net`. The clients' ends of both links are in a separate network
/// namespace.
const SETUP: &str = "set -e
unshare --net sleep 60 >/dev/null 2>&1 &
clients=$!
while [ \"$(readlink /proc/$clients/ns/net)\" = \"$(readlink /proc/self/ns/net)\" ]; do :; done
for name in lab net; do
  ip link add $name type veth peer name $name-client netns $clients
  ip link set $name up
  nsenter --target $clients --net ip link set $name-client up
done
ip address add 10.9.0.1/24 dev lab
ip address add 10.9.0.2/24 dev lab
ip address add 10.8.0.1/24 dev net
ip route add default via 10.8.0.9 dev net
export MACHINE_PXE_CLIENTS=$clients
exec \"$0\" --exact --ignored --nocapture inside::a_server_of_one_network";

#[test]
fn dhcp_stays_on_the_interface_that_has_the_address() {
    let program = std::env::current_exe().expect("this program");
    let namespace = ["--user", "--map-root-user", "--net", "--mount"];
    if !test_kit::can_unshare(&namespace) {
        return;
    }
    let mut command = Command::new("unshare");
    command.args(namespace).args(["sh", "-c", SETUP]).arg(program).stdin(Stdio::null());
    let output = command.output().expect("it runs");
    let said = [output.stdout, output.stderr].concat();
    let said = String::from_utf8_lossy(&said);
    assert!(output.status.success() && said.contains("1 passed"), "{said}");
}

mod inside {
    use super::*;

    struct Fixed;

    impl Host for Fixed {
        fn place(&self, _known: &Known) -> Result<(String, Ipv4Addr), String> {
            Ok(("metal1".into(), CLIENT))
        }

        fn config(&self, _known: &Known) -> Result<Value, String> {
            Err("nobody boots here".into())
        }
    }

    fn boot_server(dir: &Path) -> BootServer {
        let config = Config {
            server: SERVER,
            base: format!("http://{SERVER}"),
            proxy: false,
            any: true,
            book: dir.join("pxe.json"),
            matchbox: None,
            loaders: Vec::new(),
            cmdline: String::new(),
        };
        let release = Release {
            kernel: b"kernel"[..].into(),
            initramfs: b"initramfs"[..].into(),
            cmdline: String::new(),
        };
        BootServer::new(config, Groups::default(), release, Box::new(Fixed))
    }

    /// Opens a socket that broadcasts on one link without having an address, as firmware does.
    fn client(interface: &str) -> UdpSocket {
        let fd =
            socket(AddressFamily::Inet, SockType::Datagram, SockFlag::SOCK_CLOEXEC, None).expect("a socket");
        setsockopt(&fd, sockopt::BindToDevice, &interface.into()).expect("bound to an interface");
        let any = SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 68);
        bind(fd.as_raw_fd(), &SockaddrIn::from(any)).expect("bound to port 68");
        let socket = UdpSocket::from(fd);
        socket.set_broadcast(true).expect("it may broadcast");
        socket
    }

    fn discover() -> Vec<u8> {
        let mut message = vec![0; 236];
        message[..3].copy_from_slice(&[1, 1, 6]);
        message[28..34].copy_from_slice(&[0x52, 0x54, 0, 0, 0, 1]);
        message.extend([99, 130, 83, 99, 53, 1, 1, 60, 9]);
        message.extend(b"PXEClient");
        message.push(255);
        message
    }

    #[test]
    #[ignore = "runs in the network namespace that another test makes"]
    fn a_server_of_one_network() {
        let Ok(clients) = std::env::var(CLIENTS) else { return };
        let dir = tempfile::tempdir().expect("a directory");
        let boot_server = boot_server(dir.path());
        assert!(
            Sockets::bind(Ipv4Addr::new(10, 7, 0, 1), 80, false).is_err(),
            "no interface has this address"
        );
        let lab = Sockets::bind(SERVER, 80, false).expect("bound");
        drop(
            Sockets::bind(Ipv4Addr::new(10, 8, 0, 1), 80, false)
                .expect("another network may have a server too"),
        );
        let stop = AtomicBool::new(false);
        let asked = std::thread::scope(|scope| {
            scope.spawn(|| lab.serve(&boot_server, &stop));
            let mut command = Command::new("nsenter");
            command.args(["--target", &clients, "--net"]).arg(std::env::current_exe().expect("this program"));
            let asked =
                command.args(["--exact", "--ignored", "--nocapture", "inside::clients_of_two"]).status();
            stop.store(true, Ordering::SeqCst);
            asked
        });
        assert!(Command::new("kill").arg(clients).status().is_ok_and(|killed| killed.success()));
        assert!(asked.is_ok_and(|status| status.success()));
    }

    #[test]
    #[ignore = "runs in the network namespace that another test makes"]
    fn clients_of_two() {
        if std::env::var_os(CLIENTS).is_none() {
            return;
        }
        let near = client("lab-client");
        let far = client("net-client");
        let to = (Ipv4Addr::BROADCAST, 67);
        far.send_to(&discover(), to).expect("asked");
        near.send_to(&discover(), to).expect("asked");
        let mut answer = [0; 1024];
        near.set_read_timeout(Some(Duration::from_secs(10))).expect("a limit");
        let (_, from) = near.recv_from(&mut answer).expect("an offer");
        assert_eq!(from.to_string(), format!("{SERVER}:67"));
        assert_eq!(answer[16..20], CLIENT.octets());
        // Requests are answered in order, so any answer to `far` would have arrived by now.
        far.set_nonblocking(true).expect("no waiting");
        assert!(far.recv_from(&mut answer).is_err(), "another network got an answer");
    }
}
