//! The builtins `declare`, `local`, `export` and `readonly`, which set attributes and assign values. The module
//! `listing` formats their output.

use shell_core::options::Flag;
use shell_core::place::Place;
use shell_core::text::{self, Reference};
use shell_core::variables::{ATTRIBUTES, Attribute};
use shell_core::{Bytes, Error, Host as _, Result, assign};

use super::{Flags, for_each, listing};
use crate::flow::Outcome;
use crate::shell::Shell;

const LETTERS: &str = "+aAfFgiIlnprtux";

pub(super) fn declare(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let (flags, operands) = Flags::parse(words, LETTERS)?;
    run(shell, "declare", &flags, operands)
}

pub(super) fn local(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    if !shell.state.variables.is_in_function() {
        return Err(Error::new("can only be used in a function").into());
    }
    let (flags, operands) = Flags::parse(words, LETTERS)?;
    run(shell, "local", &flags, operands)
}

pub(super) fn export(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    mark(shell, "export", b'x', words)
}

pub(super) fn readonly(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    mark(shell, "readonly", b'r', words)
}

fn mark(shell: &mut Shell, builtin: &str, letter: u8, words: &[Bytes]) -> Outcome {
    let (mut flags, operands) = Flags::parse(words, "aAfnp")?;
    let list = if flags.has(b'n') { &mut flags.off } else { &mut flags.on };
    list.push((letter, None));
    flags.on.retain(|(letter, _)| !b"np".contains(letter));
    match run(shell, builtin, &flags, operands)? {
        0 => Ok(0),
        status => shell.fail_special(status),
    }
}

fn run(shell: &mut Shell, builtin: &str, flags: &Flags, operands: &[Bytes]) -> Outcome {
    if flags.has(b'f') || flags.has(b'F') {
        let changes = !operands.is_empty() && (flags.last_of(b"rtx").is_some() || !flags.off.is_empty());
        return match changes {
            true => for_each(shell, builtin, operands, |shell, name| mark_function(shell, flags, name)),
            false => listing::functions(shell, flags, operands),
        };
    }
    if operands.is_empty() {
        return listing::variables(shell, builtin, flags);
    }
    if flags.has(b'p') {
        return for_each(shell, builtin, operands, |shell, name| {
            if builtin == "local" && !shell.state.variables.is_local(&text::show(name)) {
                return Err(Error::about(name, "not found").into());
            }
            listing::variable(shell, name)
        });
    }
    let arrays = std::mem::take(&mut shell.array_arguments);
    for_each(shell, builtin, operands, |shell, operand| {
        if operand == b"-"
            && let Some(frame) = shell.position.frames.last_mut()
        {
            frame.options.get_or_insert(shell.state.options);
            return Ok(0);
        }
        let (target, appends, value) = match text::assignment(operand) {
            Some((target, appends, value)) => (target, appends, Some(value)),
            None => (Reference::whole(operand).ok_or_else(|| Error::identifier(operand))?, false, None),
        };
        let only_marks = matches!(builtin, "export" | "readonly");
        if only_marks && target.subscript.is_some() {
            return Err(Error::identifier(operand).into());
        }
        let is_array = arrays.iter().any(|array| array == operand);
        shell.state.variables.forced_global = flags.has(b'g').then(|| target.name.to_owned());
        let declared = Declaration { flags, target, appends, value, is_array, only_marks }.apply(shell);
        shell.state.variables.forced_global = None;
        Ok(declared.map(|()| 0)?)
    })
}

fn mark_function(shell: &mut Shell, flags: &Flags, name: &[u8]) -> Outcome {
    let function = shell.functions.get_mut(name).ok_or_else(|| Error::about(name, "not a function"))?;
    let keeps =
        |letter: u8| function.attributes.contains(&letter) && (letter == b'r' || !flags.clears(letter));
    function.attributes = "rtx".bytes().filter(|&letter| flags.has(letter) || keeps(letter)).collect();
    Ok(0)
}

/// One operand of a declaration builtin.
struct Declaration<'a> {
    flags: &'a Flags,
    target: Reference<'a>,
    appends: bool,
    value: Option<&'a [u8]>,
    /// Whether the value is an array literal, that is, was written in unquoted parentheses.
    is_array: bool,
    /// Whether the builtin is `export` or `readonly`, which create no local variable.
    only_marks: bool,
}

impl Declaration<'_> {
    fn apply(&self, shell: &mut Shell) -> Result<()> {
        let refers_to_itself = self.flags.has(b'n') && self.value == Some(self.target.name.as_bytes());
        if refers_to_itself && shell.state.variables.is_in_function() {
            // Create no local variable, so that the name refers directly to the caller's variable of the same name.
            shell.warn(&format!("warning: {}: circular name reference", self.target.name));
            return Ok(());
        }
        self.choose_scope(shell)?;
        let is_about_reference = self.flags.has(b'n') || self.flags.clears(b'n');
        let name = if is_about_reference {
            self.target.name.into()
        } else {
            Place::named(shell, self.target.name)?.name
        };
        self.check(shell, &name)?;
        let variable = shell.state.variables.entry(&name);
        for (letter, attribute) in ATTRIBUTES.into_iter().filter(|(letter, _)| *letter != b'r') {
            if self.flags.has(letter) || self.flags.clears(letter) {
                variable.set(attribute, !self.flags.clears(letter));
            }
        }
        if self.target.subscript.is_some() && !variable.is_array() {
            variable.set(Attribute::Indexed, true);
        }
        let takes_list = self.is_array
            || self.flags.last_of(b"aA").is_some()
            || (variable.is_array() && !self.only_marks && self.target.subscript.is_none());
        match self.value {
            Some(value) if self.flags.has(b'n') => _ = shell.state.variables.store(&name, value),
            Some(value @ [b'(', .., b')']) if takes_list => {
                let place = Place::named(shell, &name)?;
                assign::array(shell, &place, value, self.appends)?;
            }
            Some(value) => Place::of(shell, self.target)?.set(shell, value.to_vec(), self.appends)?,
            None if name == "OPTIND" => shell.assigned(&name),
            None => {}
        }
        if self.flags.has(b'r') {
            shell.state.variables.entry(&name).set(Attribute::ReadOnly, true);
        }
        Ok(())
    }

    fn choose_scope(&self, shell: &mut Shell) -> Result<()> {
        let inherits = self.flags.has(b'I') || shell.is_on(Flag::LocalVarInherit);
        let variables = &mut shell.state.variables;
        if variables.is_in_function() && !self.only_marks && !self.flags.has(b'g') {
            return variables.make_local(self.target.name, inherits);
        }
        if self.flags.last_of(b"rx").is_some() {
            variables.make_lasting(self.target.name);
        }
        Ok(())
    }

    fn check(&self, shell: &Shell, name: &str) -> Result<()> {
        let has = |attribute| shell.state.variables.has(name, attribute);
        let is_array = has(Attribute::Indexed) || has(Attribute::Associative);
        let referent = if self.flags.has(b'n') { self.value.or(shell.variable(name)) } else { None };
        let problem = if has(Attribute::ReadOnly) && (self.value.is_some() || self.flags.clears(b'r')) {
            "readonly variable"
        } else if has(Attribute::Indexed) && self.flags.has(b'A') {
            "cannot convert indexed to associative array"
        } else if has(Attribute::Associative) && self.flags.has(b'a') {
            "cannot convert associative to indexed array"
        } else if is_array && (self.flags.clears(b'a') || self.flags.clears(b'A')) {
            "cannot destroy array variables in this way"
        } else if is_array && self.flags.has(b'n') {
            "reference variable cannot be an array"
        } else if referent.is_some_and(|text| Reference::whole(text).is_none()) {
            "invalid variable name for name reference"
        } else if referent == Some(name.as_bytes()) {
            "nameref variable self references not allowed"
        } else {
            return Ok(());
        };
        Err(Error::about(name, problem))
    }
}
