//! The `compgen`, `complete` and `compopt` builtins.

use shell_core::{Bytes, Error, quote};

use super::{Flags, for_each, usage};
use crate::flow::Outcome;
use crate::shell::Shell;

const LETTERS: &str = "abcdefjkuvo:A:C:F:G:P:S:W:X:";
const OPTIONS: [&[u8]; 6] = [b"bashdefault", b"default", b"dirnames", b"filenames", b"nospace", b"plusdirs"];

fn parse<'a>(words: &'a [Bytes], letters: &str) -> Result<(Flags, &'a [Bytes]), Error> {
    let (flags, operands) = Flags::parse(words, letters)?;
    if let Some(option) = flags.values(b'o').find(|option| !OPTIONS.contains(option)) {
        return Err(Error::unsupported(option));
    }
    Ok((flags, operands))
}

fn unknown(name: &[u8]) -> Error {
    Error::about(name, "no completion specification")
}

pub(super) fn compgen(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let (spec, operands) = parse(words, LETTERS)?;
    let found = shell.candidates(&spec, [b"compgen", operands.first().map_or(&[], Vec::as_slice), b""])?;
    shell.print_lines(&found)?;
    Ok((found.is_empty() && !spec.on.is_empty()).into())
}

pub(super) fn complete(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let (flags, names) = parse(words, &format!("pr{LETTERS}"))?;
    if !words.is_empty() && flags.last_of(b"pr").is_none() {
        shell.session.completions.extend(names.iter().map(|name| (name.clone(), flags.clone())));
        return if names.is_empty() { usage("complete") } else { Ok(0) };
    }
    let all: Vec<Bytes> = shell.session.completions.keys().cloned().collect();
    for_each(shell, "complete", if names.is_empty() { &all } else { names }, |shell, name| {
        let spec = shell.session.completions.get(name).ok_or_else(|| unknown(name))?;
        if flags.has(b'r') {
            shell.session.completions.remove(name);
            return Ok(0);
        }
        let mut line = vec![Bytes::from("complete")];
        for (letter, value) in &spec.on {
            line.push(vec![b'-', *letter]);
            line.extend(
                value
                    .iter()
                    .map(|value| if b"oAF".contains(letter) { value.clone() } else { quote::single(value) }),
            );
        }
        line.push(name.to_vec());
        shell.print_line(line.join(&b' '))
    })
}

pub(super) fn compopt(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let (flags, names) = parse(words, "+o:")?;
    let change = |spec: &mut Flags| {
        spec.on.retain(|option| !flags.off.contains(option) && !flags.on.contains(option));
        spec.on.extend(flags.on.clone());
        Ok(0)
    };
    if names.is_empty() {
        return change(
            shell
                .session
                .completing
                .as_mut()
                .ok_or_else(|| Error::new("not currently executing completion function"))?,
        );
    }
    for_each(shell, "compopt", names, |shell, name| {
        change(shell.session.completions.get_mut(name).ok_or_else(|| unknown(name))?)
    })
}
