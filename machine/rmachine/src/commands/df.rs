//! `rmachine df`: shows the disk usage of the store on this workstation and inside running machines.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;
use std::{fs, thread};

use clap::Args;
use machine_control::context::Context;
use machine_control::engine;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_core::files;
use machine_store::{Image, Snapshots};
use machine_types::{MachineName, State};
use serde::Serialize;
use serde_json::Value;

use crate::commands::format::{Format, Style};
use crate::table::align;

const STATE_LIMIT: Duration = Duration::from_secs(5);
/// The timeout for querying an engine's disk usage. It is long because the engine has to walk through all volumes.
const ENGINE_LIMIT: Duration = Duration::from_secs(60);

/// Flags of `df`.
#[derive(Debug, Args)]
pub(crate) struct Df {
    #[command(flatten)]
    format: Format,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Usage {
    host_images: Vec<HostImage>,
    machines: Vec<MachineUsage>,
    /// The bytes used by keys, logs and caches.
    other: u64,
    total: u64,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct HostImage {
    id: String,
    size: u64,
    used_by: Vec<String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct MachineUsage {
    name: String,
    disk: u64,
    snapshots: Vec<Part>,
    /// The engine's share of the disk, which is unknown while the machine is not running.
    engine: Option<EngineUsage>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Part {
    name: String,
    size: u64,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
struct EngineUsage {
    images: Objects,
    containers: Objects,
    volumes: Objects,
    build_cache: Objects,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Objects {
    count: usize,
    /// The number of these objects that are in use.
    active: usize,
    size: u64,
}

pub(crate) fn run(context: &Context, args: &Df) -> Result<ExitCode, Failure> {
    let usage = measure(context)?;
    match args.format.style() {
        Style::Json => say!("{}", serde_json::to_string(&usage).expect("it is plain JSON")),
        Style::Table => put!("{}", table(&usage)),
    }
    Ok(ExitCode::SUCCESS)
}

fn measure(context: &Context) -> Result<Usage, Failure> {
    let users = super::image::users(context)?;
    let host_image = |image: Image| HostImage {
        size: allocated(&image.dir) + allocated(&super::prune::cached_disk(context, &image)),
        used_by: users.iter().filter(|(_, id)| *id == image.id).map(|(name, _)| name.clone()).collect(),
        id: image.id,
    };
    let host_images: Vec<_> = Image::list(&context.store)?.into_iter().map(host_image).collect();
    let names = with_disks(context)?;
    let machines: Vec<_> = thread::scope(|scope| {
        let running: Vec<_> =
            names.iter().map(|name| scope.spawn(move || of_machine(context, name))).collect();
        running.into_iter().filter_map(|thread| thread.join().ok()).collect()
    });
    let snapshots = machines.iter().flat_map(|it| &it.snapshots).map(|it| it.size);
    let listed: u64 =
        host_images.iter().map(|it| it.size).chain(machines.iter().map(|it| it.disk)).chain(snapshots).sum();
    let other = allocated(context.store.root()).saturating_sub(listed);
    Ok(Usage { host_images, machines, other, total: listed + other })
}

/// Returns the machines whose disk is a file in the store.
pub(super) fn with_disks(context: &Context) -> Result<Vec<MachineName>, Failure> {
    let mut names = context.store.names()?;
    names.retain(|name| context.store.machine(name).join(files::DISK).exists());
    Ok(names)
}

fn of_machine(context: &Context, name: &MachineName) -> MachineUsage {
    let dir = context.store.machine(name);
    let warn =
        |what: &str, failure: Failure| eprintln!("warning: the {what} of `{name}`: {}", failure.message);
    let snapshots =
        Snapshots::of(&dir).list().map_err(|error| warn("snapshots", error.into())).unwrap_or_default();
    MachineUsage {
        name: name.to_string(),
        engine: of_engine(context, name).map_err(|failure| warn("contents", failure)).unwrap_or_default(),
        disk: allocated(&dir.join(files::DISK)),
        snapshots: snapshots.into_iter().map(|it| Part { name: it.name, size: it.size }).collect(),
    }
}

fn of_engine(context: &Context, name: &MachineName) -> Result<Option<EngineUsage>, Failure> {
    let machine = Machine::load(context, name)?;
    let (State::Running, Some(url)) = (machine.state(STATE_LIMIT)?, machine.driver.engine_url()) else {
        return Ok(None);
    };
    let body = engine::get(&url, &machine.place.dir, "/system/df", ENGINE_LIMIT)?;
    let used =
        serde_json::from_slice(&body).map_err(|error| Failure::because("the engine sent no JSON", &error))?;
    Ok(Some(summarize(&used)))
}

/// Summarises the response to `GET /system/df`, where -1 is an unknown size.
fn summarize(used: &Value) -> EngineUsage {
    let number = |value: &Value| value.as_u64().unwrap_or(0);
    let objects = |key: &str, is_active: &dyn Fn(&Value) -> bool, size: &dyn Fn(&Value) -> u64| {
        let all = used[key].as_array().map_or(&[][..], Vec::as_slice);
        Objects {
            count: all.len(),
            active: all.iter().filter(|it| is_active(it)).count(),
            size: all.iter().map(size).sum(),
        }
    };
    // Images share layers, with each other and with the build cache.
    let own_size = |record: &Value| if record["Shared"] == true { 0 } else { number(&record["Size"]) };
    EngineUsage {
        images: Objects {
            size: number(&used["LayersSize"]),
            ..objects("Images", &|it| number(&it["Containers"]) > 0, &|_| 0)
        },
        containers: objects("Containers", &|it| it["State"] == "running", &|it| number(&it["SizeRw"])),
        volumes: objects("Volumes", &|it| number(&it["UsageData"]["RefCount"]) > 0, &|it| {
            number(&it["UsageData"]["Size"])
        }),
        build_cache: objects("BuildCache", &|it| it["InUse"] == true, &own_size),
    }
}

fn table(usage: &Usage) -> String {
    let mut lines = vec![["TYPE", "NAME", "SIZE", "NOTE"].map(str::to_owned).to_vec()];
    let mut row = |kind: &str, name: &str, size: u64, note: &str| {
        lines.push([kind, name, &human(size), note].map(str::to_owned).to_vec());
    };
    for image in &usage.host_images {
        let note = if image.used_by.is_empty() {
            "unused".to_owned()
        } else {
            format!("used by {}", image.used_by.join(", "))
        };
        row("host image", &image.id, image.size, &note);
    }
    for machine in &usage.machines {
        row(
            "disk",
            &machine.name,
            machine.disk,
            if machine.engine.is_some() { "" } else { "engine not running" },
        );
        if let Some(EngineUsage { images, containers, volumes, build_cache }) = &machine.engine {
            let parts = [
                ("images", images),
                ("containers", containers),
                ("volumes", volumes),
                ("build cache", build_cache),
            ];
            for (kind, it) in parts {
                row(
                    &format!("  {kind}"),
                    &machine.name,
                    it.size,
                    &format!("{} of {} in use", it.active, it.count),
                );
            }
        }
        for snapshot in &machine.snapshots {
            row("snapshot", &format!("{}/{}", machine.name, snapshot.name), snapshot.size, "");
        }
    }
    row("other", "", usage.other, "keys, logs, caches");
    row("total", "", usage.total, "");
    align(&lines).lines().map(|line| format!("{}\n", line.trim_end())).collect()
}

/// Returns the bytes that a file or a tree takes on the disk. Holes and the targets of links do not count.
pub(super) fn allocated(path: &Path) -> u64 {
    let Ok(metadata) = fs::symlink_metadata(path) else { return 0 };
    if !metadata.is_dir() {
        return metadata.blocks() * 512;
    }
    fs::read_dir(path).into_iter().flatten().flatten().map(|entry| allocated(&entry.path())).sum()
}

pub(crate) fn human(bytes: u64) -> String {
    let (unit, name) = if bytes < 999_950_000 { (1e6, "MB") } else { (1e9, "GB") };
    format!("{:.1} {name}", bytes as f64 / unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_layers_count_once_and_unknown_sizes_not_at_all() {
        let usage = summarize(&serde_json::json!({
            "LayersSize": 70, "Images": [{"Size": 50, "Containers": 1}, {"Size": 60, "Containers": 0}],
            "Containers": null,
            "Volumes": [{"UsageData": {"Size": -1, "RefCount": 1}}, {"UsageData": {"Size": 5, "RefCount": 0}}],
            "BuildCache": [{"Size": 50, "Shared": true}, {"Size": 3}],
        }));
        let objects = |count, active, size| Objects { count, active, size };
        let expected = EngineUsage {
            images: objects(2, 1, 70),
            containers: objects(0, 0, 0),
            volumes: objects(2, 1, 5),
            build_cache: objects(2, 0, 3),
        };
        assert_eq!(usage, expected);
    }
}
