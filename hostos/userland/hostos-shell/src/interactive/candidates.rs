//! Generates the completion candidates that the options of `compgen` and `complete` ask for.

use shell_core::options::{SET, SHOPT};
use shell_core::parse::KEYWORDS;
use shell_core::pattern::{Pattern, Syntax};
use shell_core::text::{show, split_once};
use shell_core::variables::{Attribute, Variable};
use shell_core::{Bytes, Error, Host as _, expand, quote};

use crate::builtins::{BUILTINS, Flags};
use crate::flow::Outcome;
use crate::shell::Shell;
use crate::sys::{self, signal};

/// The option letters that abbreviate `-A NAME`, each with its action name.
const ACTIONS: [(u8, &str); 10] = [
    (b'a', "alias"),
    (b'b', "builtin"),
    (b'e', "export"),
    (b'j', "job"),
    (b'k', "keyword"),
    (b'v', "variable"),
    (b'c', "command"),
    (b'f', "file"),
    (b'u', "user"),
    (b'd', "directory"),
];

pub(crate) fn has_option(spec: &Flags, name: &str) -> bool {
    spec.values(b'o').any(|value| value == name.as_bytes())
}

impl Shell {
    /// Returns the completion candidates. `context` holds the command, the word to complete and the previous word.
    pub(crate) fn candidates(&mut self, spec: &Flags, context: [&[u8]; 3]) -> Outcome<Vec<Bytes>> {
        let word = context[1];
        let mut found = Vec::new();
        let short = ACTIONS.iter().filter(|(letter, _)| spec.has(*letter)).map(|(_, name)| name.as_bytes());
        for action in short.chain(spec.values(b'A')) {
            found.extend(self.names(&show(action), word)?);
        }
        if let Some(pattern) = spec.value(b'G') {
            found.extend(expand::matching_paths(self, pattern));
        }
        if let Some(list) = spec.value(b'W') {
            found.extend(expand::word_list(self, list)?.into_iter().filter(|item| item.starts_with(word)));
        }
        if let Some(name) = spec.value(b'F') {
            let function =
                self.functions.get(name).cloned().ok_or_else(|| Error::about(name, "function not found"))?;
            self.call(&function, &[&[name.to_vec()][..], &context.map(<[u8]>::to_vec)].concat())?;
            found.extend(std::mem::take(&mut self.state.variables.entry("COMPREPLY").value).items());
        }
        if let Some(command) = spec.value(b'C') {
            let output =
                self.substitute_text(&[command, &context.map(quote::single).join(&b' ')].join(&b' '))?;
            found.extend(
                output.split(|&byte| byte == b'\n').filter(|line| !line.is_empty()).map(<[u8]>::to_vec),
            );
        }
        if let Some(filter) = spec.value(b'X') {
            let kept = filter.strip_prefix(b"!").filter(|rest| !rest.starts_with(b"("));
            let pattern = Pattern::new(kept.unwrap_or(filter), Syntax::of(&self.state));
            found.retain(|item| pattern.matches(item) == kept.is_some());
        }
        for item in &mut found {
            *item =
                [spec.value(b'P').unwrap_or_default(), item, spec.value(b'S').unwrap_or_default()].concat();
        }
        if has_option(spec, "plusdirs") || (found.is_empty() && has_option(spec, "dirnames")) {
            found.extend(self.names("directory", word)?);
        }
        if found.is_empty() && (has_option(spec, "default") || has_option(spec, "bashdefault")) {
            found = self.paths(word);
        }
        Ok(found)
    }

    /// Returns the names of one kind that start with `word`.
    pub(super) fn names(&self, kind: &str, word: &[u8]) -> Result<Vec<Bytes>, Error> {
        let variables = |is_wanted: fn(&Variable) -> bool| {
            self.state
                .variables
                .visible()
                .into_iter()
                .filter(|(_, it)| it.is_set() && is_wanted(it))
                .map(|(name, _)| name.into())
                .collect()
        };
        let options =
            |family| self.state.options.list(family).into_iter().map(|(name, _)| name.into()).collect();
        let paths = |letter| {
            self.paths(word)
                .into_iter()
                .filter(|path| self.test_file(letter, &self.with_home(path)))
                .collect()
        };
        let mut names: Vec<Bytes> = match kind {
            "alias" => self.state.aliases.keys().cloned().collect(),
            "arrayvar" => variables(Variable::is_array),
            "builtin" | "helptopic" => BUILTINS.iter().map(|builtin| builtin.name.into()).collect(),
            "command" if word.contains(&b'/') => paths(b'x'),
            "command" => self.commands(word)?,
            "directory" => paths(b'd'),
            "export" => variables(|variable| variable.has(Attribute::Exported)),
            "file" => self.paths(word),
            "function" => self.functions.keys().cloned().collect(),
            "job" => self
                .jobs
                .list
                .iter()
                .map(|job| split_once(&job.text, b' ').map_or(&job.text[..], |it| it.0).into())
                .collect(),
            "keyword" => KEYWORDS.iter().map(|&keyword| keyword.into()).collect(),
            "setopt" => options(SET),
            "shopt" => options(SHOPT),
            "signal" => {
                (1..=signal::LAST).filter_map(signal::name).map(|name| format!("SIG{name}").into()).collect()
            }
            "user" => sys::users().into_iter().map(|user| user.name.into()).collect(),
            "variable" => variables(|_| true),
            _ => return Err(Error::unsupported(format!("-A {kind}"))),
        };
        names.retain(|name| name.starts_with(word));
        Ok(names)
    }

    fn commands(&self, word: &[u8]) -> Result<Vec<Bytes>, Error> {
        let mut names = Vec::new();
        for kind in ["alias", "keyword", "function", "builtin"] {
            names.extend(self.names(kind, word)?);
        }
        for directory in self.search_path().split(|&byte| byte == b':') {
            let is_wanted =
                |name: &Bytes| name.starts_with(word) && self.test_file(b'x', &[directory, name].join(&b'/'));
            names.extend(self.directory(directory).into_iter().filter(is_wanted));
        }
        Ok(names)
    }

    fn paths(&self, word: &[u8]) -> Vec<Bytes> {
        let (directory, start) =
            word.split_at(word.iter().rposition(|&byte| byte == b'/').map_or(0, |at| at + 1));
        let names = self.directory(&self.with_home(&[directory, b"."].concat()));
        names.iter().filter(|name| name.starts_with(start)).map(|name| [directory, name].concat()).collect()
    }

    /// Expands a leading `~/` or `~user/` to the home directory.
    pub(super) fn with_home(&self, path: &[u8]) -> Bytes {
        match split_once(path, b'/') {
            Some(([b'~', user @ ..], rest)) if let Some(home) = self.tilde(user) => [&home, rest].join(&b'/'),
            _ => path.to_vec(),
        }
    }
}
