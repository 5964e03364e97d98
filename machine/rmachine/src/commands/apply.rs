//! `rmachine apply`: reads a cluster's file, observes the cluster, and performs the plan that `apply-core` computes. It
//! then observes and plans again, so a run succeeds only if a second run would change nothing.

mod addresses;
mod backups;
mod checks;
mod digests;
mod existing;
pub(super) mod export;
mod host;
mod input;
mod objects;
mod observe;
mod options;
mod ports;
mod restore;
mod stacks;
mod steps;
mod units;
mod users;
mod volumes;

use std::fs::{File, TryLockError};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use apply_core::{Kind, Note, Plan, Step};
use clap::Args;
use input::Input;
use machine_cluster::users::Role;
use machine_cluster::{cluster, kubernetes, moved, quorum, turn};
use machine_control::context::{Context, variable};
use machine_control::failure::Failure;
use machine_control::planner::{self, Consent};
use machine_types::MachineName;
use volumes::Consequences;

use crate::commands::force::DryRun;
use crate::commands::printout::Printout;
use crate::volumes::departure::DestroyVolumes;

/// The maximum number of planning rounds. Repairs take up to four rounds, and a new machine may need more because it
/// can reveal further differences from the file.
const MAX_PLANS: usize = 8;
const DEFAULT_TIMEOUT: u32 = 600;
/// How long to wait for replicas to return to a machine that has just restarted.
const SETTLE_SECONDS: u32 = 20;

/// Flags of `apply`.
#[derive(Debug, Args)]
pub(crate) struct Apply {
    /// File that describes the cluster
    #[arg(default_value = "cluster.yaml")]
    file: PathBuf,
    #[command(flatten)]
    dry_run: DryRun,
    /// Do not prompt for confirmation
    #[arg(long, short)]
    yes: bool,
    /// Remove what the file does not list, and replace machines that cannot
    /// be changed
    #[arg(long)]
    prune: bool,
    #[command(flatten)]
    destroy: DestroyVolumes,
    /// Let this new volume start empty in the place of another, or let a service
    /// start without this old one; may be repeated
    #[arg(long, value_name = "VOLUME")]
    start_empty: Vec<String>,
    /// Install the file's release even on a machine that has updated itself to a
    /// newer one
    #[arg(long)]
    allow_downgrade: bool,
    /// Rebuild a lost cluster: create the machines, restore the store and the
    /// volumes from the file's bucket, and then apply the rest
    #[arg(long, requires = "key", conflicts_with = "machines_only")]
    restore: bool,
    /// With --restore, the file with the private key of the backups
    #[arg(long, value_name = "FILE", requires = "restore")]
    key: Option<PathBuf>,
    /// With --restore, the backup of the store to use [default: the newest]
    #[arg(long, value_name = "URL", requires = "restore")]
    backup: Option<backup_core::Location>,
    /// With --restore, build a copy beside the original: it takes no floating
    /// address, and never writes to the bucket
    #[arg(long, requires = "restore")]
    rehearsal: bool,
    /// Confirm that the cluster does not exist yet. This allows erasing servers that
    /// run no cluster, and creating it beside a cluster of the same name
    #[arg(long)]
    new: bool,
    /// Apply only the machines, for example before a restore or `image push`
    #[arg(long)]
    machines_only: bool,
    /// Seconds to wait for each stack, each unit, and each step on a machine
    #[arg(long, default_value_t = DEFAULT_TIMEOUT, value_name = "SECONDS")]
    timeout: u32,
    /// Print the JSON Schema of the cluster file, for use in editors
    #[arg(long, exclusive = true)]
    schema: bool,
}

/// The state that all parts of one run need.
struct Run<'a> {
    context: &'a Context,
    args: &'a Apply,
    input: &'a Input,
    out: &'a Printout,
    cluster: &'a MachineName,
    timeout: Duration,
    /// Whether to leave out everything but the machines.
    machines_only: bool,
}

pub(crate) fn run(context: &Context, args: &Apply) -> Result<ExitCode, Failure> {
    if args.schema {
        say!("{:#}", host::schema()?);
        return Ok(ExitCode::SUCCESS);
    }
    let mut input = Input::read(&args.file)?;
    if args.rehearsal {
        restore::make_rehearsal(&mut input);
    }
    let input = &input;
    let cluster = &input.file.name;
    let timeout = Duration::from_secs(args.timeout.into());
    let out = &Printout::new(args.dry_run);
    let run = Run { context, args, input, out, cluster, timeout, machines_only: args.machines_only };
    scaled_timeout::set(requested_timeout(&run));
    check_access(&run)?;
    let _lock = if args.dry_run.is_set() { None } else { Some(lock(context, cluster)?) };
    if cluster::find(context, cluster)?.is_some() {
        // The store's members may have new addresses, or be behind a firewall that has yet to admit this workstation.
        moved::follow_cluster(context, cluster);
    }
    let _turn = if args.dry_run.is_set() { None } else { Some(turn::take(context, cluster, "apply")?) };
    let _keys = kubernetes::borrowed::keys(context, cluster);
    out.finish(match &args.key {
        Some(key) => restore::run(&run, key),
        None => converge(&run),
    })
}

/// Plans and performs until the cluster matches its file.
fn converge(run: &Run<'_>) -> Result<ExitCode, Failure> {
    let Run { args, cluster, .. } = run;
    let mut done = Vec::new();
    let mut unused_consents = Vec::from_iter(args.destroy.words.iter().chain(&args.start_empty));
    for _ in 0..MAX_PLANS {
        let (desired, observed) = observe::both_sides(run, &done)?;
        let plan = apply_core::plan(&desired, &observed, args.prune);
        if plan.steps.is_empty() {
            for word in unused_consents {
                eprintln!(
                    "warning: no step destroyed or created a volume `{word}`, so its flag had no effect"
                );
            }
            if done
                .iter()
                .any(|step| matches!(step, Step::Add(Kind::Stack, _) | Step::Update(Kind::Stack, _)))
            {
                machine_cluster::ports::warn_of_closed(run.context, cluster);
            }
            return conclude(run, &plan, !done.is_empty());
        }
        refuse_repetition(&plan, &done)?;
        let volumes = Consequences::of(run, &plan, &observed)?;
        unused_consents.retain(|word| !volumes.concerns(word));
        let stacks = stacks::Preview::of(run, &plan, observed.serving > 0)?;
        print(run, &plan, &volumes, &stacks, observed.machines.is_empty());
        volumes.check(run)?;
        stacks.check()?;
        if args.dry_run.is_set() {
            existing::check_in_dry_run(run, &plan)?;
        } else {
            checks::before_plan(run, &plan)?;
        }
        let mut question = planner::Plan::default();
        let declined = Failure::new("the plan was not applied").hint("`--yes` skips the question");
        question.always_ask("Apply this plan?", declined);
        if question.approve(Consent::new(args.yes, args.dry_run.is_set()))?.is_none() {
            return exit_code(run, plan.notes.iter().any(Note::is_problem));
        }
        steps::perform(run, &plan, &volumes, observed.voters - observed.serving)?;
        done.extend(plan.steps);
    }
    Err(Failure::new(format!("cluster `{cluster}` keeps changing"))
        .hint("is another workstation working on it?"))
}

/// Returns the longest timeout that the user has explicitly set, on the command line or in the cluster file. A long
/// timeout suggests a slow computer. The default of `--timeout` is ignored, because it is long only to allow for slow
/// pulls.
fn requested_timeout(run: &Run<'_>) -> Duration {
    let of_entries = run
        .input
        .file
        .groups
        .iter()
        .filter_map(|group| group.setting("timeout")?.values[0].parse::<u64>().ok());
    let own = if run.args.timeout == DEFAULT_TIMEOUT { Duration::ZERO } else { run.timeout };
    of_entries.map(Duration::from_secs).fold(own, Duration::max)
}

fn check_access(run: &Run<'_>) -> Result<(), Failure> {
    let cluster = run.cluster;
    if let Some(role) = machine_cluster::users::role(&run.context.store.cluster(cluster))
        && role != Role::Admin
    {
        return Err(Failure::new(role.refusal("`apply`", Role::Admin)));
    }
    if variable("RMACHINE_TOKEN").is_some() && !run.args.new && cluster::find(run.context, cluster)?.is_none()
    {
        return Err(Failure::new(format!(
            "RMACHINE_TOKEN is set, but there is no login to cluster `{cluster}`"
        ))
        .hint("run `rmachine cluster login` first; `--new` creates a new cluster instead"));
    }
    Ok(())
}

fn print(run: &Run<'_>, plan: &Plan, volumes: &Consequences, stacks: &stacks::Preview, is_new: bool) {
    let Run { out, cluster, .. } = run;
    out.heading(format_args!("Plan for {}cluster {cluster}:", if is_new { "the new " } else { "" }));
    plan.steps.iter().for_each(|step| out.step(step));
    volumes.lines().iter().chain(&stacks.lines).for_each(|line| out.effect(line));
    if plan.is_partial {
        out.effect("The rest can be planned only after that.");
    }
    plan.notes.iter().for_each(|note| out.note(note));
}

fn conclude(run: &Run<'_>, plan: &Plan, has_changed: bool) -> Result<ExitCode, Failure> {
    if plan.notes.contains(&Note::NoQuorum) {
        // The error from this call explains how to regain a quorum.
        quorum::require_majority(run.context, &cluster::load(run.context, run.cluster)?)?;
    }
    if !run.args.dry_run.is_set() {
        digests::publish(run)?;
    }
    let mut notes: Vec<String> = plan.notes.iter().map(ToString::to_string).collect();
    let mut has_problem = plan.notes.iter().any(Note::is_problem);
    if !run.machines_only {
        notes.extend(users::notes(run)?);
        notes.extend(stacks::unbuilt(run));
        let seconds = if run.args.restore && !run.args.dry_run.is_set() {
            // No step has waited for the restored services, which may first have to load their images from the bucket.
            eprintln!("Waiting for the restored services");
            run.args.timeout
        } else if has_changed {
            SETTLE_SECONDS
        } else {
            0
        };
        let problems = lasting_problems(run, seconds)?;
        has_problem |= !problems.is_empty();
        notes.extend(problems);
    }
    if notes.is_empty() && run.machines_only {
        run.out.heading(format_args!(
            "The machines of cluster {} match {}.",
            run.cluster,
            run.args.file.display()
        ));
    } else if notes.is_empty() {
        run.out.heading(format_args!("Cluster {} matches {}.", run.cluster, run.args.file.display()));
    }
    notes.iter().for_each(|note| run.out.note(note));
    exit_code(run, has_problem)
}

fn lasting_problems(run: &Run<'_>, seconds: u32) -> Result<Vec<String>, Failure> {
    for _ in 0..seconds {
        if objects::problems(run)?.is_empty() {
            return Ok(Vec::new());
        }
        run.context.cancel().check()?;
        std::thread::sleep(Duration::from_secs(1));
    }
    objects::problems(run)
}

fn exit_code(run: &Run<'_>, has_problem: bool) -> Result<ExitCode, Failure> {
    if has_problem {
        return Err(Failure::new(format!("{} cannot be applied in full", run.args.file.display()))
            .hint(format!("see the notes, and `rmachine status --cluster {}`", run.cluster)));
    }
    Ok(ExitCode::SUCCESS)
}

/// Fails if a plan repeats a step that this run has already performed, so that no machine is replaced twice. Steps that
/// create or label a machine may repeat, because an unfinished machine needs them again.
fn refuse_repetition(plan: &Plan, done: &[Step]) -> Result<(), Failure> {
    let mut once = plan.steps.iter().filter(|step| !matches!(step, Step::Create { .. } | Step::Label { .. }));
    match once.find(|step| done.contains(step)) {
        Some(step) => Err(Failure::new(format!("the step \"{step}\" has had no lasting effect"))
            .hint("is something else changing the cluster?")),
        None => Ok(()),
    }
}

/// Locks the cluster against a second run of `apply`. The steps take their own locks.
fn lock(context: &Context, cluster: &MachineName) -> Result<File, Failure> {
    let dir = context.store.root().join("locks");
    context.store.make_dir(&dir)?;
    let path = dir.join(format!("apply_{cluster}"));
    let failed = |error| Failure::because(format!("could not lock {}", path.display()), &error);
    let file = File::create(&path).map_err(failed)?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => {
            Err(Failure::new(format!("another `apply` is working on cluster `{cluster}`"))
                .hint("wait until it is done, and try again"))
        }
        Err(TryLockError::Error(error)) => Err(failed(error)),
    }
}

/// Parses the arguments of another command, from the words after its name.
fn arguments<T: Args>(words: impl IntoIterator<Item = impl Into<String>>) -> Result<T, Failure> {
    let command = T::augment_args(clap::Command::new("rmachine").no_binary_name(true));
    let words: Vec<String> = words.into_iter().map(Into::into).collect();
    let parsed = command.try_get_matches_from(words).and_then(|matches| T::from_arg_matches(&matches));
    parsed.map_err(|error| Failure::compat(error.to_string().trim_end()))
}
