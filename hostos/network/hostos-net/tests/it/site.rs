//! A test setup with a machine and a second namespace, in which real servers run on two networks. `br1` has 10.1.0.1/24
//! and fd00:1::1/64, and `br2` is numbered in the same way. The client is either ours or dhcpcd.

use std::fs;
use std::process::Command;
use std::thread::JoinHandle;
use std::time::Duration;

use hostos_net::{Configuration, Network, NetworkPaths};
use test_kit::{Daemon, eventually};
use tokio::sync::oneshot;

pub(crate) const LIMIT: Duration = Duration::from_secs(40);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Client {
    Ours,
    Dhcpcd,
}

pub(crate) fn sh(script: &str) -> String {
    let output = Command::new("sh").args(["-ec", script]).output().expect("sh runs");
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Waits until the output of `script` has all of `present` and none of `absent`.
#[track_caller]
pub(crate) fn shows(script: &str, present: &[&str], absent: &[&str]) {
    let what = format!("`{script}` shows {present:?} and not {absent:?}");
    let time = eventually(&what, LIMIT, || {
        let text = sh(script);
        let is_right =
            present.iter().all(|it| text.contains(it)) && !absent.iter().any(|it| text.contains(it));
        if is_right { Ok(()) } else { Err(text) }
    });
    println!("{time:.1?}: {what}");
}

/// Moves this thread into the machine's namespaces. The test keeps all its files in the machine's private /run.
pub(crate) fn enter() {
    assert!(test_kit::own_mounts_and_network());
    sh("mount -t tmpfs none /run; mount -t tmpfs none /var/lib; mount -t sysfs none /sys
        mkdir /run/network; touch /run/resolv.conf /run/changed
        ip netns add lan
        ip netns exec lan sysctl -w net.ipv6.conf.default.accept_dad=0 net.ipv6.conf.all.forwarding=1
        for n in 1 2; do
            ip -n lan link add br$n address 02:00:00:00:01:0$n up type bridge mcast_snooping 0
            ip -n lan link add spare$n master br$n up type veth peer name other$n
            ip -n lan link set other$n up
            ip -n lan address add 10.$n.0.1/24 dev br$n
            ip -n lan address add fd00:$n::1/64 dev br$n
        done");
}

/// Adds the interface `cardN`, and connects its peer `portN` to the first network.
pub(crate) fn add_card(n: u8) {
    sh(&format!(
        "ip link add card{n} address 02:00:00:00:00:0{n} type veth peer name port{n} netns lan
         ip -n lan link set port{n} master br1 up"
    ));
}

pub(crate) fn move_cable() {
    sh("ip -n lan link set port0 down; sleep 1.1; ip -n lan link set port0 master br2 up");
}

fn serve(line: &str, config: &str, ready: &str) -> Daemon {
    let program = line.split(' ').next().expect("it has a word");
    assert!(test_kit::has(program));
    fs::write(format!("/run/{program}.conf"), config).expect("written");
    let daemon = Daemon::spawn(Command::new("ip").args(["netns", "exec", "lan"]).args(line.split(' ')))
        .expect("it starts");
    eventually("the server is ready", LIMIT, || test_kit::contains(&daemon.log(), ready));
    daemon
}

pub(crate) fn dnsmasq(config: &str) -> Daemon {
    serve("dnsmasq -d -C /run/dnsmasq.conf --port=0 --no-ping --leasefile-ro", config, "IP range")
}

pub(crate) fn dhcpd(version: u8, config: &str) -> Daemon {
    fs::write("/run/dhcpd.leases", "").expect("written");
    let line = format!("dhcpd -{version} -d --no-pid -cf /run/dhcpd.conf -lf /run/dhcpd.leases br1");
    serve(&line, config, "Server starting service")
}

/// Starts radvd, which advertises only when solicited. Each element of `networks` holds the options of one network.
pub(crate) fn radvd(networks: &[&str]) -> Daemon {
    let section =
        |(n, options)| format!("interface br{n} {{ AdvSendAdvert on; UnicastOnly on; {options} }};\n");
    let config: String = (1..).zip(networks).map(section).collect();
    serve("radvd -n -m stderr -C /run/radvd.conf -p /run/radvd.pid", &config, "started")
}

/// A client that runs until it is dropped.
#[derive(Default)]
pub(crate) struct Running {
    dhcpcd: Option<Daemon>,
    ours: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(dhcpcd) = &mut self.dhcpcd {
            dhcpcd.stop(Duration::from_secs(2));
        }
        if let Some((stop, thread)) = self.ours.take() {
            drop(stop);
            assert!(thread.join().is_ok() || std::thread::panicking());
        }
    }
}

impl Client {
    pub(crate) fn start(self) -> Running {
        if self == Self::Ours {
            return ours("ip=card0:dhcp ip=card1:dhcp");
        }
        assert!(test_kit::has("dhcpcd"));
        // `script /bin/true` disables dhcpcd's hooks, which would write to /etc.
        let config = "script /bin/true\nallowinterfaces card*\nclientid\nnoarp\nnodelay\nnoipv4ll\nnodev\n";
        fs::write("/run/dhcpcd.conf", config).expect("written");
        let daemon = Daemon::spawn(Command::new("dhcpcd").args(["-B", "-M", "-f", "/run/dhcpcd.conf"]))
            .expect("it starts");
        eventually("dhcpcd has started", LIMIT, || test_kit::contains(&daemon.log(), "starting"));
        Running { dhcpcd: Some(daemon), ours: None }
    }
}

/// Runs our network manager with the files in /run/network and this kernel command line. /run/thread is a link to the
/// manager's thread in /proc, and /run/changed holds the address that the manager last reported as changed.
pub(crate) fn ours(command_line: &str) -> Running {
    let (mut configuration, mut warnings) = Configuration::below(&["/run/network".into()]);
    warnings.extend(configuration.add_command_line(command_line));
    assert_eq!(warnings, [""; 0]);
    let (stop, stopped) = oneshot::channel();
    let (start, started) = oneshot::channel();
    let manage = async move {
        let paths = NetworkPaths { leases: "/run/leases".into(), resolv_conf: "/run/resolv.conf".into() };
        let mut network = Network::start(&configuration, &paths).await.expect("it starts");
        std::os::unix::fs::symlink(format!("/proc/{}", nix::unistd::gettid()), "/run/thread")
            .expect("linked");
        fs::write("/run/hostname", network.hostname().unwrap_or_default()).expect("written");
        start.send(()).expect("the test waits");
        network.come_online().await;
        loop {
            fs::write("/run/changed", network.address_changed().await.address.to_string()).expect("written");
        }
    };
    let thread = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(futures_util::future::select(Box::pin(manage), stopped));
    });
    started.blocking_recv().expect("it starts");
    Running { dhcpcd: None, ours: Some((stop, thread)) }
}
