//! Prevents a unit that a worker submitted from running on managers.
//!
//! The manager that accepts the unit adds a metadata requirement to it. The requirement is stored with the unit, so it
//! also applies to the unit's instances and to its previous version. A scheduler of an older release finds no machine
//! that meets the requirement. The requirement is not part of the unit's text or hash, so the user's file still equals
//! the stored unit.

use std::collections::BTreeMap;

use crate::placement::SECTION;
use crate::{UnitOption, UnitOptions};

const ROLE_KEY: &str = "rmachine.role";
const OPTION: &str = "MachineMetadata";
/// The metadata requirement that confines a unit to workers. It uses `==` rather than `=`, because several `key=value`
/// items for one key are alternatives. With `=`, a unit could escape by adding `rmachine.role=manager`.
const REQUIREMENT: &str = "rmachine.role==worker";

/// Adds a machine's role to the metadata by which units are placed.
pub fn add_role(metadata: &mut BTreeMap<String, String>, is_manager: bool) {
    metadata.insert(ROLE_KEY.into(), if is_manager { "manager" } else { "worker" }.into());
}

pub(crate) fn is_requirement(option: &UnitOption) -> bool {
    option.value == REQUIREMENT && option.name == OPTION && option.section == SECTION
}

impl UnitOptions {
    /// Lets the unit run on workers only.
    pub fn confine(&mut self) {
        if !self.is_confined() {
            self.0.push(UnitOption {
                section: SECTION.into(),
                name: OPTION.into(),
                value: REQUIREMENT.into(),
            });
        }
    }

    /// Whether [`Self::confine`] was called.
    #[must_use]
    pub fn is_confined(&self) -> bool {
        self.0.iter().any(is_requirement)
    }
}

#[test]
fn a_confined_unit_keeps_its_hash_and_fits_no_manager() {
    let any_role = "[X-Fleet]\nMachineMetadata=\"rmachine.role=manager\" \"rmachine.role=worker\"\n";
    for own in ["", any_role, "[X-Fleet]\nMachineMetadata=\n"] {
        let submitted = UnitOptions::parse(&format!("[Service]\nExecStart=/bin/true\n{own}")).unwrap();
        let mut stored = submitted.clone();
        stored.confine();
        assert!(stored.is_confined() && stored.hash() == submitted.hash());
        let required = crate::Placement::of(&"a.service".parse().unwrap(), &stored).unwrap().metadata;
        let mut metadata = BTreeMap::new();
        assert!(!required.fits(&metadata));
        for is_manager in [false, true] {
            add_role(&mut metadata, is_manager);
            assert_eq!(required.fits(&metadata), !is_manager);
        }
    }
}
