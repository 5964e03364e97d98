//! Keeps a clone's containers from writing to the original's shares, where two databases would corrupt each other.
//!
//! A clone gets all shares read-only, and a marker file for each that was writable. Only its engine knows what the copied
//! containers bind, so the shares that none of them writes to become writable again at the clone's first start.

use std::fs;
use std::path::{Path, PathBuf};

use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_core::binds::mounted_by;
use machine_core::directory::Directory;
use machine_core::driver::{Event, Observer};
use serde_json::Value;

use crate::socket::query;

/// The content of a marker until [`review`] has seen its share.
const NEW: &[u8] = b"new";

/// Marks the writable shares of `original` in the directory of its clone.
pub fn mark(original: &Machine, clone: &Path) -> Result<(), Failure> {
    for share in original.driver.directories().iter().filter(|it| !it.read_only || is_marked(original, it)) {
        machine_store::write_atomic(&marker(clone, share.number), NEW, 0o600)?;
    }
    Ok(())
}

/// Makes the new shares of a running clone writable, except those that its containers, volumes or services would write to.
/// A share that was made on demand stays as it is, because a new container gets its own. The caller holds the lock.
pub fn review(context: &Context, machine: &mut Machine, observer: &dyn Observer) -> Result<(), Failure> {
    let mut shares = machine.driver.directories();
    shares.retain(|share| fs::read(marker(&machine.place.dir, share.number)).is_ok_and(|it| it == NEW));
    if shares.is_empty() {
        return Ok(());
    }
    // Only a manager of a swarm lists services.
    let services = query(machine, "/services").unwrap_or_default();
    let volumes = query(machine, "/volumes")?["Volumes"].clone();
    let written = written_paths([query(machine, "/containers/json?all=1")?, volumes, services]);
    for share in shares {
        let Directory { source, target, .. } = &share;
        machine_store::write_atomic(&marker(&machine.place.dir, share.number), b"", 0o600)?;
        if written.iter().any(|path| path.starts_with(target) || Path::new(target).starts_with(path)) {
            observer.notice(Event::Warning(format!(
                "{0} is read-only, because the original's containers write there; `rmachine mount '{0}:{target}' {1}` \
                 lets both machines write",
                source.display(),
                machine.record.name
            )));
        } else if !share.is_on_demand() {
            super::attach(context, machine, Directory { read_only: false, ..share }, observer)?;
        }
    }
    Ok(())
}

/// Returns whether a share is read-only only because the machine is a clone.
pub(super) fn is_marked(machine: &Machine, share: &Directory) -> bool {
    marker(&machine.place.dir, share.number).exists()
}

pub(super) fn unmark(machine: &Machine, number: u32) {
    // Most shares have no marker.
    let _ = fs::remove_file(marker(&machine.place.dir, number));
}

fn marker(directory: &Path, number: u32) -> PathBuf {
    directory.join(format!("inherited-share-{number}"))
}

fn written_paths(mut lists: [Value; 3]) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for entry in lists.iter_mut().filter_map(Value::as_array_mut).flatten() {
        if let Some(Value::Array(mounts)) = entry.get_mut("Mounts") {
            mounts.retain(|mount| mount["RW"] != false);
        }
        paths.extend(mounted_by(entry));
    }
    paths
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_read_only_bind_does_not_hold_a_share_back() {
        let containers =
            json!([{ "Mounts": [{ "Source": "/db", "RW": true }, { "Source": "/site", "RW": false }] }]);
        let volumes = json!([{ "Options": { "device": "/files" } }]);
        assert_eq!(written_paths([containers, volumes, Value::Null]), ["/db", "/files"].map(PathBuf::from));
    }
}
