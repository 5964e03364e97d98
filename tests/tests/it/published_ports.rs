//! Tests access from the workstation to the ports that containers publish.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use system_tests::{Workstation, busybox, eventually, processes_naming, ran};

const SOON: Duration = Duration::from_secs(20);
const SERVE: &str = "echo hello > /tmp/index.html; exec httpd -f -h /tmp";

#[test]
fn what_containers_publish_is_open_here_while_they_run() -> Result<()> {
    let here = Workstation::unprivileged()?;
    here.rmachine(&["create", "-d", "qemu", "--qemu-memory", "512", "web"])?;
    let docker = |words: &[&str]| here.docker("web", words);
    docker(&["import", &busybox(here.store())?.to_string_lossy(), "app"])?;
    let [plain, inner, datagrams] = [(); 3].map(|()| test_kit::free_port());
    let publish = |how: &str| docker(&["run", "-d", "-p", how, "app", "sh", "-c", SERVE]);

    docker(&["run", "-d", "--name", "site", "-p", &format!("{plain}:80"), "app", "sh", "-c", SERVE])?;
    ensure!(is_open(plain), "closed although `docker run` has returned");
    eventually("the page is served", SOON, || says_hello(plain))?;
    ensure!(says_hello_at("[::1]", plain), "closed on ::1");
    takes_a_burst(&here, (Ipv4Addr::LOCALHOST, plain).into())?;
    publish(&format!("127.0.0.11:{inner}:80"))?;
    eventually("a port of the machine's loopback is served", SOON, || says_hello_at("127.0.0.11", inner))?;
    ensure!(!is_open(inner), "open on another address than the one that was given");
    docker(&[
        "run",
        "-d",
        "--name",
        "datagrams",
        "-p",
        &format!("{datagrams}:9/udp"),
        "app",
        "sleep",
        "999",
    ])?;
    UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?.send_to(b"hello", (Ipv4Addr::LOCALHOST, datagrams))?;
    eventually("a datagram arrives", SOON, || {
        // Nothing listens on the port, so the kernel counts the datagram under `NoPorts`.
        let counted = docker(&["exec", "datagrams", "awk", "/^Udp: [0-9]/ { print $3 }", "/proc/net/snmp"]);
        counted.is_ok_and(|count| count.trim() == "1")
    })?;

    let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let number = taken.local_addr()?.port();
    let refused = publish(&format!("{number}:80")).err().context("a taken port was published")?;
    ensure!(format!("{refused:#}").contains("address already in use"), "{refused:#}");
    // A container in the host's network names no port before it starts.
    docker(&["run", "-d", "--network", "host", "app", "sh", "-c", &format!("{SERVE} -p {number}")])?;
    eventually("its port is listed", SOON, || {
        here.rmachine(&["port", "ls", "web"]).is_ok_and(|listed| listed.contains(&format!(" {number}/tcp")))
    })?;
    let listed = here.rmachine(&["port", "ls", "web"])?;
    let line = listed.lines().find(|line| line.contains(&format!(" {number}/tcp")));
    let line = line.with_context(|| listed.clone())?;
    ensure!(line.ends_with(&format!("another program has port {number} here")), "{line}");
    let moved = line.split_whitespace().next().and_then(|it| it.rsplit_once(':')?.1.parse().ok());
    eventually("the port that moved is served", SOON, || moved.is_some_and(says_hello))?;
    let warned = here.try_rmachine(&["status", "web"])?;
    ensure!(warned.stdout == "Running\n" && warned.stderr.contains(&number.to_string()), "{warned:?}");

    let second = format!("127.0.0.12:{inner}:{plain}");
    // `port ls` makes the companion wait for the suspended engine. `port add` is queued behind it, and must not time out.
    here.as_root("web", "systemctl kill --kill-whom=main -s STOP docker")?;
    here.sh(&format!("rmachine port ls web & sleep 1; rmachine port add web {second} && wait $!"))?;
    here.as_root("web", "systemctl kill --kill-whom=main -s CONT docker")?;
    here.rmachine(&["port", "rm", "web", &second])?;
    ensure!(says_hello(plain) && !says_hello_at("127.0.0.12", inner), "`port rm` closed the wrong forward");

    here.rmachine(&["port", "rm", "web", &plain.to_string()])?;
    ensure!(!is_open(plain), "`port rm` left it open");
    docker(&["restart", "-t", "0", "site"])?;
    here.rmachine(&["port", "add", "web", &plain.to_string()])?;
    eventually("the page is served again", SOON, || says_hello(plain))?;
    here.rmachine(&["port", "rm", "web", &plain.to_string()])?;

    docker(&["rm", "-f", "site"])?;
    docker(&[
        "run",
        "-d",
        "--name",
        "site",
        "--restart",
        "always",
        "-p",
        &format!("{plain}:80"),
        "app",
        "sh",
        "-c",
        SERVE,
    ])?;
    ensure!(is_open(plain), "a new container under the old number stays closed");
    let companion = companions(&here);
    ensure!(companion.len() == 1, "{companion:?}");
    ran(std::process::Command::new("kill").args(["-9", &companion[0].to_string()]))?;
    eventually("the companion is replaced without a command", SOON, || {
        companions(&here).iter().any(|pid| *pid != companion[0]) && says_hello(plain)
    })?;
    docker(&["rm", "-f", "site"])?;
    eventually("a new companion closes what the last one left", SOON, || !is_open(plain))?;

    docker(&["run", "-d", "--restart", "always", "-p", &format!("{plain}:80"), "app", "sh", "-c", SERVE])?;
    here.rmachine(&["restart", "web"])?;
    eventually("a container that starts with the machine is served", SOON, || says_hello(plain))?;
    for killed in [&["watch-machine"][..], &["watch-machine", "port-companion"]] {
        start_repairs(&here, killed)?;
        eventually("the page is served after the repair", SOON, || says_hello(plain))?;
    }
    here.rmachine(&["rm", "-f", "web"])?;
    ensure!(!is_open(plain));
    eventually("no companion is left", SOON, || companions(&here).is_empty())
}

/// Kills background processes that nothing else replaces.
fn start_repairs(here: &Workstation, killed: &[&str]) -> Result<()> {
    let is_reported =
        || here.try_rmachine(&["status", "web"]).is_ok_and(|it| it.stderr.contains("no process"));
    ensure!(!is_reported());
    for pid in killed.iter().flat_map(|command| background(here, command)) {
        ran(std::process::Command::new("kill").args(["-9", &pid.to_string()]))?;
    }
    eventually("status reports the dead processes", SOON, is_reported)?;
    here.rmachine(&["start", "web"])?;
    ensure!(!is_reported(), "`start` has not replaced {killed:?}");
    Ok(())
}

fn companions(here: &Workstation) -> Vec<i32> {
    background(here, "port-companion")
}

fn background(here: &Workstation, command: &str) -> Vec<i32> {
    let store = processes_naming(&here.store().to_string_lossy());
    let all = processes_naming(command);
    all.into_iter().filter(|pid| store.contains(pid)).collect()
}

fn is_open(port: u16) -> bool {
    TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok()
}

/// Opens many connections while QEMU is stopped, so that the backlog must hold them all.
fn takes_a_burst(here: &Workstation, address: SocketAddr) -> Result<()> {
    let qemu = here.qemu_pid("web")?.to_string();
    let signal = |name: &str| ran(std::process::Command::new("kill").args([name, &qemu]));
    signal("-STOP")?;
    let connect = |_| TcpStream::connect_timeout(&address, Duration::from_millis(950));
    let connected: std::io::Result<Vec<_>> = (0..8).map(connect).collect();
    signal("-CONT")?;
    connected.map(drop).with_context(|| format!("a connection to {address} was dropped"))
}

fn says_hello(port: u16) -> bool {
    says_hello_at("127.0.0.1", port)
}

fn says_hello_at(host: &str, port: u16) -> bool {
    let url = format!("http://{host}:{port}/");
    let page =
        ran(std::process::Command::new("curl").args(["-s", "--noproxy", "*", "--max-time", "5", &url]));
    page.is_ok_and(|page| page.stdout == "hello\n")
}
