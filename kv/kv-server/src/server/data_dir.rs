//! Creates and locks the data directory, and rejects a directory with foreign data.

use std::{
    fs::{self, DirBuilder, File, Permissions},
    io,
    os::unix::fs::{DirBuilderExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
};

use kv_config::etcd_dir;
use kv_offline::FORMAT;

use super::ServerError;

const PRIVATE: u32 = 0o700;

/// Creates and locks the data directory, and checks that its format is supported. Returns the lock.
pub(super) fn prepare(data_dir: &Path, member_dir: &Path) -> Result<File, ServerError> {
    let failed = |source| ServerError::DataDir { path: data_dir.into(), source };
    let format = member_dir.join("format");
    if !format.exists() {
        etcd_dir::make_room(data_dir).map_err(failed)?;
    }
    if !format.exists() && is_etcds(member_dir) {
        return Err(ServerError::Etcd(data_dir.into()));
    }
    if kv_offline::seed::came_too_late(data_dir) {
        return Err(failed(io::Error::other(
            "a restored snapshot was copied over this member's data. To use the snapshot, move `member` away and copy it again; \
             to keep the data, remove the copied files (`member/restored`, or `member/snap` and `member/wal/*-*.wal`)",
        )));
    }
    match kv_offline::unknown_format(data_dir) {
        Ok(Some(found)) => return Err(ServerError::NewerFormat { path: data_dir.into(), found }),
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed(error)),
        _ => {}
    }
    match fs::metadata(data_dir) {
        Ok(there) => warn_of_others(data_dir, there.permissions().mode() & 0o777),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(failed(error)),
    }
    DirBuilder::new().recursive(true).mode(PRIVATE).create(member_dir).map_err(failed)?;
    if fs::metadata(member_dir).map_err(failed)?.permissions().mode() & 0o777 != PRIVATE {
        fs::set_permissions(member_dir, Permissions::from_mode(PRIVATE)).map_err(failed)?;
    }
    let lock = File::create(member_dir.join("lock")).map_err(failed)?;
    if lock.try_lock().is_err() {
        return Err(ServerError::InUse(data_dir.into()));
    }
    if !format.exists() {
        kv_bootstrap::write(&format, format!("{FORMAT}\n").as_bytes()).map_err(failed)?;
        // The member's directory is new, and the data directory may be new too, so sync the parent of each.
        File::open(data_dir).and_then(|dir| dir.sync_all()).map_err(failed)?;
        let above = data_dir.parent().filter(|above| !above.as_os_str().is_empty());
        File::open(above.unwrap_or(Path::new("."))).and_then(|dir| dir.sync_all()).map_err(failed)?;
    }
    Ok(lock)
}

/// Returns whether the directory holds etcd's data: a database in `snap`, or log files with two numbers in their names.
fn is_etcds(member_dir: &Path) -> bool {
    let has_its_log = |dir: PathBuf| {
        fs::read_dir(dir).is_ok_and(|entries| {
            entries.flatten().any(|entry| {
                let name = entry.file_name();
                let numbers = name.to_str().and_then(|name| name.strip_suffix(".wal")?.split_once('-'));
                numbers.is_some_and(|(a, b)| [a, b].iter().all(|number| number.len() == 16))
            })
        })
    };
    member_dir.join("snap").join("db").exists() || has_its_log(member_dir.join("wal"))
}

/// Warns if other users can access the data directory. The directory may be shared, so its mode is left unchanged and
/// only `member` is made private.
fn warn_of_others(data_dir: &Path, mode: u32) {
    if mode & 0o077 != 0 {
        tracing::warn!(
            "check file permission: directory {:?} exists, but its permission is {mode:03o}; \
             the recommended one is {PRIVATE:o}, to keep other users from the data",
            data_dir.display().to_string()
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).expect("there").permissions().mode() & 0o7777
    }

    #[test]
    fn a_directory_that_exists_keeps_its_mode() {
        let dir = tempfile::tempdir().expect("temporary directory");
        for (name, before) in [("shared", Some(0o1777)), ("group", Some(0o750)), ("deep/new", None)] {
            let data = dir.path().join(name);
            if let Some(mode) = before {
                fs::create_dir(&data).expect("made");
                fs::set_permissions(&data, Permissions::from_mode(mode)).expect("set");
            }
            let member = data.join("member");
            let lock = prepare(&data, &member).expect("prepared");
            assert_eq!((mode(&data), mode(&member)), (before.unwrap_or(0o700), 0o700), "{name}");
            assert!(matches!(prepare(&data, &member), Err(ServerError::InUse(_))));
            drop(lock);
            prepare(&data, &member).expect("prepared again");
        }
    }

    #[test]
    fn data_of_an_etcd_is_refused_and_left_alone() {
        let log = "wal/0000000000000000-0000000000000000.wal";
        for there in ["snap/db", log] {
            let dir = tempfile::tempdir().expect("temporary directory");
            let member = dir.path().join("member");
            let file = member.join(there);
            fs::create_dir_all(file.parent().expect("below member")).expect("made");
            fs::write(&file, "etcd's").expect("written");
            let rejection = prepare(dir.path(), &member).expect_err("not ours");
            assert!(rejection.to_string().contains("--initial-snapshot=FILE"), "{rejection}");
            assert_eq!(fs::read_dir(&member).expect("there").count(), 1, "nothing was added");
        }
    }
}
