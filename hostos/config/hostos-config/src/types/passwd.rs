//! Users and groups as a config declares them.

use super::section;

section! {
    /// Users and groups.
    pub struct Passwd {
        /// The groups, which are created before the users.
        pub groups: Vec<PasswdGroup>,
        /// The users to create, change or delete.
        pub users: Vec<PasswdUser>,
    }

    /// A group to create, change or delete.
    pub struct PasswdGroup {
        /// The group id. The default is the next free id.
        pub gid: Option<i64>,
        /// The group's name.
        pub name: String,
        /// The group's password hash, as in /etc/gshadow.
        pub password_hash: Option<String>,
        /// Whether the group should exist. If false, it is deleted (since spec 3.2).
        pub should_exist: Option<bool>,
        /// Whether to take the group id from the system range.
        pub system: Option<bool>,
    }

    /// A user to create, change or delete.
    pub struct PasswdUser {
        /// The account's comment field.
        pub gecos: Option<String>,
        /// The user's supplementary groups.
        pub groups: Vec<String>,
        /// The home directory. The default is `/home/NAME`.
        pub home_dir: Option<String>,
        /// The user's login name.
        pub name: String,
        /// Whether to skip creating the home directory.
        pub no_create_home: Option<bool>,
        /// Whether to skip adding the user to the lastlog and faillog databases.
        pub no_log_init: Option<bool>,
        /// Whether to skip creating a group with the user's name.
        pub no_user_group: Option<bool>,
        /// The password hash, as in /etc/shadow. If unset, password logins are disabled.
        pub password_hash: Option<String>,
        /// Name or number of the primary group.
        pub primary_group: Option<String>,
        /// The public keys to write to `authorized_keys.d/ignition`, one per line.
        pub ssh_authorized_keys: Vec<String>,
        /// Login shell.
        pub shell: Option<String>,
        /// Whether the user should exist. If false, the user is deleted (since spec 3.2).
        pub should_exist: Option<bool>,
        /// Whether this is a system account, with an id from the system range and no home.
        pub system: Option<bool>,
        /// The user id. The default is the next free id.
        pub uid: Option<i64>,
    }
}
