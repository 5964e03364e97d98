//! `cargo xtask demo`: creates a cluster, shows it surviving the loss of a machine and adopting a bare computer, and
//! removes it again.

mod stack;

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use hostos_api::{Arch, Report};

use crate::prerequisites::{self, Need};
use crate::progress::Progress;
use crate::{cargo, image};

/// Flags of `demo`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Leave the machines running and print how to use them
    #[arg(long)]
    keep: bool,
    /// Seconds that each step may take
    #[arg(long, default_value_t = 300, value_name = "SECONDS")]
    timeout: u64,
}

const CLUSTER: &str = "demo";
const MACHINES: [&str; 3] = ["worker1", "worker2", "worker3"];
const BARE: &str = "52:54:00:64:65:6d";
const UNIT: &str = "[Unit]\nDescription=Says hello\n\n[Service]\nExecStart=/bin/sh -c 'while true; do echo hello; sleep 2; done'\n";

/// Runs the demo. Unless `--keep` is given, everything is removed afterwards, even after a failure.
pub(crate) fn run(args: &Args) -> Result<()> {
    let mut progress = Progress::new();
    progress.stage("prerequisites", || prerequisites::check(&[Need::Qemu]))?;
    let busybox = progress.stage("BusyBox, for the containers", || {
        let report = |what: &str| eprintln!("    {what}");
        Ok(images::foreign_package("busybox-static", Arch::NATIVE.name(), &image::package_cache(), &report)?)
    })?;
    image::build(&image::Args::default(), &mut progress)?;
    let demo = Demo::new(busybox, args.timeout)?;
    let began = Instant::now();
    let outcome = demo.story(&mut progress);
    progress.note("  all of it once built", began.elapsed());
    if args.keep && outcome.is_ok() {
        println!("The cluster runs. Try:  {} status --cluster {CLUSTER}", demo.shown());
    } else {
        let removed = progress.stage("remove", || demo.remove());
        outcome.and(removed)?;
    }
    progress.print_table();
    Ok(())
}

struct Demo {
    store: PathBuf,
    /// A directory with a static `bin/busybox`. The demo pulls no image.
    busybox: PathBuf,
    timeout_seconds: u64,
}

/// A process that ends with the demo.
struct KillOnDrop {
    child: Child,
}

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Demo {
    fn new(busybox: PathBuf, timeout_seconds: u64) -> Result<Self> {
        let store = cargo::target_dir().join("demo");
        std::fs::create_dir_all(&store).with_context(|| format!("could not make {}", store.display()))?;
        let demo = Self { store, busybox, timeout_seconds };
        // Remove anything that an interrupted demo left behind.
        demo.remove()?;
        Ok(demo)
    }

    fn remove(&self) -> Result<()> {
        if self.rmachine(&["cluster", "ls", "-q"])?.lines().any(|name| name == CLUSTER) {
            self.rmachine(&["cluster", "rm", "-f", CLUSTER])?;
        }
        self.rmachine(&[&["rm", "-f"], &MACHINES[..]].concat()).map(drop)
    }

    fn story(&self, progress: &mut Progress) -> Result<()> {
        let timeout = self.timeout_seconds.to_string();
        progress.stage("create three machines", || {
            let create = ["create", "-d", "qemu", "--timeout", &timeout, "--cluster", CLUSTER];
            cargo::run(self.command(&[&create[..], &MACHINES].concat()).stdout(Stdio::inherit()))
        })?;
        for (stage, uptime) in self.boot_stages()? {
            progress.note(&format!("  {} since kernel start: {stage}", MACHINES[0]), uptime);
        }
        progress.stage("cluster health", || self.show_health())?;
        progress.stage("a container", || self.container())?;
        progress.stage("a key by kvctl", || {
            self.show(&["kvctl", "--", "put", "greeting", "hello from kvctl"])?;
            self.show(&["kvctl", "--", "get", "greeting"])
        })?;
        let unit = self.store.join("hello@.service");
        std::fs::write(&unit, UNIT)?;
        progress.stage("a unit, scaled to three", || {
            self.show(&["fleetctl", "--", "submit", &unit.to_string_lossy()])?;
            self.show(&["fleetctl", "--", "scale", "hello@", "3"])?;
            self.eventually("three instances run", || self.running().is_ok_and(|on| on.len() == 3))?;
            self.show(&["fleetctl", "--", "list-units"])
        })?;
        progress.stage("a stack: three web replicas, a cache and a replicated volume", || {
            self.deploy_stack().and_then(|()| self.write_note())
        })?;
        progress.stage("one machine killed: its unit, its tasks and its volume move", || {
            let client = self.start_client()?;
            // `-f` skips the majority check, which would count a slow member as missing.
            self.rmachine(&["kill", "-f", MACHINES[2]])?;
            let began = Instant::now();
            self.eventually("its instance runs elsewhere", || {
                self.running().is_ok_and(|on| on.len() == 3 && !on.iter().any(|name| name == MACHINES[2]))
            })?;
            println!("    moved {:.1} s after the kill", began.elapsed().as_secs_f64());
            client.map_or(Ok(()), |client| self.report_recovery(client))?;
            self.show(&["fleetctl", "--", "list-units"])
        })?;
        progress.stage("everything healed", || {
            self.rmachine(&["start", "--timeout", &timeout, MACHINES[2]])?;
            self.show_health()
        })?;
        progress.stage("a bare machine joins over the network", || self.bare_machine())
    }

    fn status(&self) -> Command {
        let timeout = (self.timeout_seconds / 30).max(4).to_string();
        self.command(&["status", "--cluster", CLUSTER, "--timeout", &timeout])
    }

    /// Waits until the cluster is healthy. Intermediate problems are shown only if it never becomes healthy.
    fn show_health(&self) -> Result<()> {
        let mut shown = Vec::new();
        let outcome = self.eventually("the cluster is healthy", || {
            let Ok(output) = self.status().output() else { return false };
            shown = [output.stdout, output.stderr].concat();
            output.status.success()
        });
        print!("{}", String::from_utf8_lossy(&shown));
        outcome
    }

    fn bare_machine(&self) -> Result<()> {
        if Arch::NATIVE != Arch::Amd64 {
            eprintln!("    left out: its bare machine is an x86 one");
            return Ok(());
        }
        let _server = KillOnDrop { child: self.command(&["pxe", "serve", "--cluster", CLUSTER]).spawn()? };
        self.rmachine(&["pxe", "approve", BARE, "--name", "metal1"])?;
        let device = format!("virtio-net-pci,netdev=n0,mac={BARE},bootindex=0");
        let netdev =
            format!("stream,id=n0,server=off,addr.type=unix,addr.path=clusters/{CLUSTER}/switch.sock");
        let mut qemu = Command::new("qemu-system-x86_64");
        qemu.args(["-machine", "q35", "-cpu", "max", "-m", "1024", "-display", "none", "-serial", "null"]);
        qemu.args(["-nodefaults", "-netdev", &netdev, "-device", &device, "-device", "virtio-rng-pci"]);
        let _bare = KillOnDrop {
            child: qemu.current_dir(&self.store).stdin(Stdio::null()).spawn().context("no QEMU")?,
        };
        self.eventually("metal1 is in the fleet", || {
            self.rmachine(&["fleetctl", "--", "list-machines"])
                .is_ok_and(|text| text.contains("provider=pxe"))
        })?;
        self.show(&["pxe", "ls"])?;
        self.show(&["fleetctl", "--", "list-machines"])
    }

    /// Returns the boot stages that the guest reported, timed by the guest's clock.
    fn boot_stages(&self) -> Result<Vec<(String, Duration)>> {
        let reports = self.rmachine(&["logs", "--log", "stages", MACHINES[0]])?;
        let stage = |line: &str| match Report::from_line(line)? {
            Report::Stage { stage, uptime_ms, .. } => {
                Some((format!("{stage:?}").to_lowercase(), Duration::from_millis(uptime_ms)))
            }
            Report::Ready { uptime_ms, .. } => Some(("ready".to_owned(), Duration::from_millis(uptime_ms))),
            _ => None,
        };
        Ok(reports.lines().filter_map(stage).collect())
    }

    /// The machines that instances of the unit are active on.
    fn running(&self) -> Result<Vec<String>> {
        let mut command = self.status();
        command.args(["--format", "json"]);
        // Ignore the exit code: `status` exits with 1 while anything is wrong, but still prints its report.
        let output = command.stderr(Stdio::null()).output().context("no rmachine")?;
        let seen: serde_json::Value = serde_json::from_slice(&output.stdout).context("no status")?;
        let machines = seen["Machines"].as_array().cloned().unwrap_or_default();
        let units = seen["Units"].as_array().cloned().unwrap_or_default();
        let active = units.iter().filter(|unit| unit["systemdActiveState"] == "active");
        let named = active.filter_map(|unit| machines.iter().find(|it| it["Id"] == unit["machineID"]));
        Ok(named.filter_map(|machine| Some(machine["Name"].as_str()?.to_owned())).collect())
    }

    /// Runs a container with Docker's client over mutual TLS, or with the machine's own client if Docker's is not
    /// installed.
    fn container(&self) -> Result<()> {
        let script = "docker version\ndocker import - localhost/busybox\n\
                      docker run --rm localhost/busybox /bin/busybox echo 'hello from a container'";
        let mut command = if Need::DockerClient.is_met() {
            self.shell(script)?
        } else {
            eprintln!("    there is no docker client here: using the machine's own");
            self.command(&["ssh", MACHINES[0], script])
        };
        let archive = self.store.join("busybox.tar");
        cargo::run(
            Command::new("tar").arg("-cf").arg(&archive).arg("bin/busybox").current_dir(&self.busybox),
        )?;
        let printed = cargo::output(command.stdin(std::fs::File::open(archive)?))?;
        print!("{printed}");
        if printed.contains("Server:") && printed.contains("hello from a container") {
            Ok(())
        } else {
            bail!("docker did not print what it should")
        }
    }

    fn eventually(&self, what: &str, mut is_so: impl FnMut() -> bool) -> Result<()> {
        let began = Instant::now();
        while !is_so() {
            if began.elapsed().as_secs() >= self.timeout_seconds {
                bail!("not within {} s: {what}", self.timeout_seconds);
            }
            // Each check takes CPU time from the machines, so check less often as the wait grows longer.
            std::thread::sleep((began.elapsed() / 20).max(Duration::from_millis(250)));
        }
        Ok(())
    }

    /// Runs `rmachine` and shows what it prints.
    fn show(&self, words: &[&str]) -> Result<()> {
        print!("{}", self.rmachine(words)?);
        Ok(())
    }

    fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new(image::rmachine());
        command.arg("-s").arg(&self.store).args(words);
        let request = (self.timeout_seconds / 10).max(15);
        command.env("FLEETCTL_REQUEST_TIMEOUT", request.to_string());
        command.env("ETCDCTL_COMMAND_TIMEOUT", format!("{request}s"));
        command.env("ETCDCTL_DIAL_TIMEOUT", format!("{}s", request / 3));
        command
    }

    fn rmachine(&self, words: &[&str]) -> Result<String> {
        cargo::output(&mut self.command(words))
    }

    fn shown(&self) -> String {
        format!("{} -s {}", relative(&image::rmachine()), relative(&self.store))
    }
}

fn relative(path: &Path) -> String {
    path.strip_prefix(cargo::root()).unwrap_or(path).display().to_string()
}
