//! The API handlers for `docker stats` and `docker top`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use engine_core::{Result, timestamp};
use engine_daemon::{Container, Daemon, blocking};
use engine_host::{clock, host};
use http::StatusCode;
use serde_json::{Value, json};

use super::call::{ApiError, ApiResult, Call};

pub(super) async fn stats(d: &Arc<Daemon>, call: &mut Call<'_>, id: &str) -> ApiResult {
    let streaming = call.query.flag_or("stream", true);
    let one_shot = call.query.flag("one-shot");
    if streaming && one_shot {
        return Err(ApiError::bad("cannot have stream=true and one-shot=true"));
    }
    let container = d.container(id)?;
    let every = Duration::from_secs(1);
    if !streaming {
        let Some(first) = sample(&container)? else { return call.ok_json(&empty(&container)).await };
        if one_shot {
            return call.ok_json(&first.json(None)).await;
        }
        tokio::time::sleep(every).await;
        let second = sample(&container)?;
        let body = second.map_or_else(|| empty(&container), |s| s.json(Some(&first)));
        return call.ok_json(&body).await;
    }
    let mut reply = call.ex.stream(StatusCode::OK, "application/json").await?;
    let mut before: Option<Sample> = None;
    loop {
        let sample =
            if container.view().state.is_removed() { break } else { sample(&container).unwrap_or(None) };
        let body = sample.as_ref().map_or_else(|| empty(&container), |s| s.json(before.as_ref()));
        reply.send(format!("{body}\n").as_bytes()).await?;
        before = sample;
        tokio::select! {
            () = tokio::time::sleep(every) => {}
            () = reply.closed() => return Ok(()),
        }
    }
    Ok(reply.end().await?)
}

pub(super) async fn top(d: &Arc<Daemon>, call: &mut Call<'_>, id: &str) -> ApiResult {
    let args = call.query.text("ps_args").to_owned();
    let container = d.container(id)?;
    let own = container.clone();
    let body = blocking(move || super::ps::list(&own, &args)).await?;
    d.emit_container(&container, "top");
    call.ok_json(&body).await
}

/// One statistics sample in the API's format, without the values of the previous sample.
struct Sample {
    read: String,
    cpu: Value,
    rest: Value,
}

/// Samples a running container; `None` when it does not run.
fn sample(container: &Container) -> Result<Option<Sample>> {
    let Some((pid, stats)) = container.usage()? else { return Ok(None) };
    let mut usage = json!({
        "total_usage": stats.cpu_total,
        "usage_in_kernelmode": stats.cpu_system,
        "usage_in_usermode": stats.cpu_user,
    });
    if !stats.per_cpu.is_empty() {
        usage["percpu_usage"] = json!(stats.per_cpu);
    }
    let cpu = json!({
        "cpu_usage": usage,
        "system_cpu_usage": system_cpu(),
        "online_cpus": host::cpus(),
        "throttling_data": {
            "periods": stats.cpu_periods,
            "throttled_periods": stats.cpu_throttled_periods,
            "throttled_time": stats.cpu_throttled_time,
        },
    });
    let mut memory =
        json!({ "usage": stats.memory_usage, "stats": stats.memory_stats, "limit": stats.memory_limit });
    if !stats.unified {
        memory["max_usage"] = stats.memory_max_usage.into();
    }
    let blkio = |list: &[(u64, u64, String, u64)]| -> Vec<Value> {
        list.iter()
            .map(|(major, minor, op, value)| json!({ "major": major, "minor": minor, "op": op, "value": value }))
            .collect()
    };
    let mut pids = json!({ "current": stats.pids });
    if let Some(limit) = stats.pids_limit {
        pids["limit"] = limit.into();
    }
    let rest = json!({
        "pids_stats": pids,
        "blkio_stats": {
            "io_service_bytes_recursive": blkio(&stats.io_bytes),
            "io_serviced_recursive": blkio(&stats.io_operations),
            "io_queue_recursive": [], "io_service_time_recursive": [], "io_wait_time_recursive": [],
            "io_merged_recursive": [], "io_time_recursive": [], "sectors_recursive": [],
        },
        "num_procs": 0,
        "storage_stats": {},
        "memory_stats": memory,
        "name": format!("/{}", container.name()),
        "id": container.id(),
        "networks": interfaces(pid),
    });
    Ok(Some(Sample { read: timestamp::rfc3339(clock::now()), cpu, rest }))
}

impl Sample {
    /// Formats the sample together with the previous sample, from which clients compute CPU usage.
    fn json(&self, before: Option<&Sample>) -> Value {
        let mut body = self.rest.clone();
        body["read"] = self.read.clone().into();
        body["preread"] = before.map_or("0001-01-01T00:00:00Z", |b| b.read.as_str()).into();
        body["cpu_stats"] = self.cpu.clone();
        body["precpu_stats"] = before.map_or_else(no_cpu, |b| b.cpu.clone());
        body
    }
}

fn no_cpu() -> Value {
    json!({
        "cpu_usage": { "total_usage": 0, "usage_in_kernelmode": 0, "usage_in_usermode": 0 },
        "throttling_data": { "periods": 0, "throttled_periods": 0, "throttled_time": 0 },
    })
}

/// Returns the statistics for a container that is not running.
fn empty(container: &Container) -> Value {
    json!({
        "read": "0001-01-01T00:00:00Z", "preread": "0001-01-01T00:00:00Z",
        "pids_stats": {}, "num_procs": 0, "storage_stats": {}, "cpu_stats": no_cpu(), "precpu_stats": no_cpu(),
        "blkio_stats": {
            "io_service_bytes_recursive": null, "io_serviced_recursive": null, "io_queue_recursive": null,
            "io_service_time_recursive": null, "io_wait_time_recursive": null, "io_merged_recursive": null,
            "io_time_recursive": null, "sectors_recursive": null,
        },
        "memory_stats": {}, "name": format!("/{}", container.name()), "id": container.id(),
    })
}

/// Returns the total busy and idle time of all CPUs, in nanoseconds.
fn system_cpu() -> u64 {
    let text = std::fs::read_to_string("/proc/stat").unwrap_or_default();
    let line = text.lines().next().unwrap_or_default();
    let ticks: u64 = line.split_whitespace().skip(1).take(7).filter_map(|n| n.parse::<u64>().ok()).sum();
    ticks * 10_000_000
}

/// Returns the traffic counters of each interface in a process's network namespace, by interface name. The loopback
/// interface is left out.
fn interfaces(pid: i32) -> BTreeMap<String, Value> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/net/dev")).unwrap_or_default();
    let mut found = BTreeMap::new();
    for line in text.lines().skip(2) {
        let Some((name, figures)) = line.split_once(':') else { continue };
        let n: Vec<u64> = figures.split_whitespace().filter_map(|f| f.parse().ok()).collect();
        if name.trim() == "lo" || n.len() < 12 {
            continue;
        }
        let entry = json!({
            "rx_bytes": n[0], "rx_packets": n[1], "rx_errors": n[2], "rx_dropped": n[3],
            "tx_bytes": n[8], "tx_packets": n[9], "tx_errors": n[10], "tx_dropped": n[11],
        });
        found.insert(name.trim().to_owned(), entry);
    }
    found
}
