//! `iptables-restore` and `ip6tables-restore`: load the host's firewall from a file or from standard input.

mod only_ssh;

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read};
use std::path::PathBuf;
use std::process::ExitCode;

use etc_files::Disk;
use nix::net::if_::{if_indextoname, if_nametoindex};

/// The maximum size of a rules file, in bytes.
const LARGEST: u64 = 1 << 20;

/// Runs as `iptables-restore` or `ip6tables-restore`, depending on the program name in `args[0]`.
pub fn run(args: Vec<OsString>) -> ExitCode {
    let words: Vec<String> = args.iter().map(|arg| arg.to_string_lossy().into_owned()).collect();
    let ipv6 = words[0].ends_with("ip6tables-restore");
    let program = if ipv6 { "ip6tables-restore" } else { "iptables-restore" };
    let usage = format!("Usage: {program} [--test] [--or-only-ssh] [FILE]");
    let mut path = None;
    let mut is_test = false;
    let mut has_fallback = false;
    let mut words = words[1..].iter().map(String::as_str).peekable();
    while let Some(word) = words.next() {
        match word {
            "-t" | "--test" => is_test = true,
            "--or-only-ssh" => has_fallback = true,
            // There is no lock to wait for.
            "-w" | "--wait" => drop(words.next_if(|seconds| seconds.parse::<u32>().is_ok())),
            "--" => {}
            "-h" | "--help" => {
                println!("{usage}\n\nReplaces the tables that the file names. The engine's rules stay.");
                return ExitCode::SUCCESS;
            }
            file if !file.starts_with('-') && path.is_none() => path = Some(file),
            other => {
                eprintln!(
                    "{program}: `{other}` is not supported; the engine's rules are never flushed\n{usage}"
                );
                return ExitCode::from(2);
            }
        }
    }
    let name = path.unwrap_or("standard input");
    let text = read(path).map_err(|error| format!("{name}: {error}"));
    // The file says that rules were loaded since the boot. Those rules are better than the fallback.
    let loaded = PathBuf::from(format!("/run/{program}.loaded"));
    let Err(message) = text.and_then(|text| load(name, &text, ipv6, is_test)) else {
        if has_fallback
            && !is_test
            && let Err(error) = File::create(&loaded)
        {
            eprintln!("warning: could not create {}: {error}", loaded.display());
        }
        return ExitCode::SUCCESS;
    };
    eprintln!("{program}: {message}");
    if !has_fallback || is_test || loaded.exists() {
        eprintln!("hint: no rule was changed");
    } else if let Err(message) = load("the rules for ssh alone", &only_ssh::rules(&Disk, ipv6), ipv6, false) {
        eprintln!("{program}: {message}\nhint: the machine has no firewall");
    } else {
        eprintln!(
            "hint: only ssh is allowed until you correct the file and run `systemctl restart {program}`"
        );
    }
    ExitCode::FAILURE
}

fn load(name: &str, text: &str, ipv6: bool, is_test: bool) -> Result<(), String> {
    let ruleset =
        iptables_rules::parse(text, ipv6, &kernel_name).map_err(|error| format!("{name}:{error}"))?;
    if is_test {
        return Ok(());
    }
    engine_net::dual_stack::load_host_firewall(&ruleset)
        .map_err(|error| format!("{name}: {}", error_causes::with_causes(&error)))
}

fn read(path: Option<&str>) -> io::Result<String> {
    let source: Box<dyn Read> = match path {
        Some(path) => Box::new(File::open(path)?),
        None => Box::new(io::stdin()),
    };
    let mut bytes = Vec::new();
    if source.take(LARGEST + 1).read_to_end(&mut bytes)? as u64 > LARGEST {
        return Err(io::Error::other("it is larger than 1 MiB"));
    }
    Ok(text_input::decode(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes)).into_owned())
}

/// Resolves an interface's alternative name, such as `ens3`, to its primary name, such as `eth0`, because firewall
/// rules match only primary names. Unknown names are kept, since the interface may be created later.
fn kernel_name(name: &str) -> String {
    match if_nametoindex(name).and_then(if_indextoname) {
        Ok(found) if !found.is_empty() => found.to_string_lossy().into_owned(),
        _ => {
            if name.starts_with("en") {
                eprintln!("warning: no interface is named {name}, so the rule for it matches nothing");
            }
            name.to_owned()
        }
    }
}
