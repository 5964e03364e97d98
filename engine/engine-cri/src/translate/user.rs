//! Resolves a container's user to numeric IDs. This happens at creation, because the container's status reports the
//! IDs.

use crate::proto::{LinuxContainerSecurityContext, LinuxContainerUser, SupplementalGroupsPolicy};
use crate::{Result, invalid};

/// An image's /etc/passwd and /etc/group.
pub(crate) struct Accounts {
    pub(crate) passwd: String,
    pub(crate) group: String,
}

/// Resolves the user and groups. `of_image` is the image's `USER`. If the pod sets a user, it replaces both the user
/// and the group from the image.
pub(crate) fn resolve(
    security: &LinuxContainerSecurityContext,
    of_image: &str,
    accounts: &Accounts,
) -> Result<LinuxContainerUser> {
    let own_group = security.run_as_group.map(|group| group.value.to_string()).unwrap_or_default();
    let own_user = security.run_as_user.map(|user| user.value.to_string());
    let (user, group) = match (security.run_as_username.as_str(), own_user.as_deref()) {
        ("", None) if own_group.is_empty() => of_image.split_once(':').unwrap_or((of_image, "")),
        ("", None) => return Err(invalid("the container has run_as_group without run_as_user")),
        ("", Some(user)) | (user, _) => (user, own_group.as_str()),
    };
    let user = if user.is_empty() { "0" } else { user };
    let missing = |kind: &str, name: &str| invalid(format!("the image has no {kind} {name:?}"));
    let entry = passwd_file::user(&accounts.passwd, user);
    let uid = passwd_file::uid(&accounts.passwd, user).ok_or_else(|| missing("user", user))?;
    let gid = match group {
        "" => entry.as_ref().map_or(0, |entry| entry.gid),
        name => passwd_file::gid(&accounts.group, name).ok_or_else(|| missing("group", name))?,
    };
    let mut groups = security.supplemental_groups.clone();
    groups.push(gid.into());
    if let (Some(entry), SupplementalGroupsPolicy::Merge) = (&entry, security.supplemental_groups_policy()) {
        groups.extend(passwd_file::memberships(&accounts.group, &entry.name).map(i64::from));
    }
    groups.sort_unstable();
    groups.dedup();
    Ok(LinuxContainerUser { uid: uid.into(), gid: gid.into(), supplemental_groups: groups })
}
