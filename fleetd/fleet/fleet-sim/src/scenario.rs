//! Runs the steps of the simulation against the fleet, and takes the measurements.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use fleet_registry::{Registry, StoredUnit};
use fleet_unit::{TargetState, UnitName, UnitOptions};
use serde::Serialize;
use tokio::task::JoinSet;

use crate::Options;
use crate::alone::placements_per_second;
use crate::cpu;
use crate::fleet::{Fleet, Observer, TTL};

/// Longest time for one step.
const LIMIT: Duration = Duration::from_secs(300);
/// The number of units that are submitted concurrently.
const SUBMITTERS: usize = 64;

/// The results of a simulation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Figures {
    /// The placements per second of the scheduler alone, with 5,000 machines and 50,000 units.
    pub placements_per_s: f64,
    /// The seconds from the first submission until the store shows every unit as running.
    pub all_running_s: f64,
    /// The seconds from the first submission until 10, 50, 90 and 99 percent of the units run.
    pub running_s: [f64; 4],
    /// The number of store reads (index 0) and writes (index 1) per unit that machines and schedulers make while all
    /// units are being started. The requests that submit the units are not counted.
    pub requests_per_unit: [f64; 2],
    /// The CPU seconds used to start all units. Index 0 has the store's time, and index 1 has the time of the machines,
    /// the schedulers and the simulation.
    pub cpu_s: [f64; 2],
    /// The 99th percentile of the time from submitting a single unit until it runs. It is measured after all the
    /// initial units have started.
    pub p99_ms: f64,
    /// The seconds from losing a tenth of the machines until every unit runs again, including lease expiry.
    pub storm_s: f64,
    /// The seconds from losing the leading scheduler until a unit submitted at that moment runs.
    pub leader_loss_s: f64,
    /// The number of units that were started on a new machine while they still ran on their old machine. This happens
    /// when the old machine is too slow to renew its lease. The number is zero if the simulation's host has enough
    /// capacity.
    pub overlaps: usize,
}

impl Figures {
    /// Formats the results as one JSON object.
    #[must_use]
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("figures are numbers")
    }
}

impl std::fmt::Display for Figures {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        writeln!(f, "scheduler alone       {:>10.0} placements/s", self.placements_per_s)?;
        writeln!(f, "all units running     {:>10.2} s", self.all_running_s)?;
        let [p10, p50, p90, p99] = self.running_s;
        writeln!(f, "  10/50/90/99 % of them  {p10:>6.2} {p50:>6.2} {p90:>6.2} {p99:>6.2} s")?;
        let [reads, writes] = self.requests_per_unit;
        writeln!(f, "  for each of them    {reads:>10.2} reads {writes:.2} writes")?;
        let [store, fleet] = self.cpu_s;
        writeln!(f, "  CPU time            {store:>10.2} s of the store, {fleet:.2} s of the fleet")?;
        writeln!(f, "one unit, p99         {:>10.0} ms", self.p99_ms)?;
        writeln!(f, "a tenth lost          {:>10.2} s", self.storm_s)?;
        writeln!(f, "leader lost           {:>10.2} s", self.leader_loss_s)?;
        writeln!(f, "started while running {:>10}", self.overlaps)
    }
}

/// Builds the fleet, fills it with units, injects failures, and measures each step.
///
/// # Errors
/// Fails if the store does not respond or is not empty, if a step takes too long, if a machine starts a unit that is no
/// longer assigned to it, or if a unit moves unnecessarily.
pub async fn simulate(options: &Options) -> Result<Figures> {
    simulate_with(options, TTL).await
}

/// Runs the simulation with `ttl` as the `agent_ttl`.
pub(crate) async fn simulate_with(options: &Options, ttl: Duration) -> Result<Figures> {
    let total = options.machines * options.units;
    let placements_per_s = placements_per_second(5000, options.alone);
    let mut fleet = Fleet::new(&options.etcd_servers)?;
    fleet.ttl = ttl;
    let registry = fleet.connect()?;
    let mut observer = Observer::new(&registry).await.context("could not observe the store")?;
    let mut schedulers = [fleet.scheduler("sim-a")?, fleet.scheduler("sim-b")?];
    for _ in 0..options.machines {
        fleet.add_machine()?;
    }
    observer
        .until("all machines are registered", LIMIT, |seen| seen.machines.len() == options.machines)
        .await?;

    let cpu = || [options.store.as_slice(), &[std::process::id()]].map(cpu::used_by);
    let before = fleet.requests();
    let cpu_before = cpu();
    let (all_running_s, running_s) = fill(&registry, &mut observer, total).await?;
    let after = fleet.requests();
    let cpu_after = cpu();
    let cpu_s = [0, 1].map(|of| cpu_after[of] - cpu_before[of]);
    let requests_per_unit = [0, 1].map(|kind| (after[kind] - before[kind]) as f64 / total as f64);

    let p99_ms = one_by_one(&registry, &mut observer, options.single).await?;
    let total = total + options.single;
    let storm_s = mass_failure(&mut fleet, &mut observer, options.machines, total).await?;
    let leader_loss_s = lose_leader(&registry, &mut observer, &mut schedulers).await?;
    let stale = fleet.account.stale_starts();
    ensure!(stale == 0, "{stale} times a unit was started by a machine that had lost it");
    let overlaps = fleet.account.doubles();
    Ok(Figures {
        placements_per_s,
        all_running_s,
        running_s,
        requests_per_unit,
        cpu_s,
        p99_ms,
        storm_s,
        leader_loss_s,
        overlaps,
    })
}

fn units(name: &str, count: usize) -> Vec<UnitName> {
    (0..count).map(|number| format!("{name}-{number}.service").parse().expect("a valid name")).collect()
}

async fn submit(registry: &Registry, names: &[UnitName]) -> Result<()> {
    let options = UnitOptions::parse("[Service]\nExecStart=/bin/sleep infinity\n").expect("it parses");
    let unit = StoredUnit { options, target: TargetState::Launched };
    let mut submitters = JoinSet::new();
    for share in names.chunks(names.len().div_ceil(SUBMITTERS).max(1)) {
        let registry = registry.clone();
        let share = share.to_vec();
        let unit = unit.clone();
        submitters.spawn(async move {
            for name in &share {
                registry.put_unit(name, &unit).await?;
            }
            Ok::<_, fleet_registry::RegistryError>(())
        });
    }
    while let Some(done) = submitters.join_next().await {
        done?.context("could not submit")?;
    }
    Ok(())
}

/// Submits all units at once. Returns the seconds until all units run, and the seconds until 10, 50, 90 and 99 percent
/// of the units run.
async fn fill(registry: &Registry, observer: &mut Observer, total: usize) -> Result<(f64, [f64; 4])> {
    let began = Instant::now();
    let submitting = {
        let registry = registry.clone();
        let names = units("unit", total);
        tokio::spawn(async move { submit(&registry, &names).await })
    };
    let mut curve = [0.0; 4];
    for (at, percent) in curve.iter_mut().zip([10, 50, 90, 99]) {
        let count = (total * percent).div_ceil(100);
        observer.until("a part of the units runs", LIMIT, |seen| seen.count() >= count).await?;
        *at = began.elapsed().as_secs_f64();
        let machines = observer.machines.len();
        let lost = observer.lost_leases;
        eprintln!(
            "    {percent} % of the units run after {at:.1} s, on {machines} machines; {lost} leases were lost"
        );
    }
    observer.until("all units run", LIMIT, |seen| seen.count() == total).await?;
    let all = began.elapsed().as_secs_f64();
    submitting.await.context("could not submit")??;
    Ok((all, curve))
}

async fn one_by_one(registry: &Registry, observer: &mut Observer, count: usize) -> Result<f64> {
    let mut took = Vec::with_capacity(count);
    for name in units("single", count) {
        let began = Instant::now();
        submit(registry, std::slice::from_ref(&name)).await?;
        observer.until("one unit runs", LIMIT, |seen| seen.runs(&name)).await?;
        took.push(began.elapsed());
    }
    took.sort();
    let at = (took.len() * 99).div_ceil(100).saturating_sub(1);
    Ok(took.get(at).map_or(0.0, |it| it.as_secs_f64() * 1000.0))
}

async fn mass_failure(
    fleet: &mut Fleet,
    observer: &mut Observer,
    machines: usize,
    total: usize,
) -> Result<f64> {
    let lost = machines.div_ceil(10);
    let is_lost = |machine: &str| {
        machine
            .strip_prefix("sim-")
            .and_then(|number| number.parse::<usize>().ok())
            .is_some_and(|it| it < lost)
    };
    observer.stopped.clear();
    let began = Instant::now();
    for number in 0..lost {
        fleet.lose_machine(number).await;
    }
    observer
        .until("the lost machines are missed", LIMIT, |seen| seen.machines.len() == machines - lost)
        .await?;
    let all_run = |seen: &Observer| seen.count() == total && seen.on(is_lost).is_empty();
    observer.until("all units run again", LIMIT, all_run).await?;
    if let Some((_, moved)) = observer.stopped.iter().find(|(machine, _)| !is_lost(machine)) {
        anyhow::bail!("{moved} was stopped although its machine was not lost");
    }
    Ok(began.elapsed().as_secs_f64())
}

async fn lose_leader(
    registry: &Registry,
    observer: &mut Observer,
    schedulers: &mut [JoinSet<()>; 2],
) -> Result<f64> {
    let leader = registry.leader().await?.context("there is no leader")?;
    let began = Instant::now();
    schedulers[usize::from(leader == "sim-b")].shutdown().await;
    let name = units("after", 1).remove(0);
    submit(registry, std::slice::from_ref(&name)).await?;
    observer.until("a unit runs after the leader was lost", LIMIT, |seen| seen.runs(&name)).await?;
    Ok(began.elapsed().as_secs_f64())
}
