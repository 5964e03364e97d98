//! `rmachine cluster harden`: shows and applies the safe settings that a cluster lacks.
//!
//! `facts` gathers what `status --cluster` gathers too, `plan` decides from those facts alone, and this file asks and
//! performs. A step leaves the plan only once it is complete, so an interrupted command can be repeated.

pub(in crate::commands) mod facts;
pub(in crate::commands) mod plan;
mod stacks;
mod volumes;

use std::io::IsTerminal as _;
use std::process::ExitCode;

use clap::Args;
use engine_client::Request;
use machine_cluster::hardening::{self, in_store};
use machine_cluster::health::Reports;
use machine_cluster::kv::Kv;
use machine_cluster::quorum::{no_majority, require_majority};
use machine_cluster::{backups, cluster, firewall, moved, ports, roster, turn, users};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::planner::{self, Approval};
use machine_core::driver::Protocol;
use machine_core::firewall::Ports;
use machine_core::ports::{FLEET_PORT, KV_PORT};
use machine_types::MachineName;
use serde_json::Value;

use crate::commands::force::Confirmed;
use crate::deploy::swarm::update;
use crate::manager::Manager;
use plan::{Setting, Step};
use stacks::Owner;

/// Arguments of `cluster harden`.
#[derive(Debug, Args)]
pub(super) struct Harden {
    /// Name of the cluster
    #[arg(long = "cluster", value_name = "NAME")]
    name: MachineName,
    /// Let units on workers keep writing the store's keys below this prefix
    #[arg(long, value_name = "PREFIX", value_parser = prefix)]
    worker_prefix: Vec<String>,
    /// Limit a user with the role deploy to these stacks, such as ci=shop,blog;
    /// may be repeated
    #[arg(long, value_name = "USER=STACKS")]
    stacks_of: Vec<Owner>,
    /// Leave these settings as they are
    #[arg(long, value_name = "SETTING", value_delimiter = ',')]
    skip: Vec<Setting>,
    #[command(flatten)]
    confirmed: Confirmed,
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
    let yes = args.confirmed.yes;
    let dry_run = args.confirmed.consent().is_dry_run;
    args.check_flags()?;
    moved::follow_cluster(context, name);
    let _turn = (!dry_run).then(|| turn::take(context, name, "cluster harden")).transpose()?;
    let mut facts = gather(context, name)?;
    if !args.stacks_of.is_empty() {
        args.check_owners(&facts)?;
        facts.add_stacks(&Manager::of(context, name, &[])?)?;
    }
    let mut plan = plan::of(&facts, &args.worker_prefix, &args.stacks_of);
    plan.steps.retain(|step| !args.skip.contains(&step.setting()));
    plan.left.retain(|(setting, _)| !args.skip.contains(setting));
    if plan.steps.is_empty() && plan.left.is_empty() {
        let rest = if args.skip.is_empty() { "" } else { ", apart from what you skip" };
        eprintln!("cluster `{name}` is hardened already{rest}");
        planner::Plan::default().approve(args.confirmed.consent())?;
        return Ok(ExitCode::SUCCESS);
    }

    // Scripts ran this command for the access of workers before it had other steps, which they have not agreed to.
    let needs_consent = |step: &Step| !matches!(step, Step::Confine(_) | Step::OpenPrefixes(_));
    let mut shown = planner::Plan::default();
    if !yes && !dry_run && !std::io::stdin().is_terminal() {
        for step in plan.steps.extract_if(.., |step| needs_consent(step)) {
            shown.effect(format!("{}: not without `--yes`: {step}", step.setting()));
        }
    }
    if !plan.steps.is_empty() {
        shown.step(format!("About to harden cluster `{name}`"));
    }
    let mut open = Vec::new();
    for step in &plan.steps {
        shown.effect(format!("{}: {step}", step.setting()));
        if matches!(step, Step::Firewall(_)) {
            open.extend(ports::published(context, name)?);
            // The cluster's users need the store and fleetd, both of which require a certificate.
            open.extend([KV_PORT, FLEET_PORT].map(|port| Ports::one(Protocol::Tcp, port)));
            let list = Vec::from_iter(open.iter().map(Ports::to_string)).join(", ");
            shown
                .effect(format!("firewall: keep these ports open to all addresses: ssh, the engine, {list}"));
        }
    }
    plan.left.iter().for_each(|(setting, advice)| shown.effect(format!("{setting}: left to you: {advice}")));
    if plan.steps.iter().any(needs_consent) {
        let declined = Failure::new("nothing was changed").hint("`--skip SETTING` leaves out a step");
        shown.always_ask("Apply these changes?", declined);
    }
    let Some(approval) = shown.approve(args.confirmed.consent())? else { return Ok(ExitCode::SUCCESS) };
    for step in &plan.steps {
        context.cancel().check()?;
        perform(context, name, step, &open, &approval)?;
        eprintln!("{}: done", step.setting());
    }
    Ok(ExitCode::SUCCESS)
}

impl Harden {
    fn check_flags(&self) -> Result<(), Failure> {
        for (flag, count, setting) in [
            ("--worker-prefix", self.worker_prefix.len(), Setting::Keys),
            ("--stacks-of", self.stacks_of.len(), Setting::Users),
        ] {
            if count > 0 && self.skip.contains(&setting) {
                return Err(Failure::new(format!("`{flag}` has no effect with `--skip {setting}`"))
                    .hint("leave out one of them"));
            }
        }
        Ok(())
    }

    /// Fails if a value of `--stacks-of` would have no effect, unless an earlier run has applied it.
    fn check_owners(&self, facts: &facts::Facts) -> Result<(), Failure> {
        let cluster = &self.name;
        for owner @ Owner { user, .. } in &self.stacks_of {
            if self.stacks_of.iter().filter(|other| other.user == *user).count() > 1 {
                return Err(Failure::new(format!("`--stacks-of` names `{user}` twice"))
                    .hint("separate a user's stacks with commas"));
            }
            if !facts.users.iter().any(|listed| owner.fits(listed)) {
                return Err(Failure::new(format!(
                    "cluster `{cluster}` has no user `{user}` with the role `deploy` and all stacks"
                ))
                .hint(format!("see `rmachine cluster user ls --cluster {cluster}`")));
            }
        }
        Ok(())
    }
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

fn perform(
    context: &Context,
    name: &MachineName,
    step: &Step,
    open: &[Ports],
    _: &Approval,
) -> Result<(), Failure> {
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
        Step::ProtectVolumes { service, .. } => protect_volumes(context, name, service),
        Step::UploadVolumes => {
            let mut settings = backups::settings(context, name)?;
            settings.upload.iter_mut().for_each(|upload| upload.volumes = true);
            backups::set(context, name, &settings)?;
            backups::require_volume_uploads(context, name)
        }
        Step::UpdateTwoManagers => {
            in_store(context, name, async |store| store.let_two_managers_update().await)
        }
        Step::LimitUser(user, scope) => users::limit(context, name, user, scope),
        Step::EncryptIngress { old, request } => encrypt_ingress(context, name, old.as_deref(), request),
        Step::Firewall(machines) => {
            let added = machines.iter().try_for_each(|it| ports::add_firewall(context, name, it, open));
            roster::sync(context, name);
            added
        }
    }
}

/// Reads the service again, because it may have been deployed since the plan was made.
fn protect_volumes(context: &Context, name: &MachineName, service: &str) -> Result<(), Failure> {
    let updated = Manager::of(context, name, &[])?.call(async |engine| {
        let present: Value = engine.json(&Request::get(format!("/services/{service}"))).await?;
        engine.call(&update("service", &present, &volumes::corrected(&present["Spec"]))).await.map(drop)
    });
    updated.map_err(|failure| failure.within(&format!("service {service} is unchanged")))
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
        failure.hint(format!(
            "no service can publish a port until you repeat `rmachine cluster harden --cluster {name}`"
        ))
    })?;
    in_store(context, name, async |store| store.set_next_ingress(None).await)
}
