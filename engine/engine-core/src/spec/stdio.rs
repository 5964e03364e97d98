//! A container's log and standard input.

use std::path::PathBuf;

use engine_types::spec::{Log, Stdin};

use crate::names;
use crate::record::Record;

pub(super) fn log(record: &Record, path: PathBuf) -> Log {
    let config = &record.host.log_config;
    if config.kind == "none" {
        return Log::None;
    }
    let option = |key: &str| config.config.get(key).map(String::as_str);
    let labels = record.config.labels.clone().unwrap_or_default();
    let chosen = |key: &str| option(key).into_iter().flat_map(|list| list.split(',')).map(str::to_owned);
    let mut attrs: std::collections::BTreeMap<String, String> =
        chosen("labels").filter_map(|k| labels.get(&k).map(|v| (k.clone(), v.clone()))).collect();
    for key in chosen("env") {
        let pair =
            record.config.env.iter().flatten().find_map(|e| e.split_once('=').filter(|(k, _)| *k == key));
        attrs.extend(pair.map(|(k, v)| (k.to_owned(), v.to_owned())));
    }
    if let Some(tag) = option("tag").filter(|t| !t.is_empty()) {
        let tag = tag.replace("{{.Name}}", &record.name).replace("{{.ID}}", names::short(&record.id));
        attrs.insert(
            "tag".into(),
            tag.replace("{{.FullID}}", &record.id).replace("{{.ImageName}}", &record.config.image),
        );
    }
    // The local driver is for those who want bounds without setting them; its files are private.
    let (size, files) = if config.kind == "local" { (20 << 20, 5) } else { (0, 1) };
    Log::JsonFile {
        path,
        max_size: option("max-size").and_then(engine_api::size::parse).unwrap_or(size),
        max_file: option("max-file").and_then(|n| n.parse().ok()).unwrap_or(files),
        attrs,
    }
}

pub(super) fn stdin(record: &Record) -> Stdin {
    match (record.config.open_stdin, record.config.stdin_once) {
        (false, _) => Stdin::Closed,
        (true, false) => Stdin::Open,
        (true, true) => Stdin::Once,
    }
}
