//! Runs the commands of docs/guides/discovery.md on computers that rmachine did not start, behind a real router.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use system_tests::lan::{Boot, Computer, Lan, WORKSTATION};
use system_tests::{Workstation, eventually, joined, ran};

use super::{Service, serve_at};

const LIMIT: Duration = Duration::from_secs(600);
const CONFIG: [&str; 4] = ["discovery", "config", "--cluster", "home"];

#[test]
fn a_cluster_forms_by_a_file_while_the_workstation_is_off() -> Result<()> {
    let lan = Lan::new()?;
    let here = Workstation::new()?;
    let url = list(&here, "192.168.77.[101:103]\n")?;
    refuses(&here, &[&CONFIG[..], &["--managers", "5", &url]].concat(), "the list has 3")?;
    let [own, output] = ["own.ign", "home.ign"].map(|name| here.store().join(name).display().to_string());
    let file =
        json!({ "path": "/etc/fleet/fleet.conf", "contents": { "source": "data:,metadata=room=attic" } });
    std::fs::write(
        &own,
        json!({ "ignition": { "version": "3.3.0" }, "storage": { "files": [file] } }).to_string(),
    )?;
    let words = [&CONFIG[..], &["--managers", "3", "--ignition", &own, "-o", "home.ign", &url]].concat();
    ran(here.command(&words).current_dir(here.store()))?.stdout_if_ok("discovery config")?;
    let config = std::fs::read_to_string(output)?;
    lan.connect_workstation(false)?;
    let [mut first, second, third] = [boot(&lan, &config)?, boot(&lan, &config)?, boot(&lan, &config)?];
    let names = [name_of(&first)?, name_of(&second)?, name_of(&third)?];
    first.wait_for("discovery: promoted", LIMIT)?;

    lan.connect_workstation(true)?;
    has_managers(&here, 3)?;
    let console = second.console();
    let fingerprint =
        console.split(", fingerprint ").nth(1).and_then(|rest| rest.get(..64)).context("no fingerprint")?;
    here.rmachine(&["discovery", "adopt", "--cluster", "home", "--fingerprint", fingerprint])?;
    joined::is_ordinary(&here, &names[1])?;
    here.rmachine(&["ssh", &names[2], "etcdctl put greeting hello"])?;
    let machines = here.rmachine(&["fleetctl", "--cluster", "home", "--", "list-machines"])?;
    ensure!(machines.matches("room=attic").count() == 3, "{machines}");

    first.cut_power();
    let mut first = first.disks(&[8])?;
    first.power_on()?;
    let successor = name_of(&first)?;
    joined::is_removed(&here, &names[0])?;
    is_worker(&here, &successor)?;
    here.docker(&names[1], &["node", "promote", &successor])?;
    has_managers(&here, 3)
}

#[test]
fn a_cluster_forms_by_a_token_and_a_later_config_adds_a_worker() -> Result<()> {
    let lan = Lan::new()?;
    let here = Workstation::new()?;
    let (_service, url) = token(&here)?;
    let config = here.rmachine(&[&CONFIG[..], &["--managers", "2", &url]].concat())?;
    ensure!(here.rmachine(&[&CONFIG[..], &["--managers", "2", &url]].concat())? == config, "a second secret");
    refuses(&here, &[&CONFIG[..], &[&url]].concat(), "a config with other settings")?;
    refuses(&here, &["status", "--cluster", "home"], "none of its managers answers yet")?;
    refuses(&here, &["discovery", "config", "--cluster", "other", &url], "config of cluster `home` already")?;
    let notes = here.store().join("notes").display().to_string();
    std::fs::write(&notes, "mine")?;
    refuses(&here, &[&CONFIG[..], &["-o", &notes, &url]].concat(), "is not a shared config")?;
    let managers = [boot(&lan, &config)?, boot(&lan, &config)?];
    let names = [name_of(&managers[0])?, name_of(&managers[1])?];
    has_managers(&here, 2)?;
    joined::is_ordinary(&here, &names[0])?;
    refuses(&here, &["discovery", "config", "--cluster", "other", &url], "belongs to another cluster")?;

    let ignition = here.rmachine(&[&CONFIG[..], &[&url]].concat())?;
    let mut diskless = lan.computer(Boot::Kernel { ignition, arguments: String::new() })?.disks(&[])?;
    diskless.power_on()?;
    is_worker(&here, &name_of(&diskless)?)?;
    ensure!(here.rmachine(&["discovery", "list", &url])?.lines().count() == 3);
    Ok(())
}

#[test]
fn create_follows_a_token_and_a_file() -> Result<()> {
    let lan = Lan::new()?;
    let here = Workstation::new()?;
    let (_service, token) = token(&here)?;
    let key = here.store().join("key").display().to_string();
    ran(std::process::Command::new("ssh-keygen").args(["-t", "ed25519", "-N", "", "-f", &key]))?
        .stdout_if_ok("ssh-keygen")?;
    let root = json!({ "name": "root", "sshAuthorizedKeys": [std::fs::read_to_string(format!("{key}.pub"))?.trim()] });
    let config = json!({ "ignition": { "version": "3.3.0" }, "passwd": { "users": [root] } }).to_string();
    let computers = [boot(&lan, &config)?, boot(&lan, &config)?];
    let [a, b] = computers.each_ref().map(|computer| computer.address().to_string());
    for address in [&a, &b] {
        eventually("ssh answers", LIMIT, || system_tests::first_bytes(&format!("{address}:22"), 4).is_ok())?;
    }
    let create = |cluster, url, address, name| {
        let driver = ["create", "-d", "generic", "--generic-ssh-key", &key, "--generic-ip-address", address];
        [&driver[..], &["--cluster", cluster, "--discovery", url, name]].concat()
    };
    let file = list(&here, &a)?;
    here.rmachine(&create("home", &token, &a, "a"))?;
    ensure!(here.rmachine(&["discovery", "list", &token])?.trim() == format!("{a}:2376"));
    refuses(&here, &create("other", &token, &b, "b"), "belongs to another cluster")?;
    refuses(&here, &create("other", &file, &b, "b"), "is in another cluster")?;
    refuses(&here, &create("home", &file, &b, "b"), "does not list `b`")?;
    list(&here, &format!("{a}\n{b}\n"))?;
    here.rmachine(&create("home", &file, &b, "b"))?;
    has_managers(&here, 2)
}

fn list(here: &Workstation, text: &str) -> Result<String> {
    let file = here.store().join("list");
    std::fs::write(&file, text)?;
    Ok(format!("file://{}", file.display()))
}

fn token(here: &Workstation) -> Result<(Service, String)> {
    let service = serve_at(here, &["--plain", "--listen", &format!("{WORKSTATION}:7654")])?;
    Ok((service, format!("token://{}", here.rmachine(&["discovery", "create"])?.trim())))
}

fn boot(lan: &Lan, config: &str) -> Result<Computer> {
    ensure!(!config.contains("PRIVATE"), "the config holds a private key");
    let mut computer =
        lan.computer(Boot::Kernel { ignition: config.to_owned(), arguments: String::new() })?;
    computer.power_on()?;
    Ok(computer)
}

/// Waits until the computer's console reports that it is a member, and returns its name.
fn name_of(computer: &Computer) -> Result<String> {
    let text = format!(" ({}) is in cluster home", computer.address());
    computer.wait_for(&text, LIMIT)?;
    let console = computer.console();
    let name = console.split(&text).next().and_then(|before| before.rsplit(' ').next());
    Ok(name.context("the console shows no name")?.to_owned())
}

fn has_managers(here: &Workstation, count: usize) -> Result<()> {
    eventually("the cluster is healthy with all its managers", LIMIT, || {
        let status = here.rmachine(&["status", "--cluster", "home"])?;
        let members = here.rmachine(&["kvctl", "--cluster", "home", "--", "member", "list"])?;
        ensure!(members.lines().filter(|line| line.ends_with("false")).count() == count, "{status}{members}");
        Ok(())
    })
}

fn is_worker(here: &Workstation, name: &str) -> Result<()> {
    joined::is_ordinary(here, name)?;
    here.rmachine(&["ssh", name, "sudo test ! -e /var/lib/fleet/tls/ca-key.pem"]).map(drop)
}

fn refuses(here: &Workstation, words: &[&str], reason: &str) -> Result<()> {
    let outcome = here.try_rmachine(words)?;
    ensure!(outcome.code != Some(0) && outcome.stderr.contains(reason), "{outcome:?}");
    Ok(())
}
