//! The shell of the image, under the names `sh` and `bash`: brush, which is a crate of others.
//!
//! Commands and scripts of units are run from here, with what that crate lacks: [`signals`] reach traps,
//! `$!` and [`wait`] know processes, and `kill` is the program of that name. So are [`session`]s, at a
//! terminal or from a pipe.
//!
//! Where the crate differs from bash, the text is changed before it runs ([`rewrite`]), or the command is wrapped
//! ([`builtins`]). docs/reference/host.md lists the differences that remain.

mod assignments;
mod background;
mod brackets;
mod builtins;
mod call;
mod editor;
mod errors;
mod glob;
mod glob_words;
mod jobs;
mod line;
mod printf;
mod read;
mod regex_test;
mod rewrite;
mod script;
mod session;
mod signals;
mod sockets;
mod source;
mod splitting;
mod syntax;
mod tree;
mod wait;
mod walk;
mod words;

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};

use call::{Call, Work};

const HELP: &str = "\
usage: bash [OPTIONS] [SCRIPT [ARGS…]]
       bash [OPTIONS] -c COMMAND [NAME [ARGS…]]
       bash [OPTIONS] -s [ARGS…]
options: -i, -l or --login, --norc, --noprofile, --rcfile FILE, --posix, --verbose,
         -O NAME as of `shopt`, -o NAME or a letter as of `set` (+ instead of - takes it back),
         --help, --version
";

/// Runs the shell. The arguments start with its name.
pub fn run(args: Vec<OsString>) -> ExitCode {
    if std::env::args_os().len() != args.len() {
        // Started as `hostbox sh …`: once more, under the shell's own name.
        return again(&args);
    }
    let words: Vec<String> = args.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    if let Some(code) = background::resume(&words) {
        return code;
    }
    match Call::read(&words) {
        Ok(call) => match call.work {
            Work::Session => session::run(call),
            Work::Command(_) | Work::Script(_) => script::run(call),
            Work::Help => {
                print!("{HELP}");
                ExitCode::SUCCESS
            }
            Work::Version => {
                let text = r#"echo "bash, version $BASH_VERSION (brush, which is compatible with GNU bash)""#;
                script::run(Call { work: Work::Command(text.to_owned()), ..call })
            }
        },
        Err(misuse) => {
            eprint!("{}: {misuse}\n{HELP}", words.first().map_or("sh", String::as_str));
            ExitCode::from(script::MISUSED)
        }
    }
}

fn again(args: &[OsString]) -> ExitCode {
    let (name, rest) = args.split_first().expect("a program has a name");
    let error = Command::new("/proc/self/exe").arg0(name).args(rest).exec();
    eprintln!("hostbox: cannot start the shell: {error}");
    ExitCode::from(126)
}
