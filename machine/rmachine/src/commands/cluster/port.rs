//! `rmachine cluster port`: manages the open ports in a cloud cluster's firewall.

use std::collections::BTreeMap;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use machine_cluster::ports;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_core::firewall::{Ports, Rules, Source, clients, is_partly_open};
use machine_types::MachineName;
use serde_json::{Value, json};

use crate::commands::format::Format;
use crate::table::align;

/// Arguments of `cluster port`.
#[derive(Debug, Args)]
pub(super) struct Port {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Open ports on all machines of a cluster
    Add(Change),
    /// List open ports, and warn about published ports that are closed
    Ls {
        /// Name of the cluster [default: the current one]
        #[arg(long, value_name = "NAME", required = false)]
        cluster: MachineName,
        #[command(flatten)]
        format: Format,
    },
    /// Close ports
    Rm(Change),
}

#[derive(Debug, Args)]
struct Change {
    /// Name of the cluster [default: the current one]
    #[arg(long, value_name = "NAME", required = false)]
    cluster: MachineName,
    /// Ports or port ranges, as PORT[-PORT][/udp]
    #[arg(value_name = "PORT", required = true)]
    ports: Vec<Ports>,
    /// Apply only to these source addresses or networks [default: all]
    #[arg(long, value_name = "NETWORK", value_delimiter = ',')]
    from: Vec<Source>,
}

pub(super) fn run(context: &Context, Port { action }: &Port) -> Result<ExitCode, Failure> {
    match action {
        Action::Add(change) => {
            let sources = if change.from.is_empty() { &Source::ANYWHERE[..] } else { &change.from };
            ports::open(context, &change.cluster, &change.ports, sources)?;
            report(context, change)?;
        }
        Action::Ls { cluster, format } => list(context, cluster, format.is_json())?,
        Action::Rm(change) => {
            ports::close(context, &change.cluster, &change.ports, &change.from)?;
            report(context, change)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints which sources can reach the ports after the change. The result may differ from what the user requested, since
/// other rules may cover the same ports.
fn report(context: &Context, change: &Change) -> Result<(), Failure> {
    let rules: Rules = ports::list(context, &change.cluster)?.into_values().flatten().collect();
    for ports in &change.ports {
        match &Vec::from_iter(clients(&rules, *ports))[..] {
            [] if is_partly_open(&rules, *ports) => eprintln!("{ports} is partly open, by other rules"),
            [] => eprintln!("{ports} is closed"),
            sources => eprintln!("{ports} is open to {}", describe(sources)),
        }
    }
    ports::warn_of_outsiders(context, &change.cluster);
    Ok(())
}

fn list(context: &Context, cluster: &MachineName, as_json: bool) -> Result<(), Failure> {
    let mut rows: BTreeMap<(String, Ports), Vec<Source>> = BTreeMap::new();
    for (driver, rules) in ports::list(context, cluster)? {
        for (ports, source) in rules {
            rows.entry((driver.clone(), ports)).or_default().push(source);
        }
    }
    if as_json {
        let rows = rows.iter().map(|((driver, ports), sources)| {
            json!({ "Ports": ports.to_string(), "From": texts(sources), "Driver": driver })
        });
        say!("{:#}", rows.collect::<Value>());
    } else {
        let mut lines = vec![["PORTS", "FROM", "DRIVER"].map(str::to_owned).to_vec()];
        lines.extend(
            rows.into_iter()
                .map(|((driver, ports), sources)| vec![ports.to_string(), describe(&sources), driver]),
        );
        put!("{}", align(&lines));
    }
    ports::warn_of_outsiders(context, cluster);
    ports::warn_of_closed(context, cluster);
    Ok(())
}

fn describe(sources: &[Source]) -> String {
    if Source::ANYWHERE.iter().all(|all| sources.contains(all)) {
        "anywhere".into()
    } else {
        texts(sources).join(",")
    }
}

fn texts(sources: &[Source]) -> Vec<String> {
    sources.iter().map(Source::to_string).collect()
}
