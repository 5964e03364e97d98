//! The login prompt on a console. It is named `agetty` and accepts the common options of util-linux's program, so that
//! drop-ins for `getty@.service` work.
//!
//! Its standard error is the journal, where logins and failed attempts are recorded.

use std::fs;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use clap::Parser;
use hostos_stage1::console;
use nix::unistd::{Gid, alarm, gethostname, setgroups};
use passwd_file::User;

use crate::password;
use crate::terminal::Terminal;

/// The delay between a wrong password and the next prompt. It also hides whether the account exists.
const DELAY: Duration = Duration::from_secs(3);
/// The seconds after which an unanswered prompt ends the program.
const IDLE_SECONDS: u32 = 60;
const ATTEMPTS: usize = 5;

/// Show a login prompt on a terminal
#[derive(Debug, Parser)]
#[command(name = "agetty", version)]
pub(crate) struct Options {
    /// Log this user in without a password
    #[arg(short, long, value_name = "USER")]
    autologin: Option<String>,
    /// Do not clear the screen, which is the default
    #[arg(short = 'J', long = "noclear")]
    _noclear: bool,
    /// Keep the terminal's current baud rate
    #[arg(short = 's', long)]
    keep_baud: bool,
    /// Terminal device relative to /dev, baud rate, and value of TERM
    #[arg(required = true, num_args = 1..=3, value_name = "LINE [SPEED] [TERM]")]
    words: Vec<String>,
}

pub(crate) fn run(options: &Options) -> Result<ExitCode> {
    let (speeds, names): (Vec<&str>, Vec<&str>) =
        options.words.iter().map(String::as_str).partition(|word| word.starts_with(char::is_numeric));
    let line = *names.first().context("no terminal is named")?;
    let is_screen = line.strip_prefix("tty").is_some_and(|number| number.parse::<u8>().is_ok());
    let term = names.get(1).copied().unwrap_or(if is_screen { "linux" } else { "vt220" });
    let speed = if options.keep_baud { None } else { speeds.first() };
    let speed =
        speed.map(|text| console::speed(text).context("the speed must be 9600 to 115200")).transpose()?;
    let mut terminal = Terminal::take(&Path::new("/dev").join(line), speed)
        .with_context(|| format!("cannot take the terminal {line}"))?;

    let command_line = fs::read_to_string("/proc/cmdline").unwrap_or_default();
    let automatic =
        options.autologin.as_deref().or(logs_in_automatically(&command_line, line).then_some("core"));
    let name = match automatic {
        Some(name) => name.to_owned(),
        None => match authenticate(&mut terminal, line)? {
            Some(name) => name,
            None => return Ok(ExitCode::SUCCESS),
        },
    };
    let passwd = fs::read_to_string("/etc/passwd").context("cannot read /etc/passwd")?;
    let user = passwd_file::users(&passwd).find(|user| user.name == name);
    let user = user.with_context(|| format!("there is no user {name}"))?;
    eprintln!("login of {name} on {line}");
    let error = shell(terminal, &user, term)?.exec();
    Err(error).with_context(|| format!("cannot run {}", user.login_shell()))
}

/// Returns whether the kernel command line enables autologin on the console named `line`. `flatcar.autologin` applies
/// to all consoles, and `flatcar.autologin=tty1` only to `tty1`.
fn logs_in_automatically(command_line: &str, line: &str) -> bool {
    command_line.split_whitespace().any(|word| {
        let (key, value) = word.split_once('=').unwrap_or((word, line));
        matches!(key, "flatcar.autologin" | "coreos.autologin") && value == line
    })
}

/// Prompts for a name and password, and returns the name if the password is right.
fn authenticate(terminal: &mut Terminal, line: &str) -> io::Result<Option<String>> {
    let shadow = || fs::read_to_string("/etc/shadow");
    if !password::exists(&shadow()?) {
        terminal.print(
            "No account has a password. For a login here, set passwordHash in the machine's config.\n",
        )?;
        return Ok(None);
    }
    let prompt = format!("{} login: ", gethostname()?.to_string_lossy());
    for _ in 0..ATTEMPTS {
        alarm::set(IDLE_SECONDS);
        terminal.discard_input()?;
        let Some(name) = terminal.ask(&prompt, true)? else { break };
        let name = String::from_utf8_lossy(&name).trim().to_owned();
        if name.is_empty() {
            continue;
        }
        let Some(given) = terminal.ask("Password: ", false)? else { break };
        let start = Instant::now();
        if password::opens(&shadow()?, &name, &given) {
            alarm::cancel();
            return Ok(Some(name));
        }
        // The user name is not logged, because it may be a password typed at the wrong prompt.
        eprintln!("failed login on {line}");
        thread::sleep(DELAY.saturating_sub(start.elapsed()));
        terminal.print("Login incorrect\n\n")?;
    }
    Ok(None)
}

/// Builds the command for the user's login shell, with the same environment as in an ssh session.
fn shell(terminal: Terminal, user: &User, term: &str) -> Result<Command> {
    let group = fs::read_to_string("/etc/group").unwrap_or_default();
    let groups = passwd_file::group_list(&group, &user.name, user.gid);
    let terminal = terminal.hand_over(user.uid, user.gid)?;
    setgroups(&groups.into_iter().map(Gid::from_raw).collect::<Vec<_>>())?;
    // `Command::uid` is not used, because it would drop the supplementary groups again.
    nix::unistd::setgid(user.gid.into())?;
    nix::unistd::setuid(user.uid.into())?;
    let shell = user.login_shell();
    let mut command = Command::new(shell);
    command
        .arg0(format!("-{}", shell.rsplit('/').next().unwrap_or(shell)))
        .env_clear()
        .env("PATH", "/opt/bin:/usr/local/bin:/usr/bin")
        .envs(unit_file::parse_environment_file(&text_input::read("/etc/environment").unwrap_or_default()))
        .envs([("HOME", user.home.as_str()), ("SHELL", shell), ("TERM", term)])
        .envs([("USER", &user.name), ("LOGNAME", &user.name)])
        .current_dir(if Path::new(&user.home).is_dir() { user.home.as_str() } else { "/" })
        .stdin(terminal.try_clone()?)
        .stdout(terminal.try_clone()?)
        .stderr(terminal);
    Ok(command)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn autologin_is_for_all_consoles_or_for_the_named_ones() {
        for (argument, expected) in [
            ("flatcar.autologin", [true, true]),
            ("coreos.autologin=tty1", [true, false]),
            ("flatcar.autologin=tty1 flatcar.autologin=ttyS0", [true, true]),
            ("flatcar.autologin=0 flatcar.autologin= xflatcar.autologin", [false, false]),
        ] {
            let found =
                ["tty1", "ttyS0"].map(|line| logs_in_automatically(&format!("quiet {argument}"), line));
            assert_eq!(found, expected, "{argument}");
        }
    }
}
