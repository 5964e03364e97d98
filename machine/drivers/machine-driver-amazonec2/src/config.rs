//! The settings that all AWS tools share: variables, `~/.aws/config` and `~/.aws/credentials`.

use std::collections::BTreeMap;

use machine_cloud::credentials::{tool_config, variable};
use machine_core::driver::DriverError;

/// The keys and values of one section of an AWS configuration file. Nested settings are flattened: an indented `NAME`
/// below `ec2 =` gets the key `ec2.NAME`.
pub(crate) type Section = BTreeMap<String, String>;

/// The contents of `~/.aws/config` and `~/.aws/credentials`, with one profile selected.
pub(crate) struct Config {
    /// The selected profile.
    pub(crate) profile: String,
    /// The sections by their headings in `~/.aws/config`. The default profile is `profile default`.
    sections: BTreeMap<String, Section>,
}

impl Config {
    /// Loads both files. If `profile` is `None`, environment variables select the profile.
    pub(crate) fn load(profile: Option<&str>) -> Result<Self, DriverError> {
        let named = profile.map(str::to_owned).filter(|name| !name.is_empty());
        let named = named.or_else(|| variable("AWS_PROFILE")).or_else(|| variable("AWS_DEFAULT_PROFILE"));
        Ok(Self::parse(
            named.unwrap_or_else(|| "default".into()),
            &tool_config("AWS_CONFIG_FILE", ".aws/config")?,
            &tool_config("AWS_SHARED_CREDENTIALS_FILE", ".aws/credentials")?,
        ))
    }

    fn parse(profile: String, config: &str, credentials: &str) -> Self {
        let mut sections: BTreeMap<String, Section> = BTreeMap::new();
        let of_config = entries(config).into_iter().map(|(heading, key, value)| {
            let heading = heading.replace(['"', '\''], "").split_whitespace().collect::<Vec<_>>().join(" ");
            (if heading == "default" { "profile default".into() } else { heading }, key, value)
        });
        let of_credentials = entries(credentials)
            .into_iter()
            .map(|(name, key, value)| (format!("profile {name}"), key, value));
        for (heading, key, value) in of_config.chain(of_credentials) {
            sections.entry(heading).or_default().insert(key, value);
        }
        Self { profile, sections }
    }

    pub(crate) fn section_of(&self, profile: &str) -> Option<&Section> {
        self.sections.get(&format!("profile {profile}"))
    }

    /// Returns the environment variable `name`, or else `key` of the selected profile.
    pub(crate) fn get(&self, name: &str, key: &str) -> Option<String> {
        variable(name).or_else(|| self.value(key))
    }

    fn value(&self, key: &str) -> Option<String> {
        self.section_of(&self.profile)?.get(key).cloned()
    }

    pub(crate) fn region(&self) -> Option<String> {
        variable("AWS_REGION").or_else(|| self.get("AWS_DEFAULT_REGION", "region"))
    }

    /// The configured URL of a service such as `ec2`.
    pub(crate) fn endpoint(&self, service: &str) -> Option<String> {
        if is_true(self.get("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "ignore_configured_endpoint_urls")) {
            return None;
        }
        let of_service = || {
            let services = self.sections.get(&format!("services {}", self.value("services")?))?;
            services.get(&format!("{service}.endpoint_url")).cloned()
        };
        variable(&format!("AWS_ENDPOINT_URL_{}", service.to_uppercase()))
            .or_else(|| variable("AWS_ENDPOINT_URL"))
            .or_else(of_service)
            .or_else(|| self.value("endpoint_url"))
    }
}

pub(crate) fn is_true(value: Option<String>) -> bool {
    value.is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

/// Returns the section heading, key and value of each non-empty setting.
fn entries(text: &str) -> Vec<(&str, String, String)> {
    let mut entries = Vec::new();
    let mut heading = "";
    let mut parent = None::<(String, usize)>;
    for line in text.lines().filter(|line| !line.trim_start().starts_with(['#', ';'])) {
        let indent = line.len() - line.trim_start().len();
        if let Some((name, _)) = line.trim().strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            heading = name.trim();
            parent = None;
        } else if let Some((key, value)) = line.split_once(['=', ':']) {
            let key = key.trim().to_lowercase();
            let value = value.trim().to_owned();
            parent.take_if(|(_, outer)| indent <= *outer);
            match &parent {
                Some((outer, _)) => entries.push((heading, format!("{outer}.{key}"), value)),
                None if value.is_empty() => parent = Some((key, indent)),
                None => entries.push((heading, key, value)),
            }
        }
    }
    entries
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_credentials_file_is_laid_over_the_config_file() {
        let config = "[default]\nregion=a\n[profile  ci] # runners\n; region = b\ns3 =\n  region = c\nRegion = d\nkey=1";
        let config = Config::parse("ci".into(), config, "[ci]\n  key = s=\n  other: 2\n[profile x]\nkey=3");
        let values = ["region", "s3.region", "key", "other"].map(|key| config.value(key).unwrap());
        assert_eq!(values, ["d", "c", "s=", "2"]);
        assert_eq!(config.section_of("default").unwrap().len(), 1);
        assert!(config.section_of("x").is_none());
    }
}
