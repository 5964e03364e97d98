//! Tests that a volume keeps its data while it is converted, grows, is restored, moves, and is converted back.

use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use system_tests::{eventually, ran};

use super::{MACHINES, Shop, TIMEOUT, mount};
use crate::bucket::{self, Bucket};

/// Prints what a conversion must keep of the files that [`FILL`] creates.
const DESCRIBE: &str = "cd /data && stat -c \"%n %a %u %h\" . own own/* && sha256sum own/*";
const FILL: &str = "cd /data && mkdir own && head -c 3000000 /dev/urandom >own/file && ln own/file own/link && \
    chown -R 70 . && chmod 750 .";

/// Plans a stack that asks for the volume `data` with copies of this size, and returns the errors.
fn refused_plan(shop: &Shop, size: &str) -> Result<String> {
    let here = &shop.cluster.here;
    let file = here.store().join("compose.yaml");
    let volume = json!({ "name": "data", "labels": { "rmachine.copies": "2", "rmachine.size": size } });
    let service = json!({ "image": "localhost:1/app", "volumes": ["data:/data"] });
    std::fs::write(
        &file,
        json!({ "services": { "db": service }, "volumes": { "data": volume } }).to_string(),
    )?;
    let client = test_kit::installed("docker-current").context("no docker-current")?.canonicalize()?;
    std::os::unix::fs::symlink(client.with_file_name("cli-plugins"), here.store().join("cli-plugins"))?;
    let mut plan = here.command(&["deploy", "--dry-run", "-p", "shop", "-f", &file.to_string_lossy()]);
    Ok(ran(plan.env("DOCKER_CONFIG", here.store()))?.stderr)
}

#[test]
fn a_volume_is_converted_grows_moves_and_is_converted_back() -> Result<()> {
    let mut shop = Shop::with_mount("src=data,dst=/data")?;
    shop.in_task(FILL)?;
    shop.in_task("yes | head -c 32000000 >/data/own/bulk")?;
    let files = shop.in_task(DESCRIBE)?;
    let refusal = refused_plan(&shop, "32M")?;
    ensure!(refusal.contains("do not fit into 32M"), "{refusal}");
    shop.update(&[&mount("data", "32M")])?;
    eventually("status says that the volume is too small", TIMEOUT, || {
        let status = ran(&mut shop.cluster.here.command(&["status", "--cluster", shop.cluster.name]))?;
        let text = status.stdout + &status.stderr;
        ensure!(text.contains("raise the label rmachine.size"), "{text}");
        Ok(())
    })?;
    shop.update(&[&mount("data", "64M")])?;
    shop.start_client()?;
    shop.serves("the conversion")?;
    ensure!(shop.in_task(DESCRIBE)? == files);
    let here = &shop.cluster.here;
    let fill = |mebibytes: u32| {
        shop.in_task(&format!("fallocate -l {mebibytes}M /data/x; full=$?; rm /data/x; echo $full"))
    };
    ensure!(fill(100)? != "0\n", "the size is not enforced");

    for (size, reason) in [("32M", "cannot shrink"), ("4T", "has too little free space")] {
        let refusal = shop.update(&[&mount("data", size)]).err().map(|error| error.to_string());
        ensure!(refusal.as_ref().is_some_and(|it| it.contains(reason)), "{size}: {refusal:?}");
    }
    let container = shop.in_task("hostname")?;
    shop.update(&[&mount("data", "300M")])?;
    eventually("the volume has grown", TIMEOUT, || fill(200).is_ok_and(|status| status == "0\n"))
        .inspect_err(|_| shop.show_logs())?;
    ensure!(shop.in_task("hostname")? == container, "the growth has replaced the task");
    shop.update(&[&mount("logs", "32M")])?;
    shop.mirrored_volume("logs")?;
    shop.serves("a second volume")?;
    let [first, second] = shop.mirrored()?;
    ensure!(shop.mirrored_volume("logs")? == [first.as_str(), &second]);
    shop.cluster.pull_the_plug(&first)?;
    shop.serves("a power cut of the grown volume")?;
    here.rmachine(&["start", &first])?;
    shop.mirrored()?;
    shop.mirrored_volume("logs")?;
    let metrics = here.as_root(&second, "curl -sS --unix-socket /run/fleet.sock http://fleet/metrics")?;
    let copies = metrics.lines().filter(|line| line.starts_with("rmachine_volume_copy_current{"));
    ensure!(copies.filter(|line| line.ends_with(" 1")).count() == 4, "{metrics}");

    here.rmachine(&["volume", "move", "logs", shop.witness])?;
    shop.serves("a move to a third machine")?;
    ensure!(shop.mirrored()? == [shop.witness, &second]);

    shop.update(&["src=data,dst=/data", "src=logs,dst=/logs"])?;
    eventually("both volumes are local ones", TIMEOUT, || {
        let listing = here.rmachine(&["volume", "ls", "--json"])?;
        ensure!(!listing.contains("Copies") && listing.matches("available").count() == 2, "{listing}");
        Ok(())
    })
    .inspect_err(|_| shop.show_logs())?;
    shop.serves("the conversion back")?;
    ensure!(shop.in_task(DESCRIBE)? == files);
    shop.has_no_copies(&MACHINES)
}

#[test]
fn a_volume_with_labels_of_its_own_is_backed_up_and_restored() -> Result<()> {
    ensure!(test_kit::own_mounts_and_network(), "this test needs root");
    let bucket = Bucket::new()?;
    let shop = Shop::without_service()?;
    let here = &shop.cluster.here;
    let refusal = refused_plan(&shop, "4T")?;
    ensure!(refusal.contains("has too little free space"), "{refusal}");

    here.docker(
        MACHINES[1],
        &["volume", "create", "--label=rmachine.copies=2", "--label=rmachine.size=64M", "data"],
    )?;
    eventually("the volume is reported", TIMEOUT, || {
        shop.cluster
            .kvctl(&["get", "--prefix", "/_rmachine/swarm/state/machine/"])
            .is_ok_and(|it| it.contains("64M"))
    })?;
    shop.create_service("src=data,dst=/data")?;
    let [first, second] = shop.mirrored()?;
    ensure!(first == MACHINES[1]);
    shop.in_task("echo first >/data/note")?;

    bucket.start()?;
    let key = here.store().join("backup.key");
    let recipient = here.rmachine(&["cluster", "backups", "keygen", &key.to_string_lossy()])?;
    let mut set =
        here.command(&["cluster", "backups", "set", "demo", "--every", "off", "--to", "s3://backups/demo"]);
    set.args(["--endpoint", bucket::ENDPOINT, "--recipient", recipient.trim()]).envs(bucket::VARIABLES);
    ran(&mut set)?.stdout_if_ok("cluster backups set")?;
    here.rmachine(&["volume", "backup", "data"])?;
    here.rmachine(&["volume", "move", "data", &second])?;
    shop.in_task("echo second >>/data/note")?;
    here.rmachine(&["cluster", "backups", "now", "demo"])?;
    ensure!(here.rmachine(&["volume", "backups", "data"])?.lines().count() == 3);

    shop.in_task("echo mistake >/data/note")?;
    here.rmachine(&["volume", "restore", "-y", "data"])?;
    let [first, second] = shop.mirrored()?;
    ensure!(shop.in_task("cat /data/note")? == "first\nsecond\n");
    // With this interval, a backup is due as soon as the other machine is named the primary.
    let mut set = here.command(&["cluster", "backups", "set", "demo", "--every", "10s"]);
    ran(set.envs(bucket::VARIABLES))?.stdout_if_ok("cluster backups set")?;
    let count =
        |text: &str| anyhow::Ok(here.as_root(&second, "journalctl -b -u fleet")?.matches(text).count());
    let earlier = count("volume backed up")?;
    shop.cluster.pull_the_plug(&first)?;
    eventually("the other copy takes over", TIMEOUT, || shop.primary().is_ok_and(|it| it == second))?;
    ensure!(shop.in_task("cat /data/note")? == "first\nsecond\n");
    eventually("the backups go on", TIMEOUT, || count("volume backed up").is_ok_and(|it| it > earlier))?;
    ensure!(count("are not ready yet")? == 0, "a backup has failed because the copy was not open");
    Ok(())
}

/// A released loop device stays for as long as any process has it open, as init has while it examines the device.
#[test]
fn many_volumes_are_created_at_once_without_a_failed_step() -> Result<()> {
    const EXAMINE: &str = "while :; do for it in /dev/loop[0-9]*; do sleep 1 <$it & done; wait; done";
    let shop = Shop::with_mount(&mount("data", "32M"))?;
    let holders = shop.mirrored()?;
    for machine in &holders {
        shop.cluster.here.as_root(machine, &format!("({EXAMINE}) </dev/null >/dev/null 2>&1 &"))?;
    }
    let names = Vec::from_iter((1..=6).map(|number| format!("more{number}")));
    let mounts = Vec::from_iter(names.iter().map(|name| mount(name, "32M")));
    shop.update(&Vec::from_iter(mounts.iter().map(String::as_str)))?;
    for name in &names {
        ensure!(shop.mirrored_volume(name)? == holders, "{name} is on other machines");
    }
    for machine in MACHINES {
        let log = shop.cluster.here.as_root(machine, "journalctl -b -u fleet")?;
        let failures =
            Vec::from_iter(log.lines().filter(|line| line.contains("could not change a replicated")));
        ensure!(failures.is_empty(), "{machine}: {failures:#?}");
    }
    Ok(())
}
