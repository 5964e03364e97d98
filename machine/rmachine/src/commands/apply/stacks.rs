//! Deploys the stacks of a cluster's file, using the same code as the machines' `docker stack deploy`.
//!
//! A swarm fills in the specs that it receives and never returns secrets, so its state cannot be compared with the
//! files. Instead, once a stack runs, `apply` stores a digest that covers the stack's files, its pushed images and its
//! services. Any change alters the digest, and a failed or interrupted deploy has no digest.

use std::collections::BTreeSet;

use apply_core::{Kind, Object, Plan, Step, file};
use machine_cluster::applied::{Applied, STACKS};
use machine_cluster::kv::eventually;
use machine_control::failure::Failure;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::Run;
use super::input::Input;
use super::observe::ANSWER_TIMEOUT;
use crate::manager::Manager;

pub(super) const NAMESPACE_LABEL: &str = "com.docker.stack.namespace";
const AUTOSCALE_LABEL: &str = "rmachine.autoscale.max";
const IMAGE_ID_LABEL: &str = "rmachine.image-id";
const DEPLOYED: &str = "deployed";

pub(super) struct Stack {
    name: String,
    files: Vec<String>,
    /// The `--resolve-image` and `--with-registry-auth` flags for `stack deploy`.
    flags: [String; 2],
    specs: Vec<(&'static str, Value)>,
    /// A message for each part of the files that a deploy ignores.
    ignored: Vec<String>,
}

impl Stack {
    fn read(entry: &file::Stack) -> Result<Self, String> {
        if let Some(path) = entry.files.iter().find(|path| path.contains(',')) {
            return Err(format!("`docker stack deploy` cannot read {path}, whose path has a comma"));
        }
        let checked = engine_cli::check_stack(&entry.name, &entry.files)?;
        Ok(Self {
            name: entry.name.clone(),
            files: entry.files.clone(),
            flags: [
                format!("--resolve-image={}", entry.resolve_image),
                format!("--with-registry-auth={}", entry.with_registry_auth),
            ],
            specs: checked.specs,
            ignored: checked.warnings,
        })
    }

    pub(super) fn object(&self) -> Object {
        Object::new(Kind::Stack, &self.name, DEPLOYED)
    }

    fn has(&self, service: &Value) -> bool {
        self.specs.iter().any(|(kind, spec)| *kind == "service" && spec["Name"] == service["Spec"]["Name"])
    }

    /// Returns the builds that `image push` has recorded for the stack's images.
    fn builds(&self, store: &Applied) -> Result<Vec<String>, Failure> {
        let mut ids = Vec::new();
        for (_, spec) in &self.specs {
            if let Some(image) = spec["TaskTemplate"]["ContainerSpec"]["Image"].as_str() {
                ids.extend(store.builds(image)?.into_values());
            }
        }
        Ok(ids)
    }

    /// Computes the stack's digest. `services` holds all services of the swarm.
    fn digest(&self, services: &[Value], builds: &[String]) -> String {
        let mut all = json!({ "files": self.specs, "flags": self.flags, "builds": builds });
        for service in services.iter().filter(|service| self.has(service)) {
            let mut spec = service["Spec"].clone();
            // A forced restart, a pushed image and an autoscaler do not contradict the files.
            spec["TaskTemplate"]["ContainerSpec"]["Labels"][IMAGE_ID_LABEL].take();
            spec["TaskTemplate"]["ForceUpdate"].take();
            if spec["Labels"][AUTOSCALE_LABEL].is_string() {
                spec["Mode"].take();
            }
            all["services"][name_of(service)] = spec;
        }
        all.sort_all_objects();
        hex::encode(Sha256::digest(all.to_string()))
    }
}

pub(super) fn read(input: &Input) -> Result<Vec<Stack>, Failure> {
    let entries = input.file.stacks.iter().flatten();
    entries
        .map(|entry| Stack::read(entry).map_err(|problem| input.at(&entry.at, Failure::new(problem))))
        .collect()
}

/// Returns a warning for everything that is ignored in the files of the stacks that `plan` deploys. A partial plan may
/// lead to the deployment of any stack.
pub(super) fn warnings(run: &Run<'_>, plan: &Plan) -> Vec<String> {
    let may_deploy_any = plan.is_partial && !run.machines_only;
    let mut warnings = Vec::new();
    for Stack { name, ignored, .. } in &run.input.stacks {
        let steps = [Step::Add(Kind::Stack, name.clone()), Step::Update(Kind::Stack, name.clone())];
        if may_deploy_any || steps.iter().any(|step| plan.steps.contains(step)) {
            warnings.extend(ignored.iter().map(|warning| format!("stack {name}: {warning}")));
        }
    }
    warnings
}

/// Returns all of the cluster's stacks. For each stack in the cluster file, also returns the deployed services that the
/// stack's files do not define.
pub(super) fn observe(run: &Run<'_>) -> Result<Vec<Object>, Failure> {
    let manager = Manager::of(run.context, run.cluster, &[])?;
    let services = manager.list("/services")?;
    let store = Applied::open(run.context, run.cluster)?;
    let digests = store.list(STACKS)?;
    let names: BTreeSet<&str> =
        services.iter().filter_map(stack_of).chain(digests.keys().map(String::as_str)).collect();
    let mut objects = Vec::new();
    for name in names {
        let stack = find(run, name);
        let is_deployed = match stack {
            Some(stack) => digests.get(name) == Some(&stack.digest(&services, &stack.builds(&store)?)),
            None => false,
        };
        objects.push(Object::new(Kind::Stack, name, if is_deployed { DEPLOYED } else { "" }));
        let Some(stack) = stack else { continue };
        let surplus =
            services.iter().filter(|service| stack_of(service) == Some(name) && !stack.has(service));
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
    if !run.input.stacks.iter().flat_map(|stack| &stack.specs).any(|(_, spec)| is_bound(spec)) {
        return Ok(Vec::new());
    }
    let mut services = manager(run)?.services_with_status()?;
    services.retain(|service| {
        let status = &service["ServiceStatus"];
        let is_down = status["RunningTasks"] == 0 && status["DesiredTasks"] != 0;
        is_down && is_bound(&service["Spec"]) && run.input.stacks.iter().any(|stack| stack.has(service))
    });
    Ok(services.iter().map(|service| name_of(service).to_owned()).collect())
}

/// Returns the specs of the services of one of the file's stacks.
pub(super) fn service_specs<'a>(run: &Run<'a>, name: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    let specs = find(run, name).into_iter().flat_map(|stack| &stack.specs);
    specs.filter(|(kind, _)| *kind == "service").map(|(_, spec)| spec)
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
    let manager = begin(run, name)?;
    let builds = stack.builds(&Applied::open(run.context, run.cluster)?)?;
    let mut words = vec!["stack", "deploy", "--detach=false"];
    words.extend(stack.files.iter().flat_map(|file| ["--compose-file", file]));
    words.extend(stack.flags.iter().map(String::as_str).chain([name]));
    manager.docker(run.context, &words, run.timeout)?;
    let digest = stack.digest(&manager.list("/services")?, &builds);
    set_digest(run, name, Some(digest))
}

pub(super) fn remove(run: &Run<'_>, name: &str) -> Result<(), Failure> {
    let manager = begin(run, name)?;
    manager.docker(run.context, &["stack", "rm", "--detach=false", "--", name], run.timeout)?;
    set_digest(run, name, None)
}

pub(super) fn remove_service(run: &Run<'_>, name: &str) -> Result<(), Failure> {
    manager(run)?.docker(run.context, &["service", "rm", name], run.timeout)
}

pub(super) fn stack_of(service: &Value) -> Option<&str> {
    service["Spec"]["Labels"][NAMESPACE_LABEL].as_str()
}

/// Prepares a deploy by storing an empty digest for the stack, and returns a swarm manager. The empty digest lets the
/// next run find the stack even if the deploy stops after creating only networks or secrets.
fn begin(run: &Run<'_>, name: &str) -> Result<Manager, Failure> {
    let manager = manager(run)?;
    set_digest(run, name, Some(String::new()))?;
    Ok(manager)
}

fn set_digest(run: &Run<'_>, name: &str, digest: Option<String>) -> Result<(), Failure> {
    Applied::open(run.context, run.cluster)?.set(STACKS, name, digest)
}

/// Connects to a swarm manager, and waits for it if necessary, since the swarm's leader may have just restarted.
pub(super) fn manager(run: &Run<'_>) -> Result<Manager, Failure> {
    eventually(run.context, ANSWER_TIMEOUT, || {
        let manager = Manager::of(run.context, run.cluster, &[])?;
        manager.list("/services").map(|_| manager)
    })
}

fn find<'a>(run: &Run<'a>, name: &str) -> Option<&'a Stack> {
    run.input.stacks.iter().find(|stack| stack.name == name)
}

fn name_of(service: &Value) -> &str {
    service["Spec"]["Name"].as_str().unwrap_or_default()
}
