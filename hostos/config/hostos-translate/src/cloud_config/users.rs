//! Translates `users`, `user`, `groups` and `ssh_authorized_keys`. The default user is `core`.

use super::{check_keys, flag};
use crate::output::{GROUPS, Output, USERS};
use crate::yaml::{Node, Place, Result, hint};

pub(crate) const DEFAULT_USER: &str = "core";

/// The groups of `core` in the image.
const ADMIN_GROUPS: [&str; 4] = ["wheel", "sudo", "systemd-journal", "docker"];

/// The user keys whose text is copied unchanged, each with its name in Ignition.
const TEXTS: [(&str, &str); 3] = [("gecos", "gecos"), ("homedir", "homeDir"), ("shell", "shell")];
const FLAGS: [(&str, &str); 4] = [
    ("no_create_home", "noCreateHome"),
    ("no_user_group", "noUserGroup"),
    ("no_log_init", "noLogInit"),
    ("system", "system"),
];
const OTHERS: [&str; 9] = [
    "name",
    "uid",
    "groups",
    "primary_group",
    "ssh_authorized_keys",
    "sudo",
    "passwd",
    "hashed_passwd",
    "lock_passwd",
];

pub(super) fn add(out: &mut Output, root: &Node) -> Result<()> {
    let mut sudoers = String::new();
    let mut default_user = DEFAULT_USER;
    if let Some(node) = root.get("user") {
        default_user = if node.is_map() { user(out, node, &mut sudoers)? } else { node.text()? };
        if default_user != "root" {
            ADMIN_GROUPS.iter().for_each(|group| join(out, default_user, group, &node.at));
        }
    }
    for node in root.get("users").map(Node::one_or_more).unwrap_or_default() {
        if node.is_map() {
            user(out, node, &mut sudoers)?;
            continue;
        }
        for name in names(node)?.into_iter().filter(|name| *name != "default") {
            out.entry(USERS, "name", name, &node.at);
        }
    }
    for node in root.get("groups").map(Node::one_or_more).unwrap_or_default() {
        groups(out, node)?;
    }
    if let Some(keys) = root.get("ssh_authorized_keys") {
        authorize(out, default_user, keys)?;
    }
    if let Some(origin) = root.get("users").or(root.get("user"))
        && !sudoers.is_empty()
    {
        out.add_file("/etc/sudoers.d/90-cloud-config-users", 0o440, sudoers.as_bytes(), &origin.at);
    }
    adopt_own_groups(out, &root.at);
    Ok(())
}

/// Adds a user and its sudo rules, and returns its name.
fn user<'n>(out: &mut Output, node: &'n Node, sudoers: &mut String) -> Result<&'n str> {
    let known: Vec<_> = TEXTS.iter().chain(&FLAGS).map(|(key, _)| *key).chain(OTHERS).collect();
    check_keys(out, node, &known)?;
    let name = node.require("name")?.text()?;
    let user = out.entry(USERS, "name", name, &node.at);
    for (key, value) in node.entries()? {
        let renamed =
            |table: &[(&str, &str)]| table.iter().find(|it| it.0 == key).map(|it| format!("{user}.{}", it.1));
        if let Some(path) = renamed(&TEXTS) {
            out.set(&path, value.text()?, &value.at);
        } else if let Some(path) = renamed(&FLAGS) {
            out.set(&path, value.boolean()?, &value.at);
        }
        match key {
            "uid" => {
                let uid = value.text()?.parse::<u32>().map_err(|_| value.at.error("expected a user ID"))?;
                out.set(&format!("{user}.uid"), uid, &value.at);
            }
            "primary_group" => {
                out.entry(GROUPS, "name", value.text()?, &value.at);
                out.set(&format!("{user}.primaryGroup"), value.text()?, &value.at);
            }
            "groups" => names(value)?.iter().for_each(|group| join(out, name, group, &value.at)),
            "ssh_authorized_keys" => authorize(out, name, value)?,
            "passwd" | "hashed_passwd" => {
                let lock = if flag(node, "lock_passwd")? { "!" } else { "" };
                out.set(&format!("{user}.passwordHash"), format!("{lock}{}", value.text()?), &value.at);
            }
            "sudo" if value.boolean().ok() == Some(true) => {
                return Err(hint(
                    value.at.error("expected a sudo rule"),
                    "write it like `ALL=(ALL) NOPASSWD:ALL`",
                ));
            }
            "sudo" if value.boolean().is_err() => {
                for rule in value.one_or_more() {
                    *sudoers += &format!("{name} {}\n", rule.text()?);
                }
            }
            _ => {}
        }
    }
    Ok(name)
}

/// Translates an item of `groups`, which has either group names or a mapping from group names to members.
fn groups(out: &mut Output, node: &Node) -> Result<()> {
    if !node.is_map() {
        for name in names(node)? {
            out.entry(GROUPS, "name", name, &node.at);
        }
        return Ok(());
    }
    for (_, members) in node.entries()? {
        // The key as it was written, with its hyphens.
        let group = members.at.path.strip_prefix(&node.at.path).unwrap_or_default().trim_start_matches('.');
        out.entry(GROUPS, "name", group, &members.at);
        names(members)?.iter().for_each(|member| join(out, member, group, &members.at));
    }
    Ok(())
}

/// Adds a user to a group. A missing group is created, as in cloud-init.
fn join(out: &mut Output, name: &str, group: &str, at: &Place) {
    let list = format!("{}.groups", out.entry(USERS, "name", name, at));
    // Ignition replaces the groups of an existing user.
    let kept = if name == DEFAULT_USER { &ADMIN_GROUPS[..] } else { &[] };
    for group in kept.iter().chain([&group]) {
        out.entry(GROUPS, "name", group, at);
        out.push_unique(&list, group, at);
    }
}

pub(crate) fn authorize(out: &mut Output, name: &str, keys: &Node) -> Result<()> {
    let list = format!("{}.sshAuthorizedKeys", out.entry(USERS, "name", name, &keys.at));
    for key in keys.one_or_more() {
        let lines = key.text()?.lines().map(str::trim).filter(|line| !line.is_empty());
        lines.for_each(|line| out.push_unique(&list, line, &key.at));
    }
    Ok(())
}

/// Sets each user's primary group to the group of the same name, if the config creates such a group. Without this
/// setting, creating the user would try to create that group a second time, and fail.
fn adopt_own_groups(out: &mut Output, at: &Place) {
    let users = out.get(USERS).and_then(|users| users.as_array()).cloned().unwrap_or_default();
    for (index, name) in users.iter().filter_map(|user| user["name"].as_str()).enumerate() {
        if out.find(GROUPS, "name", name).is_some() {
            out.set_default(&format!("{USERS}.{index}.primaryGroup"), name, at);
        }
    }
}

/// Parses a list of names, or a string of comma-separated names.
fn names(node: &Node) -> Result<Vec<&str>> {
    let texts = node.one_or_more().into_iter().map(Node::text).collect::<Result<Vec<_>>>()?;
    Ok(texts
        .into_iter()
        .flat_map(|text| text.split(','))
        .map(str::trim)
        .filter(|name| !name.is_empty())
        .collect())
}
