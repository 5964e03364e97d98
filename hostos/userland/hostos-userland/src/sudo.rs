//! `sudo COMMAND`, for units and users that expect it.
//!
//! No program on a machine is set-uid. Root runs the command directly. Other users send the command to `sudo.service`,
//! which checks `sudoers`. The command uses this process's standard streams, including a terminal. That terminal is not
//! the command's controlling terminal, so a shell has no job control. The service identifies the caller by the socket's
//! credentials, and runs the command in the caller's sandbox.

mod caller;
mod client;
mod permit;
mod service;

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, ExitCode};

use serde::{Deserialize, Serialize};

use crate::accounts;

const USAGE: &str = "Usage: sudo [-E] [-n] [-u USER] [NAME=VALUE]... COMMAND [ARGUMENT]...\n       sudo -l";

/// Where `sudo.socket` listens.
const SOCKET: &str = "/run/sudo.sock";

/// A request to run a command. The client first sends one byte with its standard descriptors attached. It then sends
/// this request as a line of JSON, followed by one byte for each signal that it forwards. The service sends a [`Reply`]
/// and closes the connection.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Call {
    user: Option<String>,
    list: bool,
    /// Whether the command starts in its user's home.
    login: bool,
    keep_environment: bool,
    /// The caller's environment variables.
    environment: Vec<(String, String)>,
    variables: Vec<String>,
    command: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
enum Reply {
    Exited(u8),
    Rules(Vec<String>),
    Refused(String),
}

pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    let words: Vec<String> = args.iter().skip(1).map(|arg| arg.to_string_lossy().into_owned()).collect();
    if words == ["--serve"] {
        let Err(error) = service::serve();
        return crate::failed("sudo", &format!("cannot serve: {error}"));
    }
    let call = match parse(&words) {
        Ok(call) => call,
        Err(problem) => {
            eprintln!("{problem}");
            return ExitCode::FAILURE;
        }
    };
    if call.command.is_empty() && !call.list {
        // Calls such as `sudo -v` have no command, so there is nothing to do.
        return ExitCode::SUCCESS;
    }
    if nix::unistd::geteuid().is_root() && !call.list {
        return execute(&call);
    }
    match client::send(call) {
        Ok(Reply::Exited(code)) => ExitCode::from(code),
        Ok(Reply::Rules(lines)) => {
            println!("{}", lines.join("\n"));
            ExitCode::SUCCESS
        }
        Ok(Reply::Refused(reason)) => crate::failed("sudo", &reason),
        Err(error) => {
            crate::failed("sudo", &format!("{SOCKET}: {error}; see `systemctl status sudo.socket sudo`"))
        }
    }
}

/// Replaces this process with the command, switching to the requested user if there is one.
fn execute(call: &Call) -> ExitCode {
    let words = &call.command;
    let mut command = Command::new(&words[0]);
    command.args(&words[1..]);
    let name = call.user.as_deref().unwrap_or("root");
    // `#500` is a numeric user ID, as in the original sudo.
    let user = accounts::user(name.trim_start_matches('#'));
    if call.login
        && let Some(user) = &user
    {
        start_in_home(&mut command, user.home.as_ref());
    }
    if name != "root" {
        let Some(user) = user else {
            return crate::failed("sudo", &format!("unknown user {name}"));
        };
        if let Err(error) = accounts::become_user(&user) {
            return crate::failed("sudo", &format!("cannot become {name}: {}", error.desc()));
        }
        accounts::name_user(&mut command, &user);
    }
    let error = command.envs(call.variables.iter().filter_map(|pair| pair.split_once('='))).exec();
    // sudo exits with 1 whatever the reason, unlike a shell.
    let _ = crate::not_started("sudo", &words[0], &error);
    ExitCode::FAILURE
}

/// Makes `home` the command's working directory. As with the real sudo, the command stays in the caller's directory if
/// `home` does not exist.
fn start_in_home(command: &mut Command, home: &Path) {
    if home.is_dir() {
        command.current_dir(home);
    }
}

fn parse(words: &[String]) -> Result<Call, String> {
    let mut call = Call::default();
    let mut words = words.iter().peekable();
    let mut shell = false;
    while let Some(word) = words.next_if(|word| word.starts_with('-')) {
        call.login |= matches!(word.as_str(), "-i" | "-iu" | "--login");
        match word.as_str() {
            "--" => break,
            "-n" | "-H" | "-S" | "-k" | "-K" | "-v" | "--non-interactive" | "--set-home" => {}
            "-E" | "--preserve-env" => call.keep_environment = true,
            "-l" | "-nl" | "--list" => call.list = true,
            "-i" | "-s" | "--login" | "--shell" => shell = true,
            "-iu" | "-su" => {
                shell = true;
                call.user = words.next().cloned();
            }
            "-u" | "-Hu" | "-nu" | "--user" => call.user = words.next().cloned(),
            "-p" => drop(words.next()),
            other => match other.strip_prefix("-u").or_else(|| other.strip_prefix("--user=")) {
                Some(user) => call.user = Some(user.to_owned()),
                None => return Err(format!("sudo: there is no option `{other}`\n{USAGE}")),
            },
        }
    }
    while let Some(word) = words.next_if(|word| word.split_once('=').is_some_and(|(key, _)| is_name(key))) {
        call.variables.push(word.clone());
    }
    call.command = words.cloned().collect();
    if shell {
        let login = ["bash", "-l"].map(ToOwned::to_owned);
        call.command = match call.command.as_slice() {
            [] => login.to_vec(),
            command => [login.to_vec(), vec!["-c".to_owned(), shell_line(command)]].concat(),
        };
    }
    Ok(call)
}

/// Quotes words for a shell. As with the real sudo, word boundaries are kept and only variables are expanded.
fn shell_line(words: &[String]) -> String {
    let escape = |c: char| match c {
        '\n' => "'\n'".to_owned(),
        _ if c.is_alphanumeric() || "_-$".contains(c) => c.to_string(),
        _ => format!("\\{c}"),
    };
    let word =
        |word: &String| if word.is_empty() { "''".to_owned() } else { word.chars().map(escape).collect() };
    words.iter().map(word).collect::<Vec<_>>().join(" ")
}

fn is_name(key: &str) -> bool {
    !key.is_empty()
        && !key.starts_with(|c: char| c.is_ascii_digit())
        && key.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(words: &[&str]) -> Call {
        parse(&words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>()).expect("it parses")
    }

    #[test]
    fn flags_variables_and_the_command_are_distinguished() {
        let parsed = call(&["-n", "-u", "core", "A=1", "rm", "-rf", "B=2"]);
        assert_eq!(parsed.user.as_deref(), Some("core"));
        assert_eq!(parsed.variables, ["A=1"]);
        assert_eq!(parsed.command, ["rm", "-rf", "B=2"]);
        assert_eq!(call(&["-i"]).command, ["bash", "-l"]);
        assert_eq!(call(&["-i", "a", "b"]).command, ["bash", "-l", "-c", "a b"]);
        let parsed = call(&["-iu", "core", "sh", "-c", "a; b", ""]);
        assert_eq!((parsed.user.as_deref(), parsed.command[3].as_str()), (Some("core"), r"sh -c a\;\ b ''"));
        for unsupported in ["--nonsense", "-b", "-g"] {
            assert!(parse(&[unsupported.to_owned()]).is_err(), "{unsupported}");
        }
    }
}
