//! The `echo` and `printf` builtins.

use shell_core::escapes::{self, Dialect};
use shell_core::options::Flag;
use shell_core::place::Place;
use shell_core::{Bytes, Error, Host as _};

use super::{Flags, usage};
use crate::flow::Outcome;
use crate::shell::Shell;

pub(super) fn echo(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let is_option =
        |word: &&Bytes| word.len() > 1 && word[0] == b'-' && word[1..].iter().all(|it| b"neE".contains(it));
    let (options, words) = words.split_at(words.iter().take_while(is_option).count());
    let letters = options.concat();
    let decodes =
        letters.iter().rfind(|it| b"eE".contains(it)).map_or(shell.is_on(Flag::XpgEcho), |it| *it == b'e');
    let mut text = words.join(&b' ');
    if !letters.contains(&b'n') {
        text.push(b'\n');
    }
    if decodes {
        escapes::decode(&std::mem::take(&mut text), Dialect::Echo, &mut text);
    }
    shell.print(text)
}

pub(super) fn printf(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let (flags, [format, arguments @ ..]) = Flags::parse(words, "v:")? else { return usage("printf") };
    let place = flags.value(b'v').map(|name| Place::parse(shell, name)).transpose().map_err(Error::usage)?;
    let (text, is_valid) = shell_core::printf::format(shell, format, arguments);
    match place {
        Some(place) => place.set(shell, text.into_iter().take_while(|&byte| byte != 0).collect(), false)?,
        None => _ = shell.print(text)?,
    }
    Ok((!is_valid).into())
}
