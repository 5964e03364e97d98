//! The Ignition config that a translation builds, and where in the original each of its values came from.

use std::collections::BTreeMap;

use hostos_config::Diagnostic;
use serde_json::{Value, json};

use crate::content;
use crate::yaml::{Node, Place, hint};

pub(crate) const FILES: &str = "$.storage.files";
pub(crate) const DIRECTORIES: &str = "$.storage.directories";
pub(crate) const LINKS: &str = "$.storage.links";
pub(crate) const UNITS: &str = "$.systemd.units";
pub(crate) const USERS: &str = "$.passwd.users";
pub(crate) const GROUPS: &str = "$.passwd.groups";

/// The Ignition config under construction. Values are addressed by JSON paths such as `$.storage.files.0.mode`.
#[derive(Debug)]
pub(crate) struct Output {
    pub(crate) json: Value,
    pub(crate) origins: Origins,
    pub(crate) warnings: Vec<Diagnostic>,
}

impl Output {
    /// An empty config of spec `3.minor`.
    pub(crate) fn new(minor: u32) -> Self {
        let json = json!({ "ignition": { "version": format!("3.{minor}.0") } });
        Self { json, origins: Origins::default(), warnings: Vec::new() }
    }

    pub(crate) fn get(&self, path: &str) -> Option<&Value> {
        self.json.pointer(&path[1..].replace('.', "/"))
    }

    pub(crate) fn set(&mut self, path: &str, value: impl Into<Value>, origin: &Place) {
        *self.slot(path) = value.into();
        self.origins.by_path.insert(path.into(), origin.clone());
    }

    /// Sets a value unless it is set already.
    pub(crate) fn set_default(&mut self, path: &str, value: impl Into<Value>, origin: &Place) {
        if self.get(path).is_none() {
            self.set(path, value, origin);
        }
    }

    /// Appends to a list, and returns the path of the new item.
    pub(crate) fn push(&mut self, list: &str, value: impl Into<Value>, origin: &Place) -> String {
        let slot = self.slot(list);
        let mut items = if let Value::Array(items) = slot.take() { items } else { Vec::new() };
        let path = format!("{list}.{}", items.len());
        items.push(value.into());
        *slot = items.into();
        self.origins.by_path.insert(path.clone(), origin.clone());
        path
    }

    /// Appends a string to a list, unless the list already contains it.
    pub(crate) fn push_unique(&mut self, list: &str, text: &str, origin: &Place) {
        if !self.get(list).and_then(Value::as_array).is_some_and(|items| items.iter().any(|it| it == text)) {
            self.push(list, text, origin);
        }
    }

    /// Searches `list` for an item whose field `key` equals `value`, and returns the item's JSON path.
    pub(crate) fn find(&self, list: &str, key: &str, value: &str) -> Option<String> {
        let index = self.get(list)?.as_array()?.iter().position(|item| item[key] == value)?;
        Some(format!("{list}.{index}"))
    }

    /// Finds a list item like [`Output::find`], and adds the item if it is missing.
    pub(crate) fn entry(&mut self, list: &str, key: &str, value: &str, origin: &Place) -> String {
        self.find(list, key, value).unwrap_or_else(|| self.push(list, json!({ key: value }), origin))
    }

    /// Adds a file that replaces what is at its path.
    pub(crate) fn add_file(&mut self, path: &str, mode: i64, bytes: &[u8], origin: &Place) -> String {
        let file = self.push(FILES, json!({ "path": path, "mode": mode, "overwrite": true }), origin);
        self.embed(&format!("{file}.contents"), bytes, origin);
        file
    }

    /// Embeds these bytes in a resource. If the resource specifies a compression, the bytes are assumed to be
    /// compressed already.
    pub(crate) fn embed(&mut self, resource: &str, bytes: &[u8], origin: &Place) {
        let compression = format!("{resource}.compression");
        let packed = (self.get(&compression).is_none() && self.may_compress(resource))
            .then(|| content::gzip_if_worthwhile(bytes))
            .flatten();
        // Set `compression` even for uncompressed contents, so that a merge does not inherit the compression of a
        // parent config.
        if resource.ends_with(".contents") || packed.is_some() {
            self.set_default(&compression, if packed.is_some() { "gzip" } else { "" }, origin);
        }
        let url = hostos_config::Resource::inline(packed.as_deref().unwrap_or(bytes)).source;
        self.set(&format!("{resource}.source"), url, origin);
    }

    /// Returns whether a resource may be compressed to fit into user data. Files that may hold the engine's settings
    /// stay uncompressed, because rmachine reads them on the workstation.
    fn may_compress(&self, resource: &str) -> bool {
        let index = resource.strip_prefix(FILES).and_then(|rest| rest.split('.').nth(1));
        let path = index.and_then(|index| self.get(&format!("{FILES}.{index}.path"))?.as_str());
        path.is_some_and(|path| !path.starts_with("/etc/docker/") && !path.starts_with("/etc/systemd/"))
    }

    /// Warns of a key that is not among `known`.
    pub(crate) fn unknown_key<'k>(&mut self, key: &str, node: &Node, known: impl Iterator<Item = &'k str>) {
        let meant = text_input::nearest(key, known).map(|meant| format!("did you mean `{meant}`?"));
        let warning = node.at.warning(format!("unknown key `{key}` has no effect"));
        self.warnings.push(hint(warning, meant.unwrap_or_default()));
    }

    /// Returns the value at `path`, creating missing parent objects. Indexes must come from [`Output::push`].
    fn slot(&mut self, path: &str) -> &mut Value {
        path.split('.').skip(1).fold(&mut self.json, |value, step| match step.parse::<usize>() {
            Ok(index) => &mut value[index],
            Err(_) => &mut value[step],
        })
    }
}

/// Maps JSON paths in the translation to positions in the original.
#[derive(Clone, Debug, Default)]
pub(crate) struct Origins {
    by_path: BTreeMap<String, Place>,
}

impl Origins {
    /// Points a diagnostic at the position of its value in the original config. If that position is not recorded, uses
    /// the position of the nearest enclosing value.
    pub(crate) fn locate(&self, diagnostic: Diagnostic) -> Diagnostic {
        let mut path = diagnostic.path.as_str();
        let Place { line, column, path } = loop {
            match (self.by_path.get(path), path.rsplit_once('.')) {
                (Some(place), _) => break place.clone(),
                (None, Some((parent, step))) if step.parse::<usize>().is_err() => path = parent,
                // An item that a merged config added.
                (None, _) => break Place::default(),
            }
        };
        Diagnostic { line, column, path, ..diagnostic }
    }
}
