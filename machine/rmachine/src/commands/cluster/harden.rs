//! `rmachine cluster harden`: shows and applies the safe settings that a cluster lacks.
//!
//! `facts` gathers what `status --cluster` gathers too, `plan` decides from those facts alone, and this file asks and
//! performs. A step leaves the plan only once it is complete, so an interrupted command can be repeated.

pub(in crate::commands) mod facts;
pub(in crate::commands) mod plan;

use std::io::IsTerminal as _;
use std::process::ExitCode;

use clap::Args;
use engine_client::Request;
use machine_cluster::hardening::{self, in_store};
use machine_cluster::health::Reports;
use machine_cluster::kv::Kv;
use machine_cluster::quorum::{no_majority, require_majority};
use machine_cluster::{cluster, firewall, moved, ports, roster, turn};
use machine_control::confirm;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_core::driver::Protocol;
use machine_core::firewall::Ports;
use machine_core::ports::{FLEET_PORT, KV_PORT};
use machine_types::MachineName;
use serde_json::Value;

use crate::manager::Manager;
use plan::{Setting, Step};

/// Arguments of `cluster harden`.
#[derive(Debug, Args)]
pub(super) struct Harden {
    /// Name of the cluster
    name: MachineName,
    /// Let units on workers keep writing the store's keys below this prefix
    #[arg(long, value_name = "PREFIX", value_parser = prefix)]
    worker_prefix: Vec<String>,
    /// Leave these settings as they are
    #[arg(long, value_name = "SETTING", value_delimiter = ',')]
    skip: Vec<Setting>,
    /// Show what would change, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
}

fn prefix(text: &str) -> Result<String, &'static str> {
    if text.len() < 2 || !text.ends_with('/') {
        return Err("use a prefix that ends with a slash, such as /services/");
    }
    if ["/_rmachine/", "/_coreos.com/", "/registry/"].iter().any(|own| text.starts_with(own)) {
        return Err("these keys are the cluster's own, and stay closed to workers");
    }
    Ok(text.to_owned())
}

pub(super) fn run(context: &Context, args: &Harden) -> Result<ExitCode, Failure> {
    let name = &args.name;
    if !args.worker_prefix.is_empty() && args.skip.contains(&Setting::Keys) {
        return Err(
            Failure::new("`--worker-prefix` has no effect with `--skip keys`").hint("leave out one of them")
        );
    }
    moved::follow_cluster(context, name);
    let _turn = (!args.dry_run).then(|| turn::take(context, name, "cluster harden")).transpose()?;
    let mut plan = plan::of(&gather(context, name)?, &args.worker_prefix);
    plan.steps.retain(|step| !args.skip.contains(&step.setting()));
    plan.left.retain(|(setting, _)| !args.skip.contains(setting));

    let lacks_consent = !args.yes && !args.dry_run && !std::io::stdin().is_terminal();
    let mut open = Vec::new();
    for step in &plan.steps {
        say!("{}: {step}", step.setting());
        if matches!(step, Step::Firewall(_)) && !lacks_consent {
            open.extend(ports::published(context, name)?);
            // The cluster's users need the store and fleetd, both of which require a certificate.
            open.extend([KV_PORT, FLEET_PORT].map(|port| Ports::one(Protocol::Tcp, port)));
            let list = Vec::from_iter(open.iter().map(Ports::to_string)).join(", ");
            say!("firewall: keep these ports open to all addresses: ssh, the engine, {list}");
        }
    }
    plan.left.iter().for_each(|(setting, advice)| say!("{setting}: left to you: {advice}"));
    if plan.steps.is_empty() && plan.left.is_empty() {
        let rest = if args.skip.is_empty() { "" } else { ", apart from what you skip" };
        eprintln!("cluster `{name}` is hardened already{rest}");
    }
    if args.dry_run {
        return Ok(ExitCode::SUCCESS);
    }

    // Scripts ran this command for the access of workers before it had other steps, which they have not agreed to.
    let needs_consent = |step: &Step| !matches!(step, Step::Confine(_) | Step::OpenPrefixes(_));
    if !args.yes && plan.steps.iter().any(needs_consent) {
        if lacks_consent {
            plan.steps.retain(|step| !needs_consent(step));
            eprintln!("note: without a terminal, only the steps for `workers` and open prefixes are applied");
            eprintln!("hint: to apply all steps, add `--yes`");
        } else if !confirm::ask("Apply these changes?")? {
            return Err(Failure::new("nothing was changed").hint("`--skip SETTING` leaves out a step"));
        }
    }
    for step in &plan.steps {
        context.cancel().check()?;
        perform(context, name, step, &open)?;
        eprintln!("{}: done", step.setting());
    }
    Ok(ExitCode::SUCCESS)
}

fn gather(context: &Context, name: &MachineName) -> Result<facts::Facts, Failure> {
    let observation = require_majority(context, &cluster::load(context, name)?)?;
    let (member, _) = observation.newest().ok_or_else(|| no_majority(&observation.quorum))?;
    let kv = Kv::of(context, name)?;
    let older = hardening::older_machines(&kv, &Reports::fetch(&kv).answered);
    facts::gather(context, name, member, older)?.ok_or_else(|| {
        Failure::new(format!("only an administrator can harden cluster `{name}`"))
            .hint("log in with a token of the role `admin`")
    })
}

fn perform(context: &Context, name: &MachineName, step: &Step, open: &[Ports]) -> Result<(), Failure> {
    match step {
        Step::Confine(_) => hardening::harden(context, name),
        Step::MachineDefaults => in_store(context, name, async |store| store.set_machine_defaults().await),
        Step::OpenPrefixes(prefixes) => in_store(context, name, async |store| {
            for prefix in prefixes {
                store.open_prefix(prefix).await?;
            }
            Ok(())
        }),
        Step::CloseKeys(_) => in_store(context, name, async |store| store.close_keys().await),
        Step::EncryptIngress { old, request } => encrypt_ingress(context, name, old.as_deref(), request),
        Step::Firewall(machines) => {
            let added = machines.iter().try_for_each(|it| ports::add_firewall(context, name, it, open));
            roster::sync(context, name);
            added
        }
    }
}

/// Replaces the ingress network. The request is stored first, because the old network's settings are gone with it.
fn encrypt_ingress(
    context: &Context,
    name: &MachineName,
    old: Option<&str>,
    spec: &Value,
) -> Result<(), Failure> {
    // The security groups of an earlier release lack WireGuard's port.
    firewall::update(context, name);
    let manager = Manager::of(context, name, &[])?;
    in_store(context, name, async |store| store.set_next_ingress(Some(spec)).await)?;
    if let Some(id) = old {
        let removal = Request::new(http::Method::DELETE, format!("/networks/{id}"));
        manager.call(async |engine| engine.call(&removal).await)?;
    }
    let mut creation = Request::post("/networks/create");
    creation.set_json(spec.to_string());
    manager.call(async |engine| engine.call(&creation).await).map_err(|failure| {
        failure
            .hint(format!("no service can publish a port until you repeat `rmachine cluster harden {name}`"))
    })?;
    in_store(context, name, async |store| store.set_next_ingress(None).await)
}
