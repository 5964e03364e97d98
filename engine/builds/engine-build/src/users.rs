//! `--chown`: resolves user and group names against the image's accounts.

use std::io::Read;
use std::os::fd::BorrowedFd;
use std::path::Path;

use engine_image::dirfd;

/// Resolves `user[:group]` to IDs. A single name is used for both the user and the group.
pub(crate) fn owner(spec: &str, root: BorrowedFd<'_>) -> Result<(u32, u32), String> {
    let (user, group) = spec.split_once(':').unwrap_or((spec, spec));
    let uid = match user.parse() {
        Ok(uid) => uid,
        Err(_) => passwd_file::uid(&read(root, "etc/passwd").unwrap_or_default(), user)
            .ok_or_else(|| format!("can't find uid for user {user}: no such user: {user}"))?,
    };
    let gid = match group.parse() {
        Ok(gid) => gid,
        Err(_) => passwd_file::gid(&read(root, "etc/group").unwrap_or_default(), group)
            .ok_or_else(|| format!("can't find gid for group {group}: no such group: {group}"))?,
    };
    Ok((uid, gid))
}

/// Resolves `user[:group]` by BuildKit's rules. Without a group, a user name implies that user's primary group. An
/// unknown user name resolves to root, and many Dockerfiles depend on this. Returns `None` if `spec` is empty.
pub(crate) fn chown(spec: &str, root: BorrowedFd<'_>) -> Result<Option<(u32, u32)>, String> {
    let table = |file: &str, name: &str| {
        read(root, file)
            .ok_or_else(|| format!("cannot look up {name}: the image has no /{file}; use a number"))
    };
    let (user, group) = spec.split_once(':').unwrap_or((spec, ""));
    let (uid, own_group) = match (user, user.parse::<u32>()) {
        ("", _) if group.is_empty() => return Ok(None),
        ("" | "root", _) => (0, 0),
        (_, Ok(uid)) => (uid, uid),
        (name, Err(_)) => {
            passwd_file::user(&table("etc/passwd", name)?, name).map_or((0, 0), |it| (it.uid, it.gid))
        }
    };
    let gid = match (group, group.parse::<u32>()) {
        ("", _) => own_group,
        ("root", _) => 0,
        (_, Ok(gid)) => gid,
        (name, Err(_)) => passwd_file::gid(&table("etc/group", name)?, name).unwrap_or(own_group),
    };
    // `chown` interprets an ID of `u32::MAX` as "no change".
    if uid == u32::MAX || gid == u32::MAX {
        return Err(format!("invalid owner {spec}"));
    }
    Ok(Some((uid, gid)))
}

fn read(root: BorrowedFd<'_>, file: &str) -> Option<String> {
    let opened = dirfd::open_file_in(root, Path::new(file)).ok()?;
    let mut bytes = Vec::new();
    opened.take(4 << 20).read_to_end(&mut bytes).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}
