//! `ARG`: the scope and the value of each build argument.

use std::collections::{BTreeMap, BTreeSet};

/// The variables that are usable without an `ARG` and are not part of cache keys.
pub(crate) const PROXY_VARIABLES: [&str; 10] = [
    "HTTP_PROXY",
    "http_proxy",
    "HTTPS_PROXY",
    "https_proxy",
    "FTP_PROXY",
    "ftp_proxy",
    "NO_PROXY",
    "no_proxy",
    "ALL_PROXY",
    "all_proxy",
];

type Values = BTreeMap<String, Option<String>>;

/// The arguments of a build while it runs.
#[derive(Debug, Clone, Default)]
pub(crate) struct Arguments {
    given: Values,
    /// The predefined platform arguments, such as `TARGETARCH`.
    predefined: Values,
    meta: Values,
    stage: Values,
    referenced: BTreeSet<String>,
}

impl Arguments {
    pub(crate) fn new(given: &Values) -> Self {
        Self { given: given.clone(), ..Self::default() }
    }

    pub(crate) fn predefine(&mut self, values: Vec<(String, String)>) {
        self.predefined = values.into_iter().map(|(name, value)| (name, Some(value))).collect();
        self.meta.extend(self.predefined.clone());
    }

    /// Forgets the arguments of earlier stages at a new `FROM`.
    pub(crate) fn begin_stage(&mut self) {
        self.stage.clear();
    }

    /// Marks an argument as used if it is marked as used in `other`, which holds the arguments of another stage.
    pub(crate) fn mention_all_of(&mut self, other: &Self) {
        self.referenced.extend(other.referenced.iter().cloned());
    }

    /// Marks an argument as used, for an `ARG` in a stage that might not be built.
    pub(crate) fn mention(&mut self, name: &str) {
        self.referenced.insert(name.to_owned());
    }

    pub(crate) fn add(&mut self, name: &str, value: Option<String>) {
        self.referenced.insert(name.to_owned());
        self.stage.insert(name.to_owned(), value);
    }

    pub(crate) fn add_meta(&mut self, name: &str, value: Option<String>) {
        self.referenced.insert(name.to_owned());
        self.meta.insert(name.to_owned(), value);
    }

    /// Returns the variables that `FROM` lines can use, as `NAME=value`.
    pub(crate) fn meta_environment(&self) -> Vec<String> {
        self.all(&self.meta)
    }

    /// Returns the stage's arguments as sorted `NAME=value` pairs. An argument is omitted if the list `set` already has
    /// a variable of the same name.
    pub(crate) fn environment(&self, set: &[String]) -> Vec<String> {
        let is_set = |name: &str| set.iter().any(|pair| pair.split('=').next() == Some(name));
        let mut environment = self.all(&self.stage);
        environment.retain(|pair| !is_set(pair.split('=').next().unwrap_or_default()));
        environment
    }

    /// Returns the variables of `environment` that are part of the cache key.
    pub(crate) fn cached(&self, environment: &[String]) -> Vec<String> {
        let counts = |name: &str| self.stage.contains_key(name) || !PROXY_VARIABLES.contains(&name);
        environment
            .iter()
            .filter(|pair| counts(pair.split('=').next().unwrap_or_default()))
            .cloned()
            .collect()
    }

    /// Returns the arguments that the client passed but no `ARG` declared.
    pub(crate) fn unused(&self) -> Vec<String> {
        let given = self.given.keys();
        given
            .filter(|name| !self.referenced.contains(*name) && !PROXY_VARIABLES.contains(&name.as_str()))
            .cloned()
            .collect()
    }

    fn all(&self, declared: &Values) -> Vec<String> {
        let names: BTreeSet<&str> = declared.keys().map(String::as_str).chain(PROXY_VARIABLES).collect();
        names.into_iter().filter_map(|name| Some(format!("{name}={}", self.value(name, declared)?))).collect()
    }

    fn value(&self, name: &str, declared: &Values) -> Option<String> {
        // A `--build-arg` that has no value, not even in the client's environment, is treated as not given.
        [&self.given, declared, &self.meta, &self.predefined]
            .into_iter()
            .find_map(|values| values.get(name).cloned().flatten())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scopes() {
        let proxy = ("all_proxy", Some("p"));
        let given = [("A", Some("given")), proxy, ("Z", Some("z")), ("N", None)];
        let given = given.map(|(name, value)| (name.to_owned(), value.map(str::to_owned))).into();
        let mut arguments = Arguments::new(&given);
        arguments.add_meta("M", Some("meta".into()));
        assert_eq!(arguments.meta_environment(), ["M=meta", "all_proxy=p"]);
        arguments.add("A", Some("default".into()));
        arguments.add("M", None);
        arguments.add("E", Some("e".into()));
        arguments.add("N", Some("n".into()));
        let environment = arguments.environment(&["E=set".into()]);
        assert_eq!(environment, ["A=given", "M=meta", "N=n", "all_proxy=p"]);
        assert_eq!(arguments.cached(&environment), ["A=given", "M=meta", "N=n"]);
        assert_eq!(arguments.unused(), ["Z"]);
        arguments.begin_stage();
        assert_eq!(arguments.environment(&[]), ["all_proxy=p"]);
    }
}
