//! Prints a cluster's status for people.

use std::collections::BTreeMap;

use serde_json::Value;
use time::OffsetDateTime;

use crate::colour::red;
use crate::kernel_age::{self, Kernel};
use crate::table::align;

/// Prints the result of [`super::verdict::of`].
pub(super) fn print(seen: &Value) {
    let text = |value: &Value| match value {
        Value::String(text) => text.clone(),
        Value::Null => "-".into(),
        Value::Bool(yes) => if *yes { "yes" } else { "no" }.into(),
        other => other.to_string(),
    };
    let columns =
        ["Name", "State", "Address", "Kv", "Revision", "Fleet", "Units", "CertificateDays", "Release"];
    let mut lines = vec![
        ["MACHINE", "STATE", "ADDRESS", "KV", "REVISION", "FLEET", "UNITS", "CERT DAYS", "RELEASE"]
            .map(str::to_owned)
            .to_vec(),
    ];
    for machine in seen["Machines"].as_array().into_iter().flatten() {
        let cell = |column| match column {
            "Fleet" if machine["Draining"] == true => "draining".to_owned(),
            _ => text(&machine[column]),
        };
        lines.push(columns.map(cell).to_vec());
    }
    let health = if seen["Healthy"] == true { "healthy".to_owned() } else { red("NOT healthy") };
    say!("cluster {}: {health}, leader {}", text(&seen["Name"]), text(&seen["Leader"]));
    put!("{}", align(&lines));
    let units = seen["Units"].as_array().map(Vec::as_slice).unwrap_or_default();
    if !units.is_empty() {
        let mut lines = vec![["UNIT", "ACTIVE", "SUB", "MACHINE"].map(str::to_owned).to_vec()];
        for unit in units {
            let machines = seen["Machines"].as_array().map(Vec::as_slice).unwrap_or_default();
            let named = machines.iter().find(|machine| machine["Id"] == unit["machineID"]);
            let name = named.map_or_else(|| text(&unit["machineID"]), |machine| text(&machine["Name"]));
            let [unit, active, sub] =
                ["name", "systemdActiveState", "systemdSubState"].map(|field| text(&unit[field]));
            // The fleet keeps a machine's last report until its lease ends.
            let is_lost = named.is_some_and(|machine| machine["State"] == "Stopped");
            lines.push(if is_lost {
                vec![unit, "lost".into(), "-".into(), name]
            } else {
                vec![unit, active, sub, name]
            });
        }
        say!("");
        put!("{}", align(&lines));
    }
    print_volumes(&seen["VolumeBackups"]);
    print_kubernetes(&seen["Kubernetes"]);
    for address in seen["Addresses"].as_array().into_iter().flatten().filter(|it| it["Holder"].is_string()) {
        say!("address: {} is held by {}", text(&address["Address"]), text(&address["Holder"]));
    }
    for machine in seen["Machines"].as_array().into_iter().flatten().filter(|it| it["Update"].is_string()) {
        say!("update: {}: {}", text(&machine["Name"]), text(&machine["Update"]));
    }
    for note in seen["Updates"].as_array().into_iter().flatten() {
        say!("update: {}", text(note));
    }
    let scope = if seen["VolumeBackups"].is_array() { " (of the store)" } else { "" };
    for (place, time) in seen["Backups"].as_object().into_iter().flatten() {
        let minutes =
            (OffsetDateTime::now_utc().unix_timestamp() - time.as_i64().unwrap_or_default()).max(0) / 60;
        say!("backup: to {place}, {} h {} min ago{scope}", minutes / 60, minutes % 60);
    }
    for note in seen["Volumes"].as_array().into_iter().flatten() {
        say!("{} {}", red("volume:"), text(note));
    }
    for note in seen["Notes"].as_array().into_iter().flatten() {
        say!("note: {}", text(note));
    }
    for problem in seen["Problems"].as_array().into_iter().flatten() {
        say!("{} {}", red("problem:"), text(problem));
    }
    if kernel_age::is_shown() {
        let mut kernels: BTreeMap<Kernel, Vec<String>> = BTreeMap::new();
        for machine in seen["Machines"].as_array().into_iter().flatten() {
            if let Some(kernel) = machine["Release"].as_str().and_then(Kernel::of) {
                kernels.entry(kernel).or_default().push(text(&machine["Name"]));
            }
        }
        kernels.iter().for_each(|(kernel, names)| eprintln!("{}: {kernel}", names.join(", ")));
    }
}

fn print_volumes(seen: &Value) {
    let Some(volumes) = seen.as_array() else { return };
    let mut lines = vec![["VOLUME", "MACHINE", "LAST BACKUP"].map(str::to_owned).to_vec()];
    for volume in volumes {
        let [name, machine] =
            ["Name", "Machine"].map(|key| volume[key].as_str().unwrap_or_default().to_owned());
        let backup = match serde_json::from_value(volume["LastBackup"].clone()) {
            Ok(time) => format!("{} ago", volume_health::age(time, crate::volumes::now())),
            Err(_) => "never".to_owned(),
        };
        lines.push(vec![name, machine, backup]);
    }
    say!("");
    put!("{}", align(&lines));
}

fn print_kubernetes(seen: &Value) {
    let Some(version) = seen["Version"].as_str() else { return };
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    say!(
        "\nKubernetes {version}{}",
        if seen["Encrypted"] == true { ", encrypted between nodes" } else { "" }
    );
    let mut lines = vec![["NODE", "STATUS", "VERSION", "PODS"].map(str::to_owned).to_vec()];
    let nodes = seen["Nodes"].as_array().into_iter().flatten();
    lines.extend(nodes.map(|node| ["Name", "State", "Version", "Pods"].map(|key| text(&node[key])).to_vec()));
    if lines.len() > 1 {
        put!("{}", align(&lines));
    }
    for note in seen["Notes"].as_array().into_iter().flatten() {
        say!("note: {}", text(note));
    }
}
