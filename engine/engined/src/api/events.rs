//! `GET /events`: streams past and live events.

use std::sync::Arc;
use std::time::Duration;

use engine_core::filters::Filters;
use engine_core::timestamp::{self, Nanos};
use engine_daemon::{Daemon, Event, SWARM_EVENT_TYPES};
use engine_host::clock;
use http::StatusCode;
use serde_json::{Value, json};
use tokio::sync::broadcast::error::RecvError;

use super::call::{ApiError, ApiResult, Call};

pub(super) async fn events(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    let time = |key: &str| match call.query.text(key) {
        "" => Ok(None),
        text => timestamp::parse_unix(text).map(Some).ok_or_else(|| super::call::invalid_number(text)),
    };
    let since = time("since")?;
    let until = time("until")?;
    if let (Some(since), Some(until)) = (since, until)
        && since > until
    {
        let since = call.query.text("since");
        let until = call.query.text("until");
        return Err(ApiError::bad(format!("`since` time ({since}) cannot be after `until` time ({until})")));
    }
    let filters = Filters::parse(call.query.text("filters"))?;
    // With `until` but no `since`, replay the stored events from the beginning.
    let from = since.or(until.map(|_| 0));
    let (past, mut live) = d.subscribe(from);
    let mut reply = call.ex.stream(StatusCode::OK, "application/json").await?;
    let wanted = |e: &Event| until.is_none_or(|u| e.at <= u) && matches(e, &filters);
    for event in past.iter().filter(|e| wanted(e)) {
        reply.send(&line(event)).await?;
    }
    let deadline = tokio::time::sleep(until.map_or(Duration::MAX, left_until));
    tokio::pin!(deadline);
    loop {
        tokio::select! {
            event = live.recv() => match event {
                Ok(event) if wanted(&event) => reply.send(&line(&event)).await?,
                Ok(_) => {}
                Err(RecvError::Lagged(missed)) => tracing::warn!(missed, "a listener to events was too slow"),
                Err(RecvError::Closed) => break,
            },
            () = &mut deadline => break,
            () = reply.closed() => return Ok(()),
        }
    }
    Ok(reply.end().await?)
}

fn left_until(until: Nanos) -> Duration {
    Duration::from_nanos(u64::try_from(until - clock::now()).unwrap_or(0))
}

fn line(event: &Event) -> Vec<u8> {
    let mut bytes = shown(event).to_string().into_bytes();
    bytes.push(b'\n');
    bytes
}

fn shown(event: &Event) -> Value {
    let mut body = json!({
        "Type": event.kind,
        "Action": event.action,
        "Actor": { "ID": event.id, "Attributes": event.attributes },
        "scope": event.scope,
        "time": event.at.div_euclid(1_000_000_000),
        "timeNano": event.at,
    });
    // Add the fields that old API versions used.
    if matches!(event.kind, "container" | "image") {
        body["status"] = event.action.clone().into();
        body["id"] = event.id.clone().into();
        if let Some(image) = event.attributes.get("image")
            && event.kind == "container"
        {
            body["from"] = image.clone().into();
        }
    }
    body
}

fn matches(event: &Event, filters: &Filters) -> bool {
    let attribute = |key: &str| event.attributes.get(key).map_or("", String::as_str);
    let named = |value: &str| event.id.starts_with(value) || attribute("name").starts_with(value);
    let of = |kind: &str, value: &str| event.kind == kind && named(value);
    let action = event.action.split(':').next().unwrap_or_default();
    filters.any("event", |v| event.action == v || action == v)
        && filters.any("type", |v| event.kind == v)
        && filters.any("scope", |v| v == event.scope)
        && filters.any("daemon", |v| of("daemon", v))
        && filters.any("container", |v| of("container", v))
        && filters.any("volume", |v| of("volume", v))
        && SWARM_EVENT_TYPES.iter().all(|kind| filters.any(kind, |v| of(kind, v)))
        && filters.any("plugin", |v| of("plugin", v))
        && filters.any("image", |v| image_matches(event, v))
        && filters.labels("label", &event.attributes)
}

fn image_matches(event: &Event, wanted: &str) -> bool {
    let bare = |name: &str| {
        name.rsplit_once(':').map_or(name.to_owned(), |(repo, tag)| {
            if tag.contains('/') { name.to_owned() } else { repo.to_owned() }
        })
    };
    let name = match event.kind {
        "container" => event.attributes.get("image").cloned().unwrap_or_default(),
        "image" => event.attributes.get("name").cloned().unwrap_or_default(),
        _ => return false,
    };
    event.id == wanted || name == wanted || bare(&name) == wanted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_fields_are_for_containers_and_images() {
        let mut event = Event::default();
        event.kind = "container";
        event.action = "die".into();
        event.at = 1_500_000_000;
        event.attributes.insert("image".into(), "bb".into());
        let body = shown(&event);
        assert_eq!(
            (body["status"].as_str(), body["from"].as_str(), body["time"].as_i64()),
            (Some("die"), Some("bb"), Some(1))
        );
        event.kind = "volume";
        assert!(shown(&event).get("status").is_none());
    }
}
