//! Every program of the image in one static executable. It selects the program by the name that it was started under,
//! or else by its first argument.

mod alias;
mod applets;
mod terminal_speed;

use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::process::ExitCode;

use applets::{Program, programs};

fn main() -> ExitCode {
    engined::built_from(option_env!("RMACHINE_COMMIT"), option_env!("RMACHINE_COMMIT_TIME"));
    let mut args: Vec<OsString> = std::env::args_os().collect();
    let own = args.first().map(|name| base_name(name)).unwrap_or_default();
    // This serves hosts that have only the hostbox binary. The shim is not in the table of programs, because the image
    // has a separate, small shim.
    if own == "engine-shim" {
        return engined::run_shim(args);
    }
    if own == "hostbox" {
        if args.len() > 1 {
            args.remove(0);
        }
        let first = args.first().map(|name| base_name(name)).unwrap_or_default();
        return match first.as_str() {
            "--list" => list(),
            "hostbox" | "--help" | "-h" | "help" => usage(),
            name => find(name).map_or_else(|| unknown(name), |program| (program.run)(args)),
        };
    }
    if let Some(program) = find(&own) {
        return (program.run)(args);
    }
    let links = args.first().map(|first| alias::links(first.as_ref())).unwrap_or_default();
    let Some(program) = links.iter().rev().find_map(|link| find(&base_name(link.as_os_str()))) else {
        return unknown(&own);
    };
    // A shell keeps the name that it was called by, as its `$0`. Other programs, such as `gunzip`, select their
    // behaviour by name.
    if !matches!(program.name, "sh" | "bash") {
        args[0] = program.name.into();
    }
    (program.run)(args)
}

/// Returns a program's name without its directory, and without the dash of a login shell such as `-bash`.
fn base_name(name: &OsStr) -> String {
    let name = Path::new(name).file_name().unwrap_or(name).to_string_lossy();
    name.strip_prefix('-').filter(|rest| !rest.starts_with('-')).unwrap_or(&name).to_owned()
}

fn find(name: &str) -> Option<&'static Program> {
    programs().find(|program| program.name == name)
}

fn list() -> ExitCode {
    for program in programs() {
        println!("{}", program.name);
    }
    ExitCode::SUCCESS
}

fn usage() -> ExitCode {
    println!("Usage: hostbox PROGRAM [ARGUMENT]...\n\nPrograms: {}", names());
    ExitCode::SUCCESS
}

fn unknown(name: &str) -> ExitCode {
    eprintln!("hostbox: there is no program `{name}` in here\nhint: there are {}", names());
    ExitCode::from(127)
}

fn names() -> String {
    programs().map(|program| program.name).collect::<Vec<_>>().join(" ")
}
