//! Performs the leader's plans for images. A pass runs when the services' images, the machines or the records of pushes
//! change, when an unused image's time is up, and after a failure. An idle cluster has no passes.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use access_core::images::Protected;
use anyhow::{Context as _, bail};
use engine_client::{Error, Request};
use futures_util::{StreamExt as _, stream};
use http::{Method, StatusCode};
use kv_client::{Txn, compare, op};
use serde::Deserialize;
use swarm_core::images::{Demand, Held, Observation, Pushed, Step, Upkeep};
use swarm_store::{Batch, Feed, keys};
use tokio::time::{Instant, sleep};

use super::PARALLEL_CALLS;
use crate::swarm::{Node, Result};

const DEFAULT_RETENTION: Duration = Duration::from_hours(24);
const SHORTEST_RETENTION: Duration = Duration::from_secs(1);
/// How long a pass waits after a change. Meanwhile, a deployment's tasks fetch their images, and so make the copies.
const SETTLE_TIME: Duration = Duration::from_secs(2);
/// The least time between two looks at a state that keeps changing.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const FIRST_RETRY: Duration = Duration::from_secs(2);
const LAST_RETRY: Duration = Duration::from_mins(10);
const PARALLEL_COPIES: usize = 2;

/// What one term as leader remembers.
struct Term {
    start: Instant,
    upkeep: Upkeep,
    /// The demand that the last pass has seen.
    demand: Demand,
    retention: Duration,
    /// How many copies to each machine have failed.
    failures: BTreeMap<String, u32>,
}

impl Node {
    /// Looks after the cluster's images until it is cancelled. Only the leader may call this.
    pub(crate) async fn keep_images(self: Arc<Self>) -> Infallible {
        let mut records = Feed::new(self.membership.cluster.client().clone(), keys::IMAGES);
        records.next().await;
        let mut term = Term {
            start: Instant::now(),
            upkeep: Upkeep::default(),
            demand: Demand::default(),
            retention: DEFAULT_RETENTION,
            failures: BTreeMap::new(),
        };
        let mut retry = None;
        loop {
            sleep(SETTLE_TIME).await;
            retry = match self.keep_images_once(&mut term).await {
                Ok(()) => None,
                Err(error) => {
                    tracing::warn!(error = %format!("{error:#}"), "could not look after the cluster's images");
                    Some(retry.map_or(FIRST_RETRY, |last: Duration| LAST_RETRY.min(2 * last)))
                }
            };
            let removal = term.upkeep.next_removal(term.retention);
            let delay = retry.or(removal.map(|time| time.saturating_sub(term.start.elapsed())));
            tokio::select! {
                () = self.control.until(CHECK_INTERVAL, |state| Demand::of(state) != term.demand) => {}
                _ = records.next() => {}
                () = sleep(delay.unwrap_or_default()), if delay.is_some() => {}
            }
        }
    }

    async fn keep_images_once(self: &Arc<Self>, term: &mut Term) -> Result<()> {
        term.demand = self.control.read(|state| Ok(Demand::of(state))).await?;
        let records = Batch::read(self.membership.cluster.client(), keys::IMAGES).await?;
        term.retention = retention(&records);
        let mut seen = Observation::default();
        seen.demand = term.demand.clone();
        // A machine with a full disk must not be chosen again and again.
        seen.demand.machines.sort_by_key(|(machine, _)| term.failures.get(machine).copied());
        seen.retention = term.retention;
        seen.now = term.start.elapsed();
        let may_remove = term.upkeep.next_removal(seen.retention).is_some_and(|time| time <= seen.now);
        seen.pushed = self.pushes(&records, may_remove).await?;
        let mut outcome = self.list_images(&seen.demand, &mut seen.engines).await;
        if seen.demand.pinned.is_empty() && seen.pushed.is_empty() {
            // Nothing needs a copy, so a machine that does not answer is not asked again and again.
            outcome = Ok(());
        }

        let plan = term.upkeep.plan(&seen);
        for (id, name) in &plan.missing {
            tracing::warn!(image = %name, %id, "no machine that is up has a pinned image");
        }
        let (copies, quick): (Vec<_>, Vec<_>) =
            plan.steps.into_iter().partition(|step| matches!(step, Step::Copy { .. }));
        for step in quick {
            outcome = outcome.and(self.perform_image_step(step).await);
        }
        let copy = |step: Step| async move { (self.perform_image_step(step.clone()).await, step) };
        let mut copies =
            stream::iter(Vec::from_iter(copies.into_iter().map(copy))).buffer_unordered(PARALLEL_COPIES);
        while let Some((copied, step)) = copies.next().await {
            if let (Err(_), Step::Copy { to, .. }) = (&copied, step) {
                *term.failures.entry(to).or_default() += 1;
            }
            outcome = outcome.and(copied);
        }
        outcome
    }

    /// Reads the records of pushes. Only if `may_remove` are all machines asked which names they use.
    async fn pushes(&self, records: &Batch, may_remove: bool) -> Result<Vec<Pushed>> {
        let mut pushes = Vec::new();
        for entry in &records.entries {
            let Some((name, architecture)) = entry.key.split_once('@') else { continue };
            let mut pushed = Pushed::default();
            pushed.name = name.to_owned();
            pushed.architecture = architecture.to_owned();
            pushed.id = String::from_utf8_lossy(entry.value.as_deref().unwrap_or_default()).into_owned();
            pushes.push(pushed);
        }
        if pushes.is_empty() {
            return Ok(pushes);
        }
        let mut of_units = Protected::default();
        for unit in self.membership.api.registry.snapshot().await?.units.values() {
            of_units.add_unit(&unit.options.to_text());
        }
        let mut protected = None;
        if may_remove {
            let collected = self.protected_images().await;
            protected =
                collected.inspect_err(|error| tracing::warn!(%error, "no pushed name is removed")).ok();
        }
        for pushed in &mut pushes {
            pushed.is_for_units = of_units.check(&pushed.name).is_err();
            pushed.is_protected = protected.as_ref().is_none_or(|names| names.check(&pushed.name).is_err());
        }
        Ok(pushes)
    }

    /// Adds the images of each machine that answers to `engines`. Returns the error of a machine that does not.
    async fn list_images(
        self: &Arc<Self>,
        demand: &Demand,
        engines: &mut BTreeMap<String, Held>,
    ) -> Result<()> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Image {
            id: String,
            repo_tags: Option<Vec<String>>,
        }
        let mut calls = Vec::new();
        for (machine, _) in demand.machines.iter().cloned() {
            let engine = self.engine_of(&machine);
            let request = Request::get("/images/json").with("all", "1");
            calls.push(async move { (machine, engine.json::<Vec<Image>>(&request).await) });
        }
        let mut outcome = Ok(());
        let mut answers = stream::iter(calls).buffer_unordered(PARALLEL_CALLS);
        while let Some((machine, images)) = answers.next().await {
            let listed = images.map(|images| {
                let held = images.into_iter().map(|image| (image.id, image.repo_tags.unwrap_or_default()));
                engines.insert(machine.clone(), held.collect());
            });
            let failed = || format!("could not list the images of {}", self.hostname_of(&machine));
            outcome = outcome.and(listed.with_context(failed));
        }
        outcome
    }

    async fn perform_image_step(self: &Arc<Self>, step: Step) -> Result<()> {
        match step {
            Step::Copy { id, from, to, tags } => {
                let copied = self.copy_image(&id, &from, &to, &tags).await;
                copied.with_context(|| format!("the image {id} for {}", self.hostname_of(&to)))
            }
            Step::Tag { machine, id, tag } => {
                let tagged = image_copy::tag(&self.engine_of(&machine), &id, &tag).await;
                tagged.with_context(|| format!("could not tag {tag} on {}", self.hostname_of(&machine)))
            }
            Step::Untag { machine, tag } => {
                match self
                    .engine_of(&machine)
                    .call(&Request::new(Method::DELETE, format!("/images/{tag}")))
                    .await
                {
                    Ok(_) => tracing::info!(image = %tag, %machine, "unused image removed"),
                    // A container still has the image, or a user has removed it.
                    Err(Error::Status(StatusCode::CONFLICT | StatusCode::NOT_FOUND, _)) => {}
                    Err(error) => {
                        bail!("could not remove {tag} from {}: {error}", self.hostname_of(&machine))
                    }
                }
                Ok(())
            }
            Step::Forget { name, architecture, id } => {
                let key = format!("{}{name}@{architecture}", keys::IMAGES);
                let unless_pushed_again = Txn::new().when([compare::value_is(key.clone(), id)]);
                self.membership.cluster.client().txn(unless_pushed_again.then([op::delete(key)])).await?;
                Ok(())
            }
            other => bail!("this manager cannot perform the step {other:?}"),
        }
    }
}

fn retention(records: &Batch) -> Duration {
    let entry =
        records.entries.iter().find(|it| Some(&*it.key) == keys::IMAGE_RETENTION.strip_prefix(keys::IMAGES));
    let Some(value) = entry.and_then(|entry| entry.value.as_ref()) else { return DEFAULT_RETENTION };
    let parsed = go_duration::parse(String::from_utf8_lossy(value).trim());
    let parsed =
        parsed.inspect_err(|error| tracing::warn!(key = keys::IMAGE_RETENTION, %error, "invalid duration"));
    parsed.unwrap_or(DEFAULT_RETENTION).max(SHORTEST_RETENTION)
}
