//! Measures how fast json-file logs are written and read back.

use anyhow::{Result, bail};
use serde_json::json;

use super::Plan;
use crate::engine::Engine;
use crate::figures::{Aim, Report, Samples, Series, Unit};
use crate::floor;
use crate::http::Body;
use crate::images::{BYTES_OF_LINES, LINES};
use crate::pair::{Pair, timed};

const LINE_BYTES: usize = 100;
/// The size of one line's entry in the log file, with its stream and its time.
const ENTRY_BYTES: usize = 170;

pub(super) fn measure(pair: &Pair, plan: &Plan, report: &mut Report) -> Result<()> {
    let rounds = plan.long_rounds.min(3);
    let mut plain = Series::default();
    let [write, read] = pair.alternate_many(0, rounds, |engine| {
        if pair.is_ours(engine) {
            let output = plan.logs * BYTES_OF_LINES;
            let took = floor::write_unsynced(&plan.scratch.join("plain"), output / LINE_BYTES * ENTRY_BYTES)?;
            plain.push(speed(output, took));
        }
        round(engine, plan.logs)
    })?;
    let megabytes = plan.logs * BYTES_OF_LINES / 1_000_000;
    let unit = Unit::MegabytesPerSecond;
    let name = |what: &str| format!("json-file, {megabytes} MB {what}");
    report.add(&name("written"), unit, Aim::TimesDockerd(3.0), Samples { floor: plain, ..write });
    report.add(&name("read"), unit, Aim::TimesDockerd(8.0), read);
    Ok(())
}

fn round(engine: &Engine, times: usize) -> Result<[f64; 2]> {
    let mut command = vec!["/bin/cat"];
    command.extend(std::iter::repeat_n(LINES, times));
    let mut client = engine.client();
    let log = json!({ "Type": "json-file", "Config": {} });
    let settings = json!({ "HostConfig": { "NetworkMode": "none", "LogConfig": log } });
    let id = engine.create(&mut client, &command, settings)?;
    nix::unistd::sync();
    let (write, code) = timed(|| {
        client.call("POST", &format!("/containers/{id}/start"), Body::Nothing)?;
        engine.wait(&mut client, &id)
    })?;
    if code != 0 {
        bail!("cat ended with {code}");
    }
    let written = times * BYTES_OF_LINES;
    let mut found = 0;
    let path = format!("/containers/{id}/logs?stdout=1");
    let (read, ()) = timed(|| client.read("GET", &path, Body::Nothing, &mut |piece| found += piece.len()))?;
    // Each line has an eight-byte frame header.
    let expected = written + written / LINE_BYTES * 8;
    if found != expected {
        bail!("the log has {found} bytes instead of {expected}");
    }
    engine.remove(&mut client, &id)?;
    Ok([speed(written, write), speed(written, read)])
}

/// Returns megabytes per second.
fn speed(bytes: usize, milliseconds: f64) -> f64 {
    bytes as f64 / 1e6 / (milliseconds / 1000.0)
}
