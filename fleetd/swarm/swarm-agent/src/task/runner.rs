//! Drives one task by inspecting its container, taking the next step and reporting the result.
//!
//! A task with an overlay address is not stopped until two seconds after it was taken out of the load balancers. The
//! delay is fixed because other machines learn of the removal through their own watches and do not acknowledge it.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use engine_client::Request;
use http::{Method, StatusCode};
use swarm_api::agent::{Assignment, FINISHED_UNWATCHED, File};
use swarm_api::settings::ContainerSettings;
use swarm_api::{ContainerStatus, TaskState, TaskStatus};
use swarm_core::images::Need;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::plan::{self, Phase, Step};
use super::{create, data};
use crate::container::Container;
use crate::engine::{EngineError, Result, invalid};
use crate::volumes::{self, Moment};
use crate::{Agent, DRAIN, RETRY, images, network, retry};

/// How long to retry fetching a secret from the managers before the task fails.
const SECRET_TIMEOUT: Duration = Duration::from_secs(30);

/// What the agent passes to a task's runner: the task's current assignment, and its container's exit code.
#[derive(Clone)]
pub(super) struct Input {
    pub(super) assignment: Option<Assignment>,
    /// The exit code from the engine's event. It is saved because `docker rm -f` leaves no container to inspect.
    pub(super) exit_code: Option<i64>,
}

pub(super) struct Runner {
    pub(super) agent: Arc<Agent>,
    pub(super) task: String,
    pub(super) input: watch::Receiver<Input>,
    pub(super) status: TaskStatus,
    /// Whether this runner has seen the task before its container exited.
    pub(super) has_watched: bool,
}

impl Runner {
    /// Drives the task until it has neither an assignment nor a container.
    pub(super) async fn run(mut self) {
        loop {
            match self.step().await {
                Ok(ControlFlow::Continue(())) => {}
                Ok(ControlFlow::Break(())) => return self.agent.reports.forget(&self.task),
                Err(EngineError::Unavailable(_)) => sleep(RETRY).await,
                Err(error) => {
                    tracing::warn!(task = %self.task, %error, "engine call failed, retrying");
                    sleep(20 * RETRY).await;
                }
            }
        }
    }

    async fn step(&mut self) -> Result<ControlFlow<()>> {
        let Input { assignment, exit_code } = self.input.borrow_and_update().clone();
        let container = self.inspect().await?;
        let phase = container.as_ref().map(|container| Phase::of(&container.state));
        let phase = phase.or(exit_code.map(Phase::Exited)).unwrap_or(Phase::Missing);
        self.has_watched |= !matches!(phase, Phase::Exited(_));
        let step = plan::next_step(assignment.as_ref().map(|it| it.desired), self.status.state, phase);
        // The defaults are only placeholders: the plan never chooses a step that needs a missing assignment or
        // container.
        let assignment = assignment.unwrap_or_default();
        let container = container.unwrap_or_default();
        match step {
            Step::Create => {
                self.report(TaskState::Preparing);
                let result = self.create(&assignment).await;
                self.end_on_error(TaskState::Rejected, result)?;
            }
            Step::Start => {
                self.report(TaskState::Starting);
                let result = self.start(&assignment, &container).await;
                self.end_on_error(TaskState::Failed, result)?;
            }
            Step::Stop => self.stop(&assignment, &container).await?,
            Step::StopUnhealthy => self.stop_unhealthy(&container).await?,
            Step::Remove if container.id.is_empty() => return Ok(ControlFlow::Break(())),
            Step::Remove => self.agent.engine.remove(&container.id).await?,
            Step::Fail(error) => {
                if let Phase::Exited(code) = phase {
                    self.note_exit(code);
                }
                self.end(TaskState::Failed, error);
            }
            Step::Settle(state) => {
                self.report(state);
                if self.input.changed().await.is_err() {
                    return Ok(ControlFlow::Break(()));
                }
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Finds the task's container by its known id or by label, and records the container's status for the next report.
    async fn inspect(&mut self) -> Result<Option<Container>> {
        let engine = &self.agent.engine;
        let mut container = None;
        if let Some(known) = &self.status.container_status {
            container = engine.inspect(&known.container_id).await?;
        }
        if container.is_none()
            && let Some(id) = engine.task_containers(Some(&self.task)).await?.get(&self.task)
        {
            container = engine.inspect(id).await?;
        }
        if let Some(container @ Container { id, state, .. }) = &container {
            let pid = state.pid.into();
            let exit_code = state.exit_code.into();
            self.status.container_status = Some(ContainerStatus { container_id: id.clone(), pid, exit_code });
            self.status.port_status.ports = container.ports();
        }
        Ok(container)
    }

    async fn create(&mut self, assignment: &Assignment) -> Result<()> {
        let agent = &self.agent;
        let settings = ContainerSettings::of(&assignment.container).map_err(invalid)?;
        let prepare = async {
            let need = Need::of(&assignment.container);
            let auth = &assignment.registry_auth;
            let image = agent.images.ensure(&agent.engine, &need, auth).await?;
            data::fetch_files(agent, &settings).await?;
            let networks = network::wait_for(agent, assignment).await?;
            volumes::admit(agent, assignment, Moment::Create).await?;
            let reference = image.id.as_ref().unwrap_or(&assignment.container.image);
            volumes::require_former_data(agent, assignment, reference).await?;
            // The container of a task that was replaced could create a volume that has left this machine.
            if volumes::has_named(assignment) && !self.is_current(assignment).await {
                return Ok(None);
            }
            data::seed_volumes(agent, assignment, &settings).await?;
            Ok(Some((image, networks)))
        };
        let Some((image, networks)) = self.unless_cancelled(prepare).await?.flatten() else {
            sleep(RETRY).await;
            return Ok(());
        };
        let message = &mut self.status.message;
        message.truncate(message.find(plan::LOCAL_IMAGE).unwrap_or(message.len()));
        message.extend(image.pull_error.as_ref().map(|error| format!("{}{error}", plan::LOCAL_IMAGE)));
        let request = Request::post("/containers/create").with("name", &assignment.name);
        let _permit = agent.starts.acquire().await;
        let mut body = create::request(assignment, &settings, &networks)?;
        body.image = image.reference(&agent.engine, body.image).await?;
        match agent.engine.send(request, &body).await {
            // An earlier agent was killed, and its request to create this container is still in progress.
            Err(EngineError::Status(StatusCode::CONFLICT, error)) if error.contains(&assignment.name) => {
                Err(EngineError::Unavailable(error))
            }
            other => other.map(drop),
        }
    }

    async fn start(&self, assignment: &Assignment, container: &Container) -> Result<()> {
        let agent = &self.agent;
        let Container { id: container, image, .. } = container;
        let prepare = async {
            while self.has_stopping_predecessor(assignment).await? {
                sleep(RETRY).await;
            }
            network::wait_for(agent, assignment).await?;
            let mut files = Vec::new();
            for file in &assignment.files {
                files.push(self.fetch(file).await?);
            }
            let records = volumes::admit(agent, assignment, Moment::Start).await?;
            let turn = volumes::require_sole_writer(agent, assignment, image, &records).await?;
            let permit = (turn, agent.starts.acquire().await);
            // A machine that was cut off must not start a task that was replaced.
            Ok(self.is_current(assignment).await.then_some((files, permit)))
        };
        let Some((files, _permit)) = self.unless_cancelled(prepare).await?.flatten() else {
            sleep(RETRY).await;
            return Ok(());
        };
        if !files.is_empty() {
            let mut request = Request::new(Method::PUT, format!("/_node/containers/{container}/files"));
            for path in ContainerSettings::of(&assignment.container).map_err(invalid)?.writable_files {
                request = request.with("writable", &path);
            }
            agent.engine.send(request, &files).await?;
        }
        match agent.engine.call(Request::post(format!("/containers/{container}/start"))).await {
            Err(EngineError::Status(_, error)) => {
                let cause = images::platform_mismatch(&agent.engine, container, &error).await;
                Err(invalid(format!("{}: {error}", cause.as_deref().unwrap_or("starting container failed"))))
            }
            other => other.map(drop),
        }
    }

    /// Returns whether a quorum confirms the assignment, which came from a watch that may be behind.
    async fn is_current(&self, assignment: &Assignment) -> bool {
        let current = retry(|| self.agent.store.assignment(&self.task)).await;
        current.is_some_and(|current| current.desired == assignment.desired)
    }

    /// Returns whether an earlier task of the same slot is still stopping on this machine. The agent must check this
    /// itself, because the leader does not always wait for the earlier task. The leader may have forgotten that task,
    /// or may have replaced it while this machine was down.
    async fn has_stopping_predecessor(&self, assignment: &Assignment) -> Result<bool> {
        let slot = assignment.name.strip_suffix(&self.task).unwrap_or(&assignment.name);
        let running = self.agent.engine.running_tasks(slot).await?;
        let assignments = self.agent.assignments.borrow();
        let is_stopping = |task: &String| {
            let assignment = assignments.as_ref().and_then(|all| all.tasks.get(task));
            *task != self.task && assignment.is_none_or(|it| it.desired == TaskState::Shutdown)
        };
        Ok(running.keys().any(is_stopping))
    }

    async fn fetch(&self, file: &File) -> Result<engine_node_api::File> {
        let File { id, target, uid, gid, mode } = file.clone();
        let deadline = Instant::now() + SECRET_TIMEOUT;
        loop {
            match (self.agent.config.secrets)(self.task.clone(), id.clone()).await {
                Ok(bytes) => {
                    return Ok(engine_node_api::File {
                        target,
                        uid,
                        gid,
                        mode,
                        content: BASE64_STANDARD.encode(bytes),
                    });
                }
                Err(_) if Instant::now() < deadline => sleep(RETRY).await,
                Err(error) => return Err(invalid(format!("could not get the content of {target}: {error}"))),
            }
        }
    }

    async fn stop(&self, assignment: &Assignment, container: &Container) -> Result<()> {
        if self.status.state == TaskState::Running
            && assignment.networks.iter().any(|it| it.address.is_some())
        {
            sleep(DRAIN).await;
        }
        self.agent.engine.stop(&container.id, container.grace_seconds()).await
    }

    async fn stop_unhealthy(&mut self, container: &Container) -> Result<()> {
        const UNHEALTHY: &str = "dockerexec: unhealthy container";
        // The error takes the task out of the load balancers for the grace period.
        self.status.err = UNHEALTHY.into();
        self.agent.reports.add(&self.task, self.status.clone());
        self.agent.engine.stop(&container.id, container.grace_seconds()).await?;
        let error = match self.inspect().await?.map_or(0, |stopped| stopped.state.exit_code) {
            0 => UNHEALTHY.into(),
            code => format!("{}: {UNHEALTHY}", plan::exit_error(code.into())),
        };
        self.end(TaskState::Failed, error);
        Ok(())
    }

    /// Runs `work`, but cancels it and returns `None` if the task is to be shut down or loses its assignment.
    async fn unless_cancelled<T>(&self, work: impl Future<Output = Result<T>>) -> Result<Option<T>> {
        let mut input = self.input.clone();
        let is_cancelled =
            |input: &Input| input.assignment.as_ref().is_none_or(|it| it.desired == TaskState::Shutdown);
        tokio::select! {
            result = work => result.map(Some),
            _ = input.wait_for(is_cancelled) => Ok(None),
        }
    }

    /// Records the container's exit. The container counts as started, even if it exited too soon to be seen running.
    fn note_exit(&mut self, code: i64) {
        plan::set_message(&mut self.status.message, TaskState::Running);
        if let Some(container) = &mut self.status.container_status {
            container.pid = 0;
            container.exit_code = code;
        }
    }

    /// Ends the task if the engine rejected a call. An unanswered call is left to be retried.
    fn end_on_error(&mut self, state: TaskState, result: Result<()>) -> Result<()> {
        let Err(EngineError::Status(_, error)) = result else { return result };
        self.end(state, error);
        Ok(())
    }

    fn end(&mut self, state: TaskState, error: String) {
        tracing::info!(task = %self.task, %state, %error, "task ended");
        self.status.err = error;
        self.report(state);
    }

    /// Reports a new state. A task's state never moves backwards.
    fn report(&mut self, state: TaskState) {
        if state <= self.status.state {
            return;
        }
        self.status.state = state;
        self.status.timestamp = SystemTime::now().into();
        plan::set_message(&mut self.status.message, state);
        if state == TaskState::Complete && !self.has_watched {
            FINISHED_UNWATCHED.clone_into(&mut self.status.message);
        }
        self.agent.reports.add(&self.task, self.status.clone());
    }
}
