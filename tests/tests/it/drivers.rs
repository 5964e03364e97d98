//! Tests a cluster of machines from three drivers, on a bridge in a network namespace. Also tests the manual's example
//! driver.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use system_tests::{Config, Workstation, eventually, ran};

const BRIDGE: &str = "ip link add br0 up type bridge; ip address add 10.9.0.1/24 dev br0
    for n in 2 3 4; do ip tuntap add tap$n mode tap; ip link set tap$n master br0 up; done";
const ON_TAP: &str = "--qemu-memory 512 --qemu-network tap --qemu-network-interface";

#[test]
fn the_example_driver_passes_the_conformance_suite() -> Result<()> {
    let lan = Lan::new("true")?;
    ensure!(lan.rmachine("driver check example --timeout 300")? == "driver example passed\n");
    ensure!(lan.rmachine("ls -q")?.is_empty());
    Ok(())
}

#[test]
fn the_keys_that_a_driver_has_seen_are_replaced() -> Result<()> {
    let lan = Lan::new("true")?;
    lan.rmachine("create -d example --timeout 300 a")?;
    let seen = lan.rmachine("ssh a sudo cat /etc/ssh/ssh_host_ed25519_key /etc/docker/server-key.pem")?;
    for (name, is_in_use) in
        [("first_host_key", false), ("ssh_host_ed25519_key", true), ("server-key.pem", true)]
    {
        let key = std::fs::read_to_string(lan.here.machine_dir("a").join(name))?;
        ensure!(seen.contains(&key) == is_in_use, "{name}");
    }
    Ok(())
}

#[test]
fn machines_of_three_drivers_form_a_cluster() -> Result<()> {
    let lan = Lan::new(BRIDGE)?;
    std::thread::scope(|scope| {
        let adopted = scope.spawn(|| adopt_a_host(&lan));
        lan.create(2, &format!("{ON_TAP} tap2 --cluster mixed a"))?;
        lan.create(3, "-d example --example-tap tap3 --cluster mixed --cluster-address 10.9.0.3 b")?;
        adopted.join().expect("it does not panic")
    })?;
    lan.rmachine("cluster join mixed c")?;

    eventually("the cluster is healthy", Duration::from_secs(60), || {
        lan.rmachine("status --cluster mixed").is_ok()
    })?;
    ensure!(lan.rmachine("kvctl member list")?.lines().count() == 3);
    std::fs::write(
        lan.here.store().join("all.service"),
        "[Service]\nExecStart=/bin/sleep 600\n[X-Fleet]\nGlobal=true\n",
    )?;
    lan.rmachine("fleetctl start all.service")?;
    eventually("a unit runs on all three", Duration::from_secs(120), || {
        lan.rmachine("fleetctl list-units").is_ok_and(|units| units.matches("running").count() == 3)
    })?;
    for port in [2379, 2380] {
        let response = lan.rmachine(&format!("ssh a curl -fk https://10.9.0.4:{port}/version"));
        ensure!(response.is_err_and(|error| error.to_string().contains("curl: (")), "port {port} is open");
    }
    let refused = lan.rmachine("create --cluster mixed d").err().context("a machine on the switch joined")?;
    ensure!(refused.to_string().contains("has no switch"), "{refused}");

    lan.rmachine("rm -y c")?;
    ensure!(lan.rmachine("kvctl member list")?.lines().count() == 2);
    lan.rmachine("ssh host sudo test ! -e /var/lib/fleet/tls").map(drop)
}

/// Creates the machine `c` with the `generic` driver. The host's certificates are removed first, so that it has no
/// owner.
fn adopt_a_host(lan: &Lan) -> Result<()> {
    lan.create(4, &format!("{ON_TAP} tap4 host"))?;
    lan.rmachine("ssh host sudo rm /etc/docker/ca.pem /etc/docker/server.pem")?;
    let login =
        "--generic-ip-address 10.9.0.4 --generic-ssh-user core --generic-ssh-key machines/host/id_ed25519";
    lan.rmachine(&format!("create -d generic {login} c")).map(drop)
}

/// A workstation in a network namespace, which lasts as long as `holder`.
struct Lan {
    here: Workstation,
    holder: Child,
}

impl Lan {
    fn new(setup: &str) -> Result<Self> {
        let mut command = Command::new("unshare");
        command.args(["--net", "sh", "-ec", &format!("ip link set lo up; {setup}; echo; exec cat")]);
        let mut holder = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let is_up =
            BufReader::new(holder.stdout.take().context("no pipe")?).read_line(&mut String::new())? > 0;
        ensure!(is_up, "could not set up a network namespace");
        Ok(Self { here: Workstation::new()?, holder })
    }

    fn rmachine(&self, line: &str) -> Result<String> {
        let inner = self.here.command(&line.split(' ').collect::<Vec<_>>());
        let mut command = Command::new("nsenter");
        command
            .arg(format!("--net=/proc/{}/ns/net", self.holder.id()))
            .arg(inner.get_program())
            .args(inner.get_args());
        command.env(
            "PATH",
            format!("{}/../docs/examples:{}", env!("CARGO_MANIFEST_DIR"), std::env::var("PATH")?),
        );
        ran(command.current_dir(self.here.store()).stdin(Stdio::null()))?.stdout_if_ok(line)
    }

    /// Creates a machine whose second interface has the address 10.9.0.`host`.
    fn create(&self, host: u8, flags: &str) -> Result<()> {
        let network = format!("[Match]\nName=eth1\n[Network]\nAddress=10.9.0.{host}/24\n");
        let config = Config::default().file("/etc/systemd/network/10-lan.network", 0o644, &network);
        std::fs::write(self.here.store().join(format!("{host}.ign")), config.text())?;
        self.rmachine(&format!("create --timeout 300 --ignition {host}.ign {flags}")).map(drop)
    }
}

impl Drop for Lan {
    fn drop(&mut self) {
        let _ = self.rmachine("rm -f a b c host");
        // `wait` closes the holder's stdin, which makes the holder exit.
        let _ = self.holder.wait();
    }
}
