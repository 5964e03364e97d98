//! Checks a call against `sudoers`, and determines its program, user and environment.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use etc_files::Disk;
use etc_files::sudoers::{Identity, Policy, Request, Verdict};
use unit_file::glob;

use super::{Call, is_name};
use crate::accounts::{self, User};

/// The caller's environment variables that every command keeps, because they describe the terminal.
const KEPT: &[&str] = &["TERM", "COLORTERM", "NO_COLOR", "LANG"];

pub(super) struct Permit {
    pub(super) program: String,
    pub(super) user: User,
    pub(super) groups: Vec<u32>,
    pub(super) environment: BTreeMap<String, String>,
}

pub(super) fn list(uid: u32) -> Result<Vec<String>, String> {
    let caller = identity(&caller(uid)?);
    let host = host();
    let rules = Policy::read(&Disk).list(&caller, &host);
    if rules.is_empty() {
        return Err(format!("user {} is not allowed to run sudo on {host}", caller.name));
    }
    let head = format!("User {} may run the following commands on {host}:", caller.name);
    Ok([head].into_iter().chain(rules.iter().map(|rule| format!("    {rule}"))).collect())
}

pub(super) fn check(uid: u32, call: &Call, directory: &Path) -> Result<Permit, String> {
    let (name, arguments) = call.command.split_first().ok_or("there is no command")?;
    let account = caller(uid)?;
    let wanted = call.user.as_deref().unwrap_or("root");
    let user = accounts::user(wanted.trim_start_matches('#')).ok_or(format!("unknown user {wanted}"))?;
    let caller = identity(&account);
    let target = identity(&user);
    let host = host();
    let policy = Policy::read(&Disk);
    if policy.list(&caller, &host).is_empty() {
        return Err(format!(
            "only administrators, such as user core, and users in /etc/sudoers.d may do that; {} is neither",
            caller.name
        ));
    }
    let defaults = policy.defaults(&caller);

    let mut environment: BTreeMap<_, _> =
        std::env::vars().filter(|(key, _)| key == "PATH" || key == "LANG").collect();
    environment
        .extend(unit_file::parse_environment_file(&text_input::read("/etc/environment").unwrap_or_default()));
    let of_target =
        [("HOME", &user.home), ("SHELL", &user.shell), ("USER", &user.name), ("LOGNAME", &user.name)];
    environment.extend(of_target.map(|(key, value)| (key.to_owned(), value.clone())));
    let is_kept = |key: &str, value: &str| {
        KEPT.contains(&key) && !value.contains(['/', '%'])
            || defaults.keep.iter().any(|it| glob::matches(it, key))
    };
    let inherited = call.environment.iter().filter(|(key, value)| match key.as_str() {
        "SHELL" | "USER" | "LOGNAME" => false,
        "HOME" if user.uid != 0 => is_kept(key, value),
        _ => is_name(key) && (call.keep_environment || is_kept(key, value)),
    });
    environment.extend(inherited.cloned());
    environment.extend(defaults.secure_path.clone().map(|path| ("PATH".to_owned(), path)));
    let assigned: Vec<_> = call.variables.iter().filter_map(|pair| pair.split_once('=')).collect();
    environment.extend(assigned.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
    let of_caller =
        [("USER", account.name.clone()), ("UID", uid.to_string()), ("GID", account.gid.to_string())];
    environment.extend(of_caller.map(|(key, value)| (format!("SUDO_{key}"), value)));

    let path = environment.get("PATH").map_or("/usr/bin", String::as_str);
    let program = find(name, path, directory).ok_or(format!("{name}: command not found"))?;
    let request = Request { user: &caller, host: &host, target: &target, program: &program, arguments };
    match policy.decide(&request, &resolve) {
        Verdict::Denied => Err(format!(
            "user {} is not allowed to execute '{}' as {}; see `sudo -l`",
            caller.name,
            call.command.join(" "),
            user.name
        )),
        Verdict::NeedsPassword => {
            Err("a password is required, and this machine takes none; the rule needs NOPASSWD".into())
        }
        Verdict::Allowed { set_environment: false }
            if call.keep_environment || assigned.iter().any(|(key, value)| !is_kept(key, value)) =>
        {
            Err("you are not allowed to set or preserve the environment; the rule needs SETENV".into())
        }
        Verdict::Allowed { .. } => {
            let groups = target.groups.iter().map(|(_, id)| *id).collect();
            Ok(Permit { program, user, groups, environment })
        }
    }
}

/// Finds a program, and returns its path with the directory resolved. The last component is not resolved. Most programs
/// are symlinks to the same executable, so resolving them would make them indistinguishable.
fn find(name: &str, path: &str, directory: &Path) -> Option<String> {
    let name = if name.contains('/') { directory.join(name) } else { name.into() };
    let found = crate::which::find(&name, path.as_ref()).into_iter().next()?;
    found.parent()?.canonicalize().ok()?.join(found.file_name()?).into_os_string().into_string().ok()
}

/// Resolves the symlinks in the directory of a `sudoers` rule. Only the leading part that exists is resolved. The rest
/// is kept as written, since it may contain wildcards.
fn resolve(directory: &str) -> String {
    match (fs::canonicalize(directory), directory.rsplit_once('/')) {
        (Ok(path), _) => path.to_string_lossy().trim_end_matches('/').to_owned(),
        (Err(_), Some((parent, name))) => format!("{}/{name}", resolve(parent)),
        (Err(_), None) => directory.to_owned(),
    }
}

fn caller(uid: u32) -> Result<User, String> {
    let passwd = fs::read_to_string(accounts::PASSWD).unwrap_or_default();
    passwd_file::user_by_id(&passwd, uid).ok_or(format!("there is no user {uid} in {}", accounts::PASSWD))
}

fn identity(user: &User) -> Identity {
    let file = fs::read_to_string(accounts::GROUP).unwrap_or_default();
    let named = |id| (passwd_file::name(&file, id).unwrap_or_default().to_owned(), id);
    let groups = passwd_file::group_list(&file, &user.name, user.gid).into_iter().map(named).collect();
    Identity { name: user.name.clone(), id: user.uid, groups }
}

fn host() -> String {
    nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned()
}
