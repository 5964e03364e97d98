//! The build cache in the HTTP API: `POST /build/prune`, and its part of `docker system df`.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use engine_build::solve::Space;
use engine_buildkit::{PruneOptions, Record, RecordFilter};
use engine_core::filters::Filters;
use engine_core::timestamp;
use engine_daemon::{Daemon, blocking};
use engine_host::clock;
use serde_json::{Value, json};

use super::call::{ApiError, ApiResult, Call};

/// The fields of a build cache record that a filter can match.
const FIELDS: [&str; 8] = ["id", "type", "description", "inuse", "mutable", "immutable", "shared", "private"];

pub(super) async fn prune(_: &Daemon, call: &mut Call<'_>) -> ApiResult {
    let filters = Filters::parse(call.query.text("filters"))?;
    filters.check(&[&FIELDS[..], &["until", "unused-for", "label", "label!"]].concat())?;
    let mut options = PruneOptions::default();
    options.all = call.query.flag("all");
    let reserved = bytes(call, "reserved-space")?.max(bytes(call, "keep-storage")?);
    options.space = Space::new(reserved, bytes(call, "max-used-space")?, bytes(call, "min-free-space")?);
    options.keep_duration = keep_duration(&filters)?;
    options.filter = record_filter(&filters)?;
    let buildkit = call.api.buildkit.clone();
    let removed = blocking(move || Ok(buildkit.prune(&options))).await?;
    let ids: Vec<&str> = removed.iter().map(|record| record.id.as_str()).collect();
    let deleted = Some(ids).filter(|ids| !ids.is_empty());
    call.ok_json(&json!({ "CachesDeleted": deleted, "SpaceReclaimed": own_size(&removed) })).await
}

fn bytes(call: &Call<'_>, name: &str) -> Result<u64, ApiError> {
    Ok(u64::try_from(call.number(name)?.unwrap_or(0)).unwrap_or(0))
}

fn keep_duration(filters: &Filters) -> Result<Duration, ApiError> {
    let now = clock::now();
    // `unused-for` is the older name of the `until` filter.
    let unused_for = json!({ "until": filters.values("unused-for").collect::<Vec<_>>() }).to_string();
    let until = filters.until(now)?.or(Filters::parse(&unused_for)?.until(now)?);
    Ok(Duration::from_nanos(
        until.and_then(|until| u64::try_from(now.saturating_sub(until)).ok()).unwrap_or(0),
    ))
}

fn record_filter(filters: &Filters) -> Result<RecordFilter, ApiError> {
    let mut conditions = Vec::new();
    for name in FIELDS.into_iter().filter(|name| filters.has(name)) {
        conditions.push(match filters.values(name).collect::<Vec<_>>()[..] {
            [] => name.to_owned(),
            [value] if name == "id" => format!("id~={value}"),
            [value] => format!("{name}=={value}"),
            _ => return Err(ApiError::bad("filters expect only one value")),
        });
    }
    conditions.extend(filters.has("label").then(|| "label".to_owned()));
    RecordFilter::parse(&[conditions.join(",")]).map_err(ApiError::bad)
}

/// Returns the total size of the cache records that are not shared with an image.
pub(super) fn own_size(records: &[Record]) -> u64 {
    records.iter().map(Record::own_size).sum()
}

pub(super) fn record_json(record: &Record) -> Value {
    let time = |time: SystemTime| {
        timestamp::rfc3339(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos() as i64)
    };
    json!({
        "ID": record.id,
        "Type": record.kind,
        "Description": record.description,
        "InUse": record.in_use,
        "Shared": record.shared,
        "Size": record.size,
        "CreatedAt": time(record.created),
        "LastUsedAt": time(record.last_used),
        "UsageCount": record.usage_count,
    })
}
