//! Creates each resource exactly once, and removes all resources of a machine.
//!
//! The cleanup list records which kinds of resource were requested, and when. Providers list new resources late, so for a
//! while after a request an empty list proves nothing.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use machine_core::driver::{DriverError, ErrorKind, MachineDir};
use machine_driver::Resource;
use machine_store::write_atomic;

use crate::{ApiError, ApiResult, Call, Cloud};

const FILE: &str = "cleanup.json";
/// The kinds of resource that drivers create before a server, and that cost nothing.
const FREE_KINDS: [&str; 4] = ["key-pair", "security-group", "ssh_key", "upload"];

/// Looks up a resource with `find`. If the resource is missing, calls `create`, which sends one request.
pub fn create_once<T>(
    call: &Call<'_>,
    machine: &MachineDir,
    kind: &str,
    find: impl Fn() -> ApiResult<Option<T>>,
    create: impl Fn() -> ApiResult<T>,
) -> ApiResult<T> {
    let mut list = CleanupList::load(machine);
    call.retry(|| {
        if let Some(found) = call.poll(list.may_appear_within(call, kind), &find)? {
            return Ok(found);
        }
        let earlier = list.requested.get(kind).copied();
        list.set(kind, Some(SystemTime::now()))?;
        let result = create();
        match result {
            // The first attempt had an effect after all.
            Err(ApiError::Exists(message)) if earlier.is_some() => return Err(ApiError::Lost(message)),
            Ok(_) | Err(ApiError::Lost(_)) => list.set(kind, Some(SystemTime::now()))?,
            Err(ApiError::Fatal(DriverError { kind: ErrorKind::Cancelled, .. })) => {}
            Err(_) => list.set(kind, earlier)?,
        }
        result
    })
}

/// Deletes the machine's resources until the provider lists none.
pub fn remove_all(call: &Call<'_>, machine: &MachineDir, cloud: &impl Cloud) -> ApiResult<()> {
    if !machine.dir.join(FILE).exists() {
        return Ok(());
    }
    remove_listed(call, machine, || cloud.resources(call, Some(machine.id)), |it| cloud.delete(call, it))
}

/// Returns whether the account lists a resource of the machine. Also returns true if the machine has no cleanup list,
/// since it then has no resources to look for.
pub fn is_known(call: &Call<'_>, machine: &MachineDir, cloud: &impl Cloud) -> ApiResult<bool> {
    Ok(!machine.dir.join(FILE).exists()
        || cloud.resources(call, Some(machine.id))?.iter().any(|resource| resource.machine == machine.id))
}

/// Returns whether a billable resource, such as a server, may have been created for the machine.
pub(crate) fn may_have_server(machine: &MachineDir) -> bool {
    CleanupList::load(machine).requested.keys().any(|kind| !FREE_KINDS.contains(&kind.as_str()))
}

/// Returns how much longer the provider may take to list the first of the machine's new resources.
pub(crate) fn may_appear_within(call: &Call<'_>, machine: &MachineDir) -> Duration {
    let list = CleanupList::load(machine);
    list.requested.keys().map(|kind| list.may_appear_within(call, kind)).min().unwrap_or_default()
}

/// Deletes the machine's resources until `find` returns no more of them. This works even if the machine has no cleanup
/// list.
pub fn remove_listed(
    call: &Call<'_>,
    machine: &MachineDir,
    find: impl Fn() -> ApiResult<Vec<Resource>>,
    delete: impl Fn(&Resource) -> ApiResult<()>,
) -> ApiResult<()> {
    let mut list = CleanupList::load(machine);
    let mut deleted: Vec<Resource> = Vec::new();
    call.wait_for("the machine's resources to disappear", || {
        let mut recent: Vec<String> = list.requested.keys().cloned().collect();
        recent.retain(|kind| !list.may_appear_within(call, kind).is_zero());
        let mut resources = find()?;
        // Never rely on the provider's filter alone.
        resources.retain(|resource| resource.machine == machine.id);
        // Wait until recently requested resources are listed. A server that is not listed yet would block the deletion
        // of the resources that it uses.
        if recent.iter().any(|kind| resources.iter().all(|resource| resource.kind != *kind)) {
            return Ok(None);
        }
        for resource in &resources {
            if !deleted.contains(resource) {
                delete(resource)?;
                list.requested.remove(&resource.kind);
                deleted.push(resource.clone());
            }
        }
        Ok(resources.is_empty().then_some(()))
    })?;
    // Nothing is written during a removal, so that it works on a full disk.
    let removed = if list.path.exists() { std::fs::remove_file(&list.path) } else { Ok(()) };
    Ok(removed.map_err(|error| DriverError::failed("could not delete the cleanup list").source(error))?)
}

/// Records that the driver has deleted a temporary resource.
pub fn forget(machine: &MachineDir, kind: &str) -> Result<(), DriverError> {
    CleanupList::load(machine).set(kind, None)
}

struct CleanupList {
    path: PathBuf,
    requested: BTreeMap<String, SystemTime>,
}

impl CleanupList {
    /// Loads the cleanup list. A damaged list counts as empty, since resources are still found by their tags.
    fn load(machine: &MachineDir) -> Self {
        let path = machine.dir.join(FILE);
        let requested = serde_json::from_slice(&std::fs::read(&path).unwrap_or_default()).unwrap_or_default();
        Self { path, requested }
    }

    fn may_appear_within(&self, call: &Call<'_>, kind: &str) -> Duration {
        let age = self.requested.get(kind).and_then(|time| time.elapsed().ok());
        call.timing.settle.saturating_sub(age.unwrap_or(Duration::MAX))
    }

    fn set(&mut self, kind: &str, time: Option<SystemTime>) -> Result<(), DriverError> {
        match time {
            Some(time) => self.requested.insert(kind.to_owned(), time),
            None => self.requested.remove(kind),
        };
        let text = serde_json::to_vec_pretty(&self.requested).expect("the clock is past 1970");
        write_atomic(&self.path, &text, 0o600)
            .map_err(|error| DriverError::failed("could not update the cleanup list").source(error))
    }
}
