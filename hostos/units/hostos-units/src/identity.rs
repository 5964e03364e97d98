//! Looks up the user and groups of a service in the contents of `/etc/passwd` and `/etc/group`.

use passwd_file::User;
use unit_file::UnitName;
use units_core::config::exec::ExecConfig;
use units_core::exit;

use crate::dynamic_users::DynamicUsers;
use crate::host::find_user;

#[derive(Debug)]
pub(crate) struct Identity {
    pub(crate) user: User,
    pub(crate) gid: u32,
    pub(crate) groups: Vec<u32>,
}

impl Identity {
    /// Resolves the user and groups of a service. Returns `None` if the service keeps the supervisor's identity. An
    /// error contains the exit code and the message.
    pub(crate) fn of(
        unit: &UnitName,
        exec: &ExecConfig,
        dynamic: &mut DynamicUsers,
    ) -> Result<Option<Self>, (i32, String)> {
        if !names_user(exec) && exec.group.is_none() && exec.supplementary_groups.is_empty() {
            return Ok(None);
        }
        let passwd = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
        let group_file = std::fs::read_to_string("/etc/group").unwrap_or_default();
        // Without `User=`, a dynamic user is named after the unit.
        let name = exec.user.as_deref().unwrap_or(if exec.dynamic_user { unit.prefix() } else { "root" });
        let exhausted = || (exit::USER, "All numbers for dynamic users are taken.".to_owned());
        let user = match find_user(&passwd, name) {
            Some(user) => user,
            None if exec.dynamic_user => {
                dynamic_user(name, dynamic.acquire(unit, name).ok_or_else(exhausted)?)
            }
            None => return Err((exit::USER, format!("There is no user `{name}` in /etc/passwd."))),
        };
        let find_group = |name: &str| {
            passwd_file::gid(&group_file, name)
                .ok_or_else(|| (exit::GROUP, format!("There is no group `{name}` in /etc/group.")))
        };
        let gid = match &exec.group {
            None => user.gid,
            Some(name) if exec.dynamic_user => {
                find_group(name).or_else(|_| dynamic.find(name).ok_or_else(exhausted))?
            }
            Some(name) => find_group(name)?,
        };
        let mut groups = passwd_file::group_list(&group_file, &user.name, gid);
        for name in &exec.supplementary_groups {
            groups.push(find_group(name)?);
        }
        Ok(Some(Self { user, gid, groups }))
    }
}

/// Returns whether the service sets its user, with `User=` or `DynamicUser=`. Setting only groups does not count.
pub(crate) fn names_user(exec: &ExecConfig) -> bool {
    exec.user.is_some() || exec.dynamic_user
}

fn dynamic_user(name: &str, uid: u32) -> User {
    User { name: name.to_owned(), uid, gid: uid, home: "/".into(), shell: "/usr/sbin/nologin".into() }
}
