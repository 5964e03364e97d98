//! Formats a sample in Prometheus' text format. Each metric name includes the kind of object that was measured, as in
//! `rmachine_machine_memory_bytes`.

use metrics_api::Kind;

use crate::sample::{Key, Sample, Subject};
use crate::usage::FIGURES;

/// The exported metrics, in the order of `Usage::figures`.
const METRICS: [(&str, &str); FIGURES] = [
    ("cpu_seconds_total", "CPU time used."),
    ("memory_bytes", "Memory in use."),
    ("disk_bytes", "Space used on the data filesystem."),
    ("disk_io_bytes_total", "Bytes read from and written to disks."),
    ("network_bytes_total", "Bytes received and sent."),
    ("connections_total", "TCP connections accepted."),
    ("requests_total", "Requests, as the workload counts them."),
];

pub(crate) fn render(sample: &Sample) -> String {
    let mut page = String::new();
    for (name, help, value) in [
        ("rmachine_machine_cpus", "Number of cores.", sample.capacity.cpus),
        ("rmachine_machine_memory_capacity_bytes", "Size of the memory.", sample.capacity.memory),
        ("rmachine_machine_disk_capacity_bytes", "Size of the data filesystem.", sample.capacity.disk),
    ] {
        page += &family(name, help, &format!("{name} {value}\n"));
    }
    for kind in Kind::ALL {
        for (index, (figure, help)) in METRICS.into_iter().enumerate() {
            let name = format!("rmachine_{}_{figure}", kind.as_str());
            let subjects = sample.subjects.iter().filter(|(key, _)| key.0 == kind);
            let lines = subjects.filter_map(|(key, subject)| {
                subject.usage.figures()[index]
                    .map(|value| format!("{name}{} {value}\n", labels(key, subject)))
            });
            page += &family(&name, help, &lines.collect::<String>());
        }
    }
    page
}

fn family(name: &str, help: &str, lines: &str) -> String {
    let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
    if lines.is_empty() {
        String::new()
    } else {
        format!("# HELP {name} {help}\n# TYPE {name} {kind}\n{lines}")
    }
}

fn labels((kind, name): &Key, subject: &Subject) -> String {
    let escape = |text: &str| text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
    let labels: Vec<String> = [(kind.as_str(), name), ("unit", &subject.unit), ("service", &subject.service)]
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(label, value)| format!("{label}=\"{}\"", escape(value)))
        .collect();
    if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) }
}
