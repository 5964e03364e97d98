//! `rmachine mount`: shares directories of this workstation with a machine, even while the machine runs.

mod in_use;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use machine_control::confirm::Answer;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::{Machine, known, locked};
use machine_control::progress::Printer;
use machine_core::directory::{Directory, Wanted, check_source, check_target, normalize};
use machine_types::State;
use machine_workstation::directories::{self, Attached};
use machine_workstation::socket::{self, exposed};

use crate::commands::format::{Format, Style};
use crate::table::align;

const STATE_LIMIT: Duration = Duration::from_secs(5);

/// Flags of `mount`.
#[derive(Debug, Args)]
#[command(override_usage = "rmachine mount [OPTIONS] DIR[:PATH][:ro] NAME\n       rmachine mount NAME")]
pub(crate) struct Mount {
    /// Stop sharing the directory
    #[arg(long, short)]
    unmount: bool,
    /// With --unmount, stop sharing even if running containers use the directory
    #[arg(long, short, requires = "unmount")]
    force: bool,
    #[command(flatten)]
    format: Format,
    /// Local directory to share, followed by the name of the machine.
    /// PATH is the mount point in the machine, and defaults to the same path as DIR.
    /// With only NAME, list the machine's shared directories
    #[arg(value_name = "WORD", required = true, num_args = 1..=2)]
    words: Vec<String>,
}

pub(crate) fn run(context: &Context, args: &Mount) -> Result<ExitCode, Failure> {
    let answer = if args.force { Answer::Yes } else { Answer::Open };
    let is_machine = |word: &str| word.parse().is_ok_and(|name| context.store.exists(&name));
    match &in_order(&args.words, is_machine)[..] {
        [name] if !args.unmount && !is_of_a_machine(context, name) => {
            list(context, name, args.format.style())?
        }
        [dir, name] if args.unmount => unmount(context, dir, name, answer)?,
        [dir, name] if !is_of_a_machine(context, dir) => mount(context, dir, name)?,
        [_] if args.unmount => {
            return Err(Failure::new("name the directory and the machine").hint("rmachine mount -u DIR NAME"));
        }
        words => return Err(other_direction(&words[0])),
    }
    Ok(ExitCode::SUCCESS)
}

/// Reorders the arguments of `mount` into the standard form `DIR[:PATH] NAME`, if they have the form `NAME DIR` or
/// Multipass's form `DIR NAME:PATH`.
fn in_order(words: &[String], is_machine: impl Fn(&str) -> bool) -> Vec<String> {
    match words {
        [first, second] if !is_machine(second) => match second.split_once(':') {
            Some((name, path)) if is_machine(name) && path.starts_with('/') => {
                vec![format!("{first}:{path}"), name.to_owned()]
            }
            _ if is_machine(first) => vec![second.clone(), first.clone()],
            _ => words.to_vec(),
        },
        _ => words.to_vec(),
    }
}

/// Returns whether an argument has docker-machine's form `MACHINE:PATH`, which mounts a machine's directory on the
/// workstation.
fn is_of_a_machine(context: &Context, word: &str) -> bool {
    let Some((machine, _)) = word.split_once(':') else { return false };
    let name = machine.rsplit('@').next().unwrap_or_default();
    let exists = || name.parse().is_ok_and(|name| context.store.exists(&name));
    let is_path = machine.contains('/') || machine.starts_with(['~', '.']);
    !is_path && (exists() || !Path::new(machine).is_dir())
}

fn other_direction(word: &str) -> Failure {
    let name = word.split(':').next().unwrap_or_default();
    Failure::new(format!("rmachine cannot mount a directory of a machine here: {word}")).hint(format!(
        "the machine can see one of this workstation: `rmachine mount DIR {name}`; or copy with `rmachine scp -r`"
    ))
}

fn mount(context: &Context, dir: &str, name: &str) -> Result<(), Failure> {
    let name = known(name)?;
    let (mut machine, _lock) = locked(context, &name)?;
    let wanted = resolve(context, dir, machine.driver.login_user())?;
    let printer = Printer::new(&name);
    let source = wanted.source.display().to_string();
    let target = wanted.target.clone();
    if !wanted.read_only && socket::can_share(&machine) {
        exposed::add(context, &wanted.source)?;
    }
    printer.step(&match directories::attach(context, &mut machine, wanted, &printer)? {
        Attached::Already => format!("sees {source} already"),
        Attached::AtNextStart => format!("will see {source} from its next start on"),
        _ => format!("sees {source} as {target}"),
    });
    Ok(())
}

fn unmount(context: &Context, dir: &str, name: &str, answer: Answer) -> Result<(), Failure> {
    let name = known(name)?;
    let (mut machine, _lock) = locked(context, &name)?;
    let wanted = Wanted::parse(dir).map_err(Failure::new)?;
    // The directory may no longer exist. The user may name it by its path on the workstation or on the machine.
    let path = absolute(&wanted.source)?;
    let found = machine.driver.directories().into_iter().find(|directory| {
        let target = wanted.target.as_ref().is_none_or(|target| *target == directory.target);
        let is_source =
            directory.source == path || path.canonicalize().is_ok_and(|it| it == directory.source);
        target && (is_source || Path::new(&directory.target) == path)
    });
    let Some(directory) = found else {
        let hint = match machine.driver.directories().iter().find(|around| path.starts_with(&around.source)) {
            Some(around) => format!("it is part of the share {}", around.source.display()),
            None => format!("see them with `rmachine mount {name}`"),
        };
        return Err(Failure::new(format!("machine `{name}` has no directory {}", path.display())).hint(hint));
    };
    in_use::confirm(&machine, &directory, answer)?;
    exposed::with_shares(context, std::slice::from_ref(&directory))?;
    let printer = Printer::new(&name);
    directories::detach(context, &mut machine, directory.number, &printer)?;
    printer.step(&format!("does not see {} any more", directory.source.display()));
    Ok(())
}

fn list(context: &Context, name: &str, style: Style) -> Result<(), Failure> {
    let machine = Machine::load(context, &known(name)?)?;
    let all = machine.driver.directories();
    let is_on = machine.state(STATE_LIMIT)? != State::Stopped;
    let state = |directory: &Directory| match directories::state(&machine, directory.number) {
        _ if !directory.source.exists() => "gone".to_owned(),
        _ if !is_on => "off".to_owned(),
        directories::State::Mounted => "mounted".to_owned(),
        directories::State::Refused(reason) => reason,
        directories::State::Connected => "waiting".to_owned(),
        _ => "not served".to_owned(),
    };
    match style {
        Style::Json => {
            let row = |directory: &Directory| {
                let mut row = serde_json::to_value(directory).expect("a directory is plain JSON");
                row["State"] = state(directory).into();
                row
            };
            let rows: Vec<_> = all.iter().map(row).collect();
            say!("{}", serde_json::to_string_pretty(&rows).expect("plain JSON"));
        }
        Style::Table => {
            let header = ["HERE", "ON THE MACHINE", "MAY", "STATE"].map(str::to_owned).to_vec();
            let row = |directory: &Directory| {
                let may = if directory.read_only { "read" } else { "write" };
                let source = directory.source.display().to_string();
                vec![source, directory.target.clone(), may.to_owned(), state(directory)]
            };
            let rows: Vec<_> = std::iter::once(header).chain(all.iter().map(row)).collect();
            put!("{}", align(&rows));
        }
    }
    Ok(())
}

/// Parses and validates a directory argument. The driver assigns the share's number later.
pub(crate) fn resolve(context: &Context, text: &str, user: &str) -> Result<Directory, Failure> {
    let wanted = Wanted::parse(text).map_err(Failure::new)?;
    let path = absolute(&wanted.source)?;
    let source = path.canonicalize().map_err(|error| {
        Failure::because(format!("{} cannot be shared", path.display()), &error)
            .hint("create the directory first")
    })?;
    if !source.is_dir() {
        return Err(Failure::new(format!("{} is not a directory", path.display()))
            .hint("share the directory that it is in"));
    }
    let store = context.store.root().canonicalize().unwrap_or_else(|_| context.store.root().to_owned());
    check_source(&source, &store)
        .map_err(|reason| Failure::new(reason).hint("share only the directory that containers need"))?;
    // The default target is the path without symbolic links resolved, because programs refer to a file by the path that
    // the user sees.
    let target = wanted.target.as_ref().map_or_else(|| path.clone(), |target| normalize(Path::new(target)));
    let other_place = || format!("name another place on the machine: {}:/mnt/NAME", wanted.source);
    check_target(&target, user).map_err(|reason| Failure::new(reason).hint(other_place()))?;
    let (Some(target), Some(_)) = (target.to_str(), source.to_str()) else {
        return Err(Failure::new(format!("{} has a name that is not UTF-8", path.display())));
    };
    Ok(Directory { number: 0, target: target.to_owned(), source, read_only: wanted.read_only })
}

/// Makes a path absolute, and expands `~`, which shells do not expand after an equals sign.
fn absolute(text: &str) -> Result<PathBuf, Failure> {
    let home = || std::env::var_os("HOME").map(PathBuf::from);
    let path = match text.strip_prefix('~') {
        Some(rest) if rest.is_empty() || rest.starts_with('/') => {
            let home = home().ok_or_else(|| Failure::new("there is no home directory: HOME is not set"))?;
            home.join(rest.trim_start_matches('/'))
        }
        _ => here()?.join(text),
    };
    Ok(normalize(&path))
}

/// Returns the working directory as the user's shell shows it, without resolving symbolic links.
fn here() -> Result<PathBuf, Failure> {
    let real =
        std::env::current_dir().map_err(|error| Failure::because("there is no working directory", &error))?;
    let named = std::env::var_os("PWD").map(PathBuf::from).filter(|path| path.is_absolute());
    Ok(named.filter(|path| path.canonicalize().is_ok_and(|it| it == real)).unwrap_or(real))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_machine_is_found_in_either_place() {
        for (typed, meant) in [
            ("site web", "site web"),
            ("web ~/p:ro", "~/p:ro web"),
            ("~/p web:/mnt/p:ro", "~/p:/mnt/p:ro web"),
            ("web web", "web web"),
            ("site wbe", "site wbe"),
            ("web:/etc here", "web:/etc here"),
        ] {
            let words: Vec<String> = typed.split(' ').map(str::to_owned).collect();
            assert_eq!(in_order(&words, |word| word == "web").join(" "), meant);
        }
    }
}
