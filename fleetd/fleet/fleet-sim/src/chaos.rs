//! Injects random faults into the machines' connections to the store while users keep changing target states. A machine
//! must never start a unit that is no longer assigned to it. This is checked with the unit's fence (the revision of its
//! assignment), which must never decrease. After the faults end, every launched unit must run on exactly one machine.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use fleet_registry::{Registry, StoredUnit};
use fleet_unit::{TargetState, UnitName, UnitOptions};

use crate::fleet::Fleet;
use crate::proxy::{Fault, Proxy};

/// The parameters of a fault injection run.
#[derive(Clone, Debug)]
pub struct Chaos {
    /// A single endpoint of the store.
    pub store: String,
    /// The number of machines.
    pub machines: usize,
    /// The number of units.
    pub units: usize,
    /// How long faults go on.
    pub lasts: Duration,
    /// The seed, which determines the faults and their times. All other timing depends on the host.
    pub seed: u64,
}

/// The results of a fault injection run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Survived {
    /// The number of injected connection faults.
    pub faults: usize,
    /// Changes of target states that the store accepted.
    pub wishes: usize,
    /// The time from the last fault until the fleet converged.
    pub healed: Duration,
}

/// The longest fault. It outlasts a lease, so the machine is considered lost.
const LONGEST_FAULT_MS: u64 = 12_000;
const HEALS_WITHIN: Duration = Duration::from_secs(60);
/// The request timeout, which is as short as the daemon's.
const REQUEST_LIMIT: Duration = Duration::from_secs(2);

impl Chaos {
    /// Runs the fleet with injected faults.
    ///
    /// # Errors
    /// An invariant is violated.
    pub async fn run(&self) -> Result<Survived> {
        let mut random = Random { state: self.seed };
        let mut fleet = Fleet::new(std::slice::from_ref(&self.store))?;
        let users = fleet.connect()?;
        let mut ways = Vec::new();
        for _ in 0..self.machines {
            let way = Proxy::start(&self.store).await?;
            fleet.add_machine_on(Fleet::connect_to(&[way.endpoint().to_owned()], REQUEST_LIMIT)?)?;
            ways.push(way);
        }
        let scheduling = [Proxy::start(&self.store).await?, Proxy::start(&self.store).await?];
        let _schedulers = [
            fleet.scheduler_on(
                "sim-a",
                Fleet::connect_to(&[scheduling[0].endpoint().to_owned()], REQUEST_LIMIT)?,
            ),
            fleet.scheduler_on(
                "sim-b",
                Fleet::connect_to(&[scheduling[1].endpoint().to_owned()], REQUEST_LIMIT)?,
            ),
        ];
        ways.extend(scheduling);

        let mut survived = Survived::default();
        let mut desired: BTreeMap<UnitName, TargetState> = BTreeMap::new();
        for number in 0..self.units {
            let name: UnitName = format!("unit-{number}.service").parse()?;
            put(&users, &name, TargetState::Launched).await?;
            desired.insert(name, TargetState::Launched);
        }
        let began = Instant::now();
        let mut until = vec![began; ways.len()];
        while began.elapsed() < self.lasts {
            let way = random.below(ways.len() as u64) as usize;
            if until[way] <= Instant::now() {
                let fault = match random.below(3) {
                    0 => Fault::Cut,
                    1 => Fault::Silent,
                    _ => Fault::Slow(Duration::from_millis(random.below(1500))),
                };
                ways[way].set(fault);
                until[way] = Instant::now() + Duration::from_millis(random.below(LONGEST_FAULT_MS));
                survived.faults += 1;
            }
            if random.below(3) == 0 {
                let name: UnitName = format!("unit-{}.service", random.below(self.units as u64)).parse()?;
                let target = if random.below(3) == 0 { TargetState::Loaded } else { TargetState::Launched };
                put(&users, &name, target).await?;
                desired.insert(name, target);
                survived.wishes += 1;
            }
            tokio::time::sleep(Duration::from_millis(100 + random.below(300))).await;
            for (way, until) in ways.iter().zip(&until) {
                if *until <= Instant::now() {
                    way.set(Fault::None);
                }
            }
        }
        ways.iter().for_each(|way| way.set(Fault::None));
        survived.healed = heals(&fleet, &desired).await?;
        let stale = fleet.account.stale_starts();
        ensure!(stale == 0, "{stale} times a unit was started by a machine that had lost it");
        Ok(survived)
    }
}

async fn put(registry: &Registry, name: &UnitName, target: TargetState) -> Result<()> {
    let options = UnitOptions::parse("[Service]\nExecStart=/bin/sleep infinity\n")?;
    registry.put_unit(name, &StoredUnit { options, target }).await?;
    Ok(())
}

async fn heals(fleet: &Fleet, desired: &BTreeMap<UnitName, TargetState>) -> Result<Duration> {
    let began = Instant::now();
    loop {
        let wrong: Vec<String> = desired
            .iter()
            .map(|(name, target)| {
                (name, usize::from(*target == TargetState::Launched), fleet.account.runs_on(name))
            })
            .filter(|(_, should, does)| should != does)
            .map(|(name, should, does)| format!("{name} runs {does} times instead of {should}"))
            .collect();
        if wrong.is_empty() {
            return Ok(began.elapsed());
        }
        ensure!(
            began.elapsed() < HEALS_WITHIN,
            "{HEALS_WITHIN:?} after the last fault: {}",
            wrong.join(", ")
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Knuth's linear congruential generator, which is good enough for choosing faults.
struct Random {
    state: u64,
}

impl Random {
    fn below(&mut self, limit: u64) -> u64 {
        self.state =
            self.state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.state >> 33) % limit.max(1)
    }
}
