//! The filters that list, prune and event requests accept.

use std::collections::{BTreeMap, BTreeSet};

use engine_types::{Error, Result};

use crate::timestamp::{self, Nanos};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Filters {
    by_key: BTreeMap<String, BTreeSet<String>>,
}

impl Filters {
    pub fn parse(text: &str) -> Result<Filters> {
        engine_api::query::parse_filters(text)
            .map(|by_key| Filters { by_key })
            .ok_or_else(|| Error::bad("invalid filter"))
    }

    /// Rejects filter keys that are not in `known`.
    pub fn check(&self, known: &[&str]) -> Result<()> {
        match self.by_key.keys().find(|k| !known.contains(&k.as_str())) {
            Some(key) => Err(Error::bad(format!("Invalid filter '{key}'"))),
            None => Ok(()),
        }
    }

    pub fn has(&self, key: &str) -> bool {
        self.by_key.get(key).is_some_and(|v| !v.is_empty())
    }

    pub fn values<'a>(&'a self, key: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        self.by_key.get(key).into_iter().flatten().map(String::as_str)
    }

    /// Whether the filter `key` is absent, or `fits` accepts one of its values.
    pub fn any(&self, key: &str, fits: impl FnMut(&str) -> bool) -> bool {
        !self.has(key) || self.values(key).any(fits)
    }

    /// Whether any value of the filter `key` matches one of `names`. Each value is used as a regular expression, or as
    /// a substring if it is not a valid expression.
    pub fn matches_name(&self, key: &str, names: &[&str]) -> bool {
        self.any(key, |value| match regex::Regex::new(value) {
            Ok(pattern) => names.iter().any(|n| pattern.is_match(n)),
            Err(_) => names.iter().any(|n| n.contains(value)),
        })
    }

    /// Whether `labels` satisfies every entry of the filter named `key`. An entry has the form `NAME` or `NAME=VALUE`.
    pub fn labels(&self, key: &str, labels: &BTreeMap<String, String>) -> bool {
        self.values(key).all(|wanted| has_label(labels, wanted))
    }

    /// Whether `labels` passes a negated label filter: the filter is absent, or at least one of its entries does not
    /// match.
    pub fn not_labels(&self, key: &str, labels: &BTreeMap<String, String>) -> bool {
        !self.has(key) || !self.values(key).all(|wanted| has_label(labels, wanted))
    }

    /// Parses the filter `until`, which is a time or a duration before `now`.
    pub fn until(&self, now: Nanos) -> Result<Option<Nanos>> {
        let mut values = self.values("until");
        let Some(text) = values.next() else { return Ok(None) };
        if values.next().is_some() {
            return Err(Error::bad("more than one until filter specified"));
        }
        if let Some(at) = timestamp::parse_unix(text) {
            return Ok(Some(at));
        }
        let span = go_duration::parse_nanos(text)
            .map_err(|_| Error::bad(format!("failed to parse value as time or duration: {text:?}")))?;
        Ok(Some(now.saturating_sub(span)))
    }

    /// Parses a boolean filter.
    pub fn flag(&self, key: &str) -> Result<Option<bool>> {
        let Some(value) = self.values(key).next() else { return Ok(None) };
        match value {
            "1" | "t" | "true" | "True" | "TRUE" => Ok(Some(true)),
            "0" | "f" | "false" | "False" | "FALSE" => Ok(Some(false)),
            other => Err(Error::bad(format!("Invalid filter '{key}=[{other}]'"))),
        }
    }
}

fn has_label(labels: &BTreeMap<String, String>, wanted: &str) -> bool {
    match wanted.split_once('=') {
        Some((key, value)) => labels.get(key).is_some_and(|v| v == value),
        None => labels.contains_key(wanted),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_shapes() {
        let map = Filters::parse(r#"{"label":{"a=b":true},"name":{"x":true}}"#).unwrap();
        let list = Filters::parse(r#"{"label":["a=b"],"name":["x"]}"#).unwrap();
        assert_eq!(map, list);
        let labels = [("a".to_owned(), "b".to_owned())].into();
        assert!(map.labels("label", &labels) && !map.labels("name", &labels) && map.labels("none", &labels));
        assert!(map.matches_name("name", &["axb"]) && !map.matches_name("name", &["abb"]));
        assert!(map.check(&["label"]).is_err() && map.check(&["label", "name"]).is_ok());
    }

    #[test]
    fn broken() {
        for text in ["x", "[]", r#"{"a":1}"#, r#"{"a":[1]}"#, r#"{"a":"b"}"#, r#"{"a":{"b":"c"}}"#] {
            assert!(Filters::parse(text).is_err(), "{text}");
        }
    }
}
