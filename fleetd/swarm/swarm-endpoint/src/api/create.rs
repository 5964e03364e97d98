//! `docker create`: finds out what the container needs, chooses its machine, and creates it there.

use std::collections::BTreeSet;
use std::sync::Arc;

use http::StatusCode;
use serde_json::{Value, json};
use swarm_api::ApiError;
use swarm_core::placement::Reservation;

use super::call::field;
use super::survey::{self, ids};
use super::{Call, images, networks, transfer, volumes};
use crate::client::Request;
use crate::engine::Engine;
use crate::engines::{Engines, query_all};
use crate::inventory::check_name_is_free;
use crate::schedule::{self, CPUS_LABEL, Config, Expression, Needs, PLACED_LABEL, Usage};
use crate::{Endpoint, Result};

/// The CPU weight of a container that reserves all CPUs of its machine.
const FULL_SHARES: i64 = 1024;

const COPY_BY_HAND: &str = "`docker save IMAGE | docker load` copies it to all machines";

/// A container that is to be created.
struct Order {
    request: Request,
    document: Value,
    config: Config,
    needs: Needs,
    /// The machines that have the image.
    holders: BTreeSet<String>,
    /// The machine and the id of an image that is in no registry, if other machines may get a copy.
    original: Option<(Arc<Engine>, String)>,
}

enum Attempt {
    Created(Value),
    LacksImage(Arc<Engine>),
}

pub(super) async fn create(mut call: Call<'_>) -> Result {
    let endpoint = call.endpoint;
    let mut order = Order::read(&call)?;
    let engines = endpoint.engines.current().await;
    order.locate_objects(&endpoint.engines).await?;
    order.locate_image(&endpoint.engines).await?;
    // A second attempt considers only machines that have the image, so there is no third.
    let mut created = loop {
        match endpoint.engines.with_name(order.name(), order.attempt(endpoint, &engines)).await? {
            Attempt::Created(created) => break created,
            Attempt::LacksImage(engine) => order.fetch(&engines, &engine).await,
        }
    };
    if order.wants_rescheduling() {
        warn(
            &mut created,
            "containers are not rescheduled when their machine fails: use `docker service create` for that",
        );
    }
    call.reply(StatusCode::CREATED, created).await
}

fn warn(created: &mut Value, warning: &str) {
    let warnings = field(created, "Warnings");
    *warnings = warnings.as_array().into_iter().flatten().cloned().chain([warning.into()]).collect();
}

impl Order {
    fn read(call: &Call<'_>) -> Result<Self> {
        let (mut document, mut config) = call.document::<Config>()?;
        if config.image.is_empty() {
            return Err(ApiError::bad_request("no image is given: the field Image is required"));
        }
        let expressions = Expression::extract(&mut config.env, &mut config.labels)?;
        if config.host_config.cpu_shares > 0 {
            config.labels.insert(CPUS_LABEL.to_owned(), config.host_config.cpu_shares.to_string());
        }
        let usage = Usage::of(&config.host_config, &config.labels);
        if usage.reservation != Reservation::default() {
            config.labels.insert(PLACED_LABEL.to_owned(), "true".to_owned());
        }
        *field(&mut document, "Env") = json!(config.env);
        *field(&mut document, "Labels") = json!(config.labels);
        let needs = Needs { usage, expressions, ..Needs::default() };
        Ok(Self {
            request: call.request.clone(),
            document,
            config,
            needs,
            holders: BTreeSet::new(),
            original: None,
        })
    }

    fn name(&self) -> &str {
        self.request.parameter("name").trim_start_matches('/')
    }

    fn wants_rescheduling(&self) -> bool {
        self.config.env.iter().any(|it| it == "reschedule:on-node-failure")
            || self
                .config
                .labels
                .get("com.docker.swarm.reschedule-policies")
                .is_some_and(|it| it.contains("on-node-failure"))
    }

    /// Finds the machines that have the new container's dependencies: other containers, networks and volumes. Records
    /// those machines as required or preferred for the placement.
    async fn locate_objects(&mut self, engines: &Engines) -> Result {
        // Turn a 404 into a 400, because clients interpret a 404 as a missing image and try to pull it.
        let invalid =
            |error: ApiError| if error.status == 404 { ApiError::bad_request(error) } else { error };
        for name in self.config.dependencies() {
            let (engine, _) = engines.container(name).await.map_err(invalid)?;
            self.needs.required.push((format!("the container {name}"), [engine.id.clone()].into()));
        }
        for name in self.config.networks() {
            let found = networks::find(engines, name, &Request::default()).await.map_err(invalid)?;
            if !networks::spans_machines(&found[0].1) {
                self.needs.required.push((format!("the network {name}"), ids(&found)));
            }
        }
        for name in self.config.volumes() {
            let (scope, plain) = engines.scope(name).await.map_err(invalid)?;
            if plain != name {
                self.needs.required.push((format!("the volume {name}"), [scope[0].id.clone()].into()));
                continue;
            }
            let copies =
                query_all(&scope, &Request::get(format!("/volumes/{name}"))).await.unwrap_or_default();
            self.needs.preferred.push(ids(&copies));
            if copies.iter().all(|(_, volume)| volumes::is_local(volume)) {
                let holders = volumes::holders(name, &copies, &engines.known()).await;
                self.needs.volumes.push((name.to_owned(), holders));
            }
        }
        Ok(())
    }

    /// Finds the machines that have the image. If no machine has it, the response is 404, and the client then pulls the
    /// image with its credentials. An image that did not come from a registry is never pulled, since the registry may
    /// have an unrelated image of the same name. It is copied instead, if a trusted machine has it.
    async fn locate_image(&mut self, engines: &Engines) -> Result {
        let found = images::find(engines, &self.config.image).await?;
        self.holders = ids(&found);
        self.needs.architectures = match self.request.parameter("platform") {
            "" => found.iter().map(|(_, image)| image.architecture.clone()).collect(),
            platform => platform.split('/').map(str::to_owned).collect(),
        };
        let (engine, image) = &found[0];
        if !image.repo_digests.is_empty() {
            return Ok(());
        }
        // The engines of a classic swarm have no leader that would remove the copies.
        if images::is_trusted(engine, &self.config.image) && !engine.is_listed() {
            self.original = Some((Arc::clone(engine), image.id.clone()));
        } else {
            self.require_image(COPY_BY_HAND);
        }
        Ok(())
    }

    fn require_image(&mut self, remark: &str) {
        self.needs
            .required
            .push((format!("the image {} ({remark})", self.config.image), self.holders.clone()));
    }

    async fn fetch(&mut self, engines: &[Arc<Engine>], engine: &Engine) {
        let Some((sender, id)) = self.original.take() else { return self.pull(engines, engine).await };
        match engine.copy_image(&sender, &self.config.image, &id).await {
            Ok(()) => {
                // The copy does not get the name, under which it would outlive the next build.
                *field(&mut self.document, "Image") = id.into();
                self.holders = [engine.id.clone(), sender.id.clone()].into();
                self.require_image(COPY_BY_HAND);
            }
            Err(error) => self.require_image(&format!("the copy failed: {}", engine.blame(error))),
        }
    }

    async fn pull(&mut self, engines: &[Arc<Engine>], engine: &Engine) {
        match transfer::pull(engines, engine, &self.config.image, &self.request).await {
            Ok(()) => {
                self.holders.insert(engine.id.clone());
                self.require_image("`docker pull` brings it to all machines");
            }
            Err(error) => self.require_image(&format!("the pull failed: {}", engine.blame(error))),
        }
    }

    async fn attempt(&self, endpoint: &Endpoint, engines: &[Arc<Engine>]) -> Result<Attempt> {
        let _turn = endpoint.placing.lock().await;
        let with_images = self.needs.expressions.iter().any(Expression::concerns_images);
        let machines = survey::machines(engines, with_images).await;
        let lists =
            engines.iter().cloned().zip(machines.iter().map(|it| Arc::clone(&it.containers))).collect();
        check_name_is_free(&lists, self.name())?;
        let index = schedule::choose(&machines, &self.needs, endpoint.engines.settings()?, rand::random())?;
        let engine = Arc::clone(&engines[index]);
        if !self.holders.contains(&engine.id) {
            return Ok(Attempt::LacksImage(engine));
        }
        let mut created = engine.query(&self.request_for(&machines[index])).await?;
        if let Some(volume) = self.needs.absent_volume(&machines, index) {
            let machine = &machines[index].info.name;
            warn(
                &mut created,
                &format!("the volume {volume} starts empty on {machine}: its data is on another machine"),
            );
        }
        engine.containers().await;
        Ok(Attempt::Created(created))
    }

    /// Translates the request for one engine, which does not understand `MACHINE/NAME`.
    fn request_for(&self, machine: &schedule::Machine) -> Request {
        let mut request = self.request.clone();
        request.headers.remove(super::login::HEADER);
        let mut document = self.document.clone();
        let prefix = format!("{}/", machine.info.name);
        let host = field(&mut document, "HostConfig");
        for name in ["Binds", "Mounts", "Links", "VolumesFrom", "NetworkMode", "PidMode", "IpcMode"] {
            strip_machine(field(host, name), &prefix);
        }
        if let cpus @ 1.. = self.config.host_config.cpu_shares {
            *field(host, "CpuShares") =
                (cpus.saturating_mul(FULL_SHARES) / i64::from(machine.info.cpus.max(1))).max(2).into();
        }
        if let Some(Value::Object(networks)) = document.pointer_mut("/NetworkingConfig/EndpointsConfig") {
            let plain =
                |(name, settings): (String, Value)| (name.trim_start_matches(&prefix).to_owned(), settings);
            *networks = std::mem::take(networks).into_iter().map(plain).collect();
        }
        request.set_json(document.to_string());
        request
    }
}

fn strip_machine(value: &mut Value, prefix: &str) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| strip_machine(item, prefix)),
        Value::Object(mount) => mount.get_mut("Source").into_iter().for_each(|it| strip_machine(it, prefix)),
        Value::String(text) if text.trim_start_matches("container:").starts_with(prefix) => {
            *text = text.replacen(prefix, "", 1)
        }
        _ => {}
    }
}
