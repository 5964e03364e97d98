//! Prints tables of services and tasks, and the logs of tasks.

use std::collections::BTreeMap;

use clap::Arg;
use serde_json::{Value, json};

use super::{filter, format, no_trunc, quiet, service};
use crate::display::{ago, capitalized, ellipsis, natural, short_id, text, unix};
use crate::flags::{Options, flag};
use crate::format::{Headers, Row, listing};
use crate::http::{Body, CliError, Client, escape};
use crate::lists::filters;
use crate::spec::{items, sort_by};
use crate::streams::{self, Demux};

const HEADERS: Headers = &[
    ("ID", "ID"),
    ("Name", "NAME"),
    ("Mode", "MODE"),
    ("Replicas", "REPLICAS"),
    ("Image", "IMAGE"),
    ("Node", "NODE"),
    ("DesiredState", "DESIRED STATE"),
    ("CurrentState", "CURRENT STATE"),
    ("Error", "ERROR"),
    ("Ports", "PORTS"),
];
const SERVICE_COLUMNS: &str = "{{.ID}}\t{{.Name}}\t{{.Mode}}\t{{.Replicas}}\t{{.Image}}\t{{.Ports}}";
const TASK_COLUMNS: &str =
    "{{.ID}}\t{{.Name}}\t{{.Image}}\t{{.Node}}\t{{.DesiredState}}\t{{.CurrentState}}\t{{.Error}}\t{{.Ports}}";

/// Lists the services that match both `--filter` and the additional filters in `more`.
pub(super) fn services(
    client: &Client,
    options: &Options<'_>,
    more: &[(&str, String)],
) -> Result<u8, CliError> {
    let mut listed =
        client.list(&format!("/services?status=true&filters={}", filters(options, "filter", more)?))?;
    listed.sort_by_key(|service| natural(&text(&service["Spec"]["Name"])));
    listing(&listed.iter().map(service_row).collect::<Vec<_>>(), options, SERVICE_COLUMNS, HEADERS)
}

fn service_row(service: &Value) -> Row {
    let spec = &service["Spec"];
    let count = |key: &str| service["ServiceStatus"][key].as_u64().unwrap_or(0);
    let desired = count("DesiredTasks");
    let completed = count("CompletedTasks");
    let max_replicas =
        spec["TaskTemplate"]["Placement"]["MaxReplicas"].as_u64().filter(|max_replicas| *max_replicas > 0);
    let (mode, note) = match &spec["Mode"] {
        mode if mode["Global"].is_object() => ("global", String::new()),
        mode if mode["GlobalJob"].is_object() => {
            ("global job", format!(" ({completed}/{} completed)", desired + completed))
        }
        mode if mode["ReplicatedJob"].is_object() => (
            "replicated job",
            format!(" ({completed}/{} completed)", mode["ReplicatedJob"]["TotalCompletions"]),
        ),
        _ => (
            "replicated",
            max_replicas.map_or(String::new(), |max_replicas| format!(" (max {max_replicas} per node)")),
        ),
    };
    let fields = json!({
        "ID": short_id(&text(&service["ID"])), "Name": spec["Name"], "Mode": mode,
        "Replicas": format!("{}/{desired}{note}", count("RunningTasks")),
        "Image": image(&spec["TaskTemplate"], false), "Ports": ingress_ports(service["Endpoint"]["Ports"].clone()),
    });
    Row { fields, labels: spec["Labels"].clone() }
}

/// Formats a task's image. The digest is omitted unless `whole` is set or the image has no tag.
fn image(task_spec: &Value, whole: bool) -> String {
    let image = text(&task_spec["ContainerSpec"]["Image"]);
    let named = image.split('@').next().filter(|name| !whole && streams::tagged(name) == *name);
    named.map_or(image.clone(), str::to_owned)
}

/// Formats ingress ports, merging consecutive ports into ranges.
fn ingress_ports(mut ports: Value) -> String {
    sort_by(&mut ports, &["Protocol", "PublishedPort"]);
    let mut ranges: Vec<(String, [u64; 2], [u64; 2])> = Vec::new();
    for port in items(&ports).iter().filter(|port| port["PublishMode"] == "ingress") {
        let [published, target] = ["PublishedPort", "TargetPort"].map(|key| port[key].as_u64().unwrap_or(0));
        let protocol = text(&port["Protocol"]);
        match ranges.last_mut() {
            Some((its, outer, inner))
                if *its == protocol
                    && outer[1] + 1 == published
                    && (inner[1]..=inner[1] + 1).contains(&target) =>
            {
                outer[1] = published;
                inner[1] = target;
            }
            _ => ranges.push((protocol, [published; 2], [target; 2])),
        }
    }
    let span =
        |[first, last]: [u64; 2]| if first == last { first.to_string() } else { format!("{first}-{last}") };
    let shown = ranges
        .into_iter()
        .map(|(protocol, outer, inner)| format!("*:{}->{}/{protocol}", span(outer), span(inner)));
    shown.collect::<Vec<_>>().join(", ")
}

pub(super) fn flags() -> Vec<Arg> {
    vec![
        filter(),
        format(),
        flag("no-resolve", None, "Show IDs instead of names"),
        no_trunc(),
        quiet("Only display IDs"),
    ]
}

/// A cache of the names of services and nodes. An object that no longer exists is shown by its ID.
struct Names<'a> {
    client: Option<&'a Client>,
    known: BTreeMap<String, String>,
}

impl<'a> Names<'a> {
    fn new(client: &'a Client, options: &Options<'_>) -> Result<Self, CliError> {
        Ok(Self { client: (!options.is_set("no-resolve")?).then_some(client), known: BTreeMap::new() })
    }

    fn of(&mut self, kind: &str, id: &Value) -> String {
        let id = text(id);
        let client = self.client;
        let request = || {
            if id.is_empty() {
                return None;
            }
            let found = client?.get(&format!("/{kind}/{id}")).ok()?;
            let name = found["Spec"]["Name"].as_str().or(found["Description"]["Hostname"].as_str());
            name.map(str::to_owned)
        };
        self.known.entry(id.clone()).or_insert_with(|| request().unwrap_or_else(|| id.clone())).clone()
    }

    /// Returns a task's name: `SERVICE.SLOT`, or `SERVICE.NODE` in a global service.
    fn task(&mut self, task: &Value) -> String {
        let slot = task["Slot"].as_u64().filter(|slot| *slot > 0);
        let slot = slot.map_or_else(|| text(&task["NodeID"]), |slot| slot.to_string());
        format!("{}.{slot}", self.of("services", &task["ServiceID"]))
    }
}

/// Prints tasks, with each slot's older tasks below its latest task.
pub(super) fn show(client: &Client, options: &Options<'_>, tasks: Vec<Value>) -> Result<u8, CliError> {
    let mut names = Names::new(client, options)?;
    let whole = options.is_set("no-trunc")?;
    let format = options.text("format");
    let is_table = format.is_empty() || format.starts_with("table");
    let mut tasks: Vec<(String, Value)> = tasks.into_iter().map(|task| (names.task(&task), task)).collect();
    tasks.sort_by_cached_key(|(name, task)| (natural(name), std::cmp::Reverse(text(&task["CreatedAt"]))));
    let mut table = Vec::new();
    let mut previous = "";
    for (name, task) in &tasks {
        let status = &task["Status"];
        let id = text(&task["ID"]);
        let indent = if is_table && std::mem::replace(&mut previous, name) == name { " \\_ " } else { "" };
        let error = status["Err"].as_str().filter(|error| !error.is_empty());
        let port = |port: &Value| {
            format!("*:{}->{}/{}", port["PublishedPort"], port["TargetPort"], text(&port["Protocol"]))
        };
        let age = ago(unix(&text(&status["Timestamp"]))).to_lowercase();
        let fields = json!({
            "ID": if whole { id } else { short_id(&id) }, "Name": format!("{indent}{name}"),
            "Image": image(&task["Spec"], whole), "Node": names.of("nodes", &task["NodeID"]),
            "DesiredState": capitalized(&text(&task["DesiredState"])),
            "CurrentState": format!("{} {age}", capitalized(&text(&status["State"]))),
            "Error": error.map_or(String::new(), |error| format!("\"{}\"", ellipsis(error, if whole { usize::MAX } else { 30 }))),
            "Ports": items(&status["PortStatus"]["Ports"]).iter().map(port).collect::<Vec<_>>().join(","),
        });
        table.push(Row { fields, labels: task["Labels"].clone() });
    }
    listing(&table, options, TASK_COLUMNS, HEADERS)
}

pub(super) fn logs(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let name = escape(&options.arg(0));
    let (kind, template) = match service::get(client, &options.arg(0)) {
        Err(CliError::Daemon { status: 404, .. }) => match client.get(&format!("/tasks/{name}")) {
            Err(CliError::Daemon { status: 404, .. }) => {
                return Err(CliError::Usage(format!("no such task or service: {}", options.arg(0))));
            }
            task => ("tasks", task?["Spec"].take()),
        },
        service => ("services", service?["Spec"]["TaskTemplate"].take()),
    };
    let path = format!("/{kind}/{name}/logs");
    let tty = template["ContainerSpec"]["TTY"] == true;
    if options.is_set("raw")? {
        return streams::print_logs(client, options, &path, tty);
    }
    if tty {
        return Err(CliError::Usage("tty service logs only supported with --raw".into()));
    }
    let [timestamps, details, no_ids, whole] =
        ["timestamps", "details", "no-task-ids", "no-trunc"].map(|name| options.is_set(name));
    let timestamps = timestamps?;
    let details = details?;
    let no_ids = no_ids?;
    let whole = whole?;
    let mut names = Names::new(client, options)?;
    let mut origins = BTreeMap::new();
    let mut origin = |id: &str| {
        let task = client.get(&format!("/tasks/{}", escape(id))).unwrap_or_default();
        let id =
            if no_ids { String::new() } else { format!(".{}", if whole { id.into() } else { short_id(id) }) };
        format!("{}{id}@{}    | ", names.task(&task), names.of("nodes", &task["NodeID"]))
    };
    let mut prefixed = |line: &[u8]| {
        // [TIME] KEY=VALUE,… TEXT
        let mut parts = line.splitn(if timestamps { 3 } else { 2 }, |byte| *byte == b' ');
        let time =
            if timestamps { format!("{} ", String::from_utf8_lossy(parts.next()?)) } else { String::new() };
        let pairs = str::from_utf8(parts.next()?).ok()?.split(',');
        let id = pairs.clone().find_map(|pair| pair.strip_prefix("com.docker.swarm.task.id="))?;
        let others: Vec<&str> = pairs.filter(|pair| !pair.starts_with("com.docker.swarm.")).collect();
        let others = if details { others.join(",") + " " } else { String::new() };
        let origin = origins.entry(id.to_owned()).or_insert_with(|| origin(id));
        Some([format!("{time}{origin}{others}").as_bytes(), parts.next()?].concat())
    };
    let mut answer =
        client.send("GET", &format!("{path}?{}", streams::log_query(options, true)?), Body::None)?;
    let mut demux = Demux::default();
    answer.each(&mut |piece| demux.take_with(piece, &mut prefixed))?;
    Ok(0)
}
