//! Tests `create -d generic` on a computer that already runs our image.

use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::json;
use system_tests::lan::{Boot, Lan};
use system_tests::{Workstation, eventually, ran, stock_client};

const LIMIT: Duration = Duration::from_secs(300);

#[test]
fn a_computer_with_our_image_is_adopted_without_a_second_copy() -> Result<()> {
    let lan = Lan::new()?;
    let here = Workstation::new()?;
    let directory = tempfile::tempdir()?;
    let key = directory.path().join("key");
    ran(Command::new("ssh-keygen").args(["-qt", "ed25519", "-N", "", "-f"]).arg(&key))?
        .stdout_if_ok("ssh-keygen")?;
    let public_key = std::fs::read_to_string(key.with_extension("pub"))?;
    let config = json!({
        "ignition": { "version": "3.3.0" },
        "passwd": { "users": [{ "name": "core", "sshAuthorizedKeys": [public_key.trim()] }] },
        "storage": { "files": [{
            "path": "/etc/docker/daemon.json", "overwrite": true,
            "contents": { "source": "data:,%7B%22labels%22:%5B%22rack=3%22%5D%7D" },
        }] },
    });
    let mut computer =
        lan.computer(Boot::Kernel { ignition: config.to_string(), arguments: String::new() })?;
    computer.power_on()?;
    let address = computer.address();
    eventually("its engine runs", LIMIT, || {
        ran(stock_client("ssh", &key).args([&format!("core@{address}"), "docker ps"]))?
            .stdout_if_ok("ssh")
            .map(drop)
    })?;

    ran(stock_client("ssh", &key).args([&format!("core@{address}"), "sudo date -s @1420070400"]))?
        .stdout_if_ok("ssh")?;

    let create = format!(
        "create -d generic --generic-ip-address {address} --generic-ssh-user core --generic-ssh-key {} --cluster home pc",
        key.display()
    );
    let create: Vec<&str> = create.split(' ').collect();
    here.rmachine(&create)?;
    here.rmachine(&["ssh", "pc", "test ! -e /opt/rmachine/bin && etcdctl put greeting hello"])?;
    let stranger = Workstation::new()?.try_rmachine(&create)?;
    ensure!(
        stranger.code == Some(3) && stranger.stderr.contains("member of a cluster"),
        "{}",
        stranger.stderr
    );

    here.rmachine(&["regenerate-certs", "-f", "pc"])?;
    here.rmachine(&["restart", "pc"])?;
    eventually("the cluster is healthy", LIMIT, || {
        here.rmachine(&["status", "--cluster", "home"]).map(drop)
    })?;
    let info = here.docker("pc", &["info", "--format", "{{.Name}} {{.Labels}}"])?;
    ensure!(
        info.starts_with("pc ") && info.contains("rack=3") && info.contains("provider=generic"),
        "{info}"
    );
    ensure!(here.rmachine(&["logs", "pc"])?.contains("docker.service"));
    Ok(())
}
