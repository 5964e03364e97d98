//! Three machines update one after another, while a service on two of them keeps answering.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use system_tests::{Cluster, Config, Ran, Workstation, eventually};

use super::{PANICS, Source, TIMEOUT, UNHEALTHY, console, long_stories, variant, wait_for_line};

const MACHINES: [&str; 3] = ["a", "b", "c"];
const WEB: &str =
    "[Service]\nExecStart=/home/core/busybox httpd -f -p 8080 -h /usr/lib\n[X-Fleet]\nConflicts=web*\n";

#[test]
fn upgrade_takes_one_machine_at_a_time() -> Result<()> {
    let cluster = Cluster::create("turns", &MACHINES, &["--qemu-open-port", "8080"])?;
    let good = variant(&cluster.here, "90.0.0", "")?;
    without_a_failed_request(&cluster, || {
        let done = upgrade(&cluster, &good, &MACHINES)?;
        ensure!(done.code == Some(0) && done.stderr.contains("on another machine yet"), "{done:?}");
        if long_stories() { only_one_machine_tries_a_bad_image(&cluster) } else { Ok(()) }
    })?;
    let status = status(&cluster);
    ensure!(status.matches(" 90.0.0-").count() == 3 && !status.contains("restart lock"), "{status}");
    the_lock_protects_the_quorum(&cluster.here)
}

fn upgrade(cluster: &Cluster, image: &str, names: &[&str]) -> Result<Ran> {
    cluster.here.try_rmachine(&[&["upgrade", "--image", image], names].concat())
}

fn only_one_machine_tries_a_bad_image(cluster: &Cluster) -> Result<()> {
    let bad = variant(&cluster.here, "91.0.0", PANICS)?;
    let failed = upgrade(cluster, &bad, &MACHINES)?;
    ensure!(failed.code == Some(1) && failed.stderr.matches("changing from").count() == 1, "{failed:?}");
    let refused = upgrade(cluster, &bad, &["c"])?;
    ensure!(
        refused.stderr.contains("was rolled back on a") && !refused.stderr.contains("changing"),
        "{refused:?}"
    );
    ensure!(status(cluster).contains("was rolled back on a"));
    Ok(())
}

fn the_lock_protects_the_quorum(here: &Workstation) -> Result<()> {
    // No FleetLock client may take the second of three members away.
    here.rmachine(&["kill", "-f", "c"])?;
    let request = r#"hostos update lock-server 127.0.0.1:3333 >/dev/null 2>&1 & sleep 1
        curl -s -H 'fleet-lock-protocol: true' http://127.0.0.1:3333/v1/pre-reboot \
            -d "{\"client_params\":{\"id\":\"$(cat /etc/machine-id)\",\"group\":\"default\"}}"; echo $!"#;
    wait_for_line(&["quorum_at_risk"], || format!("{:?}", here.as_root("a", request)))
}

#[test]
#[ignore = "eight boots from a disk take minutes under emulation"]
fn machines_with_disks_take_turns_by_themselves_and_only_one_tries_a_bad_release() -> Result<()> {
    let source = Source::start()?;
    let config = source.config(Config::default())?;
    let cluster = Cluster::create(
        "turns",
        &MACHINES,
        &["--qemu-open-port", "8080", "--qemu-boot", "uefi", "--ignition", &config],
    )?;
    let all_show = |parts: &[&str]| {
        MACHINES.iter().try_for_each(|name| wait_for_line(parts, || console(&cluster.here, name)))
    };
    without_a_failed_request(&cluster, || {
        source.publish("90.0.0", "")?;
        all_show(&["release 90.0.0", "in slot B$"])?;
        source.publish("91.0.0", UNHEALTHY)?;
        all_show(&["91.0.0", "is skipped"])
    })?;
    ensure!(
        MACHINES.iter().filter(|name| console(&cluster.here, name).contains("release 91.0.0")).count() == 1
    );
    wait_for_line(&["update: ", "check.service failed"], || status(&cluster))
}

fn status(cluster: &Cluster) -> String {
    cluster
        .here
        .try_rmachine(&["status", "--cluster", cluster.name])
        .map(|ran| ran.stdout)
        .unwrap_or_default()
}

/// Runs `story` while a client that knows all machines requests the service.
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
        let (story, mut requests, mut failed) = (scope.spawn(story), 0, 0);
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
