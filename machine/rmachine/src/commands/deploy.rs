//! `rmachine deploy`: shows what the deployment of a Compose project would change, asks, and deploys it with
//! [`crate::deploy`].

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use machine_cluster::applied::{Applied, STACKS};
use machine_cluster::users::{self, Role};
use machine_cluster::{moved, ports};
use machine_control::confirm::ask;
use machine_control::context::Context;
use machine_control::failure::{self, Failure};
use machine_types::MachineName;

use crate::commands::force::DryRun;
use crate::commands::printout::Printout;
use crate::current::named_or_current;
use crate::deploy::images::Resolve;
use crate::deploy::project::{self, Project};
use crate::deploy::record::Owner;
use crate::deploy::swarm::Swarm;
use crate::deploy::{Prepared, Settings, Stack, addresses};

/// How often a plan is made again because the stack has changed meanwhile.
const MAX_PLANS: usize = 5;

/// Flags of `deploy`.
#[derive(Debug, Args)]
pub(crate) struct Deploy {
    #[command(flatten)]
    project: Project,
    /// Name of the cluster [default: the current one]
    #[arg(long, value_name = "NAME")]
    cluster: Option<MachineName>,
    #[command(flatten)]
    dry_run: DryRun,
    /// Do not prompt for confirmation
    #[arg(long, short)]
    yes: bool,
    /// Remove services that the files no longer have; their volumes stay
    #[arg(long)]
    prune: bool,
    /// Update services whose tag has a newer image in its registry
    #[arg(long)]
    pull: bool,
    /// Give the machines this workstation's logins to the images' registries
    #[arg(long)]
    with_registry_auth: bool,
    /// Let this new volume start empty in the place of another, or let a service
    /// start without this old one; may be repeated
    #[arg(long, value_name = "VOLUME")]
    start_empty: Vec<String>,
    /// Manage a stack that `apply` has managed so far
    #[arg(long)]
    take_over: bool,
    /// Seconds to wait for the services, before the deployment goes back
    #[arg(long, default_value_t = 600, value_name = "SECONDS")]
    timeout: u32,
}

pub(crate) fn run(context: &Context, args: &Deploy) -> Result<ExitCode, Failure> {
    let out = Printout::new(args.dry_run);
    out.finish(deploy(context, args, &out))
}

fn deploy(context: &Context, args: &Deploy, out: &Printout) -> Result<ExitCode, Failure> {
    let cluster = &named_or_current(context, args.cluster.as_ref())?;
    let role = users::role(&context.store.cluster(cluster)).unwrap_or(Role::Admin);
    if role == Role::Read {
        return Err(Failure::new(role.refusal("`deploy`", Role::Deploy)));
    }
    let stack = read(&args.project)?;
    let name = &stack.deployment.name;
    if let Some(scope) = crate::deploy::scope(context, cluster) {
        scope.check_stack(name).map_err(Failure::new)?;
    }
    moved::follow_cluster(context, cluster);
    let swarm = Swarm::connect(context, cluster)?;
    let mut lock = None;
    let mut plans = 0;
    let mut prepared = loop {
        let prepared = stack.prepare(&swarm, args.settings())?;
        if !args.take_over && is_of_cluster_file(&swarm, name, &prepared, role)? {
            return Err(Failure::new(format!("stack {name} is managed by the file of cluster `{cluster}`")).hint(
                "run `rmachine apply`, or choose another name with `-p`; if the file no longer lists the stack, add \
                 `--take-over`",
            ));
        }
        let has_work = review(&swarm, &stack, &prepared, args, out)?;
        if !has_work {
            return conclude(&swarm, name, &prepared, out);
        }
        if args.dry_run.is_set() {
            return Ok(ExitCode::SUCCESS);
        }
        if !args.yes && !ask("Deploy?")? {
            return Err(Failure::new("the stack was not deployed").hint("`--yes` skips the question"));
        }
        if lock.is_none() {
            lock = Some(prepared.lock()?);
        }
        if prepared.is_current()? {
            break prepared;
        }
        plans += 1;
        if plans == MAX_PLANS {
            return Err(Failure::new(format!("stack {name} keeps changing"))
                .hint("is something else updating its services?"));
        }
        eprintln!("Stack {name} has changed since the plan was made.");
    };
    prepared.perform(lock.as_ref().expect("the loop ends with the lock"))?;
    if args.take_over && role == Role::Admin {
        Applied::open(context, cluster)?.set(STACKS, name, None)?;
    }
    drop(lock);
    let has_pruned = args.prune && !prepared.surplus().is_empty();
    if prepared.has_changes() || has_pruned {
        say!("Stack {name} is deployed.");
        report_addresses(&swarm, name);
        return Ok(ExitCode::SUCCESS);
    }
    conclude(&swarm, name, &prepared, out)
}

impl Deploy {
    fn settings(&self) -> Settings {
        Settings {
            owner: Owner::Deploy,
            prune: self.prune,
            timeout: Duration::from_secs(self.timeout.into()),
            with_registry_auth: self.with_registry_auth,
            resolve: if self.pull { Resolve::Always } else { Resolve::Changed },
        }
    }
}

fn read(project: &Project) -> Result<Stack, Failure> {
    let read = project.read()?;
    let mut warnings = read.warnings;
    warnings.extend(read.unset.iter().map(|name| format!("the variable {name} is not set, so it is empty")));
    Ok(Stack { deployment: read.deployment, arguments: project.arguments(), warnings })
}

fn is_of_cluster_file(
    swarm: &Swarm<'_>,
    name: &str,
    prepared: &Prepared<'_>,
    role: Role,
) -> Result<bool, Failure> {
    match prepared.record().owner {
        // Up to 0.5.0, `apply` listed its stacks in a part of the store that only administrators can read.
        Owner::Unknown if role == Role::Admin && !prepared.is_new() => {
            Ok(Applied::open(swarm.context, swarm.cluster)?.list(STACKS)?.contains_key(name))
        }
        owner => Ok(owner == Owner::Apply),
    }
}

/// Prints the plan, and fails if it has problems. Returns whether there is anything to do.
fn review(
    swarm: &Swarm<'_>,
    stack: &Stack,
    prepared: &Prepared<'_>,
    args: &Deploy,
    out: &Printout,
) -> Result<bool, Failure> {
    let steps = steps(stack, prepared, args);
    let has_work = !steps.is_empty();
    let mut problems = prepared.problems.clone();
    if has_work {
        let effects = prepared.volume_effects()?;
        let article = if prepared.is_new() { "the new " } else { "" };
        out.heading(format_args!(
            "Plan for {article}stack {} on cluster {}:",
            stack.deployment.name, swarm.cluster
        ));
        steps.iter().for_each(|line| out.step(line));
        effects.iter().for_each(|effect| out.effect(format_args!("volume: {}", effect.describe())));
        if prepared.has_changes() {
            stack.deployment.notes.iter().for_each(|note| out.note(note));
        }
        let refusals = effects.iter().filter_map(|effect| effect.refusal(&args.start_empty));
        problems.extend(refusals.map(|refusal| failure::one_line(&refusal)));
        for name in args.start_empty.iter().filter(|name| !effects.iter().any(|it| it.accepts_flag_for(name)))
        {
            out.warning(format_args!("no volume `{name}` starts empty, so its flag has no effect"));
        }
    }
    prepared.notes.iter().for_each(|note| out.note(note));
    if !args.prune {
        prepared
            .surplus()
            .iter()
            .for_each(|name| out.note(format_args!("`--prune` would remove service {name}")));
    }
    stack.warnings.iter().chain(&prepared.warnings).for_each(|warning| out.warning(warning));
    if problems.is_empty() { Ok(has_work) } else { Err(project::refusal(problems)) }
}

fn steps(stack: &Stack, prepared: &Prepared<'_>, args: &Deploy) -> Vec<String> {
    let mut lines = Vec::new();
    if args.take_over && prepared.record().owner != Owner::Deploy && !prepared.is_new() {
        lines.push("take the stack over".to_owned());
    }
    if prepared.record().is_unfinished {
        lines.push("finish the deployment that has begun".to_owned());
    }
    if let builds @ [_, ..] = &stack.builds()[..] {
        lines.push(format!("build {}", builds.join(", ")));
    }
    for (line, differences) in prepared.changes() {
        lines.push(line);
        lines.extend(differences.iter().map(|difference| format!("  {difference}")));
    }
    if let names @ [_, ..] = &prepared.awaiting_builds()[..] {
        lines.push(format!("update {} if the build has changed", names.join(", ")));
    }
    if args.prune {
        lines.extend(prepared.surplus().iter().map(|name| format!("remove {name}")));
    }
    if lines.is_empty() && prepared.has_changes() {
        lines.push("store the configs and secrets that no service uses".to_owned());
    }
    lines
}

fn report_addresses(swarm: &Swarm<'_>, name: &str) {
    match addresses::report(swarm, name) {
        Ok(true) => ports::warn_of_closed(swarm.context, swarm.cluster),
        outcome => failure::warn(outcome.map(drop)),
    }
}

/// Ends a run that has had nothing to change. It fails if a service is down, because repeating a command must not turn
/// its failure into a success.
fn conclude(
    swarm: &Swarm<'_>,
    name: &str,
    prepared: &Prepared<'_>,
    out: &Printout,
) -> Result<ExitCode, Failure> {
    out.heading(format_args!("Stack {name} is up to date."));
    if !out.is_json() {
        report_addresses(swarm, name);
    }
    match &prepared.down()[..] {
        [] => Ok(ExitCode::SUCCESS),
        names => Err(Failure::new(format!("not all tasks of {} are running", names.join(", ")))
            .hint(format!("see `docker stack ps --no-trunc {name}`"))),
    }
}
