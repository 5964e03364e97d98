//! Measures how the cost of a start and of `docker ps` grows with the number of running containers. Only engined is
//! measured, because dockerd takes minutes to start a thousand containers. The figure for a hundred containers is the
//! baseline for the figure for a thousand.

use std::time::Duration;

use anyhow::Result;
use serde_json::json;

use super::{Plan, life};
use crate::figures::{Aim, Report, Samples, Series, Unit};
use crate::http::Body;
use crate::pair::{Pair, timed};

/// The pause after a removal. The kernel tears down the container's network in the background, under a lock that the
/// next start needs.
const TEARDOWN: Duration = Duration::from_millis(200);

pub(super) fn measure(pair: &Pair, plan: &Plan, report: &mut Report) -> Result<()> {
    let engine = &pair.ours;
    let mut client = pair.ours.client();
    let mut running = Vec::new();
    let rows = [("create+start+wait", 1.2), ("  after a pause", 1.2), ("list", 10.0)];
    let mut floors: [Option<Series>; 3] = Default::default();
    for count in [plan.containers, 10 * plan.containers] {
        while running.len() < count {
            running.push(engine.run(&mut client, &["/bin/sleep", "3600"], json!({}))?);
        }
        let [mut starts, mut paused, mut lists]: [Series; 3] = Default::default();
        for _ in 0..plan.rounds {
            starts.push(life::run_true(engine)?[life::WHOLE]);
            lists.push(timed(|| client.read("GET", "/containers/json", Body::Nothing, &mut |_| ()))?.0);
        }
        for _ in 0..plan.rounds {
            std::thread::sleep(TEARDOWN);
            paused.push(life::run_true(engine)?[life::WHOLE]);
        }
        for (((what, most), ours), floor) in rows.into_iter().zip([starts, paused, lists]).zip(&mut floors) {
            let floor = floor.replace(ours.clone());
            let aim = if floor.is_some() { Aim::AtMostOfFloor(most) } else { Aim::None };
            let samples = Samples { ours, floor: floor.unwrap_or_default(), ..Samples::default() };
            report.add(&format!("{what}, {count} running"), Unit::Milliseconds, aim, samples);
        }
    }
    running.iter().try_for_each(|id| engine.remove(&mut client, id))
}
