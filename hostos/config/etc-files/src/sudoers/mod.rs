//! Evaluates `sudoers` and `sudoers.d`, which say who may run which command as whom, with the semantics of sudoers(5).
//!
//! The last matching rule decides. Passwords are never checked, so only `NOPASSWD` rules grant anything; administrators
//! need no password. An unsupported construct never grants access. If such a construct is negated, it denies access.

mod parse;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use unit_file::glob;

use crate::{Files, Problem};

/// Members of these groups may run everything, unless a later rule says otherwise.
const ADMINISTRATORS: [&str; 3] = ["core", "sudo", "wheel"];

/// The maximum nesting of aliases.
const MAX_DEPTH: usize = 8;

/// All rules of a machine.
#[derive(Clone, Debug, Default)]
pub struct Policy {
    rules: Vec<Rule>,
    /// The aliases, keyed by kind (such as `User`) and name.
    aliases: BTreeMap<(&'static str, String), Vec<Item>>,
    /// The `Defaults` settings, each with the users that it is limited to.
    defaults: Vec<(Option<Vec<Item>>, Setting)>,
    /// The lines that do not take effect as written.
    pub problems: Vec<Problem>,
}

#[derive(Clone, Debug, Default)]
struct Rule {
    users: Vec<Item>,
    hosts: Vec<Item>,
    /// The allowed target users. `None` allows only root, and an empty list allows only the caller.
    run_as: Option<Vec<Item>>,
    password: Option<bool>,
    set_environment: Option<bool>,
    /// Whether the rule has a restriction that cannot be enforced.
    unsupported: bool,
    command: Item,
}

#[derive(Clone, Debug, Default)]
struct Item {
    negated: bool,
    text: String,
    unsupported: bool,
}

#[derive(Clone, Debug)]
enum Setting {
    Authenticate(bool),
    SetEnvironment(bool),
    NoExec(bool),
    SecurePath(Option<String>),
    /// A change to the list of kept variables: the operator (`=`, `+` or `-`) and the variables.
    Keep(char, Vec<String>),
}

/// A user and the user's groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    /// The user's name.
    pub name: String,
    /// The user's uid.
    pub id: u32,
    /// The name and id of each of the user's groups.
    pub groups: Vec<(String, u32)>,
}

/// A user's request to run a command.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// The caller.
    pub user: &'a Identity,
    /// The name of this machine.
    pub host: &'a str,
    /// The user that the command should run as.
    pub target: &'a Identity,
    /// The program, with the symbolic links of its directory resolved.
    pub program: &'a str,
    /// The program's arguments.
    pub arguments: &'a [String],
}

/// The answer to a [`Request`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The command may run.
    Allowed {
        /// Whether the caller may pass arbitrary environment variables to the command.
        set_environment: bool,
    },
    /// A rule allows the command, but only with a password.
    NeedsPassword,
    /// No rule allows the command.
    Denied,
}

/// The `Defaults` for one user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Defaults {
    /// The value that replaces `PATH`.
    pub secure_path: Option<String>,
    /// Patterns for additional environment variables that are preserved for the command.
    pub keep: Vec<String>,
    no_password: bool,
    set_environment: Option<bool>,
    no_exec: bool,
}

impl Policy {
    /// Reads `/etc/sudoers` and `/etc/sudoers.d`, neither of which need exist.
    pub fn read(files: &dyn Files) -> Self {
        parse::read(files)
    }

    /// The settings for this user.
    #[must_use]
    pub fn defaults(&self, user: &Identity) -> Defaults {
        let mut defaults = Defaults::default();
        let (general, own): (Vec<_>, Vec<_>) = self.defaults.iter().partition(|(users, _)| users.is_none());
        for (users, setting) in general.into_iter().chain(own) {
            match setting {
                _ if users.as_ref().is_some_and(|users| !self.lists(users, "User", user)) => {}
                Setting::Authenticate(on) => defaults.no_password = !on,
                Setting::SetEnvironment(on) => defaults.set_environment = Some(*on),
                Setting::NoExec(on) => defaults.no_exec = *on,
                Setting::SecurePath(path) => defaults.secure_path.clone_from(path),
                Setting::Keep('+', names) => defaults.keep.extend(names.iter().cloned()),
                Setting::Keep('-', names) => defaults.keep.retain(|name| !names.contains(name)),
                Setting::Keep(_, names) => defaults.keep.clone_from(names),
            }
        }
        defaults
    }

    /// Decides whether the rules allow a request. `resolve` must resolve the symbolic links in a directory's path, so
    /// that `/bin` and `/usr/bin` count as the same directory.
    pub fn decide(&self, request: &Request<'_>, resolve: &dyn Fn(&str) -> String) -> Verdict {
        let defaults = self.defaults(request.user);
        let is_administrator = is_administrator(request.user);
        for rule in self.rules_for(request.user, request.host).rev() {
            let as_target = match &rule.run_as {
                None => request.target.id == 0,
                Some(users) if users.is_empty() => request.target.id == request.user.id,
                Some(users) => self.lists(users, "Runas", request.target),
            };
            let command = std::slice::from_ref(&rule.command);
            match self.last_match(command, "Cmnd", &|text| is_command(text, request, resolve)) {
                Some(_) if !as_target => {}
                None => {}
                Some(true) if !rule.unsupported && (is_administrator || !defaults.no_exec) => {
                    if rule.password.unwrap_or(!defaults.no_password) && !is_administrator {
                        return Verdict::NeedsPassword;
                    }
                    let implied = rule.command.text == "ALL" || defaults.set_environment == Some(true);
                    return Verdict::Allowed { set_environment: rule.set_environment.unwrap_or(implied) };
                }
                Some(_) => return Verdict::Denied,
            }
        }
        if is_administrator { Verdict::Allowed { set_environment: true } } else { Verdict::Denied }
    }

    /// The rules for this user, as `sudo -l` shows them.
    #[must_use]
    pub fn list(&self, user: &Identity, host: &str) -> Vec<String> {
        let shown = |item: &Item| format!("{}{}", if item.negated { "!" } else { "" }, item.text);
        let line = |rule: &Rule| {
            let users = rule.run_as.as_ref().map(|users| users.iter().map(shown).collect::<Vec<_>>());
            let tag = if rule.password == Some(false) { "NOPASSWD: " } else { "" };
            format!(
                "({}) {tag}{}",
                users.map_or("root".into(), |users| users.join(", ")),
                shown(&rule.command)
            )
        };
        let all = is_administrator(user).then(|| "(ALL) NOPASSWD: ALL".to_owned());
        all.into_iter().chain(self.rules_for(user, host).map(line)).collect()
    }

    fn rules_for<'a>(
        &'a self,
        user: &'a Identity,
        host: &'a str,
    ) -> impl DoubleEndedIterator<Item = &'a Rule> {
        let is_host = move |pattern: &str| {
            let name = if pattern.contains('.') { host } else { host.split('.').next().unwrap_or(host) };
            glob::matches(&pattern.to_lowercase(), &name.to_lowercase())
        };
        self.rules.iter().filter(move |rule| {
            self.lists(&rule.users, "User", user)
                && self.last_match(&rule.hosts, "Host", &is_host) == Some(true)
        })
    }

    fn lists(&self, items: &[Item], kind: &'static str, user: &Identity) -> bool {
        let is = |text: &str, name: &str, id: u32| text == name || text == format!("#{id}");
        let matches = |text: &str| match text.strip_prefix('%') {
            Some(group) => user.groups.iter().any(|(name, id)| is(group, name, *id)),
            None => is(text, &user.name, user.id),
        };
        self.last_match(items, kind, &matches) == Some(true)
    }

    /// Finds the last item that matches. Returns `Some(true)` if that item is a plain entry, `Some(false)` if it is
    /// negated, and `None` if no item matches.
    fn last_match(&self, items: &[Item], kind: &'static str, matches: &dyn Fn(&str) -> bool) -> Option<bool> {
        self.search(items, kind, matches, (0, false))
    }

    fn search(
        &self,
        items: &[Item],
        kind: &'static str,
        matches: &dyn Fn(&str) -> bool,
        (depth, excluding): (usize, bool),
    ) -> Option<bool> {
        items.iter().rev().find_map(|item| {
            let excluding = excluding != item.negated;
            let found = match self.aliases.get(&(kind, item.text.clone())) {
                _ if item.unsupported || depth > MAX_DEPTH => excluding.then_some(true),
                Some(members) => self.search(members, kind, matches, (depth + 1, excluding)),
                None => (item.text == "ALL" || matches(&item.text)).then_some(true),
            };
            found.map(|included| included != item.negated)
        })
    }
}

fn is_administrator(user: &Identity) -> bool {
    user.id == 0 || user.groups.iter().any(|(name, _)| ADMINISTRATORS.contains(&name.as_str()))
}

/// Matches a request against a rule's command. `text` is a program or directory, optionally followed by a pattern for
/// the arguments, or by `""` to allow no arguments.
fn is_command(text: &str, request: &Request<'_>, resolve: &dyn Fn(&str) -> String) -> bool {
    let (path, arguments) = text.split_once(' ').map_or((text, None), |(path, rest)| (path, Some(rest)));
    let (Some((directory, name)), Some((given_directory, given_name))) =
        (path.rsplit_once('/'), request.program.rsplit_once('/'))
    else {
        return false;
    };
    let directory = resolve(directory);
    // A wildcard in a path does not match a slash.
    directory.matches('/').count() == given_directory.matches('/').count()
        && glob::matches(&directory, given_directory)
        && (name.is_empty() || glob::matches(name, given_name))
        && arguments.is_none_or(|pattern| match pattern {
            "\"\"" => request.arguments.is_empty(),
            _ => glob::matches(pattern, &request.arguments.join(" ")),
        })
}
