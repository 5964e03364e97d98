//! The settings of builds: `features.buildkit`, and `builder` of daemon.json.

use serde_json::Value;

use crate::{Settings, values};

/// The settings of builds. A size of 0 means unset.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BuilderConfig {
    /// Whether clients are advised to use BuildKit's protocol.
    pub buildkit: Option<bool>,
    /// Whether garbage collection is off, so that the cache shrinks only when it is pruned.
    pub gc_disabled: bool,
    /// The number of bytes that the build cache is always allowed to use.
    pub reserved_space: u64,
    pub max_used_space: u64,
    pub min_free_space: u64,
}

impl BuilderConfig {
    /// Reads the merged settings. As in dockerd, the keys below `builder` are case-insensitive.
    ///
    /// # Errors
    /// Fails for an unsupported key or an invalid value, which the message names.
    pub fn new(settings: &Settings) -> Result<BuilderConfig, String> {
        let buildkit =
            values::read_map(settings.get("features")).get("buildkit").map(|value| value == "true");
        let mut config = BuilderConfig { buildkit, ..BuilderConfig::default() };
        for (key, value) in entries("builder", settings.get("builder").unwrap_or(&Value::Null))? {
            if !key.eq_ignore_ascii_case("gc") {
                return Err(format!("builder.{key} is not supported: only builder.gc is; drop the key"));
            }
            config.read_gc(value)?;
        }
        Ok(config)
    }

    fn read_gc(&mut self, gc: &Value) -> Result<(), String> {
        let mut keep_storage = 0;
        for (key, value) in entries("builder.gc", gc)? {
            let invalid = |wanted: &str| format!("invalid builder.gc.{key} {value}: write {wanted}");
            let size = || match value.as_str() {
                Some("") => Ok(0),
                text => {
                    text.and_then(engine_api::size::parse).ok_or_else(|| invalid("a size such as \"20GB\""))
                }
            };
            match key.to_ascii_lowercase().as_str() {
                "enabled" => self.gc_disabled = !value.as_bool().ok_or_else(|| invalid("true or false"))?,
                "defaultkeepstorage" => keep_storage = size()?,
                "defaultreservedspace" => self.reserved_space = size()?,
                "defaultmaxusedspace" => self.max_used_space = size()?,
                "defaultminfreespace" => self.min_free_space = size()?,
                _ => {
                    return Err(format!(
                        "builder.gc.{key} is not supported: use enabled, defaultKeepStorage, defaultReservedSpace, \
                         defaultMaxUsedSpace or defaultMinFreeSpace"
                    ));
                }
            }
        }
        // `defaultKeepStorage` is the older name of `defaultReservedSpace`.
        if self.reserved_space == 0 {
            self.reserved_space = keep_storage;
        }
        Ok(())
    }
}

/// The members of an object that are not null.
fn entries<'a>(name: &str, value: &'a Value) -> Result<Vec<(&'a String, &'a Value)>, String> {
    match value {
        Value::Null => Ok(Vec::new()),
        Value::Object(members) => Ok(members.iter().filter(|(_, value)| !value.is_null()).collect()),
        _ => Err(format!("invalid {name} {value}: write an object")),
    }
}
