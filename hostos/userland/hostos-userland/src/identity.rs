//! The program `hostnamectl`, which manages the machine's host name.

use std::ffi::OsString;
use std::fs;
use std::process::ExitCode;

use clap::Parser;

const HOSTNAME: &str = "/etc/hostname";
const MACHINE_INFO: &str = "/etc/machine-info";
const PRETTY: &str = "PRETTY_HOSTNAME";
const USAGE: &str = "hostnamectl [OPTIONS] [status | hostname [NAME] | set-hostname NAME]";

/// Show or set the machine's name
#[derive(Debug, Parser)]
#[command(name = "hostnamectl", override_usage = USAGE)]
struct Call {
    /// Show or set the name in /etc/hostname; setting it also sets the kernel's name
    #[arg(long = "static")]
    is_static: bool,
    /// Show or set only the kernel's host name, which lasts until the next boot
    #[arg(long)]
    transient: bool,
    /// Show or set the human-readable name, which may be any text
    #[arg(long)]
    pretty: bool,
    /// Ignored: there is no password prompt
    #[arg(long = "no-ask-password")]
    _no_ask_password: bool,
    #[arg(hide = true)]
    words: Vec<String>,
}

pub(crate) fn hostnamectl(args: Vec<OsString>) -> ExitCode {
    let call = match Call::try_parse_from(args) {
        Ok(call) => call,
        Err(usage) => return crate::misused(&usage),
    };
    let words: Vec<&str> = call.words.iter().map(String::as_str).collect();
    let now = nix::unistd::gethostname().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    match words.as_slice() {
        [] | ["status" | "hostname"] if call.pretty => {
            let settings =
                unit_file::parse_environment_file(&text_input::read(MACHINE_INFO).unwrap_or_default());
            println!("{}", settings.into_iter().rfind(|(key, _)| key == PRETTY).unwrap_or_default().1);
            ExitCode::SUCCESS
        }
        ["hostname" | "set-hostname", name] if call.pretty => match set_pretty(name) {
            Ok(()) if call.is_static || call.transient => set(name, call.is_static),
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => crate::failed("hostnamectl", &format!("cannot change {MACHINE_INFO}: {error}")),
        },
        [] | ["status" | "hostname"] if call.is_static => {
            println!("{}", fs::read_to_string(HOSTNAME).unwrap_or_default().trim());
            ExitCode::SUCCESS
        }
        [] | ["status"] if !call.transient => {
            println!(" Static hostname: {}", fs::read_to_string(HOSTNAME).unwrap_or_default().trim());
            println!(
                "      Machine ID: {}",
                fs::read_to_string("/etc/machine-id").unwrap_or_default().trim()
            );
            println!("         Boot ID: {}", boot_id());
            println!("Operating System: {}", os_name());
            println!("          Kernel: Linux {}", kernel_release());
            println!("    Architecture: {}", if cfg!(target_arch = "aarch64") { "arm64" } else { "x86-64" });
            ExitCode::SUCCESS
        }
        [] | ["status" | "hostname"] => {
            println!("{now}");
            ExitCode::SUCCESS
        }
        ["hostname" | "set-hostname", name] => set(name, call.is_static || !call.transient),
        _ => {
            eprintln!("Usage: {USAGE}");
            ExitCode::FAILURE
        }
    }
}

fn set(name: &str, lasts: bool) -> ExitCode {
    let labels = name.split('.').all(|label| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
            && !label.starts_with('-')
            && !label.ends_with('-')
    });
    if !labels || name.len() > 64 {
        return crate::failed("hostnamectl", &format!("`{name}` cannot be a hostname"));
    }
    let kept = if lasts { fs::write(HOSTNAME, format!("{name}\n")) } else { Ok(()) };
    let done = kept.and_then(|()| Ok(nix::unistd::sethostname(name)?));
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => crate::failed("hostnamectl", &format!("cannot set the hostname: {error}")),
    }
}

fn set_pretty(name: &str) -> std::io::Result<()> {
    let text = if fs::exists(MACHINE_INFO)? { text_input::read(MACHINE_INFO)? } else { String::new() };
    let others: String =
        text.lines().filter(|line| !line.starts_with(PRETTY)).flat_map(|line| [line, "\n"]).collect();
    let escape = |text: String, special: &str| text.replace(special, &format!("\\{special}"));
    let quoted = ["\\", "\"", "$", "`"].into_iter().fold(name.replace(char::is_control, " "), escape);
    fs::write(MACHINE_INFO, format!("{others}{PRETTY}=\"{quoted}\"\n"))
}

fn boot_id() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim().replace('-', "")
}

fn kernel_release() -> String {
    fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default().trim().to_owned()
}

fn os_name() -> String {
    let text = fs::read_to_string("/etc/os-release").unwrap_or_default();
    let name = text.lines().find_map(|line| line.strip_prefix("PRETTY_NAME="));
    name.unwrap_or_default().trim_matches('"').to_owned()
}
