//! Tests replicated volumes on three machines, with a service that stores numbered rows and a client that notes which
//! of them were acknowledged.

mod changes;
mod faults;
mod planned;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use system_tests::{Cluster, busybox, eventually};

use crate::cluster::MACHINES;

const TIMEOUT: Duration = Duration::from_secs(180);
const CREATE: &str = "service create -d --no-resolve-image --stop-grace-period 0s --restart-delay 0s --name db \
    -p 7000:7000 --mount";
const COMMAND: &str = "localhost:1/app nc -ll -p 7000 -e sh -c";
/// Stores a row, and acknowledges it once it is on the disk. The word exists nowhere but in the volume.
const SERVER: &str = "read row && echo confidential-$row >>/data/rows && sync /data/rows && echo $row";
/// Sends numbered rows through the routing mesh, and logs those that are acknowledged.
const CLIENT: &str =
    "for row in $(seq 100000); do echo $row | timeout 5 nc 127.0.0.1 7000 2>/dev/null; sleep 0.1; done";

/// A cluster with the service, and with its client on the machine that has no copy.
struct Shop {
    cluster: Cluster,
    witness: &'static str,
}

/// Returns the value of `--mount` for a replicated volume.
fn mount(name: &str, size: &str) -> String {
    format!("src={name},dst=/{name},volume-label=rmachine.copies=2,volume-label=rmachine.size={size}")
}

/// Cuts the power of a new volume's primary, which stays off. The cluster must consist of [`MACHINES`].
pub(crate) fn a_volume_survives_a_power_cut(cluster: Cluster) -> Result<()> {
    let mut shop = Shop::on(cluster)?;
    shop.create_service(&mount("data", "32M"))?;
    shop.start_client()?;
    shop.serves("the start")?;
    shop.cluster.pull_the_plug(&shop.primary()?)?;
    shop.serves("a power cut of the primary")
}

impl Shop {
    fn open() -> Result<Self> {
        let mut shop = Self::with_mount(&mount("data", "64M"))?;
        shop.start_client()?;
        Ok(shop)
    }

    fn with_mount(mount: &str) -> Result<Self> {
        let shop = Self::without_service()?;
        shop.create_service(mount).map(|()| shop)
    }

    fn without_service() -> Result<Self> {
        Self::on(Cluster::create("demo", &MACHINES, &[])?)
    }

    fn on(cluster: Cluster) -> Result<Self> {
        let image = busybox(cluster.here.store())?;
        for machine in MACHINES {
            cluster.here.docker(machine, &["import", &image.to_string_lossy(), "localhost:1/app"])?;
        }
        eventually("all machines are managers", TIMEOUT, || {
            let managers = cluster
                .here
                .docker(MACHINES[0], &["node", "ls", "-f", "role=manager", "--format", "{{.Status}}"]);
            managers.is_ok_and(|states| states.matches("Ready").count() == MACHINES.len())
        })?;
        Ok(Self { cluster, witness: "" })
    }

    fn create_service(&self, mount: &str) -> Result<()> {
        let words = CREATE.split_whitespace().chain([mount]).chain(COMMAND.split(' ')).chain([SERVER]);
        self.cluster.here.docker(MACHINES[0], &Vec::from_iter(words)).map(drop)
    }

    /// Gives the service these mounts, in place of those at the same paths.
    fn update(&self, mounts: &[&str]) -> Result<()> {
        let mut words = vec!["service", "update", "-d", "--no-resolve-image", "db"];
        words.extend(mounts.iter().flat_map(|mount| ["--mount-add", mount]));
        self.cluster.here.docker(MACHINES[0], &words).map(drop)
    }

    fn start_client(&mut self) -> Result<()> {
        let holders = self.mirrored()?;
        self.witness =
            MACHINES.into_iter().find(|it| !holders.contains(&(*it).to_owned())).context("no witness")?;
        let here = &self.cluster.here;
        let client = ["run", "-d", "--name=client", "--network=host", "localhost:1/app", "sh", "-c", CLIENT];
        here.docker(self.witness, &client)?;
        here.as_root(self.witness, "test ! -e /proc/drbd")
            .context("a machine without a copy has loaded DRBD")
            .inspect_err(|_| self.show_logs())
            .map(drop)
    }

    fn refuses(&self, line: &str, reason: &str) -> Result<()> {
        let outcome = self.cluster.here.rmachine(&Vec::from_iter(line.split(' ')));
        ensure!(
            outcome.as_ref().is_err_and(|error| error.to_string().contains(reason)),
            "{line}: {outcome:?}"
        );
        Ok(())
    }

    /// Returns a volume's entry in `volume ls`. Fails unless its tasks can start.
    fn available(&self, name: &str) -> Result<Value> {
        let listing: Vec<Value> =
            serde_json::from_str(&self.cluster.here.rmachine(&["volume", "ls", "--json"])?)?;
        let volume = listing.into_iter().find(|volume| volume["Name"] == name).context("no such volume")?;
        ensure!(volume["State"] == "available", "{volume}");
        Ok(volume)
    }

    fn primary(&self) -> Result<String> {
        Ok(self.available("data")?["Machine"].as_str().context("no machine")?.to_owned())
    }

    fn mirrored(&self) -> Result<[String; 2]> {
        self.mirrored_volume("data")
    }

    /// Waits until both copies are current, and returns their machines, the primary first.
    fn mirrored_volume(&self, name: &str) -> Result<[String; 2]> {
        let mut copies = Value::Null;
        eventually("both copies are current", TIMEOUT, || {
            copies = self.available(name)?["Copies"].take();
            ensure!([0, 1].iter().all(|copy| copies[copy]["State"] == "current"), "{copies}");
            Ok(())
        })
        .inspect_err(|_| self.show_logs())?;
        Ok([0, 1].map(|copy| copies[copy]["Machine"].as_str().unwrap_or_default().to_owned()))
    }

    fn has_no_copies(&self, machines: &[&str]) -> Result<()> {
        let is_empty = |machine: &&str| {
            let listed =
                self.cluster.here.as_root(machine, "ls /var/lib/replicated-volumes 2>/dev/null; true");
            listed.is_ok_and(|ids| ids.is_empty())
        };
        eventually("all copies are deleted", TIMEOUT, || machines.iter().all(is_empty))
            .inspect_err(|_| self.show_logs())
    }

    /// Runs a line of shell in the service's task, as soon as there is one.
    fn in_task(&self, line: &str) -> Result<String> {
        let command = format!("docker exec $(docker ps -q -f name=db) sh -c '{line}'");
        let mut output = String::new();
        eventually("the service runs", TIMEOUT, || {
            self.cluster.here.as_root(&self.primary()?, &command).map(|text| output = text)
        })
        .inspect_err(|_| self.show_logs())?;
        Ok(output)
    }

    fn acknowledged(&self) -> Result<BTreeSet<String>> {
        let log = self.cluster.here.docker(self.witness, &["logs", "client"])?;
        Ok(log.lines().map(|row| format!("confidential-{row}")).collect())
    }

    /// Waits until the service acknowledges rows again, and checks that it has all that it ever acknowledged.
    fn serves(&self, event: &str) -> Result<()> {
        let began = Instant::now();
        let before = self.acknowledged()?.len();
        eventually(&format!("the service returns after {event}"), TIMEOUT, || {
            self.acknowledged().is_ok_and(|rows| rows.len() > before + 10)
        })
        .inspect_err(|_| self.show_logs())?;
        let rows = self.acknowledged()?;
        eprintln!("{} rows are acknowledged {:.0?} after {event}", rows.len(), began.elapsed());
        self.has_rows(&rows)
    }

    fn has_rows(&self, expected: &BTreeSet<String>) -> Result<()> {
        let rows = self.in_task("cat /data/rows")?;
        let stored = BTreeSet::from_iter(rows.lines().map(str::to_owned));
        let missing = Vec::from_iter(expected.difference(&stored));
        ensure!(missing.is_empty(), "acknowledged rows are missing: {missing:?}");
        Ok(())
    }

    fn show_logs(&self) {
        const LOGS: &str = "cat /proc/drbd; dmesg | grep drbd | tail -n 40; journalctl -b -u fleet | tail -n 40; \
            docker service ps --no-trunc db; cat /run/replicated-volumes/*/attachment.json; true";
        for machine in MACHINES {
            eprintln!("{machine}: {}", self.cluster.here.as_root(machine, LOGS).unwrap_or_default());
        }
    }
}
