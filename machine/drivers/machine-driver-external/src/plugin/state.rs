//! Stores a plugin's own state, which holds its credentials and the only reference to the resources that it has
//! created. The state is fetched while the plugin's `Create` is still running, so that a crash does not lose that
//! reference.

use std::path::Path;

use machine_core::driver::{DriverError, MachineDir};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

const FILE: &str = "plugin.json";

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct PluginState {
    /// Whether the plugin's `Create` has succeeded.
    pub(super) is_created: bool,
    /// Whether `Create` was called and has not replied. If so, a server may exist whose id is missing from `config`.
    #[serde(default)]
    pub(super) is_uncertain: bool,
    /// The result of `GetConfigRaw`.
    pub(super) config: Map<String, Value>,
}

impl PluginState {
    pub(super) fn new(name: &str) -> Self {
        Self {
            is_created: false,
            is_uncertain: false,
            config: Map::from_iter([("MachineName".into(), name.into())]),
        }
    }

    /// Loads the plugin's state. Returns `None` if `Create` was never called, or `Remove` has succeeded.
    pub(super) fn load(machine: &MachineDir) -> Result<Option<Self>, DriverError> {
        let path = machine.dir.join(FILE);
        let failed = || DriverError::failed(format!("could not read {}", path.display()));
        match std::fs::read(&path) {
            Ok(text) => serde_json::from_slice(&text).map_err(|error| failed().source(error)),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(failed().source(error)),
        }
    }

    pub(super) fn save(&self, machine: &MachineDir) -> Result<(), DriverError> {
        let text = serde_json::to_vec_pretty(self).expect("the state is plain JSON");
        machine_store::write_atomic(&machine.dir.join(FILE), &text, 0o600)
            .map_err(|error| DriverError::failed("could not save the driver's state").source(error))
    }

    pub(super) fn delete(machine: &MachineDir) -> Result<(), DriverError> {
        match std::fs::remove_file(machine.dir.join(FILE)) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(DriverError::failed("could not delete the driver's state").source(error))
            }
            _ => Ok(()),
        }
    }

    /// Returns the argument of `SetConfigRaw`, with its paths adjusted to `store`. Plugins save absolute paths, and the
    /// store may have moved.
    pub(super) fn config_in(&self, store: &Path) -> Vec<u8> {
        let mut config = self.config.clone();
        let old = config.insert("StorePath".into(), store.to_string_lossy().into()).unwrap_or_default();
        if let Some(Value::String(key)) = config.get_mut("SSHKeyPath").filter(|key| *key != "") {
            let path = Path::new(key);
            *key = store
                .join(path.strip_prefix(old.as_str().unwrap_or_default()).unwrap_or(path))
                .display()
                .to_string();
        }
        Value::Object(config).to_string().into_bytes()
    }
}
