//! Lists and sets the ACLs and `user.*` attributes of the files below a directory.
//!
//! Docker's API does not export these attributes, and without its ACL a file gives its group all the permissions in the
//! ACL's mask. `rmachine migrate` therefore runs the shim in containers of both engines, because the shim is the
//! engine's only small static program. The list has one JSON array for each attribute: a path, a name and a value.

use std::ffi::{OsStr, OsString};
use std::io::{self, BufRead, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use rustix::fs::{XattrFlags, lgetxattr, llistxattr, lsetxattr};
use rustix::io::Errno;

use crate::binary_text::{decode, encode};

/// The kernel's limit for a value, and for a file's list of names.
const MAX_BYTES: usize = 64 << 10;

/// Runs `--list-attributes DIRECTORY` or `--set-attributes DIRECTORY`. Returns `None` for other arguments.
pub(crate) fn run(args: &[OsString]) -> Option<ExitCode> {
    let [_, flag, root] = args else { return None };
    let outcome = match flag.to_str()? {
        "--list-attributes" => list(Path::new(root), io::BufWriter::new(io::stdout().lock())),
        "--set-attributes" => set(Path::new(root), io::stdin().lock()),
        _ => return None,
    };
    Some(outcome.map_or_else(
        |error| {
            eprintln!("{error}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    ))
}

fn list(root: &Path, mut output: impl Write) -> io::Result<()> {
    let mut names = vec![0; MAX_BYTES];
    let mut value = vec![0; MAX_BYTES];
    let mut pending = vec![PathBuf::new()];
    while let Some(relative) = pending.pop() {
        let path = root.join(&relative);
        let mut visit = || -> io::Result<()> {
            let kind = path.symlink_metadata()?.file_type();
            if kind.is_dir() {
                for entry in path.read_dir()? {
                    pending.push(relative.join(entry?.file_name()));
                }
            }
            let length = match llistxattr(&path, &mut names[..]) {
                Err(Errno::NOTSUP) => 0,
                length => length?,
            };
            // Docker's API leaves sockets out, so the copy has none.
            if std::os::unix::fs::FileTypeExt::is_socket(&kind) {
                return Ok(());
            }
            for name in names[..length].split(|byte| *byte == 0).filter(|name| is_copied(name)) {
                let length = lgetxattr(&path, OsStr::from_bytes(name), &mut value[..])?;
                let line = [relative.as_os_str().as_bytes(), name, &value[..length]].map(encode);
                writeln!(output, "{}", serde_json::json!(line))?;
            }
            Ok(())
        };
        visit().map_err(|error| at(&relative, &error))?;
    }
    output.flush()
}

fn set(root: &Path, input: impl BufRead) -> io::Result<()> {
    for line in input.lines() {
        let fields: [String; 3] = serde_json::from_str(&line?)?;
        let [path, name, value] = fields.map(|field| decode(&field));
        let relative = Path::new(OsStr::from_bytes(&path));
        if is_copied(&name) {
            lsetxattr(root.join(relative), OsStr::from_bytes(&name), &value, XattrFlags::empty())
                .map_err(|errno| at(relative, &errno.into()))?;
        }
    }
    Ok(())
}

fn is_copied(name: &[u8]) -> bool {
    name.starts_with(b"user.") || name.starts_with(b"system.posix_acl_")
}

fn at(relative: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("/{}: {error}", relative.display()))
}

#[test]
fn a_copy_gets_the_acls_of_the_original() {
    const ACL: &str = "system.posix_acl_access";
    // The owner and user 1234 may write, and the group may do nothing, although the mode says `rw`.
    let entries =
        [(1_u16, 6_u16, u32::MAX), (2, 6, 1234), (4, 0, u32::MAX), (16, 6, u32::MAX), (32, 0, u32::MAX)];
    let mut acl = 2_u32.to_le_bytes().to_vec();
    for (tag, permissions, id) in entries {
        acl.extend([&tag.to_le_bytes()[..], &permissions.to_le_bytes(), &id.to_le_bytes()].concat());
    }
    let file = Path::new("inner").join(OsStr::from_bytes(b"odd\n\xff"));
    let [original, copy] = [(); 2].map(|()| {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("inner")).unwrap();
        std::fs::write(root.path().join(&file), "").unwrap();
        std::os::unix::fs::symlink("/", root.path().join("link")).unwrap();
        root
    });
    lsetxattr(original.path().join(&file), ACL, &acl, XattrFlags::empty()).unwrap();

    let mut listed = Vec::new();
    list(original.path(), &mut listed).unwrap();
    set(copy.path(), &listed[..]).unwrap();

    let mut found = [0; 100];
    let length = lgetxattr(copy.path().join(&file), ACL, &mut found[..]).unwrap();
    assert_eq!(found[..length], acl);
}
