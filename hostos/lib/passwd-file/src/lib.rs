//! Looks up users and groups in the text of passwd and group files: a static executable has no NSS.
//!
//! The caller reads the files, which may be a container's. Comments and lines without valid ids are skipped, missing
//! trailing fields are empty, and the first matching line wins.

/// A line of a passwd file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// The login name.
    pub name: String,
    /// The user id.
    pub uid: u32,
    /// The primary group.
    pub gid: u32,
    /// The home directory, which may be empty.
    pub home: String,
    /// The shell field, which may be empty; see [`User::login_shell`].
    pub shell: String,
}

impl User {
    /// The shell, or the default for an empty field.
    #[must_use]
    pub fn login_shell(&self) -> &str {
        if self.shell.is_empty() { "/bin/sh" } else { &self.shell }
    }
}

/// A line of a group file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// The group's name.
    pub name: String,
    /// The group id.
    pub gid: u32,
    /// The names of the users for whom this is a supplementary group.
    pub members: Vec<String>,
}

/// Every user, in the file's order.
pub fn users(passwd: &str) -> impl Iterator<Item = User> {
    records(passwd).filter_map(|[name, _, uid, gid, _, home, shell]| {
        let uid = uid.parse().ok()?;
        let gid = gid.parse().ok()?;
        Some(User { name: name.into(), uid, gid, home: home.into(), shell: shell.into() })
    })
}

/// Every group, in the file's order.
pub fn groups(group: &str) -> impl Iterator<Item = Group> {
    records(group).filter_map(|[name, _, gid, members]| {
        let members = members.split(',').filter(|member| !member.is_empty()).map(str::to_owned).collect();
        Some(Group { name: name.into(), gid: gid.parse().ok()?, members })
    })
}

/// The user with this name, or else with this number.
#[must_use]
pub fn user(passwd: &str, key: &str) -> Option<User> {
    users(passwd).find(|user| user.name == key).or_else(|| user_by_id(passwd, key.parse().ok()?))
}

/// The first user with this id.
#[must_use]
pub fn user_by_id(passwd: &str, uid: u32) -> Option<User> {
    users(passwd).find(|user| user.uid == uid)
}

/// Resolves a user's name or number to a uid. A number does not need an entry in the file.
#[must_use]
pub fn uid(passwd: &str, key: &str) -> Option<u32> {
    user(passwd, key).map(|user| user.uid).or_else(|| key.parse().ok())
}

/// Resolves a group's name or number to a gid. A number does not need an entry in the file.
#[must_use]
pub fn gid(group: &str, key: &str) -> Option<u32> {
    groups(group).find(|group| group.name == key).map(|group| group.gid).or_else(|| key.parse().ok())
}

/// The ids of the groups that list this user.
pub fn memberships(group: &str, user: &str) -> impl Iterator<Item = u32> {
    groups(group)
        .filter(move |group| group.members.iter().any(|member| member == user))
        .map(|group| group.gid)
}

/// Returns a user's groups for `setgroups`: `primary`, then the memberships, without duplicates.
#[must_use]
pub fn group_list(group: &str, user: &str, primary: u32) -> Vec<u32> {
    let mut list = vec![primary];
    for gid in memberships(group, user) {
        if !list.contains(&gid) {
            list.push(gid);
        }
    }
    list
}

/// Finds a line of a passwd or group file by name, or else by id.
#[must_use]
pub fn line<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    let by_field = |at: usize| text.lines().find(|line| records::<3>(line).any(|fields| fields[at] == key));
    by_field(0).or_else(|| by_field(2))
}

/// Finds the name for an id in a passwd or group file.
#[must_use]
pub fn name(text: &str, id: u32) -> Option<&str> {
    records(text).find_map(|[name, _, number]| (number.parse() == Ok(id)).then_some(name))
}

fn records<const N: usize>(text: &str) -> impl Iterator<Item = [&str; N]> {
    text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')).map(|line| {
        let mut fields = line.split(':');
        std::array::from_fn(|_| fields.next().unwrap_or_default())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSWD: &str =
        "#old:x:7:7::/:\nbroken\nbad:x::0\nweb:x:7:33:www:/var/www:/bin/false\r\n7:x:70:70\n";
    const GROUP: &str = "root:x:0:\nwww:x:33:web\naudio:x:29:root,web\nsound:x:29:web\nwebs:x:5:webs\n";

    #[test]
    fn a_name_wins_over_a_number() {
        let web =
            User { name: "web".into(), uid: 7, gid: 33, home: "/var/www".into(), shell: "/bin/false".into() };
        assert_eq!(user_by_id(PASSWD, 7), Some(web));
        assert_eq!(
            ["web", "7", "70", "9", "bad"].map(|key| uid(PASSWD, key)),
            [Some(7), Some(70), Some(70), Some(9), None]
        );
        assert_eq!(user(PASSWD, "70").unwrap().login_shell(), "/bin/sh");
        assert_eq!((line(PASSWD, "7"), line(GROUP, "33")), (Some("7:x:70:70"), Some("www:x:33:web")));
        assert_eq!((name(PASSWD, 7), name(GROUP, 29), name(GROUP, 1)), (Some("web"), Some("audio"), None));
    }

    #[test]
    fn each_group_is_listed_once() {
        assert_eq!(group_list(GROUP, "web", 33), [33, 29]);
        assert_eq!(group_list(GROUP, "", 1), [1]);
        assert_eq!(["audio", "9", "x"].map(|key| gid(GROUP, key)), [Some(29), Some(9), None]);
    }
}
