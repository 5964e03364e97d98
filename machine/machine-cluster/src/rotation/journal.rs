//! The progress of a rotation, in `rotation/` of the cluster's directory. A new key is stored here before any machine gets it.

use std::path::PathBuf;

use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_store::Store;
use machine_types::MachineName;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub(super) struct Journal {
    store: Store,
    directory: PathBuf,
}

impl Journal {
    pub(super) fn of(context: &Context, cluster: &MachineName) -> Self {
        Self { store: context.store.clone(), directory: context.store.cluster(cluster).join("rotation") }
    }

    pub(super) fn exists(&self) -> bool {
        self.directory.exists()
    }

    /// Returns the stored value of this name, if it exists and is readable.
    pub(super) fn get<T: DeserializeOwned>(&self, name: &str) -> Option<T> {
        serde_json::from_slice(&std::fs::read(self.directory.join(name)).ok()?).ok()
    }

    /// Performs a step unless it has succeeded before.
    pub(super) fn once(&self, step: &str, work: impl FnOnce() -> Result<(), Failure>) -> Result<(), Failure> {
        self.value(&format!("done-{step}"), work)
    }

    /// Returns the stored value of this name, and creates it on first use.
    pub(super) fn value<T>(
        &self,
        name: &str,
        create: impl FnOnce() -> Result<T, Failure>,
    ) -> Result<T, Failure>
    where
        T: Serialize + DeserializeOwned,
    {
        let path = self.directory.join(name);
        if machine_store::is_there(&path)? {
            return serde_json::from_slice(&machine_store::read(&path)?)
                .map_err(|error| Failure::because(format!("{} is damaged", path.display()), &error));
        }
        let value = create()?;
        self.file(name, &serde_json::json!(value).to_string())?;
        tracing::debug!(target: "step", name, "journal written");
        Ok(value)
    }

    /// Writes a file that belongs to the journal.
    pub(super) fn file(&self, name: &str, text: &str) -> Result<PathBuf, Failure> {
        let path = self.directory.join(name);
        self.store.make_dir(&self.directory)?;
        machine_store::write_atomic(&path, text.as_bytes(), 0o600)?;
        Ok(path)
    }

    pub(super) fn remove(&self) -> Result<(), Failure> {
        std::fs::remove_dir_all(&self.directory).map_err(|error| {
            Failure::because(format!("could not remove {}", self.directory.display()), &error)
        })
    }
}
