//! The programs `useradd`, `usermod`, `userdel` and their equivalents for groups. They offer scripts the same account
//! changes that configs make.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Parser};
use hostos_config::{PasswdGroup, PasswdUser};

use crate::accounts::{AccountError, Accounts, NewHome};
use crate::mkfs::run;
use crate::root::Root;
use crate::{apply, homes};

/// An exit code of shadow-utils, and a message.
type Problem = (u8, String);

const NO_SUCH_NAME: u8 = 6;
const IN_USE: u8 = 8;
const NAME_TAKEN: u8 = 9;

#[derive(Debug, Args)]
struct Target {
    /// Change the account files below this directory
    #[arg(short = 'P', long, value_name = "DIRECTORY", default_value = "/")]
    prefix: PathBuf,
    /// Name of the user or group
    name: String,
}

#[derive(Debug, Args)]
struct Fields {
    /// The full name
    #[arg(short, long)]
    comment: Option<String>,
    /// The primary group
    #[arg(short, long, value_name = "GROUP")]
    gid: Option<String>,
    /// Supplementary groups
    #[arg(short = 'G', long, value_delimiter = ',')]
    groups: Vec<String>,
    /// The hash of the password
    #[arg(short, long, value_name = "HASH")]
    password: Option<String>,
    /// The login shell
    #[arg(short, long)]
    shell: Option<String>,
    /// The user id
    #[arg(short, long)]
    uid: Option<u32>,
}

/// Create a user
#[derive(Debug, Parser)]
#[command(name = "useradd")]
struct AddUser {
    #[command(flatten)]
    fields: Fields,
    /// The home directory
    #[arg(short = 'd', long, alias = "home", value_name = "DIRECTORY")]
    home_dir: Option<String>,
    /// Create the home directory
    #[arg(short = 'm', long, conflicts_with = "no_create_home")]
    create_home: bool,
    /// Do not create the home directory (the default)
    #[arg(short = 'M', long)]
    no_create_home: bool,
    /// Create a group of the same name, which is the default
    #[arg(short = 'U', long, conflicts_with_all = ["no_user_group", "gid"])]
    user_group: bool,
    /// Do not create a group with the user's name
    #[arg(short = 'N', long)]
    no_user_group: bool,
    /// Ignored: this system keeps no login records
    #[arg(short = 'l', long)]
    no_log_init: bool,
    /// Create a system user, with an id from the system range
    #[arg(short = 'r', long)]
    system: bool,
    #[command(flatten)]
    target: Target,
}

/// Change a user
#[derive(Debug, Parser)]
#[command(name = "usermod")]
struct ChangeUser {
    #[command(flatten)]
    fields: Fields,
    /// Add the user to the groups in --groups, keeping existing memberships
    #[arg(short, long, requires = "groups")]
    append: bool,
    /// The home directory
    #[arg(short = 'd', long, value_name = "DIRECTORY")]
    home: Option<String>,
    /// Move the home directory to its new path
    #[arg(short, long, requires = "home")]
    move_home: bool,
    /// Lock the password
    #[arg(short = 'L', long, conflicts_with_all = ["unlock", "password"])]
    lock: bool,
    /// Unlock the password
    #[arg(short = 'U', long, conflicts_with = "password")]
    unlock: bool,
    #[command(flatten)]
    target: Target,
}

/// Delete a user
#[derive(Debug, Parser)]
#[command(name = "userdel")]
struct DeleteUser {
    /// Delete the user even if it has running processes
    #[arg(short, long)]
    force: bool,
    /// Also delete the home directory, if it belongs only to this user
    #[arg(short, long)]
    remove: bool,
    #[command(flatten)]
    target: Target,
}

/// Change a group
#[derive(Debug, Parser)]
#[command(name = "groupmod")]
struct ChangeGroup {
    /// The group id
    #[arg(short, long)]
    gid: u32,
    #[command(flatten)]
    target: Target,
}

/// Delete a group
#[derive(Debug, Parser)]
#[command(name = "groupdel")]
struct DeleteGroup {
    #[command(flatten)]
    target: Target,
}

/// Create a group
#[derive(Debug, Parser)]
#[command(name = "groupadd")]
struct AddGroup {
    /// Succeed if the group exists
    #[arg(short, long)]
    force: bool,
    /// The group id
    #[arg(short, long)]
    gid: Option<u32>,
    /// Create a system group, with an id from the system range
    #[arg(short = 'r', long)]
    system: bool,
    #[command(flatten)]
    target: Target,
}

/// Runs `useradd`. The first argument is the program name.
pub fn useradd(args: Vec<OsString>) -> ExitCode {
    run("useradd", args, |call: AddUser| {
        let name = &call.target.name;
        call.target.change(|root, accounts| {
            if accounts.user(name).is_some() {
                return Err((NAME_TAKEN, format!("user '{name}' already exists")));
            }
            let user = PasswdUser {
                home_dir: call.home_dir.clone(),
                no_create_home: Some(!call.create_home),
                no_user_group: Some(call.no_user_group),
                system: Some(call.system),
                ..call.fields.user(name)
            };
            ensure_user(root, accounts, &user, |_| true)
        })
    })
}

/// Runs `usermod`. The first argument is the program name.
pub fn usermod(args: Vec<OsString>) -> ExitCode {
    run("usermod", args, |call: ChangeUser| {
        let name = &call.target.name;
        let mut user = call.fields.user(&call.target.name);
        call.target.change(|root, accounts| {
            if accounts.user(name).is_none() {
                return Err((NO_SUCH_NAME, format!("user '{name}' does not exist")));
            }
            if let Some(group) = user.groups.iter().find(|group| accounts.group_name(group).is_none()) {
                return Err((NO_SUCH_NAME, format!("group '{group}' does not exist")));
            }
            if call.append {
                accounts.join_groups(name, &std::mem::take(&mut user.groups));
            } else if !call.fields.groups.is_empty() {
                accounts.leave_groups(name);
            }
            if call.lock || call.unlock {
                let hash = accounts.password_hash(name).trim_start_matches('!');
                user.password_hash = Some(if call.lock { format!("!{hash}") } else { hash.into() });
            }
            user.home_dir.clone_from(&call.home);
            ensure_user(root, accounts, &user, |step| call.move_home || !matches!(step, NewHome::Move { .. }))
        })
    })
}

/// Runs `userdel`. The first argument is the program name.
pub fn userdel(args: Vec<OsString>) -> ExitCode {
    run("userdel", args, |call: DeleteUser| {
        let name = call.target.name.clone();
        call.target.change(|root, accounts| {
            let user = accounts.user(&name).ok_or((NO_SUCH_NAME, format!("user '{name}' does not exist")))?;
            let must_be_idle = !call.force && root.path() == Path::new("/");
            if must_be_idle && let Some(pid) = process_of(user.uid) {
                return Err((IN_USE, format!("user {name} is currently used by process {pid}")));
            }
            let absent = PasswdUser { name, should_exist: Some(false), ..PasswdUser::default() };
            ensure_user(root, accounts, &absent, |_| call.remove)
        })
    })
}

/// Finds a process of this user. Processes in containers do not count, because containers have their own root and
/// accounts.
fn process_of(uid: u32) -> Option<u32> {
    let identity = |path: &Path| path.metadata().ok().map(|it| (it.dev(), it.ino()));
    let processes = std::fs::read_dir("/proc").ok()?.flatten();
    let owned = processes.filter(|process| process.metadata().is_ok_and(|it| it.uid() == uid));
    let mut own = owned.filter(|process| identity(&process.path().join("root")) == identity(Path::new("/")));
    own.find_map(|process| process.file_name().to_str()?.parse().ok())
}

/// Runs `groupmod`. The first argument is the program name.
pub fn groupmod(args: Vec<OsString>) -> ExitCode {
    run("groupmod", args, |call: ChangeGroup| {
        let name = call.target.name.clone();
        call.target.change(|_, accounts| {
            accounts.move_members(existing_group(accounts, &name)?, call.gid);
            accounts
                .ensure_group(&PasswdGroup { name, gid: Some(call.gid.into()), ..PasswdGroup::default() })
                .map_err(invalid)
        })
    })
}

/// Runs `groupdel`. The first argument is the program name.
pub fn groupdel(args: Vec<OsString>) -> ExitCode {
    run("groupdel", args, |call: DeleteGroup| {
        let name = call.target.name.clone();
        call.target.change(|_, accounts| {
            existing_group(accounts, &name)?;
            accounts
                .ensure_group(&PasswdGroup { name, should_exist: Some(false), ..PasswdGroup::default() })
                .map_err(invalid)
        })
    })
}

fn existing_group(accounts: &Accounts, name: &str) -> Result<u32, Problem> {
    accounts.group_id(name).ok_or((NO_SUCH_NAME, format!("group '{name}' does not exist")))
}

/// Runs `groupadd`. The first argument is the program name.
pub fn groupadd(args: Vec<OsString>) -> ExitCode {
    run("groupadd", args, |call: AddGroup| {
        let name = call.target.name.clone();
        call.target.change(|_, accounts| match accounts.group_id(&name) {
            Some(_) if call.force => Ok(()),
            Some(_) => Err((NAME_TAKEN, format!("group '{name}' already exists"))),
            None => {
                let gid = call.gid.map(i64::from);
                let system = Some(call.system);
                accounts
                    .ensure_group(&PasswdGroup { name, gid, system, ..PasswdGroup::default() })
                    .map_err(invalid)
            }
        })
    })
}

impl Fields {
    fn user(&self, name: &str) -> PasswdUser {
        PasswdUser {
            name: name.to_owned(),
            gecos: self.comment.clone(),
            primary_group: self.gid.clone(),
            groups: self.groups.iter().filter(|group| !group.is_empty()).cloned().collect(),
            password_hash: self.password.clone(),
            shell: self.shell.clone(),
            uid: self.uid.map(i64::from),
            ..PasswdUser::default()
        }
    }
}

impl Target {
    /// Reads, changes and writes the account files under a lock, so that concurrent account tools wait.
    fn change(
        &self,
        change: impl FnOnce(&Root, &mut Accounts) -> Result<(), Problem>,
    ) -> Result<(), Problem> {
        let etc = self.prefix.join("etc");
        let failed =
            |error: io::Error| (1, format!("cannot change the account files in {}: {error}", etc.display()));
        let lock = File::open(&etc).map_err(failed)?;
        lock.lock().map_err(failed)?;
        let root = Root::open(&self.prefix).map_err(failed)?;
        let mut accounts = Accounts::read(&root, apply::days_since_1970()).map_err(failed)?;
        change(&root, &mut accounts)?;
        accounts.write(&root).map_err(failed)
    }
}

/// Applies a change to a user. The user's home directory may then need changes too. Each of those changes is made only
/// if `is_wanted` returns true for it.
fn ensure_user(
    root: &Root,
    accounts: &mut Accounts,
    user: &PasswdUser,
    is_wanted: impl Fn(&NewHome) -> bool,
) -> Result<(), Problem> {
    for home in accounts.ensure_user(user).map_err(invalid)?.into_iter().filter(is_wanted) {
        homes::settle(root, accounts, &home)
            .map_err(|error| (12, format!("cannot set up the home directory: {error}")))?;
    }
    Ok(())
}

fn invalid(error: AccountError) -> Problem {
    let code = match &error {
        AccountError::IdTaken { other, .. } if other.starts_with("group ") => {
            return (NAME_TAKEN, format!("{other} exists; to add the user to that group, use -g"));
        }
        AccountError::IdTaken { .. } | AccountError::NoIdLeft(_) => 4,
        AccountError::NoGroup { .. } | AccountError::NoUser(_) => NO_SUCH_NAME,
        AccountError::GroupInUse { .. } => IN_USE,
        _ => 3,
    };
    (code, error.to_string())
}
