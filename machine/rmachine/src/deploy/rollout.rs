//! Performs a plan: creates what the services need, changes each service once its dependencies are ready, and waits
//! until all have settled. After a failure, [`super::undo`] takes the changes back.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use compose_core::{Deployment, FileKind, NAMESPACE_LABEL, Service};
use engine_client::Request;
use machine_control::failure::{self, Failure};
use serde_json::Value;
use swarm_api::{SECOND, Timestamp};

use super::observed::{Observed, file_ids, tasks_of};
use super::plan::{Action, Plan, is_in_the_way};
use super::progress::{Fault, Progress, RULED_OUT, State, has_ended};
use super::record::{Lock, Updated};
use super::swarm::{self, Swarm, id_of, items, name_of, text};
use super::undo::{self, Change};
use super::{Settings, evidence};

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// For how long the updates of an interrupted deployment still count as part of the deployment that continues it.
const RESUMPTION_PERIOD: i64 = 3600 * SECOND;

pub(super) struct Rollout<'a> {
    pub(super) swarm: &'a Swarm<'a>,
    pub(super) lock: &'a Lock,
    pub(super) deployment: &'a Deployment,
    pub(super) observed: &'a Observed,
    pub(super) plan: &'a Plan,
    pub(super) settings: &'a Settings,
}

/// Where one service is in a rollout.
enum Stage {
    /// It waits for its dependencies.
    Blocked,
    Followed(Box<Progress>),
    /// It does not change, and no change depends on it.
    Passed,
}

type FileIds = BTreeMap<(FileKind, String), String>;

impl Rollout<'_> {
    pub(super) fn perform(&self) -> Result<(), Failure> {
        if let Some(name) = self.plan.interrupted_migration(self.deployment, self.observed) {
            return Err(Failure::new(format!(
                "service {name} is still running, and its update would stop it halfway"
            ))
            .hint(format!(
                "repeat the command when it has finished, or stop it with `docker service rm {name}`"
            )));
        }
        self.lock.edit(self.swarm, |record| {
            record.owner = self.settings.owner;
            record.is_unfinished = true;
        })?;
        let mut changes = self.interrupted_changes();
        if let Err(failure) = self.advance(&mut changes) {
            return Err(self.go_back(failure, &changes));
        }
        for service in self.pruned().filter(|service| !is_in_the_way(&service["Spec"], self.deployment)) {
            self.swarm.remove("service", name_of(service), id_of(service))?;
        }
        failure::warn(self.remove_unused_files(true));
        self.lock.edit(self.swarm, |record| {
            record.is_unfinished = false;
            record.updated.clear();
        })
    }

    fn advance(&self, changes: &mut Vec<Change>) -> Result<(), Failure> {
        self.create_networks(changes)?;
        let ids = self.create_files()?;
        for service in self.pruned().filter(|service| is_in_the_way(&service["Spec"], self.deployment)) {
            changes.push(Change::service(name_of(service), Some(service), &self.observed.tasks));
            self.swarm.remove("service", name_of(service), id_of(service))?;
        }
        let mut stages: Vec<_> = self.deployment.services.iter().map(|_| Stage::Blocked).collect();
        let mut shown = BTreeSet::new();
        let began = Instant::now();
        loop {
            for (index, service) in self.deployment.services.iter().enumerate() {
                if matches!(stages[index], Stage::Blocked)
                    && self.may_start(service, &stages, began.elapsed())
                {
                    stages[index] = self.start(service, &self.plan.actions[index], &ids, changes)?;
                }
            }
            self.follow(&mut stages, began.elapsed(), &mut shown)?;
            let is_open = |stage: &Stage| match stage {
                Stage::Blocked => true,
                Stage::Followed(progress) => progress.state != State::Settled,
                Stage::Passed => false,
            };
            let is_starting =
                |stage: &Stage| matches!(stage, Stage::Followed(it) if it.state == State::Starting);
            let Some(open) = stages.iter().position(is_starting).or(stages.iter().position(is_open)) else {
                return Ok(());
            };
            if began.elapsed() >= self.settings.timeout {
                let seconds = self.settings.timeout.as_secs();
                let text = format!("is not ready, and the deployment has not finished within {seconds} s");
                let failure = self.explain(&self.deployment.services[open], Fault { text, task: None });
                return Err(failure.hint("`--timeout` waits longer"));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn pruned(&self) -> impl Iterator<Item = &Value> {
        let surplus = if self.settings.prune { &self.plan.surplus[..] } else { &[] };
        surplus.iter().filter_map(|name| self.observed.service(&self.deployment.name, name))
    }

    /// Returns the updates that an interrupted deployment has made, so that a failure takes them back too.
    fn interrupted_changes(&self) -> Vec<Change> {
        let now = crate::volumes::now();
        let change = |updated: &Updated| {
            let service = self.observed.service(&self.deployment.name, &updated.service)?;
            let is_recent = now.0.saturating_sub(updated.at.0) < RESUMPTION_PERIOD;
            let was_sent = service["Version"]["Index"] != updated.version;
            (is_recent && was_sent).then(|| Change::earlier_update(service))?
        };
        self.observed.record.updated.iter().filter_map(change).collect()
    }

    fn create_networks(&self, changes: &mut Vec<Change>) -> Result<(), Failure> {
        for network in
            self.deployment.networks.iter().filter(|it| !self.observed.networks.contains_key(&it.name))
        {
            let Some(spec) = &network.spec else { continue };
            let name = network.name.clone();
            say!("Creating network {name}");
            let created =
                self.swarm.change(&format!("create network {name}"), &swarm::creation("network", spec))?;
            changes.push(Change::Network { name, id: id_of(&created).to_owned() });
        }
        Ok(())
    }

    fn create_files(&self) -> Result<FileIds, Failure> {
        let mut ids: FileIds =
            self.observed.files.iter().map(|(key, it)| (key.clone(), id_of(it).to_owned())).collect();
        for file in &self.deployment.files {
            let key = (file.kind, file.name.clone());
            if let Some(spec) = &file.spec
                && !ids.contains_key(&key)
            {
                let what = format!("{} {}", file.kind.name(), file.name);
                say!("Creating {what}");
                let created =
                    self.swarm.change(&format!("create {what}"), &swarm::creation(file.kind.name(), spec))?;
                ids.insert(key, id_of(&created).to_owned());
            }
        }
        Ok(ids)
    }

    fn may_start(&self, service: &Service, stages: &[Stage], now: Duration) -> bool {
        service.dependencies.iter().all(|dependency| {
            let found = self.deployment.services.iter().zip(stages).find(|(it, _)| it.key == dependency.key);
            match found {
                Some((_, Stage::Blocked)) => false,
                Some((_, Stage::Followed(progress))) => progress.satisfies(dependency.condition, now),
                Some((_, Stage::Passed)) | None => true,
            }
        })
    }

    /// Returns whether the deployment must wait for a service that does not change.
    fn is_needed(&self, service: &Service) -> bool {
        let others = self.deployment.services.iter().zip(&self.plan.actions);
        let mut dependencies =
            others.filter(|(_, action)| **action != Action::Keep).flat_map(|(it, _)| &it.dependencies);
        self.observed.record.is_unfinished || dependencies.any(|it| it.key == service.key && it.is_required)
    }

    fn start(
        &self,
        service: &Service,
        action: &Action,
        ids: &FileIds,
        changes: &mut Vec<Change>,
    ) -> Result<Stage, Failure> {
        let name = &service.name;
        let old = self.observed.service(&self.deployment.name, name);
        let mut earlier = old.map(|old| self.observed.tasks_of(old)).unwrap_or_default();
        if self.observed.record.is_unfinished {
            // The interrupted deployment may have started the running tasks a moment ago.
            earlier.retain(has_ended);
        }
        let is_inherited = changes.iter().any(|change| change.is_about(name));
        let is_updated = *action != Action::Keep || is_inherited;
        let stage = Stage::Followed(Box::new(Progress::new(service.lifetime, is_updated, &earlier)));
        if *action == Action::Keep {
            return Ok(if self.is_needed(service) { stage } else { Stage::Passed });
        }
        let mut wanted = service.clone();
        wanted
            .set_file_ids(&|kind, name| ids.get(&(kind, name.to_owned())).cloned())
            .map_err(Failure::new)?;
        if let Action::Restart(_) = action {
            let count = &mut wanted.spec["TaskTemplate"]["ForceUpdate"];
            *count = (count.as_u64().unwrap_or(0) + 1).into();
        }
        self.lock.check(self.swarm)?;
        if !is_inherited {
            changes.push(Change::service(name, old, &self.observed.tasks));
        }
        self.send(&wanted, action, old)?;
        Ok(stage)
    }

    fn send(&self, wanted: &Service, action: &Action, old: Option<&Value>) -> Result<(), Failure> {
        let name = &wanted.name;
        let mut request = swarm::creation("service", &wanted.spec);
        match (action, old) {
            (Action::Replace(_), Some(old)) => {
                self.swarm.remove("service", name, id_of(old))?;
                say!("Creating service {name}");
            }
            (_, Some(old)) => {
                // An autoscaler may have changed the service since the plan.
                let present = self.swarm.find(&Request::get(format!("/services/{}", id_of(old))))?;
                let present =
                    present.ok_or_else(|| Failure::new(format!("service {name} was removed meanwhile")))?;
                self.note_update(name, &present, crate::volumes::now())?;
                say!("Updating service {name} (id: {})", id_of(old));
                request = swarm::update("service", &present, &wanted.spec);
            }
            (_, None) => say!("Creating service {name}"),
        }
        if self.settings.with_registry_auth {
            undo::add_registry_auth(&mut request, &wanted.spec)?;
        }
        let answer = self.swarm.change(&format!("deploy service {name}"), &request)?;
        items(&answer["Warnings"]).iter().for_each(|warning| eprintln!("warning: {name}: {}", text(warning)));
        Ok(())
    }

    fn note_update(&self, name: &str, present: &Value, at: Timestamp) -> Result<(), Failure> {
        let version = present["Version"]["Index"].as_u64().unwrap_or(0);
        self.lock.edit(self.swarm, |record| {
            record.updated.retain(|updated| updated.service != name);
            record.updated.push(Updated { service: name.to_owned(), version, at });
        })
    }

    /// Looks at the followed services, and reports what is new. `shown` has the lines that were printed.
    fn follow(
        &self,
        stages: &mut [Stage],
        now: Duration,
        shown: &mut BTreeSet<String>,
    ) -> Result<(), Failure> {
        let services = self.swarm.services()?;
        let all_tasks = self.swarm.current_tasks(&self.deployment.name)?;
        let is_coming_up =
            |stage: &Stage| matches!(stage, Stage::Followed(progress) if progress.is_coming_up());
        let coming_up: Vec<bool> = stages.iter().map(is_coming_up).collect();
        for (index, (wanted, stage)) in self.deployment.services.iter().zip(stages).enumerate() {
            let Stage::Followed(progress) = stage else { continue };
            let name = &wanted.name;
            let service = services.iter().find(|service| name_of(service) == name);
            let service =
                service.ok_or_else(|| Failure::new(format!("service {name} was removed meanwhile")))?;
            let tasks = tasks_of(&all_tasks, service);
            let is_lenient =
                coming_up.iter().enumerate().any(|(other, is_coming_up)| *is_coming_up && other != index);
            progress.observe(service, &tasks, now, is_lenient);
            let errors = tasks
                .iter()
                .filter(|task| progress.is_new(task))
                .filter_map(|it| it["Status"]["Err"].as_str());
            let mut lines: Vec<_> = errors.map(|error| format!("{name}: {error}")).collect();
            match &progress.state {
                State::Failed(fault) => return Err(self.explain(wanted, fault.clone())),
                State::Starting => {}
                _ if self.plan.actions[index] == Action::Keep => {}
                _ if !tasks.is_empty() && tasks.iter().all(has_ended) => {
                    lines.push(format!("{name} has finished"))
                }
                _ => lines.push(format!("{name} is running")),
            }
            lines.into_iter().filter(|line| shown.insert(line.clone())).for_each(|line| eprintln!("{line}"));
        }
        Ok(())
    }

    fn explain(&self, service: &Service, fault: Fault) -> Failure {
        let mut failure = Failure::new(format!("service {} {}", service.name, fault.text));
        if fault.text.contains("x509: certificate signed by unknown authority") {
            failure.hint = "give the machines the registry's CA; see docs/guides/proxies.md".into();
        } else if fault.text.contains("No such image") {
            failure.hint =
                "check the image's name; send an image of your own with `rmachine image push`, or give the \
                            machines your registry login with `with-registry-auth`"
                    .into();
        }
        if fault.text.contains(RULED_OUT) {
            failure.hint = "move the data first, for a volume with `rmachine volume move`".into();
        }
        failure.evidence = evidence::collect(self.swarm, &service.name, fault.task);
        failure
    }

    /// Reports a failure and takes the changes back. Returns the failure with which the command ends.
    fn go_back(&self, failure: Failure, changes: &[Change]) -> Failure {
        let stack = &self.deployment.name;
        if failure.code == Failure::INTERRUPTED {
            return failure.hint(format!("stack {stack} is partly deployed, and the same command continues"));
        }
        crate::commands::manual::with_commands(failure).report();
        let undone = undo::perform(self.swarm, self.lock, stack, changes, self.settings).and_then(|()| {
            failure::warn(self.remove_unused_files(false));
            self.lock.edit(self.swarm, |record| {
                record.owner = self.observed.record.owner;
                // What an interrupted deployment has added is still there.
                record.is_unfinished = self.observed.record.is_unfinished;
                record.updated.clear();
            })
        });
        match undone {
            Ok(()) => Failure::new(format!("the deployment of stack {stack} has failed, and was taken back")),
            Err(failure) => {
                failure.report();
                Failure::new(format!(
                    "the deployment of stack {stack} has failed, and could not be taken back in full"
                ))
                .hint(format!("see `docker stack ps {stack}`; the next deployment continues from this state"))
            }
        }
    }

    /// Removes the stack's configs and secrets that are named by their content, unless a service uses them or would use
    /// them after a rollback.
    fn remove_unused_files(&self, keeps_wanted: bool) -> Result<(), Failure> {
        let services = self.swarm.services()?;
        let specs = services.iter().flat_map(|service| [&service["Spec"], &service["PreviousSpec"]]);
        let used: BTreeSet<&str> = specs.flat_map(file_ids).collect();
        let stack = format!("{NAMESPACE_LABEL}={}", self.deployment.name);
        for kind in [FileKind::Config, FileKind::Secret] {
            let request = Request::get(format!("/{}s", kind.name())).with_filters(&[("label", &[&stack])]);
            for stored in self.swarm.list(&request)? {
                let name = name_of(&stored);
                let is_listed =
                    self.deployment.files.iter().any(|file| file.kind == kind && file.name == name);
                let existed = self.observed.files.contains_key(&(kind, name.to_owned()));
                let is_wanted = is_listed && (keeps_wanted || existed);
                let is_ours = stored["Spec"]["Labels"][compose_core::CONTENT_LABEL].is_string();
                if is_ours && !is_wanted && !used.contains(id_of(&stored)) {
                    self.swarm.remove(kind.name(), name, id_of(&stored))?;
                }
            }
        }
        Ok(())
    }
}
