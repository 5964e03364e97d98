//! A command that the supervisor runs for another user's `sudo`.

use std::io;
use std::os::fd::AsFd as _;
use std::path::Path;
use std::process::ExitCode;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigSet, Signal};
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};
use units_api::{Client, ClientError, Method, SOCKET};

use super::{Call, execute as become_command, is_name};

/// Begins the words of the supervisor's call.
pub(super) const EXECUTE: &str = "--execute";

/// What of the caller's environment a command keeps: how to talk to its terminal.
const KEPT: &[&str] = &["TERM", "COLORTERM", "NO_COLOR", "LANG"];

/// Has the supervisor run it, and waits for its end. Returns its exit code.
pub(super) fn run(call: &Call) -> Result<u8, ClientError> {
    // The thread to come must not take signals either.
    let mut signals = SigSet::empty();
    for signal in [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP, Signal::SIGQUIT] {
        signals.add(signal);
    }
    signals.thread_block().map_err(io::Error::from)?;
    let mut client = Client::connect(Path::new(SOCKET), None)?;
    let own = std::process::id();
    let name = format!("sudo-{own}-{}.service", nix::unistd::getuid());
    client.submit(&name, &unit(call, own))?;
    pass_signals_on(signals, &name);
    let code = client.start(&name, true).and_then(|_| wait(&mut client, &name));
    // Left behind it would only be a file below /run.
    let _ = client.call(Method::ResetFailed { units: vec![name.clone()] });
    let _ = client.remove(&name);
    code
}

/// In the service, as root: `PID USER COMMAND…`. The command gets the standard descriptors of that process
/// themselves, so that it takes only what it reads of them.
pub(super) fn execute(words: &[String]) -> ExitCode {
    let [pid, user, command @ ..] = words else {
        return crate::failed("sudo", "only the supervisor calls this");
    };
    let taken = pid.parse().ok().and_then(Pid::from_raw).ok_or(Errno::SRCH).and_then(take_descriptors);
    if let Err(error) = taken {
        return crate::failed("sudo", &format!("cannot take over the descriptors of process {pid}: {error}"));
    }
    if command.is_empty() {
        return ExitCode::SUCCESS;
    }
    become_command(command, Some(user), &[])
}

fn take_descriptors(from: Pid) -> rustix::io::Result<()> {
    let process = pidfd_open(from, PidfdFlags::empty())?;
    let place: [fn(std::os::fd::OwnedFd) -> nix::Result<()>; 3] =
        [nix::unistd::dup2_stdin, nix::unistd::dup2_stdout, nix::unistd::dup2_stderr];
    for (number, place) in (0..).zip(place) {
        match pidfd_getfd(&process, number, PidfdGetfdFlags::empty()) {
            Ok(descriptor) => place(descriptor).map_err(|error| Errno::from_raw_os_error(error as i32))?,
            // The caller has closed it.
            Err(Errno::BADF) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn pass_signals_on(signals: SigSet, name: &str) {
    let name = name.to_owned();
    std::thread::spawn(move || {
        while let Ok(signal) = signals.wait() {
            let units = vec![name.clone()];
            let kill = Method::Kill { units, signal: signal as i32, whom: "all".into() };
            let sent = Client::connect(Path::new(SOCKET), None).and_then(|mut client| client.call(kill));
            if sent.is_err() {
                std::process::exit(128 + signal as i32);
            }
        }
    });
}

/// The exit code of a service, once it has ended.
pub(crate) fn wait(client: &mut Client, name: &str) -> Result<u8, ClientError> {
    loop {
        let answer = client.call(Method::Show { unit: name.to_owned() })?;
        let properties = answer.properties.unwrap_or_default();
        let get = |key: &str| properties.get(key).map(String::as_str).unwrap_or_default();
        if ["inactive", "failed"].contains(&get("ActiveState")) {
            let status: u8 = get("ExecMainStatus").parse().unwrap_or(1);
            // 1 is an exit, 2 and 3 are signals.
            let killed = ["2", "3"].contains(&get("ExecMainCode"));
            return Ok(if killed { 128u8.saturating_add(status) } else { status });
        }
        let main = get("MainPID").parse().ok().and_then(Pid::from_raw);
        if let Some(Ok(main)) = main.map(|pid| pidfd_open(pid, PidfdFlags::empty())) {
            // Readable once it has ended. An interrupted wait is begun again.
            let _ = poll(&mut [PollFd::new(main.as_fd(), PollFlags::POLLIN)], PollTimeout::NONE);
        }
        // The supervisor needs a moment to see it.
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
}

/// The text of the service.
fn unit(call: &Call, own: u32) -> String {
    let caller = nix::unistd::getuid();
    let command: Vec<String> = call.command.iter().map(|word| quote(word)).collect();
    let user = quote(call.user.as_deref().unwrap_or("root"));
    let mut text = format!(
        "[Unit]\nDescription=sudo for user {caller}\nDefaultDependencies=no\n\n\
         [Service]\nType=exec\nExecStart=-:/usr/bin/sudo {EXECUTE} {own} {user} {}\n",
        command.join(" ")
    );
    if let Ok(directory) = std::env::current_dir() {
        text.push_str(&format!("WorkingDirectory=-{}\n", directory.display().to_string().replace('%', "%%")));
    }
    // A login's environment begins with what the machine sets for everyone. By `EnvironmentFile=` it would have the
    // last word, before the caller's own variables.
    let of_the_machine = text_input::read("/etc/environment").unwrap_or_default();
    let mut variables: Vec<String> = unit_file::parse_environment_file(&of_the_machine)
        .into_iter()
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    variables.extend([format!("SUDO_UID={caller}"), "HOME=/root".into(), "USER=root".into()]);
    variables.extend(
        std::env::vars()
            .filter(|(key, _)| is_name(key) && (call.keep_environment || KEPT.contains(&key.as_str())))
            .map(|(key, value)| format!("{key}={value}")),
    );
    variables.extend(call.variables.iter().cloned());
    for variable in variables {
        text.push_str(&format!("Environment={}\n", quote(&variable)));
    }
    text
}

/// A word as unit files want it, where `$` means nothing.
pub(crate) fn quote(word: &str) -> String {
    let mut quoted = String::from("\"");
    for c in word.chars() {
        match c {
            '"' | '\\' => quoted.extend(['\\', c]),
            '\n' => quoted.push_str("\\n"),
            '%' => quoted.push_str("%%"),
            c => quoted.push(c),
        }
    }
    quoted + "\""
}
