//! Forwards requests about a single container or exec to the machine that has it.

use std::sync::Arc;

use http::StatusCode;
use serde_json::Value;

use super::call::field;
use super::{Call, split_action};
use crate::client::{Request, UNREACHABLE, text};
use crate::engine::Engine;
use crate::engines::{each, query_all};
use crate::inventory::{ambiguous, check_name_is_free};
use crate::{Result, lock};

const REMEMBERED_EXECS: usize = 1024;

pub(super) async fn act(mut call: Call<'_>, rest: &str) -> Result {
    let (name, action) = split_action(rest)?;
    let (engine, container) = call.engines.container(name).await?;
    call.request.path = format!("/containers/{}/{action}", container.id);
    match action {
        "json" => inspect(call, &engine).await,
        "rename" if call.request.parameter("name") != container.name() => rename(call, engine).await,
        "attach" | "attach/ws" => call.forward_hijacking(&engine).await,
        "exec" => create_exec(call, &engine).await,
        "update" => {
            let updated = engine.query(&call.request).await?;
            lock(&engine.inventory).details.remove(&container.id);
            call.reply(StatusCode::OK, updated).await
        }
        _ => call.forward(&engine).await,
    }
}

pub(super) async fn remove(mut call: Call<'_>, name: &str) -> Result {
    let (engine, container) = call.engines.container(name).await?;
    if call.request.flag("link") {
        return call.forward(&engine).await;
    }
    call.request.path = format!("/containers/{}", container.id);
    match engine.query(&call.request).await {
        Ok(_) => engine.forget(&container.id),
        Err(error) if error.status == UNREACHABLE && call.request.flag("force") => {
            engine.abandon(&container.id)
        }
        Err(error) => return Err(error),
    }
    call.reply(StatusCode::NO_CONTENT, ()).await
}

pub(super) async fn commit(mut call: Call<'_>) -> Result {
    let (engine, container) = call.engines.container(call.request.parameter("container")).await?;
    super::images::note_built(&engine, call.request.parameter("repo"));
    call.request.set("container", &container.id);
    call.forward(&engine).await
}

async fn inspect(mut call: Call<'_>, engine: &Engine) -> Result {
    let mut document = engine.query(&call.request).await?;
    *field(&mut document, "Node") = engine.describe();
    if let Some(Value::Object(ports)) = document.pointer_mut("/NetworkSettings/Ports") {
        ports.values_mut().for_each(|bindings| set_host(bindings, "HostIp", engine));
    }
    call.reply(StatusCode::OK, document).await
}

/// Replaces `0.0.0.0` in port bindings with the address of the engine's machine, so that users see where the ports can
/// be reached.
pub(super) fn set_host(bindings: &mut Value, key: &str, engine: &Engine) {
    for binding in bindings.as_array_mut().into_iter().flatten().filter(|it| it[key] == "0.0.0.0") {
        binding[key] = engine.host().into();
    }
}

async fn rename(mut call: Call<'_>, engine: Arc<Engine>) -> Result {
    let endpoint = call.endpoint;
    let request = &call.request;
    let name = request.parameter("name").trim_start_matches('/');
    let renaming = async {
        let _turn = endpoint.placing.lock().await;
        check_name_is_free(&each(&endpoint.engines.all().await, Engine::containers).await, name)?;
        engine.query(request).await
    };
    endpoint.engines.with_name(name, renaming).await?;
    engine.containers().await;
    call.reply(StatusCode::NO_CONTENT, ()).await
}

async fn create_exec(mut call: Call<'_>, engine: &Engine) -> Result {
    let created = engine.query(&call.request).await?;
    {
        let mut execs = lock(&call.endpoint.execs);
        execs.push_front((text(&created, "Id").to_owned(), engine.id.clone()));
        execs.truncate(REMEMBERED_EXECS);
    }
    call.reply(StatusCode::CREATED, created).await
}

pub(super) async fn exec(mut call: Call<'_>, rest: &str) -> Result {
    let (id, action) = split_action(rest)?;
    let machine =
        lock(&call.endpoint.execs).iter().find(|(exec, _)| exec == id).map(|(_, machine)| machine.clone());
    let known = call.engines.known().into_iter().find(|engine| Some(&engine.id) == machine.as_ref());
    let engine = match known {
        Some(engine) => engine,
        None => match &query_all(&call.engines.up().await?, &Request::get(format!("/exec/{id}/json"))).await?
            [..]
        {
            [(engine, _)] => Arc::clone(engine),
            several => return Err(ambiguous(id, several.iter().map(|(engine, _)| (&**engine, id)))),
        },
    };
    if action == "start" { call.forward_hijacking(&engine).await } else { call.forward(&engine).await }
}
