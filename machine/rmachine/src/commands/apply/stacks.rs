//! The stacks of a cluster's file. [`crate::deploy`] compares them with the swarm and deploys them, as it does for
//! `rmachine deploy`.
//!
//! Compose reads a stack's files if it can. Otherwise the reader of `docker stack deploy` does, provided that it
//! understands everything in the files.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};

use apply_core::{Kind, Object, Plan, Step, file};
use compose_core::Deployment;
use machine_cluster::applied::{Applied, STACKS};
use machine_cluster::kv::eventually;
use machine_control::failure::{self, Failure};
use serde_json::Value;

use super::Run;
use super::input::Input;
use super::observe::ANSWER_TIMEOUT;
use crate::deploy::images::Resolve;
use crate::deploy::project::{self, INSTALL_HINT, Project, ReadError};
use crate::deploy::record::{Lock, Owner, Record};
use crate::deploy::swarm::{Swarm, name_of, stack_of};
use crate::deploy::{self, Settings, addresses};
use crate::manager::Manager;

const DEPLOYED: &str = "deployed";

pub(super) struct Stack {
    source: deploy::Stack,
    resolve: Resolve,
    with_registry_auth: bool,
    /// Whether this run has found that the services have the images that a build produces.
    has_its_builds: AtomicBool,
}

impl Stack {
    fn read(entry: &file::Stack, has_shares: bool) -> Result<Self, Failure> {
        let project = Project::of_stack(&entry.name, &entry.files);
        let (mut deployment, mut warnings) = match project.read() {
            // An empty password is more likely a job's missing secret than an intention.
            Ok(read) if !read.unset.is_empty() => {
                let name = &read.unset[0];
                return Err(Failure::new(format!(
                    "the variable {name} is not set; export it, add it to .env, or write ${{{name}:-}} if it may be empty"
                )));
            }
            Ok(read) => (read.deployment, read.warnings),
            Err(error) => read_without_compose(entry, has_shares, error)?,
        };
        for service in &mut deployment.services {
            let names_image = service.image != format!("{}-{}", entry.name, service.key);
            if service.build.is_some() && names_image && service.pull_policy != "build" {
                service.build = None;
                warnings
                    .push(format!("{} runs its `image`; `pull_policy: build` would build it", service.key));
            }
        }
        let resolve = match entry.resolve_image {
            "always" => Resolve::Always,
            "never" => Resolve::Never,
            _ => Resolve::Changed,
        };
        let source = deploy::Stack { deployment, arguments: project.arguments(), warnings };
        let has_its_builds = source.builds().is_empty().into();
        Ok(Self { source, resolve, with_registry_auth: entry.with_registry_auth, has_its_builds })
    }

    fn name(&self) -> &str {
        &self.source.deployment.name
    }

    pub(super) fn object(&self) -> Object {
        Object::new(Kind::Stack, self.name(), DEPLOYED)
    }

    fn specs(&self) -> impl Iterator<Item = &Value> {
        self.source.deployment.services.iter().map(|service| &service.spec)
    }

    pub(super) fn has_service(&self, name: &str) -> bool {
        self.specs().any(|spec| spec["Name"] == name)
    }

    fn settings(&self, run: &Run<'_>) -> Settings {
        let Self { resolve, with_registry_auth, .. } = *self;
        Settings {
            owner: Owner::Apply,
            prune: run.args.prune,
            timeout: run.timeout,
            with_registry_auth,
            resolve,
        }
    }

    /// Returns whether the swarm runs the stack as its files say.
    fn is_deployed(&self, run: &Run<'_>, swarm: &Swarm<'_>) -> Result<bool, Failure> {
        // A registry's newer image alone is no reason to deploy.
        let resolve = if matches!(self.resolve, Resolve::Never) { Resolve::Never } else { Resolve::Changed };
        let mut prepared = self.source.prepare(swarm, Settings { resolve, ..self.settings(run) })?;
        if prepared.has_changes() || prepared.record().owner == Owner::Deploy {
            return Ok(false);
        }
        if !run.args.dry_run.is_set() && !self.has_its_builds.load(Ordering::Relaxed) {
            // Only a build tells whether the sources have changed. If it fails, the deployment reports why.
            let _lock = prepared.lock()?;
            if prepared.build().is_err() || prepared.has_changes() {
                return Ok(false);
            }
            self.has_its_builds.store(true, Ordering::Relaxed);
        }
        Ok(true)
    }
}

/// Reads a stack's files as `docker stack deploy` does, after Compose has failed with `error`.
fn read_without_compose(
    entry: &file::Stack,
    has_shares: bool,
    error: ReadError,
) -> Result<(Deployment, Vec<String>), Failure> {
    let reasons = match engine_cli::check_stack(&entry.name, &entry.files) {
        Ok(mut checked) => {
            if has_shares {
                checked.accept_local_paths();
            }
            let reasons = checked.needs_compose;
            if reasons.is_empty() {
                return Ok((compose_core::from_stack_specs(&entry.name, &checked.specs), checked.warnings));
            }
            reasons
        }
        Err(problem) => vec![problem],
    };
    match error {
        ReadError::Refused(failure) => Err(failure),
        _ => Err(Failure::new(reasons.join("; "))
            .hint(format!("Compose reads more than rmachine alone: {INSTALL_HINT}"))),
    }
}

pub(super) fn read(input: &Input) -> Result<Vec<Stack>, Failure> {
    let has_shares = input.file.groups.iter().any(|group| group.setting("mount").is_some());
    let read = |entry: &file::Stack| {
        Stack::read(entry, has_shares).map_err(|mut failure| {
            let evidence = std::mem::take(&mut failure.evidence);
            let mut failure = input.at(&entry.at, failure);
            failure.evidence = evidence;
            failure
        })
    };
    input.file.stacks.iter().flatten().map(read).collect()
}

/// What a plan's deployments change in their stacks.
#[derive(Default)]
pub(super) struct Preview {
    pub(super) lines: Vec<String>,
    problems: Vec<String>,
}

impl Preview {
    /// `has_swarm` is false for a cluster that does not serve yet. A partial plan may lead to any stack's deployment.
    pub(super) fn of(run: &Run<'_>, plan: &Plan, has_swarm: bool) -> Result<Self, Failure> {
        let mut preview = Self::default();
        for stack in &run.input.stacks {
            let name = stack.name();
            let steps = [Step::Add(Kind::Stack, name.to_owned()), Step::Update(Kind::Stack, name.to_owned())];
            let is_planned = steps.iter().any(|step| plan.steps.contains(step));
            if is_planned && has_swarm && !plan.is_partial {
                // An earlier step may provide what the stack lacks, such as a network or a port.
                let is_first = plan.steps.iter().find(|it| !matches!(it, Step::Delete(Kind::Service, _)));
                preview.compare(run, stack, is_first.is_some_and(|step| steps.contains(step)))?;
            }
            if is_planned || (plan.is_partial && !run.machines_only) {
                let notes =
                    stack.source.deployment.notes.iter().map(|note| format!("note: stack {name}: {note}"));
                let warnings =
                    stack.source.warnings.iter().map(|warning| format!("warning: stack {name}: {warning}"));
                preview.lines.extend(notes.chain(warnings));
            }
        }
        Ok(preview)
    }

    fn compare(&mut self, run: &Run<'_>, stack: &Stack, is_first: bool) -> Result<(), Failure> {
        let name = stack.name();
        let swarm = swarm(run)?;
        let prepared = stack.source.prepare(&swarm, stack.settings(run))?;
        let changes = if prepared.is_new() { Vec::new() } else { prepared.changes() };
        for (line, differences) in changes {
            let details =
                if differences.is_empty() { String::new() } else { format!(" ({})", differences.join("; ")) };
            self.lines.push(format!("service: {line}{details}"));
        }
        self.lines.extend(prepared.notes.iter().map(|note| format!("note: stack {name}: {note}")));
        let mut warnings = prepared.warnings.clone();
        if prepared.record().owner == Owner::Deploy {
            warnings.push("`rmachine deploy` has managed it so far, and this file takes it over".to_owned());
        }
        let problems = if is_first { &mut self.problems } else { &mut warnings };
        problems.extend(prepared.problems.iter().cloned());
        self.lines.extend(warnings.iter().map(|warning| format!("warning: stack {name}: {warning}")));
        Ok(())
    }

    pub(super) fn check(self) -> Result<(), Failure> {
        if self.problems.is_empty() { Ok(()) } else { Err(project::refusal(self.problems)) }
    }
}

/// Returns a note for each stack whose sources a dry run cannot compare.
pub(super) fn unbuilt(run: &Run<'_>) -> Vec<String> {
    let unknown = run.input.stacks.iter().filter(|stack| !stack.has_its_builds.load(Ordering::Relaxed));
    unknown
        .map(|stack| {
            format!("a dry run does not build stack {}, whose sources may have changed", stack.name())
        })
        .collect()
}

/// Returns the cluster's stacks, except for unlisted ones that `rmachine deploy` manages. For each stack in the cluster
/// file, also returns the deployed services that the stack's files do not define.
pub(super) fn observe(run: &Run<'_>) -> Result<Vec<Object>, Failure> {
    let swarm = Swarm::connect(run.context, run.cluster)?;
    let services = swarm.services()?;
    let records = BTreeMap::from_iter(Record::all(&swarm)?);
    // Up to 0.5.0, `apply` stored a digest for each stack, which was empty during a deployment.
    let digests = Applied::open(run.context, run.cluster)?.list(STACKS)?;
    let owned = records.iter().filter(|(_, record)| record.owner == Owner::Apply).map(|(name, _)| name);
    let recorded = owned.chain(digests.keys()).map(String::as_str);
    let names: BTreeSet<&str> = services.iter().filter_map(stack_of).chain(recorded).collect();
    let mut objects = Vec::new();
    for name in names {
        let Some(stack) = find(run, name) else {
            if records.get(name).is_none_or(|record| record.owner != Owner::Deploy) {
                objects.push(Object::new(Kind::Stack, name, ""));
            }
            continue;
        };
        let is_deployed =
            digests.get(name).is_none_or(|digest| !digest.is_empty()) && stack.is_deployed(run, &swarm)?;
        objects.push(Object::new(Kind::Stack, name, if is_deployed { DEPLOYED } else { "" }));
        let surplus = services
            .iter()
            .filter(|service| stack_of(service) == Some(name) && !stack.has_service(name_of(service)));
        objects.extend(surplus.map(|service| Object::new(Kind::Service, name_of(service), "")));
    }
    Ok(objects)
}

/// Returns the file's services that keep their data in volumes, and have no running task.
pub(super) fn stranded(run: &Run<'_>) -> Result<Vec<String>, Failure> {
    let is_bound = |spec: &Value| {
        let restarts =
            spec["TaskTemplate"]["RestartPolicy"]["Condition"].as_str().is_none_or(|it| it == "any");
        let waits = match spec["Labels"]["rmachine.volumes"].as_str() {
            Some(policy) => policy == "wait",
            None => spec["Mode"]["Replicated"].is_object() && !volumes_of(spec).is_empty(),
        };
        restarts && waits
    };
    if !run.input.stacks.iter().flat_map(Stack::specs).any(is_bound) {
        return Ok(Vec::new());
    }
    let mut services = manager(run)?.services_with_status()?;
    services.retain(|service| {
        let status = &service["ServiceStatus"];
        let is_down = status["RunningTasks"] == 0 && status["DesiredTasks"] != 0;
        is_down
            && is_bound(&service["Spec"])
            && run.input.stacks.iter().any(|stack| stack.has_service(name_of(service)))
    });
    Ok(services.iter().map(|service| name_of(service).to_owned()).collect())
}

/// Returns the specs of the services of one of the file's stacks.
pub(super) fn service_specs<'a>(run: &Run<'a>, name: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    find(run, name).into_iter().flat_map(Stack::specs)
}

/// Returns the translation of one of the file's stacks.
pub(super) fn deployment<'a>(run: &Run<'a>, name: &str) -> Option<&'a Deployment> {
    find(run, name).map(|stack| &stack.source.deployment)
}

/// Returns whether a volume is filled from a directory of the workstation when it is created.
pub(super) fn is_filled(run: &Run<'_>, volume: &str) -> bool {
    let mut volumes = run.input.stacks.iter().flat_map(|stack| &stack.source.deployment.volumes);
    volumes.any(|it| it.name == volume && it.origin.as_ref().is_some_and(|origin| origin.exists))
}

/// Returns the named volumes that a service's spec mounts.
fn volumes_of(spec: &Value) -> BTreeSet<&str> {
    let mounts = spec["TaskTemplate"]["ContainerSpec"]["Mounts"].as_array().into_iter().flatten();
    let sources =
        mounts.filter(|mount| mount["Type"] == "volume").filter_map(|mount| mount["Source"].as_str());
    sources.filter(|source| !source.is_empty()).collect()
}

pub(super) fn deploy(run: &Run<'_>, name: &str) -> Result<(), Failure> {
    let stack = find(run, name).expect("only the file's stacks are deployed");
    let swarm = swarm(run)?;
    let lock = Lock::take(&swarm, name)?;
    let mut prepared = stack.source.prepare(&swarm, stack.settings(run))?;
    prepared.perform(&lock)?;
    stack.has_its_builds.store(true, Ordering::Relaxed);
    failure::warn(addresses::report(&swarm, name).map(drop));
    forget_digest(run, name)
}

pub(super) fn remove(run: &Run<'_>, name: &str) -> Result<(), Failure> {
    let swarm = swarm(run)?;
    let _lock = Lock::take(&swarm, name)?;
    swarm.manager().docker(run.context, &["stack", "rm", "--detach=false", "--", name], run.timeout)?;
    forget_digest(run, name)
}

pub(super) fn remove_service(run: &Run<'_>, name: &str) -> Result<(), Failure> {
    swarm(run)?.remove("service", name, name)
}

fn forget_digest(run: &Run<'_>, name: &str) -> Result<(), Failure> {
    Applied::open(run.context, run.cluster)?.set(STACKS, name, None)
}

fn swarm<'a>(run: &Run<'a>) -> Result<Swarm<'a>, Failure> {
    Ok(Swarm::new(run.context, run.cluster, manager(run)?))
}

/// Connects to a swarm manager, and waits for it if necessary, since the swarm's leader may have just restarted.
pub(super) fn manager(run: &Run<'_>) -> Result<Manager, Failure> {
    eventually(run.context, ANSWER_TIMEOUT, || {
        let manager = Manager::of(run.context, run.cluster, &[])?;
        manager.list("/services").map(|_| manager)
    })
}

fn find<'a>(run: &Run<'a>, name: &str) -> Option<&'a Stack> {
    run.input.stacks.iter().find(|stack| stack.name() == name)
}
