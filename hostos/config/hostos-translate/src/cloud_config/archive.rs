//! Merges the cloud-configs of a MIME archive as cloud-init does, and names each part that has no effect.
//!
//! By default, a later part's top-level key replaces that of an earlier part. A part may choose other rules with its key
//! `merge_how` or its header `Merge-Type`. A value that is lost in a merge causes a warning.

use hostos_config::Diagnostic;

use crate::mime::{self, Part};
use crate::output::Output;
use crate::yaml::{Node, Place, Result, hint};

const MERGE_KEYS: [&str; 2] = ["merge_how", "merge_type"];
const APPEND: &str = "to keep both, give the later part `merge_how: list(append)+dict(recurse_array)`";

pub(crate) fn translate(source: &[u8]) -> Result<Output> {
    let mut warnings = Vec::new();
    let mut unusable = Vec::new();
    let mut whole: Option<Node> = None;
    let parts = mime::parts(source)?;
    for part in parts.iter().filter(|part| !part.content.trim_ascii().is_empty()) {
        if let Some(what) = other_content(part) {
            let at = Place { path: String::new(), ..part.at.clone() };
            let warning = at.warning(format!("part {} has no effect: it is {what}", part.name));
            warnings
                .push(hint(warning, "only cloud-config is supported; put commands under its key `runcmd`"));
            unusable.push(format!("part {} is {what}", part.name));
            continue;
        }
        let mut node = read(part)?;
        let rules = Rules::of(part, &node)?;
        if let Some(entries) = node.entries_mut() {
            entries.retain(|(key, _)| !MERGE_KEYS.contains(&key.as_str()));
        }
        match &mut whole {
            Some(whole) if !whole.is_null() => rules.merge(whole, node, &mut warnings),
            _ => whole = Some(node),
        }
    }
    let Some(whole) = whole else {
        unusable.insert(0, "the MIME archive has no cloud-config".to_owned());
        return Err(hint(
            Place::default().error(unusable.join("; ")),
            "add a part that begins with `#cloud-config`, and put commands under its key `runcmd`",
        ));
    };
    let mut out = super::translate(whole)?;
    out.warnings.extend(warnings);
    out.warnings.extend(parts.iter().filter(|part| part.is_open).map(|part| {
        let at = Place { path: String::new(), ..part.at.clone() };
        let warning = at.warning(format!("the archive has no closing boundary after part {}", part.name));
        hint(warning, "check that the file is complete")
    }));
    Ok(out)
}

/// Describes a part, unless it is a cloud-config. Where the media type says little, the first line decides.
fn other_content(part: &Part) -> Option<String> {
    let content =
        part.content.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&part.content).trim_ascii_start();
    let first = content.split(|byte| *byte == b'\n').next().unwrap_or_default().trim_ascii();
    let is_vague = ["text/plain", "text/x-not-multipart", "text/x-shellscript"].contains(&part.kind.as_str())
        || part.kind.starts_with("application/");
    if part.kind == "text/cloud-config" || is_vague && first.eq_ignore_ascii_case(b"#cloud-config") {
        None
    } else if first.starts_with(b"#!") {
        Some("a script".to_owned())
    } else {
        Some(format!("of the type {}", part.kind.escape_debug()))
    }
}

/// Parses a part. Its positions name the part, and the line in the archive, or the part's first line if it is encoded.
fn read(part: &Part) -> Result<Node> {
    let relocate = |at: &mut Place| {
        at.path = if at.path.is_empty() {
            part.at.path.clone()
        } else {
            format!("{} of {}", at.path, part.at.path)
        };
        match part.lines_before {
            Some(before) => at.line = at.line.max(1).saturating_add(before),
            None => *at = Place { path: std::mem::take(&mut at.path), ..part.at },
        }
    };
    let mut node = crate::parse::read(&part.content).map_err(|error| {
        let mut at = Place { line: error.line, column: error.column, path: error.path.clone() };
        relocate(&mut at);
        hint(at.error(error.message), error.hint)
    })?;
    node.relocate(&relocate);
    node.normalize_keys()?;
    node.entries().map(drop)?;
    Ok(node)
}

/// What happens to a key that two parts have.
#[derive(Clone, Copy)]
enum Rules {
    /// The later value wins.
    Replace,
    /// Mappings are merged, and lists are joined at this end, if any. Otherwise the earlier value wins.
    Keep(Option<End>),
}

#[derive(Clone, Copy)]
enum End {
    Front,
    Back,
}

impl Rules {
    fn of(part: &Part, node: &Node) -> Result<Self> {
        let own = MERGE_KEYS.into_iter().find_map(|key| node.get(key));
        let mut mergers = own.map(mergers_of_key).transpose()?.unwrap_or_default();
        mergers.extend(part.merge_type.as_deref().map(mergers_of_text).unwrap_or_default());
        if mergers.is_empty() {
            return Ok(Self::Replace);
        }
        let options = |name: &str| mergers.iter().find(|(own, _)| own == name).map(|(_, options)| options);
        let has = |name, option: &str| options(name).is_some_and(|all| all.iter().any(|it| it == option));
        let unsupported = || {
            let at = own.map_or(&part.at, |node| &node.at);
            hint(at.error("this way of merging is not supported"), APPEND)
        };
        let joins_strings = has("dict", "recurse_str") && has("str", "append");
        if options("dict").is_none() || has("dict", "allow_delete") {
            Err(unsupported())
        } else if has("dict", "replace") {
            Ok(Self::Replace)
        } else if joins_strings {
            Err(unsupported())
        } else if !has("dict", "recurse_array") && !has("dict", "recurse_list") {
            Ok(Self::Keep(None))
        } else if has("list", "append") {
            Ok(Self::Keep(Some(End::Back)))
        } else if has("list", "prepend") {
            Ok(Self::Keep(Some(End::Front)))
        } else if options("list").is_none() || has("list", "no_replace") {
            Ok(Self::Keep(None))
        } else {
            Err(unsupported())
        }
    }

    /// Merges the mapping `later` into the mapping `whole`.
    fn merge(self, whole: &mut Node, mut later: Node, warnings: &mut Vec<Diagnostic>) {
        let Some(entries) = whole.entries_mut() else { return };
        let Some(added) = later.entries_mut() else { return };
        for (key, mut new) in added.drain(..) {
            let Some((_, old)) = entries.iter_mut().find(|(own, _)| *own == key) else {
                entries.push((key, new));
                continue;
            };
            let lost = match (self, old.items_mut(), new.items_mut()) {
                (Self::Keep(Some(end)), Some(items), Some(more)) => {
                    let index = if matches!(end, End::Front) { 0 } else { items.len() };
                    items.splice(index..index, more.drain(..));
                    continue;
                }
                (Self::Replace, ..) => std::mem::replace(old, new),
                (Self::Keep(_), ..) => {
                    if old.is_map() && new.is_map() {
                        self.merge(old, new, warnings);
                        continue;
                    }
                    new
                }
            };
            if !lost.is_null() && (lost.text().is_err() || lost.text().ok() != old.text().ok()) {
                let warning =
                    lost.at.warning(format!("`{key}` has no effect: another part has that key too"));
                warnings.push(hint(warning, if lost.is_list() { APPEND } else { "" }));
            }
        }
    }
}

/// Parses a text such as `list(append)+dict(no_replace,recurse_list)` into each merger's name and options.
fn mergers_of_text(text: &str) -> Vec<(String, Vec<String>)> {
    let merger = |text: &str| {
        let mut words =
            text.split(['(', ',', ')']).map(|it| it.trim().to_ascii_lowercase().replace('-', "_"));
        Some((words.next().filter(|name| !name.is_empty())?, words.collect()))
    };
    text.split('+').filter_map(merger).collect()
}

/// Reads `merge_how`, which is either such a text or a list of mappings with `name` and `settings`.
fn mergers_of_key(node: &Node) -> Result<Vec<(String, Vec<String>)>> {
    if !node.is_list() {
        return Ok(mergers_of_text(node.text()?));
    }
    let merger = |item: &Node| {
        let settings = item.get("settings").map(Node::one_or_more).unwrap_or_default();
        let settings = settings.into_iter().map(|it| it.text().map(str::to_owned)).collect::<Result<_>>()?;
        Ok((item.require("name")?.text()?.to_owned(), settings))
    };
    node.items()?.map(merger).collect()
}
