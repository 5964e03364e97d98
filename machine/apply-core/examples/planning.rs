//! Prints how long a plan takes for 100 and for 1,000 machines, for `cargo xtask bench --only apply`.

use std::hint::black_box;
use std::time::Instant;

use apply_core::{Change, Desired, DesiredMachine, Kind, Object, Observed, ObservedMachine, Role, plan};

const ROUNDS: usize = 51;
/// The total number of machines that one timing sample plans, spread over separate clusters. The total is the same for
/// both cluster sizes, so that their samples are interrupted equally often and benefit equally from the CPU's cache.
const MACHINES_PER_SAMPLE: usize = 2000;

fn main() {
    let mut cases = [100, 1000].map(|count| {
        let clusters: Vec<_> = (0..MACHINES_PER_SAMPLE / count).map(|_| case(count)).collect();
        (count, clusters, Vec::new())
    });
    for _ in 0..ROUNDS {
        for (count, clusters, samples) in &mut cases {
            let start = Instant::now();
            for (desired, observed) in &*clusters {
                assert!(black_box(plan(desired, observed, true)).steps.len() > *count);
            }
            samples.push(start.elapsed().as_secs_f64() * 1e6 / clusters.len() as f64);
        }
    }
    let medians = cases.map(|(count, _, mut samples)| {
        samples.sort_by(f64::total_cmp);
        (format!("{count}_machines_us"), samples[ROUNDS / 2])
    });
    println!("{}", serde_json::Value::from_iter(medians));
}

/// Builds a cluster in which 10 % of the machines are new, 10 % surplus, 10 % replaced and 10 % relabelled. All other
/// machines are upgraded. Each machine has a unit.
fn case(count: usize) -> (Desired, Observed) {
    let mut desired = Desired::default();
    let mut observed = Observed::default();
    observed.voters = 5;
    observed.serving = 5;
    desired.listed.insert(Kind::Unit);
    for index in 0..count {
        let role = if index < observed.voters { Role::Manager } else { Role::Worker };
        let value = |digit| if index % 10 == digit { "new" } else { "old" }.to_owned();
        let mut found = ObservedMachine::new(format!("m{index:04}").parse().expect("it is a name"), role);
        found.release = Some("old".into());
        found.labels.insert("zone".into(), "old".into());
        found.options.insert("size".into(), ("old".into(), Change::Replace));
        let mut wanted = DesiredMachine::new(found.name.clone(), index / 5, role);
        wanted.release = Some("new".into());
        wanted.labels = Some([("zone".into(), value(6))].into());
        wanted.options.insert("size".into(), value(7));
        observed.objects.push(Object::new(Kind::Unit, found.name.as_str(), "old"));
        desired.objects.push(Object::new(Kind::Unit, found.name.as_str(), value(5)));
        observed.machines.extend((index % 10 != 8).then_some(found));
        desired.machines.extend((index % 10 != 9).then_some(wanted));
    }
    (desired, observed)
}
