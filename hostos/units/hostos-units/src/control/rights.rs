//! Access control: every user may query, but only root and the administrator groups may make changes.
//!
//! The kernel reports the credentials that the peer had when it connected. The peer's groups are looked up at that time
//! too. They are read directly from /etc/group, because a machine has no NSS.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixStream;
use std::path::Path;

use nix::sys::socket::getsockopt;
use nix::sys::socket::sockopt::PeerCredentials;
use units_api::Method;

/// The permissions of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rights {
    /// The client may query and make changes.
    Change,
    /// The client may only query.
    Read,
}

impl Rights {
    /// Determines the permissions of the connection's peer.
    pub(super) fn of(stream: &UnixStream, groups: &[String]) -> Self {
        let Ok(peer) = getsockopt(stream, PeerCredentials) else { return Self::Read };
        // An ordinary user who runs a supervisor for experiments has full control of it.
        if peer.uid() == 0 || peer.uid() == nix::unistd::getuid().as_raw() {
            return Self::Change;
        }
        let file = |name: &str| fs::read_to_string(format!("/etc/{name}")).unwrap_or_default();
        let member = is_member(&file("passwd"), &file("group"), groups, peer.uid(), peer.gid());
        if member && may_gain_privileges(peer.pid()) { Self::Change } else { Self::Read }
    }

    /// Returns whether the client may see what a unit's file says. A file that is closed to others may hold a password.
    pub(super) fn may_read(self, path: &Path) -> bool {
        self == Self::Change || fs::metadata(path).is_ok_and(|file| file.mode() & 0o004 != 0)
    }

    pub(super) fn allow(self, method: &Method) -> bool {
        self == Self::Change || is_read_only(method)
    }
}

/// Returns whether the process may gain privileges. A process with `NoNewPrivileges=` may not, and so cannot use
/// `sudo`. It must not be allowed to start units either, because starting a unit is as powerful as `sudo`.
fn may_gain_privileges(pid: i32) -> bool {
    let status = fs::read(format!("/proc/{pid}/status")).unwrap_or_default();
    status.split(|byte| *byte == b'\n').any(|line| line == b"NoNewPrivs:\t0")
}

/// Returns whether one of `groups` is the user's primary group or lists the user as a member.
fn is_member(passwd: &str, group: &str, groups: &[String], uid: u32, gid: u32) -> bool {
    let name = passwd_file::name(passwd, uid);
    passwd_file::groups(group).any(|group| {
        let listed = group.members.iter().any(|member| Some(member.as_str()) == name);
        groups.contains(&group.name) && (group.gid == gid || listed)
    })
}

fn is_read_only(method: &Method) -> bool {
    match method {
        Method::Ping
        | Method::Status { .. }
        | Method::List
        | Method::Show { .. }
        | Method::Cat { .. }
        | Method::ListFiles
        | Method::ListJobs
        | Method::ListTimers
        | Method::ShowEnvironment
        | Method::Subscribe => true,
        Method::Start(_)
        | Method::Stop(_)
        | Method::Restart(_)
        | Method::TryRestart(_)
        | Method::Reload(_)
        | Method::ReloadOrRestart(_)
        | Method::Kill { .. }
        | Method::ResetFailed { .. }
        | Method::Submit { .. }
        | Method::Remove { .. }
        | Method::Enable(_)
        | Method::Disable(_)
        | Method::Mask(_)
        | Method::Unmask(_)
        | Method::DaemonReload
        | Method::SetEnvironment { .. }
        | Method::Shutdown { .. } => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSWD: &str =
        "root:x:0:0::/root:/bin/sh\ncore:x:500:500::/home/core:/bin/bash\nann:x:501:501::/:/bin/sh\n";
    const GROUP: &str = "core:x:500:\nwheel:x:10:ann,bob\nann:x:501:\n";

    #[test]
    fn a_private_unit_file_is_shown_only_to_administrators() {
        // A temporary file has the mode 0600.
        let file = tempfile::NamedTempFile::new().unwrap();
        assert!(Rights::Change.may_read(file.path()) && !Rights::Read.may_read(file.path()));
        fs::set_permissions(file.path(), std::os::unix::fs::PermissionsExt::from_mode(0o644)).unwrap();
        assert!(Rights::Read.may_read(file.path()));
    }

    #[test]
    fn a_member_is_known_by_its_own_group_or_by_the_list() {
        let groups = |name: &str| vec![name.to_owned()];
        assert!(is_member(PASSWD, GROUP, &groups("core"), 500, 500));
        assert!(is_member(PASSWD, GROUP, &groups("wheel"), 501, 501));
        assert!(!is_member(PASSWD, GROUP, &groups("core"), 501, 501));
        assert!(!is_member(PASSWD, GROUP, &groups("wheel"), 502, 501), "the number decides, not the group");
        assert!(!is_member("", "", &groups("core"), 500, 500));
        assert!(!is_member(PASSWD, GROUP, &[], 500, 500));
    }
}
