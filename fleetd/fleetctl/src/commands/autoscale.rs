//! `autoscale`: sets, shows and removes the policies by which templates scale.

use autoscale_core::{Policy, Settings};
use fleet_api::autoscale::Autoscaler;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::client::Client;
use crate::commands::scale::{submitted_template, template_name};
use crate::error::CliError;
use crate::table::{self, or_dash};
use crate::unit_args::unit_name;

#[derive(clap::Args)]
pub(crate) struct Args {
    /// Template to scale, such as `web@`; omit to list all autoscalers
    template: Option<String>,
    #[command(flatten)]
    policy: Flags,
    /// Stop autoscaling and keep the current instances
    #[arg(long, requires = "template", conflicts_with = "policy")]
    remove: bool,
}

#[derive(clap::Args)]
#[group(id = "policy", requires = "template")]
struct Flags {
    /// Minimum number of instances [default: 1]
    #[arg(long, value_name = "N")]
    min: Option<String>,
    /// Maximum number of instances
    #[arg(long, value_name = "N")]
    max: Option<String>,
    /// Target CPU usage, as a percentage of the CPU limit or of one core
    #[arg(long, value_name = "PERCENT")]
    cpu: Option<String>,
    /// Target memory: 256M, or 80% of the limit
    #[arg(long, value_name = "AMOUNT")]
    memory: Option<String>,
    /// A Prometheus metric that each instance exports
    #[arg(long, value_name = "NAME")]
    metric: Option<String>,
    /// Target value of the metric; per second for a counter
    #[arg(long, value_name = "N")]
    metric_target: Option<String>,
    /// URL of the metric, such as :8080/metrics
    #[arg(long, value_name = "URL")]
    metric_url: Option<String>,
    /// Time between measurements [default: 15s]
    #[arg(long, value_name = "TIME")]
    interval: Option<String>,
    /// How long the load must stay low before scaling down [default: 5m]
    #[arg(long, value_name = "TIME")]
    down_delay: Option<String>,
}

impl Flags {
    fn settings(&self) -> Settings {
        let all = [
            ("min", &self.min),
            ("max", &self.max),
            ("cpu", &self.cpu),
            ("memory", &self.memory),
            ("metric", &self.metric),
            ("metric-target", &self.metric_target),
            ("metric-url", &self.metric_url),
            ("interval", &self.interval),
            ("down-delay", &self.down_delay),
        ];
        all.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value.clone()?))).collect()
    }
}

pub(crate) async fn run(client: &Client, args: &Args, json: bool) -> Result<u8, CliError> {
    let settings = args.policy.settings();
    match &args.template {
        None if json => print_json(&client.autoscalers().await?),
        None => print_table(&client.autoscalers().await?),
        Some(argument) if args.remove => {
            let template = unit_name(argument)?;
            client.set_autoscaler(template.as_str(), None).await?;
            say!("{template} is no longer autoscaled; its instances stay");
        }
        Some(name) if settings.is_empty() => show(client, name, json).await?,
        Some(argument) => set(client, argument, &settings).await?,
    }
    Ok(0)
}

/// Changes the settings that are `given`, and keeps the others. An empty value removes its setting.
async fn set(client: &Client, argument: &str, given: &Settings) -> Result<(), CliError> {
    let template = template_name(argument).map_err(|error| {
        CliError::Usage(format!(
            "{error}\nhint: swarm services are autoscaled by their labels rmachine.autoscale.*"
        ))
    })?;
    let present = client.autoscalers().await?.into_iter().find(|it| it.name == template.as_str());
    let mut kept = present.unwrap_or_default();
    kept.policy.retain(|key, _| !given.contains_key(key));
    let mut settings = kept.policy.clone();
    settings.extend(given.clone().into_iter().filter(|(_, value)| !value.is_empty()));
    Policy::parse(&settings).map_err(|error| CliError::Usage(error.to_string()))?;
    submitted_template(client, argument, &template).await?;
    client.set_autoscaler(template.as_str(), Some(&settings)).await?;
    say!("{template} is autoscaled");
    if !kept.policy.is_empty() {
        eprintln!("note: it keeps {}; an empty value, as in `--cpu=`, removes a setting", kept.settings());
    }
    eprintln!(
        "{}",
        crate::typed(&format!("hint: `fleetctl autoscale {}` shows its load and steps", template.stem()))
    );
    Ok(())
}

async fn show(client: &Client, name: &str, json: bool) -> Result<(), CliError> {
    let all = client.autoscalers().await?;
    let unit = unit_name(name)?;
    let Some(autoscaler) = all.iter().find(|it| it.name == name || it.name == unit.as_str()) else {
        return Err(CliError::Usage(format!(
            "{name} has no autoscaler; flags such as --max 10 --cpu 70 set one"
        )));
    };
    if json {
        print_json(autoscaler);
        return Ok(());
    }
    print_table(std::slice::from_ref(autoscaler));
    for step in &autoscaler.steps {
        let time = OffsetDateTime::from_unix_timestamp(step.time.cast_signed()).ok();
        say!("{} scaled {step}", time.and_then(|time| time.format(&Rfc3339).ok()).unwrap_or_default());
    }
    Ok(())
}

fn print_table(all: &[Autoscaler]) {
    let row = |it: &Autoscaler| {
        vec![
            it.name.clone(),
            it.instances.to_string(),
            or_dash(&it.usage),
            it.settings(),
            or_dash(&it.problem),
        ]
    };
    table::print(
        &["name", "instances", "load", "policy", "problem"],
        &all.iter().map(row).collect::<Vec<_>>(),
        true,
    );
}

fn print_json(value: &impl serde::Serialize) {
    say!("{}", serde_json::to_string(value).expect("autoscalers hold only strings and integers"));
}

/// Warns that an autoscaler may undo a manual change to this template. An older fleetd has no autoscalers, and causes
/// no warning.
pub(crate) async fn warn_of_autoscaler(client: &Client, template: &str) {
    if client.autoscalers().await.is_ok_and(|all| all.iter().any(|autoscaler| autoscaler.name == template)) {
        let warning =
            format!("warning: {template} is autoscaled; `fleetctl autoscale --remove {template}` ends that");
        eprintln!("{}", crate::typed(&warning));
    }
}
