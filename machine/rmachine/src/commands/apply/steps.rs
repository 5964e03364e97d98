//! Performs a plan by calling the code of the equivalent command for each step. No command is forced, so the commands'
//! own quorum checks still apply.

use std::process::ExitCode;
use std::slice;

use apply_core::file::Group;
use apply_core::{Plan, Role, Step};
use machine_cluster::kv::{Kv, eventually};
use machine_cluster::{cluster, member, quorum, roles, turn};
use machine_control::confirm::Answer;
use machine_control::failure::{self, Failure};
use machine_control::machine::Machine;
use machine_core::quorum::Quorum;
use machine_types::MachineName;
use serde_json::{Value, json};

use super::observe::{ANSWER_TIMEOUT, fleet_id};
use super::volumes::Consequences;
use super::{Run, addresses, arguments, digests, objects, options};
use crate::aftermath::Aftermath;
use crate::commands::create::{self, Create};
use crate::commands::set::{self, Set};
use crate::commands::{power, reinstall, rm, upgrade};
use crate::image;
use crate::manager::Manager;
use crate::volumes::lost;

/// Performs the steps of a plan. `silent` is the number of voters that did not answer when the plan was made.
pub(super) fn perform(
    run: &Run<'_>,
    plan: &Plan,
    volumes: &Consequences,
    mut silent: usize,
) -> Result<(), Failure> {
    for (index, step) in plan.steps.iter().enumerate() {
        run.context.cancel().check()?;
        if !plan.is_partial {
            silent = wait_for_voters(run, silent)?;
        }
        eprintln!("[{}/{}] {step}", index + 1, plan.steps.len());
        let performed = volumes.evacuate(run, step).and_then(|left| {
            perform_one(run, step)?;
            left.settle(run.context)
        });
        if let Err(failure) = performed {
            let code = if failure.code == Failure::INTERRUPTED { failure.code } else { 1 };
            crate::commands::manual::with_commands(failure).report();
            return Err(Failure::new(format!("could not {step}"))
                .hint("the steps before it are done, and the same command continues")
                .code(code));
        }
        let adds_machines = |step: &Step| matches!(step, Step::Create { .. } | Step::Label { .. });
        if !plan.is_partial && adds_machines(step) && !plan.steps.get(index + 1).is_some_and(adds_machines) {
            lost::restore_on_new_machines(run.context, run.cluster);
        }
    }
    if !plan.is_partial {
        wait_for_voters(run, silent)?;
    }
    Ok(())
}

fn perform_one(run: &Run<'_>, step: &Step) -> Result<(), Failure> {
    let context = run.context;
    match step {
        Step::Start(names) => start(run, names),
        Step::Create { names, .. } => create_machines(run, names),
        Step::Join { name, role } => join(run, name, *role),
        Step::SetRole { name, role } => set_role(run, name, *role),
        Step::Label { name, labels } => set_on_node(run, name, "Labels", &json!(labels)),
        Step::Set { name, keys } => {
            set::run(context, &set_arguments(run, name, keys)?).map(drop)?;
            digests::update(run, name, keys)
        }
        Step::SetAndRestart { name, keys } => {
            set::for_restart(context, name, &set_arguments(run, name, keys)?)?;
            power::restart_all(context, slice::from_ref(name), Answer::Open.into(), true, run.timeout)
                .map(drop)
        }
        Step::Upgrade { name, to, .. } => {
            let mut words = vec![name.to_string(), format!("--timeout={}", run.args.timeout)];
            if group(run, name).release.as_ref().is_some_and(|(release, _)| release != image::CURRENT) {
                words.push(format!("--image={to}"));
            }
            upgrade::run(context, &arguments(words)?).map(drop)
        }
        Step::Reinstall { name, .. } => reinstall(run, name).map(drop),
        Step::Remove { name, .. } => remove(run, name).map(drop),
        Step::Add(kind, name) | Step::Update(kind, name) => objects::store(run, *kind, name),
        Step::Delete(kind, name) => objects::delete(run, *kind, name),
        _ => Err(Failure::new("this step is not supported")),
    }
}

fn create_machines(run: &Run<'_>, names: &[MachineName]) -> Result<(), Failure> {
    let group = group(run, &names[0]);
    let mut create = Create::of_group(&run.input.file, group, names)?;
    if group.setting("timeout").is_none() {
        create.timeout = create.timeout.max(run.timeout.as_secs());
    }
    create.cluster_address = create.cluster_address.or(addresses::of_first_machines(run)?);
    for name in names {
        create.from_file.options.insert(name.clone(), json!(digests::desired(run, name)).to_string());
    }
    create::run(run.context, &create.erasing(run.args.yes && run.args.prune)).map(drop)?;
    // Publish the digests now, because the storage path of a CI job may not outlast this run.
    failure::warn(digests::publish(run));
    Ok(())
}

pub(super) fn group<'a>(run: &Run<'a>, name: &MachineName) -> &'a Group {
    run.input.group_of(name).expect("only the file's machines are created or changed")
}

/// Builds the arguments for an `rmachine set` that changes the options in `keys` to the values in the file.
pub(super) fn set_arguments(run: &Run<'_>, name: &MachineName, keys: &[String]) -> Result<Set, Failure> {
    let present = run.context.store.load(name)?.host_options.engine_options;
    let mut words = vec![name.to_string()];
    for key in keys {
        if let Some((flag, values)) = set::engine::lists(&present).find(|(flag, _)| flag == key) {
            words.extend(set::engine::removals(flag, values));
        }
        let setting =
            group(run, name).settings.iter().find(|setting| options::canonical(&setting.flag) == *key);
        words.extend(setting.into_iter().flat_map(|setting| setting.words()));
    }
    arguments(words)
}

/// Waits until the store has a majority and at most `allowed` voters do not answer. Returns how many voters still do
/// not answer.
fn wait_for_voters(run: &Run<'_>, allowed: usize) -> Result<usize, Failure> {
    if cluster::find(run.context, run.cluster)?.is_none() {
        return Ok(0);
    }
    eventually(run.context, run.timeout, || {
        let quorum = voters(run)?;
        let silent = quorum.voters.len() - quorum.serving();
        if silent <= allowed && quorum.has_majority() {
            return Ok(silent);
        }
        Err(Failure::new("a manager has stopped answering, so the rest of the plan is not safe")
            .hint(format!("see `rmachine status --cluster {}`; the same command plans again", run.cluster)))
    })
}

fn voters(run: &Run<'_>) -> Result<Quorum, Failure> {
    Ok(quorum::observe(run.context, &cluster::load(run.context, run.cluster)?)?.quorum)
}

/// Starts machines. A machine that fails to start only causes a warning: the next plan sees it as down, and may not
/// need it.
fn start(run: &Run<'_>, names: &[MachineName]) -> Result<(), Failure> {
    failure::warn(power::start_all(run.context, names, run.timeout).map(drop));
    failure::warn(eventually(run.context, ANSWER_TIMEOUT, || {
        match voters(run)?.silent().into_iter().find(|name| names.contains(name)) {
            Some(name) => Err(Failure::new(format!("the kv of `{name}` does not answer"))),
            None => Ok(()),
        }
    }));
    Ok(run.context.cancel().check()?)
}

fn join(run: &Run<'_>, name: &MachineName, role: Role) -> Result<(), Failure> {
    let is_entered = cluster::load(run.context, run.cluster)?.members.contains_key(name);
    if is_entered && Kv::of(run.context, run.cluster)?.status(name).is_ok() {
        return member::finish_joining(run.context, run.cluster, &Machine::load(run.context, name)?);
    }
    let mut words = vec!["join", name.as_str(), "--role", noun(role)];
    if let Some(address) = run.input.group_of(name).and_then(|group| group.setting("cluster-address")) {
        words.extend(["--cluster-address", &address.values[0]]);
    }
    objects::cluster_command(run, words)
}

fn set_role(run: &Run<'_>, name: &MachineName, role: Role) -> Result<(), Failure> {
    set_on_node(run, name, "Role", &noun(role).into())?;
    let machine = Machine::load(run.context, name)?;
    eventually(run.context, run.timeout, || {
        let has_followed = match voters(run)?.voters.iter().find(|voter| voter.machine.as_ref() == Some(name))
        {
            Some(voter) => role == Role::Manager && voter.serves,
            None => role == Role::Worker && roles::reports_demotion(&machine),
        };
        has_followed.then_some(()).ok_or_else(|| {
            Failure::new(format!("`{name}` has not become a {}", noun(role)))
                .hint(format!("see `rmachine ssh {name} sudo journalctl -u fleet.service`"))
        })
    })
}

/// Sets a field of a machine's swarm node. The request is retried, because the swarm lists a new machine a moment later
/// than fleet does.
fn set_on_node(run: &Run<'_>, name: &MachineName, field: &str, value: &Value) -> Result<(), Failure> {
    let id = fleet_id(run.context, &cluster::load(run.context, run.cluster)?, name);
    let id = swarm_api::node_id(&id.ok_or_else(|| Failure::new(format!("`{name}` is not a member")))?);
    eventually(run.context, ANSWER_TIMEOUT, || {
        Manager::of(run.context, run.cluster, &[])?.set_on_node(&id, field, value.clone())
    })
}

fn reinstall(run: &Run<'_>, name: &MachineName) -> Result<ExitCode, Failure> {
    // `reinstall` has no `--files-dir`, so it gets the translated config.
    let mut entries = run.input.file.groups.iter().zip(&run.input.options);
    let (_, options) = entries.find(|(group, _)| group.names.contains(name)).expect("the file lists it");
    let failed = |error| Failure::because("could not write a temporary file", &error);
    let config = tempfile::NamedTempFile::new().map_err(failed)?;
    std::fs::write(&config, &options["ignition"]).map_err(failed)?;
    let flag = format!("--ignition={}", config.path().display());
    reinstall::run_evacuated(run.context, &arguments([name.as_str(), "-y", &flag])?)
}

fn remove(run: &Run<'_>, name: &MachineName) -> Result<ExitCode, Failure> {
    // Dropping `_turn` publishes the removal, before a new machine takes the name.
    let _turn = turn::take(run.context, run.cluster, "apply")?;
    let aftermath = Aftermath::of(run.context, slice::from_ref(name));
    let code = rm::remove_confirmed(run.context, name)?;
    aftermath.settle(run.context, Answer::Yes);
    Ok(code)
}

pub(super) fn noun(role: Role) -> &'static str {
    if role == Role::Manager { "manager" } else { "worker" }
}
