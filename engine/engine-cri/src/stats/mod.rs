//! Statistics of containers and sandboxes, from their cgroups.
//!
//! Lists include only running containers and sandboxes. A sandbox's figures are the sum over its own process and its
//! running containers.

mod layers;

use std::sync::Arc;

use engine_runtime::Stats;

use crate::proto::{self, ContainerStats, CpuUsage, MemoryUsage, NetworkInterfaceUsage, Text, UInt64Value};
use crate::state::{Container, Sandbox, has_labels};
use crate::{Cri, Result, now};
pub(crate) use layers::Layers;

pub(crate) async fn container(cri: &Arc<Cri>, id: Text) -> Result<proto::ContainerStatsResponse> {
    let container = cri.container(&id.text)?;
    Ok(proto::ContainerStatsResponse { stats: Some(describe(cri, &container, sample(&container))) })
}

pub(crate) async fn containers(
    cri: &Arc<Cri>,
    request: proto::ListContainerStatsRequest,
) -> Result<proto::ListContainerStatsResponse> {
    let cri = cri.clone();
    let filter = request.filter.unwrap_or_default();
    let list = move || {
        let mut stats = Vec::new();
        for container in cri.containers() {
            if container.id.starts_with(&filter.id)
                && container.sandbox_id.starts_with(&filter.pod_sandbox_id)
                && has_labels(&container.config.labels, &filter.label_selector)
                && let Some(usage) = sample(&container)
            {
                stats.push(describe(&cri, &container, Some(usage)));
            }
        }
        proto::ListContainerStatsResponse { stats }
    };
    Ok(tokio::task::spawn_blocking(list).await?)
}

pub(crate) async fn sandbox(cri: &Arc<Cri>, id: Text) -> Result<proto::PodSandboxStatsResponse> {
    let sandbox = cri.sandbox(&id.text)?;
    Ok(proto::PodSandboxStatsResponse { stats: Some(describe_sandbox(cri, &sandbox)) })
}

pub(crate) async fn sandboxes(
    cri: &Arc<Cri>,
    request: proto::ListPodSandboxStatsRequest,
) -> Result<proto::ListPodSandboxStatsResponse> {
    let cri = cri.clone();
    let filter = request.filter.unwrap_or_default();
    let list = move || {
        let mut stats = Vec::new();
        for sandbox in cri.sandboxes() {
            if sandbox.id.starts_with(&filter.id)
                && has_labels(&sandbox.config.labels, &filter.label_selector)
                && sandbox.program().is_some()
            {
                stats.push(describe_sandbox(&cri, &sandbox));
            }
        }
        proto::ListPodSandboxStatsResponse { stats }
    };
    Ok(tokio::task::spawn_blocking(list).await?)
}

/// The resource usage of a cgroup, as Kubernetes defines it.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
struct Usage {
    cpu_nanos: u64,
    memory: u64,
    /// The memory usage minus the inactive page cache, which the kernel would reclaim first.
    working_set: u64,
    rss: u64,
    faults: u64,
    major_faults: u64,
    limit: Option<u64>,
}

impl Usage {
    fn of(stats: &Stats, is_limited: bool) -> Usage {
        let memory = |v2: &str, v1: &str| {
            stats.memory_stats.get(if stats.unified { v2 } else { v1 }).copied().unwrap_or(0)
        };
        Usage {
            cpu_nanos: stats.cpu_total,
            memory: stats.memory_usage,
            working_set: stats.memory_usage.saturating_sub(memory("inactive_file", "total_inactive_file")),
            rss: memory("anon", "total_rss"),
            faults: memory("pgfault", "total_pgfault"),
            major_faults: memory("pgmajfault", "total_pgmajfault"),
            limit: is_limited.then_some(stats.memory_limit),
        }
    }

    fn add(&mut self, other: &Usage) {
        self.cpu_nanos += other.cpu_nanos;
        self.memory += other.memory;
        self.working_set += other.working_set;
        self.rss += other.rss;
        self.faults += other.faults;
        self.major_faults += other.major_faults;
    }

    /// Returns the cumulative CPU usage. Clients compute the rate from two samples.
    fn cpu(self) -> CpuUsage {
        CpuUsage { timestamp: now(), usage_core_nano_seconds: number(self.cpu_nanos), usage_nano_cores: None }
    }

    fn memory(self) -> MemoryUsage {
        MemoryUsage {
            timestamp: now(),
            working_set_bytes: number(self.working_set),
            available_bytes: self.limit.and_then(|limit| number(limit.saturating_sub(self.working_set))),
            usage_bytes: number(self.memory),
            rss_bytes: number(self.rss),
            page_faults: number(self.faults),
            major_page_faults: number(self.major_faults),
        }
    }
}

fn sample(container: &Container) -> Option<Usage> {
    let program = container.program()?;
    let is_limited = container.live().resources.memory_limit_in_bytes > 0;
    let stats = program.usage();
    // The cgroup of a container that has just ended reads as zeros.
    program.is_running().then(|| Usage::of(&stats, is_limited))
}

fn describe(cri: &Arc<Cri>, container: &Container, usage: Option<Usage>) -> ContainerStats {
    let config = &container.config;
    ContainerStats {
        attributes: Some(proto::ContainerAttributes {
            id: container.id.clone(),
            metadata: config.metadata.clone(),
            labels: config.labels.clone(),
            annotations: config.annotations.clone(),
        }),
        cpu: usage.map(Usage::cpu),
        memory: usage.map(Usage::memory),
        writable_layer: Some(layers::usage(cri, &container.id)),
    }
}

fn describe_sandbox(cri: &Arc<Cri>, sandbox: &Sandbox) -> proto::PodSandboxStats {
    let attributes = Some(proto::PodSandboxAttributes {
        id: sandbox.id.clone(),
        metadata: sandbox.config.metadata.clone(),
        labels: sandbox.config.labels.clone(),
        annotations: sandbox.config.annotations.clone(),
    });
    let Some(program) = sandbox.program() else { return proto::PodSandboxStats { attributes, linux: None } };
    let mut total = Usage::of(&program.usage(), false);
    let mut containers = Vec::new();
    let mut processes = 1;
    for container in cri.containers_of(sandbox) {
        let Some(usage) = sample(&container) else { continue };
        total.add(&usage);
        processes +=
            container.program().and_then(|program| program.pids().ok()).map_or(0, |pids| pids.len() as u64);
        containers.push(describe(cri, &container, Some(usage)));
    }
    let devices = std::fs::read_to_string(format!("/proc/{}/net/dev", program.pid())).unwrap_or_default();
    let interfaces: Vec<_> = devices.lines().filter_map(interface).collect();
    let default_interface = interfaces.iter().find(|interface| interface.name == "eth0").cloned();
    let linux = Some(proto::LinuxPodSandboxStats {
        cpu: Some(total.cpu()),
        memory: Some(total.memory()),
        network: Some(proto::NetworkUsage { timestamp: now(), default_interface, interfaces }),
        process: Some(proto::ProcessUsage { timestamp: now(), process_count: number(processes) }),
        containers,
    });
    proto::PodSandboxStats { attributes, linux }
}

/// Parses a line of `/proc/net/dev`. Returns `None` for the loopback interface.
fn interface(line: &str) -> Option<NetworkInterfaceUsage> {
    let (name, figures) = line.trim().split_once(':').filter(|(name, _)| *name != "lo")?;
    let [rx_bytes, rx_errors, tx_bytes, tx_errors] =
        [0, 2, 8, 10].map(|column| number(figures.split_whitespace().nth(column)?.parse().ok()?));
    Some(NetworkInterfaceUsage { name: name.into(), rx_bytes, rx_errors, tx_bytes, tx_errors })
}

fn number(value: u64) -> Option<UInt64Value> {
    Some(UInt64Value { value })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_working_set_leaves_out_inactive_files_on_both_versions() {
        let keys = [("inactive_file", 10), ("total_inactive_file", 30), ("anon", 5), ("total_rss", 6)];
        let memory_stats = keys.map(|(key, value)| (key.to_owned(), value)).into();
        let mut stats = Stats { memory_usage: 100, memory_limit: 200, memory_stats, ..Stats::default() };
        let v1 = Usage::of(&stats, true).memory();
        assert_eq!([v1.working_set_bytes, v1.available_bytes, v1.rss_bytes], [70, 130, 6].map(number));
        stats.unified = true;
        let v2 = Usage::of(&stats, false).memory();
        assert_eq!([v2.working_set_bytes, v2.available_bytes, v2.rss_bytes], [number(90), None, number(5)]);
    }
}
