//! Copies the image of a task to the task's machine, as a manager.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::StatusCode;
use hyper::body::Frame;
use swarm_api::images::{is_id, marker};
use swarm_core::images::{Demand, Need, is_needed_by, is_needed_for_restore};
use tokio::sync::mpsc;

use super::PARALLEL_CALLS;
use crate::api::peer::streaming;
use crate::api::reply::{Reply, with_body};
use crate::swarm::error::status;
use crate::swarm::{Node, Result};

/// The interval between the empty lines that show the caller that its copy is still running.
pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// How long the search for an image waits for one engine.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);
/// How long this manager's copy of the state may lag behind the caller's assignments.
const CATCH_UP: Duration = Duration::from_secs(2);

/// The last line of the response: the id that the caller has now, nothing if no machine has the image, or an error.
pub(super) type Answer = Result<Option<String>, String>;

impl Node {
    async fn restores_with(&self, caller: &str, need: &Need) -> Result<bool> {
        let volumes = self.machine_store().read_volumes().await?;
        Ok(self.control.read(|state| Ok(is_needed_for_restore(state, &volumes, caller, need))).await?)
    }

    /// Answers a machine's request for an image. The copy ends when the caller disconnects.
    pub(in crate::swarm) async fn serve_image(&self, caller: &str, need: Need) -> Result<Reply> {
        let is_needed = self.control.until(Duration::ZERO, |state| is_needed_by(state, caller, &need));
        ensure!(
            tokio::time::timeout(CATCH_UP, is_needed).await.is_ok()
                || self.restores_with(caller, &need).await?,
            status(409, format!("machine {caller} has no task that needs the image {}", need.name))
        );
        let node = self.membership.api.node().context("this node is stopping")?;
        let caller = caller.to_owned();
        let (sender, lines) = mpsc::channel(1);
        tokio::spawn(async move {
            let heartbeats = async {
                while sender.send(Frame::data(Bytes::from_static(b"\n"))).await.is_ok() {
                    tokio::time::sleep(HEARTBEAT_INTERVAL).await;
                }
            };
            let answer: Answer = tokio::select! {
                provided = node.provide_image(&caller, &need) => provided.map_err(|error| format!("{error:#}")),
                () = heartbeats => return,
            };
            // If the caller is gone, the answer is no longer needed.
            let _ = sender.send(Frame::data(swarm_store::encode(&answer).into())).await;
        });
        Ok(with_body(StatusCode::OK, "application/json", streaming(lines, false)))
    }

    /// Copies an image to `machine`, and returns its id. Returns `None` if no machine that is up has it.
    pub(in crate::swarm) async fn provide_image(
        self: &Arc<Self>,
        machine: &str,
        need: &Need,
    ) -> Result<Option<String>> {
        let pushed = self.control.pushed_ids(&need.name).await?;
        let machines = self.control.last_seen(Demand::machines);
        let architecture =
            machines.iter().find(|(it, _)| it == machine).map(|(_, architecture)| architecture);
        let managers = self.membership.managers.borrow().clone();
        let others = machines.iter().map(|(it, _)| it.clone()).filter(|it| it != self.machine());
        let (managers, mut workers): (Vec<_>, Vec<_>) = others.partition(|it| managers.contains_key(it));
        let references = if !need.ids.is_empty() {
            need.ids.clone()
        } else if need.name.contains('@') {
            // Nothing proves that an image belongs to a registry's digest, so only managers are believed.
            workers.clear();
            vec![need.name.clone()]
        } else {
            pushed.clone()
        };

        // The nearest copy is taken. An image for another architecture is the last resort, which emulation may run.
        let mut outcome = Ok(None);
        let mut last_resort = Vec::new();
        for group in [vec![self.machine().to_owned()], managers, workers] {
            for ((id, its_architecture), holders) in self.find_images(group, &references).await {
                if references.len() > 1 && Some(&its_architecture) != architecture {
                    last_resort.push((id, holders));
                    continue;
                }
                outcome = self.deliver(need, &id, &holders, machine, pushed.contains(&id)).await;
                if outcome.is_ok() {
                    return outcome;
                }
            }
        }
        outcome?;
        if last_resort.is_empty() && !pushed.is_empty() && pushed == need.ids {
            // Up to 0.5.0, `image push` recorded the id that the workstation's Docker showed. With containerd's image
            // store, that is not the image's id on any machine, and only the name leads to the pushed image.
            let named =
                self.find_images(vec![self.machine().to_owned()], std::slice::from_ref(&need.name)).await;
            last_resort.extend(named.into_iter().map(|((id, _), holders)| (id, holders)));
        }
        match last_resort.first() {
            Some((id, holders)) => self.deliver(need, id, holders, machine, false).await,
            None => Ok(None),
        }
    }

    /// Copies an image. If `is_newest_push`, the copy also gets its name, unless another image on `machine` has it.
    async fn deliver(
        self: &Arc<Self>,
        need: &Need,
        id: &str,
        holders: &[String],
        machine: &str,
        is_newest_push: bool,
    ) -> Result<Option<String>> {
        let mut tags = vec![marker(&need.name, id)];
        if is_newest_push && image_copy::inspect(&self.engine_of(machine), &need.name).await?.is_none() {
            tags.push(need.name.clone());
        }
        self.copy_image(id, holders, machine, &tags).await?;
        Ok(Some(id.to_owned()))
    }

    /// Returns which of `machines` have the images, by id and architecture. A machine that does not answer has none.
    async fn find_images(
        self: &Arc<Self>,
        machines: Vec<String>,
        references: &[String],
    ) -> BTreeMap<(String, String), Vec<String>> {
        let mut calls = Vec::new();
        for machine in machines {
            for reference in references.iter().cloned() {
                let engine = self.engine_of(&machine).with_timeout(SEARCH_TIMEOUT);
                let machine = machine.clone();
                calls.push(
                    async move { (image_copy::inspect(&engine, &reference).await, machine, reference) },
                );
            }
        }
        let mut found = BTreeMap::<_, Vec<_>>::new();
        let mut answers = stream::iter(calls).buffer_unordered(PARALLEL_CALLS);
        while let Some((answer, machine, reference)) = answers.next().await {
            match answer {
                Ok(Some(image)) if image.id == reference || !is_id(&reference) => {
                    found.entry((image.id, image.architecture)).or_default().push(machine);
                }
                Ok(_) => {}
                Err(error) => tracing::info!(%machine, %error, "could not look for an image"),
            }
        }
        found
    }
}
