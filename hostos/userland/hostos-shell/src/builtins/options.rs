//! The `set`, `shopt` and `shift` builtins.

use shell_core::options::{self, Flag, SET, SHOPT};
use shell_core::text::show;
use shell_core::{Bytes, Error, Host as _};

use super::flags::optional_number;
use super::{Flags, for_each, listing};
use crate::flow::Outcome;
use crate::shell::Shell;

pub(super) fn set(shell: &mut Shell, mut words: &[Bytes]) -> Outcome {
    if words.is_empty() {
        return listing::everything(shell);
    }
    let mut clears_arguments = false;
    while let [word, rest @ ..] = words
        && let [sign @ (b'-' | b'+'), letters @ ..] = &word[..]
    {
        words = rest;
        if word == b"--" {
            clears_arguments = true;
            break;
        }
        if word == b"-" {
            shell.state.options.set(Flag::XTrace, false);
            shell.state.options.set(Flag::Verbose, false);
            break;
        }
        letters.iter().try_for_each(|&letter| set_letter(shell, *sign, letter, &mut words))?;
    }
    if clears_arguments || !words.is_empty() {
        shell.state.arguments = words.to_vec();
        shell.has_set_arguments |= !shell.state.variables.is_in_function();
    }
    shell.after_options_changed();
    Ok(0)
}

fn set_letter(shell: &mut Shell, sign: u8, letter: u8, words: &mut &[Bytes]) -> Outcome<()> {
    let name = match (letter, *words) {
        (b'o', [name, rest @ ..]) if !matches!(name.first(), None | Some(b'-' | b'+')) => {
            *words = rest;
            name
        }
        (b'o', _) => {
            let all = shell.state.options.list(SET).into_iter();
            return shell.print_lines(all.map(|(name, on)| line(name, on, true, sign == b'+'))).map(drop);
        }
        _ => options::name_of_letter(letter)
            .ok_or_else(|| Error::about([sign, letter], "invalid option").usage())?
            .as_bytes(),
    };
    Ok(shell.state.options.set_named(SET, name, sign == b'-')?)
}

fn line(name: &str, on: bool, is_of_set: bool, as_command: bool) -> String {
    match (as_command, is_of_set) {
        (false, _) => format!("{name:15}\t{}", if on { "on" } else { "off" }),
        (true, true) => format!("set {}o {name}", if on { '-' } else { '+' }),
        (true, false) => format!("shopt -{} {name}", if on { 's' } else { 'u' }),
    }
}

pub(super) fn shopt(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let (flags, names) = Flags::parse(words, "opqsu")?;
    if flags.has(b's') && flags.has(b'u') {
        return Err(Error::new("cannot set and unset shell options simultaneously").into());
    }
    let family = if flags.has(b'o') { SET } else { SHOPT };
    let wanted = flags.last_of(b"su").map(|letter| letter == b's');
    let shown = |name: &str, on| (!flags.has(b'q')).then(|| line(name, on, flags.has(b'o'), flags.has(b'p')));
    if names.is_empty() {
        let listed = shell.state.options.list(family).into_iter().filter(|(_, on)| wanted != Some(!on));
        return shell.print_lines(listed.filter_map(|(name, on)| shown(name, on)));
    }
    for_each(shell, "shopt", names, |shell, name| {
        let on = shell
            .state
            .options
            .get(family, name)
            .ok_or_else(|| Error::about(name, "invalid shell option name"))?;
        let Some(wanted) = wanted else {
            return shell.print_lines(shown(&show(name), on)).map(|_| (!on).into());
        };
        shell.state.options.set_named(family, name, wanted)?;
        shell.after_options_changed();
        Ok(0)
    })
}

pub(super) fn shift(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let count = optional_number(words).map_err(|error| Error::new(error.message))?.unwrap_or(1);
    if (0..=shell.state.arguments.len() as i64).contains(&count) {
        shell.state.arguments.drain(..count as usize);
        return Ok(0);
    }
    if count < 0 || shell.is_on(Flag::ShiftVerbose) {
        shell.warn(&format!("shift: {count}: shift count out of range"));
    }
    Ok(1)
}

impl Shell {
    pub(crate) fn after_options_changed(&mut self) {
        // If `BASH_VERSION` is set and `POSIXLY_CORRECT` is not, installers assume that the shell was not started as
        // `sh`.
        match (self.is_on(Flag::Posix), self.variable("POSIXLY_CORRECT")) {
            (true, None) => _ = self.state.variables.store("POSIXLY_CORRECT", "y"),
            (false, Some(_)) => self.state.variables.remove("POSIXLY_CORRECT"),
            _ => {}
        }
        if self.is_on(Flag::Monitor) {
            self.find_terminal();
        }
    }
}
