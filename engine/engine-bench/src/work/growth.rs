//! How the cost of a start and of `docker ps` grows with the containers that run. Ours alone: dockerd takes minutes to
//! start a thousand.

use anyhow::Result;
use serde_json::json;

use super::{Plan, life};
use crate::figures::{Aim, Report, Series, Unit};
use crate::http::Body;
use crate::pair::{Pair, timed};

pub(super) fn measure(pair: &Pair, plan: &Plan, report: &mut Report) -> Result<()> {
    let (engine, mut client, mut running) = (&pair.ours, pair.ours.client(), Vec::new());
    for count in [plan.containers, 10 * plan.containers] {
        while running.len() < count {
            running.push(engine.run(&mut client, &["/bin/sleep", "3600"], json!({}))?);
        }
        let (mut starts, mut lists) = (Series::default(), Series::default());
        for _ in 0..plan.rounds {
            let [.., whole, _] = life::run_true(engine)?;
            starts.push(whole);
            lists.push(timed(|| client.read("GET", "/containers/json", Body::Nothing, &mut |_| ()))?.0);
        }
        for (what, series) in [("create+start+wait", starts), ("list", lists)] {
            report.add(
                &format!("{what}, {count} running"),
                Unit::Milliseconds,
                Aim::None,
                Series::default(),
                series,
            );
        }
    }
    running.iter().try_for_each(|id| engine.remove(&mut client, id))
}
