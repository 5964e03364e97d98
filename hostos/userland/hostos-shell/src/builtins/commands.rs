//! Builtins about commands: `command`, `builtin`, `type`, `hash`, `enable` and `help`.

use shell_core::options::Flag;
use shell_core::parse::KEYWORDS;
use shell_core::text::show;
use shell_core::{Bytes, Error, Host as _, print};

use super::control::absolute;
use super::{BUILTINS, Builtin, Flags, aliases, find, for_each};
use crate::flow::Outcome;
use crate::lookup::{KnownProgram, STANDARD_PATH, files_in, program_in};
use crate::shell::Shell;

/// One thing that a command name can refer to, such as a function or a program. The fields describe it as `type -t`,
/// `command -v` and `type` do.
struct Meaning {
    kind: &'static str,
    short: Bytes,
    long: Bytes,
}

/// Returns the meanings of a name in order of precedence. Without `all`, includes only the first matching program.
fn meanings(shell: &mut Shell, name: &[u8], directories: &[u8], all: bool, full_paths: bool) -> Vec<Meaning> {
    let mut found = Vec::new();
    let mut add = |kind, short: &[u8], long: &[&[u8]]| {
        found.push(Meaning { kind, short: short.to_vec(), long: [name, b" is ", &long.concat()].concat() })
    };
    if let Some(text) = shell.state.alias(name) {
        add("alias", &aliases::definition(name, text), &[b"aliased to `", text, b"'"]);
    }
    if KEYWORDS.contains(&&*show(name)) {
        add("keyword", name, &[b"a shell keyword"]);
    }
    if let Some(function) = shell.functions.get(name) {
        add("function", name, &[b"a function\n", &print::function(name, &function.body)]);
    }
    if let Some(builtin) = shell.builtin(name) {
        add(
            "builtin",
            name,
            &[if shell.is_special(builtin) { b"a special" } else { b"a" }, b" shell builtin"],
        );
    }
    let may_be_hashed = !all && directories == shell.search_path();
    if name.contains(&b'/') {
        if shell.test_file(b'x', name) && !shell.test_file(b'd', name) {
            add("file", name, &[name]);
        }
    } else if may_be_hashed && let Some(known) = shell.known_programs().get(name) {
        let is_anchored = known.path.starts_with(b"/") || known.path.starts_with(b"./");
        let path = if is_anchored { known.path.clone() } else { [b"./", &known.path[..]].concat() };
        add("file", &path, &[b"hashed (", &path, b")"]);
    } else {
        let is_posix = shell.is_on(Flag::Posix);
        let paths: Vec<Bytes> = match all || is_posix {
            true => files_in(directories, name).filter(|path| shell.test_file(b'x', path)).collect(),
            false => program_in(directories, name).into_iter().collect(),
        };
        for path in paths {
            let path = if full_paths || is_posix { absolute(&shell.directory, path) } else { path };
            add("file", &path, &[&path]);
        }
    }
    found
}

pub(super) fn type_of(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let (flags, names) = Flags::parse(words, "afptP")?;
    let directories = shell.search_path().to_vec();
    let style = flags.last_of(b"ptP");
    for_each(shell, "type", names, |shell, name| {
        let mut found = meanings(shell, name, &directories, flags.has(b'a'), false);
        found.retain(|meaning| meaning.kind == "file" || !flags.has(b'P'));
        found.retain(|meaning| meaning.kind != "function" || !flags.has(b'f'));
        found.truncate(if flags.has(b'a') { usize::MAX } else { 1 });
        match style {
            None if found.is_empty() => Err(Error::about(name, "not found").into()),
            Some(_) if found.is_empty() => Ok(1),
            None => shell.print_lines(found.iter().map(|meaning| &meaning.long)),
            Some(b't') => shell.print_lines(found.iter().map(|meaning| meaning.kind)),
            Some(_) => shell.print_lines(found.iter().filter(|it| it.kind == "file").map(|it| &it.short)),
        }
    })
}

pub(super) fn command(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let (flags, fields) = Flags::parse(words, "pvV")?;
    let Some(name) = fields.first() else { return Ok(0) };
    if let Some(style) = flags.last_of(b"vV") {
        let directories = if flags.has(b'p') { STANDARD_PATH } else { shell.search_path() }.to_vec();
        let mut status = 1;
        for name in fields {
            match meanings(shell, name, &directories, false, style == b'V').first() {
                Some(meaning) => {
                    status = shell.print_line(if style == b'v' { &meaning.short } else { &meaning.long })?
                }
                None if style == b'V' => shell.warn(&format!("command: {}: not found", show(name))),
                None => {}
            }
        }
        return Ok(status);
    }
    if let Some(builtin) = shell.builtin(name) {
        return shell.run_builtin(builtin, &fields[1..], false);
    }
    let path = if flags.has(b'p') { program_in(STANDARD_PATH, name) } else { shell.find_program(name) };
    shell.run_program(path, fields, shell.builtin_turn)
}

pub(super) fn builtin(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let [name, arguments @ ..] = Flags::parse(words, "")?.1 else { return Ok(0) };
    let builtin = shell.builtin(name).ok_or_else(|| not_builtin(name))?;
    shell.run_builtin(builtin, arguments, false)
}

fn not_builtin(name: &[u8]) -> Error {
    Error::about(name, "not a shell builtin")
}

pub(super) fn hash(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let (flags, names) = Flags::parse(words, "dlp:rt")?;
    if names.is_empty()
        && let Some(letter) = flags.last_of(b"dt")
    {
        return Err(Error::about([b'-', letter], "option requires an argument").into());
    }
    if flags.has(b'r') {
        shell.known_programs().clear();
    } else if names.is_empty() {
        let line = |(name, known): (&Bytes, &KnownProgram)| match flags.has(b'l') {
            true => format!("builtin hash -p {} {}", show(&known.path), show(name)),
            false => format!("{:4}\t{}", known.hits, show(&known.path)),
        };
        let lines: Vec<String> = shell.known_programs().iter().map(line).collect();
        if !flags.has(b'l') {
            shell.print_line(if lines.is_empty() { "hash: hash table empty" } else { "hits\tcommand" })?;
        }
        return shell.print_lines(lines);
    }
    for_each(shell, "hash", names, |shell, name| {
        let not_found = || Error::about(name, "not found");
        let is_searched =
            !name.contains(&b'/') && matches!(shell.target(name), crate::lookup::Target::Program);
        if flags.has(b't') {
            let path = shell.known_programs().get(name).ok_or_else(not_found)?.path.clone();
            if flags.has(b'l') {
                return shell.print_line([b"builtin hash -p", &path[..], name].join(&b' '));
            }
            shell.print_line(if names.len() > 1 { [name, &path].join(&b'\t') } else { path })?;
        } else if flags.has(b'd') {
            shell.known_programs().remove(name).ok_or_else(not_found)?;
        } else if is_searched {
            let search = || files_in(shell.search_path(), name).find(|path| shell.test_file(b'x', path));
            let path = flags.value(b'p').map(<[u8]>::to_vec).or_else(search).ok_or_else(not_found)?;
            shell.known_programs().insert(name.to_vec(), KnownProgram { path, hits: 0 });
        }
        Ok(0)
    })
}

pub(super) fn enable(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let (flags, names) = Flags::parse(words, "anps")?;
    if names.is_empty() {
        let is_off = |builtin: &Builtin| shell.disabled_builtins.contains(builtin.name);
        let listed = BUILTINS
            .iter()
            .filter(|it| it.is_special || !flags.has(b's'))
            .filter(|it| flags.has(b'a') || is_off(it) == flags.has(b'n'));
        return shell.print_lines(
            listed.map(|it| format!("enable {}{}", if is_off(it) { "-n " } else { "" }, it.name)),
        );
    }
    for_each(shell, "enable", names, |shell, name| {
        let name = find(name).ok_or_else(|| not_builtin(name))?.name;
        match flags.has(b'n') {
            true => shell.disabled_builtins.insert(name),
            false => shell.disabled_builtins.remove(name),
        };
        Ok(0)
    })
}

pub(super) fn help(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let (_, names) = Flags::parse(words, "s")?;
    if names.is_empty() {
        return shell
            .print_lines(BUILTINS.iter().map(|builtin| format!("{} {}", builtin.name, builtin.usage)));
    }
    for_each(shell, "help", names, |shell, name| {
        let Builtin { name, usage, .. } =
            find(name).ok_or_else(|| Error::about(name, "no help topics match"))?;
        shell.print_line(format!("{name}: {name} {usage}"))
    })
}
