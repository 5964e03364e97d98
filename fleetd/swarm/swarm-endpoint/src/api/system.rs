//! Serves ping, version, info, disk usage and pruning as if the cluster were a single engine.

use engine_api::{API_VERSION, ApiVersion, MIN_API_VERSION, size};
use http::StatusCode;
use serde_json::{Value, json};

use super::call::{client_error, field};
use super::{Call, survey};
use crate::engine::{Engine, Health};
use crate::engines::{Engines, change_all};
use crate::schedule::{Machine, NANOS_PER_CPU};
use crate::{Result, Settings, lock};

/// The server version. Clients recognise classic swarm by the prefix `swarm/`.
const VERSION: &str = concat!("swarm/", env!("CARGO_PKG_VERSION"));

pub(super) async fn ping(call: Call<'_>) -> Result {
    let version = api_version(call.engines).await;
    call.exchange.set_header("api-version", &version.to_string());
    call.exchange.set_header("builder-version", "1");
    call.exchange.set_header("ostype", "linux");
    call.exchange.reply(StatusCode::OK, "text/plain; charset=utf-8", b"OK").await.map_err(client_error)
}

/// The newest version that all engines speak.
async fn api_version(engines: &Engines) -> ApiVersion {
    engines.all().await.iter().filter_map(|engine| lock(&engine.info).api_version).fold(API_VERSION, Ord::min)
}

pub(super) async fn version(mut call: Call<'_>) -> Result {
    let version = api_version(call.engines).await;
    let document = json!({
        "Version": VERSION, "ApiVersion": version.to_string(), "MinAPIVersion": MIN_API_VERSION.to_string(),
        "Os": "linux", "Arch": if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" },
    });
    call.reply(StatusCode::OK, document).await
}

/// Responds with a manager's own info, extended with the totals and the list of all machines.
pub(super) async fn info(mut call: Call<'_>) -> Result {
    let engines = call.engines.current().await;
    let machines = survey::machines(&engines, true).await;
    let mut info = match call.engines.primary().await {
        Ok(engine) => engine.query(&call.request).await.unwrap_or_default(),
        Err(_) => Value::Null,
    };
    let settings = call.engines.settings();
    let mut status = vec![
        row("Role", "primary"),
        row("Strategy", settings.as_ref().map_or_else(ToString::to_string, |it| it.strategy.to_string())),
        row("Filters", "health, port, containerslots, dependency, affinity, constraint"),
        row("Nodes", machines.len()),
    ];
    let settings = settings.unwrap_or_default();
    status
        .extend(engines.iter().zip(&machines).flat_map(|(engine, machine)| rows(engine, machine, settings)));
    *field(&mut info, "SystemStatus") = json!(status);
    info["ServerVersion"] = VERSION.into();
    // If this is `active`, docker-compose warns that it will use one machine only.
    *field(&mut info["Swarm"], "LocalNodeState") = "cluster".into();
    set_sums(&mut info, &machines);
    call.reply(StatusCode::OK, info).await
}

fn set_sums(info: &mut Value, machines: &[Machine]) {
    let up = || machines.iter().filter(|machine| machine.is_up);
    for (index, key) in
        ["Containers", "ContainersRunning", "ContainersPaused", "ContainersStopped"].iter().enumerate()
    {
        info[key] = up().map(|machine| counts(machine)[index]).sum::<usize>().into();
    }
    let images = up().flat_map(|machine| &machine.images).filter(|name| name.starts_with("sha256:"));
    info["Images"] = images.collect::<std::collections::BTreeSet<_>>().len().into();
    info["NCPU"] = up().map(|machine| u64::from(machine.info.cpus)).sum::<u64>().into();
    info["MemTotal"] = up().map(|machine| machine.info.mem_total).fold(0, u64::saturating_add).into();
}

/// Counts a machine's containers: total, running, paused and stopped.
fn counts(machine: &Machine) -> [usize; 4] {
    let [running, paused] =
        ["running", "paused"].map(|state| machine.containers.iter().filter(|it| it.state == state).count());
    [machine.containers.len(), running, paused, machine.containers.len() - running - paused]
}

fn rows(engine: &Engine, machine: &Machine, settings: Settings) -> Vec<[String; 2]> {
    let (reserved, total) = machine.capacity(settings);
    let [all, running, paused, stopped] = counts(machine);
    let labels = machine.info.all_labels().into_iter().chain(machine.member.spec.labels.clone());
    let labels: Vec<_> = labels.map(|(key, value)| format!("{key}={value}")).collect();
    let (status, error) = match &*engine.health.borrow() {
        Health::Up => ("Healthy", None),
        Health::Pending => ("Pending", None),
        Health::Down(reason) => ("Unhealthy", Some(row("  └ Error", reason))),
    };
    let mut rows = vec![
        row(&format!(" {}", machine.info.name), engine.address()),
        row("  └ ID", &machine.info.id),
        row("  └ Status", status),
        row("  └ Containers", format!("{all} ({running} Running, {paused} Paused, {stopped} Stopped)")),
        row(
            "  └ Reserved CPUs",
            format!(
                "{} / {}",
                reserved.nano_cpus as f64 / NANOS_PER_CPU as f64,
                total.nano_cpus / NANOS_PER_CPU
            ),
        ),
        row(
            "  └ Reserved Memory",
            format!("{} / {}", size::binary(reserved.memory), size::binary(total.memory)),
        ),
        row("  └ Labels", labels.join(", ")),
        row("  └ ServerVersion", &machine.info.server_version),
    ];
    rows.extend(error);
    rows
}

fn row(name: &str, value: impl ToString) -> [String; 2] {
    [name.to_owned(), value.to_string()]
}

/// Sends the request to all engines that are up, and merges their reports by adding up the numeric fields and
/// concatenating the lists.
pub(super) async fn total(mut call: Call<'_>) -> Result {
    let mut total = json!({});
    for (_, report) in change_all(&call.engines.up().await?, &call.request).await? {
        let Value::Object(report) = report else { continue };
        for (key, value) in report {
            match (&mut total[key], value) {
                (Value::Array(all), Value::Array(more)) => all.extend(more),
                (Value::Number(sum), more) => {
                    *sum = sum.as_u64().unwrap_or(0).saturating_add(more.as_u64().unwrap_or(0)).into()
                }
                (first @ Value::Null, value) => *first = value,
                _ => {}
            }
        }
    }
    call.reply(StatusCode::OK, total).await
}
