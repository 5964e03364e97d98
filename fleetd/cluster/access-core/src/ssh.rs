//! Manages the administrators' lines in `authorized_keys`, which both our server and OpenSSH read. All other lines are
//! preserved.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use sha2::{Digest as _, Sha256};
use time::OffsetDateTime;

use crate::users::{DAY, Users};

/// The marker that identifies an administrator's line in `authorized_keys`. The line's last word starts with this
/// marker. When a marked line disappears, our ssh server closes the connections that use its key.
const MARK: &str = "rmachine-user=";
/// The prefix of every Ed25519 public key in OpenSSH's format: the key type, followed by the constant start of the
/// base64 data.
const KEY_START: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAI";
/// The number of characters after [`KEY_START`].
const KEY_REST: usize = 43;

/// Extracts the key without its comment, so that the input can inject neither options nor lines.
pub(crate) fn public_key(line: &str) -> Result<String, String> {
    let rest =
        line.strip_prefix(KEY_START).and_then(|rest| rest.split_whitespace().next()).unwrap_or_default();
    if rest.len() != KEY_REST
        || !rest.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/".contains(&byte))
    {
        return Err("the ssh key is not a public Ed25519 key".into());
    }
    Ok(format!("{KEY_START}{rest}"))
}

/// Returns the text of `authorized_keys` with the users' lines regenerated. Only users who are active under one of the
/// CAs in `roots` get their keys listed.
pub fn authorized_keys(present: &str, users: &Users, roots: &[String], now: i64) -> String {
    let mut text: String = present.split_inclusive('\n').filter(|line| id_in(line).is_none()).collect();
    for (id, user) in users.present.iter().filter(|(_, user)| user.is_active(roots, now)) {
        // This date matters only if fleetd is not there to remove the line. Older servers read it in their own time zone.
        let Ok(end) = OffsetDateTime::from_unix_timestamp(user.valid_until + 2 * DAY) else { continue };
        let date = end.date().to_string().replace('-', "");
        for key in &user.ssh_keys {
            if !text.is_empty() && !text.ends_with('\n') {
                text.push('\n');
            }
            text += &format!("expiry-time=\"{date}\" {key} {id} {MARK}{}\n", user.terms.name);
        }
    }
    // OpenSSH keeps an expired user's connections open. Leave a comment line in the file, so that removing the user
    // later still ends those connections.
    for (id, user) in users.present.iter().filter(|(_, it)| it.valid_until <= now && !it.ssh_keys.is_empty())
    {
        text.insert_str(0, &format!("# expired: {id} {MARK}{}\n", user.terms.name));
    }
    text
}

/// Returns whether `present`, the text of `authorized_keys`, still has the key of a removed user. A user who was
/// replaced by a new user of the same name does not count.
pub fn has_removed_user(present: &str, users: &Users) -> bool {
    let is_gone = |line: &str| {
        let is_replaced =
            users.present.values().any(|it| line.ends_with(&format!("{MARK}{}", it.terms.name)));
        id_in(line).is_some_and(|id| users.removed.contains(id)) && !is_replaced
    };
    present.lines().any(is_gone)
}

fn id_in(line: &str) -> Option<&str> {
    let mut words = line.split_whitespace();
    if words.next_back()?.starts_with(MARK) { words.next_back() } else { None }
}

/// Whether a process's title is that of an OpenSSH connection to this account.
pub fn is_openssh_session(title: &str, account: &str) -> bool {
    let rest = title.strip_prefix("sshd: ").or_else(|| title.strip_prefix("sshd-session: "));
    rest.and_then(|rest| rest.split([' ', '@', '\0']).next()) == Some(account)
}

/// Parses a line of OpenSSH's log. If the line reports the login of a cluster user, returns the user's name, the
/// client's address and the local account.
pub fn openssh_login<'a>(line: &'a str, users: &'a Users) -> Option<[&'a str; 3]> {
    let words: Vec<&str> = line.strip_prefix("Accepted publickey for ")?.split_whitespace().collect();
    let [account, "from", address, "port", _, _, _, fingerprint] = words[..] else { return None };
    let digest = STANDARD_NO_PAD.decode(fingerprint.strip_prefix("SHA256:")?).ok()?;
    let is_used = |key: &String| {
        let decoded = STANDARD_NO_PAD.decode(key.trim_start_matches("ssh-ed25519 "));
        decoded.is_ok_and(|bytes| Sha256::digest(bytes).to_vec() == digest)
    };
    let user = users.present.values().find(|user| user.ssh_keys.iter().any(is_used))?;
    Some([user.terms.name.as_str(), address, account])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Role;
    use crate::users::new_id;
    use crate::wire::NewUser;

    const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAILM+rvN+ot98qgEN796jTiQfZfG1KaT0PtFDJ/XFSqti";

    #[test]
    fn only_active_administrators_have_a_line() {
        let mut users = Users::default();
        for (number, name, role) in [(1, "ops", Role::Admin), (2, "ci", Role::Deploy)] {
            users.add(&new_id([number; 12]), &NewUser::new(name, role), name, "ca", 0).unwrap();
            users.log_in(name, Some(&format!("{KEY} comment\nsecond line")), "ca", 0).unwrap();
        }
        let roots = ["ca".to_owned()];
        let text = authorized_keys("own", &users, &roots, 1);
        assert_eq!(text, format!("own\nexpiry-time=\"19700403\" {KEY} {} {MARK}ops\n", new_id([1; 12])));
        assert_eq!(authorized_keys(&text, &users, &roots, 1), text);
        let expired = authorized_keys(&text, &users, &roots, 90 * DAY);
        assert_eq!(expired, format!("# expired: {} {MARK}ops\nown\n", new_id([1; 12])));
        assert_eq!(authorized_keys(&text, &users, &["rotated".into()], 1), "own\n");
        assert!(!has_removed_user(&text, &users));
        users.remove("ops", false, "ca", 1).unwrap();
        assert!(has_removed_user(&text, &users) && has_removed_user(&expired, &users));
        assert_eq!(authorized_keys(&text, &users, &roots, 1), "own\n");
    }

    #[test]
    fn the_listener_and_other_accounts_are_not_sessions() {
        for title in ["sshd: root@pts/0", "sshd: root\0\0", "sshd-session: root [priv]"] {
            assert!(is_openssh_session(title, "root"), "{title}");
        }
        for title in ["sshd: /usr/sbin/sshd -D [listener]", "sshd: rooted@notty", "/usr/bin/sshd\0"] {
            assert!(!is_openssh_session(title, "root"), "{title}");
        }
    }
}
