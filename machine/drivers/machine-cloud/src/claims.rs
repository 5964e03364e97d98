//! Tracks which machines use a shared resource, such as an uploaded image or the network of a cluster.
//!
//! A shared resource is tagged like a machine's own resources. In place of a machine's id, its tag holds an id that is
//! derived from the resource's name. Before a machine creates or uses such a resource, it *claims* that id with a file
//! in its directory. `gc` spares claimed resources.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use machine_core::driver::{DriverError, MachineDir};
use machine_store::Store;
use ring::digest::{SHA256, digest};
use uuid::{Builder, Uuid, Version};

use crate::{ApiError, ApiResult, Call, Owner};

const CLAIM_PREFIX: &str = "uses-";

/// Derives the id of a shared resource from its name. Existing tags at providers depend on this derivation.
#[must_use]
pub fn id(name: &str) -> Uuid {
    let hash = digest(&SHA256, name.as_bytes());
    Builder::from_custom_bytes(*hash.as_ref().first_chunk().expect("a digest has 32 bytes")).into_uuid()
}

/// Returns whether an id in a tag comes from [`id`]. A machine's id is random, and so has another version.
#[must_use]
pub fn is_shared(id: Uuid) -> bool {
    id.get_version() == Some(Version::Custom)
}

/// Returns the owner tags of the shared resources with this id, without claiming them.
pub fn owner(machine: &MachineDir, id: Uuid) -> Result<Owner, DriverError> {
    // The claim file records the original store, because a leftover machine is moved to a separate store.
    let claimed_in = |dir: &Path| fs::read_to_string(file(dir, id)).ok()?.parse().ok();
    // Fall back to the store named in another machine's claim. If two workstations share a cluster, the other
    // workstation may have created the resources.
    let by_another_machine = || {
        let store = Store::at(&machine.store).ok()?;
        store.names().ok()?.iter().find_map(|name| claimed_in(&store.machine(name)))
    };
    let store = match claimed_in(&machine.dir).or_else(by_another_machine) {
        Some(store) => Some(store),
        None => Owner::of(machine)?.store,
    };
    Ok(Owner { machine: id, store })
}

/// Records that the machine uses the resources with this id, and returns their tags.
pub fn add(machine: &MachineDir, id: Uuid) -> Result<Owner, DriverError> {
    let owner = owner(machine, id)?;
    let store = owner.store.unwrap_or_default().to_string();
    machine_store::write_atomic(&file(&machine.dir, id), store.as_bytes(), 0o600)
        .map_err(|error| DriverError::failed("could not record what the machine uses").source(error))?;
    Ok(owner)
}

/// The claims of all machines in the store. An id occurs once for each machine that uses it.
pub fn all(store: &Path) -> Result<Vec<Uuid>, DriverError> {
    let failed = || DriverError::failed("cannot determine which resources are in use");
    let store = Store::at(store).map_err(|error| failed().source(error))?;
    let mut claims = Vec::new();
    for name in store.names().map_err(|error| failed().source(error))? {
        let dir = store.machine(&name);
        let entries = match fs::read_dir(&dir).and_then(Iterator::collect::<io::Result<Vec<_>>>) {
            // The machine has just been removed.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            entries => entries.map_err(|error| failed().source(error))?,
        };
        let ids = entries
            .iter()
            .filter_map(|it| it.file_name().to_str()?.strip_prefix(CLAIM_PREFIX)?.parse::<Uuid>().ok());
        claims.extend(ids);
    }
    Ok(claims)
}

/// Returns whether the machine has claimed this id.
#[must_use]
pub fn exists(machine: &MachineDir, id: Uuid) -> bool {
    file(&machine.dir, id).exists()
}

/// Records that the machine no longer uses the resources with this id.
pub fn remove(machine: &MachineDir, id: Uuid) -> Result<(), DriverError> {
    fs::remove_file(file(&machine.dir, id))
        .map_err(|error| DriverError::failed("could not record what the machine uses").source(error))
}

pub(crate) fn file(machine: &Path, id: Uuid) -> PathBuf {
    machine.join(format!("{CLAIM_PREFIX}{id}"))
}

/// Looks up a shared resource with `find`. If the resource is missing, calls `create`, which sends one request.
///
/// The caller must hold a lock. This function waits until the provider lists the resource, so that the next holder of
/// the lock finds it.
pub fn find_or_create<T>(
    call: &Call<'_>,
    what: &str,
    find: impl Fn() -> ApiResult<Option<T>>,
    create: impl Fn() -> ApiResult<()>,
) -> ApiResult<T> {
    let mut may_appear_within = Duration::ZERO;
    call.retry(|| {
        if let Some(found) = call.poll(may_appear_within, &find)? {
            return Ok(found);
        }
        match create() {
            Ok(()) => call.wait_for(&format!("the new {what} to be listed"), &find),
            Err(error @ ApiError::Exists(_)) => call.poll(call.timing.settle, &find)?.ok_or(error),
            Err(error @ ApiError::Lost(_)) => {
                may_appear_within = call.timing.settle;
                Err(error)
            }
            Err(error) => Err(error),
        }
    })
}

#[test]
fn an_id_is_the_beginning_of_the_names_digest() {
    assert_eq!(id("abc").to_string(), "ba7816bf-8f01-8fea-8141-40de5dae2223");
}
