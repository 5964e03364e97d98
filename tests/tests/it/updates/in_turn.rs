//! Three machines update one after another, while a service on two of them keeps answering.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use system_tests::{Cluster, Config, Workstation, eventually};

use super::{Source, TIMEOUT, UNHEALTHY, console, variant, wait_for_line};

const MACHINES: [&str; 3] = ["a", "b", "c"];
const WEB: &str =
    "[Service]\nExecStart=/home/core/busybox httpd -f -p 8080 -h /usr/lib\n[X-Fleet]\nConflicts=web*\n";

/// Tests updates in a cluster where `a` and `b` have boot disks and `c` has none, so that both kinds of restart share
/// one lock.
#[test]
fn one_machine_tries_a_bad_release_and_all_take_a_good_one_in_turn() -> Result<()> {
    let source = Source::start()?;
    let cluster = with_boot_disks(&source, "bios", &["a", "b"])?;
    let here = &cluster.here;
    here.rmachine(&[
        "create",
        "--cluster",
        cluster.name,
        "--qemu-open-port",
        "8080",
        "--timeout",
        "300",
        "c",
    ])?;
    without_a_failed_request(&cluster, || {
        only_one_tries_a_bad_release(&cluster, &source, &["a", "b"])?;
        let refused =
            here.try_rmachine(&["upgrade", "--image", &variant(here, "90.0.0", UNHEALTHY)?, "c"])?;
        ensure!(
            refused.stderr.contains("was rolled back on") && !refused.stderr.contains("changing"),
            "{refused:?}"
        );

        let done =
            here.try_rmachine(&["upgrade", "--image", &variant(here, "91.0.0", "")?, "a", "b", "c"])?;
        println!("{}", done.stderr);
        done.stdout_if_ok("upgrade").map(drop)
    })?;
    wait_until_all_run(&cluster, "91.0.0")?;
    the_lock_protects_the_quorum(here)
}

/// Tests that three machines with UEFI boot disks update one at a time without any command.
#[test]
fn three_machines_take_turns_by_themselves() -> Result<()> {
    let source = Source::start()?;
    let cluster = with_boot_disks(&source, "uefi", &MACHINES)?;
    without_a_failed_request(&cluster, || {
        source.publish("91.0.0", "")?;
        for name in MACHINES {
            wait_for_line(&["release 91.0.0", "in slot B$"], || console(&cluster.here, name))?;
        }
        wait_until_all_run(&cluster, "91.0.0")
    })
}

fn with_boot_disks(source: &Source, firmware: &str, names: &[&str]) -> Result<Cluster> {
    let config = source.config(Config::default(), 1)?;
    Cluster::create(
        "turns",
        names,
        &["--qemu-open-port", "8080", "--qemu-boot", firmware, "--ignition", &config],
    )
}

fn only_one_tries_a_bad_release(cluster: &Cluster, source: &Source, names: &[&str]) -> Result<()> {
    source.publish("90.0.0", UNHEALTHY)?;
    for name in names {
        wait_for_line(&["in slot A", "90.0.0", "is skipped"], || console(&cluster.here, name))?;
    }
    let tried = names.iter().filter(|name| console(&cluster.here, name).contains("release 90.0.0"));
    ensure!(tried.count() == 1);
    wait_for_line(&["update: ", "check.service failed"], || status(cluster))
}

fn wait_until_all_run(cluster: &Cluster, version: &str) -> Result<()> {
    let result = eventually("all run the release, and the lock is free", TIMEOUT, || {
        let status = status(cluster);
        let rows = status.lines().filter(|line| line.contains("Running") && line.contains(version));
        rows.count() == MACHINES.len() && !status.contains("restart lock")
    });
    result.with_context(|| status(cluster))
}

fn the_lock_protects_the_quorum(here: &Workstation) -> Result<()> {
    // While one of three members is down, no FleetLock client may be allowed to restart a second member.
    here.rmachine(&["kill", "-f", "c"])?;
    let request = r#"hostos update lock-server 127.0.0.1:3333 >/dev/null 2>&1 & sleep 1
        curl -s -H 'fleet-lock-protocol: true' http://127.0.0.1:3333/v1/pre-reboot \
            -d "{\"client_params\":{\"id\":\"$(cat /etc/machine-id)\",\"group\":\"default\"}}"; echo $!"#;
    wait_for_line(&["quorum_at_risk"], || format!("{:?}", here.as_root("a", request)))
}

fn status(cluster: &Cluster) -> String {
    cluster
        .here
        .try_rmachine(&["status", "--cluster", cluster.name])
        .map(|ran| ran.stdout)
        .unwrap_or_default()
}

/// Starts a web service on two machines, and runs `story` while a client repeatedly requests that service from all
/// machines. Fails if there is a round of requests that no machine answers.
fn without_a_failed_request(cluster: &Cluster, story: impl FnOnce() -> Result<()> + Send) -> Result<()> {
    let mut ports = Vec::new();
    for name in MACHINES {
        cluster.here.rmachine(&["scp", "/bin/busybox", &format!("{name}:/home/core/busybox")])?;
        let record: serde_json::Value = serde_json::from_str(&cluster.here.rmachine(&["inspect", name])?)?;
        let mut forwards = record["Driver"]["Forwards"].as_array().into_iter().flatten();
        let port = forwards
            .find(|forward| forward["GuestPort"] == 8080)
            .and_then(|forward| forward["HostPort"].as_u64());
        ports.push(u16::try_from(port.context("the port is not open")?)?);
    }
    cluster.fleetctl(&[
        "start",
        &cluster.unit_file("web1.service", WEB)?,
        &cluster.unit_file("web2.service", WEB)?,
    ])?;
    eventually("two machines serve", TIMEOUT, || {
        ports.iter().filter(|port| request(**port).is_ok()).count() == 2
    })?;
    thread::scope(|scope| {
        let story = scope.spawn(story);
        let mut requests = 0;
        let mut failed = 0;
        while !story.is_finished() {
            let (sender, answers) = channel();
            for (port, sender) in ports.iter().copied().zip(std::iter::repeat(sender)) {
                scope.spawn(move || sender.send(request(port).is_ok()));
            }
            requests += 1;
            failed += u32::from(!answers.iter().any(|is_ok| is_ok));
            thread::sleep(Duration::from_millis(500));
        }
        story.join().expect("the story returns its errors")?;
        println!("{failed} of {requests} requests failed");
        ensure!(failed == 0, "{failed} of {requests} requests failed");
        Ok(())
    })
}

fn request(port: u16) -> Result<()> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;
    stream.write_all(b"GET /os-release HTTP/1.0\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    ensure!(answer.contains("ID=rmachine"));
    Ok(())
}
