//! Configures a container's log and standard input.

use std::collections::BTreeMap;
use std::path::PathBuf;

use engine_types::spec::{Log, Stdin};
use engine_types::{Error, Result};
use go_template::{Missing, Template, TemplateError};
use regex::Regex;
use serde_json::json;

use crate::record::Record;
use crate::{log_driver, names};

pub(super) fn log(record: &Record, path: PathBuf) -> Result<Log> {
    let config = &record.host.log_config;
    if config.kind == "none" {
        return Ok(Log::None);
    }
    let option = |key: &str| config.config.get(key).map(String::as_str);
    let failed = |reason: String| Error::internal(format!("failed to initialize logging driver: {reason}"));
    let mut attrs = attributes(record).map_err(failed)?;
    if log_driver::forwards(&config.kind) {
        let size: u64 = option("cache-max-size").and_then(engine_api::size::parse).unwrap_or(20 << 20);
        let files = option("cache-max-file").and_then(|n| n.parse().ok()).unwrap_or(5);
        // Use at least two files, because rotation would truncate a single file while the forwarder is reading it.
        let (max_size, max_file) = if files < 2 { (size.div_ceil(2), 2) } else { (size, files) };
        return Ok(Log::JsonFile { path, max_size, max_file, attrs });
    }
    if let Some(template) = option("tag") {
        let tag = tag(record, template).map_err(|error| failed(format!("tag: {error}")))?;
        attrs.extend((!tag.is_empty()).then(|| ("tag".to_owned(), tag)));
    }
    // The `local` driver limits the log's size by default. Its files are private to the engine, so they can use the
    // JSON format.
    let (size, files) = if config.kind == "local" { (20 << 20, 5) } else { (0, 1) };
    Ok(Log::JsonFile {
        path,
        max_size: option("max-size").and_then(engine_api::size::parse).unwrap_or(size),
        max_file: option("max-file").and_then(|n| n.parse().ok()).unwrap_or(files),
        attrs,
    })
}

/// Returns the selected labels and variables that are attached to every log line.
pub(crate) fn attributes(record: &Record) -> Result<BTreeMap<String, String>, String> {
    let option = |key: &str| record.host.log_config.config.get(key).filter(|value| !value.is_empty());
    let labels = record.config.labels.iter().flatten().map(|(key, value)| (key.as_str(), value.as_str()));
    let env = record.config.env.iter().flatten().filter_map(|entry| entry.split_once('='));
    let mut attrs = BTreeMap::new();
    for (kind, pairs) in [("labels", Vec::from_iter(labels)), ("env", Vec::from_iter(env))] {
        let pattern = option(&format!("{kind}-regex")).map(|text| Regex::new(text));
        let pattern = pattern.transpose().map_err(|error| format!("{kind}-regex: {error}"))?;
        let is_chosen = |key: &str| {
            option(kind).is_some_and(|list| list.split(',').any(|listed| listed == key))
                || pattern.as_ref().is_some_and(|pattern| pattern.is_match(key))
        };
        let chosen = pairs.into_iter().filter(|(key, _)| is_chosen(key));
        attrs.extend(chosen.map(|(key, value)| (key.to_owned(), value.to_owned())));
    }
    Ok(attrs)
}

pub(crate) fn tag(record: &Record, template: &str) -> Result<String, TemplateError> {
    let fields = json!({
        "ID": names::short(&record.id),
        "FullID": record.id,
        "Name": record.name,
        "ImageID": names::short(record.image_id.trim_start_matches("sha256:")),
        "ImageFullID": record.image_id,
        "ImageName": record.config.image,
        "DaemonName": "docker",
        "Command": format!("{} {}", record.path, record.args.join(" ")).trim_end(),
        "Config": record.host.log_config.config,
        "ContainerID": record.id,
        "ContainerName": format!("/{}", record.name),
        "ContainerEntrypoint": record.path,
        "ContainerArgs": record.args,
        "ContainerImageID": record.image_id,
        "ContainerImageName": record.config.image,
        "ContainerEnv": record.config.env,
        "ContainerLabels": record.config.labels,
    });
    Template::parse(template)?.fill(&fields, Missing::Error)
}

pub(super) fn stdin(record: &Record) -> Stdin {
    match (record.config.open_stdin, record.config.stdin_once) {
        (false, _) => Stdin::Closed,
        (true, false) => Stdin::Open,
        (true, true) => Stdin::Once,
    }
}
