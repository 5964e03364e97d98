//! Keeps one [`Runner`] for each task that has an assignment or a container, and wakes the runner when the assignment
//! or the container changes.

mod create;
mod data;
mod plan;
mod runner;

use std::collections::BTreeMap;
use std::sync::Arc;

use engine_client::{Event, Request};
use engine_node_api::TASK_LABEL;
use swarm_api::TaskStatus;
use swarm_core::placement::plain::PLACED_LABEL;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::engine::Result;
use crate::{Agent, RETRY, retry};
use runner::{Input, Runner};

/// The actions of the engine events that change a task or a container's reservation. Events are filtered by action and
/// not by label, because the two kinds of container have different labels, and a label filter cannot match one label or
/// another.
const ACTIONS: &[&str] = &["create", "start", "update", "health_status", "die", "destroy"];

struct Supervisor<'a> {
    agent: &'a Arc<Agent>,
    /// The statuses that earlier agents reported. Each is kept until a runner takes over its task.
    reported: BTreeMap<String, TaskStatus>,
    inputs: BTreeMap<String, watch::Sender<Input>>,
    runners: JoinSet<()>,
}

/// Starts and wakes the runners of all tasks. Never returns.
pub(crate) async fn supervise(agent: &Arc<Agent>) {
    let reported = retry(|| agent.store.reports()).await;
    // Before the first read every container would look unassigned.
    let _ = agent.assignments.subscribe().wait_for(Option::is_some).await;
    let mut supervisor = Supervisor { agent, reported, inputs: BTreeMap::new(), runners: JoinSet::new() };
    loop {
        if let Err(error) = supervisor.follow_engine().await {
            tracing::debug!(%error, "waiting for the engine");
        }
        supervisor.set_engine_down(true);
        tokio::time::sleep(RETRY).await;
    }
}

impl Supervisor<'_> {
    fn set_engine_down(&self, down: bool) {
        self.agent.engine_down.send_if_modified(|known| std::mem::replace(known, down) != down);
    }

    /// Follows the engine's events until the engine disconnects.
    async fn follow_engine(&mut self) -> Result<()> {
        let engine = &self.agent.engine;
        let mut assignments = self.agent.assignments.subscribe();
        let request = Request::get("/events").with_filters(&[("type", &["container"]), ("event", ACTIONS)]);
        let mut events = engine.client.messages(&request).await?;
        let containers = engine.task_containers(None).await?;
        self.set_engine_down(false);
        self.distribute(containers.into_keys().collect());
        // Events were missed.
        self.agent.placed_changed.notify_one();
        self.inputs.values().for_each(|input| input.send_modify(|_| {}));
        loop {
            tokio::select! {
                _ = assignments.changed() => self.distribute(Vec::new()),
                Some(_) = self.runners.join_next() => self.distribute(Vec::new()),
                event = events.next() => match event? {
                    Some(event) => self.wake(&event),
                    None => return Ok(()),
                },
            }
        }
    }

    /// Sends each runner its current assignment, and starts runners for new assignments and for the tasks in `found`,
    /// whose containers were found in the engine.
    fn distribute(&mut self, found: Vec<String>) {
        let assignments = self.agent.assignments.borrow();
        let Some(assignments) = assignments.as_ref() else { return };
        self.inputs.retain(|_, input| !input.is_closed());
        for (task, input) in &self.inputs {
            let assignment = assignments.tasks.get(task);
            if input.borrow().assignment.as_ref() != assignment {
                input.send_modify(|input| input.assignment = assignment.cloned());
            }
        }
        for task in assignments.tasks.keys().chain(&found) {
            self.inputs.entry(task.clone()).or_insert_with(|| {
                let (sender, input) = watch::channel(Input {
                    assignment: assignments.tasks.get(task).cloned(),
                    exit_code: None,
                });
                let status = self.reported.remove(task).unwrap_or_default();
                let agent = self.agent.clone();
                self.runners
                    .spawn(Runner { agent, task: task.clone(), input, status, has_watched: false }.run());
                sender
            });
        }
    }

    fn wake(&self, event: &Event) {
        if event.attribute(PLACED_LABEL).is_some() && !event.action.starts_with("health_status") {
            self.agent.placed_changed.notify_one();
        }
        let Some(input) = event.attribute(TASK_LABEL).and_then(|task| self.inputs.get(task)) else { return };
        match event.action.split(':').next() {
            Some("die") => input.send_modify(|input| {
                input.exit_code = event.attribute("exitCode").and_then(|code| code.parse().ok())
            }),
            Some("start" | "destroy" | "health_status") => input.send_modify(|_| {}),
            _ => {}
        }
    }
}
