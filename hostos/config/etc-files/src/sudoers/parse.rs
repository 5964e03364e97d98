//! The grammar of sudoers(5). As in sudo, a line with an error is skipped.

use std::io;

use super::{ADMINISTRATORS, Item, Policy, Rule, Setting};
use crate::{Files, Problem};

const DIRECTORY: &str = "/etc/sudoers.d";

/// The maximum number of files to read.
const MAX_FILES: usize = 1024;

/// The `Defaults` settings that match the built-in behaviour.
const IMPLIED: &str =
    "env_reset !requiretty !visiblepw !lecture always_set_home set_home !fqdn !use_pty !mail_badpass";

struct Parser<'a> {
    files: &'a dyn Files,
    read: Vec<String>,
    policy: Policy,
}

pub(super) fn read(files: &dyn Files) -> Policy {
    let mut parser = Parser { files, read: Vec::new(), policy: Policy::default() };
    parser.file("/etc/sudoers");
    // Files that /etc/sudoers has already included are not read again.
    parser.directory(DIRECTORY);
    parser.policy
}

impl Parser<'_> {
    fn directory(&mut self, directory: &str) {
        match self.files.matching(&format!("{}/*", directory.trim_end_matches('/'))) {
            Ok(paths) => paths.iter().for_each(|path| match path.rsplit('/').next() {
                Some(name) if name.contains('.') || name.ends_with('~') => {
                    self.warn(path, 0, "it has no effect: sudo skips names with a dot or a final ~".into());
                }
                _ => self.file(path),
            }),
            Err(error) => self.warn(directory, 0, format!("cannot read it: {error}")),
        }
    }

    fn file(&mut self, path: &str) {
        if self.read.iter().any(|read| read == path) {
            return;
        }
        self.read.push(path.to_owned());
        let text = match self.files.read(path) {
            _ if self.read.len() > MAX_FILES => Err(format!("sudo reads at most {MAX_FILES} files")),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return,
            Ok(_) if !self.files.is_protected(path) => Err("users other than root can change it".into()),
            result => result.map_err(|error| error.to_string()),
        };
        let text = match text {
            Ok(text) => text,
            Err(reason) => return self.warn(path, 0, format!("it has no effect: {reason}")),
        };
        let mut lines = (1..).zip(text.lines());
        while let Some((number, first)) = lines.next() {
            let mut line = without_comment(first).to_owned();
            while line.ends_with('\\') {
                line.pop();
                line.push(' ');
                line.push_str(lines.next().map_or("", |(_, next)| without_comment(next)));
            }
            let mut reader = Reader { rest: &line, warnings: Vec::new() };
            if let Err(error) = self.line(&mut reader, path) {
                reader.warnings = vec![format!("the line has no effect: {error}")];
            }
            reader.warnings.dedup();
            reader.warnings.into_iter().for_each(|warning| self.warn(path, number, warning));
        }
    }

    fn line(&mut self, reader: &mut Reader<'_>, path: &str) -> Result<(), String> {
        let (first, rest) = reader.rest.split_once([' ', '\t']).unwrap_or((reader.rest, ""));
        let included = || match rest.trim().trim_matches('"') {
            name if name.starts_with('/') => name.to_owned(),
            name => format!("{}/{name}", path.rsplit_once('/').map_or("", |(directory, _)| directory)),
        };
        match first {
            "" => {}
            "#include" | "@include" => self.file(&included()),
            "#includedir" | "@includedir" => self.directory(&included()),
            "User_Alias" | "Runas_Alias" | "Host_Alias" | "Cmnd_Alias" | "Cmd_Alias" => {
                let kind = ["User", "Runas", "Host"].into_iter().find(|kind| first.starts_with(kind));
                reader.rest = rest;
                let aliases = reader.separated(':', |reader| reader.alias(kind.unwrap_or("Cmnd")))?;
                reader.end()?;
                self.policy.aliases.extend(aliases);
            }
            _ if first == "Defaults" || first.starts_with("Defaults:") => {
                reader.rest = &reader.rest["Defaults".len()..];
                let users = reader.take(':').then(|| reader.list("User")).transpose()?;
                let settings = reader.separated(',', Reader::setting)?;
                reader.end()?;
                self.policy.defaults.extend(settings.into_iter().flatten().map(|it| (users.clone(), it)));
            }
            _ if first.strip_prefix("Defaults").is_some_and(|rest| rest.starts_with(['@', '!', '>'])) => {
                return Err("Defaults for hosts, commands and target users are not supported".into());
            }
            _ => {
                let users = reader.list("User")?;
                let rules = reader.separated(':', |reader| reader.rules(&users))?.concat();
                reader.end()?;
                if rules.iter().any(|rule| self.needs_password(rule)) {
                    reader
                        .warnings
                        .push("a rule without NOPASSWD grants nothing: sudo takes no passwords".into());
                }
                self.policy.rules.extend(rules);
            }
        }
        Ok(())
    }

    fn needs_password(&self, rule: &Rule) -> bool {
        let waived = self.policy.defaults.iter().any(|(_, it)| matches!(it, Setting::Authenticate(false)));
        let is_exempt = |user: &Item| match user.text.strip_prefix('%') {
            Some(group) => ADMINISTRATORS.contains(&group),
            None => matches!(user.text.as_str(), "root" | "core"),
        };
        rule.password.unwrap_or(!waived) && !rule.command.negated && !rule.users.iter().all(is_exempt)
    }

    fn warn(&mut self, path: &str, line: usize, message: String) {
        let problem = Problem::new(path, line, message);
        if !self.policy.problems.contains(&problem) {
            self.policy.problems.push(problem);
        }
    }
}

/// Strips a line's comment. `#` begins a comment, except in `#include` and before a numeric id.
fn without_comment(line: &str) -> &str {
    let line = line.trim();
    let is_include = ["#include ", "#includedir "].iter().any(|word| line.starts_with(word));
    let comment = line.match_indices('#').map(|(at, _)| at).find(|at| {
        let is_quoted = line[..*at].ends_with('\\') || line[..*at].matches('"').count() % 2 == 1;
        !(is_quoted || is_include && *at == 0 || line[at + 1..].starts_with(|c: char| c.is_ascii_digit()))
    });
    line[..comment.unwrap_or(line.len())].trim_end()
}

struct Reader<'a> {
    rest: &'a str,
    warnings: Vec<String>,
}

impl Reader<'_> {
    /// Parses `HOSTS = [(USERS[:GROUPS])] [TAG:]… COMMAND, …`. Target users and tags carry over to the next command.
    fn rules(&mut self, users: &[Item]) -> Result<Vec<Rule>, String> {
        let mut rule = Rule { users: users.to_vec(), hosts: self.list("Host")?, ..Rule::default() };
        self.expect('=')?;
        self.separated(',', |reader| {
            if reader.take('(') {
                let is_empty = reader.rest.trim_start().starts_with([':', ')']);
                rule.run_as = Some(if is_empty { Vec::new() } else { reader.list("Runas")? });
                // Groups matter only to `sudo -g`, which does not exist.
                if reader.take(':') && !reader.rest.trim_start().starts_with(')') {
                    reader.list("Runas")?;
                }
                reader.expect(')')?;
            }
            while reader.tag(&mut rule) {}
            Ok(Rule { command: reader.item("Cmnd")?, ..rule.clone() })
        })
    }

    fn tag(&mut self, rule: &mut Rule) -> bool {
        let before = self.rest;
        let word = self.word().unwrap_or_default();
        let (name, on) = word.strip_prefix("NO").map_or((word.as_str(), true), |name| (name, false));
        match name {
            "PASSWD" if self.take(':') => rule.password = Some(on),
            "SETENV" if self.take(':') => rule.set_environment = Some(on),
            "EXEC" | "INTERCEPT" if self.take(':') => rule.unsupported |= on == (name == "INTERCEPT"),
            "LOG_INPUT" | "LOG_OUTPUT" | "MAIL" | "FOLLOW" if self.take(':') => {
                self.warnings.extend(on.then(|| format!("{word} has no effect")));
            }
            "CHROOT" | "CWD" | "ROLE" | "TYPE" | "TIMEOUT" | "TBEFORE" | "TAFTER" | "APPARMOR_PROFILE"
                if self.take('=') =>
            {
                rule.unsupported = true;
                let _ = self.word();
            }
            _ => {
                self.rest = before;
                return false;
            }
        }
        if rule.unsupported && !matches!(name, "PASSWD" | "SETENV") {
            self.warnings.push(format!("{word} is not supported, so the commands after it are refused"));
        }
        true
    }

    fn alias(&mut self, kind: &'static str) -> Result<((&'static str, String), Vec<Item>), String> {
        let name = self.word()?;
        self.expect('=')?;
        if is_alias(&name) {
            Ok(((kind, name), self.list(kind)?))
        } else {
            Err(format!("`{name}` is not in upper case"))
        }
    }

    fn setting(&mut self) -> Result<Option<Setting>, String> {
        let on = !self.take('!');
        let word = self.word()?;
        let name = word.trim_end_matches(['+', '-']);
        let operator = ['+', '-'].into_iter().find(|sign| word.ends_with(*sign) || self.take(*sign));
        let value = self.take('=').then(|| self.until(" \t,")).transpose()?;
        Ok(Some(match name {
            "authenticate" => Setting::Authenticate(on),
            "setenv" => Setting::SetEnvironment(on),
            "secure_path" => Setting::SecurePath(value),
            "env_keep" => {
                let names = value.unwrap_or_default().split_whitespace().map(str::to_owned).collect();
                Setting::Keep(operator.unwrap_or('='), names)
            }
            "noexec" => {
                let warning = "noexec is not supported, so only administrators may use sudo";
                self.warnings.extend(on.then(|| warning.to_owned()));
                Setting::NoExec(on)
            }
            _ => {
                let written = format!("{}{name}", if on { "" } else { "!" });
                if !IMPLIED.split(' ').any(|implied| implied == written) {
                    self.warnings.push(format!("`Defaults {written}` has no effect"));
                }
                return Ok(None);
            }
        }))
    }

    fn list(&mut self, kind: &str) -> Result<Vec<Item>, String> {
        self.separated(',', |reader| reader.item(kind))
    }

    fn item(&mut self, kind: &str) -> Result<Item, String> {
        let mut negated = false;
        while self.take('!') {
            negated = !negated;
        }
        let text = if kind == "Cmnd" { self.command()? } else { self.word()? };
        let unsupported = match kind {
            "Cmnd" => {
                let is_expression = text.split(' ').take(2).any(|word| word.starts_with('^'));
                is_expression || text.contains("[:") || !(text.starts_with('/') || is_alias(&text))
            }
            "Host" => text.starts_with('+') || text.chars().all(|c| c.is_ascii_digit() || "./".contains(c)),
            _ => text.starts_with('+'),
        };
        if unsupported {
            let effect = if negated { "excludes everything" } else { "matches nothing" };
            self.warnings.push(format!("`{text}` is not supported, and {effect}"));
        }
        Ok(Item { negated, text, unsupported })
    }

    /// Parses a command, and joins its words with single spaces.
    fn command(&mut self) -> Result<String, String> {
        let mut escaped = false;
        let end = self.rest.find(|c| {
            let ends = !escaped && ",:".contains(c);
            escaped = !escaped && c == '\\';
            ends
        });
        let text;
        (text, self.rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        match text.split(' ').next().unwrap_or_default() {
            "sha224" | "sha256" | "sha384" | "sha512" if self.take(':') => {
                Ok(format!("{text}:{}", self.command()?))
            }
            "sudoedit" | "list" => Ok(text),
            _ if text.starts_with(['/', '^']) || is_alias(&text) => {
                Ok([",", ":", "=", "#"].iter().fold(text, |text, c| text.replace(&format!("\\{c}"), c)))
            }
            _ => Err(format!("the command `{text}` is not an absolute path")),
        }
    }

    fn word(&mut self) -> Result<String, String> {
        self.until(" \t,:=()!")
    }

    fn until(&mut self, ends: &str) -> Result<String, String> {
        self.rest = self.rest.trim_start();
        let word;
        (word, self.rest) = match self.rest.strip_prefix('"') {
            Some(quoted) => quoted.split_once('"').ok_or("a quote is not closed")?,
            None => match self.rest.find(|c| ends.contains(c)).unwrap_or(self.rest.len()) {
                0 => return Err(format!("expected a name at `{}`", self.rest)),
                end => self.rest.split_at(end),
            },
        };
        Ok(word.to_owned())
    }

    fn separated<T>(
        &mut self,
        separator: char,
        mut read: impl FnMut(&mut Self) -> Result<T, String>,
    ) -> Result<Vec<T>, String> {
        let mut all = vec![read(self)?];
        while self.take(separator) {
            all.push(read(self)?);
        }
        Ok(all)
    }

    fn take(&mut self, wanted: char) -> bool {
        self.rest.trim_start().strip_prefix(wanted).map(|rest| self.rest = rest).is_some()
    }

    fn expect(&mut self, wanted: char) -> Result<(), String> {
        if self.take(wanted) { Ok(()) } else { Err(format!("expected `{wanted}` at `{}`", self.rest.trim())) }
    }

    fn end(&self) -> Result<(), String> {
        if self.rest.trim().is_empty() { Ok(()) } else { Err(format!("unexpected `{}`", self.rest.trim())) }
    }
}

fn is_alias(word: &str) -> bool {
    word.starts_with(|c: char| c.is_ascii_uppercase())
        && word.chars().all(|c| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_')
}
