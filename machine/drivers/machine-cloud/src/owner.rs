//! The tags that tie a resource to a machine and its store. The store's tag keeps `gc` from deleting a colleague's
//! machines in a shared account.

use machine_core::driver::{DriverError, MachineDir};
use machine_driver::Resource;
use machine_store::Store;
use uuid::Uuid;

/// The machine that a resource belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    /// The machine's id.
    pub machine: Uuid,
    /// The store's id, or `None` for a resource that rmachine's first release created.
    pub store: Option<Uuid>,
}

impl Owner {
    /// The key of the label with the machine's id.
    pub const MACHINE_LABEL: &'static str = "rmachine";
    const STORE_LABEL: &'static str = "rmachine-store";

    /// Returns the owner with which this machine's resources are tagged.
    pub fn of(machine: &MachineDir) -> Result<Self, DriverError> {
        let store = Store::at(&machine.store).and_then(|store| store.id());
        let store = store.map_err(|error| DriverError::failed("the store has no id").source(error))?;
        Ok(Self { machine: machine.id, store: Some(store) })
    }

    /// Returns the owner's labels as keys and values.
    #[must_use]
    pub fn labels(&self) -> Vec<(String, String)> {
        let labels = [(Self::MACHINE_LABEL, Some(self.machine)), (Self::STORE_LABEL, self.store)];
        labels.into_iter().filter_map(|(key, id)| Some((key.to_owned(), id?.to_string()))).collect()
    }

    /// Returns the owner's labels as `KEY-VALUE`, for providers whose tags have no values.
    #[must_use]
    pub fn tags(&self) -> Vec<String> {
        self.labels().into_iter().map(|(key, value)| format!("{key}-{value}")).collect()
    }

    /// A name that is unique to the machine.
    #[must_use]
    pub fn unique_name(&self) -> String {
        format!("{}-{}", Self::MACHINE_LABEL, self.machine)
    }

    /// Parses an owner from the labels that [`Self::labels`] produces.
    pub fn from_labels<'a>(value: impl Fn(&str) -> Option<&'a str>) -> Option<Self> {
        let id = |key| value(key)?.parse().ok();
        Some(Self { machine: id(Self::MACHINE_LABEL)?, store: id(Self::STORE_LABEL) })
    }

    /// Parses an owner from text that contains the owner's [`Self::tags`], such as a tag list or a resource name. Any
    /// punctuation except `-` may separate the tags.
    #[must_use]
    pub fn from_tags(text: &str) -> Option<Self> {
        Self::from_labels(|key| {
            let tags = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '-');
            tags.filter_map(|tag| tag.strip_prefix(key)?.strip_prefix('-'))
                .find(|id| id.parse::<Uuid>().is_ok())
        })
    }

    /// Describes a resource of this owner.
    #[must_use]
    pub fn resource(self, kind: &str, id: &dyn ToString, name: &str) -> Resource {
        Resource {
            kind: kind.into(),
            id: id.to_string(),
            name: name.into(),
            machine: self.machine,
            store: self.store,
        }
    }
}
