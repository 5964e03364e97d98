//! `rmachine ls`: lists every machine with its current state, waiting no longer than the timeout.

mod filter;

use std::path::Path;
use std::process::ExitCode;
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use filter::Filters;
use go_template::{Missing, Template};
use machine_cluster::joined;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::{certificate, diagnosis};
use machine_types::{HostOptions, MachineName, State};
use machine_workstation::{ports, socket};
use serde_json::{Value, json};

use crate::aftermath::leftovers;
use crate::commands::power::lost_its_switch;
use crate::commands::show::engine_version;
use crate::table::align;

/// Flags of `ls`.
#[derive(Debug, Args)]
pub(crate) struct Ls {
    /// Print names only
    #[arg(long, short)]
    quiet: bool,
    /// Filter by driver, state, name, label or swarm
    #[arg(long, value_name = "KEY=VALUE")]
    filter: Vec<String>,
    /// Seconds to wait for machines to report their state
    #[arg(long, short_alias = 't', default_value_t = 10, value_name = "SECONDS")]
    timeout: u64,
    /// Print with this Go template (`table …` adds a header)
    #[arg(long, short, value_name = "TEMPLATE")]
    format: Option<String>,
    /// Print as JSON
    #[arg(long, conflicts_with = "format")]
    json: bool,
}

const DEFAULT_FORMAT: &str = "table {{.Name}}\t{{.Active}}\t{{.DriverName}}\t{{.State}}\t{{.URL}}\t{{.Swarm}}\t{{.DockerVersion}}\t{{.Error}}";

/// The number of days before a certificate's expiry at which `ls` begins to warn. The first attempt to renew it
/// is much earlier than this.
const SOON: i64 = 30;
/// The longest time by which a cluster without a quorum can delay the list.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(2);
/// The `--format` values of other tools, which `ls` rejects. Treated as a template, such a word would just be printed
/// once for each machine.
const OTHER_FORMATS: [&str; 7] = ["yaml", "yml", "csv", "tsv", "xml", "text", "wide"];

/// What a listing must query in addition to the machines' records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Detail {
    Nothing,
    State,
    StateAndVersion,
}

/// One line of the list.
pub(crate) struct Item {
    pub(crate) name: MachineName,
    /// Whether DOCKER_HOST or the Docker context points to the machine's engine.
    pub(crate) active_host: bool,
    /// Whether DOCKER_HOST points to the swarm that the machine leads.
    pub(crate) active_swarm: bool,
    pub(crate) driver: String,
    pub(crate) state: State,
    pub(crate) url: String,
    pub(crate) options: HostOptions,
    pub(crate) version: String,
    pub(crate) error: String,
    pub(crate) took: Duration,
}

pub(crate) fn run(context: &Context, args: &Ls) -> Result<ExitCode, Failure> {
    let filters = Filters::parse(&args.filter)?;
    if args.quiet {
        // Scripts and prompts call this often, so no cluster is queried.
        joined::refresh_all(context, Duration::ZERO);
    }
    let names = context.store.names()?;
    if args.quiet && filters.is_empty() {
        let lines: String = names.iter().map(|name| format!("{name}\n")).collect();
        put!("{lines}");
        return Ok(ExitCode::SUCCESS);
    }
    let format = match args.format.as_deref().map(str::trim) {
        _ if args.json => "json",
        None | Some("table") => DEFAULT_FORMAT,
        Some(word) if OTHER_FORMATS.contains(&word.to_lowercase().as_str()) => {
            return Err(Failure::new(format!("machines cannot be listed as {word}"))
                .hint("use json, table, or a template such as '{{.Name}}: {{.URL}}'"));
        }
        Some(_) => args.format.as_deref().unwrap_or_default(),
    };
    let with_version = !args.quiet && (format.contains(".DockerVersion") || format == "json");
    let limit = Duration::from_secs(args.timeout);
    let detail = if args.quiet && !filters.needs_state() {
        Detail::Nothing
    } else if with_version {
        Detail::StateAndVersion
    } else {
        Detail::State
    };
    let all = if args.quiet {
        list(context, &names, limit, detail)
    } else {
        list_with_members(context, &names, limit, detail)?
    };
    let items: Vec<&Item> = all.iter().filter(|item| filters.accept(item, &all)).collect();
    if all.is_empty() && format == DEFAULT_FORMAT {
        eprintln!("hint: there is no machine yet; create one with `rmachine create NAME`");
    }
    if args.quiet {
        items.iter().for_each(|item| say!("{}", item.name));
    } else if format == "json" {
        let values: Vec<Value> = items.iter().map(|item| fields(item, &all)).collect();
        say!("{}", Value::Array(values));
    } else {
        put!("{}", show(format, &items, &all)?);
    }
    if args.format.is_none() && !args.json && !args.quiet {
        let running = items.iter().filter(|item| item.state == State::Running);
        for machine in running.filter_map(|item| Machine::load(context, &item.name).ok()) {
            ports::warnings(&machine).iter().for_each(|warning| eprintln!("warning: {warning}"));
            if let Some(reason) = machine.driver.emulation_reason() {
                eprintln!("note: `{}` is emulated: {reason}", machine.place.name);
            }
        }
        leftovers::warn(context);
    }
    if !args.quiet {
        let running = items.iter().filter(|item| item.state == State::Running);
        running.for_each(|item| certificate::renew_if_due(context, &item.name));
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs [`list`], and in parallel queries the clusters for machines that have joined or changed their address. The
/// result includes those machines.
fn list_with_members(
    context: &Context,
    names: &[MachineName],
    limit: Duration,
    detail: Detail,
) -> Result<Vec<Item>, Failure> {
    let start = Instant::now();
    let (mut items, changed) = thread::scope(|scope| {
        let changed = scope.spawn(|| {
            let names = joined::refresh_all(context, MEMBERS_TIMEOUT.min(limit));
            list(context, &names, limit.saturating_sub(start.elapsed()), detail)
        });
        let found =
            scope.spawn(|| list(context, &machine_cluster::moved::find(context, names), limit, detail));
        let items = list(context, names, limit, detail);
        let mut changed = changed.join().unwrap_or_default();
        let found = found.join().unwrap_or_default();
        changed.retain(|item| found.iter().all(|new| new.name != item.name));
        changed.extend(found);
        (items, changed)
    });
    if !changed.is_empty() {
        items.retain(|item| changed.iter().all(|new| new.name != item.name));
        items.extend(changed);
        let order = context.store.names()?;
        // Another workstation may have removed some of the machines.
        items.retain(|item| order.contains(&item.name));
        items.sort_by_cached_key(|item| order.iter().position(|name| *name == item.name));
    }
    Ok(items)
}

/// Queries all these machines in parallel.
pub(crate) fn list(context: &Context, names: &[MachineName], limit: Duration, detail: Detail) -> Vec<Item> {
    let docker_host = std::env::var("DOCKER_HOST").unwrap_or_default();
    let query_machine = |name: &MachineName| query_machine(context, name, limit, detail, &docker_host);
    // A machine that does not answer blocks its thread. Query the machines at the same time, so that the time limit
    // holds for the whole list.
    let workers = match detail {
        Detail::Nothing => 1,
        Detail::State | Detail::StateAndVersion => names.len().clamp(1, 256),
    };
    let mut items: Vec<(usize, Item)> = thread::scope(|scope| {
        let running: Vec<_> = (0..workers)
            .map(|worker| {
                let query_machine = &query_machine;
                scope.spawn(move || {
                    let mine = names.iter().enumerate().skip(worker).step_by(workers);
                    mine.map(|(at, name)| (at, query_machine(name))).collect::<Vec<_>>()
                })
            })
            .collect();
        running.into_iter().flat_map(|thread| thread.join().unwrap_or_default()).collect()
    });
    items.sort_by_key(|(at, _)| *at);
    items.into_iter().map(|(_, item)| item).collect()
}

fn query_machine(
    context: &Context,
    name: &MachineName,
    limit: Duration,
    detail: Detail,
    docker_host: &str,
) -> Item {
    let start = Instant::now();
    let mut item = Item {
        name: name.clone(),
        active_host: false,
        active_swarm: false,
        driver: "not found".into(),
        state: State::Error,
        url: String::new(),
        options: HostOptions::default(),
        version: "Unknown".into(),
        error: String::new(),
        took: Duration::ZERO,
    };
    match Machine::load(context, name) {
        Ok(machine) => {
            item.driver.clone_from(&machine.record.driver_name);
            item.options = machine.record.host_options.clone();
            if detail == Detail::Nothing {
                return item;
            }
            fill_state(&mut item, &machine, limit);
            if !machine.record.is_complete() && item.error.is_empty() {
                let working = context.store.is_locked(name);
                let reason = if working {
                    "create is going on"
                } else {
                    "create was interrupted: run it again, or rm"
                };
                item.error = reason.into();
            }
            if item.error.is_empty() {
                item.error = diagnosis::problem(&machine, item.state).unwrap_or_default();
            }
            if item.state == State::Running {
                item.url = machine.driver.engine_url().unwrap_or_default();
                item.active_host = (!docker_host.is_empty() && item.url == docker_host)
                    || socket::is_selected(&machine.place.dir);
                item.active_swarm =
                    crate::swarm::url(context, &machine).is_some_and(|url| url == docker_host);
                if item.error.is_empty() && lost_its_switch(context, &machine) {
                    item.error =
                        format!("its cluster's switch is gone: `rmachine start {name}` reconnects it");
                }
                if let Some(days) =
                    certificate::days_left(&machine).filter(|days| *days < SOON && item.error.is_empty())
                {
                    let when = if days < 0 { "has ended".to_owned() } else { format!("ends in {days} days") };
                    item.error = format!(
                        "its certificate {when}: `rmachine regenerate-certs {name}` creates a new one"
                    );
                }
                let left = limit.saturating_sub(start.elapsed()).min(Duration::from_secs(5));
                if detail == Detail::StateAndVersion {
                    fill_version(&mut item, &machine.place.dir, left);
                }
            }
        }
        Err(failure) => item.error = failure.message,
    }
    item.took = start.elapsed();
    item
}

fn fill_state(item: &mut Item, machine: &Machine, limit: Duration) {
    match machine.state(limit) {
        Ok(state) => item.state = state,
        Err(failure) => item.error = failure.message,
    }
}

fn fill_version(item: &mut Item, keys: &Path, limit: Duration) {
    match engine_version(&item.url, keys, limit) {
        Ok(version) => item.version = format!("v{version}"),
        // Do not overwrite an error about the machine itself, which matters more.
        Err(failure) if item.error.is_empty() => {
            item.error = format!("Unable to query docker version: {}", failure.message);
        }
        Err(_) => {}
    }
}

fn show(format: &str, items: &[&Item], all: &[Item]) -> Result<String, Failure> {
    let (header, format) = match format.strip_prefix("table") {
        Some(rest) => (true, rest),
        None => (false, format),
    };
    let format = format.trim_matches(' ').replace("\\t", "\t").replace("\\n", "\n");
    let template = Template::parse(&format).map_err(|error| Failure::new(error.to_string()))?;
    let fill =
        |value: &Value| template.fill(value, Missing::Error).map_err(|error| Failure::new(error.to_string()));
    let mut text = String::new();
    if header {
        text.push_str(&fill(&headers())?);
        text.push('\n');
    }
    for item in items {
        text.push_str(&fill(&fields(item, all))?);
        text.push('\n');
    }
    if !header {
        return Ok(text);
    }
    let lines: Vec<Vec<String>> =
        text.lines().map(|line| line.split('\t').map(str::to_owned).collect()).collect();
    Ok(align(&lines))
}

fn headers() -> Value {
    json!({
        "Name": "NAME", "Active": "ACTIVE", "ActiveHost": "ACTIVE_HOST", "ActiveSwarm": "ACTIVE_SWARM",
        "DriverName": "DRIVER", "State": "STATE", "URL": "URL", "SwarmOptions": "SWARM_OPTIONS",
        "Swarm": "SWARM", "EngineOptions": "ENGINE_OPTIONS", "Error": "ERRORS",
        "DockerVersion": "DOCKER", "ResponseTime": "RESPONSE",
    })
}

fn fields(item: &Item, all: &[Item]) -> Value {
    json!({
        "Name": item.name,
        "Active": match (item.active_swarm, item.active_host) {
            (true, _) => "* (swarm)",
            (false, true) => "*",
            (false, false) => "-",
        },
        "ActiveHost": item.active_host,
        "ActiveSwarm": item.active_swarm,
        "DriverName": item.driver,
        "State": item.state,
        "URL": item.url,
        "SwarmOptions": item.options.swarm_options,
        "Swarm": swarm(item, all),
        "EngineOptions": item.options.engine_options,
        "Error": item.error.replace(['\n', '\t'], " "),
        "DockerVersion": item.version,
        "ResponseTime": go_duration::format(Duration::from_millis(item.took.as_millis() as u64)),
    })
}

/// Returns the text of the column SWARM.
fn swarm(item: &Item, all: &[Item]) -> String {
    let master = master(item, all).unwrap_or_default();
    if item.options.swarm_options.master { format!("{master} (master)") } else { master.to_owned() }
}

/// Returns the master of the item's swarm, which has the same discovery URL.
fn master<'a>(item: &Item, all: &'a [Item]) -> Option<&'a str> {
    let discovery = &item.options.swarm_options.discovery;
    let leads = |other: &&Item| {
        let options = &other.options.swarm_options;
        options.master && options.discovery == *discovery
    };
    (!discovery.is_empty()).then(|| all.iter().find(leads)).flatten().map(|master| master.name.as_str())
}
