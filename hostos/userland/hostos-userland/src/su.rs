//! `su` and `runuser` run a shell or a command as another user. Root switches users directly. Other callers go through
//! `sudo`, because no account has a password.

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};

use clap::Parser;

use crate::accounts::{self, User};

/// Run a shell or a command as another user
#[derive(Debug, Parser)]
#[command(name = "su", disable_version_flag = true)]
struct Call {
    /// Start a login shell in the home directory, with a fresh environment
    #[arg(short = 'l', long)]
    login: bool,
    /// Command for the shell to run
    #[arg(short = 'c', long, value_name = "LINE")]
    command: Option<String>,
    /// Run this shell instead of the user's login shell
    #[arg(short = 's', long, value_name = "FILE")]
    shell: Option<String>,
    /// Keep the environment
    #[arg(short = 'm', short_alias = 'p', long)]
    preserve_environment: bool,
    /// Run a program without a shell, as this user (runuser)
    #[arg(short = 'u', long, value_name = "USER")]
    user: Option<String>,
    /// The user, and arguments for the shell
    rest: Vec<String>,
}

impl Call {
    fn read(args: &[OsString]) -> Result<(Self, String), clap::Error> {
        let mut call = Self::try_parse_from(plain(args))?;
        if let Some(user) = call.user.clone() {
            return Ok((call, user));
        }
        let user = if call.rest.is_empty() { "root".to_owned() } else { call.rest.remove(0) };
        Ok((call, user))
    }

    /// Returns the program to run, its `argv[0]` and its arguments.
    fn program(&self, user: &User) -> (String, String, Vec<String>) {
        if self.user.is_some()
            && let [program, args @ ..] = self.rest.as_slice()
        {
            return (program.clone(), program.clone(), args.to_vec());
        }
        let shell = self.shell.as_ref().unwrap_or(&user.shell);
        let name = shell.rsplit('/').next().unwrap_or(shell);
        let name = if self.login { format!("-{name}") } else { name.to_owned() };
        let line = self.command.iter().flat_map(|line| ["-c".to_owned(), line.clone()]);
        (shell.clone(), name, line.chain(self.rest.iter().cloned()).collect())
    }
}

/// Normalizes the arguments for the option parser. Replaces `-` with `-l`, and inserts `--` before the program in `-u
/// USER PROGRAM`, so that the program's arguments are not parsed as options.
fn plain(args: &[OsString]) -> Vec<OsString> {
    let mut plain = Vec::new();
    let mut words = args.iter().cloned();
    plain.extend(words.next());
    while let Some(word) = words.next() {
        let direct = plain.iter().any(|word| word == "-u" || word == "--user");
        if word == "--" || direct && !word.to_string_lossy().starts_with('-') {
            plain.push("--".into());
            plain.extend((word != "--").then_some(word));
            break;
        }
        let has_value =
            ["-u", "--user", "-c", "--command", "-s", "--shell"].iter().any(|option| word == *option);
        plain.push(if word == "-" { "-l".into() } else { word });
        if has_value {
            plain.extend(words.next());
        }
    }
    plain.extend(words);
    plain
}

pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    let (call, name) = match Call::read(&args) {
        Ok(call) => call,
        Err(usage) => return crate::misused(&usage),
    };
    let Some(user) = accounts::user(&name) else {
        return crate::failed("su", &format!("user {name} does not exist"));
    };
    let (program, own_name, words) = call.program(&user);
    if !nix::unistd::geteuid().is_root() {
        let head = ["sudo", "-u", &user.name, "--", &program].map(OsString::from);
        return crate::sudo::run(head.into_iter().chain(words.into_iter().map(OsString::from)).collect());
    }
    if let Err(error) = accounts::become_user(&user) {
        return crate::failed("su", &format!("cannot become {name}: {}", error.desc()));
    }
    let mut command = Command::new(&program);
    command.arg0(own_name).args(words);
    if call.login {
        let term = std::env::var_os("TERM");
        command.env_clear().envs(term.map(|term| ("TERM", term)));
        command.env("PATH", "/opt/bin:/usr/local/bin:/usr/bin");
        // A missing home directory does not prevent the login.
        let _ = std::env::set_current_dir(&user.home).or_else(|_| std::env::set_current_dir("/"));
    }
    if !call.preserve_environment && call.user.is_none() {
        accounts::name_user(&mut command, &user);
        command.envs(call.shell.iter().map(|shell| ("SHELL", shell)));
    }
    let error = command.exec();
    crate::not_started("su", &program, &error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ways_in_which_people_call_it_mean_the_same() {
        let user = User {
            name: "core".into(),
            uid: 500,
            gid: 500,
            home: "/home/core".into(),
            shell: "/bin/bash".into(),
        };
        let program = |line: &str| {
            let args: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            let (call, name) = Call::read(&args).expect("it is plain");
            let (program, own, words) = call.program(&user);
            format!("{name}: {program} as {own} {}", words.join(" "))
        };
        assert_eq!(program("su - core -c id"), "core: /bin/bash as -bash -c id");
        assert_eq!(program("su -l -c id core"), "core: /bin/bash as -bash -c id");
        assert_eq!(program("su -s /bin/sh core -c id"), "core: /bin/sh as sh -c id");
        assert_eq!(program("su - -c id"), "root: /bin/bash as -bash -c id");
        assert_eq!(program("su"), "root: /bin/bash as bash ");
        assert_eq!(program("runuser -u core id -u"), "core: id as id -u");
        assert_eq!(program("runuser -u core -- id -u"), "core: id as id -u");
    }
}
