//! `docker events`: the events of all machines in one stream. When a machine returns, its stream resumes after its last
//! event.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use http::StatusCode;
use serde_json::{Value, json};
use swarm_api::{SECOND, Timestamp};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use super::Call;
use super::call::{JSON, client_error, field, line};
use super::filters::is_selected;
use crate::client::{self, Messages, Request, UNREACHABLE, broken};
use crate::engine::Engine;
use crate::engines::{Engines, each};
use crate::{Result, lock};

const RETRY_DELAY: Duration = Duration::from_secs(1);
const MEMBERS_INTERVAL: Duration = Duration::from_secs(5);
const BACKLOG: usize = 256;

/// What the readers of all machines share.
#[derive(Clone)]
struct Subscription {
    request: Request,
    events: mpsc::Sender<Value>,
    /// The manager whose swarm-mode events are forwarded. Every manager reports the same events.
    primary: String,
}

type Readers = BTreeMap<String, AbortOnDropHandle<()>>;

pub(super) async fn follow(mut call: Call<'_>) -> Result {
    let names = call.take_filter("node")?;
    let mut engines = call.engines.all().await;
    engines.retain(|engine| engine.is_up() && is_selected(engine, &names));
    let (events, mut received) = mpsc::channel(BACKLOG);
    let primary = call.engines.primary().await.map(|engine| engine.id.clone()).unwrap_or_default();
    let mut subscription = Subscription { request: call.request.clone(), events, primary };
    if ["since", "until"].iter().all(|name| call.request.parameter(name).is_empty()) {
        subscription.resume_at(now());
    }
    // Subscribe before replying, so that a client misses no event once it has received the response headers.
    let request = &call.request;
    let mut readers = Readers::new();
    for (engine, messages) in each(&engines, |engine| async move { open(&engine, request).await }).await {
        match messages {
            Err(error) if error.status != UNREACHABLE => return Err(error),
            messages => readers.insert(engine.id.clone(), subscription.spawn(engine, messages.ok())),
        };
    }
    let mut reply = call.exchange.stream(StatusCode::OK, JSON).await.map_err(client_error)?;
    let mut members = Box::pin(subscription.follow_members(call.engines, &names, readers));
    loop {
        let event = tokio::select! {
            event = received.recv() => event,
            () = &mut members => None,
            () = reply.closed() => return Ok(()),
        };
        let Some(event) = event else { return reply.end().await.map_err(client_error) };
        reply.send(&line(&event)).await.map_err(client_error)?;
    }
}

impl Subscription {
    fn has_end(&self) -> bool {
        !self.request.parameter("until").is_empty()
    }

    fn resume_at(&mut self, nanos: i64) {
        self.request.set("since", &format!("{}.{:09}", nanos / SECOND, nanos % SECOND));
    }

    /// Keeps one event reader running for each member. Never returns. If the client has set an end time, the stream
    /// closes when the initial readers are done.
    async fn follow_members(self, engines: &Engines, names: &[String], mut readers: Readers) {
        while !self.has_end() {
            let all = engines.all().await;
            readers.retain(|id, _| all.iter().any(|engine| engine.id == *id));
            for engine in all.into_iter().filter(|engine| is_selected(engine, names)) {
                readers.entry(engine.id.clone()).or_insert_with(|| self.spawn(engine, None));
            }
            tokio::time::sleep(MEMBERS_INTERVAL).await;
        }
        drop(self);
        std::future::pending().await
    }

    fn spawn(&self, engine: Arc<Engine>, messages: Option<Messages>) -> AbortOnDropHandle<()> {
        AbortOnDropHandle::new(tokio::spawn(self.clone().read(engine, messages)))
    }

    async fn read(mut self, engine: Arc<Engine>, mut messages: Option<Messages>) {
        loop {
            if let Some(messages) = messages {
                let _ = engine.while_up(self.pass_on(&engine, messages)).await;
                self.announce(&engine, "engine_disconnect").await;
            }
            if self.has_end() {
                return;
            }
            tokio::time::sleep(RETRY_DELAY).await;
            messages = open(&engine, &self.request).await.ok();
            if messages.is_some() {
                self.announce(&engine, "engine_connect").await;
            }
        }
    }

    async fn pass_on(&mut self, engine: &Engine, mut messages: Messages) -> Result {
        while let Some(event) = client::next_object(&mut messages).await? {
            let time = event["timeNano"].as_i64();
            if event["scope"] != "swarm" || engine.id == self.primary {
                self.events.send(with_machine(event, engine)).await.map_err(broken)?;
            }
            if let Some(time) = time {
                self.resume_at(time.saturating_add(1));
            }
        }
        Ok(())
    }

    async fn announce(&self, engine: &Engine, action: &str) {
        if !self.has_end() && self.request.parameter("filters").is_empty() {
            let time = now();
            let event = json!({ "Type": "swarm", "Action": action, "status": action, "time": time / SECOND, "timeNano": time });
            let _ = self.events.send(with_machine(event, engine)).await;
        }
    }
}

async fn open(engine: &Engine, request: &Request) -> Result<Messages> {
    engine
        .while_up(async { client::successful(engine.send(request).await?).await })
        .await
        .map(client::messages)
}

fn with_machine(mut event: Value, engine: &Engine) -> Value {
    let id = lock(&engine.info).id.clone();
    for (key, value) in
        [("Name", engine.name()), ("Id", id), ("Addr", engine.address()), ("Ip", engine.host())]
    {
        let attributes = field(field(&mut event, "Actor"), "Attributes");
        *field(attributes, &format!("node.{}", key.to_lowercase())) = value.clone().into();
        *field(field(&mut event, "node"), key) = value.into();
    }
    event
}

fn now() -> i64 {
    Timestamp::from(SystemTime::now()).0
}
