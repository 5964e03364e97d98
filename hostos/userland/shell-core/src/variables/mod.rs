//! Variables by name. Scope is dynamic: a function sees the local variables of its callers.
//!
//! This is only the storage. [`crate::place`] follows references and enforces attributes.

mod variable;

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasherDefault, Hasher};

pub use variable::{ATTRIBUTES, Attribute, Variable};

use crate::value::Value;
use crate::{Bytes, Error, Result};

/// A stack of scopes, with the global one at the bottom.
#[non_exhaustive]
pub struct Variables {
    scopes: Vec<Scope>,
    /// The name that `declare -g` is assigning. Lookups skip local variables of this name.
    pub forced_global: Option<String>,
}

/// The variables of one function call or command. `Default` creates a function scope.
#[derive(Default)]
#[non_exhaustive]
pub struct Scope {
    /// Whether the scope holds the assignments that precede a command's name.
    is_temporary: bool,
    variables: HashMap<String, Variable, BuildHasherDefault<NameHasher>>,
}

impl Scope {
    /// Creates a scope for the assignments that precede a command's name.
    pub fn temporary() -> Self {
        Self { is_temporary: true, ..Self::default() }
    }
}

impl Default for Variables {
    fn default() -> Self {
        Self { scopes: vec![Scope::default()], forced_global: None }
    }
}

impl Variables {
    fn find(&self, name: &str) -> Option<(usize, &Variable)> {
        let visible =
            if self.forced_global.as_deref() == Some(name) { &self.scopes[..1] } else { &self.scopes };
        visible.iter().enumerate().rev().find_map(|(level, scope)| Some((level, scope.variables.get(name)?)))
    }

    /// Returns the innermost variable of this name.
    pub fn get(&self, name: &str) -> Option<&Variable> {
        self.find(name).map(|(_, variable)| variable)
    }

    /// Returns the named variable's value as a string.
    pub fn text(&self, name: &str) -> Option<&[u8]> {
        self.get(name)?.value.text()
    }

    /// Returns whether the named variable exists and has the attribute.
    pub fn has(&self, name: &str, attribute: Attribute) -> bool {
        self.get(name).is_some_and(|variable| variable.has(attribute))
    }

    /// Returns the innermost variable of this name, or a new global one.
    pub fn entry(&mut self, name: &str) -> &mut Variable {
        match self.find(name) {
            Some((level, _)) => self.scopes[level].variables.get_mut(name).expect("it was just found"),
            None => self.scopes[0].variables.entry(name.to_owned()).or_default(),
        }
    }

    /// Stores a string regardless of the variable's attributes. This is for the variables that the shell itself
    /// maintains.
    pub fn store(&mut self, name: &str, text: impl Into<Bytes>) -> &mut Variable {
        let variable = self.entry(name);
        variable.value = Value::Text(text.into());
        variable
    }

    /// Makes a scope the innermost.
    pub fn push_scope(&mut self, scope: Scope) {
        self.scopes.push(scope);
    }

    /// Removes the innermost scope, unless that is the global one.
    pub fn pop_scope(&mut self) -> Option<Scope> {
        if self.scopes.len() > 1 { self.scopes.pop() } else { None }
    }

    fn function_level(&self) -> usize {
        self.scopes.iter().rposition(|scope| !scope.is_temporary).unwrap_or(0)
    }

    /// Returns whether there is a scope for local variables.
    pub fn is_in_function(&self) -> bool {
        self.function_level() > 0
    }

    /// Returns whether the running function has declared this name.
    pub fn is_local(&self, name: &str) -> bool {
        self.is_in_function() && self.scopes[self.function_level()].variables.contains_key(name)
    }

    /// Declares a local variable in the running function. If the shadowed variable is exported, the local variable is
    /// too.
    pub fn make_local(&mut self, name: &str, inherits: bool) -> Result<()> {
        let mut local = Variable::default();
        match self.find(name) {
            Some((0, global)) if global.has(Attribute::ReadOnly) => {
                return Err(Error::about(name, "readonly variable"));
            }
            Some((level, hidden)) if inherits || self.scopes[level].is_temporary => local = hidden.clone(),
            Some((_, hidden)) => local.set(Attribute::Exported, hidden.has(Attribute::Exported)),
            None => {}
        }
        let level = self.function_level();
        self.scopes[level].variables.entry(name.to_owned()).or_insert(local);
        for scope in &mut self.scopes[level + 1..] {
            scope.variables.remove(name);
        }
        Ok(())
    }

    pub(crate) fn bind_temporary(&mut self, name: &str, text: Bytes) {
        let level = self.scopes.len() - 1;
        self.scopes[level].variables.insert(name.to_owned(), Variable::default());
        self.store(name, text).set(Attribute::Exported, true);
    }

    /// Makes a temporary variable outlive the running command. A variable is temporary if its assignment precedes the
    /// command's name, as in `A=1 export A`.
    pub fn make_lasting(&mut self, name: &str) {
        let temporary = self.scopes.last_mut().filter(|scope| scope.is_temporary);
        if let Some(variable) = temporary.and_then(|scope| scope.variables.remove(name)) {
            *self.entry(name) = variable;
        }
    }

    /// Unsets a variable. A local variable of the running function stays local. Unsetting any other variable reveals
    /// the variable that it shadowed.
    pub fn remove(&mut self, name: &str) {
        match self.find(name) {
            Some((level @ 1.., _)) if level == self.function_level() => {
                *self.entry(name) = Variable::default()
            }
            Some((level, _)) => _ = self.scopes[level].variables.remove(name),
            None => {}
        }
    }

    fn outermost_first(&self) -> impl Iterator<Item = (&str, &Variable)> {
        self.scopes
            .iter()
            .flat_map(|scope| &scope.variables)
            .map(|(name, variable)| (name.as_str(), variable))
    }

    /// Returns all variables that are not shadowed.
    pub fn visible(&self) -> BTreeMap<&str, &Variable> {
        self.outermost_first().collect()
    }

    /// Returns the exported variables for a program's environment. Arrays cannot be exported.
    pub fn exported(&self) -> BTreeMap<&str, &[u8]> {
        let exported = self.outermost_first().filter(|(_, it)| it.has(Attribute::Exported) && !it.is_array());
        exported.filter_map(|(name, variable)| Some((name, variable.value.text()?))).collect()
    }
}

/// A fast hasher for short names. Nearly every word needs a lookup, so the default hasher would dominate a loop's time.
#[derive(Default)]
struct NameHasher {
    hash: u64,
}

impl Hasher for NameHasher {
    fn write(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            self.hash = (self.hash.rotate_left(5) ^ u64::from(byte)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        }
    }

    fn finish(&self) -> u64 {
        self.hash
    }
}
