//! Serves the volume routes. `MACHINE/NAME` refers to a volume on one machine, and a plain name refers to that volume
//! on every machine.

use http::StatusCode;
use serde::Deserialize;
use serde_json::json;

use super::Call;
use super::call::field;
use crate::Result;
use crate::client::{objects, text};
use crate::engines::{change_all, query_all};

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Create {
    name: String,
}

pub(super) async fn list(mut call: Call<'_>) -> Result {
    let mut volumes = Vec::new();
    for (engine, mut list) in call.gather_selected().await? {
        for mut volume in objects(field(&mut list, "Volumes").take()) {
            volume["Name"] = format!("{}/{}", engine.name(), text(&volume, "Name")).into();
            volumes.push(volume);
        }
    }
    call.reply(StatusCode::OK, json!({ "Volumes": volumes, "Warnings": null })).await
}

pub(super) async fn create(mut call: Call<'_>) -> Result {
    let (mut document, create) = call.document::<Create>()?;
    let (scope, name) = call.engines.scope(&create.name).await?;
    *field(&mut document, "Name") = match name {
        "" => format!("{:032x}{:032x}", rand::random::<u128>(), rand::random::<u128>()).into(),
        name => name.into(),
    };
    call.request.set_json(document.to_string());
    let (_, volume) = change_all(&scope, &call.request).await?.remove(0);
    call.reply(StatusCode::CREATED, volume).await
}

pub(super) async fn inspect(mut call: Call<'_>, name: &str) -> Result {
    let (scope, name) = call.engines.scope(name).await?;
    call.request.path = format!("/volumes/{name}");
    let (engine, mut volume) = query_all(&scope, &call.request).await?.remove(0);
    *field(&mut volume, "Engine") = engine.describe();
    call.reply(StatusCode::OK, volume).await
}

pub(super) async fn remove(mut call: Call<'_>, name: &str) -> Result {
    let (scope, name) = call.engines.scope(name).await?;
    call.request.path = format!("/volumes/{name}");
    change_all(&scope, &call.request).await?;
    call.reply(StatusCode::NO_CONTENT, ()).await
}
