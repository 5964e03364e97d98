//! An unused machine sleeps, and every kind of access wakes it.

use std::fs;
use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::thread::sleep;
use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Context as _, Result, ensure};
use system_tests::{Workstation, busybox, eventually, first_bytes, processes_naming};

use crate::workstation::fails_with;

const LIMIT: Duration = Duration::from_secs(120);
const DELAY: Duration = Duration::from_millis(100);
const ASLEEP: &str = "{\"type\":\"asleep\"}\n";

#[test]
fn an_unused_machine_sleeps_and_requests_wake_it() -> Result<()> {
    let here = create("qemu-10")?;
    falls_asleep(&here)?;
    ensure!(here.sh("rmachine status dev")? == "Running\n");
    race(&here, 5)
}

#[test]
fn long_500_cycles_lose_no_request() -> Result<()> {
    let here = create("qemu-11")?;
    import(&here)?;
    race(&here, 500)?;
    clock_is_right(&here)?;
    serves_a_share_on_a_port(&here)
}

#[test]
fn long_work_keeps_it_awake_and_no_accident_keeps_it_asleep() -> Result<()> {
    let here = create("qemu-7")?;
    import(&here)?;
    serves_a_share_on_a_port(&here)?;
    stays_awake(&here)?;
    here.sh("docker exec web dd if=/dev/zero of=/big bs=1M count=120")?;
    let used = resident_mebibytes(&here)?;
    here.sh("docker kill web")?;
    falls_asleep(&here)?;
    eventually("its cache returns", LIMIT, || -> Result<()> {
        let now = resident_mebibytes(&here)?;
        ensure!(now + 80 < used, "{now} of {used} MiB are resident");
        Ok(())
    })?;

    here.as_root("dev", "systemd-run --unit own sleep 1d")?;
    stays_awake(&here)?;
    here.as_root(
        "dev",
        r"systemctl stop own; cd /etc/systemd/system
        printf '[Timer]\nOnActiveSec=6\nAccuracySec=1ms\n' > job.timer
        printf '[Service]\nExecStart=/bin/sleep 1d\n' > job.service
        systemctl daemon-reload; systemctl start job.timer",
    )?;
    falls_asleep(&here)?;
    stays_awake(&here).context("a timer starts its unit")?;
    here.as_root("dev", "systemctl is-active job && systemctl stop job")?;

    // To the machine, a pause looks the same as a suspend of the workstation.
    falls_asleep(&here)?;
    here.sh("rmachine pause dev; sleep 6; rmachine resume dev")?;
    clock_is_right(&here)?;

    falls_asleep(&here)?;
    for helper in processes_naming(&here.store().to_string_lossy()) {
        here.sh(&format!("kill -KILL {helper} || true"))?;
    }
    here.docker("dev", &["ps"])?;
    here.as_root("dev", "echo unsynced > /var/note")?;
    falls_asleep(&here)?;
    here.sh("rmachine kill dev; rmachine set dev --sleep-after never; rmachine start dev")?;
    ensure!(here.as_root("dev", "cat /var/note")?.trim() == "unsynced");
    stays_awake(&here)?;
    fails_with(&here, "rmachine set dev --sleep-after 5", "such as 90s")?;
    here.sh(&format!("kill {}", here.qemu_pid("dev")?))?;
    eventually("it shuts down", LIMIT, || reports(&here).contains("stopping"))
}

fn create(qemu: &str) -> Result<Workstation> {
    let here = Workstation::unprivileged()?;
    here.use_qemu(qemu)?;
    here.sh(&format!("rmachine create dev --sleep-after {DELAY:?}; rmachine use dev"))?;
    Ok(here)
}

fn import(here: &Workstation) -> Result<()> {
    here.sh(&format!("docker import {} app", busybox(here.home())?.display())).map(drop)
}

/// Races requests against the machine falling asleep. In each cycle one request wakes the machine, and a second request
/// arrives at about the time when it falls asleep again.
fn race(here: &Workstation, cycles: u32) -> Result<()> {
    let ssh = format!("127.0.0.1:{}", here.sh("rmachine inspect -f '{{.Driver.SSHPort}}' dev")?.trim());
    let request = |turn: u32| match turn % 25 {
        1 => here.docker("dev", &["ps"]).map(drop),
        2 => here.rmachine(&["ssh", "dev", "true"]).map(drop),
        3 | 13 => first_bytes(&ssh, 4).map(drop),
        _ => list_containers(here),
    };
    let mut times = Vec::new();
    for cycle in 0..cycles {
        let before = falls_asleep(here)?;
        let start = Instant::now();
        request(cycle).with_context(|| format!("waking in cycle {cycle}"))?;
        times.push(start.elapsed());
        sleep(DELAY * (90 + cycle * 37 % 71) / 100);
        request(cycle + 1).with_context(|| format!("racing in cycle {cycle}"))?;
        eventually("it has woken", LIMIT, || reports(here)[before..].contains("awake"))?;
    }
    times.sort();
    let [median, p99, slowest] = [50, 99, 100].map(|percent| times[(times.len() - 1) * percent / 100]);
    let sleeps = reports(here).matches(ASLEEP).count();
    println!("{sleeps} sleeps; answers after one: median {median:?}, p99 {p99:?}, slowest {slowest:?}");
    Ok(())
}

/// Lists the containers without the `docker` command, whose start-up time would blur the race.
fn list_containers(here: &Workstation) -> Result<()> {
    let mut socket = UnixStream::connect(here.machine_dir("dev").join("docker.sock"))?;
    socket.set_read_timeout(Some(LIMIT))?;
    socket.write_all(b"GET /containers/json HTTP/1.1\r\nHost: docker\r\n\r\n")?;
    let mut status = [0; 12];
    socket.read_exact(&mut status)?;
    ensure!(&status == b"HTTP/1.1 200", "{}", status.escape_ascii());
    Ok(())
}

fn serves_a_share_on_a_port(here: &Workstation) -> Result<()> {
    let port = test_kit::free_port();
    here.sh(&format!(
        "mkdir site; echo old > site/index.html; docker run --rm -v ~/site:/site app cat /site/index.html
        docker create --name web -p {port}:80 -v ~/site:/site app httpd -f -h /site"
    ))?;
    eventually("`inspect` shows that it sleeps", LIMIT, || {
        here.sh("rmachine inspect -f '{{.Boot.Asleep}}' dev").is_ok_and(|shown| shown == "true\n")
    })?;
    here.sh("echo new > site/index.html; docker start web")?;
    eventually("the page is served", LIMIT, || {
        here.sh(&format!("curl -s -m 9 localhost:{port}")).is_ok_and(|page| page == "new\n")
    })
}

fn clock_is_right(here: &Workstation) -> Result<()> {
    let before = UNIX_EPOCH.elapsed()?.as_secs();
    let shown: u64 = here.rmachine(&["ssh", "dev", "date +%s"])?.trim().parse()?;
    // Allow for rounding: the hardware clock gives only whole seconds, both at boot and at each later reading.
    let right = before - 3..=UNIX_EPOCH.elapsed()?.as_secs() + 3;
    ensure!(right.contains(&shown), "{shown} is not in {right:?}");
    Ok(())
}

/// Waits until the machine sleeps, and returns the length in bytes of its report log at that moment.
fn falls_asleep(here: &Workstation) -> Result<usize> {
    let mut seen = String::new();
    eventually("it sleeps", LIMIT, || {
        seen = reports(here);
        seen.ends_with(ASLEEP)
    })?;
    Ok(seen.len())
}

fn stays_awake(here: &Workstation) -> Result<()> {
    eventually("it stays awake", LIMIT, || {
        let before = reports(here);
        sleep(30 * DELAY);
        !before.ends_with(ASLEEP) && reports(here) == before
    })
}

fn reports(here: &Workstation) -> String {
    fs::read_to_string(here.machine_dir("dev").join("report.log")).unwrap_or_default()
}

/// Returns the resident size of the guest's memory, without QEMU's own.
fn resident_mebibytes(here: &Workstation) -> Result<u64> {
    let status = fs::read_to_string(format!("/proc/{}/status", here.qemu_pid("dev")?))?;
    let size = status.lines().find_map(|line| line.strip_prefix("RssShmem:")?.strip_suffix("kB"));
    Ok(size.context("no RssShmem")?.trim().parse::<u64>()? >> 10)
}
