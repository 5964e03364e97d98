//! The machine's accounts, read directly from passwd and group, since a static program has no other way to look them
//! up.

use std::fs;
use std::path::{Path, PathBuf};

/// An account that may log in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Account {
    pub(crate) name: String,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    pub(crate) groups: Vec<u32>,
    /// Whether no other user, apart from root, is in the group `gid`.
    pub(crate) has_private_group: bool,
    pub(crate) home: PathBuf,
    pub(crate) shell: PathBuf,
}

/// Finds the account `name`. Returns `None` if it does not exist or may not log in.
pub(crate) fn find(etc: &Path, name: &str) -> Option<Account> {
    let passwd = fs::read_to_string(etc.join("passwd")).ok()?;
    let group = fs::read_to_string(etc.join("group")).unwrap_or_default();
    account(&passwd, &group, name)
}

fn account(passwd: &str, group: &str, name: &str) -> Option<Account> {
    let user = passwd_file::users(passwd).find(|user| user.name == name)?;
    let shell = user.login_shell();
    if shell.ends_with("/nologin") || shell.ends_with("/false") {
        return None;
    }
    let has_private_group = passwd_file::users(passwd)
        .filter(|other| other.uid != 0 && other.uid != user.uid)
        .all(|other| !passwd_file::group_list(group, &other.name, other.gid).contains(&user.gid));
    Some(Account {
        has_private_group,
        name: name.to_owned(),
        uid: user.uid,
        gid: user.gid,
        groups: passwd_file::group_list(group, name, user.gid),
        home: PathBuf::from(&user.home),
        shell: PathBuf::from(shell),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSWD: &str = "root:x:0:0:root:/root:/bin/bash\n\
                          nobody:x:65534:65534::/:/usr/bin/nologin\n\
                          core:x:500:500::/home/core:\n";
    const GROUP: &str = "root:x:0:\ndocker:x:233:core\nsudo:x:27:x,core\n";

    #[test]
    fn groups_are_collected_and_an_empty_shell_is_sh() {
        let core = account(PASSWD, GROUP, "core").unwrap();
        assert_eq!(core.groups, [500, 233, 27]);
        assert_eq!(core.shell, Path::new("/bin/sh"));
    }

    #[test]
    fn who_has_no_shell_does_not_get_in() {
        assert_eq!(account(PASSWD, GROUP, "nobody"), None);
        assert_eq!(account(PASSWD, GROUP, "cor"), None);
    }
}
