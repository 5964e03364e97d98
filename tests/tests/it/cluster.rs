//! Tests clusters of three machines. Each test creates its own cluster and covers one topic.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use system_tests::{Cluster, eventually, ran};

const TIMEOUT: Duration = Duration::from_secs(120);
pub(crate) const MACHINES: [&str; 3] = ["worker1", "worker2", "worker3"];
const HELLO: &str = "[Service]\nExecStart=/bin/sh -c 'while true; do echo hello; sleep 1; done'\n";

#[test]
fn a_cluster_is_used_from_the_workstation() -> Result<()> {
    let cluster = cluster_at_work()?;
    every_client_reaches_it(&cluster)?;
    a_container_image_goes_to_all_machines(&cluster)?;
    no_port_is_open_without_a_certificate(&cluster)?;
    crate::swarm::replicated::a_volume_survives_a_power_cut(cluster)
}

#[test]
fn units_leave_lost_machines_and_a_lost_majority_is_recovered() -> Result<()> {
    let cluster = cluster_at_work()?;
    a_killed_machine_hands_its_units_over(&cluster)?;
    a_partition_heals(&cluster)?;
    one_machine_is_enough_to_recover(&cluster)
}

#[test]
fn members_are_replaced_added_and_removed() -> Result<()> {
    let cluster = cluster_at_work()?;
    a_refused_create_changes_nothing(&cluster)?;
    a_token_is_rotated(&cluster)?;
    a_lost_machine_is_replaced(&cluster)?;
    a_later_machine_joins(&cluster)?;
    one_leaves_and_joins_again(&cluster)?;
    status_names_a_rejected_release(&cluster)
}

#[test]
fn a_cluster_survives_outages_of_all_machines() -> Result<()> {
    let cluster = cluster_at_work()?;
    a_kv_outage_stops_nothing(&cluster)?;
    a_dead_switch_is_shown(&cluster)?;
    all_come_back_from_a_reboot(&cluster)
}

/// Creates a cluster of three machines that stores the key `greeting` and runs the unit `hello.service`.
fn cluster_at_work() -> Result<Cluster> {
    let cluster = Cluster::create("demo", &MACHINES, &[])?;
    ensure!(cluster.is_healthy());
    ensure!(cluster.kvctl(&["put", "greeting", "hello"])?.trim() == "OK");
    cluster.fleetctl(&["start", &cluster.unit_file("hello.service", HELLO)?])?;
    eventually("hello runs", TIMEOUT, || cluster.machine_of("hello.service").is_some())?;
    Ok(cluster)
}

fn every_client_reaches_it(cluster: &Cluster) -> Result<()> {
    ensure!(cluster.fleetctl(&["list-machines", "--no-legend"])?.lines().count() == 3);
    ensure!(cluster.kvctl(&["get", "greeting", "--print-value-only"])?.trim() == "hello");
    for machine in MACHINES {
        ensure!(cluster.here.docker(machine, &["version"])?.contains("Server:"), "{machine}");
        let there = "sudo etcdctl get greeting --print-value-only";
        ensure!(cluster.here.rmachine(&["ssh", machine, there])?.trim() == "hello", "{machine}");
    }
    eventually("its journal is read", TIMEOUT, || {
        cluster.fleetctl(&["journal", "hello.service"]).is_ok_and(|text| text.contains("hello"))
    })
}

fn a_container_image_goes_to_all_machines(cluster: &Cluster) -> Result<()> {
    let here = &cluster.here;
    let archive = here.store().join("image.tar");
    let archive = archive.to_str().context("a path in UTF-8")?;
    ran(Command::new("tar").args(["-cf", archive, "-C", "/etc", "hostname"]))?.stdout_if_ok("tar")?;
    here.docker("worker1", &["import", archive, "site:1"])?;
    // As a user does it: `docker` talks to the first machine.
    let mut push = here.command(&["image", "push", "site:1", "--cluster", "demo"]);
    push.env("DOCKER_HOST", here.rmachine(&["url", "worker1"])?.trim());
    push.env("DOCKER_TLS_VERIFY", "1").env("DOCKER_CERT_PATH", here.machine_dir("worker1"));
    ran(&mut push)?.stdout_if_ok("image push")?;
    let id = |machine| here.docker(machine, &["image", "inspect", "--format", "{{.Id}}", "site:1"]);
    let first = id("worker1")?;
    ensure!(id("worker2")? == first && id("worker3")? == first);
    Ok(())
}

fn a_killed_machine_hands_its_units_over(cluster: &Cluster) -> Result<()> {
    let Some(first) = cluster.machine_of("hello.service") else { anyhow::bail!("hello runs nowhere") };
    cluster.pull_the_plug(&first)?;
    eventually("hello runs elsewhere", TIMEOUT, || {
        cluster.machine_of("hello.service").is_some_and(|now| now != first)
    })?;
    cluster.here.rmachine(&["start", "--timeout", "300", &first])?;
    eventually("the cluster is whole", TIMEOUT, || cluster.is_healthy())
}

fn a_kv_outage_stops_nothing(cluster: &Cluster) -> Result<()> {
    let Some(machine) = cluster.machine_of("hello.service") else { anyhow::bail!("hello runs nowhere") };
    let main_pid = || cluster.here.rmachine(&["ssh", &machine, "systemctl show -p MainPID hello.service"]);
    let before = main_pid()?;
    for other in MACHINES {
        cluster.here.rmachine(&["ssh", &format!("root@{other}"), "systemctl stop kv.service"])?;
    }
    std::thread::sleep(Duration::from_secs(15));
    ensure!(main_pid()? == before, "hello was touched");
    for other in MACHINES {
        cluster.here.rmachine(&["ssh", &format!("root@{other}"), "systemctl start kv.service"])?;
    }
    eventually("the cluster is whole", TIMEOUT, || cluster.is_healthy())?;
    ensure!(main_pid()? == before, "hello was touched afterwards");
    Ok(())
}

fn a_partition_heals(cluster: &Cluster) -> Result<()> {
    let Some(first) = cluster.machine_of("hello.service") else { anyhow::bail!("hello runs nowhere") };
    cluster.link(&first, false)?;
    eventually("hello runs on the larger side", TIMEOUT, || {
        cluster.machine_of("hello.service").is_some_and(|now| now != first)
    })?;
    // Retry, because the client may contact the isolated member first. As in etcd, that member keeps the client
    // waiting.
    eventually("the larger side takes writes", TIMEOUT, || {
        cluster.kvctl(&["put", "side", "larger"]).is_ok_and(|said| said.trim() == "OK")
    })?;
    cluster.link(&first, true)?;
    eventually("the cluster is whole", TIMEOUT, || cluster.is_healthy())
}

fn a_lost_machine_is_replaced(cluster: &Cluster) -> Result<()> {
    cluster.pull_the_plug("worker3")?;
    std::fs::remove_dir_all(cluster.here.machine_dir("worker3"))?;
    let create = ["create", "-d", "qemu", "--qemu-memory", "512", "--timeout", "300", "--cluster", "demo"];
    cluster.here.rmachine(&[&create[..], &["worker3"]].concat())?;
    eventually("the cluster is whole", TIMEOUT, || cluster.is_healthy())?;
    ensure!(cluster.kvctl(&["member", "list"])?.lines().count() == 3);
    Ok(())
}

fn a_refused_create_changes_nothing(cluster: &Cluster) -> Result<()> {
    let kept = cluster.here.rmachine(&["cluster", "show", "demo"])?;
    let refused = cluster.here.try_rmachine(&["create", "--cluster", "demo", "worker3"])?;
    ensure!(refused.code == Some(1) && refused.stderr.contains("already exists"), "{refused:?}");
    ensure!(cluster.here.rmachine(&["cluster", "show", "demo"])? == kept);
    ensure!(cluster.is_healthy());
    Ok(())
}

fn a_later_machine_joins(cluster: &Cluster) -> Result<()> {
    let create = ["create", "-d", "qemu", "--qemu-memory", "512", "--timeout", "300", "--cluster", "demo"];
    cluster.here.rmachine(&[&create[..], &["worker4"]].concat())?;
    ensure!(cluster.kvctl(&["member", "list"])?.lines().filter(|line| line.ends_with("false")).count() == 4);
    cluster.here.rmachine(&["rm", "-y", "worker4"])?;
    eventually("its member is gone", TIMEOUT, || {
        cluster.kvctl(&["member", "list"]).is_ok_and(|members| members.lines().count() == 3)
    })
}

fn one_leaves_and_joins_again(cluster: &Cluster) -> Result<()> {
    cluster.here.rmachine(&["cluster", "leave", "worker3"])?;
    ensure!(cluster.kvctl(&["member", "list"])?.lines().count() == 2);
    eventually("the fleet knows two", TIMEOUT, || {
        cluster.fleetctl(&["list-machines", "--no-legend"]).is_ok_and(|text| text.lines().count() == 2)
    })?;
    ensure!(cluster.here.docker("worker3", &["version"])?.contains("Server:"), "it goes on alone");
    let again = cluster.here.try_rmachine(&["cluster", "leave", "worker3"])?;
    ensure!(again.code == Some(1) && again.stderr.contains("is in no cluster"), "{again:?}");
    cluster.here.rmachine(&["cluster", "join", "demo", "worker3"])?;
    eventually("the cluster is whole", TIMEOUT, || cluster.is_healthy())?;
    ensure!(cluster.kvctl(&["member", "list"])?.lines().count() == 3);
    let again = cluster.here.try_rmachine(&["cluster", "join", "demo", "worker3"])?;
    ensure!(again.code == Some(1) && again.stderr.contains("is a member of cluster `demo` already"));
    Ok(())
}

fn a_token_is_rotated(cluster: &Cluster) -> Result<()> {
    let token = |words: &[&str]| cluster.here.rmachine(&[&["cluster", "token", "demo"], words].concat());
    let worker = token(&[])?;
    let manager = token(&["--manager"])?;
    ensure!(worker.starts_with("SWMTKN-1-") && worker != manager);
    let new = token(&["--rotate"])?;
    ensure!(new != worker && token(&[])? == new && token(&["--manager"])? == manager);
    let join = |token: &str| {
        let words =
            format!("fleetctl join --dir /run/tls --id guest --token {} 127.0.0.1:49153", token.trim());
        cluster.here.try_rmachine(&["ssh", "root@worker1", &words])
    };
    let refused = join(&worker)?;
    ensure!(refused.code == Some(1) && refused.stderr.contains("was rotated"), "{refused:?}");
    ensure!(join(&new)?.stdout.contains("Machine guest joined as worker"));
    cluster.fleetctl(&["remove", "guest"])?;
    Ok(())
}

fn a_dead_switch_is_shown(cluster: &Cluster) -> Result<()> {
    let listed = |words: &str| cluster.here.rmachine(&["ls"]).map(|text| text.matches(words).count());
    ensure!(listed("switch is gone")? == 0);
    let store = cluster.here.store().display().to_string();
    let pids: Vec<i32> = system_tests::processes_naming("network-switch")
        .into_iter()
        .filter(|pid| {
            std::fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(|words| words.contains(&store))
        })
        .collect();
    ensure!(pids.len() == 1, "{pids:?}");
    let killed = std::process::Command::new("kill").args(["-9", &pids[0].to_string()]).status()?;
    ensure!(killed.success());
    eventually("each machine says so", TIMEOUT, || listed("switch is gone").is_ok_and(|count| count == 3))?;
    cluster.here.rmachine(&[&["start", "--timeout", "300"], &MACHINES[..]].concat())?;
    eventually("the cluster is whole", Duration::from_secs(240), || cluster.is_healthy())?;
    ensure!(listed("switch is gone")? == 0);
    Ok(())
}

fn all_come_back_from_a_reboot(cluster: &Cluster) -> Result<()> {
    for machine in MACHINES {
        cluster.here.try_rmachine(&["ssh", &format!("root@{machine}"), "reboot"])?;
    }
    std::thread::sleep(Duration::from_secs(5));
    eventually("the cluster is whole", Duration::from_secs(240), || cluster.is_healthy())?;
    ensure!(cluster.kvctl(&["get", "greeting", "--print-value-only"])?.trim() == "hello");
    eventually("hello runs again", TIMEOUT, || cluster.machine_of("hello.service").is_some())
}

fn no_port_is_open_without_a_certificate(cluster: &Cluster) -> Result<()> {
    for machine in MACHINES {
        let table = cluster.here.rmachine(&["ssh", machine, "cat /proc/net/tcp /proc/net/tcp6"])?;
        let listening = table.lines().filter_map(|line| {
            let words: Vec<&str> = line.split_whitespace().collect();
            let (address, port) = words.get(1)?.rsplit_once(':')?;
            (words.get(3) == Some(&"0A")).then_some((address, u16::from_str_radix(port, 16).ok()?))
        });
        // The name server for the workstation's names listens on 10.0.2.15, the machine's address on its private link
        // to QEMU.
        let (private, open): (Vec<_>, Vec<_>) = listening.partition(|(address, _)| *address == "0F02000A");
        ensure!(private.len() <= 1, "{machine}: {private:?}");
        let open: std::collections::BTreeSet<u16> = open.into_iter().map(|(_, port)| port).collect();
        ensure!(
            open.iter().all(|port| [22, 2376, 2377, 2379, 2380, 49153].contains(port)),
            "{machine}: {open:?}"
        );
        let listed = cluster.here.rmachine(&["port", "ls", machine])?;
        for (port, path) in [(2376, "_ping"), (2379, "version"), (49153, "fleet/v1/machines")] {
            let line = listed.lines().find(|line| line.contains(&format!("{port}/tcp"))).unwrap_or_default();
            let address = line.split_whitespace().find(|word| word.starts_with("127.0.0.1:"));
            let url =
                format!("https://{}/{path}", address.with_context(|| format!("no {port} in {listed}"))?);
            let mut curl = Command::new("curl");
            curl.args(["--insecure", "--fail", "--noproxy", "*", "--max-time", "60", &url]);
            ensure!(ran(&mut curl)?.code != Some(0), "{machine} answers on {port} without a certificate");
            // The engine trusts the workstation's CA, while the store and fleet trust the cluster's CA.
            let keys = if port == 2376 { format!("machines/{machine}") } else { "clusters/demo".into() };
            curl.current_dir(cluster.here.store().join(keys));
            curl.args(["--cert", "cert.pem", "--key", "key.pem"]);
            ran(&mut curl)?.stdout_if_ok(&url)?;
        }
    }
    Ok(())
}

fn status_names_a_rejected_release(cluster: &Cluster) -> Result<()> {
    let digest = "ab".repeat(32);
    let release = serde_json::json!({"version": "90.0.0", "digest": digest});
    let rejection =
        serde_json::json!({"release": release, "machine": "worker1", "reason": "its check failed"});
    cluster.kvctl(&[
        "put",
        &format!("/_coreos.com/fleet/update/rejected/{digest}"),
        &rejection.to_string(),
    ])?;
    let status = cluster.here.try_rmachine(&["status", "--cluster", "demo"])?;
    ensure!(status.stdout.contains("update: 90.0.0"), "{status:?}");
    Ok(())
}

fn one_machine_is_enough_to_recover(cluster: &Cluster) -> Result<()> {
    for lost in ["worker2", "worker3"] {
        cluster.pull_the_plug(lost)?;
    }
    std::fs::remove_dir_all(cluster.here.machine_dir("worker2"))?;
    let status = cluster.here.try_rmachine(&["status", "--cluster", "demo"])?;
    ensure!(status.stdout.contains("1 of 3 kv members of cluster `demo` runs, 2 are needed"), "{status:?}");
    ensure!(status.stdout.contains("leader -"), "{status:?}");
    let hello = "systemctl show -p MainPID hello.service";
    let before = cluster.here.rmachine(&["ssh", "worker1", hello])?;
    cluster.here.rmachine(&["cluster", "recover", "demo", "--from", "worker1", "-f"])?;
    ensure!(cluster.kvctl(&["get", "greeting", "--print-value-only"])?.trim() == "hello");
    ensure!(cluster.kvctl(&["member", "list"])?.lines().count() == 1);
    let after = cluster.here.rmachine(&["ssh", "worker1", hello])?;
    ensure!(before.trim() == "MainPID=0" || before == after, "hello was touched");
    let create = ["create", "-d", "qemu", "--qemu-memory", "512", "--timeout", "300", "--cluster", "demo"];
    cluster.here.rmachine(&[&create[..], &["worker2"]].concat())?;
    eventually("the cluster is whole", TIMEOUT, || cluster.is_healthy())?;
    ensure!(cluster.kvctl(&["member", "list"])?.lines().count() == 2);
    a_backup_is_restored(cluster)?;
    cluster.here.rmachine(&["cluster", "rm", "-f", "demo"])?;
    ensure!(cluster.here.rmachine(&["ls", "-q"])?.is_empty(), "the detached worker3 is left");
    Ok(())
}

fn a_backup_is_restored(cluster: &Cluster) -> Result<()> {
    let file = cluster.here.store().join("demo.db").display().to_string();
    cluster.here.rmachine(&["cluster", "backup", "demo", &file])?;
    cluster.kvctl(&["put", "greeting", "later"])?;
    cluster.fleetctl(&["destroy", "hello.service"])?;
    let token = cluster.here.rmachine(&["cluster", "token", "demo", "--rotate"])?;
    cluster.here.rmachine(&["cluster", "restore", "demo", &file, "-f"])?;
    ensure!(cluster.kvctl(&["get", "greeting", "--print-value-only"])?.trim() == "hello");
    ensure!(cluster.kvctl(&["member", "list"])?.lines().count() == 2);
    ensure!(cluster.here.rmachine(&["cluster", "token", "demo"])? == token, "the old token is back");
    eventually("hello runs again", TIMEOUT, || cluster.machine_of("hello.service").is_some())?;
    eventually("the cluster is whole", TIMEOUT, || cluster.is_healthy())
}
