//! The `filters` of list requests. An object must match every key. For `label` it must match all values, and for other
//! keys any value.

use std::collections::BTreeMap;

use engine_api::query::parse_filters;
use swarm_api::{ApiError, Labels};

use crate::Result;

#[derive(Default)]
pub(super) struct Filters {
    by_key: BTreeMap<String, Vec<String>>,
}

impl Filters {
    pub(super) fn parse(text: &str, known: &[&str]) -> Result<Self> {
        if text == "null" {
            return Ok(Self::default());
        }
        let invalid = || ApiError::bad_request(r#"invalid filter: expected JSON such as {"name":["web"]}"#);
        let filters = parse_filters(text).ok_or_else(invalid)?;
        match filters.keys().find(|key| !known.contains(&key.as_str())) {
            Some(key) => Err(ApiError::bad_request(format!("Invalid filter '{key}'"))),
            None => Ok(Self { by_key: filters }),
        }
    }

    pub(super) fn values(&self, key: &str) -> &[String] {
        self.by_key.get(key).map_or(&[], Vec::as_slice)
    }

    /// Maps each value of the filter `key` through `resolve`, for example to turn names into ids.
    pub(super) fn resolve(&mut self, key: &str, resolve: impl Fn(&str) -> Result<String>) -> Result<()> {
        for value in self.by_key.get_mut(key).into_iter().flatten() {
            *value = resolve(value)?;
        }
        Ok(())
    }

    /// Rejects the values of `key` that `is_valid` does not accept, ignoring case.
    pub(super) fn restrict(&mut self, key: &str, is_valid: impl Fn(&str) -> bool) -> Result<()> {
        self.resolve(key, |value| {
            let word = Some(value.to_ascii_lowercase()).filter(|word| is_valid(word));
            word.ok_or_else(|| ApiError::bad_request(format!("Invalid {key} filter: '{value}'")))
        })
    }

    pub(super) fn any(&self, key: &str, matches: impl Fn(&str) -> bool) -> bool {
        self.values(key).is_empty() || self.values(key).iter().any(|value| matches(value))
    }

    pub(super) fn exact(&self, key: &str, actual: &str) -> bool {
        self.any(key, |value| value == actual)
    }

    /// Applies the filters that every kind has: `label`, and prefixes of `id` and `name`.
    pub(super) fn identity(&self, id: &str, name: &str, labels: &Labels) -> bool {
        self.any("id", |prefix| id.starts_with(prefix))
            && self.any("name", |prefix| name.starts_with(prefix))
            && self.labels("label", labels)
    }

    pub(super) fn labels(&self, key: &str, labels: &Labels) -> bool {
        self.values(key).iter().all(|filter| {
            let (name, wanted) = filter.split_once('=').unwrap_or((filter, ""));
            labels.get(name).is_some_and(|value| wanted.is_empty() || wanted == value)
        })
    }
}
