//! What each key of the Compose specification means in a cluster, and the check of a model against that table.

mod table;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde_json::Value;

use self::table::SECTIONS;
use crate::fields::{Form, is_zero};
use crate::project::Report;

/// The keys of one mapping in a Compose file. A row may have several keys, with spaces between them.
pub(crate) type Rows = &'static [(&'static str, Treatment)];

#[derive(Clone, Copy)]
pub(crate) enum Treatment {
    /// The value is copied to this field of the spec: see [`crate::fields::copy`].
    Field(&'static str, Form),
    /// A mapping whose keys set fields of the same spec.
    Nested,
    /// The module for the key's subject translates it, and may refuse some values.
    Translated,
    /// Compose acts on the key when it reads the files or builds an image.
    ByCompose,
    /// The key has no meaning in a cluster, for this reason.
    Meaningless(&'static str),
    /// The key is refused: why, and the way out.
    Refused(&'static str, &'static str),
    /// The key is part of one that is meaningless or refused.
    Inherited,
}

/// Returns each key of the mapping at `pattern`, such as `services.*.deploy`. A `*` stands for a name that the user
/// chooses, and the items of a list have the pattern of the list.
pub(crate) fn rows(pattern: &str) -> impl Iterator<Item = (&'static str, Treatment)> {
    static BY_PATTERN: LazyLock<BTreeMap<&str, Vec<(&str, Treatment)>>> = LazyLock::new(|| {
        let mut index = BTreeMap::<_, Vec<_>>::new();
        for (patterns, rows) in SECTIONS {
            for pattern in patterns.split(' ') {
                let keys =
                    rows.iter().flat_map(|(keys, treatment)| keys.split(' ').map(|key| (key, *treatment)));
                index.entry(pattern).or_default().extend(keys);
            }
        }
        index
    });
    BY_PATTERN.get(pattern).into_iter().flatten().copied()
}

/// Reports the keys of a model that are unknown, refused or meaningless.
pub(crate) fn check(model: &Value, report: &mut Report) {
    walk(model, "", "", report);
}

fn walk(value: &Value, pattern: &str, path: &str, report: &mut Report) {
    for (index, item) in value.as_array().into_iter().flatten().enumerate() {
        walk(item, pattern, &format!("{path}.{index}"), report);
    }
    let Some(entries) = value.as_object() else { return };
    let named = join(pattern, "*");
    if rows(&named).next().is_some() {
        entries.iter().for_each(|(name, value)| walk(value, &named, &join(path, name), report));
        return;
    }
    // A mapping without rows, such as `environment`, has keys of the user's choice.
    if rows(pattern).next().is_none() {
        return;
    }
    for (key, value) in entries.iter().filter(|(key, _)| !key.starts_with("x-")) {
        let path = join(path, key);
        match rows(pattern).find(|(known, _)| known == key).map(|(_, treatment)| treatment) {
            None => {
                let hint = match text_input::nearest(key, rows(pattern).map(|(known, _)| known)) {
                    Some(near) => format!("did you mean {near}?"),
                    None => "remove it, or upgrade rmachine".to_owned(),
                };
                report.refuse(&path, "this release of rmachine does not know this key", hint);
            }
            Some(Treatment::Meaningless(why)) if !is_zero(value) => {
                report.note(&path, format!("has no effect: {why}"))
            }
            Some(Treatment::Refused(why, hint)) if !is_zero(value) => report.refuse(&path, why, hint),
            Some(Treatment::Meaningless(_) | Treatment::Refused(..)) => {}
            Some(_) => walk(value, &join(pattern, key), &path, report),
        }
    }
}

fn join(path: &str, key: &str) -> String {
    if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") }
}
