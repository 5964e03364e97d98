//! The `unset` builtin.

use shell_core::place::Place;
use shell_core::text::Reference;
use shell_core::variables::Attribute;
use shell_core::{Bytes, Error};

use super::{Flags, for_each};
use crate::flow::Outcome;
use crate::shell::Shell;

pub(super) fn unset(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let (flags, names) = Flags::parse(words, "fnv")?;
    if flags.has(b'f') && flags.has(b'v') {
        return Err(Error::new("cannot simultaneously unset a function and a variable").into());
    }
    for_each(shell, "unset", names, |shell, name| {
        let variables = &mut shell.state.variables;
        let existing = Reference::whole(name).filter(|target| variables.get(target.name).is_some());
        if flags.has(b'f') || (flags.on.is_empty() && existing.is_none()) {
            if shell.functions.get(name).is_some_and(|function| function.attributes.contains(&b'r')) {
                return Err(Error::about(name, "cannot unset: readonly function").into());
            }
            shell.functions.remove(name);
        } else if !flags.has(b'n') {
            Place::parse(shell, name)?.unset(shell)?;
        } else if let Some(target) =
            existing.filter(|target| variables.has(target.name, Attribute::Reference))
        {
            if variables.has(target.name, Attribute::ReadOnly) {
                return Err(Error::about(name, "cannot unset: readonly variable").into());
            }
            variables.remove(target.name);
        }
        Ok(0)
    })
}
