//! Manages the directory of a unit's credentials, which exists while the unit runs.

use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use units_core::config::credentials::Credentials;

/// Returns the directory of a unit's credentials.
pub(crate) fn directory(runtime: &Path, unit: &str) -> PathBuf {
    runtime.join("credentials").join(unit)
}

/// Recreates the credentials directory. The directory is read-only, and only its owner may read it.
pub(crate) fn write(credentials: &Credentials, into: &Path, owner: Option<(u32, u32)>) -> io::Result<()> {
    remove(into);
    fs::DirBuilder::new().recursive(true).mode(0o700).create(into)?;
    if let Some(all) = into.parent() {
        fs::set_permissions(all, fs::Permissions::from_mode(0o755))?;
    }
    for (name, from) in &credentials.files {
        if from.is_dir() {
            for entry in fs::read_dir(from)?.flatten().filter(|entry| entry.path().is_file()) {
                let name = format!("{name}_{}", entry.file_name().to_string_lossy());
                write_one(into, &name, &fs::read(entry.path())?, owner)?;
            }
            continue;
        }
        match fs::read(from) {
            Ok(secret) => write_one(into, name, &secret, owner)?,
            // If the file is missing, fall back to an inline credential with the same name.
            Err(error)
                if error.kind() == io::ErrorKind::NotFound
                    && credentials.texts.iter().any(|(known, _)| known == name) => {}
            Err(error) => return Err(io::Error::new(error.kind(), format!("{}: {error}", from.display()))),
        }
    }
    for (name, text) in &credentials.texts {
        if !into.join(name).exists() {
            write_one(into, name, text.as_bytes(), owner)?;
        }
    }
    if let Some((uid, gid)) = owner {
        chown(into, Some(uid), Some(gid))?;
    }
    fs::set_permissions(into, fs::Permissions::from_mode(0o500))
}

fn write_one(into: &Path, name: &str, secret: &[u8], owner: Option<(u32, u32)>) -> io::Result<()> {
    let path = into.join(name);
    let mut file = fs::OpenOptions::new().write(true).create_new(true).mode(0o400).open(&path)?;
    io::Write::write_all(&mut file, secret)?;
    owner.map_or(Ok(()), |(uid, gid)| chown(&path, Some(uid), Some(gid)))
}

pub(crate) fn remove(directory: &Path) {
    let _ = fs::set_permissions(directory, fs::Permissions::from_mode(0o700));
    let _ = fs::remove_dir_all(directory);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_count_more_than_texts() {
        let dir = tempfile::tempdir().expect("temp dir");
        let secret = dir.path().join("secret");
        fs::write(&secret, "from a file").expect("a file");
        let credentials = Credentials {
            files: vec![("a".into(), secret.clone()), ("b".into(), dir.path().join("absent"))],
            texts: vec![("a".into(), "unused".into()), ("b".into(), "from the unit".into())],
        };
        let into = directory(dir.path(), "x.service");
        for _ in 0..2 {
            write(&credentials, &into, None).expect("it is written");
            let read = |name: &str| fs::read_to_string(into.join(name)).expect("readable");
            assert_eq!((read("a").as_str(), read("b").as_str()), ("from a file", "from the unit"));
        }
        let missing = Credentials { texts: Vec::new(), ..credentials };
        assert!(write(&missing, &into, None).expect_err("b has nothing").to_string().contains("absent"));
        remove(&into);
        assert!(!into.exists());
    }
}
