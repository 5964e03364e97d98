//! Tests how a machine copes with conditions on a laptop: other servers, a VPN, a full disk, a shutdown and the next
//! login.

use std::fs;
use std::net::{TcpListener, UdpSocket};
use std::os::fd::OwnedFd;
use std::os::unix::fs::chown;
use std::os::unix::net::UnixListener;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use system_tests::{Workstation, busybox, eventually, processes_naming, ran};

use crate::computers::step;
use crate::workstation::fails_with;
use crate::workstation_network::{Background, serve_names};

const LIMIT: Duration = Duration::from_secs(90);

#[test]
fn a_shutdown_loses_nothing_and_the_next_docker_command_starts_the_machine() -> Result<()> {
    let here = Workstation::unprivileged()?;
    create(&here, "env -u QEMU_MEMORY -u QEMU_CPU_COUNT rmachine create dev")?;
    let cpus: usize = here.sh("docker info -f '{{.NCPU}}'")?.trim().parse()?;
    ensure!(cpus >= std::thread::available_parallelism()?.get().min(2));
    here.sh(r#"docker run -d -v data:/data -v ~/out:/out app sh -c \
        'trap "echo stopped | tee /out/end >> /data/f; exit" TERM; echo row > /data/f; touch /out/up; sleep 999 & wait'"#)?;
    eventually("the container runs", LIMIT, || here.home().join("out/up").exists())?;

    let helpers = || processes_naming(&here.store().to_string_lossy());
    let pids = helpers().iter().map(|pid| format!("{pid} ")).collect::<Vec<_>>().concat();
    let qemu = here.qemu_pid("dev")?;
    here.sh(&format!("kill -TERM {pids} {qemu}; kill -HUP {qemu}"))?;
    eventually("all processes end", LIMIT, || helpers().is_empty())?;
    ensure!(here.sh("rmachine status dev; cat out/end")? == "Stopped\nstopped\n");

    // Bind the socket and pass it to the server, as the socket unit does.
    let socket = here.machine_dir("dev").join("docker.sock");
    fs::remove_file(&socket)?;
    let listener = OwnedFd::from(UnixListener::bind(&socket)?);
    chown(&socket, Some(here.uid()), None)?;
    let _server =
        Background { child: here.command(&["serve-socket", "--at-login", "dev"]).stdin(listener).spawn()? };
    ensure!(here.sh("docker run --rm -v data:/data app cat /data/f")? == "row\nstopped\n");
    here.sh("rmachine stop dev")?;
    fails_with(&here, "docker ps", "rmachine start dev")?;
    let shares = here.sh("rmachine clone dev two; rmachine mount two; rmachine rm -y two >&2")?;
    ensure!(shares.contains(" read ") && !shares.contains(" write "), "{shares}");
    ensure!(here.sh("grep -rl at-login .config >&2; rmachine rm -y dev; find .config ! -type d")?.is_empty());
    Ok(())
}

#[test]
fn taken_ports_and_shortages_are_named() -> Result<()> {
    ensure!(test_kit::own_mounts_and_network(), "this test needs root");
    let here = Workstation::unprivileged()?;
    let store = here.store().display();
    as_root(&format!(
        "ip address add 192.168.50.5/32 dev lo
        mkdir {store}; mount -t tmpfs -o size=500m,mode=700,uid={} tmpfs {store}",
        here.uid()
    ))?;
    let unmount = format!("umount -l {store}; rm -r {}", here.home().with_file_name("").display());
    let outcome = create(&here, "rmachine create --memory 384M dev")
        .and_then(|()| ports(&here))
        .and_then(|()| shortages(&here));
    drop(here);
    outcome.and(as_root(&unmount))
}

fn ports(here: &Workstation) -> Result<()> {
    let others = (
        TcpListener::bind("0.0.0.0:5432")?,
        TcpListener::bind("[::1]:3000")?,
        UdpSocket::bind("127.0.0.1:5353")?,
    );
    for flags in
        ["-d --name db -p 5432:80", "--rm -p 127.0.0.1:5432:80", "--rm -p 3000:80", "--rm -p 5353:53/udp"]
    {
        fails_with(here, &format!("docker run {flags} app sleep 99"), "address already in use")?;
    }
    ensure!(here.sh("docker ps -a --format '{{.Names}} {{.State}}'")? == "db created\n");
    drop(others);
    here.sh("docker start db; docker restart -t 0 db; docker kill db; docker start db")?;
    fails_with(here, "docker run --rm -p 5432:80 app true", "port is already allocated")?;
    let warned = here.sh("docker run --rm -p 80:80 app true 2>&1")?;
    ensure!(warned.contains("opens at 127.0.0.1:8080"), "{warned}");
    let serve = "app sh -c 'hostname > /index.html; httpd -f -h /'";
    here.sh(&format!(
        "docker run -d -h low -p 92:80 {serve}; docker run -d -h high -p 8092:80 {serve}
        docker run -d -h both -p 91:81 -p 8091:80 {serve}"
    ))?;
    says(here, "curl -s -m 9 localhost:8092 localhost:8091", "high\nboth\n")?;
    let _others = (TcpListener::bind("127.0.0.1:32768")?, TcpListener::bind("[::1]:7000")?);
    let chosen = here.sh("docker port $(docker run -d -p 80 -p 7000-7005:81 app sleep 99)")?;
    ensure!(chosen.contains(":32769") && chosen.contains(":7001"), "{chosen}");
    let remedy = "rmachine port add dev 192.168.50.5:8090:8090/tcp";
    fails_with(here, "docker run --rm -p 192.168.50.5:8090:80 app true", remedy)?;
    here.sh(&format!("{remedy}; docker run --rm -p 8090:80 app true")).map(drop)
}

fn shortages(here: &Workstation) -> Result<()> {
    fails_with(here, "docker run --cpus 1.5 app true", "rmachine set dev --cpus 2")?;
    here.sh("! docker run --rm app dd if=/dev/zero of=/dev/null ibs=200M obs=201M count=1")?;
    says(here, "rmachine status dev", "rmachine set dev --memory 768M")?;

    here.sh("! cat /dev/zero > .rmachine/filler")?;
    let write = "docker exec db sh -c 'yes | head -c 3000000 > /f; sync; wc -c < /f' > written";
    let _writer = Background { child: here.as_user("sh").args(["-c", write]).spawn()? };
    for command in ["rmachine ls", "docker ps", "rmachine doctor"] {
        says(here, command, "this workstation's disk is full")?;
    }
    here.sh("rm .rmachine/filler")?;
    says(here, "cat written", "3000000")?;

    here.sh("docker exec db sh -c 'yes | head -c 4000000 > /g'; ! cat /dev/zero > .rmachine/filler")?;
    // Any write may halt the machine from here on, so no request is waited for.
    let _sync = Background { child: here.as_user("sh").args(["-c", "docker exec db sync"]).spawn()? };
    says(here, "rmachine ls", "this workstation's disk is full")?;
    fails_with(here, "rmachine stop dev", "cannot shut down: this workstation's disk is full")?;
    here.sh("rm .rmachine/filler; rmachine restart dev; docker start db")?;
    says(here, "docker exec db wc -c /g", "4000000")
}

#[test]
fn containers_reach_the_workstations_networks_and_all_its_name_servers() -> Result<()> {
    ensure!(test_kit::own_mounts_and_network(), "this test needs root");
    let here = Workstation::unprivileged()?;
    let resolv_conf = here.home().join("resolv.conf");
    fs::write(&resolv_conf, "nameserver 172.17.9.8\nnameserver 172.17.9.9\n")?;
    as_root(&format!(
        "mount --bind {} /etc/resolv.conf
        ip link add vpn type bridge; ip link set vpn up
        ip address add 172.17.9.8/16 dev vpn; ip address add 172.17.9.9/16 dev vpn",
        resolv_conf.display()
    ))?;
    let _silent = UdpSocket::bind("172.17.9.8:53")?;
    serve_names("172.17.9.9")?;
    let _server = TcpListener::bind("0.0.0.0:7000")?;
    create(&here, "rmachine create dev")?;

    as_root("ip address add 172.19.5.5/16 dev vpn; ip address add 10.0.2.77/24 dev vpn")?;
    says(&here, "rmachine ssh dev ip route", "10.0.2.128/25")?;
    here.sh("docker network create app")?;
    for network in ["bridge", "app"] {
        here.sh(&format!(
            "docker run --rm --network {network} app sh -exc \
            'for host in 172.17.9.9 172.19.5.5 10.0.2.77 git.corp.test; do nc -w 20 $host 7000 -e true; done'"
        ))?;
    }
    fs::write(&resolv_conf, "nameserver 172.17.9.8\nnameserver 172.17.9.9\nsearch corp.test\n")?;
    says(&here, "docker run --rm app sh -c 'nc -w 20 git 7000 -e true && echo reached'", "reached")?;
    as_root("ip address add 172.20.1.1/24 dev vpn")?;
    says(&here, "rmachine doctor", "the network `app` of `dev` (172.20.0.0/16) hides")
}

/// Runs the steps in `tests/laptop/host.sh`, which is reread for each step. Every step runs even after a failure, so
/// that one boot finds all faults.
#[test]
fn host_means_the_workstation_or_docker_says_why_not() -> Result<()> {
    ensure!(test_kit::own_mounts_and_network(), "this test needs root");
    let here = Workstation::unprivileged()?;
    busybox(here.home())?;
    let command = |name: &str| -> Result<Command> {
        let script = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/laptop/host.sh"))?;
        let mut bash = if name.starts_with("root_") { Command::new("bash") } else { here.as_user("bash") };
        bash.args(["-c", &script, "host.sh", name]).current_dir(here.home());
        Ok(bash)
    };
    let run = |name: &str| ran(&mut command(name)?)?.stdout_if_ok(name);
    run("root_workstation")?;
    let _servers = test_kit::Daemon::spawn(&mut command("root_servers")?)?;
    step("create", || run("create").map(drop))?;
    let mut failed = Vec::new();
    for name in run("steps")?.split_whitespace() {
        if let Err(error) = step(name, || run(name).map(drop)) {
            eprintln!("==== {error:#}");
            failed.push(name.to_owned());
        }
    }
    ensure!(failed.is_empty(), "these steps failed: {failed:?}");
    Ok(())
}

fn create(here: &Workstation, command: &str) -> Result<()> {
    let image = busybox(here.home())?;
    here.sh(&format!("{command}; rmachine use dev; docker import {} app", image.display())).map(drop)
}

fn says(here: &Workstation, command: &str, part: &str) -> Result<()> {
    eventually(&format!("`{command}` says `{part}`"), LIMIT, || -> Result<()> {
        let printed = here.sh(&format!("{command} 2>&1 || true"))?;
        ensure!(printed.contains(part), "{printed}");
        Ok(())
    })
}

fn as_root(script: &str) -> Result<()> {
    ran(Command::new("sh").args(["-ec", script]))?.stdout_if_ok(script).map(drop)
}
