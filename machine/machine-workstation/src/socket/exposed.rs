//! Keeps a record, in the store, of every directory that a machine has been able to write to. A directory stays in the
//! record after its share or machine is removed, because containers may have left symbolic links in it.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::Path;
use std::time::SystemTime;

use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_core::binds::place::Exposed;
use machine_core::directory::Directory;

const FILE: &str = "exposed.json";

/// Records a directory before a machine can write to it.
pub fn add(context: &Context, dir: &Path) -> Result<(), Failure> {
    record(context, &[dir], SystemTime::now()).map(drop)
}

/// Adds the writable directories among `shares` to the record of exposed directories if they are missing, and returns
/// the record. The added directories get the Unix epoch as their time, because it is unknown when they were first
/// exposed.
pub fn with_shares(context: &Context, shares: &[Directory]) -> Result<Exposed, Failure> {
    let writable = shares.iter().filter(|share| !share.read_only && share.source.is_dir());
    record(context, &writable.map(|share| share.source.as_path()).collect::<Vec<_>>(), SystemTime::UNIX_EPOCH)
}

fn record(context: &Context, dirs: &[&Path], since: SystemTime) -> Result<Exposed, Failure> {
    let path = context.store.root().join(FILE);
    let exposed = read(&path)?;
    if dirs.iter().all(|dir| exposed.contains_key(*dir)) {
        return Ok(exposed);
    }
    let failed = |error: &dyn std::error::Error| {
        Failure::because(format!("could not write {}", path.display()), error)
    };
    let store = File::open(context.store.root()).map_err(|error| failed(&error))?;
    store.lock().map_err(|error| failed(&error))?;
    let mut exposed = read(&path)?;
    exposed
        .retain(|dir, _| !fs::symlink_metadata(dir).is_err_and(|error| error.kind() == ErrorKind::NotFound));
    for dir in dirs {
        exposed.entry(dir.to_path_buf()).or_insert(since);
    }
    machine_store::write_atomic(
        &path,
        &serde_json::to_vec(&exposed).map_err(|error| failed(&error))?,
        0o600,
    )?;
    Ok(exposed)
}

fn read(path: &Path) -> Result<Exposed, Failure> {
    let failed = |error: &dyn std::error::Error| {
        Failure::because(format!("could not read {}", path.display()), error)
            .hint("without that file, all symbolic links in formerly shared directories count as yours")
    };
    match fs::read(path) {
        Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| failed(&error)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Exposed::new()),
        Err(error) => Err(failed(&error)),
    }
}
