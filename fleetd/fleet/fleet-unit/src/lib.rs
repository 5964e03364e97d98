//! Defines fleet's units: their names, option lists, hashes and target states, and the requirements in their
//! `[X-Fleet]` section. This crate uses no files, clock or network.
//!
//! The behaviour matches fleet's, with one deliberate difference: an invalid `MachineMetadata` is an error here,
//! whereas fleet ignored it and ran the unit anywhere. As in fleet, an item without a value (`ip=`) imposes no
//! requirement, but [`lint`] reports it.

mod architecture;
mod confinement;
mod glob;
mod lint;
mod metadata;
mod name;
mod options;
mod placement;
mod resources;
mod secrets;
mod state;

pub use architecture::ARCH_KEY;
pub use confinement::add_role;
pub use glob::glob_matches;
pub use lint::lint;
pub use metadata::{Comparison, Metadata, MetadataError};
pub use name::{NameError, UnitName};
pub use options::{UnitOption, UnitOptions};
pub use placement::{Placement, PlacementError, Strategy};
pub use resources::{Resources, ResourcesError};
pub use state::{StateError, TargetState};
