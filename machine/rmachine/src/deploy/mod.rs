//! Deploys a Compose project on a cluster, for `rmachine deploy` and for the stacks of `rmachine apply`.
//!
//! [`project`] reads the files. [`Stack::prepare`] compares them with the swarm and changes nothing.
//! [`Prepared::perform`] builds the images, and lets [`rollout`] change the services in order. Every step can be
//! repeated, and what a later run must know is in the cluster, so any workstation can finish an interrupted deployment.
//!
//! The decisions are in [`plan`], [`problems`], [`progress`] and [`forecast`], which do no I/O. rmachine's test
//! `moto::deploy` runs whole deployments.

pub(crate) mod addresses;
mod evidence;
mod files;
pub(crate) mod forecast;
pub(crate) mod images;
mod observed;
mod plan;
mod problems;
mod progress;
pub(crate) mod project;
pub(crate) mod record;
mod rollout;
pub(crate) mod secrets;
pub(crate) mod swarm;
mod undo;
pub(crate) mod volumes;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::time::Duration;

use access_core::stacks::Scope;
use compose_core::Deployment;
use forecast::Effect;
use images::{Images, Resolve};
use machine_cluster::users;
use machine_control::context::Context;
use machine_control::credential;
use machine_control::failure::{self, Failure};
use machine_types::MachineName;
use observed::Observed;
use plan::{Action, Plan};
use record::{Lock, Owner, Record};
use rollout::Rollout;
use swarm::{Swarm, id_of, name_of, stack_of};
use uuid::Uuid;

/// A project that has been read and translated.
pub(crate) struct Stack {
    pub(crate) deployment: Deployment,
    /// The words between `docker compose` and `build` that select the project.
    pub(crate) arguments: Vec<OsString>,
    /// What the reader of the files has warned of.
    pub(crate) warnings: Vec<String>,
}

/// How a stack is deployed.
#[derive(Clone, Copy)]
pub(crate) struct Settings {
    pub(crate) owner: Owner,
    /// Whether services that the files no longer have are removed.
    pub(crate) prune: bool,
    /// How long the services may take to come up.
    pub(crate) timeout: Duration,
    /// Whether the machines get this workstation's logins to the images' registries.
    pub(crate) with_registry_auth: bool,
    /// When a registry is asked for the digest of an image whose service has no `pull_policy`.
    pub(crate) resolve: Resolve,
}

/// A stack that has been compared with a swarm.
pub(crate) struct Prepared<'a> {
    swarm: &'a Swarm<'a>,
    stack: &'a Stack,
    settings: Settings,
    /// The stack's deployment, with pinned images and with what is kept of the deployed services.
    deployment: Deployment,
    observed: Observed,
    plan: Plan,
    /// The directories that travel, or `None` if one of the problems is about them.
    files: Option<files::Files>,
    pub(crate) notes: Vec<String>,
    pub(crate) warnings: Vec<String>,
    /// The reasons why the plan cannot be performed.
    pub(crate) problems: Vec<String>,
}

impl Stack {
    /// Finds out what a deployment would change.
    pub(crate) fn prepare<'a>(
        &'a self,
        swarm: &'a Swarm<'a>,
        settings: Settings,
    ) -> Result<Prepared<'a>, Failure> {
        let mut deployment = self.deployment.clone();
        // The role `read` sees the names of secrets, so a name must not confirm a guessed password.
        deployment.salt_secret_names(Uuid::new_v4().as_bytes());
        let observed = Observed::of(swarm, &deployment)?;
        observed.reuse_files(swarm, &mut deployment)?;
        let mut notes = plan::keep_deployed(&mut deployment, &observed);
        let manager = swarm.manager();
        let mut problems = Vec::new();
        // A manager that is too old must not keep `apply` from planning its upgrade.
        let files = files::plan(swarm.context, swarm.cluster, &manager, &mut deployment)
            .inspect_err(|refusal| problems.extend(failure::one_line(refusal).lines().map(str::to_owned)))
            .ok();
        swarm.context.cancel().check()?;
        notes.extend(files.iter().flat_map(|files| &files.notes).cloned());
        let mut images = Images::new(swarm.context, swarm.cluster, &manager);
        images.with_registry_auth = settings.with_registry_auth;
        let warnings = images.resolve(&mut image_services(&mut deployment, &observed, settings.resolve))?;
        let plan = Plan::new(&deployment, &observed);
        let role = users::role(&swarm.context.store.cluster(swarm.cluster));
        problems.extend(problems::find(&deployment, &observed, &plan, settings.prune, role));
        if let Some(scope) = scope(swarm.context, swarm.cluster) {
            problems.extend(problems::beyond(&scope, &deployment, &observed, &plan));
        }
        Ok(Prepared {
            swarm,
            stack: self,
            settings,
            deployment,
            observed,
            plan,
            files,
            notes,
            warnings,
            problems,
        })
    }

    /// Returns the keys of the services whose images are built.
    pub(crate) fn builds(&self) -> Vec<&str> {
        self.deployment.services.iter().filter(|it| it.build.is_some()).map(|it| it.key.as_str()).collect()
    }
}

/// Returns the stacks that this workstation's user owns, or `None` if the user is not limited to some.
pub(crate) fn scope(context: &Context, cluster: &MachineName) -> Option<Scope> {
    credential::user(&context.store.cluster(cluster))?.scope
}

fn image_services<'a>(
    deployment: &'a mut Deployment,
    observed: &'a Observed,
    default: Resolve,
) -> Vec<images::Service<'a>> {
    let mut services = Vec::new();
    for service in &mut deployment.services {
        let resolve = match service.pull_policy.as_str() {
            "never" => Resolve::Never,
            "" | "missing" | "if_not_present" | "build" => default,
            _ => Resolve::Always,
        };
        services.push(images::Service {
            name: &service.key,
            deployed: observed.service(&deployment.name, &service.name).map(|it| &it["Spec"]),
            is_built: service.build.is_some(),
            spec: &mut service.spec,
            resolve,
        });
    }
    services
}

impl Prepared<'_> {
    pub(crate) fn record(&self) -> &Record {
        &self.observed.record
    }

    /// Returns whether the stack has no service yet.
    pub(crate) fn is_new(&self) -> bool {
        self.observed.services.iter().all(|service| stack_of(service) != Some(&self.deployment.name))
    }

    /// Returns the names of the stack's services that its files no longer have.
    pub(crate) fn surplus(&self) -> &[String] {
        &self.plan.surplus
    }

    /// Returns whether a service, a config or a secret differs from the files, or a deployment is unfinished.
    pub(crate) fn has_changes(&self) -> bool {
        let is_missing = |file: &compose_core::StoredFile| {
            file.spec.is_some() && !self.observed.files.contains_key(&(file.kind, file.name.clone()))
        };
        self.plan.changes_services()
            || self.files.is_none()
            || self.record().is_unfinished
            || self.deployment.files.iter().any(is_missing)
    }

    /// Returns a line for each service that changes, with the differences.
    pub(crate) fn changes(&self) -> Vec<(String, Vec<String>)> {
        self.deployment
            .services
            .iter()
            .zip(&self.plan.actions)
            .filter_map(|(it, action)| action.describe(it))
            .collect()
    }

    /// Returns the names of the services that change only if a build changes their image.
    pub(crate) fn awaiting_builds(&self) -> Vec<&str> {
        let services = self.deployment.services.iter().zip(&self.plan.actions);
        let kept =
            services.filter(|(it, action)| **action == Action::Keep && plan::is_built(it, &self.deployment));
        kept.map(|(service, _)| service.name.as_str()).collect()
    }

    /// Returns the names of the services that should run, and do not.
    pub(crate) fn down(&self) -> Vec<&str> {
        let deployed = self
            .deployment
            .services
            .iter()
            .filter_map(|it| self.observed.service(&self.deployment.name, &it.name));
        let is_down = |service: &&serde_json::Value| {
            !progress::is_job(&service["Spec"])
                && progress::tasks_up(service, &self.observed.tasks_of(service)).is_none()
        };
        deployed.filter(is_down).map(name_of).collect()
    }

    pub(crate) fn volume_effects(&self) -> Result<BTreeSet<Effect>, Failure> {
        let mut effects =
            volumes::effects(self.swarm, &self.deployment, &self.observed, &self.plan, self.settings.prune)?;
        let is_seeded = |volume: &str| self.files.iter().any(|files| files.seeded.contains(volume));
        effects.retain(|effect| !matches!(effect, Effect::StartsEmpty { volume } if is_seeded(volume)));
        Ok(effects)
    }

    /// Waits until no other command deploys the stack.
    pub(crate) fn lock(&self) -> Result<Lock, Failure> {
        Lock::take(self.swarm, &self.deployment.name)
    }

    /// Returns whether the stack's services and its record are still those that the plan was made for.
    pub(crate) fn is_current(&self) -> Result<bool, Failure> {
        let stack = &self.deployment.name;
        let versions = |services: &[serde_json::Value]| -> BTreeSet<String> {
            let own = services.iter().filter(|service| stack_of(service) == Some(stack));
            own.map(|service| format!("{} {}", id_of(service), service["Version"])).collect()
        };
        let record = Record::read(self.swarm, stack)?;
        let Record { owner, is_unfinished, .. } = self.record();
        let is_same_record = record.owner == *owner && record.is_unfinished == *is_unfinished;
        Ok(is_same_record && versions(&self.swarm.services()?) == versions(&self.observed.services))
    }

    /// Builds the images on the cluster, and plans again with them.
    pub(crate) fn build(&mut self) -> Result<(), Failure> {
        if self.stack.builds().is_empty() {
            return Ok(());
        }
        let manager = self.swarm.manager();
        let images = Images::new(self.swarm.context, self.swarm.cluster, &manager);
        let mut services = image_services(&mut self.deployment, &self.observed, self.settings.resolve);
        images.build(&self.stack.deployment.name, &self.stack.arguments, &mut services)?;
        self.observed = Observed::of(self.swarm, &self.deployment)?;
        self.plan = Plan::new(&self.deployment, &self.observed);
        Ok(())
    }

    /// Deploys the stack. After a failure, the services are as they were.
    pub(crate) fn perform(&mut self, lock: &Lock) -> Result<(), Failure> {
        if !self.problems.is_empty() {
            return Err(project::refusal(self.problems.clone()));
        }
        self.build()?;
        let manager = self.swarm.manager();
        let images = Images::new(self.swarm.context, self.swarm.cluster, &manager);
        self.files.iter().try_for_each(|files| files.send(|id, archive| images.store(id, archive)))?;
        let Self { swarm, deployment, observed, plan, settings, .. } = &*self;
        let outcome = Rollout { swarm, lock, deployment, observed, plan, settings }.perform();
        if outcome.as_ref().is_err_and(|failure| failure.code != Failure::INTERRUPTED) {
            failure::warn(self.name_first_copies());
        }
        outcome
    }

    /// Says how to renew the volumes that a failed deployment has filled, because their files may be why it has failed.
    fn name_first_copies(&self) -> Result<(), Failure> {
        let Some(files) = self.files.as_ref().filter(|files| !files.seeded.is_empty()) else { return Ok(()) };
        let records = volumes::records(self.swarm.context, self.swarm.cluster)?;
        for volume in records.iter().filter(|volume| files.seeded.contains(&volume.name)) {
            eprintln!(
                "note: volume {0} keeps its copy of your files; if you correct them, run `rmachine ssh {1} docker volume \
                 rm {0}` before you deploy again",
                volume.name, volume.hostname
            );
        }
        Ok(())
    }
}
