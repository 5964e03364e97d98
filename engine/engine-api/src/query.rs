//! Parses the query string of a request as Docker does. Error messages are left to the engine and the swarm's servers.

use std::collections::BTreeMap;

/// The query parameters of a request URL.
#[derive(Debug, Default)]
pub struct Query {
    pairs: Vec<(String, String)>,
}

impl Query {
    /// Parses a query string. An invalid escape is kept as written.
    pub fn parse(text: &str) -> Query {
        Query { pairs: form_urlencoded::parse(text.as_bytes()).into_owned().collect() }
    }

    /// Returns the first value of a parameter.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.pairs.iter().find(|(k, _)| k == key).map(|(_, v)| v.as_str())
    }

    /// Returns all parameters in their original order.
    pub fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.pairs.iter().map(|(k, v)| (k.as_str(), v.as_str()))
    }

    /// Returns the value of a parameter, or an empty string if it is absent.
    pub fn text(&self, key: &str) -> &str {
        self.get(key).unwrap_or_default()
    }

    pub fn all<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a str> {
        self.pairs.iter().filter(move |(k, _)| k == key).map(|(_, v)| v.as_str())
    }

    /// Reads a boolean parameter by the rules of [`is_true`].
    pub fn flag(&self, key: &str) -> bool {
        self.flag_or(key, false)
    }

    /// Reads a boolean parameter, or returns `default` if it is absent.
    pub fn flag_or(&self, key: &str, default: bool) -> bool {
        self.get(key).map_or(default, is_true)
    }
}

/// Returns whether a value counts as true. Every value is true except "", 0, no, false and none.
pub fn is_true(value: &str) -> bool {
    !matches!(value.trim().to_ascii_lowercase().as_str(), "" | "0" | "no" | "false" | "none")
}

/// Reads `filters` in both shapes that clients send: `{"label":{"a=b":true}}` and `{"label":["a=b"]}`.
pub fn parse_filters<V: FromIterator<String>>(text: &str) -> Option<BTreeMap<String, V>> {
    #[derive(serde::Deserialize)]
    #[serde(untagged)]
    enum Values {
        List(Vec<String>),
        /// The values as the keys of an object. A key counts even if it maps to false.
        Set(BTreeMap<String, bool>),
    }
    let given: BTreeMap<String, Values> =
        serde_json::from_str(if text.is_empty() { "{}" } else { text }).ok()?;
    let filters = given.into_iter().map(|(key, values)| match values {
        Values::List(list) => (key, V::from_iter(list)),
        Values::Set(set) => (key, set.into_keys().collect()),
    });
    Some(filters.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries() {
        let q = Query::parse("a=1&b=x%2Fy+z&a=2&c&d=False&e=%zz");
        assert_eq!((q.text("a"), q.text("b"), q.text("e")), ("1", "x/y z", "%zz"));
        assert_eq!(q.all("a").collect::<Vec<_>>(), ["1", "2"]);
        assert!(q.flag("a") && !q.flag("c") && !q.flag("d") && !q.flag("nope"));
        assert!(q.flag_or("nope", true) && !q.flag_or("d", true));
    }
}
